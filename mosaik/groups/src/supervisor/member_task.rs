//! The task that runs the driver of one member, and restarts it after a storage failure.

use std::{path::PathBuf, sync::Arc};

use mosaik_base::{
    id::GroupKind,
    rt::{self, lock, watch},
};
use mosaik_net::{declare::DefaultName, discovery::check_name, tickets::Denial};
use tracing::{Instrument as _, info_span, warn};

use super::{
    disk::REOPEN,
    node::{Node, Side},
    stored,
    unjoined::UndeclaredLogs,
};
use crate::{
    client::local_group::{CloseReason, LocalGroup},
    common::{
        error::{Refusal, Unavailable},
        options::ResolvedOptions,
        status::{GroupStatus, Phase},
    },
    member::{
        driver::{Driver, DriverExit, DriverParts, MakeMachine, Stop, may_have_run},
        peers::Sickness,
    },
    storage::{Failure, Storage, aside::SNAPSHOTS},
};

/// The parts that outlive each driver of a member.
pub struct MemberTask {
    pub node: Arc<Node>,
    pub shared: Arc<LocalGroup>,
    pub resolved: ResolvedOptions,
    pub hosted: MakeMachine,
    pub separate: MakeMachine,
    pub stop: watch::Sender<Stop>,
}

impl MemberTask {
    /// Spawns the driver. This function is not generic, so that user crates do not have to compile
    /// the driver for each application.
    pub fn start(self, name: &str) {
        let span = info_span!("group", name);
        let tasks = self.node.tasks.clone();
        // The groups of higher layers come and go while the node serves, and the application doesn't read them locally.
        if self.resolved.options.kind.0 == GroupKind::Plain {
            tasks.spawn(self.count_as_loading());
        }
        // This member may replace one that has failed, which then stops counting as loading.
        self.node.has_failed.send_replace(());
        tasks.spawn(self.run().instrument(span));
    }

    /// Holds the node's handlers and tasks back from this call on, until the member has a state, has left,
    /// or is ignored by the program.
    fn count_as_loading(&self) -> impl Future<Output = ()> + use<> {
        let loading = self.node.peer_table.mesh().loading.clone();
        let mut token = Some(loading.begin(self.shared.name()));
        let mut changes = self.shared.status().subscribe();
        let mut ignored = loading.ignored.subscribe();
        let name = self.shared.name().to_owned();
        let node = self.node.clone();
        let shared = self.shared.clone();
        async move {
            let is_over = |status: &GroupStatus| {
                if matches!(status.unavailable, Some(Unavailable::Ticket { .. })) {
                    // The files stay closed without the ticket, which one of the node's own handlers may have to issue.
                    token = None;
                } else {
                    token.get_or_insert_with(|| loading.begin(&name));
                }
                let has_state = shared.is_loaded() && !status.local_state.is_loading();
                has_state || matches!(status.phase, Phase::Ended(_))
            };
            let is_loaded = async {
                // `shared` owns the sender, so the channel stays open.
                let _ = changes.wait_for(is_over).await;
                if has_failed_to_load(&shared) {
                    // The handle has no state, although the files have values, so a handler could not read it.
                    node.failure_forgotten(&shared).await;
                }
            };
            tokio::select! {
                biased;
                () = is_loaded => {}
                _ = ignored.wait_for(|names| names.contains(&name)) => {}
            }
        }
    }

    async fn run(self) {
        let mut stop = self.stop.subscribe();
        loop {
            let storage = tokio::select! {
                biased;
                storage = self.storage() => Some(storage),
                // A group that never opened has no peers to notify. `self` owns the sender, so the
                // channel stays open.
                _ = stop.wait_for(|stop| *stop != Stop::No) => None,
            };
            let (ending, failure) = match storage {
                Some(Some(storage)) => {
                    let ending = Box::pin(self.drive(storage.clone())).await;
                    let failure = storage.failure().borrow().clone();
                    (blamed(ending, failure.as_ref()), failure)
                }
                Some(None) => return,
                None => {
                    if self.resolved.durable && *stop.borrow() == Stop::Leave {
                        Box::pin(stored::note_left(&self.node, self.shared.id())).await;
                    }
                    (DriverExit::Asked, None)
                }
            };
            let (text, ended) = match ending {
                DriverExit::Asked => ("left".to_owned(), Some(CloseReason::Closed)),
                DriverExit::Halted(why) => (why.clone(), Some(CloseReason::Stopped(why))),
                DriverExit::Refused(why) => (why.to_string(), Some(CloseReason::Refused(why))),
                DriverExit::Storage(why) => (why, None),
                DriverExit::Reinstated => continue,
            };
            let Some(ended) = ended else {
                warn!(why = text, "the group waits for its storage");
                let full = self.full(failure.as_ref(), &text);
                let is_full = full.is_some();
                self.wait_for_storage(full, is_full, &text);
                rt::sleep(rt::jitter(REOPEN)).await;
                continue;
            };
            self.set_sickness(self.final_sickness(&ended, &text));
            match &ended {
                CloseReason::Stopped(why) => warn!(why, "the replica has stopped permanently"),
                CloseReason::Refused(why) => warn!(%why, "the group is refused"),
                CloseReason::Superseded | CloseReason::Closed => {}
            }
            // A member that fails or shuts down keeps its vote, so a drain must still find its group. After a
            // `leave` that the leader has not confirmed, the drain finds the vote in the leader's report.
            let writers = self.node.peer_table.own_writers();
            if ended != CloseReason::Closed {
                self.node.note_failed(&self.shared, Side::Member);
            } else if *stop.borrow() == Stop::Leave
                || self
                    .shared
                    .assignment()
                    .is_some_and(|assignment| assignment.exit.is_some())
            {
                writers.remove(&self.shared.id());
            } else {
                writers.note_shutdown();
            }
            // Remove the group first: a caller that sees the status end may rejoin immediately, and
            // finds the old handle closed.
            lock(&self.node.state).joined.remove(&self.shared.id());
            self.shared.close(ended, text);
            self.node.has_failed.send_replace(());
            return;
        }
    }

    /// Whether the member may vote. A writer loses that right when it retires.
    fn is_writer(&self) -> bool {
        self.node.peer_table.own_writers().has(&self.shared.id())
    }

    /// Waits for the tickets that the group requires, and then for its storage. The group's status names what is
    /// missing. Without its tickets, the peers would refuse the node, and the node would found a separate group.
    async fn storage(&self) -> Option<Storage> {
        let denied = |Denial { class, why, .. }| {
            // The files may hold acknowledged commands, so the other members must not take this voter for lost.
            let sickness = self.sickness(format!("no ticket: {why}"));
            if sickness.has_values {
                self.set_sickness(Some(sickness));
            }
            self.shared.wait_for(Unavailable::Ticket { class, why });
        };
        let mesh = self.node.peer_table.mesh();
        mesh.own_tickets(&self.resolved.member_tickets, denied)
            .await;
        self.shared.status().send_modify(|status| {
            if matches!(status.unavailable, Some(Unavailable::Ticket { .. })) {
                status.unavailable = None;
            }
        });
        if !self.resolved.durable {
            return Some(self.node.volatile.clone());
        }
        let failed = |dir, why: String, is_full| {
            let text = why.clone();
            self.wait_for_storage(Some(Unavailable::Storage { dir, why }), is_full, &text);
        };
        let storage = self.node.disk(failed).await?;
        if let Some(name) = DefaultName::declared(self.shared.name()) {
            Box::pin(self.rule_out_renaming(name)).await;
        }
        Some(storage)
    }

    /// Waits while the disk lacks the group's log, but has one that may be the group's under an earlier default name.
    ///
    /// No member runs meanwhile, so this node neither founds the group nor joins one that an empty node has founded.
    async fn rule_out_renaming(&self, name: DefaultName<'_>) {
        // A simulated node doesn't list its logs at its start.
        stored::find_unjoined(self.node.clone());
        let mut unjoined = lock(&self.node.state).unjoined.subscribe();
        let mut is_refused = false;
        loop {
            let found = unjoined.borrow_and_update().undeclared_logs(name);
            let Some(found) = found else { break };
            if stored::has_member(&self.node, self.shared.id()).await == Ok(true) {
                // The group has run under this name, so the other log belongs to a retired declaration.
                break;
            }
            if let UndeclaredLogs::Found(why) = found {
                if !std::mem::replace(&mut is_refused, true) {
                    // A program that only awaits `online()` gets no error.
                    rt::show::warning(&format!("`{}` waits: {why}", self.shared.name()));
                }
                // Peers found nothing beside a writer with values.
                self.set_sickness(Some(Sickness {
                    has_values: true,
                    ..self.sickness(why.clone())
                }));
                self.shared.wait_for(Unavailable::UndeclaredLog(why));
            }
            // The node owns the sender, so the channel stays open.
            let _ = unjoined.changed().await;
        }
        if is_refused {
            self.set_sickness(None);
            self.shared.wait_for(Unavailable::NotFounded);
        }
    }

    /// Publishes a failure of the storage, to the handles and to the peers. With an `error`, calls fail at once.
    fn wait_for_storage(&self, error: Option<Unavailable>, is_full: bool, text: &str) {
        let kind = if is_full {
            "disk full"
        } else {
            "storage failed"
        };
        let why = format!("{kind}: {text}");
        let mut status = self.shared.status().borrow().clone();
        status.wait_for_storage(error.unwrap_or_else(|| Unavailable::NoProgress(why.clone())));
        self.shared.set_status(status);
        self.set_sickness(Some(self.sickness(why)));
    }

    fn set_sickness(&self, sickness: Option<Sickness>) {
        let peer_table = &self.node.peer_table;
        peer_table.set_sickness(self.shared.id(), sickness);
    }

    /// The sickness of a member that has ended, if its peers must know of it.
    fn final_sickness(&self, ended: &CloseReason, text: &str) -> Option<Sickness> {
        let sickness = match ended {
            CloseReason::Stopped(_) => self.sickness(format!("stopped: {text}")),
            CloseReason::Refused(Refusal::StoredTypes { .. }) => Sickness {
                has_values: true,
                ..self.sickness(format!("refused: {text}"))
            },
            CloseReason::Refused(_) | CloseReason::Superseded | CloseReason::Closed => return None,
        };
        Some(Sickness {
            is_final: true,
            ..sickness
        })
    }

    fn sickness(&self, why: String) -> Sickness {
        let boot = self.shared.status().borrow().me.map(|me| me.boot);
        let has_values = match boot {
            _ if !self.resolved.durable => false,
            Some(_) => self.shared.program().schemas().upgrade().has_values,
            // The log has not been open, so only the files show whether the group has run here.
            None => self
                .snapshots()
                .is_some_and(|dir| may_have_run(&dir, self.shared.id())),
        };
        Sickness {
            name: self.shared.name().into(),
            kind: self.resolved.options.kind.0,
            writer: self.is_writer(),
            durable: self.resolved.durable,
            boot,
            is_final: false,
            has_values,
            why,
        }
    }

    /// The folder of a durable group's snapshots and types.
    fn snapshots(&self) -> Option<PathBuf> {
        let dir = self.node.config.dir.as_ref()?;
        self.resolved.durable.then(|| dir.join(SNAPSHOTS))
    }

    /// The error that calls return immediately while the disk is full. After other failures, calls
    /// wait until the storage is reopened.
    fn full(&self, failure: Option<&Failure>, why: &str) -> Option<Unavailable> {
        let dir = self.node.config.dir.clone()?;
        let is_full = failure.is_some_and(Failure::is_disk_full);
        let why = why.to_owned();
        is_full.then_some(Unavailable::Storage { dir, why })
    }

    async fn drive(&self, storage: Storage) -> DriverExit {
        if let Err(why) = check_new_name(self.shared.name()) {
            match storage.states().await {
                Ok(logs) if logs.iter().any(|(id, _)| *id == self.shared.id()) => {}
                Ok(_) => return DriverExit::Refused(why),
                Err(error) => return DriverExit::Storage(error.to_string()),
            }
        }
        let node = &self.node;
        let mut names = node.config.names.clone();
        // The directory chooses the founders of a key.
        names
            .founded_by
            .take_if(|_| self.shared.assignment().is_some());
        self.shared.program().set_event_budget(&node.event_budget);
        let parts = DriverParts {
            shared: self.shared.clone(),
            resolved: ResolvedOptions {
                names,
                ..self.resolved.clone()
            },
            writer: self.is_writer(),
            machine: self.hosted.clone(),
            separate_machine: self.separate.clone(),
            peer_table: node.peer_table.clone(),
            storage,
            volatile: node.volatile.clone(),
            dir: self.snapshots(),
            marker: node.marker.subscribe(),
            slots: node.slots.clone(),
            turns: node.turns.clone(),
            last_snapshots: node.last_snapshots.clone(),
            tasks: node.tasks.clone(),
            stop: self.stop.subscribe(),
        };
        // The driver is large, and each future that takes it by value would reserve its size again.
        let started = Box::pin(Driver::start(parts)).await.map(Box::new);
        match started {
            Ok(driver) => driver.run().await,
            Err(ending) => ending,
        }
    }
}

/// Whether a member has ended because it cannot read its files.
fn has_failed_to_load(shared: &LocalGroup) -> bool {
    let is_loading = shared.status().borrow().local_state.is_loading();
    is_loading
        && matches!(
            *shared.routes().borrow(),
            Err(CloseReason::Stopped(_) | CloseReason::Refused(Refusal::StoredTypes { .. }))
        )
}

/// Checks the name of a group that has no log yet. Older versions have stored logs under any name.
pub fn check_new_name(name: &str) -> Result<(), Refusal> {
    check_name(name)
        .map_err(|why| Refusal::BadOptions(format!("the name {name:?} cannot be announced: {why}")))
}

/// Attributes the end of a driver to the storage failure, if there was one.
///
/// Another group may have hit the failure first. A read error or a closed storage then says nothing
/// about this group's data.
fn blamed(ending: DriverExit, failure: Option<&Failure>) -> DriverExit {
    match (ending, failure) {
        (DriverExit::Halted(_) | DriverExit::Storage(_), Some(failure)) => {
            DriverExit::Storage(failure.to_string())
        }
        (ending, _) => ending,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// A starting group must not stop permanently because another group has just found the disk
    /// full.
    #[test]
    fn read_error_is_blamed_on_failed_storage() {
        let halted = || DriverExit::Halted("the log cannot be read".into());
        let failure = Failure::Io {
            path: "groups.redb".into(),
            kind: std::io::ErrorKind::StorageFull,
            reason: "no space".into(),
        };
        let closed = DriverExit::Storage(Failure::Closed.to_string());
        for ending in [halted(), closed] {
            let DriverExit::Storage(why) = blamed(ending, Some(&failure)) else {
                panic!("expected a storage failure");
            };
            assert!(
                why.contains("groups.redb") && why.contains("disk is full"),
                "{why}"
            );
        }
        assert_matches!(blamed(halted(), None), DriverExit::Halted(_));
        assert_matches!(blamed(DriverExit::Asked, Some(&failure)), DriverExit::Asked);
    }
}
