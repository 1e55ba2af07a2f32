//! The stream headers and control messages of a peer connection.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::{GroupId, MemberId, PeerId},
    status::MAX_ZONE,
    wire,
};
use mosaik_net::transport::{Connection, Halves, Link, LinkError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    common::{error::Refusal, options::ResolvedOptions, wishes::Wishes},
    proto::{
        declaration::Declaration,
        founding::{
            assent::Ballot,
            charter::{CharterId, Terms},
            message::Message,
        },
        health::Health,
        log_id::LogId,
        membership::Preference,
        quiesce,
        rollback::{DiskState, Rollback},
        seal::Build,
        versions::Announced,
    },
    raft::Purpose,
};

/// Largest header of a stream, in bytes.
pub(crate) const MAX_HEADER: usize = 1024;

/// The first frame of a stream: what the stream is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Header {
    /// [`Control`] messages in both directions. The dialer opens one such stream per connection.
    Control,
    /// A stream of a group.
    Group(GroupHeader),
    /// Commands and queries of a client, which has no peer session.
    Client {
        group: GroupId,
        /// Whether the client converts its calls to the member's schema.
        translates: bool,
    },
    /// A request for a group's status report.
    Report { group: GroupId },
    /// An admin request from an operator that knows the group's key.
    Order { group: GroupId },
    /// A request for the status of a group's schema, and for the schema itself if `is_full`.
    Schema { group: GroupId, is_full: bool },
    /// A request for the last count of early values. With `after`, the member first applies the entry
    /// at that index, and counts again.
    EarlyValues { group: GroupId, after: Option<u64> },
    /// A request for the queries and the event of a member's program.
    Interface { group: GroupId },
    /// Requests to the responder of a member.
    Line { group: GroupId },
    /// The sender's proof of the operator's secret, if it has one.
    Operator { proof: Option<[u8; 32]> },
    /// A request of an operator that deletes a group.
    Deletion,
    /// The shared stream of the channels that members or clients open. The acceptor opens both once per connection.
    Shared(Users),
}

/// Whose channels share a stream. The two are apart, because the clients may take fewer TCP sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Users {
    Members,
    Clients,
}

impl Header {
    /// The users and the group of the stream, if it becomes a channel after this header.
    ///
    /// A channel may move to TCP. Heartbeats and votes stay on QUIC, so a stalled socket causes no election.
    pub(crate) fn channel(&self) -> Option<(Users, GroupId)> {
        match self {
            Self::Group(GroupHeader {
                group,
                kind: Kind::Raft(Purpose::Append | Purpose::Probe) | Kind::Forward,
                ..
            }) => Some((Users::Members, *group)),
            Self::Client { group, .. } => Some((Users::Clients, *group)),
            _ => None,
        }
    }

    /// Opens a stream with this header.
    pub async fn open(&self, connection: &Connection) -> Result<Halves, LinkError> {
        let link = Link::<Self, ()>::request(connection, MAX_HEADER, self).await?;
        Ok(link.into_halves())
    }

    /// Opens a stream with this header, and reads its first frame.
    pub async fn ask<T: DeserializeOwned>(&self, connection: &Connection) -> Result<T, LinkError> {
        let mut link = Link::<Self, T>::request(connection, wire::MAX_FRAME, self).await?;
        link.rx.answer().await
    }
}

/// A clock probe or its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockMessage {
    /// Requests the receiver's wall clock time.
    Ask {
        /// The probe's sequence number.
        question: u64,
    },
    /// Reports the sender's wall clock time.
    Tell {
        /// The sequence number of the answered probe.
        question: u64,
        /// Milliseconds since 1970.
        now: u64,
    },
}

/// The header of a group stream. The receiver refuses the stream unless it is exactly `to` and
/// holds the charter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHeader {
    pub group: GroupId,
    pub charter_id: CharterId,
    pub from: MemberId,
    pub to: MemberId,
    pub kind: Kind,
}

/// A question about outcomes to another member of the charter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Whether the member shows the entry at this index, and has matched all marks before it.
    Shown { index: u64 },
    /// Asks the leader to set a mark.
    Mark,
    /// The member's digests after the entry at this index, if it gets there within the time.
    Digests { index: u64, limit: Duration },
    /// Whether the member cannot pass the entry at this index either.
    Behind { index: u64 },
}

/// The purpose of a group stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Raft(Purpose),
    /// Commands and queries for the leader.
    Forward,
    /// The committed log, for a member outside the membership.
    Follow {
        /// The observer's last applied entry.
        applied: Option<LogId>,
    },
    Comparison(Question),
    /// A snapshot that covers the entry at `least`, for a member that cannot use its own state.
    Snapshot {
        least: u64,
        /// The member's build if it has failed a seal. Otherwise its state is wrong or damaged, or an operator replaces it.
        behind: Option<Build>,
    },
}

/// A message of the control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// The sender participates in a group, and has this profile at the moment.
    Present(Presence, Profile),
    /// The sender's current profile. Answers each presence, and follows each change.
    Profile { group: GroupId, profile: Profile },
    /// This incarnation of the sender no longer participates in the group.
    Absent {
        group: GroupId,
        /// The departing incarnation.
        boot: u64,
        /// The reason, if this incarnation has ended.
        leave_reason: Option<LeaveReason>,
        /// Set if the sender's log is lost when it stops. The survivors may need this to recover
        /// from a lost quorum.
        last_membership: Option<LastMembership>,
    },
    /// The sender refuses a peer session with the receiver.
    Refused { group: GroupId, why: Refusal },
    /// The sender accepts the receiver's tickets.
    Admitted {
        group: GroupId,
        /// The receiver's incarnation.
        to: u64,
    },
    /// A message of the founding protocol.
    Founding {
        group: GroupId,
        /// The sender's incarnation.
        from: u64,
        /// The receiver's incarnation.
        to: u64,
        message: Message,
    },
    /// The sender withdraws its charter announcement.
    Withdrawn {
        group: GroupId,
        /// The sender's incarnation.
        from: u64,
    },
    /// The sender wants to leave the group permanently.
    Leaving {
        group: GroupId,
        /// The sender's incarnation.
        boot: u64,
    },
    /// Sent by the leader to a removed member that still considers itself a member.
    Removed {
        group: GroupId,
        /// The sender's incarnation.
        from: u64,
        /// The receiver's incarnation.
        to: u64,
    },
    /// The receiver has acknowledged more than its disk now holds, so the sender excludes it.
    RolledBack {
        group: GroupId,
        /// The receiver's incarnation.
        to: u64,
        /// The acknowledged state and the reported disk state.
        rollback: Rollback,
    },
    /// The sender believes that its charter has lost its quorum. Repeated while the loss lasts.
    Survivor {
        group: GroupId,
        /// The sender's incarnation.
        from: u64,
        /// The receiver's incarnation.
        to: u64,
        report: Report,
    },
    /// A message of the quiesce protocol.
    Quiesce {
        group: GroupId,
        charter_id: CharterId,
        /// The sender's incarnation.
        from: u64,
        /// The receiver's incarnation.
        to: u64,
        message: quiesce::Message,
    },
    /// A node heartbeat, shared by all quiesced groups that the sender leads. It has no reply.
    Beat,
    /// A ping. Its reply confirms that all earlier messages were received.
    Echo {
        /// The ping's sequence number.
        question: u64,
    },
    /// The reply to `Echo`.
    Echoed {
        /// The sequence number of the answered ping.
        question: u64,
    },
    /// A clock probe or its reply.
    Clock(ClockMessage),
    /// The sender's replica does not run. Without a sickness, the sender has recovered.
    ///
    /// This is no part of the [`Profile`], because a node that cannot open its log has no member and sends no presence.
    Sick {
        group: GroupId,
        sickness: Option<PeerSickness>,
    },
    /// The sender leads, and its task works again after failures that the receiver has probably shared.
    OutageEnded {
        group: GroupId,
        /// The declared name of the task.
        task: String,
    },
}

impl Control {
    pub fn group(&self) -> Option<GroupId> {
        match self {
            Self::Beat | Self::Echo { .. } | Self::Echoed { .. } | Self::Clock(_) => None,
            Self::Present(presence, _) => Some(presence.group),
            Self::Absent { group, .. }
            | Self::Refused { group, .. }
            | Self::Admitted { group, .. }
            | Self::Founding { group, .. }
            | Self::Withdrawn { group, .. }
            | Self::Leaving { group, .. }
            | Self::Removed { group, .. }
            | Self::RolledBack { group, .. }
            | Self::Survivor { group, .. }
            | Self::Quiesce { group, .. }
            | Self::Profile { group, .. }
            | Self::Sick { group, .. }
            | Self::OutageEnded { group, .. } => Some(*group),
        }
    }
}

/// A survivor's report to the other members after a loss of quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub charter_id: CharterId,
    /// The last entry of the sender's log.
    pub last: LogId,
    /// The last membership entry in the sender's log.
    pub membership: LogId,
    /// The member that may found a descendant now, according to the sender.
    pub names: Option<MemberId>,
    /// Whether the sender has stopped Raft so that the named member can found.
    pub(crate) bound: bool,
    /// Whether an operator asked the sender to recover.
    pub operator: bool,
}

/// The facts by which a peer decides whether a member gets a session. They are large and hardly ever change, so the facts
/// that do change travel in a [`Profile`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    pub group: GroupId,
    /// The member's incarnation.
    pub boot: u64,
    /// Whether the member may vote. Otherwise it is an observer.
    pub writer: bool,
    /// The charter terms that the member expects.
    pub terms: Terms,
    /// The options behind the digests in `terms`.
    pub declaration: Arc<Declaration>,
    /// The methods that the member supports.
    pub announced: Arc<Announced>,
    /// The state of the member's disk at startup. `None` if its log is in memory.
    pub(crate) found: Option<DiskState>,
    /// Whether the member knows that its disk was rolled back. If so, it is inactive until it is
    /// readmitted.
    pub(crate) rolled_back: bool,
    /// Proves knowledge of the group's key. Valid only on this connection.
    pub proof: [u8; 32],
}

/// The facts about a running member that change. The member sends the whole profile after each change, and the receiver
/// keeps only the last one. A group at rest changes nothing, and so sends nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub standing: Standing,
    /// `None` for an observer.
    pub(crate) stance: Option<Arc<Stance>>,
    /// `None` while the health is the default. Only writers use it, so observers do not hear of each change.
    pub health: Option<Arc<HealthReport>>,
}

impl Profile {
    /// Drops the parts that exceed their limits, and keeps the others.
    pub(crate) fn drop_invalid_parts(&mut self) {
        let standing = &mut self.standing;
        standing.zone.take_if(|zone| zone.len() > MAX_ZONE);
        self.health.take_if(|report| {
            let timing = report.health.timing;
            timing.is_some_and(|timing| timing.check().is_err())
        });
    }
}

/// The health of one incarnation in one charter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    pub boot: u64,
    pub charter_id: CharterId,
    pub health: Arc<Health>,
}

/// Why a peer's replica does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerSickness {
    pub why: String,
    /// Whether the peer is a writer whose disk may have values of the group. Nobody founds the group beside such a writer.
    pub has_values: bool,
}

/// A member's own part in the choice of the leader and the voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    pub preference: Preference,
    /// See [`Wishes::is_failing`].
    pub is_failing: bool,
    /// See [`Wishes::pinned`].
    pub(crate) pinned: Option<(PeerId, u64)>,
    /// Keeps the next leader from returning the lead to a member that asks for its removal.
    pub(crate) is_retiring: bool,
    /// Whether the member asks for placement.
    pub(crate) spreads: bool,
    pub zone: Option<Arc<str>>,
}

impl Standing {
    pub(crate) fn new(options: &ResolvedOptions, wishes: Wishes) -> Self {
        Self {
            preference: options.preference(wishes.preference),
            is_failing: wishes.is_failing,
            pinned: wishes.pinned,
            ..Self::default()
        }
    }
}

/// The facts that a writer shares with all other writers, whichever charter they hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stance {
    /// The writer's incarnation.
    pub(crate) boot: u64,
    /// The node's name, which `founded_by` may require.
    pub(crate) name: Arc<str>,
    pub(crate) ballot: Ballot,
    /// The charter whose log the writer holds outside the membership, while it reaches a member with a quorum.
    pub(crate) follows: Option<CharterId>,
    pub(crate) stranded: Option<Stranded>,
    /// On a member without a quorum, the stranded writer that must found the descendant, because its log is later.
    pub(crate) defers_to: Option<MemberId>,
    /// The last charter that has ended on this node, and the epoch of its fencing tokens.
    pub(crate) ended: Option<(CharterId, u64)>,
    /// The round trip to a majority, if it has lengthened the writer's timeouts.
    pub(crate) distance: Duration,
    /// Whether the writer may not serve. Without an assignment, it is empty and awaits a restore. With an assignment, it is empty behind its
    /// gate, or in doubt.
    pub(crate) is_withheld: bool,
    /// Whether the writer may lack files.
    pub(crate) is_incomplete: bool,
}

/// The log of a writer that is neither voter nor learner, and reaches no member with a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stranded {
    pub(crate) charter_id: CharterId,
    pub(crate) last: LogId,
    /// Whether an operator or `recover_after` has asked the writer to recover.
    pub(crate) is_asked: bool,
}

/// The last membership known to a member whose log is lost. The member has stopped, so it cannot
/// learn a later membership.
///
/// The value needs no signature: it arrives on an authenticated connection and is never relayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMembership {
    pub charter_id: CharterId,
    /// The last membership entry in the member's log.
    pub membership: LogId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaveReason {
    /// The member shut down. If its log was volatile, the log is lost.
    Shutdown,
    /// The member left permanently.
    Left,
    /// The member lost or discarded its log, and returns as a new incarnation.
    Replaced,
}

/// Proves knowledge of a group's key on one connection. The MAC covers the sender's side, the
/// keying material, the group and the incarnation.
pub(crate) fn proof(
    key: &[u8; 32],
    session: &[u8; 32],
    dialer: bool,
    group: GroupId,
    boot: u64,
) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_keyed(key);
    hasher.update(&[u8::from(dialer)]);
    hasher.update(session);
    hasher.update(group.as_bytes());
    hasher.update(&boot.to_le_bytes());
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use mosaik_base::wire;

    use super::*;
    use crate::proto::{
        founding::charter::Digest,
        versions::{MAX_METHODS, Methods, Signature},
    };

    fn methods(count: usize) -> Vec<(u64, Signature)> {
        let numbers = (0..count as u64).map(|n| u64::MAX - n).rev();
        numbers.map(|number| (number, [0xff; 16])).collect()
    }

    #[test]
    fn invalid_part_of_profile_spares_the_others() {
        let profile = |zone: Option<String>| Profile {
            standing: Standing {
                preference: Preference::Prefer,
                zone: zone.map(Arc::from),
                ..Standing::default()
            },
            stance: Some(Arc::default()),
            health: None,
        };
        for (length, is_kept) in [(MAX_ZONE, true), (MAX_ZONE + 1, false)] {
            let zone = "z".repeat(length);
            let mut received = profile(Some(zone.clone()));
            received.drop_invalid_parts();
            assert_eq!(received, profile(is_kept.then_some(zone)));
        }
    }

    #[test]
    fn presence_size_is_bounded() {
        let most = Methods::new(&methods(MAX_METHODS).into_iter().collect()).unwrap();
        let digest = Digest([0xff; 32]);
        let presence = Presence {
            group: GroupId::from_name("g"),
            boot: u64::MAX,
            writer: true,
            terms: Terms {
                durable: true,
                timing: digest,
                key_check: digest,
                fingerprint: digest,
                options: digest,
            },
            declaration: Arc::new(Declaration::example()),
            announced: Arc::new(Announced {
                commands: most.clone(),
                queries: most,
            }),
            found: None,
            rolled_back: false,
            proof: [0xff; 32],
        };
        let message = Control::Present(presence.clone(), Profile::default());
        let bytes = wire::encode(&message).unwrap();
        assert!(bytes.len() < 16 * 1024, "{} bytes", bytes.len());
        assert_eq!(wire::decode(&bytes), Ok(message));
        // Forge the same message with one method too many.
        let announced = wire::encode(&*presence.announced).unwrap();
        let more = (methods(MAX_METHODS + 1), methods(0));
        let more = wire::encode(&more).unwrap();
        let at = bytes.windows(announced.len()).position(|w| w == announced);
        let at = at.unwrap();
        let forged = [&bytes[..at], &more, &bytes[at + announced.len()..]].concat();
        assert!(wire::decode::<Control>(&forged).is_err());
        let same = [&bytes[..at], &announced, &bytes[at + announced.len()..]].concat();
        assert!(wire::decode::<Control>(&same).is_ok());
    }
}
