//! The cost of discovery by network size, simulated with the production state machines.
//!
//! Each node runs the gossip protocol, in virtual time. Nodes announce signed entries at the rate of their refreshes. The
//! catalogs of all nodes would not fit into memory, so exchanges are measured between two catalogs of the full size.
//! Headers, keep-alives and failure detection are not counted.

mod overlay;
mod plot;

use std::{path::Path, sync::Arc, time::Duration};

use mosaik_base::{
    id::{PeerAddr, SecretKey},
    rt,
};

use self::{overlay::Overlay, plot::Panel};
use crate::discovery::{
    announcement::{Announcement, refresh_interval},
    driver::SYNC_INTERVAL,
    proto::{
        entry::{Body, Record, tests::NETWORK},
        sync::tests::{Sent, exchange, holding},
    },
};

/// Announcements that form the broadcast tree before the measurement.
const WARM_UP: usize = 4;
/// Announcements that are measured.
const MEASURED: usize = 10;

/// The measurements for one network size.
#[derive(Clone, Copy, Debug)]
struct Cost {
    /// Bytes that a node sends in a second, for gossip and exchanges.
    bytes: f64,
    /// Messages that a node sends in a second.
    messages: f64,
    /// The median time until an announcement has reached every node.
    convergence: Duration,
    /// Bytes of an exchange, both ways, between catalogs that differ in one entry.
    one_difference: usize,
}

/// The entry of node `n` after `update` refreshes.
fn entry(n: usize, update: u64) -> Arc<Record> {
    let key = SecretKey::from_bytes(*blake3::hash(&n.to_le_bytes()).as_bytes());
    let addr = PeerAddr::new(key.peer()).with_ip(([10, 0, 0, 1], 40_000).into());
    let mut body = Body::new(NETWORK, addr, u64::MAX, 1_800_000_000_000);
    body.version.update = update;
    Arc::new(Record::sign(body, &key).unwrap())
}

/// Bytes and messages of an exchange, both ways, in which one side has `newer` refreshed entries.
fn exchange_cost(entries: &[Arc<Record>], newer: usize) -> (usize, usize) {
    let refreshed = (0..newer).map(|n| entry(n, 1));
    let ahead = holding(refreshed.chain(entries[newer..].iter().cloned()));
    let sent = exchange(&holding(entries.iter().cloned()), &ahead);
    let messages = sent.iter().map(|sent| sent.0.len());
    (sent.iter().map(Sent::bytes).sum(), messages.sum())
}

async fn simulate(size: usize) -> Cost {
    let entries: Vec<_> = (0..size).map(|n| entry(n, 0)).collect();
    let addrs = entries.iter().map(|entry| entry.body().addr.clone());
    let mut overlay = Overlay::form(addrs.collect()).await;
    let refresh = refresh_interval(size - 1);
    let gap = refresh.div_f64(size as f64);
    let draw = |_| {
        let entry = &entries[rt::random_u64() as usize % size];
        let announcement = Announcement::of(entry, rt::random_u64());
        (entry.peer(), announcement.encode().unwrap())
    };
    for n in 0..WARM_UP {
        overlay.spread(vec![draw(n)], gap).await;
    }
    let mut spread = overlay.spread((0..MEASURED).map(draw).collect(), gap).await;
    spread.times.sort();
    let convergence = spread.times[MEASURED / 2];
    // Two catalogs differ at most in the announcements that are in flight.
    let in_flight = convergence.div_duration_f64(gap).ceil() as usize;
    let (bytes, messages) = exchange_cost(&entries, in_flight);
    // Each node causes one announcement in each refresh interval, and one exchange in each sync interval.
    let rate = |gossip: usize, exchange: usize| {
        gossip as f64 / MEASURED as f64 / refresh.as_secs_f64()
            + exchange as f64 / SYNC_INTERVAL.as_secs_f64()
    };
    Cost {
        bytes: rate(spread.bytes, bytes),
        messages: rate(spread.messages, messages),
        convergence,
        one_difference: exchange_cost(&entries, 1).0,
    }
}

fn cost(size: usize) -> Cost {
    rt::simulated(1, |_| simulate(size))
}

#[test]
fn exchange_bytes_follow_the_difference() {
    let entries: Vec<_> = (0..2000).map(|n| entry(n, 0)).collect();
    for size in [200, 2000] {
        for newer in [0, 1, 10, 100] {
            let (bytes, _) = exchange_cost(&entries[..size], newer);
            assert!(
                bytes <= 32 + 1500 * newer,
                "{newer} of {size}: {bytes} bytes"
            );
        }
    }
}

#[test]
fn gossip_of_hundred_nodes_is_fast_and_small() {
    let cost = cost(100);
    // Headers, acknowledgements and keep-alives are not counted here.
    assert!(cost.bytes < 800.0, "{cost:?}");
    assert!(cost.convergence < Duration::from_millis(500), "{cost:?}");
}

#[test]
#[ignore = "a measurement: it writes the plot of the book"]
fn measurement_of_growth() {
    let sizes = [10, 100, 1000, 10_000];
    let costs = sizes.map(cost);
    let panel = |title, figure: fn(&Cost) -> f64| Panel {
        title,
        values: costs.iter().map(figure).collect(),
    };
    let panels = [
        panel("bytes a node a second", |cost| cost.bytes),
        panel("messages a node a second", |cost| cost.messages),
        panel("milliseconds until a change has reached all", |cost| {
            cost.convergence.as_secs_f64() * 1000.0
        }),
        panel("bytes of an exchange with one difference", |cost| {
            cost.one_difference as f64
        }),
    ];
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../book/src/growth.svg");
    std::fs::write(path, plot::svg(&sizes, &panels)).unwrap();
}
