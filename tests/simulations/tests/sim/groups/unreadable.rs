//! States that their own program cannot write or read back.

use mosaik::{
    Network,
    collections::{Cell, Map, PriorityQueue, Set},
};
use mosaik_tests::{Fleet, simulate, until, within};
use serde::{Deserialize, Serialize};

const REFUSED: u64 = 100;
const PANICS_IN_DESERIALIZE: u64 = 101;
const PANICS_IN_SERIALIZE: u64 = 102;
const PANICS_IN_CLONE: u64 = 103;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
struct Quantity(u64);

impl TryFrom<u64> for Quantity {
    type Error = &'static str;

    fn try_from(n: u64) -> Result<Self, Self::Error> {
        assert!(n != PANICS_IN_DESERIALIZE, "no reading");
        (n != REFUSED).then_some(Self(n)).ok_or("refused")
    }
}

impl From<Quantity> for u64 {
    fn from(Quantity(n): Quantity) -> Self {
        assert!(n != PANICS_IN_SERIALIZE, "no writing");
        n
    }
}

impl Clone for Quantity {
    fn clone(&self) -> Self {
        assert!(self.0 != PANICS_IN_CLONE, "no cloning");
        Self(self.0)
    }
}

#[mosaik::group(name = "unreadable orders", founders = 1, durable = required)]
#[derive(Default)]
struct Orders {
    open: Quantity,
}

#[mosaik::group]
impl Orders {
    #[command]
    fn set(&mut self, open: u64, padding: String) -> u64 {
        drop(padding);
        std::mem::replace(&mut self.open.0, open)
    }

    #[command]
    fn split(&mut self, parts: u64) {
        self.open.0 /= parts;
    }

    #[query]
    fn open(&self) -> u64 {
        self.open.0
    }

    /// Puts a trailer behind the encoded state.
    #[timer]
    fn expire(&mut self) {
        self.open.0 = 0;
    }
}

async fn orders(fleet: &Fleet, node: Network) -> OrdersGroup {
    let joined = fleet.hosts[0].run(async move { Orders::join(&node) });
    joined.await.unwrap()
}

/// Exports a group, and expects either success or an error with the given words.
async fn check_export(fleet: &Fleet, name: &'static str, expected: Option<&str>) {
    let node = fleet.nodes[0].clone();
    let export = async move {
        let exporting = node.groups().export(name, Some(node.local().id()), None);
        exporting.await?.collect().await.map(drop)
    };
    match (within(fleet.hosts[0].run(export)).await.unwrap(), expected) {
        (Ok(()), None) => {}
        (Err(error), Some(words)) if error.to_string().contains(words) => {}
        other => panic!("{other:?}"),
    }
}

#[test]
#[ignore = "long"]
fn unreadable_state_keeps_its_log() {
    for (value, words) in [
        (REFUSED, "cannot be read back"),
        (PANICS_IN_CLONE, "no cloning"),
    ] {
        simulate(1, 1, async |fleet| {
            let group = orders(&fleet, fleet.nodes[0].clone()).await;
            // A snapshot is due after 64 MiB.
            for _ in 0..66 {
                within(group.set(value, "x".repeat(1 << 20))).await.unwrap();
            }
            until(|| format!("{:?}", fleet.nodes[0].health()).contains(words)).await;
            within(group.split(0)).await.unwrap_err();
            // The leader runs each command on a clone first, and the panic has spoiled its last one.
            let check = async |group: OrdersGroup, node: &Network, next| {
                assert_eq!(within(group.open()).await.unwrap(), value);
                let set = within(group.set(next, String::new())).await;
                if value == PANICS_IN_CLONE {
                    set.unwrap_err();
                    until(|| node.health().to_string().contains("cannot clone the state")).await;
                } else {
                    assert_eq!(set.unwrap(), value);
                }
            };
            check(group, &fleet.nodes[0], value).await;
            let node = fleet.restart(0).await;
            check(orders(&fleet, node.clone()).await, &node, 1).await;
        });
    }
}

#[test]
fn export_of_unreadable_state_fails() {
    simulate(1, 1, async |fleet| {
        let group = orders(&fleet, fleet.nodes[0].clone()).await;
        for (value, expected) in [
            (
                REFUSED,
                Some("Orders` holds a value that its `Deserialize` refuses"),
            ),
            (PANICS_IN_DESERIALIZE, Some("no reading")),
            (PANICS_IN_SERIALIZE, Some("no writing")),
            (PANICS_IN_CLONE, Some("no cloning")),
            (1, None),
        ] {
            within(group.set(value, String::new())).await.unwrap();
            check_export(&fleet, "unreadable orders", expected).await;
        }
    });
}

thread_local! {
    /// Makes `Deserialize` change its mind about the stored vouchers, as a check of a date does.
    static CHECK: std::cell::Cell<fn(u64) -> Option<u64>> = const { std::cell::Cell::new(Some) };
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
struct Voucher(u64);

impl TryFrom<u64> for Voucher {
    type Error = &'static str;

    fn try_from(n: u64) -> Result<Self, Self::Error> {
        CHECK.get()(n).map(Self).ok_or("expired")
    }
}

impl From<Voucher> for u64 {
    fn from(voucher: Voucher) -> Self {
        voucher.0
    }
}

#[mosaik::replicated(name = "vouchers", founders = 1)]
struct Vouchers {
    scans: Map<u64, String>,
    map: Map<Voucher, Voucher>,
    set: Set<Voucher>,
    list: mosaik::collections::Vec<Voucher>,
    queue: PriorityQueue<u64, Voucher, Voucher>,
    cell: Cell<Voucher>,
}

#[test]
#[ignore = "long"]
fn export_of_store_names_the_unreadable_item() {
    simulate(1, 1, async |fleet| {
        let node = fleet.nodes[0].clone();
        let store = fleet.hosts[0].run(async move { Vouchers::writer(&node) });
        let store = store.await.unwrap();
        for n in 0..2 {
            store
                .map
                .insert(Voucher(10 + n), Voucher(20 + n))
                .await
                .unwrap();
            store.set.insert(Voucher(30 + n)).await.unwrap();
            store.list.push_back(Voucher(40 + n)).await.unwrap();
            store
                .queue
                .insert(n, Voucher(50 + n), Voucher(60 + n))
                .await
                .unwrap();
        }
        store.cell.set(Voucher(70)).await.unwrap();
        let check = async |check, expected| {
            CHECK.set(check);
            check_export(&fleet, "vouchers", expected).await;
            CHECK.set(Some);
        };
        check(|n| (n != 21).then_some(n), Some("`map`: item 1")).await;
        check(|n| (n != 30).then_some(n), Some("`set`: item 0")).await;
        check(|n| (n != 41).then_some(n), Some("`list`: item 1")).await;
        check(|n| (n != 60).then_some(n), Some("`queue`: item 0")).await;
        check(|n| Some(n.min(10)), Some("`map`: item 1: a key changes")).await;
        check(|n| Some(n.min(30)), Some("`set`: item 1: a key changes")).await;
        check(|n| Some(n.min(50)), Some("`queue`: item 1: a key changes")).await;
        // A store of this size is read in several parts.
        for n in 0..10 {
            store.scans.insert(n, "x".repeat(1 << 20)).await.unwrap();
        }
        check(|n| (n != 70).then_some(n), Some("`cell`")).await;
        check(Some, None).await;
    });
}
