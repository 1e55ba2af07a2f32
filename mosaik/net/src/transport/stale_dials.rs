//! Discards the dials that have piled up in the socket while this process was paused.
//!
//! Peers keep dialing a paused node, and give up each attempt after a few seconds. Once the node
//! runs again, it would begin a handshake for each of those attempts before it gets to useful work.
//! A peer that still waits is usually only delayed, because QUIC repeats its first packet. At worst
//! its dial fails, as it would have if the pause had lasted a little longer.
//!
//! The row `half:50:2` of the discovery benchmark takes about 0.4 seconds with this, and 1.1 without.

use std::time::Duration;

use mosaik_base::rt;

use super::DIAL_TIMEOUT;

/// The interval of the timer whose lateness reveals a pause.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The socket counts as drained once no dial has arrived for this long.
const DRAINED: Duration = Duration::from_millis(20);
/// Maximum number of further dials that are discarded, so that a steady flow of new ones gets through.
const MAX_DRAINED: usize = 256;

/// Returns the next dial from `accept` that did not wait through a pause, or `None` if `accept` does.
pub(super) async fn next_fresh<T, F: Future<Output = Option<T>>>(
    accept: impl Fn() -> F,
    discard: fn(T),
) -> Option<T> {
    loop {
        let due = rt::now() + CHECK_INTERVAL;
        let next = rt::timeout(CHECK_INTERVAL, accept()).await;
        let was_paused = rt::now() > due + DIAL_TIMEOUT;
        match next {
            Ok(dial) if was_paused => discard(dial?),
            Ok(dial) => return dial,
            Err(_) if was_paused => {}
            Err(_) => continue,
        }
        for _ in 0..MAX_DRAINED {
            match rt::timeout(DRAINED, accept()).await {
                Ok(dial) => discard(dial?),
                Err(_) => break,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use tokio::sync::{Mutex, mpsc};

    use super::*;

    /// Returns the number of the first accepted dial. `queued` dials arrive during a pause, and one after it.
    async fn first_accepted(pause_seconds: u64, queued: usize) -> Option<usize> {
        let (dials, socket) = mpsc::channel(queued + 1);
        let socket = Mutex::new(socket);
        let accept = || async { socket.lock().await.recv().await };
        let mut next = pin!(next_fresh(accept, drop));
        assert_eq!(next.as_mut().now_or_never(), None);
        for number in 0..queued {
            dials.try_send(number).unwrap();
        }
        rt::sleep(Duration::from_secs(pause_seconds)).await;
        let dial_later = async {
            rt::sleep(DRAINED * 2).await;
            dials.try_send(queued).unwrap();
        };
        futures::future::join(next, dial_later).await.0
    }

    #[tokio::test(start_paused = true)]
    async fn only_dials_from_a_long_pause_are_discarded() {
        assert_eq!(first_accepted(5, 3).await, Some(0));
        assert_eq!(first_accepted(30, 3).await, Some(3));
        assert_eq!(first_accepted(30, 0).await, Some(0));
        assert_eq!(first_accepted(30, 1000).await, Some(MAX_DRAINED + 1));
    }
}
