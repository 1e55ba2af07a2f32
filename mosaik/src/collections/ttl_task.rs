//! The background task that moves the time of an idle store.
//!
//! Every command removes the values and leases that have expired by the command's time, and records the leader's uptime.
//! If no command arrives, the leader sends an `expire` command, which does nothing else. It does so at the next deadline,
//! and at intervals while a lease is open, because an election loses the uptime that no command has recorded. If nothing
//! in the store expires, the task sends nothing.
//!
//! Any other replica sends one such command if it has come online with deadlines, to learn the group's time.

use std::{pin::pin, time::Duration};

use mosaik_base::rt::{self, Instant};
use tracing::debug;

use super::{
    published::NextExpiry, state::ttl::MIN_INTERVAL, store::Store, watch::repairs::announce_repairs,
};

/// The first interval of a new leader, and the pause after a command that has removed nothing.
const SHORT: Duration = Duration::from_millis(MIN_INTERVAL);
/// The delay before a failed command is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// Spawns the task, which runs while this node takes part in the store.
/// The task also announces repairs. Does nothing if the task was spawned before.
pub(super) fn start(store: &Store) {
    if store.published().keep() {
        let store = store.clone();
        store.group().tasks().clone().spawn(async move {
            let closed = store.when().closed();
            tokio::select! {
                biased;
                _ = pin!(closed) => {}
                () = run(&store) => {}
                () = announce_repairs(&store) => {}
            }
        });
    }
}

async fn run(store: &Store) {
    let published = store.published();
    let caller = store.group().caller();
    let mut expiry = published.expiry();
    let mut status = caller.shared.status().subscribe();
    let mut leadership: Option<Leadership> = None;
    loop {
        expiry.mark_unchanged();
        status.mark_unchanged();
        let is_online = store.is_online();
        published.set_online(is_online);
        let term = store.leader_term();
        if term != leadership.map(|leadership| leadership.term) {
            leadership = term.map(Leadership::begin);
        }

        let next = *expiry.borrow();
        let wait = match is_online && published.has_unconfirmed_time() {
            true => Some(Duration::ZERO),
            false => leadership.and_then(|leadership| leadership.wait(&next)),
        };
        if wait != Some(Duration::ZERO) {
            tokio::select! {
                biased;
                Ok(()) = status.changed() => {}
                Ok(()) = expiry.changed() => {}
                () = rt::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                else => return,
            }
            continue;
        }

        match store.expire().await {
            Ok(expired) => {
                if let Some(leadership) = &mut leadership {
                    leadership.knows_time = true;
                }
                if expired == 0 {
                    // If the group's clock lags, the next round would send the same command at once.
                    rt::sleep(SHORT).await;
                }
            }
            Err(error) => {
                debug!(store = store.name(), %error, "expire command failed");
                caller.back_off(RETRY).await;
            }
        }
    }
}

/// One term of this node as the leader.
#[derive(Clone, Copy)]
struct Leadership {
    term: u64,
    began: Instant,
    /// Whether the task has sent a command in this term. Any other command may be a replayed one of unknown age.
    knows_time: bool,
}

impl Leadership {
    fn begin(term: u64) -> Self {
        Self {
            term,
            began: rt::now(),
            knows_time: false,
        }
    }

    /// The time until the next `expire` command, or `None` if the store needs none.
    fn wait(&self, next: &NextExpiry) -> Option<Duration> {
        let left = next.left()?;
        if !self.knows_time || next.lacks_time() {
            return Some(Duration::ZERO);
        }
        if next.expiry.uptime.is_none() {
            return Some(left);
        }
        // The interval doubles with the age of the term. So even a leader that soon falls records half of its time.
        let (_, last_command) = next.last?;
        let interval = last_command
            .saturating_duration_since(self.began)
            .max(SHORT);
        Some(left.min(interval.saturating_sub(last_command.elapsed())))
    }
}
