//! Tests with partitions, false suspicions and lying peers.

use super::*;
use crate::discovery::{
    frame::{Frame, FrameLink, MAX_FRAME},
    proto::{
        entry::{Body, Record, SignedEntry, Version},
        ranges::Summary,
        sync::Message,
    },
};

/// Far shorter than the refresh interval of an entry.
const SOON: Duration = Duration::from_secs(5);

fn signed(node: &Node) -> Record {
    let entry = SignedEntry::from_bytes(&node.discovery.me().to_bytes()).unwrap();
    Record::verify(entry, node.discovery.network_digest()).unwrap()
}

/// Sends a hello which claims that `from` has declared `to` dead under this entry.
async fn say_buried(from: &Node, to: &Node, under: &SignedEntry) -> FrameLink {
    let connection = within(from.pool.connect(&to.addr().await)).await.unwrap();
    let mut link = FrameLink::open(&connection, MAX_FRAME).await.unwrap();
    let hello = Message::Hello {
        summary: Summary::default(),
        buried: Some(under.clone()),
    };
    link.tx.send(&Frame::Sync(hello)).await.unwrap();
    link
}

#[tokio::test]
#[ignore = "long"]
async fn long_partition_heals_without_bootstrap() {
    let fabric = Fabric::default();
    let carrier = CarrierConfig::memory(fabric.clone());
    let mut nodes = Vec::new();
    for _ in 0..4 {
        nodes.push(node(&carrier, quiet()).await);
    }
    for (from, to) in [(0, 1), (2, 3), (0, 2)] {
        let addr = nodes[to].addr().await;
        within(nodes[from].discovery.dial(addr)).await.unwrap();
    }
    for node in &nodes {
        node.until("all are known", |c| c.len() == 3).await;
    }
    let across = || [(0, 2), (0, 3), (1, 2), (1, 3)].map(|(a, b)| (nodes[a].id(), nodes[b].id()));
    for (a, b) in across() {
        fabric.cut(a, b);
    }
    for (node, other) in nodes.iter().zip([1, 0, 3, 2]) {
        let other = nodes[other].id();
        let halved = |c: &Catalog| c.len() == 1 && c.contains(&other);
        node.until("only its half is left", halved).await;
    }
    for (a, b) in across() {
        fabric.heal(a, b);
    }
    for node in &nodes {
        node.until("all are back", |c| c.len() == 3).await;
    }
}

#[tokio::test]
async fn later_node_with_a_key_in_use_is_refused() {
    for carrier in carriers() {
        let nodes = network(&carrier, 2).await;
        let [a, b] = &nodes[..] else { panic!() };
        let key = b.endpoint.identity().key().clone();
        let copy = node_as(&carrier, quiet(), key, "test").await;
        let mut events = copy.discovery.events();
        let addr = a.addr().await;
        let refused = within(copy.discovery.dial(addr.clone())).await.unwrap_err();
        let DialError::Connect(ConnectError::Refused { code, .. }) = &refused else {
            panic!("{refused:?}");
        };
        assert_eq!(*code, CloseCode::IdentityInUse);
        let seen = event(&mut events, |event| match event {
            Event::Refused { peer, reason } if peer == a.id() => Some(reason),
            _ => None,
        });
        assert!(seen.await.to_string().contains("secret key"));
        let cause = copy.discovery.alone().unwrap();
        assert!(cause.contains("the same secret key"), "{cause}");
        let boot = b.endpoint.identity().boot();
        assert!(a.pool.get(&b.id()).is_some_and(|kept| kept.boot() == boot));
        b.close().await;
        within(async { while copy.discovery.dial(addr.clone()).await.is_err() {} }).await;
    }
}

#[tokio::test]
async fn repeated_suspicions_are_all_refuted() {
    let nodes = network(&memory(), 2).await;
    let [a, b] = &nodes[..] else { panic!() };
    for _ in 0..3 {
        let before = signed(a);
        let _link = say_buried(b, a, before.signed()).await;
        let refuted = rt::timeout(SOON, async {
            while signed(a).version() <= before.version() {
                rt::sleep(Duration::from_millis(10)).await;
            }
        });
        assert!(refuted.await.is_ok());
    }
}

#[tokio::test]
async fn forged_hello_version_is_refused() {
    let nodes = network(&memory(), 2).await;
    let [a, b] = &nodes[..] else { panic!() };
    let mut events = a.discovery.events();
    let key = SecretKey::generate();
    let forge = |peer: PeerId| {
        let network = *a.discovery.network_digest();
        let mut body = Body::new(network, PeerAddr::new(peer), 1, 0);
        body.version = Version {
            started: u64::MAX,
            update: u64::MAX,
        };
        Record::sign(body, &key).unwrap().signed().clone()
    };
    // An entry with our id and a foreign signature, and a valid entry of another peer.
    for (forged, expected) in [
        (forge(a.id()), Refusal::Entry(EntryError::BadSignature)),
        (
            forge(key.peer()),
            Refusal::Malformed("another peer's entry in place of this node's".into()),
        ),
    ] {
        let _link = say_buried(b, a, &forged).await;
        let refused = event(&mut events, |event| match event {
            Event::Refused { peer, reason } if peer == b.id() => Some(reason),
            _ => None,
        });
        assert_eq!(refused.await, expected);
    }
    let before = signed(a).version();
    assert!(before.update < 1000, "{before:?}");
    a.discovery.add_tags(["news"]).unwrap();
    assert!(signed(a).version() > before);
    b.until("the new tag arrived", |c| c.with_tag("news").count() == 1)
        .await;
}

#[tokio::test]
async fn gossip_rate_limit_spans_streams() {
    let nodes = network(&memory(), 2).await;
    let [a, b] = &nodes[..] else { panic!() };
    let connection = within(b.pool.connect(&a.addr().await)).await.unwrap();
    // Exhaust the rate limit for a long time.
    assert!(a.discovery.limiter(b.id()).admits_gossip(usize::MAX));
    // These messages would close the connection if they were decoded.
    for _ in 0..4 {
        let mut link = FrameLink::open(&connection, MAX_FRAME).await.unwrap();
        let garbage = Frame::Gossip(vec![0xff; 64].into());
        link.tx.send(&garbage).await.unwrap();
        within(link.tx.finish()).await.unwrap();
    }
    // When `feed` returns, the driver has handled all earlier inputs.
    a.discovery
        .feed(&a.discovery.me().to_bytes())
        .await
        .unwrap();
    assert!(connection.is_open());
}

#[tokio::test(start_paused = true)]
async fn exchanges_are_rate_limited() {
    let nodes = network(&memory(), 2).await;
    let [a, b] = &nodes[..] else { panic!() };
    let began = rt::now();
    let addr = a.addr().await;
    for _ in 0..40 {
        within(b.discovery.sync_with(addr.clone())).await.unwrap();
    }
    // Only the rate limiter consumes virtual time here.
    assert!(rt::now() - began > Duration::from_secs(5));
}

/// Crashes three of twelve nodes, one after another, and returns the longest time until all others had dropped one.
fn time_to_drop_crashed_peers(seed: u64) -> Duration {
    rt::simulated(seed, async |_| {
        let fabric = Fabric::new(seed);
        let mut nodes = network(&CarrierConfig::memory(fabric.clone()), 12).await;
        let mut longest = Duration::ZERO;
        for _ in 0..3 {
            let crashed = nodes.remove(0);
            let began = rt::now();
            crashed.tasks.cancel();
            fabric.crash_peer(crashed.id());
            for node in &nodes {
                node.until("the peer is gone", |c| !c.contains(&crashed.id()))
                    .await;
            }
            longest = longest.max(rt::now() - began);
        }
        longest
    })
}

#[test]
fn crashed_peer_is_gone_everywhere_in_five_seconds() {
    for seed in 0..4 {
        let took = time_to_drop_crashed_peers(seed);
        assert!(took <= Duration::from_secs(5), "seed {seed}: {took:?}");
    }
}

#[test]
#[ignore = "long"]
fn node_lists_all_peers_soon_after_a_long_outage() {
    for seed in 0..3 {
        rt::simulated(seed, async |_| {
            let fabric = Fabric::new(seed);
            let nodes = network(&CarrierConfig::memory(fabric.clone()), 20).await;
            let (cut_off, others) = nodes.split_last().unwrap();
            for other in others {
                fabric.cut(cut_off.id(), other.id());
            }
            rt::sleep(Duration::from_secs(90)).await;
            assert!(cut_off.discovery.catalog().is_empty());
            for other in others {
                fabric.heal(cut_off.id(), other.id());
            }
            let addr = others[0].addr().await;
            within(async { while cut_off.discovery.dial(addr.clone()).await.is_err() {} }).await;
            let began = rt::now();
            for node in &nodes {
                node.until("all are back", |c| c.len() == others.len())
                    .await;
            }
            let took = rt::now() - began;
            assert!(took < SOON, "seed {seed}: {took:?}");
        });
    }
}
