//! A member whose installation of a snapshot outlasts the time after which a silent member is evicted.

use std::{cell::RefCell, time::Duration};

use mosaik::sim::Disk;
use mosaik_tests::{simulate, until, within};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::time::Instant;

/// Longer than a learner waits for a silent leader, and than the leader waits for that learner.
const INSTALLATION: Duration = Duration::from_secs(13);
/// The number of rows with which a decoding is slow. Schema checks decode other values.
const SLOW_TO_DECODE: u64 = 987_654_322;

thread_local! {
    /// The disk of the joining member. A decoding takes no virtual time, so it stalls the next step of the installation.
    static SLOW_DISK: RefCell<Option<Disk>> = const { RefCell::new(None) };
    /// The start of each slow decoding.
    static DECODINGS: RefCell<Vec<Instant>> = const { RefCell::new(Vec::new()) };
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Rows(#[serde(deserialize_with = "decode")] u64);

fn decode<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    let rows = u64::deserialize(input)?;
    if rows == SLOW_TO_DECODE
        && let Some(disk) = SLOW_DISK.with_borrow(Clone::clone)
    {
        DECODINGS.with_borrow_mut(|starts| starts.push(Instant::now()));
        disk.stall(INSTALLATION);
    }
    Ok(rows)
}

#[mosaik::group(name = "slow table", voters = 1, evict_after = "8s")]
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

#[test]
#[ignore = "long"]
fn slow_snapshot_is_installed_once() {
    simulate(2, 2, async |fleet| {
        let first = &fleet.nodes[0];
        let second = &fleet.nodes[1];
        let table = Table::join(first);
        within(table.resize(SLOW_TO_DECODE)).await.unwrap();
        within(table.when().online()).await;
        let compacted = within(first.groups().compact("slow table", None)).await;
        assert!(compacted.unwrap().is_complete());

        SLOW_DISK.set(Some(fleet.hosts[1].disk()));
        let member = Table::join(second);
        let is_installing = || second.health().to_string().contains("installs a snapshot");
        until(is_installing).await;
        fleet
            .world
            .sleep(INSTALLATION - Duration::from_secs(1))
            .await;
        assert!(is_installing(), "{}", second.health());
        within(member.when().online()).await;
        SLOW_DISK.set(None);

        // A node follows the log until the leader admits it, and may begin a decoding in that time too. An
        // installation that is given up begins again after `evict_after` at the earliest.
        match DECODINGS.take()[..] {
            [_] => {}
            [as_follower, as_member] if as_member - as_follower < Duration::from_secs(8) => {}
            ref starts => panic!("{starts:?}"),
        }
    });
}
