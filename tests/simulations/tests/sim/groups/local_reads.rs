//! Local reads while a replica rebuilds its state.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use mosaik::{Ctx, Network};
use mosaik_tests::{Fleet, simulate, until, within};

#[mosaik::group(name = "purse", founders = 3, durable = required)]
#[derive(Default)]
struct Purse {
    cents: u64,
}

#[mosaik::group]
impl Purse {
    #[command]
    fn deposit(&mut self) {
        self.cents += 1;
    }

    /// A panic leaves the purse empty.
    #[command]
    fn split(&mut self, parts: u64) {
        self.cents = std::mem::take(&mut self.cents) / parts;
    }

    /// No replica can reproduce the leader's result, so each undoes the entry.
    #[command]
    fn gamble(&mut self) -> u64 {
        super::differences::roll()
    }

    #[command]
    fn deposit_and_split_later(&mut self, ctx: &Ctx) {
        self.deposit();
        Self::timers(ctx).due(0).after(Duration::from_millis(1));
    }

    #[timer]
    fn due(&mut self, parts: u64) {
        self.split(parts);
    }

    #[query]
    fn cents(&self) -> u64 {
        self.cents
    }
}

async fn join(fleet: &Fleet) -> Vec<PurseGroup> {
    let mut purses = Vec::new();
    for (host, node) in fleet.hosts.iter().zip(fleet.nodes.clone()) {
        purses.push(host.run(async move { Purse::join(&node) }).await.unwrap());
    }
    purses
}

/// Checks that no online member's sum falls during `event`, and that no member answers from `Default`.
fn check(event: impl AsyncFn(&Fleet, &[PurseGroup])) {
    simulate(1, 3, async |fleet| {
        let purses = join(&fleet).await;
        // The replay of this many entries exceeds the budget of one poll.
        for _ in 0..150 {
            within(purses[0].deposit()).await.unwrap();
        }
        let has_all = |purse: &PurseGroup| purse.is_loaded() && purse.local().cents() == 150;
        until(|| purses.iter().all(has_all)).await;
        let reading = async {
            let mut seen = [150; 3];
            loop {
                for _ in 0..20 {
                    for (purse, seen) in purses.iter().zip(&mut seen) {
                        let cents = purse.local().cents();
                        let least = if purse.is_online() { *seen } else { 1 };
                        assert!(cents >= least, "{cents} after {seen}");
                        *seen = cents.max(*seen);
                    }
                    tokio::task::yield_now().await;
                }
                fleet.world.sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            biased;
            () = reading => {}
            () = within(event(&fleet, &purses)) => {}
        }
    });
}

#[test]
#[ignore = "long"]
fn local_read_during_undo_misses_nothing() {
    check(async |fleet, purses| {
        purses[0].split(0).await.unwrap_err();
        purses[0].deposit_and_split_later().await.unwrap();
        let has_panicked = |it: &Network| format!("{:?}", it.health()).contains("`due`");
        until(|| fleet.nodes.iter().all(has_panicked)).await;
    });
}

#[test]
#[ignore = "long"]
fn local_read_during_repair_misses_nothing() {
    check(async |fleet, purses| {
        let groups = fleet.nodes[0].groups().clone();
        let from = fleet.hosts[0].peer();
        let repair = fleet.hosts[0].run(async move { groups.repair("purse", from, None).await });
        let depositing = async {
            loop {
                purses[0].deposit().await.unwrap();
            }
        };
        tokio::select! {
            biased;
            repaired = repair => assert_eq!(repaired.unwrap().unwrap().len(), 2),
            () = depositing => {}
        }
        // This undo starts from the snapshot of the repair.
        purses[1].split(0).await.unwrap_err();
    });
}

#[test]
#[ignore = "long"]
fn local_read_while_storage_reopens_misses_nothing() {
    check(async |fleet, purses| {
        let at = purses.iter().position(|it| !it.is_leader()).unwrap();
        let disk = fleet.hosts[at].disk();
        disk.fail_syncs(Some(io::ErrorKind::Other));
        purses[(at + 1) % 3].deposit().await.unwrap();
        until(|| !purses[at].is_online()).await;
        disk.repair();
        purses[at].when().online().await;
    });
}

#[test]
fn undo_without_snapshot_is_offline() {
    simulate(1, 3, async |fleet| {
        let purses = join(&fleet).await;
        within(purses[0].deposit()).await.unwrap();
        until(|| purses.iter().all(|it| it.is_online())).await;
        // The repair leaves a snapshot on each member.
        let groups = fleet.nodes[0].groups().clone();
        let from = fleet.hosts[0].peer();
        let repair = fleet.hosts[0].run(async move { groups.repair("purse", from, None).await });
        within(repair).await.unwrap().unwrap();
        within(purses[0].deposit()).await.unwrap();
        let is_whole = |it: &PurseGroup| it.is_online() && it.local().cents() == 2;
        until(|| purses.iter().all(is_whole)).await;
        let at = purses.iter().position(|it| !it.is_leader()).unwrap();
        let disk = fleet.hosts[at].disk();
        disk.fail_reads(Some(io::ErrorKind::OutOfMemory));
        within(purses[(at + 1) % 3].gamble()).await.unwrap();
        until(|| !is_whole(&purses[at])).await;
        assert!(!purses[at].is_online());
        let health = || format!("{:?}", fleet.nodes[at].health());
        until(|| health().contains("cannot read its snapshot")).await;
        disk.repair();
        until(|| is_whole(&purses[at])).await;
        let explained = purses[at].explain().to_string();
        assert!(!explained.contains("rebuilt"), "{explained}");
    });
}

#[mosaik::group(name = "purse", founders = 3, durable = required, previous = Purse)]
#[derive(Default)]
struct Euros {
    euros: u64,
}

impl From<Purse> for Euros {
    fn from(purse: Purse) -> Self {
        assert!(purse.cents.is_multiple_of(100), "odd cents");
        Self {
            euros: purse.cents / 100,
        }
    }
}

#[mosaik::group]
impl Euros {
    #[command]
    fn empty(&mut self) {
        self.euros = 0;
    }

    #[query]
    fn euros(&self) -> u64 {
        self.euros
    }
}

#[test]
fn state_that_cannot_be_converted_does_not_read_as_empty() {
    simulate(1, 4, async |mut fleet| {
        let node = fleet.nodes.pop().unwrap();
        let purses = join(&fleet).await;
        within(purses[0].deposit()).await.unwrap();
        let joined = fleet.hosts[3].run(async move { (Euros::join(&node), node) });
        let (newcomer, _node) = joined.await.unwrap();
        until(|| newcomer.is_online()).await;
        let read = catch_unwind(AssertUnwindSafe(|| newcomer.local().euros()));
        let text = read.unwrap_err().downcast::<String>().unwrap();
        assert!(text.contains("odd cents"), "{text}");
    });
}
