//! Resolves conflicts between established charters: whether the local charter ends, and which
//! charter a new node joins.
//!
//! A charter ends through an entry in its own log, which its leader proposes according to the
//! [rules](crate::groups::proto::founding::verdict). A member's claim about its charter is valid
//! while the member is connected.

use std::{collections::BTreeMap, future::pending, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::run::{Driver, DriverExit};
use crate::{
    groups::{
        common::{error::CharterError, status::OtherCharter},
        machine::Item,
        message::result::SubmitResult,
        proto::founding::{
            charter::{Charter, CharterId},
            message::Input,
            verdict::{KEEPS_CHARTER, Rival, ends_for, joins_instead, may_end_for, waits_next_to},
        },
    },
    id::MemberId,
    rt::{self, Instant},
};

/// Maximum number of remembered descendants.
const MAX_DESCENDANTS: usize = 16;

/// How long another charter must claim a quorum before the local charter automatically ends in its
/// favour. After a partition, its members may not yet have noticed that they lost their quorum.
const CONFIRMED: Duration = Duration::from_secs(3);

/// Tracks the other established charters of the group.
#[derive(Default)]
pub(in crate::groups) struct SplitBrain {
    /// The charters that are currently announced.
    rivals: Vec<Rival>,
    /// The time since which each charter has continuously claimed a quorum.
    serving: BTreeMap<CharterId, Instant>,
    /// Known descendants of the local charter, connected or not.
    descendants: BTreeMap<CharterId, Charter>,
    committing: Option<Committing>,
}

/// An in-flight proposal to end or resume the local charter.
struct Committing {
    proposal: BoxFuture<'static, SubmitResult>,
    operator: Option<Operator>,
}

/// The channel for the result of an admin request.
pub(crate) type Operator = oneshot::Sender<Result<(), CharterError>>;

impl SplitBrain {
    /// Waits until the proposal in flight completes. Stays pending if there is none.
    pub(crate) async fn completed(&mut self) {
        let Some(committing) = &mut self.committing else {
            return pending().await;
        };
        let result = (&mut committing.proposal).await;
        let operator = self.committing.take().and_then(|done| done.operator);
        let outcome = result.map(drop).map_err(|failed| {
            info!(
                ?failed,
                "ending or resuming the charter is not committed yet"
            );
            CharterError::NotCommitted
        });
        if let Some(operator) = operator {
            // An operator that has disconnected can check the group's status later.
            let _ = operator.send(outcome);
        }
    }

    /// Whether another charter has claimed a quorum for at least `CONFIRMED`.
    fn is_confirmed(&self, other: &Rival) -> bool {
        let since = self.serving.get(&other.charter.charter_id);
        since.is_some_and(|since| since.elapsed() >= CONFIRMED)
    }

    pub(crate) fn is_committing(&self) -> bool {
        self.committing.is_some()
    }

    /// Returns a charter that does not descend from `ours` and prevents its recovery without an
    /// operator.
    pub(crate) fn prevails(&self, ours: CharterId, durable: bool) -> Option<&Rival> {
        let others = self.rivals.iter();
        let others = others.filter(|other| !other.charter.succeeds(ours));
        let others = others.filter(|other| waits_next_to(other, durable));
        others.max_by_key(|other| other.served)
    }

    /// Whether `other` is announced and has a quorum.
    pub(crate) fn serves(&self, other: CharterId) -> bool {
        self.serving.contains_key(&other)
    }

    /// The winner if an operator ends the local charter.
    pub(crate) fn successor(&self) -> Option<&Rival> {
        let fit = self.rivals.iter().filter(|rival| may_end_for(rival));
        fit.max_by_key(|rival| rival.served)
    }

    pub(crate) fn announced_descendants(&self, of: CharterId) -> impl Iterator<Item = &Rival> {
        let rivals = self.rivals.iter();
        rivals.filter(move |rival| rival.charter.succeeds(of))
    }

    /// All known descendants of a charter, even if they are no longer announced.
    pub(crate) fn descendants(&self, of: CharterId) -> impl Iterator<Item = &Charter> {
        let descendants = self.descendants.values();
        descendants.filter(move |charter| charter.succeeds(of))
    }

    /// Describes the other announced charters for the status.
    pub(crate) fn others(&self) -> Vec<OtherCharter> {
        let others = self.rivals.iter().map(OtherCharter::new);
        others.collect()
    }

    /// Records which other charters are currently announced.
    fn update_rivals(&mut self, ours: CharterId, rivals: Vec<Rival>) {
        for Rival {
            charter, members, ..
        } in &rivals
        {
            let charter_id = charter.charter_id;
            if !self
                .rivals
                .iter()
                .any(|known| known.charter.charter_id == charter_id)
            {
                warn!(%charter_id, by = ?members, "another charter of the group was met");
            }
            if charter.succeeds(ours) && self.descendants.len() < MAX_DESCENDANTS {
                self.descendants.insert(charter_id, charter.clone());
            }
        }
        let serving = rivals.iter().filter(|rival| rival.serves());
        let since = |rival: &Rival| {
            let charter_id = rival.charter.charter_id;
            let since = self.serving.get(&charter_id).copied();
            (charter_id, since.unwrap_or_else(rt::now))
        };
        self.serving = serving.map(since).collect();
        self.rivals = rivals;
    }
}

impl Driver {
    /// Updates the list of other charters. If this node is outside the membership, it switches to a
    /// more suitable charter, if any.
    pub(crate) async fn update_rivals(&mut self) -> Result<(), DriverExit> {
        let running = self
            .running
            .as_ref()
            .map(|running| running.charter().charter_id);
        let Some(ours) = running.or(self.recovery.bound_to()) else {
            self.conflicts.rivals.clear();
            self.conflicts.serving.clear();
            if self.membership_changes.refused.is_some() {
                self.local_member.skip_incompatible_charter();
            }
            return Ok(());
        };
        self.conflicts
            .update_rivals(ours, self.local_member.rivals(ours));
        let keeps = self.keeps_to(ours);
        let running = self.running.as_ref();
        let follows = running.filter(|running| running.is_following(ours));
        let Some(follows) = follows.filter(|_| !self.conflicts.rivals.is_empty()) else {
            return Ok(());
        };
        let joined = self.local_member.described(follows.charter());
        // An in-memory charter that no node holds cannot return. A charter founded later then
        // replaces it.
        let is_gone =
            !follows.charter().terms.durable && joined.members.is_empty() && !self.is_held(ours);
        let mut rivals = self.conflicts.rivals.clone();
        rivals.retain(|rival| !(keeps && is_gone) || rival.charter.charter_id > ours);
        rivals.retain(|rival| self.may_join(rival));
        let keeps = keeps && !is_gone;
        let better = joins_instead(&joined, keeps, &rivals);
        let Some((from, claim)) = better.and_then(Rival::claim) else {
            return Ok(());
        };
        if !keeps {
            self.kept = None;
        }
        info!(charter_id = %claim.charter.charter_id, instead_of = %ours, "joining another charter");
        if self.local_member.writer() {
            self.local_member.send(Input::Prefers { from, claim });
            return Ok(());
        }
        self.observe(claim.charter).await
    }

    /// Whether this node stays with the charter that it follows. The node must have been online
    /// under the charter or its parent, and the charter must not have ended. An unannounced charter
    /// gets a grace period, because its members may be briefly partitioned or restarting.
    fn keeps_to(&mut self, ours: CharterId) -> bool {
        let is_announced = self.local_member.is_announced(ours);
        let Some(running) = &mut self.running else {
            return false;
        };
        let away = running.unannounced_for(is_announced);
        let charter = running.charter();
        let is_kept = |kept: CharterId| kept == ours || charter.succeeds(kept);
        self.kept.is_some_and(is_kept)
            && running.machine().superseded.is_none()
            && (is_announced || away < KEEPS_CHARTER)
    }

    /// Whether the catalog lists a node that holds the charter.
    fn is_held(&self, charter: CharterId) -> bool {
        let (catalog, group) = (self.parts.peer_table.catalog(), self.local_member.group());
        let mut entries = catalog.iter();
        entries.any(|entry| {
            let info = entry.group(group);
            info.is_some_and(|info| info.charter.as_ref() == Some(charter.as_bytes()))
        })
    }

    /// Follows a charter as an observer.
    pub(crate) async fn observe(&mut self, charter: Charter) -> Result<(), DriverExit> {
        let before = self
            .running
            .as_ref()
            .map(|running| running.charter().charter_id);
        if before.is_some_and(|before| before != charter.charter_id) {
            // The local log belongs to another charter. Even a descendant starts a new log, from
            // its founder's state.
            self.replace_boot(self.kept).await?;
        }
        self.stop_running().await;
        self.join(charter, false).await
    }

    /// Ends the local charter in favour of another charter, if this member leads and the rules
    /// require it.
    pub(crate) fn arbitrate(&mut self) {
        if self.conflicts.rivals.is_empty() || self.conflicts.is_committing() {
            return;
        }
        let Some(ours) = self
            .local_member
            .claim()
            .filter(|ours| !ours.served.is_zero())
        else {
            return;
        };
        if !self.leads() {
            return;
        }
        let other = self.yields_to(ours.charter.charter_id, ours.commands);
        let other = other.filter(|other| self.conflicts.is_confirmed(other));
        let Some(winner) = other.map(|other| Box::new(other.charter.clone())) else {
            return;
        };
        warn!(winner = %winner.charter_id, "ending the charter in favour of another");
        let empty = !ours.commands;
        self.commit(Item::End { winner, empty }, None);
    }

    /// Returns the charter in whose favour `ours` ends automatically, if any.
    pub(crate) fn yields_to(&self, ours: CharterId, commands: bool) -> Option<&Rival> {
        let unattended = self.is_unattended();
        let mut rivals = self.conflicts.rivals.iter();
        rivals.find(|other| ends_for(ours, commands, other, unattended) && self.may_join(other))
    }

    /// Whether this node's options are compatible with the other charter's terms.
    fn may_join(&self, other: &Rival) -> bool {
        self.parts.resolved.joins(&other.charter.terms).is_ok()
    }

    /// Whether the group is in development mode, where it must work without an operator.
    pub(crate) fn is_unattended(&self) -> bool {
        self.parts.resolved.founders == 1 && !self.parts.resolved.durable
    }

    pub(crate) fn leads(&self) -> bool {
        self.leader() == Some(self.local_member.me())
    }

    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.running.as_ref().and_then(|running| running.leader())
    }

    /// Proposes an item that ends or resumes the local charter.
    pub(crate) fn commit(&mut self, item: Item, operator: Option<Operator>) {
        let Some(running) = &self.running else {
            return;
        };
        let replica = running.replica().clone();
        self.conflicts.committing = Some(Committing {
            proposal: Box::pin(async move { replica.submit(item).await }),
            operator,
        });
    }
}
