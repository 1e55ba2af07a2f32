//! Tells `groups` about keys. A node has these hooks from its start, because it may drain a host without knowing its types.

use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use mosaik_base::{
    id::{GroupId, GroupKind, PeerId, keyed},
    rt::lock,
};
use mosaik_net::mesh::Mesh;

use super::key_ledger::KeyLedger;
use crate::{
    groups::{Placement, facts::LocalGroup, layer::Placer},
    insight::exchange::ask_inventory,
};

#[derive(Debug)]
pub(crate) struct KeyPlacement {
    pub(crate) ledger: Arc<Mutex<KeyLedger>>,
    /// The connections that carry statuses.
    mesh: Mesh,
}

impl KeyPlacement {
    pub(crate) fn new(mesh: Mesh) -> Arc<Self> {
        let ledger = Arc::new(Mutex::new(KeyLedger::new()));
        Arc::new(Self { ledger, mesh })
    }
}

impl Placement for KeyPlacement {
    fn placer_of(&self, name: &str) -> Option<Placer> {
        let (family, _) = keyed::split(name)?;
        Some(Placer {
            group: GroupId::from_name(&keyed::directory_name(family)),
            in_doubt: "a deletion has stopped this key's commands, and the key's directory is offline or lost",
            moving: "the key is still moving to another host; `mosaik status` names any obstacle",
            too_few_hosts: |need, remaining| {
                format!(
                    "the key needs {need} host(s), and {remaining} would remain; start another host first"
                )
            },
        })
    }

    fn on_open(&self, shared: &Arc<LocalGroup>) {
        lock(&self.ledger).add(shared);
    }

    fn on_erase(&self) {
        lock(&self.ledger).sweep();
    }

    fn outlasts_drain(&self, name: &str) -> bool {
        let catalog = self.mesh.discovery.catalog();
        catalog.has_group(name, GroupKind::Directory)
    }

    fn has_moved_off<'a>(&'a self, host: PeerId, name: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Some((entry, (family, _))) = self.mesh.entry(&host).zip(keyed::split(name)) else {
                return false;
            };
            let placer = entry.kind_of(&keyed::directory_name(family));
            if placer != Some(GroupKind::Directory) || entry.group(name.into()).is_some() {
                return false;
            }
            match ask_inventory(&self.mesh, &entry).await {
                // A node lists its plain groups as used, and none of its keys.
                Ok(inventory) => !inventory.used.iter().any(|used| used == name),
                // Only the name is left to judge by. The seal fails if the node still writes.
                Err(_) => true,
            }
        })
    }
}
