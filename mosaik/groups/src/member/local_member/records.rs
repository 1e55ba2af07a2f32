//! The records in a [roster](super::roster).

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant},
};
use mosaik_net::transport::Connection;

use crate::{
    common::{error::Refusal, status::PeerRefusal},
    member::peers::PeerConnection,
    message::peer::{LastMembership, Presence, Profile, Report},
    proto::{
        declaration::Declaration,
        founding::{
            charter::{CharterId, Terms},
            verdict::Claim,
        },
        membership::Death,
        versions::Announced,
    },
};

/// The facts about a peer that end with its connection, or when a new handshake fails.
#[derive(Debug)]
pub(super) struct ConnectedPeer {
    pub(super) connection: Connection,
    pub(super) admission: Option<Admission>,
    /// Stays after the session has opened, because a change of the voters' declarations reviews it again.
    pub(super) join_request: Option<Box<JoinRequest>>,
    /// Set if only its base schema keeps the peer out. The number changes with each of the peer's presences.
    pub(super) stranger: Option<u64>,
    /// Set if the peer's digests match, but do not prove that the base schemas are equal.
    pub(super) base_check: Option<BaseCheck>,
}

impl ConnectedPeer {
    pub(super) fn new(connection: Connection) -> Self {
        Self {
            connection,
            admission: None,
            join_request: None,
            stranger: None,
            base_check: None,
        }
    }

    pub(super) fn session(&self) -> Option<&PeerSession> {
        self.admission.as_ref()?.session()
    }
}

/// The outcome of a handshake in which the peer has proved that it belongs to the group.
#[derive(Debug)]
pub(super) enum Admission {
    Session(Box<PeerSession>),
    /// The member's disk was rolled back, so it gets no session. The leader uses the connection to announce its removal.
    RolledBack(MemberId, Box<PeerConnection>),
}

impl Admission {
    pub(super) fn session(&self) -> Option<&PeerSession> {
        match self {
            Self::Session(session) => Some(session),
            Self::RolledBack(..) => None,
        }
    }

    pub(super) fn member(&self) -> MemberId {
        match self {
            Self::Session(session) => session.member,
            Self::RolledBack(member, _) => *member,
        }
    }
}

/// The driver's comparison of a peer's whole base schema with the local one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BaseCheck {
    Pending,
    Equal,
}

/// The facts about a peer that can precede its session, and outlast it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct KnownPeer {
    /// The last admitted incarnation. All other incarnations of the peer are dead.
    pub(super) latest_boot: Option<u64>,
    /// Set if the peer has had a session as a writer, and has sent no goodbye.
    pub(super) process: Option<Process>,
    pub(super) refusal: Option<Box<PeerRefusal>>,
    pub(super) has_sent_founding_message: bool,
    /// The last profile, with the id of its connection.
    pub(super) profile: Option<(u64, Profile)>,
}

/// The facts about one incarnation of a peer. A membership can list it long after the peer has returned as another.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Incarnation {
    /// When the member lost its session, unless it has a new one.
    pub(super) lost_at: Option<Instant>,
    pub(super) death: Option<Death>,
    /// The incarnation of the member's node, if the member's log is in memory and thus ends with that node.
    pub(super) node_boot: Option<u64>,
    /// Whether the member has announced that it leaves permanently.
    pub(super) has_left: bool,
    /// Reported by a member whose log was lost when it stopped.
    pub(super) last_membership: Option<LastMembership>,
    /// The last declaration, if the member has had a session as a writer.
    pub(super) declaration: Option<Arc<Declaration>>,
}

/// The process in which a writer runs.
#[derive(Debug, PartialEq)]
pub(super) struct Process {
    pub(super) boot: u64,
    /// The random number of the process, if the log is on disk. Such a member keeps its incarnation in a restart.
    pub(super) number: Option<u64>,
    /// Whether an earlier process has ended without a goodbye, and the driver has yet to learn of that.
    pub(super) follows_crash: bool,
}

/// A peer that wants to take part, in a group that requires tickets.
#[derive(Debug)]
pub(super) struct JoinRequest {
    pub(super) conn: PeerConnection,
    pub(super) presence: Presence,
    /// Whether the peer's tickets were found valid.
    pub(super) admitted: bool,
    /// The last denial sent to the peer.
    pub(super) denial: Option<Refusal>,
    /// The peer's last reason for refusing this member.
    pub(super) refused: Option<Refusal>,
    /// The local incarnation that the peer has admitted.
    pub(super) admits: Option<u64>,
}

/// An authenticated session with another member of the group.
#[derive(Clone, Debug)]
pub struct PeerSession {
    pub member: MemberId,
    /// Whether the member may vote.
    pub writer: bool,
    /// Whether the member keeps its log on disk.
    pub durable: bool,
    pub(super) terms: Terms,
    /// Whether the member's last founding message has offered it as a founder.
    pub(super) is_free: bool,
    pub(super) declaration: Arc<Declaration>,
    /// The methods that the member supports.
    pub announced: Arc<Announced>,
    /// Distinguishes this session from earlier sessions with the peer.
    pub(crate) serial: u64,
    /// The member's claim about the charter that it announces.
    pub(crate) claim: Option<Arc<Claimed>>,
    /// The member's last report of a lost quorum, and its arrival time.
    pub report: Option<(Instant, Report)>,
    pub conn: PeerConnection,
}

impl PeerSession {
    pub(crate) fn announces(&self) -> Option<CharterId> {
        self.claim
            .as_ref()
            .map(|received| received.claim.charter.charter_id)
    }

    /// Whether this session has the given connection and incarnation.
    pub(super) fn is(&self, conn: &PeerConnection, presence: &Presence) -> bool {
        self.conn.is_on(&conn.connection) && self.member.boot == presence.boot
    }
}

/// A member's claim and its arrival time.
#[derive(Debug)]
pub(crate) struct Claimed {
    at: Instant,
    pub(super) claim: Claim,
}

impl Claimed {
    pub(super) fn new(claim: &Claim) -> Arc<Self> {
        Arc::new(Self {
            at: rt::now(),
            claim: claim.clone(),
        })
    }

    /// The claimed quorum duration, extrapolated to now. Zero if the charter has no quorum.
    pub(super) fn served(&self) -> Duration {
        let since = match self.claim.served {
            Duration::ZERO => Duration::ZERO,
            _ => rt::now().duration_since(self.at),
        };
        self.claim.served.saturating_add(since)
    }
}
