//! The task of one key on one host: opens the member, stores the record, and erases both.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, anyhow, bail, ensure};
use futures::future::OptionFuture;
use mosaik_base::{
    id::GroupKind,
    rt::{self, Backoff, Instant, lock},
};
use tracing::{Instrument, Span, debug, info, info_span, warn};

use super::{
    mover::{Mover, Progress},
    shared::{Held, Host, is_evicted},
};
use crate::{
    groups::{
        Durability, Group, Refusal,
        layer::{Exit, Gate, Relation},
    },
    keyed::proto::{
        directory::{Directory, Step},
        duty::{Duty, Export, Record, Stage, duty},
    },
    operator::Patience,
};

/// The pause while a duty waits for other nodes, or fails.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// The pause after lasting failures to save or erase a key.
const SAVE_AGAIN: Duration = Duration::from_secs(60);
/// A duty that fails for this time is a problem, and is then tried at this interval.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) struct Reconciler {
    host: Arc<Host>,
    key: String,
    held: Held,
    mover: Mover,
    failing_since: Option<Instant>,
    /// Whether the last member has stopped with an export.
    is_saved: bool,
}

impl Reconciler {
    /// The member of a stored key is open when this returns.
    pub(super) fn start(host: &Arc<Host>, key: String, record: Option<Record>) {
        let mut reconciler = Self::new(host, key, record);
        reconciler.follow_record();
        let span = reconciler.span();
        host.directory
            .tasks()
            .spawn(reconciler.run().instrument(span));
    }

    /// Erases a key that the directory lists without this host. The member opens only if the key's leader does not confirm that.
    pub(super) fn start_replaced(host: &Arc<Host>, key: String, record: Record) {
        let mut reconciler = Self::new(host, key, Some(record));
        reconciler.publish();
        let span = reconciler.span();
        let task = async move {
            if let Err(error) = Box::pin(reconciler.erase_unopened()).await {
                debug!("the key is opened before it is erased: {error:#}");
            }
            reconciler.follow_record();
            reconciler.run().await;
        };
        host.directory.tasks().spawn(task.instrument(span));
    }

    fn new(host: &Arc<Host>, key: String, record: Option<Record>) -> Self {
        Self {
            host: host.clone(),
            key,
            held: Held {
                record,
                ..Held::default()
            },
            mover: Mover::default(),
            failing_since: None,
            is_saved: false,
        }
    }

    fn span(&self) -> Span {
        info_span!("key", name = self.host.access.name(&self.key))
    }

    async fn run(mut self) {
        let mut changes = self.host.changes.subscribe();
        let mut pause = RETRY;
        loop {
            let news = self.held.member.as_ref().map(news);
            let before = self.local_duty();
            let result = Box::pin(self.turn()).await;
            let retry = match self.note(result) {
                Progress::Done if self.held.record.is_none() && self.local_duty() == Duty::Rest => {
                    lock(&self.host.keys).remove(&self.key);
                    return;
                }
                // Each attempt may write an export.
                Progress::Waits
                    if self.held.failure.is_some()
                        && self.held.record.is_some()
                        && self.held.member.is_none() =>
                {
                    Some(SAVE_AGAIN)
                }
                Progress::Waits if self.held.failure.is_some() => Some(rt::jitter(PATIENCE)),
                Progress::Waits => Some(rt::jitter(pause.step())),
                _ if self.is_planned() => Some(rt::jitter(pause.step())),
                _ => {
                    pause = RETRY;
                    None
                }
            };
            let changed =
                async { while self.local_duty() == before && changes.changed().await.is_ok() {} };
            tokio::select! {
                biased;
                () = changed => {}
                Some(()) = OptionFuture::from(news) => {}
                Some(()) = OptionFuture::from(retry.map(rt::sleep)) => {}
            }
        }
    }

    fn duty(&self, directory: &Directory) -> Duty {
        duty(
            directory,
            self.host.access.me(),
            &self.key,
            self.held.record,
        )
    }

    /// How the member stops if the duty is its erasure.
    fn exit(&self, directory: &Directory) -> Exit {
        let record = self.held.record;
        match record.map(|record| directory.export_of(record)) {
            Some(Export::Lasting) | None => Exit::Save,
            Some(Export::Expiring) => Exit::SaveExpiring,
            // The caller of the deletion has asked for that.
            Some(Export::None) => Exit::Stop,
        }
    }

    /// The duty according to this node's replica of the directory, which may be stale.
    fn local_duty(&self) -> Duty {
        let directory = &self.host.directory;
        if !directory.is_online() {
            return Duty::Rest;
        }
        directory
            .local(|directory| self.duty(directory))
            .unwrap_or(Duty::Rest)
    }

    fn is_planned(&self) -> bool {
        self.held
            .record
            .is_some_and(|record| record.stage == Stage::Planned)
    }

    /// Whether a drain waits for a member whose founding was never confirmed.
    fn is_abandoned(&self) -> bool {
        self.is_planned() && self.held.member.as_ref().is_some_and(is_evicted)
    }

    async fn turn(&mut self) -> anyhow::Result<Progress> {
        if let Some((record, member)) = self.held.record.zip(self.held.member.as_ref())
            && self.is_planned()
            && self.is_known_as_founded(member)
        {
            self.store_founded(record).await?;
        }
        match (self.local_duty(), &self.held.member) {
            (Duty::Rest, _) if !self.host.directory.is_online() => {
                self.mover = Mover::default();
                return Ok(Progress::Waits);
            }
            (Duty::Rest, _) if !self.is_abandoned() => return Ok(Progress::Done),
            (Duty::Serve(entry), Some(member)) => {
                if let Some(progress) = self.mover.idle(&self.host, member, &entry) {
                    return Ok(progress);
                }
            }
            _ => {}
        }
        let host = self.host.clone();
        let (duty, exit) = host
            .directory
            .read(|directory| (self.duty(directory), self.exit(directory)))
            .await
            .context("the directory cannot be read")?;
        match (duty, self.held.record) {
            (Duty::Store(record), _) => self.store(record).await?,
            (Duty::Commit(change), _) => _ = host.access.change(change).await?,
            (Duty::Found, Some(record)) => {
                let shared = self.member(record).joined().shared.clone();
                // The member's driver reads this in `Host::may_found`. `news` repeats the turn once the member leads.
                shared.wish(|wishes| wishes.assignment.gate = Gate::MayFound);
                if shared.status().borrow().leads_quorum() {
                    // The key's own log must have the hold before the key serves, because it works without the directory.
                    let is_held = host.schemas().get().state.is_held;
                    let copying = host.access.reach.groups.set_held(shared.id(), is_held);
                    let copied = rt::timeout(PATIENCE, copying).await;
                    ensure!(
                        copied == Ok(Some(())),
                        "it has lost its leader during the founding"
                    );
                    host.access
                        .step(&self.key, record.generation, Step::Founded)
                        .await?;
                    self.store_founded(record).await?;
                }
            }
            (Duty::Serve(entry), Some(record)) => {
                let member = self.follow_record().context("the key has no member")?;
                if self
                    .mover
                    .advance(&host, &self.key, &member, &entry)
                    .await?
                    == Progress::IsRemoved
                {
                    // No export is needed: the key's leader has a quorum, and has confirmed that this node is no member.
                    self.erase(record, Exit::Stop).await?;
                }
            }
            // This member has never served. Others may have, so the erasure waits for an export.
            (Duty::Rest, Some(record)) if self.is_abandoned() => {
                self.erase(record, Exit::Save).await?
            }
            (Duty::Erase, Some(record)) => self.erase(record, exit).await?,
            _ => {}
        }
        Ok(Progress::Waits)
    }

    /// A member comes online, and a host announces a charter, only after the directory has committed `Founded`.
    fn is_known_as_founded(&self, member: &Group<()>) -> bool {
        let charter = member.caller().charter();
        let catalog = self.host.access.reach.catalog();
        let mut announced = catalog.charters(member.id());
        member.is_online()
            || charter.is_some_and(|own| announced.any(|other| other == *own.as_bytes()))
    }

    async fn store_founded(&mut self, mut record: Record) -> anyhow::Result<()> {
        record.stage = Stage::Founded;
        self.store(record).await
    }

    async fn store(&mut self, record: Record) -> anyhow::Result<()> {
        if self.held.record.is_none()
            && let Some(why) = self
                .host
                .objection(&self.key)
                .await
                .map_err(|why| anyhow!(why))?
        {
            bail!(why);
        }
        if record.stage == Stage::SetAside {
            warn!("the directory has another history of this key, so this copy is set aside");
            self.stop(record, Exit::Save).await?;
        }
        self.host
            .records
            .set(&self.key, Some(record))
            .await
            .context("its record cannot be written")?;
        self.held.record = Some(record);
        self.follow_record();
        Ok(())
    }

    /// Opens the member and its gate as far as the record allows.
    fn follow_record(&mut self) -> Option<Group<()>> {
        self.publish();
        let record = self
            .held
            .record
            .filter(|record| record.stage != Stage::SetAside)?;
        let member = self.member(record);
        let shared = &member.joined().shared;
        shared.wish(|wishes| wishes.assignment.is_frozen = record.freeze.is_some());
        let gate = match record.stage {
            Stage::Founded if record.terms.needs_import => Gate::AwaitsImport,
            Stage::Founded => Gate::Open,
            _ => Gate::Closed,
        };
        if shared
            .assignment()
            .is_some_and(|assignment| assignment.gate != gate)
        {
            shared.wish(|wishes| wishes.assignment.gate = gate);
            self.host.access.reach.groups.peer_table().announce();
        }
        self.publish();
        Some(member)
    }

    fn member(&mut self, record: Record) -> Group<()> {
        self.is_saved = false;
        let access = &self.host.access;
        let join = || {
            let mut options = access.reach.options.clone();
            options.founders = Some(record.terms.founders);
            options.voters = record.terms.founders | 1;
            options.durable = Durability::Required;
            options.generation = Some(record.generation);
            options.kind.0 = GroupKind::Key;
            options.relation.0 = Some(Relation::PlacedBy {
                placer: self.host.schemas().clone(),
                needs_import: record.terms.needs_import,
            });
            // `key_of` would panic in each command, also in those that the log replays.
            let refused = (!(self.host.kind.is_key)(&self.key)).then(|| {
                let why = "the type of `per` cannot read this key; roll back, and then keep that type or delete the key";
                Refusal::BadOptions(why.into())
            });
            (self.host.kind.join)(
                &access.reach.groups,
                access.name(&self.key),
                options,
                refused,
            )
        };
        self.held.member.get_or_insert_with(join).clone()
    }

    /// A member that has ended earlier cannot save its state. The next attempt opens a new member, which can.
    async fn stop(&mut self, record: Record, exit: Exit) -> anyhow::Result<()> {
        if self.is_saved {
            return Ok(());
        }
        let member = self.member(record);
        let shared = &member.joined().shared;
        shared.wish(|wishes| wishes.assignment.exit = Some(exit));
        member.when().ended().await;
        self.held.member = None;
        self.is_saved = shared
            .assignment()
            .is_some_and(|assignment| assignment.exit == Some(Exit::Saved));
        ensure!(
            self.is_saved || (exit == Exit::Stop && shared.assignment().is_some()),
            "its state cannot be saved as an export, so its data stay; the log has the cause"
        );
        Ok(())
    }

    async fn erase(&mut self, record: Record, exit: Exit) -> anyhow::Result<()> {
        self.stop(record, exit).await?;
        if exit == Exit::SaveExpiring {
            self.host.exported.notify_one();
        }
        self.remove_data().await
    }

    async fn erase_unopened(&mut self) -> anyhow::Result<()> {
        let access = self.host.access.clone();
        let groups = &access.reach.groups;
        let name = access.name(&self.key);
        let eraser = groups.eraser().context("the node has no data directory")?;
        let log = eraser.describe(&name, false).await?;
        let log = log.context("it has no log")?;
        ensure!(log.copy.is_none(), "its log is contradicted");
        let own_charter = log.charter.map(|charter| *charter.as_bytes());
        let own_end = log.last.map(|last| last.index);
        let patience = Patience::new(PATIENCE);
        let mut pause = RETRY;
        loop {
            // The catalog may still lack the key's hosts.
            if let Ok(report) = groups.report(&name).await
                && let Some(leader) = report.best()
                && report.confirms_removal(access.me())
            {
                ensure!(
                    leader.charter == own_charter && leader.version >= own_end,
                    "its log may have commands that the leader lacks"
                );
                // No export is needed: the same history continues with a quorum, and without this node.
                return self.remove_data().await;
            }
            ensure!(!patience.is_over(), "no leader confirms the removal");
            rt::sleep(pause.delay()).await;
        }
    }

    /// No member may run.
    async fn remove_data(&mut self) -> anyhow::Result<()> {
        let name = self.host.access.name(&self.key);
        let erased = self.host.access.reach.groups.erase(&name).await;
        erased.map_err(|why| anyhow!("its log cannot be erased: {why}"))?;
        self.host
            .records
            .set(&self.key, None)
            .await
            .context("its record cannot be removed")?;
        (self.held.record, self.mover) = Default::default();
        info!("this node no longer hosts the key");
        Ok(())
    }

    /// Reports a failure that lasts.
    fn note(&mut self, result: anyhow::Result<Progress>) -> Progress {
        self.failing_since = result
            .is_err()
            .then(|| self.failing_since.unwrap_or_else(rt::now));
        let lasts = self
            .failing_since
            .is_some_and(|since| since.elapsed() >= PATIENCE);
        let failure = match &result {
            Err(error) if lasts => Some(format!("{error:#}")),
            _ => None,
        };
        if let Some(why) = &failure
            && failure != self.held.failure
        {
            warn!(why, "the host cannot look after this key");
        }
        self.held.failure = failure;
        self.publish();
        result.unwrap_or(Progress::Waits)
    }

    fn publish(&self) {
        lock(&self.host.keys).insert(self.key.clone(), self.held.clone());
    }
}

/// Completes once the facts that a reconciler reads differ from those at this call.
fn news(member: &Group<()>) -> impl Future<Output = ()> + Send + use<> {
    let shared = member.joined().shared.clone();
    let mut status = shared.status().subscribe();
    let mut wishes = shared.wishes().subscribe();
    let facts = move || {
        let is_evicted = shared.assignment().map(|assignment| assignment.is_evicted);
        let status = shared.status().borrow();
        (
            status.online,
            status.leads_quorum(),
            status.problems.missing_voters().count(),
            status
                .membership
                .as_ref()
                .map(|membership| membership.log_id),
            is_evicted,
        )
    };
    let before = facts();
    async move {
        // `facts` owns the senders, so the channels stay open.
        while facts() == before {
            tokio::select! {
                biased;
                _ = status.changed() => {}
                _ = wishes.changed() => {}
            }
        }
    }
}
