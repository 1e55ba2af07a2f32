//! Many instances of the gossip protocol, joined by one queue of events.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, Instant},
};

use crate::discovery::{
    driver::MIN_NEIGHBOURS,
    gossip::{Gossip, Output, Timer},
    timers::Timers,
};

/// The time that a message takes.
const LATENCY: Duration = Duration::from_millis(5);
/// How long the protocol runs after the last join or announcement.
const SETTLE: Duration = Duration::from_secs(4);

/// The nodes, and the events that wait for them.
pub(super) struct Overlay {
    nodes: BTreeMap<PeerId, Gossip>,
    events: Timers<(PeerId, Event)>,
    spread: Spread,
    /// For each announcement, when it was made and how many nodes still lack it.
    in_flight: BTreeMap<Bytes, (Instant, usize)>,
}

enum Event {
    Join(PeerId),
    Announce(Bytes),
    Message(PeerId, Bytes),
    Timer(Timer),
}

/// The cost of some announcements.
#[derive(Default)]
pub(super) struct Spread {
    /// Bytes that all nodes have sent.
    pub(super) bytes: usize,
    /// Messages that all nodes have sent.
    pub(super) messages: usize,
    /// For each announcement, the time until it had reached every node.
    pub(super) times: Vec<Duration>,
}

impl Overlay {
    /// Starts the nodes one after the other. Each node joins through an earlier one.
    pub(super) async fn form(addrs: Vec<PeerAddr>) -> Self {
        let mut overlay = Self {
            nodes: BTreeMap::new(),
            events: Timers::new(),
            spread: Spread::default(),
            in_flight: BTreeMap::new(),
        };
        let one_of = |count: usize| addrs[rt::random_u64() as usize % count].peer;
        for (n, addr) in addrs.iter().enumerate() {
            let mut out = Vec::new();
            let gossip = Gossip::new("growth".into(), addr, &mut out);
            overlay.nodes.insert(addr.peer, gossip);
            overlay.execute_outputs(addr.peer, out);
            if n > 0 {
                overlay.handle(addr.peer, Event::Join(one_of(n)));
                overlay.run(Duration::from_secs(1).div_f64(n as f64)).await;
            }
        }
        // A node with few neighbours joins again, as in the driver.
        for _ in 0..3 {
            for addr in &addrs {
                let other = one_of(addrs.len());
                if overlay.nodes[&addr.peer].neighbours().len() < MIN_NEIGHBOURS
                    && other != addr.peer
                {
                    overlay.handle(addr.peer, Event::Join(other));
                }
            }
            overlay.run(SETTLE).await;
        }
        overlay
    }

    /// Makes announcements, `gap` apart. Each must reach every node.
    pub(super) async fn spread(
        &mut self,
        announcements: Vec<(PeerId, Bytes)>,
        gap: Duration,
    ) -> Spread {
        self.spread = Spread::default();
        let count = announcements.len();
        for (origin, content) in announcements {
            self.handle(origin, Event::Announce(content));
            self.run(gap).await;
        }
        self.run(SETTLE).await;
        assert_eq!(
            self.spread.times.len(),
            count,
            "{:?}",
            self.in_flight.values()
        );
        std::mem::take(&mut self.spread)
    }

    async fn run(&mut self, span: Duration) {
        let end = rt::now() + span;
        while let Some(due) = self.events.due().filter(|due| *due <= end) {
            rt::sleep_until(due).await;
            while let Some((node, event)) = self.events.pop(due) {
                self.handle(node, event);
            }
        }
        rt::sleep_until(end).await;
    }

    fn handle(&mut self, node: PeerId, event: Event) {
        let others = self.nodes.len() - 1;
        let mut out = Vec::new();
        let gossip = self.nodes.get_mut(&node).unwrap();
        match event {
            Event::Join(peer) => gossip.join(vec![peer], &mut out),
            Event::Announce(content) => {
                self.in_flight.insert(content.clone(), (rt::now(), others));
                gossip.broadcast(content, &mut out);
            }
            Event::Message(from, bytes) => gossip.receive(from, &bytes, &mut out).unwrap(),
            Event::Timer(timer) => gossip.timer_fired(timer, &mut out),
        }
        self.execute_outputs(node, out);
    }

    fn execute_outputs(&mut self, node: PeerId, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Send(to, bytes) => {
                    self.spread.bytes += bytes.len();
                    self.spread.messages += 1;
                    self.events.set(LATENCY, (to, Event::Message(node, bytes)));
                }
                Output::SetTimer(delay, timer) => {
                    self.events.set(delay, (node, Event::Timer(timer)))
                }
                Output::Received(_, content) => {
                    let (began, lacking) = self.in_flight.get_mut(&content).unwrap();
                    *lacking -= 1;
                    if *lacking == 0 {
                        self.spread.times.push(rt::now() - *began);
                    }
                }
                _ => {}
            }
        }
    }
}
