//! Decides whether and when data reaches the other end of a connection.

use mosaik_base::rt::{self, Instant, watch};

/// Tracks when one direction of a connection was cut and healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Passage {
    /// When the route was last cut.
    closed_at: Option<Instant>,
    /// When the route opened, or `None` while it is cut. May be in the future.
    open_since: Option<Instant>,
}

impl Passage {
    pub(super) fn open(now: Instant) -> Self {
        Self {
            closed_at: None,
            open_since: Some(now),
        }
    }

    pub(super) fn close(&mut self, now: Instant) {
        if let Some(since) = self.open_since.take()
            && since <= now
        {
            self.closed_at = Some(now);
        }
    }

    /// Resumes delivery at `since`, starting with the blocked data.
    pub(super) fn reopen(&mut self, since: Instant) {
        self.open_since.get_or_insert(since);
    }

    pub(super) fn is_open(&self) -> bool {
        self.open_since.is_some()
    }

    /// The actual arrival time of data due at `due`, or `None` while a cut blocks it.
    pub(super) fn arrival(&self, due: Instant) -> Option<Instant> {
        if self.closed_at.is_some_and(|closed| due <= closed) {
            return Some(due);
        }
        self.open_since.map(|since| since.max(due))
    }
}

/// Waits until data due at `due` has arrived. Never completes if the route is permanently gone.
pub(super) async fn arrived(passage: &mut watch::Receiver<Passage>, due: Instant) {
    loop {
        let arrival = passage.borrow_and_update().arrival(due);
        let waited = async {
            match arrival {
                Some(arrival) => rt::sleep_until(arrival).await,
                None => std::future::pending().await,
            }
        };
        if arrival.is_some_and(|arrival| arrival <= rt::now()) {
            return;
        }
        tokio::select! {
            biased;
            changed = passage.changed() => {
                if changed.is_err() {
                    std::future::pending::<()>().await;
                }
            }
            () = waited => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn in_flight_data_arrives_after_reopen() {
        let began = rt::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut passage = Passage::open(at(0));
        assert_eq!(passage.arrival(at(1)), Some(at(1)));
        passage.close(at(2));
        assert!(!passage.is_open());
        assert_eq!(
            passage.arrival(at(1)),
            Some(at(1)),
            "arrived before the cut"
        );
        assert_eq!(passage.arrival(at(3)), None);
        passage.reopen(at(5));
        assert_eq!(passage.arrival(at(3)), Some(at(5)));
        assert_eq!(passage.arrival(at(6)), Some(at(6)));
        assert_eq!(passage.arrival(at(1)), Some(at(1)));
        // The route is cut again before it reopens, so nothing is delivered in between.
        passage.close(at(4));
        assert_eq!(passage.arrival(at(3)), None);
    }
}
