//! Nodes that meet through a DHT whose nodes hold different versions, in virtual time.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
};
use proptest::prelude::*;

use super::{
    listing::{EAGER, ENOUGH, FIRST_LOOKUP, FIRST_LOOKUP_WITH_PEERS, WITH_PEERS, Write},
    record::{EXPIRE, MAX_RECORDS, SLOTS, decode, encode},
    *,
};
use crate::discovery::proto::{EPOCH, Time};

const HOUR: u64 = 3_600_000;

fn peer(n: usize) -> PeerId {
    let mut draw = Draw(n as u64);
    let mut bytes = [0; 32];
    for part in bytes.chunks_mut(8) {
        part.copy_from_slice(&draw.next().to_le_bytes());
    }
    PeerId::from_bytes(bytes)
}

fn addr(n: usize) -> PeerAddr {
    PeerAddr::new(peer(n)).with_ip(SocketAddr::from(([10, 0, 0, 1], n as u16 + 1)))
}

/// Random numbers from a seed.
struct Draw(u64);

impl Draw {
    fn next(&mut self) -> u64 {
        // SplitMix64, of Steele, Lea and Flood (2014).
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit.max(1)
    }
}

/// Number of DHT nodes that store a slot.
const REPLICAS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// A lookup may be due.
    Wake,
    /// The read completes.
    Read,
    /// The write reaches one node of the DHT.
    Store(usize),
    /// All nodes of the DHT have answered.
    Written,
}

struct Node {
    listing: Listing,
    /// How far the node's clock is ahead, in milliseconds.
    skew: u64,
    is_busy: bool,
    write: Option<Write>,
}

struct World {
    now: u64,
    draw: Draw,
    nodes: Vec<Node>,
    numbers: VecMap<PeerId, usize>,
    /// The partition of each node, or `None` if it is dead. Nodes in one partition know each other.
    parts: Vec<Option<usize>>,
    /// The version of each slot on each DHT node.
    stored: VecMap<(Slot, usize), (i64, Vec<Record>)>,
    queue: BTreeSet<(u64, usize, Step)>,
    writes: usize,
}

impl World {
    /// Nodes that start at these times, in milliseconds after `begin`.
    fn new(seed: u64, begin: u64, starts: &[u64]) -> Self {
        let nodes = starts.iter().enumerate().map(|(n, start)| Node {
            listing: Listing::new(peer(n), Time(begin + start)),
            skew: 0,
            is_busy: false,
            write: None,
        });
        let wakes = starts.iter().enumerate();
        let wakes = wakes.map(|(n, start)| (begin + start, n, Step::Wake));
        Self {
            now: begin,
            draw: Draw(seed),
            nodes: nodes.collect(),
            numbers: (0..starts.len()).map(|n| (peer(n), n)).collect(),
            parts: (0..starts.len()).map(Some).collect(),
            stored: VecMap::new(),
            queue: wakes.collect(),
            writes: 0,
        }
    }

    /// Runs until a time, or until all live nodes know each other.
    fn run(&mut self, until: u64, stops_when_met: bool) {
        while !(stops_when_met && self.has_met())
            && let Some((at, n, step)) = self.queue.pop_first()
        {
            if at > until {
                self.queue.insert((at, n, step));
                self.now = until;
                return;
            }
            self.now = at;
            if self.parts[n].is_some() {
                self.step(n, step);
            }
        }
    }

    fn has_met(&self) -> bool {
        let parts: BTreeSet<_> = self.parts.iter().flatten().collect();
        parts.len() <= 1
    }

    fn after(&mut self, wait: u64, n: usize, step: Step) {
        self.queue.insert((self.now + wait, n, step));
    }

    fn step(&mut self, n: usize, step: Step) {
        match step {
            Step::Wake => self.wake(n),
            Step::Read => self.read(n),
            Step::Store(replica) => self.store(n, replica),
            Step::Written => {
                let now = Time(self.now);
                let random = self.draw.next();
                self.nodes[n].listing.on_written(now, random);
                self.nodes[n].is_busy = false;
                self.wake(n);
            }
        }
    }

    fn wake(&mut self, n: usize) {
        if self.nodes[n].is_busy {
            return;
        }
        let now = Time(self.now);
        let is_alone = self.is_alone(n);
        let listing = &mut self.nodes[n].listing;
        let part = self.parts[n];
        let is_live = |peer: &PeerId| self.parts[self.numbers[peer]] == part;
        listing.on_catalog(now, is_alone, is_live);
        if listing.is_due(now, is_alone) {
            self.nodes[n].is_busy = true;
            let takes = 200 + self.draw.below(2000);
            self.after(takes, n, Step::Read);
        } else {
            let due = listing.deadline().0;
            self.queue.insert((due, n, Step::Wake));
        }
    }

    fn is_alone(&self, n: usize) -> bool {
        let mut others = self.parts.iter().enumerate();
        !others.any(|(other, part)| other != n && *part == self.parts[n])
    }

    fn read(&mut self, n: usize) {
        let minute = (self.now + self.nodes[n].skew) / 60_000;
        let is_alone = self.is_alone(n);
        let mut pages: VecMap<Slot, Page> = VecMap::new();
        for slot in slots(minute) {
            let page = pages.entry(slot).or_default();
            for replica in 0..REPLICAS {
                if let Some((seq, records)) = self.stored.get(&(slot, replica)) {
                    page.add(*seq, Some(records.clone()));
                }
            }
        }
        let context = ReadContext {
            now: Time(self.now),
            minute,
            addr: &addr(n),
            random: self.draw.next(),
        };
        let node = &mut self.nodes[n];
        let part = self.parts[n];
        let is_live = |peer: &PeerId| self.parts[self.numbers[peer]] == part;
        let outcome = look_up(&mut node.listing, context, &pages, is_live, is_alone);
        node.write = outcome.write;
        if node.write.is_some() {
            self.writes += 1;
            for replica in 0..REPLICAS {
                let takes = self.draw.below(300);
                self.after(takes, n, Step::Store(replica));
            }
            self.after(300, n, Step::Written);
        } else {
            self.nodes[n].is_busy = false;
            self.wake(n);
        }
        for found in outcome.found {
            self.dial(n, self.numbers[&found.peer]);
        }
    }

    /// Connects two nodes, which merges their partitions.
    fn dial(&mut self, n: usize, other: usize) {
        let to = self.parts[n];
        let from = self.parts[other];
        if from.is_none() || from == to {
            return;
        }
        for part in self.parts.iter_mut().filter(|part| **part == from) {
            *part = to;
        }
        for n in 0..self.nodes.len() {
            if self.parts[n] == to {
                self.after(0, n, Step::Wake);
            }
        }
    }

    /// Applies a write as a DHT node does: the writer must name the stored version to replace it.
    fn store(&mut self, n: usize, replica: usize) {
        let Some(write) = self.nodes[n].write.clone() else {
            return;
        };
        let held = self.stored.get(&(write.slot, replica)).map(|held| held.0);
        let is_refused = held.is_some_and(|held| {
            write.previous.is_some_and(|previous| previous != held) || write.seq < held
        });
        if !is_refused {
            let version = (write.seq, write.records);
            self.stored.insert((write.slot, replica), version);
        }
    }
}

fn seconds(millis: u64) -> f64 {
    millis as f64 / 1000.0
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Covers any start time, including across a full hour, and clock skews of up to 20 minutes.
    #[test]
    fn nodes_that_start_within_a_minute_meet(
        seed in any::<u64>(),
        begin in 5 * HOUR..7 * HOUR,
        starts in prop::collection::vec(0u64..60_000, 2..24),
        skews in prop::collection::vec(0u64..=20 * 60_000, 24),
    ) {
        let mut world = World::new(seed, begin, &starts);
        for (node, skew) in world.nodes.iter_mut().zip(skews) {
            node.skew = skew;
        }
        let last = starts.iter().max().copied().unwrap_or_default();
        world.run(begin + last + 40_000, true);
        prop_assert!(world.has_met(), "not met {} s after the last start", seconds(world.now - begin - last));
    }

    /// Two nodes meet within 15 s of the second start, however long the first node was alone.
    #[test]
    fn node_that_starts_later_finds_the_first(seed in any::<u64>(), begin in 5 * HOUR..7 * HOUR, later in 0..2 * HOUR) {
        let mut world = World::new(seed, begin, &[0, later]);
        world.run(begin + later + 15_000, true);
        prop_assert!(world.has_met());
    }

    #[test]
    fn records_round_trip(
        hour in 0u64..1_000_000,
        minutes in prop::collection::vec((0u64..60, any::<[u8; 4]>(), any::<[u8; 16]>(), any::<bool>()), 0..20),
    ) {
        let slot = Slot { hour, number: 0 };
        let records = minutes.into_iter().enumerate().map(|(n, (minute, v4, v6, relay))| {
            let mut addr = addr(n).with_ip((v4, 7).into()).with_ip((v6, 8).into());
            if relay {
                addr.relays.insert(format!("https://relay-{}.example/", n % 3));
            }
            Record { addr, renewed: hour * 60 + minute }
        });
        let records: Vec<_> = records.collect();
        let mut bytes = encode(&records, 900).unwrap();
        prop_assert!(bytes.len() <= 900);
        // Padding follows.
        bytes.resize(900, 0);
        let decoded = decode(slot, &bytes).unwrap();
        prop_assert!(decoded.len() >= records.len().min(10));
        prop_assert_eq!(&decoded[..], &records[..decoded.len()]);
    }

    #[test]
    fn arbitrary_bytes_decode_within_limit(bytes in prop::collection::vec(any::<u8>(), 0..1000)) {
        let slot = Slot { hour: 1, number: 0 };
        if let Ok(records) = decode(slot, &bytes) {
            prop_assert!(records.len() <= MAX_RECORDS);
        }
    }
}

/// Also checks that a starting node would find listed peers at any time.
#[test]
#[ignore = "long"]
fn large_network_writes_no_more_than_a_small_one() {
    let writes_of = |count: usize| {
        let begin = 5 * HOUR;
        let mut world = World::new(count as u64, begin, &vec![0; count]);
        world.run(begin + 60_000, true);
        assert!(world.has_met(), "{count} nodes");
        world.run(begin + HOUR, false);
        let before = world.writes;
        for minute in 0..120 {
            world.run(begin + HOUR + minute * 60_000, false);
            let now = world.now / 60_000;
            let replicas = slots(now)
                .into_iter()
                .flat_map(|slot| (0..REPLICAS).map(move |replica| (slot, replica)));
            let held = replicas.filter_map(|place| world.stored.get(&place));
            let fresh = held.flat_map(|(_, records)| records.iter().filter(|r| r.is_fresh(now)));
            let listed: BTreeSet<_> = fresh.map(|record| record.addr.peer).collect();
            let listed = listed.len();
            assert!(listed >= 2, "{listed} of {count} listed after {minute} min");
        }
        world.writes - before
    };
    let ten = writes_of(10);
    let many = writes_of(300);
    assert!(
        many <= ten * 2,
        "{ten} writes in two hours of 10 nodes, {many} of 300"
    );
}

#[test]
fn partitioned_halves_reconnect() {
    let begin = 5 * HOUR;
    let mut world = World::new(1, begin, &[0; 30]);
    world.run(begin + HOUR, false);
    assert!(world.has_met());
    for part in world.parts.iter_mut().take(15) {
        *part = Some(usize::MAX);
    }
    assert!(!world.has_met());
    let limit = u64::try_from(WITH_PEERS.as_millis()).unwrap() + 15_000;
    world.run(world.now + limit, true);
    assert!(world.has_met());
}

/// A single node with a scripted catalog and DHT.
struct Alone {
    listing: Listing,
    now: Time,
    known: BTreeSet<PeerId>,
}

impl Alone {
    const MINUTE: u64 = 60 * 100 + 30;

    fn new() -> Self {
        Self {
            listing: Listing::new(peer(0), EPOCH),
            now: EPOCH,
            known: BTreeSet::new(),
        }
    }

    fn minute(&self) -> u64 {
        Self::MINUTE + self.now.since(EPOCH).as_secs() / 60
    }

    /// Advances to the next lookup and returns the elapsed time.
    fn wait(&mut self) -> Duration {
        let began = self.now;
        while !self.listing.is_due(self.now, self.known.is_empty()) {
            self.now = self.listing.deadline();
        }
        self.now.since(began)
    }

    /// Simulates a read that finds these `(peer, minute)` records in the node's own slot.
    fn read(&mut self, records: &[(usize, u64)]) -> LookupResult {
        let minute = self.minute();
        let records = records.iter().map(|(n, renewed)| Record {
            addr: addr(*n),
            renewed: *renewed,
        });
        let mut page = Page::default();
        page.add(7, Some(records.collect()));
        let pages = VecMap::from([(Slot::of(&peer(0), minute), page)]);
        let context = ReadContext {
            now: self.now,
            minute,
            addr: &addr(0),
            random: 0,
        };
        let known = &self.known;
        let is_alone = self.known.is_empty();
        let is_live = |peer: &PeerId| known.contains(peer);
        look_up(&mut self.listing, context, &pages, is_live, is_alone)
    }

    fn knows(&mut self, peers: impl IntoIterator<Item = usize>) {
        self.known = peers.into_iter().map(peer).collect();
        let known = &self.known;
        let is_live = |peer: &PeerId| known.contains(peer);
        self.listing.on_catalog(self.now, known.is_empty(), is_live);
    }
}

#[test]
fn lookups_without_peers_back_off() {
    let mut node = Alone::new();
    let own = |node: &Alone| [(0, node.minute())];
    assert_eq!(node.wait(), FIRST_LOOKUP);
    let mut waits = Vec::new();
    for _ in 0..18 {
        assert_eq!(
            node.read(&own(&node)).write,
            None,
            "the node is already listed"
        );
        waits.push(node.wait().as_secs());
    }
    assert_eq!(waits[..12], [5; 12]);
    assert_eq!(waits[12..], [30, 120, 300, 300, 300, 300]);
    node.knows([1]);
    node.read(&own(&node));
    assert_eq!(node.wait(), WITH_PEERS);
    // The only other node is lost.
    node.read(&own(&node));
    node.knows([]);
    assert_eq!(node.wait(), EAGER);
}

#[test]
fn first_lookup_with_peers_waits_unless_hurried() {
    let mut node = Alone::new();
    node.knows([1]);
    assert_eq!(node.clone_wait(), FIRST_LOOKUP_WITH_PEERS);
    node.listing.hurry(node.now);
    assert_eq!(node.wait(), Duration::ZERO);
}

impl Alone {
    fn clone_wait(&self) -> Duration {
        let mut clone = Self {
            listing: self.listing.clone(),
            now: self.now,
            known: self.known.clone(),
        };
        clone.wait()
    }
}

#[test]
fn unanswered_lookups_back_off() {
    let mut node = Alone::new();
    node.wait();
    let waits = std::iter::repeat_with(|| {
        node.listing.on_failed(node.now);
        node.wait().as_secs()
    });
    assert_eq!(
        waits.take(8).collect::<Vec<_>>(),
        [5, 10, 20, 40, 80, 160, 300, 300]
    );
    node.listing.on_failed(node.now);
    node.listing.hurry(node.now);
    assert_eq!(node.wait(), Duration::ZERO);
}

#[test]
fn write_keeps_only_records_of_live_peers() {
    let mut node = Alone::new();
    let now = node.minute();
    let listed = |outcome: &LookupResult| -> Vec<PeerId> {
        let write = outcome.write.as_ref().expect("a write");
        write
            .records
            .iter()
            .map(|record| record.addr.peer)
            .collect()
    };
    node.knows([1, 2]);
    let records = [
        (1, now),
        (2, now - 1),
        (3, now - EXPIRE),
        (4, now - EXPIRE - 1),
    ];
    let first = node.read(&records);
    assert_eq!(listed(&first), [0, 1, 2, 3].map(peer));
    let write = first.write.clone().unwrap();
    assert_eq!((write.seq, write.previous), (8, Some(7)));
    assert_eq!(first.found, in_order([1, 2, 3]));
    // Peer 2 is lost, so its old record is dropped. A later record shows that it is back.
    node.knows([1]);
    let second = node.read(&records);
    assert_eq!(listed(&second), [0, 1, 3].map(peer));
    // The peer is still reported, because it may be alive in another partition.
    assert_eq!(second.found, first.found);
    let third = node.read(&[(1, now + 1), (2, now)]);
    assert_eq!(listed(&third), [0, 1, 2].map(peer));
}

/// The listed peers that a lookup reports, and its write.
#[derive(Debug, Default, PartialEq)]
struct LookupResult {
    found: Vec<PeerAddr>,
    write: Option<Write>,
}

fn look_up(
    listing: &mut Listing,
    context: ReadContext<'_>,
    pages: &VecMap<Slot, Page>,
    is_live: impl Fn(&PeerId) -> bool,
    is_alone: bool,
) -> LookupResult {
    let records = pages.values().flat_map(|page| &page.records);
    let others =
        records.filter(|(_, record)| record.is_of_other(&context.addr.peer, context.minute));
    let others: VecMap<_, _> = others.collect();
    LookupResult {
        found: others.values().map(|record| record.addr.clone()).collect(),
        write: listing.on_read(context, pages, is_live, is_alone),
    }
}

fn in_order(peers: impl IntoIterator<Item = usize>) -> Vec<PeerAddr> {
    let mut addrs: Vec<_> = peers.into_iter().map(addr).collect();
    addrs.sort_by_key(|addr| addr.peer);
    addrs
}

#[test]
fn write_is_skipped_if_enough_peers_are_listed() {
    let mut node = Alone::new();
    let now = node.minute();
    let records: Vec<_> = (1..=ENOUGH).map(|n| (n, now)).collect();
    assert!(
        node.read(&records).write.is_some(),
        "unknown peers must not count"
    );
    node.knows(1..=ENOUGH);
    assert_eq!(node.read(&records).write, None);
    assert!(node.read(&records[1..]).write.is_some());
}

#[test]
fn neighbouring_hour_is_read_near_a_full_hour() {
    let hours = |minute: u64| -> BTreeSet<u64> {
        let slots = slots(60 * 100 + minute);
        assert_eq!(slots.len() % usize::from(SLOTS), 0);
        slots.iter().map(|slot| slot.hour).collect()
    };
    assert_eq!(hours(0), BTreeSet::from([99, 100]));
    assert_eq!(hours(19), BTreeSet::from([99, 100]));
    assert_eq!(hours(20), BTreeSet::from([100]));
    assert_eq!(hours(39), BTreeSet::from([100]));
    assert_eq!(hours(40), BTreeSet::from([100, 101]));
}
