//! Tests of single driver inputs, without the event loop.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::{NetworkId, PeerAddr, SecretKey},
    rt::{self, Tasks, watch},
};
use tokio::sync::{broadcast, mpsc};

use super::Driver;
use crate::{
    discovery::{
        SyncError,
        event::EVENT_BACKLOG,
        local_entry::LocalEntry,
        outbound::Target,
        proto::entry::{Body, Record},
        shared::{DiscoveryInner, INPUT_BACKLOG, Input, empty_snapshot},
        snapshot::Rtts,
    },
    transport::{
        Alpn, CarrierConfig, CloseCode, Config as EndpointConfig, ConnectError, Endpoint, Identity,
        Pool, SHORT_BREAK, memory::Fabric,
    },
};

const NETWORK: [u8; 32] = [7; 32];

/// Returns a driver that is not running, and the receiver of its inputs.
async fn driver() -> (Driver, mpsc::Receiver<Input>) {
    let identity = Identity::new(SecretKey::generate(), NetworkId::from("n"), None);
    let identity = Arc::new(identity);
    let endpoint = Endpoint::bind(EndpointConfig {
        identity: identity.clone(),
        carrier: CarrierConfig::memory(Fabric::default()),
    });
    let endpoint = endpoint.await.unwrap();
    let tasks = Tasks::new(tracing::Span::none());
    let (pool, _connections) = Pool::new(endpoint.clone(), Alpn::Discovery, tasks.clone());
    let addr = endpoint.addr().borrow().clone();
    let own = LocalEntry::new(identity, NETWORK, addr, |_| {}).unwrap();
    let (inputs, received) = mpsc::channel(INPUT_BACKLOG);
    let rtts = Rtts::default();
    let (snapshot_sender, snapshots) = watch::channel(empty_snapshot(&rtts));
    let (events, _) = broadcast::channel(EVENT_BACKLOG);
    let weak = events.downgrade();
    let shared = DiscoveryInner::new(
        endpoint, pool, tasks, NETWORK, own, inputs, snapshots, weak, rtts,
    );
    let driver = Driver::new(Arc::new(shared), snapshot_sender, events);
    (driver, received)
}

/// Adds a peer with this incarnation and port to the catalog, and returns its address.
fn known(driver: &mut Driver, key: &SecretKey, boot: u64, port: u16) -> PeerAddr {
    let addr = PeerAddr::new(key.peer()).with_ip(([127, 0, 0, 1], port).into());
    let body = Body::new(NETWORK, addr.clone(), boot, boot);
    let record = Arc::new(Record::sign(body, key).unwrap());
    driver.merge(vec![(record, Duration::ZERO)], None);
    addr
}

fn unreached(target: Target) -> Input {
    Input::Synced {
        target,
        due: true,
        result: Err(SyncError::Dial(ConnectError::TimedOut.into())),
    }
}

#[tokio::test]
async fn failed_dial_suspects_only_dialed_incarnation() {
    let (mut driver, _inputs) = driver().await;
    let key = SecretKey::generate();
    let peer = key.peer();
    known(&mut driver, &key, 1, 1);
    let dialed = driver.cx.target(&peer).unwrap();
    assert_eq!(dialed.boot, Some(1));
    // The peer restarted, and its new entry arrived before the dial timed out.
    known(&mut driver, &key, 2, 2);
    driver.on_input(unreached(dialed));
    assert!(!driver.detector.suspects(&peer));
    // A caller dials the peer at a wrong address.
    let addr = PeerAddr::new(peer).with_ip(([127, 0, 0, 1], 3).into());
    let boot = driver.cx.boot_at(&addr);
    driver.on_input(unreached(Target { addr, boot }));
    assert!(!driver.detector.suspects(&peer));
    let dialed = driver.cx.target(&peer).unwrap();
    driver.on_input(unreached(dialed));
    assert!(driver.detector.suspects(&peer));
}

#[tokio::test]
async fn incoming_exchange_does_not_end_outgoing_one() {
    let (mut driver, _inputs) = driver().await;
    let peer = known(&mut driver, &SecretKey::generate(), 1, 1).peer;
    driver.exchanges.sync_soon(&driver.cx, peer);
    driver.on_input(Input::Answered(peer, Ok(())));
    assert!(driver.exchanges.syncing().contains(&peer));
    let addr = PeerAddr::new(peer);
    let ended = |due| Input::Synced {
        target: Target {
            addr: addr.clone(),
            boot: None,
        },
        due,
        result: Ok(()),
    };
    driver.on_input(ended(false));
    assert!(driver.exchanges.syncing().contains(&peer));
    driver.on_input(ended(true));
    assert!(!driver.exchanges.syncing().contains(&peer));
}

#[tokio::test]
async fn peer_that_shuts_down_is_not_dialed() {
    let (mut driver, _inputs) = driver().await;
    let ends = [
        (CloseCode::ShuttingDown, false),
        (CloseCode::TimedOut, true),
    ];
    for (code, is_dialed) in ends {
        let key = SecretKey::generate();
        let peer = key.peer();
        known(&mut driver, &key, 1, 1);
        let out = driver.detector.explain_end(&driver.cx, peer, 1, code);
        driver.execute_liveness(out);
        assert!(driver.detector.suspects(&peer));
        assert_eq!(
            driver.cx.peers.is_asking(&peer, rt::now()),
            is_dialed,
            "{code}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lost_peer_is_redialed_during_short_break() {
    let (mut driver, mut inputs) = driver().await;
    let key = SecretKey::generate();
    let peer = key.peer();
    known(&mut driver, &key, 1, 1);
    let out = driver.detector.lost(&driver.cx, peer, 1, false);
    driver.execute_liveness(out);
    let probed = inputs.recv().await.unwrap();
    assert!(matches!(probed, Input::Probed(_, false)));
    driver.on_input(probed);
    assert!(driver.lost.redialed().contains(&peer));
    let began = rt::now();
    let given_up = inputs.recv().await.unwrap();
    let took = rt::now() - began;
    assert!((SHORT_BREAK..SHORT_BREAK * 2).contains(&took), "{took:?}");
    driver.on_input(given_up);
    assert!(driver.lost.redialed().is_empty());
}

#[tokio::test]
async fn overdue_entry_from_exchange_joins_sender() {
    let (mut driver, _inputs) = driver().await;
    let sender = known(&mut driver, &SecretKey::generate(), 1, 1).peer;
    let key = SecretKey::generate();
    // A fresh unknown entry, an old known entry, and an old unknown entry.
    for (boot, age, joins) in [(1, 0, false), (1, 30, false), (2, 30, true)] {
        let body = Body::new(NETWORK, PeerAddr::new(key.peer()), boot, boot);
        let record = Arc::new(Record::sign(body, &key).unwrap());
        driver.merge(vec![(record, Duration::from_secs(age))], Some(sender));
        assert_eq!(driver.links.contains(&sender), joins, "{boot}, {age}");
    }
}
