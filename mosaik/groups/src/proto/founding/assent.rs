//! Chooses the one writer that may propose a charter, among all writers that know of each other.
//!
//! The founding protocol prevents two charters only among fewer than `2 × founders` writers. So a proposer
//! first *asks*, and each other writer *backs* one proposer at a time. Writers send their whole [`Ballot`]
//! after each change, so a new connection repairs any lost message.
//!
//! - A proposer yields to a proposer with a lower id, which releases its backers.
//! - Nobody proposes while a known writer holds a charter, or is bound to one.
//! - A backer *confirms* once the writers that it has met lately back the same proposer. The proposer may not know
//!   of them yet, as in a chain of nodes that each have the address of the last.
//! - A proposer needs the confirmation of all known writers, or a majority of them after [`PATIENCE`].
//! - Among fewer than `2 × founders` known writers, silent writers do not matter.
//! - A backer that loses its proposer waits for [`LEASE`], because the founding may have succeeded.

use std::{collections::BTreeSet, fmt, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
};
use serde::{Deserialize, Serialize};

use super::charter::CharterId;

/// How long a proposer waits for each writer. Any writer asks if the lowest has not succeeded in this time.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
/// How long a writer backs a proposer that is not connected.
pub(super) const LEASE: Duration = Duration::from_secs(30);
/// How long a writer asks in vain before it pauses. A writer with better links can then succeed.
pub(super) const ATTEMPT: Duration = Duration::from_secs(40);
/// The length of that pause.
const PAUSE: Duration = Duration::from_secs(15);
/// Maximum number of writers that a description names.
const MAX_NAMED: usize = 8;

/// A writer's part in the choice of the proposer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Ballot {
    /// The number of the attempt, if the writer asks for assent.
    pub(crate) asks: Option<u64>,
    /// The proposer and its attempt, if the writer assents.
    pub(crate) backs: Option<(MemberId, u64)>,
    /// Whether the proposer may count that assent.
    pub(crate) confirms: bool,
    pub(crate) tie: Option<Tie>,
}

/// The charter because of which a writer stops all foundings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Tie {
    /// The writer is a founder of a charter that may become established.
    Bound,
    /// The writer holds, joins or remembers an established charter.
    Holds(CharterId),
}

/// Another writer, as this writer knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Writer {
    /// The incarnation, if the writer is connected.
    pub(crate) boot: Option<u64>,
    /// For a silent writer, only the charter that the catalog lists.
    pub(crate) ballot: Ballot,
}

/// Whether a writer could propose a charter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Candidacy {
    /// The writer is not eligible, or too few others are.
    No,
    /// Another eligible writer has a lower id.
    Second,
    First,
}

/// One writer's knowledge at one instant.
pub(crate) struct Facts<'a> {
    pub(crate) now: Duration,
    pub(crate) me: MemberId,
    pub(crate) founders: usize,
    pub(crate) candidacy: Candidacy,
    pub(crate) tie: Option<Tie>,
    /// Whether a source of peers or a node has yet to answer.
    pub(crate) is_searching: bool,
    /// Whether `founded_by` limits the founders, so that silent writers do not matter.
    pub(crate) has_named_founders: bool,
    /// The other writers that count.
    pub(crate) writers: &'a VecMap<PeerId, Writer>,
}

impl Facts<'_> {
    /// Whether the writers suffice for two charters.
    fn is_crowded(&self) -> bool {
        !self.has_named_founders && self.writers.len() + 1 >= 2 * self.founders
    }

    fn knows_holder(&self) -> bool {
        self.writers
            .values()
            .any(|writer| matches!(writer.ballot.tie, Some(Tie::Holds(_))))
    }

    /// Whether a connected writer asks for assent.
    fn is_asked(&self) -> bool {
        self.connected().any(|(_, ballot)| ballot.asks.is_some())
    }

    /// The writers that matter and are not among `backers`.
    fn missing(&self, backers: &BTreeSet<MemberId>) -> Vec<PeerId> {
        let missing = self
            .writers
            .iter()
            .filter(|(peer, writer)| match writer.boot {
                Some(boot) => !backers.contains(&MemberId { peer: **peer, boot }),
                None => self.is_crowded(),
            });
        missing.map(|(peer, _)| *peer).collect()
    }

    fn connected(&self) -> impl Iterator<Item = (MemberId, &Ballot)> {
        self.writers.iter().filter_map(|(peer, writer)| {
            Some((
                MemberId {
                    peer: *peer,
                    boot: writer.boot?,
                },
                &writer.ballot,
            ))
        })
    }
}

/// Why a writer does not propose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The founding protocol has the reason.
    Idle,
    Search,
    Tied(PeerId, Tie),
    /// `proposer` lacks the assent of the `missing` writers, as far as this writer knows.
    Assent {
        proposer: PeerId,
        missing: Vec<PeerId>,
        known: usize,
    },
}

/// One writer's state in the choice of the proposer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Assent {
    ballot: Ballot,
    attempts: u64,
    candidate_since: Option<Duration>,
    asks_since: Duration,
    pauses_until: Duration,
    lease_until: Duration,
    /// When each writer became known or last connected, and whether it is connected. Its ballot follows a connection.
    met: VecMap<PeerId, (Duration, bool)>,
}

impl Assent {
    /// `random` keeps the attempts of this process apart from those of an earlier process.
    pub(crate) fn new(random: u64) -> Self {
        Self {
            attempts: random,
            ..Self::default()
        }
    }

    pub(crate) fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// Updates the ballot. If this writer may propose now, returns its backers and itself.
    pub(crate) fn update(&mut self, facts: &Facts<'_>) -> Result<BTreeSet<MemberId>, Wait> {
        if let Some(Tie::Holds(_)) = facts.tie {
            *self = Self::new(self.attempts);
        }
        self.ballot.tie = facts.tie;
        if facts.tie.is_some() {
            return Err(Wait::Idle);
        }
        let met = facts.writers.iter().map(|(peer, writer)| {
            let is_connected = writer.boot.is_some();
            let since = match self.met.get(peer) {
                Some(&(since, was_connected)) if was_connected || !is_connected => since,
                // The writer is new or has just connected, so its ballot needs time to arrive.
                _ => facts.now,
            };
            (*peer, (since, is_connected))
        });
        self.met = met.collect();
        self.release(facts);
        self.choose(facts);
        debug_assert!(
            self.ballot.asks.is_none() || self.ballot.backs.is_none(),
            "a writer counts for one proposer at a time, which may be itself"
        );
        let decision = self.decide(facts);
        self.ballot.confirms = self.ballot.backs.is_some()
            && matches!(&decision, Err(Wait::Assent { missing, .. })
                if missing.iter().all(|peer| facts.now >= self.met[peer].0 + PATIENCE));
        decision
    }

    /// Stops backing a proposer whose attempt has ended without a charter, or whose lease has ended.
    fn release(&mut self, facts: &Facts<'_>) {
        let Some((proposer, attempt)) = self.ballot.backs else {
            return;
        };
        let connected = facts
            .connected()
            .find(|(member, _)| member.peer == proposer.peer);
        if connected.is_some()
            || facts
                .connected()
                .any(|(_, ballot)| ballot.tie == Some(Tie::Bound))
        {
            self.lease_until = facts.now + LEASE;
        }
        let lasts = match connected {
            Some((_, ballot)) => ballot.asks == Some(attempt) || ballot.tie.is_some(),
            // The proposer may have founded out of sight, which matters only if the writers suffice for two
            // charters.
            None => facts.is_crowded() && facts.now < self.lease_until,
        };
        self.ballot.backs.take_if(|_| !lasts);
    }

    /// Backs the lowest proposer, or asks.
    fn choose(&mut self, facts: &Facts<'_>) {
        let now = facts.now;
        let is_candidate = facts.candidacy != Candidacy::No;
        self.candidate_since = self.candidate_since.or(Some(now)).filter(|_| is_candidate);
        if self.ballot.asks.is_some() && now >= self.asks_since + ATTEMPT {
            self.pauses_until = now + PAUSE;
        }
        if self.ballot.backs.is_some() {
            return;
        }
        let mut free = facts.connected().filter(|(_, ballot)| ballot.tie.is_none());
        let other = free.find_map(|(member, ballot)| Some((member, ballot.asks?)));
        let is_late = self
            .candidate_since
            .is_some_and(|since| now >= since + PATIENCE);
        let wants = match self.ballot.asks {
            Some(_) => is_candidate && other.is_none_or(|(other, _)| facts.me < other),
            None => other.is_none() && (facts.candidacy == Candidacy::First || is_late),
        };
        if !wants || now < self.pauses_until {
            self.ballot.asks = None;
            self.ballot.backs = other.filter(|_| !facts.is_searching && !facts.knows_holder());
            self.lease_until = now + LEASE;
        } else if self.ballot.asks.is_none() {
            self.attempts = self.attempts.wrapping_add(1);
            self.ballot.asks = Some(self.attempts);
            self.asks_since = now;
        }
    }

    fn decide(&self, facts: &Facts<'_>) -> Result<BTreeSet<MemberId>, Wait> {
        if let Some(tied) = facts
            .writers
            .iter()
            .find_map(|(peer, writer)| Some(Wait::Tied(*peer, writer.ballot.tie?)))
        {
            return Err(tied);
        }
        if facts.is_searching && (facts.is_asked() || facts.candidacy != Candidacy::No) {
            return Err(Wait::Search);
        }
        let own = self.ballot.asks.map(|attempt| (facts.me, attempt));
        let (proposer, attempt) = own.or(self.ballot.backs).ok_or(Wait::Idle)?;
        let backers = facts.connected().filter(|(member, ballot)| {
            // Only the proposer needs confirmations. Backers that waited for them would wait for each other.
            let counts = ballot.confirms || own.is_none();
            *member == proposer || (ballot.backs == Some((proposer, attempt)) && counts)
        });
        let backers: BTreeSet<_> = backers
            .map(|(member, _)| member)
            .chain([facts.me])
            .collect();
        let missing = facts.missing(&backers);
        let known = facts.writers.len() + 1;
        let has_had_time = |peer| facts.now >= self.met[peer].0.max(self.asks_since) + PATIENCE;
        let suffices = !facts.is_crowded() || backers.len() > known / 2;
        match own.is_some() && suffices && missing.iter().all(has_had_time) {
            true => Ok(backers),
            false => Err(Wait::Assent {
                proposer: proposer.peer,
                missing,
                known,
            }),
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Idle => f.write_str("no writer asks for assent"),
            Self::Search => f.write_str("looking for other writers first"),
            Self::Tied(peer, Tie::Bound) => write!(
                f,
                "waiting for the founding in which {} takes part",
                peer.short()
            ),
            Self::Tied(peer, Tie::Holds(charter)) => write!(
                f,
                "{} knows charter {charter}, so the group exists; waiting for a voter or learner",
                peer.short()
            ),
            Self::Assent {
                proposer, missing, ..
            } if missing.is_empty() => {
                write!(f, "waiting for {} to propose a charter", proposer.short())
            }
            Self::Assent {
                proposer,
                missing,
                known,
            } => {
                let names: Vec<_> = missing.iter().take(MAX_NAMED).map(PeerId::short).collect();
                let count = missing.len();
                let proposer = proposer.short();
                let names = names.join(", ");
                write!(
                    f,
                    "{count} of {known} known writers have not assented to the founding by {proposer}: {names}; a minority founds nothing"
                )
            }
        }
    }
}
