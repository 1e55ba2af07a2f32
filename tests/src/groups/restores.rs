//! An operator who exports the registers and imports them into a second group, while faults strike.

use std::{cell::Cell, time::Duration};

use mosaik::{Group, Network, groups::Export, sim::Host};

use super::Run;
use crate::machines::Registers;

/// The name of the group that receives the imports.
pub(super) const COPY: &str = "copy";
/// The longest pause between two restores.
const PAUSE: Duration = Duration::from_secs(3);
/// Time limit for one export and its import.
const LIMIT: Duration = Duration::from_secs(10);

/// A node, and its member of the second group.
pub(super) type Standby = (Network, Group<Registers>);

/// The states that the operator has handled.
#[derive(Debug, Default)]
pub(super) struct Restores {
    exported: Vec<Registers>,
    /// The state of the last import that was acknowledged.
    imported: Registers,
    /// The states of the imports whose outcome is unknown.
    unknown: Vec<Registers>,
    /// The number of imports that were acknowledged.
    pub(super) count: u64,
}

impl Run {
    /// Restores from random hosts until `is_over`.
    pub(super) async fn keep_restoring(&self, hosts: &[Host], is_over: &Cell<bool>) {
        while self.plan.restores && !is_over.get() {
            self.world.sleep(self.world.random_duration(PAUSE)).await;
            let host = &hosts[self.world.random(0..hosts.len() as u64) as usize];
            let standby = self.standbys.lock().unwrap().get(host.name()).cloned();
            let Some((network, _)) = standby.filter(|_| host.is_up()) else {
                continue;
            };
            let run = self.clone();
            let restoring = async move { tokio::time::timeout(LIMIT, run.restore(&network)).await };
            // The faults fail many restores. The outcome of each is in `restores`.
            drop(host.run(Box::pin(restoring)).await);
        }
    }

    async fn restore(&self, network: &Network) -> anyhow::Result<()> {
        let groups = network.groups();
        let exporting = groups.export("registers", None, None).await?;
        let mut export: Export = exporting.collect().await?;
        let state: Registers = export.decode().expect("an export holds registers");
        export.header.group = COPY.into();
        {
            let mut restores = self.restores.lock().unwrap();
            restores.exported.push(state.clone());
            restores.unknown.push(state.clone());
        }
        let mut importing = groups.import(export, None, None, true).await?;
        while importing.next().await?.is_some() {}
        let mut restores = self.restores.lock().unwrap();
        restores.unknown.pop();
        restores.imported = state;
        restores.count += 1;
        Ok(())
    }

    /// Checks that each export is a state which the first group once had, and that all members of the
    /// second group hold the last import. `last` is the final state of the first group.
    pub(super) async fn check_restores(&self, last: &Registers) {
        let standbys = self.standbys.lock().unwrap().clone();
        let mut copies = Vec::new();
        // An import whose outcome is unknown may still be in flight.
        while copies.is_empty() || copies.windows(2).any(|pair| pair[0] != pair[1]) {
            copies.clear();
            for (_, copy) in standbys.values() {
                copy.when().online().await;
                copies.push(copy.read(Registers::clone).await.ok());
            }
            if copies.contains(&None) {
                copies.clear();
            }
            self.world.sleep(Duration::from_millis(100)).await;
        }
        let restores = self.restores.lock().unwrap();
        for state in &restores.exported {
            let is_prefix = last.applied().starts_with(state.applied());
            assert!(is_prefix, "an export has another history: {state:?}");
        }
        let copy = copies[0].as_ref().expect("all members have answered");
        assert!(
            *copy == restores.imported || restores.unknown.contains(copy),
            "the copy has {} commands, the last import had {}",
            copy.applied().len(),
            restores.imported.applied().len()
        );
    }
}
