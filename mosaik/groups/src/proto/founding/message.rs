//! Inputs, outputs and messages of the founding protocol.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::id::{GroupId, MemberId, PeerId};
use serde::{Deserialize, Serialize};

use super::{
    charter::{Charter, CharterId, Terms},
    verdict::Claim,
};
use crate::proto::timing::Timing;

/// One member's configuration of the founding protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Config {
    pub(crate) group: GroupId,
    pub(crate) me: MemberId,
    /// Number of founders of a charter: 1 to [`MAX_FOUNDERS`](super::charter::MAX_FOUNDERS).
    pub(crate) founders: usize,
    /// The terms of charters that this member proposes. `durable` also decides whether this member
    /// persists its record.
    pub(crate) terms: Terms,
    /// How long enough eligible members must stay connected before a proposal; default 500 ms.
    pub(crate) settle: Duration,
    /// How long to wait for answers before proposing, and for acceptances before pledging; default 10 s.
    pub(crate) founding_timeout: Duration,
    /// Interval at which a bound member resends its state; default 1 s.
    pub(crate) resend: Duration,
}

/// A source that must answer before this member proposes a charter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Awaited {
    /// A peer that is configured or remembered from an earlier run.
    Peer(PeerId),
    /// The initial peer lookup.
    Rendezvous(&'static str),
}

/// A message between members during founding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// The sender is eligible: it knows no charter and is bound to none.
    Free {
        /// The highest round that the sender has accepted or pledged against.
        round: u64,
    },
    /// The sender, a founder, has accepted the charter. The proposer's acceptance is the proposal.
    Accepted(Charter),
    /// The sender, a founder bound to the charter, will never hold an entry of the charter in this
    /// incarnation.
    Pledged(Charter),
    /// A pledge from a founder that is not, or no longer, bound to the charter. Sent in response to
    /// `Accepted` or `Pledged`, and never answered.
    Refused(Charter),
    /// The sender is listed in the committed membership of the charter and holds its state.
    Established(Claim),
}

/// The timeouts that the founding protocol asks its driver for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Enough eligible members have been connected for the settle time.
    Settle,
    /// The member with the lowest id has not proposed in time.
    Late,
    /// The wait for the `Awaited` sources has timed out.
    Patience,
    /// The wait for acceptances of this round's charter has timed out.
    Acceptances { round: u64 },
    /// A bound member should resend its state.
    Resend,
    /// The charter being joined has had no announcer for the founding timeout.
    Forget,
}

/// The founding state that a durable member persists.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The highest round that the member has accepted or pledged against.
    pub(crate) round: u64,
    /// The charter that the member is bound to.
    pub(crate) bound: Option<Binding>,
    /// The established charter whose membership lists the member.
    pub(crate) established: Option<Charter>,
    /// The charter that won over the established one.
    pub(crate) superseded: Option<Charter>,
}

impl Record {
    /// Whether the member has accepted a charter or holds a charter's log.
    pub(crate) fn is_bound(&self) -> bool {
        self.bound.is_some() || self.established.is_some()
    }
}

/// The persisted state of an accepted charter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Binding {
    pub(crate) charter: Charter,
    /// Whether the member has pledged never to run the charter.
    pub(crate) pledged: bool,
    /// Whether the member runs the charter.
    pub(crate) sealed: bool,
}

/// An event that the driver reports to the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// An authenticated connection to a writer is open. At most one incarnation of a peer is
    /// connected at a time: a newer incarnation proves the older one dead.
    PeerConnected(MemberId),
    /// The connection is closed. The member may still be alive.
    PeerDisconnected(MemberId),
    /// The incarnation is proven dead: a newer incarnation of its peer was admitted, or it signed
    /// its departure.
    Gone(MemberId),
    /// Whether this member may be a founder; initially true. Forbid it before any peer is connected.
    MayFound(bool),
    /// From now on, this member proposes only if it is in this set, and picks the founders from the set. It then
    /// need not have the lowest id.
    Backed(BTreeSet<MemberId>),
    /// An awaited source has answered, or is known never to answer.
    Answered(Awaited),
    /// A member has sent a message.
    Received {
        /// The authenticated sender.
        from: MemberId,
        /// A [`Message::Established`] is always first-hand, never relayed.
        message: Message,
    },
    /// A member has stopped announcing its charter.
    Withdrawn(MemberId),
    /// A member sent a Raft request for a charter. Report this before calling
    /// [`may_answer_raft`](super::Founding::may_answer_raft).
    RaftCalled {
        from: MemberId,
        charter_id: CharterId,
    },
    /// A leader's entry is about to be appended to the charter's log. If
    /// [`awaits_entry`](super::Founding::awaits_entry) is true, report this before acknowledging
    /// the entry. The entry that `initialize` writes does not count.
    Appended(CharterId),
    /// A leader's first entry is committed, and the committed membership lists this member. A later
    /// membership in the log proves the same.
    Committed(CharterId),
    /// The established charter has committed an entry that ends it in favour of `winner`.
    VerdictCommitted {
        winner: Charter,
        /// Whether a command was ever acknowledged under the losing charter.
        commands: bool,
    },
    /// The running charter has lost its quorum. Its log is now the start of this descendant, which
    /// this member founds alone.
    Refounded(Charter),
    /// The oldest unconfirmed `Output::Persist` has reached the disk.
    Persisted,
    /// The superseded charter resumes service.
    Resumed,
    /// The driver prefers this announced charter to the charter being joined.
    Prefers {
        /// A member that announces the preferred charter.
        from: MemberId,
        claim: Claim,
    },
    TimerFired {
        timer: Timer,
        /// A fresh random id, used if the timer leads to a new charter.
        charter_id: CharterId,
        /// Heartbeat and election timing, used if the timer leads to a proposal.
        timing: Timing,
    },
}

/// An action for the driver. Actions must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Output {
    /// Report `Input::TimerFired` after this delay.
    SetTimer(Duration, Timer),
    /// Put the record on disk, in order, and confirm each with [`Input::Persisted`].
    Persist(Box<Record>),
    Send {
        to: MemberId,
        message: Message,
    },
    /// Send [`Message::Established`] with the current claim of the established charter.
    Announce {
        to: MemberId,
    },
    /// Start Raft for the charter and, if its log is empty, initialize it with the founders.
    StartRaft {
        charter: Charter,
        /// The charter being recovered. First stop its Raft and apply its whole log.
        recovers: Option<CharterId>,
    },
    /// Stop Raft for the charter and erase its log.
    StopRaft(CharterId),
    /// Join an established charter as a newcomer.
    Join {
        charter: Charter,
        /// Whether the peer must join as a new incarnation, because this incarnation has pledged.
        fresh_boot: bool,
    },
    /// Stop joining a charter, because it has no announcers left or another charter has won.
    Leave(CharterId),
    /// Stop accepting commands, because another charter has won.
    Supersede {
        winner: Charter,
    },
}

/// The last known state of a connected peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Peer {
    /// The peer's incarnation.
    pub(super) boot: u64,
    /// The peer's round, if the peer is eligible.
    pub(super) free: Option<u64>,
}

/// An established charter that other members have announced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct AnnouncedCharter {
    /// The latest claim received.
    pub(super) claim: Claim,
    pub(super) announcers: BTreeSet<MemberId>,
    /// Whether `Output::Join` was emitted.
    pub(super) joining: bool,
    /// Whether the peer must join as a new incarnation.
    pub(super) fresh_boot: bool,
}

impl AnnouncedCharter {
    /// Whether `other` replaces this charter: `other` is its descendant, and this charter has no
    /// quorum.
    pub(super) fn yields_to(&self, other: &Claim) -> bool {
        self.claim.served.is_zero() && other.charter.succeeds(self.claim.charter.charter_id)
    }
}
