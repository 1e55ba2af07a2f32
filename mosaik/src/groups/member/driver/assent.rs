//! Gathers the facts for [assent](crate::groups::proto::founding::assent), and lets the founding protocol propose.

use std::time::Duration;

use super::{host::Host, inquiry::Inquiry, memory::Memory, types::base::BaseSchema};
use crate::{
    compact::VecMap,
    groups::{
        common::status::{GroupStatus, Phase},
        proto::founding::assent::{Assent, Ballot, Candidacy, Facts, Tie, Wait, Writer},
    },
    id::PeerId,
    rt::{self, Instant},
};

/// The interval at which a waiting writer checks whether its search has ended.
const POLL: Duration = Duration::from_millis(100);

/// The driver's state for assent.
pub(super) struct Canvass {
    assent: Assent,
    began: Instant,
    /// Whether a source of peers or a node has yet to answer.
    is_searching: bool,
    inquiry: Option<Inquiry>,
    /// Describes the wait, if the founding protocol cannot.
    waits: Option<String>,
}

impl Canvass {
    pub(super) fn new() -> Self {
        Self {
            assent: Assent::new(rt::random_u64()),
            began: rt::now(),
            is_searching: false,
            inquiry: None,
            waits: None,
        }
    }

    pub(super) fn ballot(&self) -> Ballot {
        self.assent.ballot()
    }

    /// The time by which the driver must take its next turn.
    pub(super) fn deadline(&self) -> Option<Instant> {
        (self.is_searching && self.waits.is_some()).then(|| rt::now() + POLL)
    }

    pub(super) fn describe(&self, status: &mut GroupStatus) {
        if let (Phase::Founding(text), Some(waits)) = (&mut status.phase, &self.waits) {
            text.clone_from(waits);
        }
    }

    /// Updates the ballot, and tells the founding protocol whether it may propose.
    pub(super) fn update(&mut self, host: &Host, base: &BaseSchema, memory: &Memory) {
        let (member, founders) = (host.member(), host.resolved().founders);
        self.waits = None;
        if founders == 1 {
            return host.shared().founding_delay().set(false);
        }
        let Some((candidacy, tie)) = member.candidacy() else {
            return;
        };
        let tie = memory.tie(host, tie);
        if tie.is_some() && tie == self.ballot().tie {
            return;
        }
        let mut writers = VecMap::new();
        if tie.is_none() {
            writers =
                member.known_writers(&host.peer_table().catalog(), |id| host.has_forgotten(id));
            for (peer, _) in member.refusals() {
                if !base.is_examining(host, &peer) {
                    writers.remove(&peer);
                }
            }
        }
        let search = || host.peer_table().discovery().unanswered();
        let unanswered = tie.is_none().then(search).flatten();
        let decision = self.assent.update(&Facts {
            now: self.began.elapsed(),
            me: host.me(),
            founders,
            candidacy,
            tie,
            is_searching: unanswered.is_some(),
            has_named_founders: host.resolved().names.founded_by.is_some(),
            writers: &writers,
        });
        let (decision, unanswered) = match unanswered {
            None if let Some(node) = self.inquire(host, &writers) => (
                decision.and(Err(Wait::Search)),
                Some(format!("node {}", node.short())),
            ),
            unanswered => (decision, unanswered),
        };
        self.is_searching = unanswered.is_some();
        let is_delayed = match &decision {
            Err(Wait::Search | Wait::Assent { .. }) => true,
            // The catalog lists the members of a lost group for some seconds.
            Err(Wait::Tied(peer, _)) => writers[peer].boot.is_none() && candidacy != Candidacy::No,
            Ok(_) | Err(Wait::Idle) => false,
        };
        host.shared().founding_delay().set(is_delayed);
        self.waits = match &decision {
            Err(wait @ Wait::Search) => unanswered.map(|it| format!("{wait}; no answer from {it}")),
            Err(wait @ Wait::Tied(_, Tie::Holds(_))) => Some(wait.to_string()),
            _ if tie.is_none()
                && let Some(lack) = lack_of_names(host) =>
            {
                Some(lack)
            }
            Ok(_) | Err(Wait::Idle) => None,
            Err(wait) => Some(wait.to_string()),
        };
        member.set_backers(decision.unwrap_or_default());
    }

    /// If this writer asks for assent, returns a node whose groups it has yet to learn.
    fn inquire(&mut self, host: &Host, writers: &VecMap<PeerId, Writer>) -> Option<PeerId> {
        let attempt = self.ballot().asks.filter(|_| self.ballot().tie.is_none());
        self.inquiry.take_if(|it| Some(it.attempt) != attempt);
        let attempt = attempt?;
        self.inquiry
            .get_or_insert_with(|| Inquiry::new(attempt))
            .update(host, writers)
    }
}

/// Says so if `founded_by` leaves too few founders.
fn lack_of_names(host: &Host) -> Option<String> {
    let (names, founders) = (&host.resolved().names, host.resolved().founders);
    let listed = names
        .founded_by
        .as_ref()
        .filter(|it| !it.is_empty())?
        .join(", ");
    let have = host.member().named_writers();
    (have < founders).then(|| format!("{have} of {founders} founders are here, because `founded_by` allows only {listed}; this node is `{}`", names.own))
}
