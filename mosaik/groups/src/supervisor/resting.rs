//! Reads the stored log of a group that no member runs. Changes no file, and fences no handle.

use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, bail, ensure};
use mosaik_base::{
    id::{GroupId, PeerId},
    rt, wire,
};
use tracing::warn;

use crate::{
    machine::{
        AnyLocal, Application, Applier, Machine, Program, StateType, applier::ApplyError, replay,
    },
    member::driver::stored_schemas,
    proto::founding::message::Record,
    raft::peers_of_membership,
    snapshot::{
        file::{Pointer, SnapshotFile},
        format::{Snapshot, SnapshotLocation},
    },
    storage::{
        GroupState, Kind, Storage,
        log_metadata::{FOUNDING_KEY, SNAPSHOT_KEY, charter_id},
    },
};

pub struct RestingLog {
    pub(super) storage: Storage,
    pub(super) snapshots: PathBuf,
    pub(super) group: GroupId,
    pub(super) state: GroupState,
}

impl RestingLog {
    /// The voters and learners at the end of the log.
    pub(super) async fn members(&self) -> Result<BTreeSet<PeerId>> {
        let mut latest = None;
        let mut rest = self.state.first..self.state.next();
        while let Some(records) = self.storage.read_next(self.group, &mut rest).await? {
            let found = records
                .iter()
                .rfind(|record| record.kind == Kind::Membership);
            latest = found.map(|record| record.payload.clone()).or(latest);
        }
        if latest.is_none() {
            match self.snapshot().await {
                Ok(saved) => latest = saved.map(|saved| saved.header().membership.clone()),
                // Damage must not make a group undeletable.
                Err(error) => {
                    warn!(%error, "a snapshot is damaged, so the founders count as members")
                }
            }
        }
        if let Some(latest) = latest.filter(|latest| !latest.is_empty()) {
            return Ok(peers_of_membership(&latest)?);
        }
        let Some(record) = self.state.metadata.get(&FOUNDING_KEY) else {
            return Ok(BTreeSet::new());
        };
        let charter = wire::decode::<Record>(record)?.established;
        let founders = charter.into_iter().flat_map(|charter| charter.founders);
        Ok(founders.map(|member| member.peer).collect())
    }

    /// Whether the stored schema has a setting of this kind, or is unknown.
    pub async fn may_have_setting(&self, kind: &str) -> bool {
        let Some(stored) = stored_schemas(&self.snapshots, self.group, &self.state).await else {
            return true;
        };
        let program = Program::dynamic(stored.base.clone());
        let selection = program.schemas().preview(&stored.base, &stored.state);
        let settings = selection.written.settings();
        settings.iter().any(|setting| setting.kind == kind)
    }

    /// The state after all entries, since any of them may be committed.
    pub async fn final_state<M: Application + Clone>(&self) -> Result<M> {
        let local = self.replay(StateType::of::<M>()).await?;
        local
            .typed::<M>()
            .read(M::clone)
            .context("the state is hidden")
    }

    async fn replay(&self, of: &'static StateType) -> Result<AnyLocal> {
        let charter = charter_id(&self.state.metadata).context("the log has no charter")?;
        let stored = stored_schemas(&self.snapshots, self.group, &self.state).await;
        let stored = stored.context("the stored types are unknown")?;
        let (program, _) = Program::of_type(of.program)?;
        let schemas = program.schemas();
        if let Err(why) = &schemas.preview(&stored.base, &stored.state).runs {
            bail!("{why}");
        }
        schemas.set_base(stored.base.clone());
        schemas.set_state(&stored.state);
        let machine = Machine::new(of, &program);
        let local = machine.local();
        let mut applier = Applier::new(machine, charter, None)?;
        match self.snapshot().await? {
            Some(snapshot) => replay::restore(&mut applier, &snapshot).await?,
            None => ensure!(self.state.purged.is_none(), "the snapshot is missing"),
        }
        let mut rest = applier.next().max(self.state.first)..self.state.next();
        while let Some(records) = self.storage.read_next(self.group, &mut rest).await? {
            for record in &records {
                match applier.apply(record) {
                    Ok(_) => {}
                    Err(ApplyError::Fatal(error)) => return Err(error.into()),
                    Err(ApplyError::Failed(_) | ApplyError::Behind(_)) => {
                        bail!("entry {} panics", record.id.index)
                    }
                }
            }
        }
        ensure!(applier.next() >= self.state.next(), "entries are missing");
        applier.settle();
        Ok(local)
    }

    async fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        let Some(pointer) = self.state.metadata.get(&SNAPSHOT_KEY) else {
            return Ok(None);
        };
        let pointer = Pointer::decode(&self.snapshots, pointer).map_err(io::Error::other)?;
        let path = pointer.path(&self.snapshots, self.group);
        // No task sweeps this list of stale files, so the file stays.
        let open = move || SnapshotFile::open(path.clone(), &pointer, &Arc::default());
        let (header, file) = rt::retry_blocking(open).await?;
        Ok(Some(Snapshot::new(
            header,
            SnapshotLocation::File(Arc::new(file)),
        )))
    }
}
