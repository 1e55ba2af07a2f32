//! Gathers the facts for [assent](crate::proto::founding::assent), and lets the founding protocol propose.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    rt::{self, Instant},
};

use super::{host::Host, inquiry::Inquiry, memory::Memory, types::base::BaseSchema};
use crate::{
    common::status::{GroupStatus, Phase},
    proto::founding::{
        assent::{Assent, Ballot, Candidacy, Facts, Tie, Wait},
        status::Status,
    },
};

/// The interval at which a waiting writer checks whether its search has ended.
const POLL: Duration = Duration::from_millis(100);

/// The driver's state for assent.
pub(super) struct Canvass {
    assent: Assent,
    is_needed: bool,
    began: Instant,
    /// Whether a source of peers or a node has yet to answer.
    is_searching: bool,
    inquiry: Inquiry,
    /// Whether another writer holds or remembers a charter.
    knows_holder: bool,
    /// Whether another writer takes part in a founding without this one.
    knows_founding: bool,
    /// Describes the wait, if the founding protocol cannot.
    waits: Option<String>,
}

impl Canvass {
    pub(super) fn new() -> Self {
        Self {
            assent: Assent::new(rt::random_u64()),
            is_needed: false,
            began: rt::now(),
            is_searching: false,
            inquiry: Inquiry::default(),
            knows_holder: false,
            knows_founding: false,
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

    pub(super) fn describe(&self, host: &Host, status: &mut GroupStatus) {
        let Phase::Founding(text) = &mut status.phase else {
            return;
        };
        if let Some(waits) = &self.waits {
            text.clone_from(waits);
        }
        status.founding.is_held_elsewhere = self.knows_holder;
        let has_names = host.resolved().names.founded_by.is_some();
        status.founding.awaits_named_founders = has_names;
        // A writer that `founded_by` leaves out is connected too, but never counts.
        status.founding.awaits_running_writers =
            self.knows_founding || (!has_names && has_enough_writers(host));
    }

    /// Updates the ballot, and tells the founding protocol whether it may propose.
    pub(super) fn update(&mut self, host: &Host, base: &BaseSchema, memory: &Memory) {
        let member = host.member();
        let founders = host.resolved().founders;
        self.waits = None;
        self.knows_holder = false;
        self.knows_founding = false;
        // Beside writers that declare several founders or remember a charter, a single founder would found a second charter unasked.
        self.is_needed =
            self.is_needed || founders > 1 || host.remembers() || member.has_met_assent();
        if !self.is_needed || host.shared().assignment().is_some() {
            return skip(host);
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
        let source = || host.peer_table().discovery().unanswered();
        let is_asked = writers.values().any(|writer| writer.ballot.asks.is_some());
        let node = if tie.is_none() && (is_asked || candidacy != Candidacy::No) {
            self.inquiry.update(host, &writers)
        } else {
            self.inquiry = Inquiry::default();
            None
        };
        let unanswered = tie.is_none().then(source).flatten();
        let unanswered = unanswered.or(node.map(|peer| format!("node {}", peer.short())));
        self.is_searching = unanswered.is_some();
        let decision = self.assent.update(&Facts {
            now: self.began.elapsed(),
            me: host.me(),
            founders,
            candidacy,
            tie,
            is_searching: self.is_searching,
            has_named_founders: host.resolved().names.founded_by.is_some(),
            writers: &writers,
        });
        let is_delayed = match &decision {
            Err(Wait::Search | Wait::Assent { .. }) => true,
            // The catalog lists the members of a lost group for some seconds.
            Err(Wait::Tied(peer, _)) => writers[peer].boot.is_none() && candidacy != Candidacy::No,
            Ok(_) | Err(Wait::Idle) => false,
        };
        host.shared().founding_delay().set(is_delayed);
        self.knows_holder = matches!(decision, Err(Wait::Tied(_, Tie::Holds(_))));
        self.knows_founding = matches!(decision, Err(Wait::Tied(_, Tie::Bound)));
        self.waits = match &decision {
            Err(wait @ Wait::Search) => {
                unanswered.map(|silent| format!("{wait}; no answer from {silent}"))
            }
            Err(wait) if self.knows_holder => Some(wait.to_string()),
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
}

/// A single founder needs no assent, nor do the founders that a directory has chosen. All of those must accept, so one proposes.
fn skip(host: &Host) {
    host.shared().founding_delay().set(false);
    if host.resolved().founders > 1 && host.running().is_none() {
        let member = host.member();
        let is_first = member
            .candidacy()
            .is_some_and(|(candidacy, _)| candidacy == Candidacy::First);
        let all = member
            .peer_sessions()
            .into_iter()
            .map(|session| session.member)
            .chain([host.me()]);
        member.set_backers(all.filter(|_| is_first).collect());
    }
}

/// Whether the connected writers would suffice as founders, if all of them were eligible.
fn has_enough_writers(host: &Host) -> bool {
    matches!(
        host.member().status(),
        Some(Status::Gathering { eligible, founders, others }) if eligible.len() + others.len() >= founders
    )
}

/// Says so if `founded_by` leaves too few founders.
fn lack_of_names(host: &Host) -> Option<String> {
    let names = &host.resolved().names;
    let founders = host.resolved().founders;
    let listed = names
        .founded_by
        .as_ref()
        .filter(|founders| !founders.is_empty())?
        .join(", ");
    let have = host.member().named_writers();
    (have < founders).then(|| format!("{have} of {founders} founders are here, because `founded_by` allows only {listed}; this node is `{}`", names.own))
}
