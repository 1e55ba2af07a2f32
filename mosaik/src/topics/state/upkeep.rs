//! The commands of the leader.

use serde::{Deserialize, Serialize};

use super::{
    limits::Limits,
    log::{Command, Log, SegmentId},
    share::Letter,
};
use crate::groups::Ctx;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Upkeep {
    /// Brings the limits of the leader's program.
    Declare(Limits),
    /// Advances the age clock by these milliseconds, and drops what has expired.
    Tick(u64),
    /// Removes the blocks through a segment from the tail. Void unless the membership is still the one at that log index.
    Release { through: SegmentId, membership: u64 },
    /// Sets [`Log::stall`].
    Stall(Option<String>),
    /// Stores the results of jobs in the share with this name and id.
    Settle(String, u64, Results),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Results {
    /// Offsets, each with its number of failed tries.
    pub(crate) failed: Vec<(u64, u32)>,
    /// The first and last offsets of runs of acknowledged jobs.
    pub(crate) done: Vec<(u64, u64)>,
    pub(crate) dead: Vec<Letter>,
    /// A new value for the share's count of takeovers.
    pub(crate) takeovers: Option<u32>,
}

impl Command for Upkeep {
    const NAME: &'static str = "topic.upkeep";
    /// Whether the command took effect.
    type Output = bool;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> bool {
        match self {
            Self::Declare(program) => {
                log.limits = log
                    .declared
                    .map_or(program, |earlier| log.limits.raised(earlier, program));
                log.declared = Some(
                    log.declared
                        .map_or(program, |earlier| earlier.raised(earlier, program)),
                );
            }
            Self::Tick(millis) => {
                let expired = log
                    .clock
                    .advance(millis, log.end.offset, log.limits.retain_millis);
                log.once.expire(
                    log.clock.now,
                    log.limits.remember_millis,
                    &mut log.annex.requests,
                );
                log.pins.retain(|_, until| *until > log.clock.now);
                log.trim(expired, 0);
                for share in log
                    .shares
                    .values_mut()
                    .filter(|share| share.missed > share.missed_at.0)
                {
                    share.missed_at = (share.missed, ctx.now_millis());
                }
            }
            Self::Release {
                through,
                membership,
            } => {
                if membership != ctx.membership_index() || !log.sealed().any(|id| id == through) {
                    return false;
                }
                // A majority of these very voters has synced these very messages: see `leader/release.rs`.
                log.cut_tail(through.end.offset);
                log.stall = None;
            }
            Self::Stall(why) => log.stall = why,
            Self::Settle(name, id, results) => {
                let Some(share) = log.shares.get_mut(&name).filter(|share| share.id == id) else {
                    return false;
                };
                for (offset, failures) in results.failed {
                    share.fail(offset, failures);
                }
                for (first, last) in results.done {
                    share.acknowledge(first, last.min(log.end.offset));
                }
                for letter in results.dead {
                    share.bury(letter);
                }
                share.takeovers = results.takeovers.unwrap_or(share.takeovers);
            }
        }
        true
    }
}
