//! Human-readable status of the founding protocol.

use std::fmt;

use mosaik_base::id::{MemberId, PeerId};

use super::{
    Founding,
    accepted_charter::AcceptedCharter,
    charter::CharterId,
    message::{AnnouncedCharter, Awaited},
};

/// The current phase of founding, and what it waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Too few eligible members are connected.
    Gathering {
        /// Eligible members, this one included.
        eligible: Vec<MemberId>,
        /// Number of founders required.
        founders: usize,
        /// Connected writers that are not eligible, because they are bound to a charter or have
        /// sent nothing yet.
        others: Vec<PeerId>,
    },
    /// Enough members are eligible, but the settle time has not passed.
    Settling,
    /// Enough members are eligible, but some awaited sources have not answered.
    LookingFirst { unanswered: Vec<Awaited> },
    /// Another member is expected to propose a charter.
    WaitingForProposal { by: MemberId },
    /// This member has accepted a charter and waits for the other founders to accept.
    Bound {
        charter: CharterId,
        /// Founders whose acceptance has not been received.
        missing: Vec<MemberId>,
    },
    /// This member has pledged against a charter and waits for a blocking set of pledges.
    Pledged {
        charter: CharterId,
        /// Founders that have pledged.
        pledges: Vec<MemberId>,
        /// Number of pledges required.
        need: usize,
        /// The founders that may yet pledge.
        missing: Vec<MemberId>,
    },
    /// All founders have accepted. This member waits for a leader and the first committed entry.
    Sealed {
        charter: CharterId,
        /// Founders that are not connected.
        unreachable: Vec<MemberId>,
    },
    /// This member founds this descendant of a charter that has lost its quorum.
    Recovering { charter: CharterId },
    /// This member is joining an announced, established charter.
    Joining {
        charter: CharterId,
        announcers: Vec<MemberId>,
    },
    /// The charter is established, and this member is in it.
    Established { charter: CharterId },
    /// Another charter won over this member's charter. The state is read-only.
    Superseded {
        charter: CharterId,
        /// The winner.
        by: CharterId,
    },
}

impl Founding {
    pub(crate) fn status(&self) -> Status {
        if let Some(charter) = &self.established {
            let charter = charter.charter_id;
            return match &self.superseded {
                Some(winner) => Status::Superseded {
                    charter,
                    by: winner.charter_id,
                },
                None => Status::Established { charter },
            };
        }
        match (&self.bound, &self.announced) {
            (Some(bound), _) if bound.sealed => self.sealed(bound),
            (_, Some(announced)) => joining(announced),
            (Some(bound), None) => unsealed(bound),
            (None, None) => self.gathering_status(),
        }
    }

    fn gathering_status(&self) -> Status {
        let eligible: Vec<MemberId> = self.eligible().into_keys().collect();
        let founders = self.config.founders;
        if eligible.len() < founders {
            let silent = self.peers.iter().filter(|(_, peer)| peer.free.is_none());
            return Status::Gathering {
                eligible,
                founders,
                others: silent.map(|(peer, _)| *peer).collect(),
            };
        }
        if !self.awaited.is_empty() {
            let unanswered = self.awaited.iter().cloned().collect();
            return Status::LookingFirst { unanswered };
        }
        match eligible.first() {
            Some(by) if self.gathering.settled && *by != self.config.me => {
                Status::WaitingForProposal { by: *by }
            }
            _ => Status::Settling,
        }
    }

    fn sealed(&self, bound: &AcceptedCharter) -> Status {
        let charter = bound.charter.charter_id;
        if bound.recovers.is_some() {
            return Status::Recovering { charter };
        }
        let founders = bound.charter.founders.iter().copied();
        let unreachable =
            founders.filter(|member| *member != self.config.me && !self.has_session(member));
        Status::Sealed {
            charter,
            unreachable: unreachable.collect(),
        }
    }
}

fn joining(announced: &AnnouncedCharter) -> Status {
    Status::Joining {
        charter: announced.claim.charter.charter_id,
        announcers: announced.announcers.iter().copied().collect(),
    }
}

fn unsealed(bound: &AcceptedCharter) -> Status {
    let charter = bound.charter.charter_id;
    let without = |responded: &std::collections::BTreeSet<MemberId>| {
        let missing = bound.charter.founders.difference(responded);
        missing.copied().collect::<Vec<_>>()
    };
    if bound.pledged {
        return Status::Pledged {
            charter,
            pledges: bound.pledges.iter().copied().collect(),
            need: bound.charter.blocking(),
            missing: without(&bound.pledges),
        };
    }
    Status::Bound {
        charter,
        missing: without(&bound.accepted),
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gathering {
                eligible,
                founders,
                others,
            } => {
                let have = eligible.len();
                write!(f, "{have} of {founders} founders are here")?;
                if !others.is_empty() {
                    write!(f, "; not eligible, or silent: ")?;
                    list(f, others.iter().map(PeerId::short))?;
                }
                Ok(())
            }
            Self::Settling => f.write_str("enough founders are here; about to propose a charter"),
            Self::LookingFirst { unanswered } => {
                write!(f, "looking for an existing group first; no answer from ")?;
                list(f, unanswered.iter().map(ToString::to_string))
            }
            Self::WaitingForProposal { by } => {
                write!(f, "waiting for {} to propose a charter", by.peer.short())
            }
            Self::Bound { charter, missing } => {
                write!(f, "bound to charter {charter}; no acceptance yet from: ")?;
                list(f, members(missing))
            }
            Self::Pledged {
                charter,
                pledges,
                need,
                missing,
            } => {
                let have = pledges.len();
                write!(
                    f,
                    "abandoned charter {charter}; {have} of {need} pledges; none from "
                )?;
                list(f, members(missing))
            }
            Self::Sealed {
                charter,
                unreachable,
            } => {
                write!(f, "charter {charter} is accepted by all; electing a leader")?;
                if !unreachable.is_empty() {
                    write!(f, "; unreachable: ")?;
                    list(f, members(unreachable))?;
                }
                Ok(())
            }
            Self::Recovering { charter } => {
                write!(f, "all others of charter {charter} are gone; recovering")
            }
            Self::Joining {
                charter,
                announcers,
            } => {
                write!(f, "joining charter {charter}, announced by ")?;
                list(f, members(announcers))
            }
            Self::Established { charter } => write!(f, "charter {charter} is established"),
            Self::Superseded { charter, by } => {
                write!(f, "charter {charter} is superseded by {by}: read-only")
            }
        }
    }
}

impl fmt::Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(peer) => write!(f, "peer {}", peer.short()),
            Self::Rendezvous(name) => f.write_str(name),
        }
    }
}

fn members(members: &[MemberId]) -> impl Iterator<Item = String> + '_ {
    members.iter().map(|member| member.peer.short())
}

fn list(f: &mut fmt::Formatter<'_>, items: impl Iterator<Item = String>) -> fmt::Result {
    let items: Vec<String> = items.collect();
    match items.is_empty() {
        true => f.write_str("nobody"),
        false => f.write_str(&items.join(", ")),
    }
}
