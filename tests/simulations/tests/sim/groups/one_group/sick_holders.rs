//! An empty writer meets a node that holds the group, but runs no replica.

use std::io::ErrorKind;

use mosaik::{Group, Network, groups::GroupBuilder};
use mosaik_tests::{
    Observed,
    machines::{Counter, Ledger},
};

use super::{Writers, secs, with_writers};

#[derive(Clone, Copy, Debug)]
enum Trouble {
    FullDisk,
    FailedDiskAtStart,
    OtherTypes,
    UnreadableSnapshot,
}

mod broken {
    use mosaik::{Ctx, groups::StateMachine};
    use serde::{Deserialize, Serialize};

    /// Has the schema of the sound counter.
    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(super) struct Counter {
        value: u64,
    }

    impl StateMachine for Counter {
        type Command = u64;
        type Output = u64;
        type Query = ();
        type Answer = u64;
        type Snapshot = Self;

        fn apply(&mut self, _: &Ctx, amount: u64) -> u64 {
            self.value += amount;
            self.value
        }

        fn query(&self, (): ()) -> u64 {
            self.value
        }

        fn snapshot(&self) -> Self {
            self.clone()
        }

        fn restore(_: Self) -> Self {
            panic!("this build reads no snapshot")
        }
    }
}

fn alone(group: GroupBuilder<Counter>) -> GroupBuilder<Counter> {
    group.founders(1)
}

impl Writers {
    /// Stops the first writer in order, and starts its node without the group.
    async fn reopen_first(&mut self) -> Network {
        self.network(0).shutdown().await;
        self.kill([0]).await;
        self.build(0, 0..2).await
    }

    /// Keeps the first writer's replica from running. Returns the handles that must stay alive.
    async fn trouble_first(&mut self, trouble: Trouble) -> Box<dyn std::any::Any> {
        let disk = self.hosts[0].disk();
        match trouble {
            Trouble::FullDisk => {
                disk.fail_writes(Some(ErrorKind::StorageFull));
                self.group(0).execute(0).await.unwrap_err();
                Box::new(())
            }
            Trouble::FailedDiskAtStart => {
                let network = self.reopen_first().await;
                disk.fail_writes(Some(ErrorKind::StorageFull));
                self.join(0, network);
                Box::new(())
            }
            Trouble::OtherTypes => {
                let network = self.reopen_first().await;
                let group: Group<Ledger> = network.groups().builder("g").founders(1).join();
                Box::new((network, group))
            }
            Trouble::UnreadableSnapshot => {
                let network = self.reopen_first().await;
                let group: Group<broken::Counter> =
                    network.groups().builder("g").founders(1).join();
                Box::new((network, group))
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn empty_writer_waits_for_a_sick_holder() {
    for trouble in [
        Trouble::FullDisk,
        Trouble::FailedDiskAtStart,
        Trouble::OtherTypes,
        Trouble::UnreadableSnapshot,
    ] {
        println!("{trouble:?}");
        with_writers(1, 2, async |writers: &mut Writers| {
            writers.options = alone;
            writers.found(1).await;
            writers.group(0).execute(5).await.unwrap();
            let _handles = writers.trouble_first(trouble).await;
            writers.start([1]).await;
            writers.stay_offline(&[1], 80).await;
            assert!(
                writers.says(1, "the group exists on"),
                "{}",
                writers.explain()
            );
            writers.kill([0]).await;
            writers.hosts[0].disk().repair();
            writers.stay_offline(&[1], 15).await;
            writers.start([0]).await;
            writers.online(30).await;
            writers.count_on(5).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn empty_writer_awaits_an_absent_holder_until_its_own_restart() {
    with_writers(1, 2, async |writers: &mut Writers| {
        writers.options = alone;
        writers.found(1).await;
        writers.group(0).execute(5).await.unwrap();
        writers.trouble_first(Trouble::FullDisk).await;
        writers.start([1]).await;
        let is_waiting = || writers.says(1, "mend that node");
        writers.until_within(secs(30), "a wait", is_waiting).await;
        writers.kill([0]).await;
        writers.stay_offline(&[1], 90).await;
        assert!(
            writers.says(1, "restart this node"),
            "{}",
            writers.explain()
        );
        writers.kill([1]).await;
        let network = writers.build(1, 1..2).await;
        writers.join(1, network);
        writers.online(30).await;
        writers.count_on(0).await;
    });
}

#[test]
fn sick_writer_without_values_stops_no_founding() {
    with_writers(1, 2, async |writers: &mut Writers| {
        writers.options = alone;
        let network = writers.build(0, 0..2).await;
        writers.hosts[0]
            .disk()
            .fail_writes(Some(ErrorKind::StorageFull));
        writers.join(0, network);
        writers.start([1]).await;
        let is_online = || writers.group(1).is_online();
        writers.until_within(secs(30), "online", is_online).await;
    });
}
