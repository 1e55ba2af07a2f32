//! Gathers the facts for [assent](crate::groups::proto::founding::assent), and lets the founding protocol propose.
//!
//! On a busy machine, gossip can take seconds to list a node's groups. So a proposer also connects to the nodes that
//! have just started, which then present their groups at once.

use std::{
    cmp::Reverse,
    time::{Duration, UNIX_EPOCH},
};

use tokio::sync::oneshot::{self, error::TryRecvError};
use tracing::debug;

use super::{host::Host, memory::Memory, types::base::BaseSchema};
use crate::{
    compact::{Order as _, VecMap},
    groups::{
        common::status::{GroupStatus, Phase},
        proto::founding::assent::{Assent, Ballot, Candidacy, Facts, Tie, Wait},
    },
    id::PeerId,
    rt::{self, Instant, join_all},
};

/// The age up to which a node may have joined a group that the catalog does not list yet.
const YOUNG: Duration = Duration::from_secs(60);
/// Maximum number of such nodes that a proposer asks.
const MAX_ASKED: usize = 64;
/// How long a proposer waits for their answers.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a waiting writer checks whether its search has ended.
const POLL: Duration = Duration::from_millis(100);

/// The driver's state for assent.
pub(super) struct Canvass {
    assent: Assent,
    began: Instant,
    /// Whether all sources of peers have answered, or have had their time.
    has_searched: bool,
    /// The attempt for which the young nodes are asked, and a channel while their answers are outstanding.
    inquiry: Option<(u64, Option<oneshot::Receiver<()>>)>,
    /// Describes the wait, if the founding protocol cannot.
    waits: Option<String>,
}

impl Canvass {
    pub(super) fn new() -> Self {
        Self {
            assent: Assent::new(rt::random_u64()),
            began: rt::now(),
            has_searched: false,
            inquiry: None,
            waits: None,
        }
    }

    pub(super) fn ballot(&self) -> Ballot {
        self.assent.ballot()
    }

    /// The time by which the driver must take its next turn.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let is_searching = !self.has_searched || matches!(self.inquiry, Some((_, Some(_))));
        (is_searching && self.waits.is_some()).then(|| rt::now() + POLL)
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
        let unanswered = tie.is_none().then(|| self.search(host)).flatten();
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
        let is_inquiring = self.has_searched && self.inquire(host, writers.len());
        let decision = decision.and_then(|backers| {
            if is_inquiring {
                Err(Wait::Search)
            } else {
                Ok(backers)
            }
        });
        let is_delayed = match &decision {
            Err(Wait::Search | Wait::Assent { .. }) => true,
            // The catalog lists the members of a lost group for some seconds.
            Err(Wait::Tied(peer, _)) => writers[peer].boot.is_none() && candidacy != Candidacy::No,
            Ok(_) | Err(Wait::Idle) => false,
        };
        host.shared().founding_delay().set(is_delayed);
        self.waits = match &decision {
            Err(wait @ Wait::Search) => {
                let unanswered = unanswered
                    .as_deref()
                    .unwrap_or("a node that has just started");
                Some(format!("{wait}; no answer from {unanswered}"))
            }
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

    /// Names a source of peers for which this writer still waits.
    fn search(&mut self, host: &Host) -> Option<String> {
        let unanswered = host.peer_table().discovery().unanswered();
        self.has_searched = unanswered.is_none();
        unanswered
    }

    /// Asks the young nodes for their groups, once in each attempt. Returns whether answers are outstanding.
    fn inquire(&mut self, host: &Host, known: usize) -> bool {
        let attempt = self.ballot().asks;
        self.inquiry.take_if(|(of, _)| Some(*of) != attempt);
        let Some(attempt) = attempt else {
            return false;
        };
        let (_, task) = self.inquiry.get_or_insert_with(|| {
            let young = young_nodes(host);
            let may_be_crowded = 1 + known + young.len() >= 2 * host.resolved().founders;
            (
                attempt,
                (may_be_crowded && !young.is_empty()).then(|| ask(host, young)),
            )
        });
        // The last answer may have come after this turn has listed the writers, so one more turn must follow.
        let is_outstanding = task.is_some();
        if task
            .take_if(|task| task.try_recv() != Err(TryRecvError::Empty))
            .is_some()
        {
            host.member().wake_driver();
        }
        is_outstanding
    }
}

/// The nodes that have just started, and for which the catalog does not list the group.
fn young_nodes(host: &Host) -> Vec<PeerId> {
    let (catalog, now) = (
        host.peer_table().catalog(),
        UNIX_EPOCH + Duration::from_millis(rt::unix_millis()),
    );
    let mut young: Vec<_> = catalog
        .iter()
        .filter(|it| it.group(host.group()).is_none())
        .collect();
    young.retain(|it| now.duration_since(it.started()).unwrap_or_default() < YOUNG);
    young.order_by_key(|it| Reverse(it.started()));
    young.iter().map(|it| it.peer()).take(MAX_ASKED).collect()
}

/// Waits until each node has presented its groups, or cannot be reached. The returned channel closes then.
fn ask(host: &Host, nodes: Vec<PeerId>) -> oneshot::Receiver<()> {
    let table = host.peer_table().clone();
    let asks = nodes.into_iter().map(|peer| {
        let table = table.clone();
        async move {
            match table.connect(peer).await {
                Ok(conn) => conn.flush().await,
                Err(error) => {
                    debug!(peer = %peer.short(), %error, "cannot ask a node for its groups")
                }
            }
        }
    });
    let asks = join_all(asks.collect::<Vec<_>>());
    let (sender, receiver) = oneshot::channel();
    host.parts().tasks.spawn(async move {
        if rt::timeout(ASK_TIMEOUT, asks).await.is_err() {
            debug!("a node has not presented its groups in time");
        }
        drop(sender);
    });
    receiver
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
