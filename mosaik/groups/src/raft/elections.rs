//! Decides when a member may campaign.
//!
//! openraft has one switch for its election timer, while a quiescence and a back-off begin and end independently.
//! So one task sets the switch for both.

use std::sync::Mutex;

use mosaik_base::rt::{self, Instant, lock, watch};

use super::{clock::RaftClock, dyn_raft::DynRaft};
use crate::proto::timing::Timing;

/// The timer resumes after about the shortest election timeout divided by this value: 15 ms of 150 ms.
const RESUME: u32 = 10;
/// The number of leases for which a leader leaves the election to the other voters, after it has begun to hand over.
const YIELD: u32 = 8;

/// The reasons for which a member does not campaign.
#[derive(Debug, Default)]
pub(super) struct Elections {
    holds: watch::Sender<Holds>,
    /// The last term in which this member has handed over, and the time of the first attempt.
    handed_over: Mutex<Option<(u64, Instant)>>,
}

#[derive(Debug, Default)]
struct Holds {
    is_paused: bool,
    backs_off: bool,
}

impl Holds {
    fn any(&self) -> bool {
        self.is_paused || self.backs_off
    }
}

impl Elections {
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.holds.send_modify(|holds| holds.is_paused = is_paused);
    }

    pub(super) fn set_backs_off(&self, backs_off: bool) {
        self.holds.send_modify(|holds| holds.backs_off = backs_off);
    }

    pub(super) fn note_hand_over(&self, term: u64) {
        let mut handed_over = lock(&self.handed_over);
        if handed_over.is_none_or(|(last, _)| last < term) {
            *handed_over = Some((term, rt::now()));
        }
    }

    /// Whether this member leaves the election of `term` to the other voters.
    ///
    /// If a hand-over takes long, openraft lets the leader campaign. That leader may be about to stop or need a repair.
    pub(super) fn yields(&self, term: u64, timing: Timing) -> bool {
        lock(&self.handed_over).is_some_and(|(led_in, since)| {
            led_in + 1 == term && since.elapsed() < timing.election_max * YIELD
        })
    }

    /// Switches openraft's election timer until the member stops.
    pub(super) async fn run(&self, core: &dyn DynRaft, clock: &RaftClock) {
        let mut holds = self.holds.subscribe();
        while holds.wait_for(Holds::any).await.is_ok() {
            core.pause_elections();
            while holds.wait_for(|holds| !holds.any()).await.is_ok() {
                // The loss of a leader wakes all its followers together, and their timeouts have long expired.
                rt::sleep(rt::jitter(clock.timing().election_min / RESUME)).await;
                if !holds.borrow().any() {
                    break;
                }
            }
            if core.resume_elections().await.is_err() {
                return;
            }
        }
    }
}
