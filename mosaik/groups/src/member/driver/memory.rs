//! Looks after the state of a writer that is neither voter nor learner, while it reaches no quorum of its charter.
//!
//! Such a writer is *stranded*. It founds nothing, and keeps its state until one of these events:
//!
//! - The charter or a descendant has a quorum again.
//! - Another charter has a quorum, and the pin has ended. The state is first saved as an export.
//! - An operator recovers the group, or its `recover_after` passes. The stranded writer with the longest log then founds a descendant.
//!   If members without a quorum run, they [decide](super::recover) when to recover, and whose log is the longest.
//! - An operator ends the charter.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use mosaik_base::{
    error_text::ErrorText,
    id::{GroupId, MemberId},
    rt::{self, Instant},
    status::suggest,
};
use tracing::{error, warn};

use super::{
    founding::new_charter_id,
    host::Host,
    parts::DriverExit,
    recover::{Recovery, later_charter, unheard_holder},
    rivals::is_held,
    types::file,
};
use crate::{
    common::{
        error::RecoverError,
        status::{GroupStatus, Phase},
    },
    machine::Judge,
    message::peer::Stranded,
    proto::{
        fencing,
        founding::{
            assent::Tie,
            charter::{Charter, CharterId},
            status::Status,
            verdict::{KEEPS_CHARTER, joins_first},
        },
        log_id::LogId,
        seal::Behind,
    },
    raft::{MachineStatus, RaftMachine},
    storage::OpenError,
};

/// How long a writer is stranded before it recovers. By then it has met the members and writers that run.
const RECOVERS_AFTER: Duration = Duration::from_secs(10);

/// The number of attempts after which files that cannot be read count as damaged.
const MAX_READS: u32 = 6;
/// The time between two such attempts.
const READ_PAUSE: Duration = Duration::from_secs(1);

/// The driver's state for a writer outside the membership.
pub(super) struct Memory {
    /// Until this time, a dormant log yields only to its own charter or a descendant.
    pinned_until: Instant,
    /// The charter in whose favour the writer has left the charter of its dormant log.
    next: Option<CharterId>,
    /// The charter of the log, while the writer is not stranded.
    follows: Option<CharterId>,
    /// The log, and the time since which the writer is stranded and reaches no member.
    stranded: Option<(Stranded, Instant)>,
    /// When this stranded writer last saw an [`unheard_holder`], or a peer with another protocol number.
    /// `recover_after` counts from then at the earliest.
    holder_seen: Option<Instant>,
    /// Describes the wait of a requested recovery.
    waits: Option<String>,
}

/// The change that a writer outside the membership asks for.
pub(super) enum MemoryRequest {
    /// Erase the dormant log, and join this charter or any.
    Join(Option<CharterId>),
    /// Found this descendant, which does not fence these voters. The judge has accepted the log.
    Refound(Box<Charter>, Judge, BTreeSet<MemberId>),
}

impl Memory {
    pub(super) fn new() -> Self {
        Self {
            pinned_until: rt::now() + KEEPS_CHARTER,
            next: None,
            follows: None,
            stranded: None,
            holder_seen: None,
            waits: None,
        }
    }

    /// The state after the founding protocol has left the charter of a log that is now dormant.
    pub(super) fn after_leaving(host: &Host) -> Self {
        let next = match host.member().status() {
            Some(Status::Joining { charter, .. }) => Some(charter),
            _ => None,
        };
        Self {
            next,
            ..Self::new()
        }
    }

    pub(super) fn follows(&self) -> Option<CharterId> {
        self.follows
    }

    pub(super) fn stranded(&self) -> Option<Stranded> {
        self.stranded.map(|(log, _)| log)
    }

    /// Adds this writer's memory to the tie that the founding protocol knows. A charter in memory may be lost for
    /// good, so it stops other founders only during the pin.
    pub(super) fn tie(&self, host: &Host, known: Option<Tie>) -> Option<Tie> {
        let is_unpinned = self
            .stranded
            .is_some_and(|(_, since)| is_volatile(host) && since.elapsed() >= KEEPS_CHARTER);
        known
            .filter(|_| !is_unpinned)
            .or_else(|| host.held().map(Tie::Holds))
    }

    /// Says what the writer waits for, and what an operator can do.
    pub(super) fn describe(&self, host: &Host, status: &mut GroupStatus) {
        let is_idle = host.running().is_none() && matches!(status.phase, Phase::Founding(_));
        let idle = || (is_idle && !host.member().record().is_bound()).then(|| host.held())?;
        let stranded = self.stranded().filter(|_| !status.online);
        status.founding.held = stranded.map(|log| log.charter_id).or_else(idle);
        let Some(charter) = status.founding.held else {
            return;
        };
        if is_idle {
            status.phase = Phase::Founding(format!(
                "this node has held charter {charter}, so it founds no other, and waits for a quorum of its voters"
            ));
        }
        let recover = suggest("group recover --at PEER {}", &[host.shared().name()]);
        let end = suggest("group end --charter ID {}", &[host.shared().name()]);
        let recover = match self.stranded {
            Some(_) => {
                format!("{recover} continues from the latest state on a running node, and ")
            }
            None => String::new(),
        };
        let last_resort = match host.shared().assignment() {
            Some(_) => "a backup can restore the key",
            None => &format!("{end} starts the group afresh"),
        };
        let mut advice = format!(
            "waiting for the voters of charter {charter}; if they are gone for good, {recover}{last_resort}"
        );
        if is_volatile(host) {
            advice += "; after a minute, new writers may found an empty group, and this state is then lost";
        }
        // While a member runs, the status names that member.
        let known = status.problems.recovery().cloned();
        let known = known.filter(|_| host.member().is_announced(charter));
        let waits = self.waits.clone().or(known).unwrap_or(advice);
        status.problems.set_recovery(waits);
    }

    /// Updates whether the writer is stranded, and returns the next change.
    pub(super) async fn advance(
        &mut self,
        host: &mut Host,
        recovery: &mut Recovery,
        has_readable_stranger: bool,
    ) -> Result<Option<MemoryRequest>, DriverExit> {
        if let Some(log) = self.stranded()
            && has_descendant(host, log.charter_id)
        {
            recovery.answer(host, None);
        }
        let alone = self
            .stranded
            .filter(|(log, _)| !host.member().is_announced(log.charter_id));
        let since = alone.map_or_else(rt::now, |(_, since)| since);
        let has_timeout =
            self.stranded.is_some() && host.member().declarations().recover_after().is_some();
        let holder = has_timeout.then(|| unheard_holder(host, [])).flatten();
        if holder.is_some() || (has_timeout && host.other_protocol().is_some()) {
            self.holder_seen = Some(rt::now());
        }
        let is_asked = recovery.is_asked() || self.is_overdue(host);
        let log = own_log(host, is_asked);
        let is_served = |id: &CharterId| !host.member().served(*id).is_zero();
        self.follows = log.map(|log| log.charter_id).filter(is_served);
        self.stranded = log
            .filter(|_| self.follows.is_none())
            .map(|log| (log, since));
        self.waits = holder;
        if let Some(ours) = host.dormant() {
            let next = self.successor(host, ours);
            // The log ties this writer to its types, so members with another base cannot announce their charter.
            if next.is_some() || (self.pinned_until <= rt::now() && has_readable_stranger) {
                if next != Some(ours) && !Box::pin(export(host, ours, None)).await? {
                    // The damage may spare most of the data, which no other node need have.
                    host.parts().keep_log().await?;
                }
                self.stranded = None;
                return Ok(Some(MemoryRequest::Join(next)));
            }
        }
        let Some(log) = self
            .stranded()
            .filter(|log| self.is_founder(host, *log, since))
        else {
            return Ok(None);
        };
        self.waits = recovery.refusal();
        if self.waits.is_some() {
            return Ok(None);
        }
        let judge = recovery.judge(host);
        let (state, behind) = Box::pin(final_state(host, log.charter_id, judge)).await?;
        if let Some(behind) = behind.filter(|_| judge != Judge::Own) {
            self.waits = Some(recovery.refuse(host, &behind));
            return Ok(None);
        }
        if state.superseded.is_some() {
            recovery.answer(host, Some(RecoverError::Superseded));
            return Ok(None);
        }
        self.stranded = None;
        let voters = state
            .membership
            .iter()
            .flat_map(|membership| membership.configs().flatten());
        let unfenced = voters
            .filter(|voter| host.member().departure(voter).1.is_none())
            .copied()
            .collect();
        let charter = descendant(host, log.charter_id, state.floor);
        warn!(charter_id = %charter.charter_id, ancestor = %log.charter_id, ?unfenced, "no voter is left, founding a descendant charter");
        Ok(Some(MemoryRequest::Refound(
            Box::new(charter),
            judge,
            unfenced,
        )))
    }

    /// Whether the group's `recover_after` has passed. The option does not apply beside another charter.
    fn is_overdue(&self, host: &Host) -> bool {
        let limit = host.member().declarations().recover_after();
        self.stranded.zip(limit).is_some_and(|((_, since), limit)| {
            let since = self.holder_seen.map_or(since, |seen| seen.max(since));
            since.elapsed() >= limit && host.member().candidates().is_empty()
        })
    }

    /// The announced charter that replaces the dormant log of `ours`.
    fn successor(&mut self, host: &Host, ours: CharterId) -> Option<CharterId> {
        let mut announced = host.member().candidates();
        let now = rt::now();
        if let Some(own) = announced
            .iter()
            .find(|announced| announced.charter.charter_id == ours)
        {
            // A charter that has ended claims no commands.
            self.pinned_until = if own.commands {
                now + KEEPS_CHARTER
            } else {
                now
            };
        }
        announced.retain(|announced| {
            let id = announced.charter.charter_id;
            let is_due = id == ours
                || announced.charter.succeeds(ours)
                || self.next == Some(id)
                || self.pinned_until <= now;
            is_due && announced.serves()
        });
        joins_first(&announced, self.next.or(Some(ours)))
            .map(|announced| announced.charter.charter_id)
    }

    /// Whether a stranded writer asks for a recovery, and this writer must found the descendant now.
    fn is_founder(&mut self, host: &Host, own: Stranded, since: Instant) -> bool {
        let member = host.member();
        let me = host.me();
        let others = member.stances();
        let logs = others
            .iter()
            .filter_map(|(writer, stance)| Some((*writer, stance.stranded?)))
            .chain([(me, own)]);
        let logs = logs.filter(|(_, log)| log.charter_id == own.charter_id);
        let named: Vec<_> = others
            .iter()
            .filter_map(|(_, stance)| stance.defers_to)
            .collect();
        let is_chosen = !named.is_empty() && named.iter().all(|writer| *writer == me);
        let is_followed = others
            .iter()
            .any(|(_, stance)| stance.follows == Some(own.charter_id));
        if !is_chosen && !logs.clone().any(|(_, log)| log.is_asked) {
            return false;
        }
        let best = logs
            .max_by_key(|(writer, log)| (log.last, Reverse(*writer)))
            .map_or(me, |(writer, _)| writer);
        // A writer that has founded is no longer stranded, and announces its charter a little later.
        let founds = |tie| match tie {
            Tie::Bound => true,
            Tie::Holds(id) => id > own.charter_id && !member.is_announced(id),
        };
        let is_founded = others
            .iter()
            .any(|(_, stance)| stance.stranded.is_none() && stance.ballot.tie.is_some_and(founds));
        self.waits = if is_founded || has_descendant(host, own.charter_id) {
            Some("another writer has founded a charter".into())
        } else if let Some(other) = host.other_protocol() {
            Some(other.to_string())
        } else if let Some(waits) = later_charter(host, own.charter_id) {
            Some(waits)
        } else if best != me {
            Some(format!(
                "{best} has the latest log, and will found the new charter"
            ))
        } else if is_chosen {
            None
        } else if member.is_announced(own.charter_id) {
            Some("waiting for the voters and learners that still run to compare their logs".into())
        } else if since.elapsed() < RECOVERS_AFTER || is_followed || is_held(host, own.charter_id) {
            Some("a voter or learner may still run".into())
        } else {
            None
        };
        self.waits.is_none()
    }
}

/// The charter whose state this writer holds in a running replica, outside the membership.
///
/// A volatile charter counts only if this writer was online under it. Otherwise, writers that restart beside a last
/// member without a quorum would copy its state, and could never found the group again.
pub(super) fn followed(host: &Host) -> Option<&Charter> {
    let running = host.running().filter(|running| !running.has_raft())?;
    let charter = running.charter();
    let machine = running.machine();
    let holds = machine.is_established()
        && machine.superseded.is_none()
        && (host.is_on_disk(charter) || host.was_online(charter.charter_id))
        && !host.has_forgotten(charter.charter_id);
    (holds && host.member().writer()).then_some(charter)
}

fn is_volatile(host: &Host) -> bool {
    followed(host).is_some_and(|charter| !host.is_on_disk(charter))
}

/// The log that this writer holds outside the membership, if a descendant could start from it.
fn own_log(host: &Host, is_asked: bool) -> Option<Stranded> {
    let charter_id = host
        .dormant()
        .or(followed(host).map(|charter| charter.charter_id))?;
    let (purged, last) = host.log().ends();
    // A log in memory must not become the only copy of a durable charter.
    let is_fit = host.resolved().durable || is_volatile(host);
    is_fit.then_some(Stranded {
        charter_id,
        last: last.or(purged)?,
        is_asked,
    })
}

fn has_descendant(host: &Host, of: CharterId) -> bool {
    host.member()
        .rivals(of)
        .iter()
        .any(|rival| rival.charter.succeeds(of))
}

/// Makes a descendant from the id alone, because a dormant log does not store its charter.
fn descendant(host: &Host, parent: CharterId, floor: u64) -> Charter {
    let member = host.member();
    let known = followed(host);
    let epoch = known
        .map_or(fencing::epoch_of_id(parent), fencing::epoch)
        .max(floor);
    Charter {
        charter_id: new_charter_id(host.resolved().durable, fencing::next_epoch(epoch)),
        group: host.group(),
        founders: BTreeSet::from([host.me()]),
        parent: Some(parent),
        generation: known
            .map_or(0, |charter| charter.generation)
            .saturating_add(1),
        round: member.record().round.saturating_add(1),
        timing: member.timing(),
        terms: member.terms(),
    }
}

/// The facts about the state at the end of the log, and the entry at which the replica has stopped short of that end.
async fn final_state(
    host: &mut Host,
    charter_id: CharterId,
    judge: Judge,
) -> Result<(MachineStatus, Option<Behind>), DriverExit> {
    if let Some(running) = host.running() {
        let standing = running.replica().comparison().recorder().standing();
        return Ok((running.machine(), standing.behind));
    }
    let store = host
        .open_store(charter_id)
        .await
        .map_err(DriverExit::halted)?;
    let opened = RaftMachine::new(
        (host.parts().separate_machine)(),
        store,
        host.log().clone(),
        Arc::default(),
        judge,
    );
    let (mut machine, applied) = opened.map_err(DriverExit::halted)?;
    machine.replay(u64::MAX).await.map_err(DriverExit::halted)?;
    let state = applied.watch().borrow().clone();
    Ok((state, applied.recorder().standing().behind))
}

/// Saves the state of a dormant log as an export file. If the disk fails, the log must stay.
/// Returns `false` if the state is damaged. `remover` is the placer whose host may remove the file later.
pub(super) async fn export(
    host: &mut Host,
    charter_id: CharterId,
    remover: Option<GroupId>,
) -> Result<bool, DriverExit> {
    if !file::holds_values(host.log()).await? {
        return Ok(true);
    }
    let store = match host.open_store(charter_id).await {
        Err(error @ OpenError::Damaged { .. }) => Err(ErrorText::of(error)),
        opened => Ok(opened.map_err(DriverExit::storage)?),
    };
    let end = LogId::next_index(host.log().ends().1);
    let files = host.files(charter_id, store);
    let mut image = files.image_before(end).await;
    for _ in 1..MAX_READS {
        if image.is_err() {
            rt::sleep(READ_PAUSE).await;
            image = files.image_before(end).await;
        }
    }
    match image {
        Ok(Some(image)) => {
            let saved = host
                .parts()
                .save_state_for(charter_id, image, remover)
                .await;
            let path = saved.map_err(|error| {
                DriverExit::storage(format!(
                    "the state of charter {charter_id} cannot be saved: {error}"
                ))
            })?;
            warn!(%charter_id, path = %path.unwrap_or_default().display(), "leaving the charter; its state is saved");
        }
        Ok(None) => {}
        // The storage is reopened and verified, and only that can show damage.
        Err(why) if host.parts().storage.failure().borrow().is_some() => {
            return Err(DriverExit::Storage(why.into()));
        }
        Err(why) => {
            error!(%charter_id, ?why, "leaving the charter; its state is damaged, and cannot be saved");
            return Ok(false);
        }
    }
    Ok(true)
}
