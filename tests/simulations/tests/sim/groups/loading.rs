//! Local reads between the start of a node and the loading of its files.

use std::time::Duration;

use mosaik::{
    Network,
    collections::{Cell, CellWriter},
};
use mosaik_tests::{Fleet, machines::Counter, simulate, within};
use tokio::sync::watch;

struct Risk {
    halted: CellWriter<bool>,
}

#[mosaik::service(name = "loading risk")]
impl Risk {
    #[call]
    fn is_halted(&self) -> Option<bool> {
        self.halted.get()
    }
}

struct Echo;

#[mosaik::service(name = "loading echo")]
impl Echo {
    #[call]
    fn echo(&self, value: u32) -> u32 {
        value
    }
}

fn kill_switch(node: &Network) -> CellWriter<bool> {
    Cell::builder(node, "kill switch").founders(3).writer()
}

/// Sets the switch, and stops all nodes. Starts one of them again, on a slow disk and without a quorum.
async fn restart_alone(fleet: &Fleet) -> Network {
    let switches: Vec<_> = fleet.nodes.iter().map(kill_switch).collect();
    within(switches[0].set(true)).await.unwrap();
    for node in &fleet.nodes {
        node.shutdown().await;
    }
    let node = fleet.restart(0).await;
    fleet.hosts[0].disk().stall(Duration::from_secs(3));
    node
}

#[test]
fn service_after_restart_reads_stored_state() {
    simulate(1, 3, async |fleet| {
        let node = restart_alone(&fleet).await;
        let halted = kill_switch(&node);
        let _serving = Risk { halted }.serve(&node);
        assert_eq!(Risk::client(&node).is_halted().await.unwrap(), Some(true));
    });
}

#[test]
fn unreadable_store_holds_service_until_reopened() {
    simulate(1, 3, async |fleet| {
        let node = restart_alone(&fleet).await;
        let unfit = Cell::<String>::builder(&node, "kill switch");
        within(unfit.founders(3).writer().when().closed()).await;
        let _serving = Echo.serve(&node);
        let client = Echo::client(&node);
        assert!(client.echo(1).await.is_err());

        let _halted = kill_switch(&node);
        assert_eq!(client.echo(2).await.unwrap(), 2);
    });
}

#[test]
fn leader_task_of_another_group_reads_stored_state() {
    simulate(1, 3, async |fleet| {
        let node = restart_alone(&fleet).await;
        fleet.hosts[0].disk().stall(Duration::from_secs(20));
        let other = node
            .groups()
            .builder::<Counter>("other")
            .durable(mosaik::groups::Durability::Volatile)
            .join();
        let halted = kill_switch(&node);
        let (report, mut seen) = watch::channel(None);
        let _task = other.lead(move |_| {
            report.send_replace(halted.get());
            std::future::pending::<anyhow::Result<()>>()
        });
        within(seen.changed()).await.unwrap();
        assert_eq!(*seen.borrow(), Some(true));
    });
}

#[test]
fn loaded_waits_for_files_but_not_for_peers() {
    simulate(1, 3, async |fleet| {
        let node = restart_alone(&fleet).await;
        let halted = kill_switch(&node);
        assert!(!halted.when().loaded().holds());
        within(halted.when().loaded()).await;
        assert_eq!(halted.get(), Some(true));
        assert!(halted.when().offline().holds());
    });
}

#[test]
fn loaded_without_files_waits_for_a_copy() {
    simulate(1, 4, async |fleet| {
        let switches: Vec<_> = fleet.nodes[..3].iter().map(kill_switch).collect();
        within(switches[0].set(true)).await.unwrap();
        let fresh = kill_switch(&fleet.nodes[3]);
        within(fresh.when().loaded()).await;
        assert_eq!(fresh.get(), Some(true));
    });
}

#[test]
fn ignored_store_delays_no_service() {
    simulate(1, 3, async |fleet| {
        let node = restart_alone(&fleet).await;
        let halted = kill_switch(&node);
        let loaded = halted.when().loaded();
        node.readiness().ignore_group("kill switch");
        let _serving = Risk { halted }.serve(&node);
        Risk::client(&node).is_halted().await.unwrap();
        assert!(!loaded.holds());
    });
}

#[test]
fn leader_that_cannot_load_passes_its_task_on() {
    simulate(1, 3, async |fleet| {
        let join = |node: &Network| {
            let options = node.groups().builder::<Counter>("other").founders(3);
            options.durable(mosaik::groups::Durability::Volatile).join()
        };
        let members: Vec<_> = fleet.nodes.iter().map(join).collect();
        for member in &members {
            within(member.when().online()).await;
        }
        let stuck = members
            .iter()
            .position(|member| member.is_leader())
            .unwrap();
        fleet.hosts[stuck].disk().stall(Duration::from_secs(100));
        let _halted = kill_switch(&fleet.nodes[stuck]);

        let (report, mut runner) = watch::channel(stuck);
        for (at, member) in members.iter().enumerate() {
            let report = report.clone();
            let task = member.lead(move |_| {
                report.send_replace(at);
                std::future::pending::<anyhow::Result<()>>()
            });
            task.detach();
        }
        within(runner.changed()).await.unwrap();
        assert_ne!(*runner.borrow(), stuck);
    });
}
