//! Decides when a group switches to the schema of a newer program.
//!
//! After the switch, the older program cannot return. So all members must have run the same newer
//! program for a while, without a break. A member that is down may be rolling back.

use std::{fmt, time::Duration};

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

/// The program of a peer, compared with the local program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerProgram {
    Same,
    Other,
    /// The peer is connected, and has not answered yet.
    Unknown,
    /// The peer is not connected.
    Away,
}

/// A voter, a learner or a connected reader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Participant {
    pub(crate) peer: PeerId,
    pub(crate) program: PeerProgram,
    /// Whether the peer is in the Raft membership.
    pub(crate) is_member: bool,
}

/// The condition for the switch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Policy {
    /// All participants have run the same program for this time.
    After(Duration),
    /// All connected participants run the same program.
    Now,
    /// An operator holds the switch back, or a member has early values.
    Held,
}

/// The reason why a group has not switched yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// These peers run another program, or are not connected.
    Peers(Vec<PeerId>),
    Held,
    /// The switch comes after this time.
    Delay(Duration),
    /// The leader may propose the switch.
    Due,
    /// The state could not be converted.
    Failed(String),
}

/// Measures how long all participants have run the same program.
#[derive(Debug, Default)]
pub(crate) struct Countdown {
    since: Option<Duration>,
}

impl Countdown {
    /// `now` is the time on a monotonic clock.
    pub(crate) fn update(
        &mut self,
        now: Duration,
        participants: &[Participant],
        policy: Policy,
    ) -> Wait {
        // Readers come and go, so a reader that has only just connected is no break.
        let is_break = |one: &Participant| match one.program {
            PeerProgram::Same => false,
            PeerProgram::Unknown => one.is_member,
            PeerProgram::Other | PeerProgram::Away => true,
        };
        self.since = self
            .since
            .or(Some(now))
            .filter(|_| !participants.iter().any(is_break));
        let blocks = |one: &&Participant| {
            !matches!(
                (one.program, policy),
                (PeerProgram::Same, _) | (PeerProgram::Away, Policy::Now)
            )
        };
        let peers: Vec<_> = participants
            .iter()
            .filter(blocks)
            .map(|one| one.peer)
            .collect();
        let elapsed = now.saturating_sub(self.since.unwrap_or(now));
        match policy {
            _ if !peers.is_empty() => Wait::Peers(peers),
            Policy::Held => Wait::Held,
            Policy::After(delay) if elapsed < delay => Wait::Delay(delay - elapsed),
            Policy::After(_) | Policy::Now => Wait::Due,
        }
    }
}

impl Wait {
    /// `upgrade` is the command that orders the switch.
    pub fn describe(&self, upgrade: &dyn fmt::Display) -> String {
        let state = match self {
            Self::Peers(peers) => {
                let peers: Vec<_> = peers.iter().map(PeerId::short).collect();
                format!("waits for {} to run them", peers.join(", "))
            }
            Self::Held => format!("is held back until {upgrade}"),
            Self::Delay(left) => {
                let minutes = left.as_millis().div_ceil(60_000);
                format!("comes within {minutes} min, or with {upgrade}")
            }
            Self::Due => "is due".into(),
            Self::Failed(why) => format!("has failed: {}", why.escape_debug()),
        };
        format!("the switch to the new types {state}")
    }
}

#[cfg(test)]
mod tests {
    use super::{PeerProgram::*, *};

    #[test]
    fn switch_needs_unbroken_delay_or_order() {
        let peer = PeerId::from_bytes([1; 32]);
        let secs = Duration::from_secs;
        let after = Policy::After(secs(600));
        let blocked = || Wait::Peers(vec![peer]);
        let mut countdown = Countdown::default();
        for (now, program, is_member, policy, expected) in [
            (0, Other, true, after, blocked()),
            (1, Other, false, Policy::Now, blocked()),
            (10, Same, true, after, Wait::Delay(secs(600))),
            (609, Same, true, after, Wait::Delay(secs(1))),
            (610, Away, true, after, blocked()),
            (611, Away, true, Policy::Now, Wait::Due),
            (700, Same, true, after, Wait::Delay(secs(600))),
            (800, Unknown, false, after, blocked()),
            (1300, Same, true, Policy::Held, Wait::Held),
            (1300, Same, true, after, Wait::Due),
            (1301, Unknown, true, Policy::Now, blocked()),
            (1302, Same, true, after, Wait::Delay(secs(600))),
        ] {
            let participants = [Participant {
                peer,
                program,
                is_member,
            }];
            assert_eq!(
                countdown.update(secs(now), &participants, policy),
                expected,
                "at {now}"
            );
        }
    }
}
