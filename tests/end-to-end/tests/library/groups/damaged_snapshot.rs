//! A snapshot that is damaged while its member runs, and the export of a stopped member.

use std::{path::Path, time::Duration};

use mosaik::{
    Network,
    collections::Map,
    groups::{Ctx, StateMachine},
};
use mosaik_tests::{loopback, unique, within};
use serde::{Deserialize, Serialize};

/// The node has no time for a last snapshot, so its next start replays the log.
async fn open(name: &str, dir: &Path) -> Network {
    within(
        loopback(name)
            .data_dir(dir)
            .task_grace(Duration::ZERO)
            .build(),
    )
    .await
    .unwrap()
}

/// Waits for a snapshot file, and changes one of its bytes.
async fn damage(dir: &Path) {
    let path = loop {
        let files = std::fs::read_dir(dir.join("groups/snapshots")).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        match paths.find(|path| path.extension().is_some_and(|end| end == "snapshot")) {
            Some(path) => break path,
            None => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[0] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    id: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct New {
    id: u8,
    memo: Option<u8>,
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_snapshot_is_written_again_before_shutdown() {
    let (name, dir) = (unique("rotten"), tempfile::tempdir().unwrap());
    let network = open(&name, dir.path()).await;
    let map = Map::<u8, Old>::writer(&network, "map");
    within(map.insert(1, Old { id: 1 })).await.unwrap();
    within(network.shutdown()).await;

    // A switch of the schema causes a snapshot.
    let network = open(&name, dir.path()).await;
    let map = Map::<u8, New>::builder(&network, "map");
    let map = map.upgrade_after(Duration::ZERO).writer();
    within(damage(dir.path())).await;
    within(map.insert(2, New { id: 2, memo: None }))
        .await
        .unwrap();
    within(map.insert(3, New { id: 3, memo: None }))
        .await
        .unwrap();
    within(network.shutdown()).await;

    let network = open(&name, dir.path()).await;
    let map = Map::<u8, New>::writer(&network, "map");
    within(map.refresh()).await.unwrap();
    assert_eq!(map.get(&1), Some(New { id: 1, memo: None }));
}

/// A command that cannot be decoded if it exceeds `MAX`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
struct Amount<const MAX: u64>(u64);

impl<const MAX: u64> TryFrom<u64> for Amount<MAX> {
    type Error = &'static str;

    fn try_from(amount: u64) -> Result<Self, Self::Error> {
        (amount <= MAX).then_some(Self(amount)).ok_or("too large")
    }
}

impl<const MAX: u64> From<Amount<MAX>> for u64 {
    fn from(amount: Amount<MAX>) -> Self {
        amount.0
    }
}

/// A sum whose versions accept different commands.
#[derive(Debug, Default)]
struct Sum<const MAX: u64>(u64);

impl<const MAX: u64> StateMachine for Sum<MAX> {
    type Command = Amount<MAX>;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, _: &Ctx, amount: Amount<MAX>) {
        self.0 += amount.0;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(sum: u64) -> Self {
        Self(sum)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_member_is_exported_up_to_the_failed_entry() {
    let (name, dir) = (unique("stopped"), tempfile::tempdir().unwrap());
    let network = open(&name, dir.path()).await;
    let sum = network.groups().join::<Sum<9000>>("sum");
    for amount in [3, 4, 5000, 1] {
        within(sum.execute(Amount(amount))).await.unwrap();
    }
    within(network.shutdown()).await;

    let network = open(&name, dir.path()).await;
    let sum = network.groups().join::<Sum<1000>>("sum");
    let error = within(sum.query(())).await.unwrap_err().to_string();
    assert!(error.contains("does not know"), "{error}");
    let operator = loopback(&name).bootstrap([network.local().addr()]);
    let operator = within(operator.build()).await.unwrap();
    for asking in [&network, &operator] {
        let exported = async {
            // The operator must first find the node.
            loop {
                match asking
                    .groups()
                    .export("sum", Some(network.local().id()), None)
                    .await
                {
                    Ok(exporting) => break exporting.collect().await.unwrap(),
                    Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        };
        assert_eq!(within(exported).await.decode::<u64>().unwrap(), 7);
    }
}
