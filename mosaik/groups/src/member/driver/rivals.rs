//! Tracks the other established charters of the group, and chooses the charter that a new node joins.
//!
//! A member's claim about its charter is valid while the member is connected. The
//! [arbiter](super::arbiter) ends the local charter in favour of a rival.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    rt::{self, Instant},
};
use tracing::{info, warn};

use super::{host::Host, running::Request};
use crate::{
    common::{
        problem::{GroupProblem, OtherCharter},
        status::GroupStatus,
    },
    proto::{
        fencing,
        founding::{
            charter::{Charter, CharterId},
            message::Input,
            verdict::{KEEPS_CHARTER, Rival, ends_for, joins_instead, may_end_for, waits_next_to},
        },
    },
};

/// Maximum number of remembered descendants.
const MAX_DESCENDANTS: usize = 16;

/// How long another charter must claim a quorum before the local charter automatically ends in its
/// favour. After a partition, its members may not yet have noticed that they lost their quorum.
const CONFIRMED: Duration = Duration::from_secs(3);

/// Tracks the other established charters of the group.
#[derive(Default)]
pub(super) struct Rivals {
    /// The charters that are currently announced.
    rivals: Vec<Rival>,
    /// The time since which each charter has continuously claimed a quorum.
    serving: VecMap<CharterId, Instant>,
    /// Known descendants of the local charter, connected or not.
    descendants: VecMap<CharterId, Charter>,
}

impl Rivals {
    /// Whether another charter has claimed a quorum for at least `CONFIRMED`.
    pub(super) fn is_confirmed(&self, other: &Rival) -> bool {
        let since = self.serving.get(&other.charter.charter_id);
        since.is_some_and(|since| since.elapsed() >= CONFIRMED)
    }

    /// Returns a charter that does not descend from `ours` and prevents its recovery without an
    /// operator.
    pub(super) fn prevails(&self, ours: CharterId, durable: bool) -> Option<&Rival> {
        let others = self.rivals.iter();
        let others = others.filter(|other| !other.charter.succeeds(ours));
        let others = others.filter(|other| waits_next_to(other, durable));
        others.max_by_key(|other| other.served)
    }

    /// Whether `other` is announced and has a quorum.
    pub(super) fn serves(&self, other: CharterId) -> bool {
        self.serving.contains_key(&other)
    }

    /// The winner if an operator ends the local charter.
    pub(super) fn successor(&self) -> Option<&Rival> {
        let fit = self.rivals.iter().filter(|rival| may_end_for(rival));
        fit.max_by_key(|rival| rival.served)
    }

    pub(super) fn announced_descendants(&self, of: CharterId) -> impl Iterator<Item = &Rival> {
        let rivals = self.rivals.iter();
        rivals.filter(move |rival| rival.charter.succeeds(of))
    }

    /// All known descendants of a charter, even if they are no longer announced.
    pub(super) fn descendants(&self, of: CharterId) -> impl Iterator<Item = &Charter> {
        let descendants = self.descendants.values();
        descendants.filter(move |charter| charter.succeeds(of))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rivals.is_empty()
    }

    /// Whether the local charter and an older charter both serve commands, and the local one does not descend from it.
    fn is_younger(&self, host: &Host) -> bool {
        let running = host.running().filter(|_| !host.is_development());
        running.is_some_and(|ours| {
            self.rivals.iter().any(|other| {
                let charter = ours.charter();
                let other_id = other.charter.charter_id;
                // A charter names only its parent, so the generations must tell of further ancestors.
                let may_descend = charter.succeeds(other_id)
                    || charter.generation.saturating_sub(other.charter.generation) > 1;
                // A descendant is as old as the state that it continues.
                let date = |charter: &Charter| {
                    let origin = charter.parent.unwrap_or(charter.charter_id);
                    [origin, charter.charter_id].map(|id| (fencing::epoch_of_id(id), id))
                };
                let is_older = date(&other.charter) < date(charter) && !may_descend;
                is_older && other.commands && self.is_confirmed(other) && ours.machine().commands
            })
        })
    }

    /// The charters that have ended, or have neither a quorum nor commands. Their claims look alike.
    pub(super) fn ended(&self) -> impl Iterator<Item = &Charter> {
        self.rivals
            .iter()
            .filter(|rival| !rival.serves() && !rival.commands)
            .map(|rival| &rival.charter)
    }

    /// Adds the other announced charters to a status.
    pub(super) fn describe(&self, host: &Host, status: &mut GroupStatus) {
        let others = self.rivals.iter().map(OtherCharter::new);
        status
            .problems
            .extend(others.map(GroupProblem::OtherCharter));
        if status.online && self.is_younger(host) {
            status.problems.push(GroupProblem::YoungerCharter);
        }
    }

    /// Records which other charters are currently announced.
    fn record(&mut self, ours: CharterId, rivals: Vec<Rival>) {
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
                warn!(%charter_id, by = ?members, "another charter of the group was found");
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

    /// Updates the list of other charters. If this node is outside the membership, it switches to a
    /// more suitable charter, if any.
    pub(super) fn update(&mut self, host: &mut Host) -> Option<Request> {
        let Some(ours) = host.own_charter() else {
            self.rivals.clear();
            self.serving.clear();
            return None;
        };
        self.record(ours, host.member().rivals(ours));
        let keeps = keeps_to(host, ours);
        let follows = host
            .running()
            .filter(|running| !running.has_raft() && !self.rivals.is_empty())?;
        let joined = host.member().described(follows.charter());
        // An in-memory charter that no node holds cannot return. A charter founded later then
        // replaces it.
        let is_gone = !host.is_on_disk(follows.charter())
            && joined.members.is_empty()
            && !is_held(host, ours);
        let mut rivals = self.rivals.clone();
        rivals.retain(|rival| !(keeps && is_gone) || rival.charter.charter_id > ours);
        let keeps = keeps && !is_gone;
        let better = joins_instead(&joined, keeps, &rivals);
        let (from, claim) = better.and_then(Rival::claim)?;
        if !keeps {
            host.keep(None);
        }
        info!(charter_id = %claim.charter.charter_id, instead_of = %ours, "joining another charter");
        if host.member().writer() {
            host.member().send(Input::Prefers { from, claim });
            return None;
        }
        Some(Request::Observe(claim.charter))
    }

    /// Returns the charter in whose favour `ours` ends automatically, if any.
    pub(super) fn yields_to(&self, host: &Host, ours: CharterId, commands: bool) -> Option<&Rival> {
        let unattended = host.is_unattended();
        let mut rivals = self.rivals.iter();
        rivals.find(|other| ends_for(ours, commands, other, unattended))
    }
}

/// Whether this node stays with the charter that it follows. The node must have been online
/// under the charter or its parent, and the charter must not have ended. An unannounced charter
/// gets a grace period, because its members may be briefly partitioned or restarting.
fn keeps_to(host: &mut Host, ours: CharterId) -> bool {
    let is_announced = host.member().is_announced(ours);
    let kept = host.kept();
    let Some(running) = host.running_mut() else {
        return false;
    };
    let away = running.unannounced_for(is_announced);
    let charter = running.charter();
    let is_kept = |kept: CharterId| kept == ours || charter.succeeds(kept);
    kept.is_some_and(is_kept)
        && running.machine().superseded.is_none()
        && (is_announced || away < KEEPS_CHARTER)
}

/// Whether the catalog lists a node that holds the charter.
pub(super) fn is_held(host: &Host, charter: CharterId) -> bool {
    let catalog = host.peer_table().catalog();
    let group = host.group();
    let mut entries = catalog.iter();
    entries.any(|entry| {
        let info = entry.group(group);
        info.is_some_and(|info| info.charter.as_ref() == Some(charter.as_bytes()))
    })
}
