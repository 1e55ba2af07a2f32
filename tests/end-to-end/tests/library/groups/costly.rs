//! States that take long to clone or to encode. A sleep stands for that work, which a simulation cannot time.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use mosaik::{Network, insight::Code};
use mosaik_tests::{loopback, node, unique, until, within};
use serde::{Deserialize, Serialize, Serializer};
use tokio::runtime::Runtime;

static CLONES: AtomicU32 = AtomicU32::new(0);
static SLOW_ENCODINGS: AtomicU32 = AtomicU32::new(0);
static IS_ENCODING_SLOW: AtomicBool = AtomicBool::new(false);

#[derive(Default, Serialize, Deserialize)]
struct Rows(#[serde(serialize_with = "encode")] u64);

/// The numbers of rows with which a clone or an encoding is slow.
const SLOW_TO_CLONE: u64 = 987_654_321;
const SLOW_TO_ENCODE: u64 = 987_654_323;

impl Clone for Rows {
    fn clone(&self) -> Self {
        if self.0 == SLOW_TO_CLONE {
            CLONES.fetch_add(1, Relaxed);
            std::thread::sleep(Duration::from_millis(600));
        }
        Self(self.0)
    }
}

fn encode<S: Serializer>(rows: &u64, output: S) -> Result<S::Ok, S::Error> {
    if *rows == SLOW_TO_ENCODE && IS_ENCODING_SLOW.load(Relaxed) {
        SLOW_ENCODINGS.fetch_add(1, Relaxed);
        std::thread::sleep(Duration::from_secs(2));
    }
    rows.serialize(output)
}

#[mosaik::group(name = "costly table", voters = 1)]
#[derive(Default)]
struct Table {
    rows: Rows,
}

#[mosaik::group]
impl Table {
    #[command]
    fn resize(&mut self, rows: u64) {
        self.rows.0 = rows;
    }
}

async fn take_snapshot(network: &Network) {
    let compacted = within(network.groups().compact("costly table", None)).await;
    assert!(
        compacted.as_ref().is_ok_and(|it| it.is_complete()),
        "{compacted:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn slow_clone_is_rare_and_reported() {
    let network = node(&unique("slow clone"), &[]).await;
    let table = Table::join(&network);
    for _ in 0..8 {
        within(table.resize(SLOW_TO_CLONE)).await.unwrap();
        // Each gap begins a comparison of a small state.
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert!(CLONES.load(Relaxed) <= 1, "{CLONES:?}");
    for _ in 0..2 {
        within(table.resize(SLOW_TO_CLONE)).await.unwrap();
        within(network.groups().verify("costly table", None))
            .await
            .unwrap();
    }
    until(|| {
        network
            .health()
            .problems
            .iter()
            .any(|it| it.code == Code::CloneSlow)
    })
    .await;
}

#[test]
#[ignore = "long"]
fn compaction_after_crash_waits_for_digest_of_replay() {
    let name = unique("slow digest");
    let dir = tempfile::tempdir().unwrap();
    let start = async || {
        let builder = loopback(&name).data_dir(dir.path());
        let network = within(builder.build()).await.unwrap();
        let table = Table::join(&network);
        within(table.when().online()).await;
        (network, table)
    };
    // The runtime ends before the node does. An orderly stop would take a snapshot, and leave nothing to replay.
    let crashed = Runtime::new().unwrap().block_on(async {
        let (network, table) = start().await;
        // The member stores the first digest before it makes the second. Its next replay must repeat that digest.
        for _ in 0..2 {
            within(table.resize(SLOW_TO_ENCODE)).await.unwrap();
            let verified = within(network.groups().verify("costly table", None)).await;
            assert!(verified.unwrap().is_equal());
        }
        (network, table)
    });
    drop(crashed);

    IS_ENCODING_SLOW.store(true, Relaxed);
    Runtime::new().unwrap().block_on(async {
        let (network, _table) = start().await;
        until(|| SLOW_ENCODINGS.load(Relaxed) > 0).await;
        take_snapshot(&network).await;
    });
}
