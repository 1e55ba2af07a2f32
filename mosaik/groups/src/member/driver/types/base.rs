//! Agrees on a group's base schema, and keeps the stored schemas current.
//!
//! Members with different bases refuse each other. A member whose log holds no values may take the
//! base of such a peer. Any member may add commands that its own base lacks.
//!
//! The base never changes at a switch, so a later release may be unable to run it, for example once it
//! has dropped `previous`. A new member of that release still takes the base, because the base identifies
//! the group. Its first snapshot then brings it to the group's current schema.

use std::{cmp::Ordering, collections::BTreeSet, sync::Arc};

use mosaik_base::{compact::VecMap, error_text::ErrorText, id::PeerId, status::suggest};
use mosaik_net::transport::Connection;
use tracing::{info, warn};

use super::{
    super::{host::Host, parts::DriverExit},
    file,
    survey::Survey,
};
use crate::{
    member::schema_status::{SchemaStatus, StoredSchemas},
    schema::{GroupSchema, Runs, SchemaState, Selection, runs},
    storage::{Op, log_metadata},
};

/// The stored schemas, and the peers that have another base.
pub(crate) struct BaseSchema {
    /// The schemas in the group's file.
    stored: StoredSchemas,
    /// Whether the log of the running replica holds a copy of `stored`.
    has_copied_types: bool,
    /// The schemas of the peers that have another base.
    strangers: Survey,
    /// Why this program cannot read the types of such a peer.
    misfits: VecMap<PeerId, ErrorText>,
    /// The peers with another base that this program can read.
    readable: BTreeSet<PeerId>,
    /// The peers without values whose newer types can read this member's base.
    yielding: BTreeSet<PeerId>,
    /// The connection to the peer whose base this member has taken, until the local log holds values.
    source: Option<Connection>,
}

/// A request to stop the replica, to call [`BaseSchema::adopt`], and to start the replica again.
pub(crate) struct Adoption {
    schemas: StoredSchemas,
    needs_empty_log: bool,
}

impl BaseSchema {
    pub(crate) fn new(stored: StoredSchemas) -> Self {
        Self {
            stored,
            has_copied_types: false,
            strangers: Survey::default(),
            misfits: VecMap::new(),
            readable: BTreeSet::new(),
            yielding: BTreeSet::new(),
            source: None,
        }
    }

    /// Called when a replica starts, because its log may be new.
    pub(crate) fn reset(&mut self) {
        self.has_copied_types = false;
    }

    /// Waits until a peer has answered. This method is cancel safe.
    pub(crate) async fn news(&mut self) {
        self.strangers.answered().await;
    }

    /// Stores new commands and switches, and asks the peers that have another base for their schemas.
    pub(crate) async fn update(&mut self, host: &mut Host) -> Result<(), DriverExit> {
        self.store_schemas(host).await?;
        self.copy_types(host).await?;
        self.drop_obsolete_base(host).await?;
        let strangers = host.member().with_roster(|roster| roster.strangers());
        self.misfits.retain(|peer, _| strangers.contains_key(peer));
        self.readable.retain(|peer| strangers.contains_key(peer));
        self.yielding.retain(|peer| strangers.contains_key(peer));
        // A peer's rank can rise.
        let repeats = !host.schemas().upgrade().has_values;
        self.strangers.ask(host.group(), strangers, true, repeats);
        Ok(())
    }

    /// Takes a peer's answer that has not been examined yet.
    pub(crate) fn next_answer(&mut self) -> Option<(PeerId, SchemaStatus)> {
        self.strangers.take_full()
    }

    async fn store_schemas(&mut self, host: &Host) -> Result<(), DriverExit> {
        let schemas = host.schemas().clone();
        let Some(running) = host.running() else {
            return Ok(());
        };
        // During a replay, the replica passes through earlier schemas.
        if host.shared().progress().get().is_none() {
            return Ok(());
        }
        let now = schemas.get();
        let machine = running.machine();
        schemas.upgrade().has_values |= machine.commands || machine.switched_at.is_some();
        let mut base = now.extended_base(|number| machine.used.has(number));
        if now.state.tag.number == 0 && host.is_online() {
            // After a rollback, a command that was never used may return with other types.
            base = base.without_commands(|number| {
                !schemas.has_command(number) && !machine.used.has(number)
            });
            // The schemas that early releases have stored lack the lengths. This program has read the values, so its lengths fit.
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
        file::store(host.parts(), &self.stored).await?;
        schemas.set_base(base);
        self.has_copied_types = false;
        Ok(())
    }

    /// Copies the stored schemas into the log, once it holds values. Until then, the base may change.
    async fn copy_types(&mut self, host: &mut Host) -> Result<(), DriverExit> {
        let has_values = host.schemas().upgrade().has_values;
        let is_due = has_values && host.parts().dir.is_some();
        let Some(running) = host.running().filter(|_| is_due && !self.has_copied_types) else {
            return Ok(());
        };
        // A replica that has just joined another charter may have no values yet.
        let machine = running.machine();
        if !machine.commands && machine.switched_at.is_none() {
            return Ok(());
        }
        self.has_copied_types = true;
        let copy = Some(file::encode(&self.stored)?.into());
        if host.log().metadata(log_metadata::TYPES_KEY) == copy {
            return Ok(());
        }
        host.write(vec![Op::SetMetadata(log_metadata::TYPES_KEY, copy)])
            .await
    }

    /// Whether this member has no state, and a base that its program cannot run. It can join the group
    /// from a snapshot, but a group that it founded could apply no command.
    pub(crate) fn needs_snapshot(&self, host: &Host) -> bool {
        let schemas = host.schemas();
        let is_empty = host.running().is_none() && !schemas.upgrade().has_values;
        if !is_empty || self.stored.state.tag.number == 0 {
            return false;
        }
        let founded = schemas.preview(&self.stored.base, &SchemaState::default());
        founded.runs.is_err()
    }

    /// Returns to the program's own types, as a restart would, if no peer is left to send the snapshot
    /// that this member needs. That happens when an operator ends the group, or when its last replica is lost.
    async fn drop_obsolete_base(&mut self, host: &mut Host) -> Result<(), DriverExit> {
        let has_values = host.schemas().upgrade().has_values;
        self.source
            .take_if(|source| has_values || host.peer_table().conn(source).is_none());
        if self.source.is_some() || !self.needs_snapshot(host) {
            return Ok(());
        }
        let sessions = host.member().peer_sessions();
        if sessions
            .iter()
            .any(|session| has_charter(host, &session.member.peer))
        {
            return Ok(());
        }
        info!("no peer holds the group, returning to this program's own schema");
        let own = Adoption {
            schemas: file::unswitched(host.schemas().current().schema.clone()),
            needs_empty_log: true,
        };
        Box::pin(self.adopt(host, own)).await
    }

    /// Compares the base of a peer with the local base.
    pub(crate) async fn examine(
        &mut self,
        host: &Host,
        peer: PeerId,
        status: &SchemaStatus,
    ) -> Result<Option<Adoption>, DriverExit> {
        let Some(theirs) = &status.schemas else {
            return Ok(None);
        };
        let schemas = host.schemas().clone();
        let has_values = file::holds_values(host.log()).await?;
        schemas.upgrade().has_values = has_values;
        let (peer_has_values, _) = status.rank;
        let ours = &self.stored.base;
        let is_same_base =
            ours.fingerprints == theirs.base.fingerprints && !ours.differs_from(&theirs.base);
        // A peer that is new, was away or is replaying its log has yet to reach the group's schema.
        let state = if is_same_base && theirs.state.tag.number < self.stored.state.tag.number {
            self.stored.state.clone()
        } else if is_same_base || peer_has_values {
            theirs.state.clone()
        } else {
            // This peer has no snapshot that would bring the local member past the base.
            self.source.take_if(|source| source.peer() == peer);
            SchemaState::default()
        };
        let joined = schemas.preview(&theirs.base, &state);
        self.yielding.remove(&peer);
        if let Err(why) = &joined.runs {
            let current = &schemas.current().schema;
            if !has_values && state.has_retired(current, &joined.written) {
                return Err(DriverExit::Halted(why.to_string()));
            }
        }
        let extended = is_same_base
            .then(|| ours.with_commands(&theirs.base, |number| schemas.has_command(number)));
        if extended
            .as_ref()
            .is_some_and(|base| Arc::ptr_eq(base, ours))
        {
            // Only the bases were in doubt. If this program cannot run a later schema, its replica stops
            // at that switch and gives the reason, as it does when the digests alone have admitted a peer.
            end_doubt(host, &peer);
            return Ok(None);
        }
        if let Err(why) = &joined.runs {
            let (_, previous) = status.program;
            // A schema does not say whether its program still runs an older revision.
            let is_readable =
                theirs.base.revision() == ours.revision() && follows(&theirs.base, ours);
            if !peer_has_values && (is_readable || previous == Some(ours.id())) {
                self.yielding.insert(peer);
            }
            // A newer peer without a replica is about to take this member's base.
            let outranks = SchemaStatus::of(host.member(), false).rank > status.rank;
            if !outranks && self.misfits.insert(peer, why.clone()).as_ref() != Some(why) {
                warn!(peer = %peer.short(), ?why, "this program cannot read the types of a peer");
            }
            return Ok(None);
        }
        let adoption = |base, state, needs_empty_log| {
            let schemas = StoredSchemas { base, state };
            Some(Adoption {
                schemas,
                needs_empty_log,
            })
        };
        if let Some(base) = extended {
            return Ok(adoption(base, self.stored.state.clone(), false));
        }
        if !has_values
            && yields(
                (&SchemaStatus::of(host.member(), false), ours),
                status,
                &joined,
            )
        {
            info!(peer = %peer.short(), "adopting the schema of a peer");
            let base = joined.extended_base(|_| false);
            let stranger = host
                .member()
                .with_roster(|roster| roster.strangers())
                .remove(&peer);
            self.source = stranger.map(|(_, connection)| connection);
            return Ok(adoption(base, state, true));
        }
        self.readable.insert(peer);
        Ok(None)
    }

    /// Changes the base while no replica runs, and compares all peers again.
    pub(crate) async fn adopt(&mut self, host: &mut Host, new: Adoption) -> Result<(), DriverExit> {
        // An empty write completes after all earlier appends.
        host.write(Vec::new()).await?;
        if !(new.needs_empty_log && file::holds_values(host.log()).await?) {
            file::store(host.parts(), &new.schemas).await?;
            if new.needs_empty_log {
                // The switches of an erased log do not belong to the new base.
                host.schemas().set_state(&SchemaState::default());
            }
            host.member().set_base(new.schemas.base.clone());
            self.stored = new.schemas;
            self.strangers = Survey::default();
            host.peer_table().add(host.member());
        }
        Ok(())
    }

    /// Whether this member may still take the base of a refused peer.
    pub(crate) fn is_examining(&self, host: &Host, peer: &PeerId) -> bool {
        host.member()
            .with_roster(|roster| roster.strangers())
            .contains_key(peer)
            && self.strangers.answer(peer).is_none()
    }

    /// The peers whose types this program cannot read.
    pub(crate) fn misfits(&self) -> impl Iterator<Item = PeerId> {
        self.misfits.keys().copied()
    }

    /// Whether a peer with another base has reported values in its log.
    pub(crate) fn has_values(&self, peer: &PeerId) -> bool {
        let status = self.strangers.answer(peer).flatten();
        status.is_some_and(|status| matches!(status.rank, (true, _)))
    }

    /// Whether a peer takes this member's base once this member has founded. The peer's empty charter then meets the new charter.
    pub(crate) fn will_yield(&self, peer: &PeerId) -> bool {
        self.yielding.contains(peer)
    }

    /// Whether a member of an established charter has another base, which this program could take without its log.
    pub(crate) fn has_readable_stranger(&self, host: &Host) -> bool {
        self.readable.iter().any(|peer| has_charter(host, peer))
    }

    /// Returns status messages about the peers' types and the next switch.
    pub(crate) fn notes(&self, host: &Host) -> Vec<String> {
        let misfits = self
            .misfits
            .iter()
            .map(|(peer, why)| format!("cannot read the types of {}: {why}", peer.short()));
        let upgrade = host.schemas().upgrade().clone();
        let command = || suggest("group upgrade {}", &[host.shared().name()]);
        let wait = upgrade.wait.map(|wait| wait.describe(&command()));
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
    let our_id = base.id();
    let their_id = joined.base.id();
    if joined.runs == Ok(Runs::Previous) {
        return true;
    }
    let is_newer = follows(base, &joined.base);
    let is_older = follows(&joined.base, base);
    let loses_tie = (our_id, base.fingerprints) > (their_id, joined.base.fingerprints);
    theirs.program.1 != Some(our_id) && is_newer && (!is_older || loses_tie)
}

/// Whether a program with the types `new` can read the types `old`.
fn follows(new: &GroupSchema, old: &GroupSchema) -> bool {
    new.revision() >= old.revision() && runs(new, None, old).is_ok()
}

/// Whether the catalog lists a peer with an established charter of this group.
fn has_charter(host: &Host, peer: &PeerId) -> bool {
    let entry = host.peer_table().catalog().get(peer);
    let charter = entry.and_then(|entry| entry.group(host.group())?.charter);
    charter.is_some()
}

fn end_doubt(host: &Host, peer: &PeerId) {
    if host.member().with_roster(|roster| roster.end_doubt(peer)) {
        host.peer_table().add(host.member());
    }
}
