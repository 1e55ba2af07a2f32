//! Agrees on a group's base schema, and keeps the stored schemas current.
//!
//! Members with different bases refuse each other. A member whose log holds no values may take the
//! base of such a peer. Any member may add commands that its own base lacks.

use std::{cmp::Ordering, sync::Arc};

use tracing::{info, warn};

use super::{
    super::run::{Driver, DriverExit},
    file,
    survey::Survey,
};
use crate::{
    groups::{
        member::schema_status::{SchemaStatus, StoredSchemas},
        schema::{GroupSchema, Runs, Selection, runs},
    },
    id::PeerId,
};

impl Driver {
    /// Stores new commands and switches, and examines the peers that have another base.
    pub(crate) async fn agree_on_base(&mut self) -> Result<(), DriverExit> {
        self.store_schemas().await?;
        self.copy_types().await?;
        let strangers = self.local_member.strangers();
        self.misfits.retain(|peer, _| strangers.contains_key(peer));
        for peer in strangers.keys() {
            // The first release sends no schema, so its digests must do. A later version ends the stream
            // in the same way if its answer times out.
            let catalog = self.parts.peer_table.catalog();
            let is_old = catalog.get(peer).is_some_and(|it| it.is_before_0_1_2());
            if is_old && self.strangers.is_dropped(peer) {
                self.end_doubt(peer);
            }
        }
        // A peer's rank can rise.
        let repeats = !self.parts.shared.program().schemas().upgrade().has_values;
        self.strangers
            .ask(self.local_member.group(), strangers, true, repeats);
        while let Some((peer, status)) = self.strangers.take_full() {
            Box::pin(self.examine(peer, &status)).await?;
        }
        Ok(())
    }

    fn end_doubt(&self, peer: &PeerId) {
        if self.local_member.end_doubt(peer) {
            self.parts.peer_table.add(&self.local_member);
        }
    }

    async fn store_schemas(&mut self) -> Result<(), DriverExit> {
        let schemas = self.parts.shared.program().schemas().clone();
        // During a replay, the replica passes through earlier schemas.
        let (Some(running), Some(_)) = (&self.running, self.parts.shared.progress().get()) else {
            return Ok(());
        };
        let (now, machine) = (schemas.get(), running.machine());
        schemas.upgrade().has_values |= machine.commands || machine.switched_at.is_some();
        let mut base = now.extended_base(|number| machine.used.has(number));
        if now.state.tag.number == 0 && self.parts.shared.status().borrow().online {
            // After a rollback, a command that was never used may return with other types.
            base = base.without_commands(|number| {
                !schemas.has_command(number) && !machine.used.has(number)
            });
            // Older versions record no lengths. This program has read the values, so its lengths fit.
            base = base.with_lengths(&now.running.schema);
        }
        if now.runs.is_err()
            || (Arc::ptr_eq(&base, &self.stored.base) && now.state.tag == self.stored.state.tag)
        {
            return Ok(());
        }
        self.stored = StoredSchemas {
            base: base.clone(),
            state: now.state.clone(),
        };
        file::store(&self.parts, &self.stored).await?;
        schemas.set_base(base);
        if let Some(running) = &mut self.running {
            running.has_copied_types = false;
        }
        Ok(())
    }

    async fn examine(&mut self, peer: PeerId, status: &SchemaStatus) -> Result<(), DriverExit> {
        let Some(theirs) = &status.schemas else {
            return Ok(());
        };
        let schemas = self.parts.shared.program().schemas().clone();
        let has_values = file::holds_values(&self.log).await?;
        schemas.upgrade().has_values = has_values;
        let joined = schemas.preview(&theirs.base, &theirs.state);
        if let Err(why) = &joined.runs {
            if !has_values
                && theirs
                    .state
                    .has_retired(&schemas.current().schema, &joined.written)
            {
                return Err(DriverExit::Halted(why.clone()));
            }
            // A newer peer without a replica is about to take this member's base.
            let outranks = self.local_member.schema_status(false).rank > status.rank;
            if !outranks && self.misfits.insert(peer, why.clone()).as_ref() != Some(why) {
                warn!(peer = %peer.short(), why, "this program cannot read the types of a peer");
            }
            return Ok(());
        }
        let ours = &self.stored.base;
        if ours.fingerprints == theirs.base.fingerprints && !ours.differs_from(&theirs.base) {
            let base = ours.with_commands(&theirs.base, |number| schemas.has_command(number));
            if Arc::ptr_eq(&base, ours) {
                self.end_doubt(&peer);
            } else {
                self.adopt(
                    StoredSchemas {
                        base,
                        state: self.stored.state.clone(),
                    },
                    false,
                )
                .await?;
            }
        } else if !has_values
            && yields(
                (&self.local_member.schema_status(false), ours),
                status,
                &joined,
            )
        {
            info!(peer = %peer.short(), "taking the schema of a peer");
            let base = joined.extended_base(|_| false);
            self.adopt(
                StoredSchemas {
                    base,
                    state: theirs.state.clone(),
                },
                true,
            )
            .await?;
        }
        Ok(())
    }

    /// Changes the base while no replica runs, and compares all peers again.
    async fn adopt(
        &mut self,
        schemas: StoredSchemas,
        needs_empty_log: bool,
    ) -> Result<(), DriverExit> {
        let ran = self
            .running
            .as_ref()
            .map(|running| (running.charter().clone(), running.raft().is_some()));
        self.stop_running().await;
        // An empty write completes after all earlier appends.
        self.write(Vec::new()).await?;
        if !(needs_empty_log && file::holds_values(&self.log).await?) {
            file::store(&self.parts, &schemas).await?;
            self.local_member.set_base(schemas.base.clone());
            self.stored = schemas;
            self.strangers = Survey::default();
            self.parts.peer_table.add(&self.local_member);
        }
        match ran {
            Some((charter, true)) => self.start_raft(charter, None).await,
            Some((charter, false)) => self.follow(charter).await,
            None => Ok(()),
        }
    }

    /// Whether this member may still take the base of a refused peer.
    pub(crate) fn is_examining(&self, peer: &PeerId) -> bool {
        self.local_member.strangers().contains_key(peer) && self.strangers.answer(peer).is_none()
    }

    /// Returns status messages about the peers' types and the next switch.
    pub(crate) fn schema_notes(&self) -> Vec<String> {
        let misfits = self
            .misfits
            .iter()
            .map(|(peer, why)| format!("cannot read the types of {}: {why}", peer.short()));
        let upgrade = self.parts.shared.program().schemas().upgrade().clone();
        let wait = upgrade.wait.map(|wait| wait.to_string());
        misfits.chain(wait).chain(upgrade.early.notes()).collect()
    }
}

/// Whether a member without values takes the base of a peer. `joined` is the member's selection with
/// that base. Of two members, at most one yields.
fn yields(
    (ours, base): (&SchemaStatus, &GroupSchema),
    theirs: &SchemaStatus,
    joined: &Selection,
) -> bool {
    match ours.rank.cmp(&theirs.rank) {
        Ordering::Less => return true,
        Ordering::Greater => return false,
        Ordering::Equal => {}
    }
    // Among equals the older types win, because the newer program translates.
    let (our_id, their_id) = (base.id(), joined.base.id());
    if joined.runs == Ok(Runs::Previous) {
        return true;
    }
    let is_newer = runs(base, None, &joined.base).is_ok();
    let is_older = runs(&joined.base, None, base).is_ok();
    let loses_tie = (our_id, base.fingerprints) > (their_id, joined.base.fingerprints);
    theirs.program.1 != Some(our_id) && is_newer && (!is_older || loses_tie)
}
