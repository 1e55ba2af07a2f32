//! Feeds the failure detector with evidence, and sends heartbeats and probes.
//!
//! Each piece of evidence returns the detector's outputs, which the loop executes.
//!
//! In a small network, every node probes a suspect. In a large one, only the nodes that are
//! connected to the suspect do, and the two whose ids follow its id. The others wait for their
//! verdicts, and probe only if one verdict stays alone.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use metrics::counter;
use mosaik_base::{id::PeerId, metrics as names, rt};

use super::{
    context::{Context, Timer},
    cooldown::Cooldown,
};
use crate::{
    discovery::{
        announcement::{Announcement, News},
        outbound::{self, Target},
        proto::{
            entry::Version,
            liveness::{Input, Liveness, Output, Probe},
            millis,
            verdicts::Verdicts,
        },
    },
    transport::CloseCode,
};

/// Mean time between heartbeats, which go to the neighbours in turn. Heartbeats detect a peer that
/// hangs while its keep-alives continue.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);
/// How long suspicions from other nodes are deferred after the suspect has proved to be alive.
const ANSWERED: Duration = Duration::from_secs(5);
/// Minimum time between announcements that one incarnation cannot be dialed.
const SUSPICION_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between suspicions of a peer that this node has declared dead but neighbours still
/// list.
const DISPUTE_INTERVAL: Duration = Duration::from_secs(5);
/// Mean delay from receiving a suspicion to probing the suspect.
const SUSPECT_JITTER: Duration = Duration::from_millis(100);
/// The number of nodes of a large network that dial a suspect at once.
const PROBERS: usize = 2;
/// The number of further nodes that stand in for them, because they may have died too.
const RESERVES: usize = 4;
/// Mean delay from a single verdict to the probe of a reserve.
const RESERVE_DELAY: Duration = Duration::from_secs(2);
/// Mean delay from a single verdict to the probe of any other node.
const BYSTANDER_DELAY: Duration = Duration::from_secs(15);
/// The time that a suspect has to refute before announced verdicts count.
const VERDICT_GRACE: Duration = Duration::from_secs(2);
/// The same for deaths that exchanges report. The reporting neighbour announces their suspicion.
const GONE_GRACE: Duration = Duration::from_secs(5);
/// How long after a peer's return the deaths that exchanges report do not count as verdicts.
const HEALING: Duration = Duration::from_secs(30);
/// How long after a pause of this process its connections may time out because of that pause.
const RESUMING: Duration = Duration::from_secs(1);
/// How long suspicions from other nodes are deferred after a message from the suspect arrived.
const CONTACT_GRACE: Duration = Duration::from_secs(2);

pub(super) struct Detector {
    liveness: Liveness,
    verdicts: Verdicts,
    /// The running probes that had to dial.
    dialing: BTreeSet<Probe>,
    /// The probes that wait for the dial budget, at most one for each suspect.
    waiting: VecDeque<Probe>,
    /// When a death last turned out to be false.
    healed: Option<rt::Instant>,
    /// When the last long pause of this process ended.
    resumed: Option<rt::Instant>,
    /// The neighbour that was sent the last heartbeat.
    last_pinged: Option<PeerId>,
    /// Peers that recently proved to be alive.
    answered: Cooldown<PeerId>,
    /// Incarnations that this node recently announced as suspects.
    announced_suspects: Cooldown<(PeerId, u64)>,
    /// Peers declared dead whose suspicion was recently announced again.
    disputed: Cooldown<PeerId>,
}

/// This node's part in checking a suspect.
enum Duty {
    Prober,
    Reserve,
    Bystander,
}

impl Detector {
    pub(super) fn new() -> Self {
        Self {
            liveness: Liveness::default(),
            verdicts: Verdicts::default(),
            dialing: BTreeSet::new(),
            waiting: VecDeque::new(),
            healed: None,
            resumed: None,
            last_pinged: None,
            answered: Cooldown::new(ANSWERED),
            announced_suspects: Cooldown::new(SUSPICION_INTERVAL),
            disputed: Cooldown::new(DISPUTE_INTERVAL),
        }
    }

    #[must_use]
    pub(super) fn handle(&mut self, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        self.liveness.handle(input, &mut out);
        out
    }

    pub(super) fn suspects(&self, peer: &PeerId) -> bool {
        self.liveness.suspects(peer)
    }

    /// Handles a failed dial. Suspects the dialed incarnation if its entry still lists the dialed
    /// address.
    #[must_use]
    pub(super) fn on_unreached(&mut self, cx: &Context, target: &Target) -> Vec<Output> {
        // The dial has probably failed for our own lag. A dead peer's neighbours still notice its death,
        // and in case it has none, so does the node that follows it in the ring.
        let predecessor = cx.catalog.ring(cx.shared.me()).next_back();
        if cx.is_strained() && predecessor.is_none_or(|record| record.peer() != target.addr.peer) {
            return Vec::new();
        }
        let Some(boot) = target
            .boot
            .filter(|_| cx.boot_at(&target.addr) == target.boot)
        else {
            return Vec::new();
        };
        let peer = target.addr.peer;
        // The fault may lie with this node or the route. Repeated announcements would make other
        // nodes probe each time.
        let announce = !self.announced_suspects.contains(&(peer, boot), rt::now());
        self.lost(cx, peer, boot, announce)
    }

    /// Suspects the incarnation, unless the close code shows that it is alive.
    #[must_use]
    pub(super) fn explain_end(
        &mut self,
        cx: &Context,
        peer: PeerId,
        boot: u64,
        code: CloseCode,
    ) -> Vec<Output> {
        match code {
            CloseCode::Done | CloseCode::Duplicate => Vec::new(),
            // The peer's tombstone may still arrive. A stopping peer answers no probe, and an
            // unanswered dial delays the shutdown of this node by three seconds.
            CloseCode::ShuttingDown => self.probe_later(cx, peer, boot, SUSPECT_JITTER),
            // Our own pause explains the timeout, so the check of the peer can wait.
            CloseCode::TimedOut if self.resumed.is_some_and(|at| rt::now() < at + RESUMING) => {
                self.probe_later(cx, peer, boot, SUSPECT_JITTER)
            }
            _ => self.lost(cx, peer, boot, true),
        }
    }

    /// Suspects an incarnation on first-hand evidence.
    #[must_use]
    pub(super) fn lost(
        &mut self,
        cx: &Context,
        peer: PeerId,
        boot: u64,
        announce: bool,
    ) -> Vec<Output> {
        let Some(version) = cx.live_version(&peer, boot) else {
            return Vec::new();
        };
        self.handle(Input::Lost {
            peer,
            boot,
            version,
            // A suspicion and its refutation cost every node two messages. So a node that is late
            // itself speaks up only after its probe has failed.
            announce: announce && !cx.is_strained(),
        })
    }

    /// Handles a second-hand report that an incarnation of another peer did not answer.
    #[must_use]
    pub(super) fn on_reported_suspect(
        &mut self,
        cx: &Context,
        peer: PeerId,
        boot: u64,
    ) -> Vec<Output> {
        let Some(version) = cx.live_version(&peer, boot) else {
            return Vec::new();
        };
        self.verdicts.on_suspicion(cx.shared.time(), peer, version);
        match self.duty(cx, peer) {
            Duty::Prober => self.probe_later(cx, peer, boot, SUSPECT_JITTER),
            Duty::Reserve | Duty::Bystander => Vec::new(),
        }
    }

    fn duty(&self, cx: &Context, suspect: PeerId) -> Duty {
        if !cx.is_large() || cx.peers.is_connected(&suspect) {
            return Duty::Prober;
        }
        let place = |peer: PeerId| (peer < suspect, peer);
        let before_us = cx
            .catalog
            .ring(suspect)
            .take_while(|record| place(record.peer()) < place(cx.shared.me()));
        match before_us
            .filter(|record| !self.suspects(&record.peer()))
            .take(PROBERS + RESERVES)
            .count()
        {
            rank if rank < PROBERS => Duty::Prober,
            rank if rank < PROBERS + RESERVES => Duty::Reserve,
            _ => Duty::Bystander,
        }
    }

    /// Suspects an incarnation on second-hand evidence, and probes it after about `delay`.
    fn probe_later(
        &mut self,
        cx: &Context,
        peer: PeerId,
        boot: u64,
        delay: Duration,
    ) -> Vec<Output> {
        let Some(version) = cx.live_version(&peer, boot) else {
            return Vec::new();
        };
        let now = rt::now();
        // On a busy machine the refutation takes longer, and waiting for it is cheaper than a dial.
        let jitter = rt::jitter(delay + VERDICT_GRACE * (cx.stretch() - 1));
        // Recent first-hand contact outweighs the report. The added delay also limits the rate of
        // probes, however often a false report is repeated.
        let last_contact = cx.peers.last_contact(&peer).map_or(Duration::ZERO, |at| {
            CONTACT_GRACE.saturating_sub(now.duration_since(at))
        });
        let jitter = jitter + last_contact.max(self.answered.left(&peer, now));
        self.handle(Input::Reported {
            peer,
            boot,
            version,
            jitter,
        })
    }

    /// Handles the announcement that the probe of the node `by` has failed.
    #[must_use]
    pub(super) fn on_verdict(
        &mut self,
        cx: &Context,
        peer: PeerId,
        version: Version,
        by: PeerId,
    ) -> Vec<Output> {
        // The verdict starts the suspect's time to refute.
        if cx
            .catalog
            .live(&peer)
            .is_some_and(|held| held.version() == version)
        {
            self.verdicts.on_suspicion(cx.shared.time(), peer, version);
        }
        self.on_reported_dead(cx, peer, version, Some((by, VERDICT_GRACE)))
    }

    /// Handles a death that an exchange with `from` has reported.
    #[must_use]
    pub(super) fn on_gone(
        &mut self,
        cx: &Context,
        peer: PeerId,
        version: Version,
        from: PeerId,
    ) -> Vec<Output> {
        // After a partition, all nodes of the other side report the live peers of our side as dead.
        let is_healing = self.healed.is_some_and(|at| rt::now() < at + HEALING);
        self.on_reported_dead(
            cx,
            peer,
            version,
            (!is_healing).then_some((from, GONE_GRACE)),
        )
    }

    /// Suspects a peer that another node has declared dead, unless we hold a newer version of its entry.
    fn on_reported_dead(
        &mut self,
        cx: &Context,
        peer: PeerId,
        version: Version,
        verdict: Option<(PeerId, Duration)>,
    ) -> Vec<Output> {
        let Some(held) = cx
            .catalog
            .live(&peer)
            .filter(|held| held.version() <= version)
        else {
            return Vec::new();
        };
        if let Some((by, grace)) = verdict
            && cx.is_large()
        {
            self.verdicts
                .on_verdict(cx.shared.time(), peer, held.version(), by, grace);
        }
        let delay = match self.duty(cx, peer) {
            Duty::Prober => SUSPECT_JITTER,
            Duty::Reserve => RESERVE_DELAY,
            Duty::Bystander => BYSTANDER_DELAY,
        };
        self.probe_later(cx, peer, held.body().boot, delay)
    }

    /// Records that this node, or a peer, was wrongly declared dead.
    pub(super) fn on_healed(&mut self) {
        self.healed = Some(rt::now());
    }

    /// Records the end of a long pause of this process.
    pub(super) fn on_resumed(&mut self) {
        self.resumed = Some(rt::now());
    }

    /// Returns the incarnations that are dead by the verdicts of other nodes.
    #[must_use]
    pub(super) fn take_confirmed(&mut self, cx: &Context) -> Vec<(PeerId, u64)> {
        let confirmed = self.verdicts.confirmed(cx.shared.time(), cx.patience());
        // A node with a connection or its own evidence finishes its probe, and redials afterwards.
        let dead: Vec<_> = confirmed
            .filter(|(peer, _)| !cx.peers.is_connected(peer) && !self.liveness.is_witnessed(peer))
            .filter_map(|(peer, version)| {
                cx.catalog
                    .live(&peer)
                    .filter(|held| held.version() == version)
            })
            .map(|held| (held.peer(), held.body().boot))
            .collect();
        for (peer, _) in &dead {
            self.verdicts.forget(peer);
            self.liveness.forget(peer);
        }
        dead
    }

    /// Returns the announcement that our probe has failed, if other nodes wait for it.
    #[must_use]
    pub(super) fn verdict(
        &mut self,
        cx: &Context,
        peer: PeerId,
        boot: u64,
        witnessed: bool,
    ) -> Option<Announcement> {
        let version = cx.live_version(&peer, boot)?;
        let is_known = self.verdicts.has_two(&peer);
        self.verdicts.forget(&peer);
        let is_awaited = witnessed || !matches!(self.duty(cx, peer), Duty::Bystander);
        (cx.is_large() && is_awaited && !is_known).then(|| Announcement {
            nonce: rt::random_u64(),
            news: News::Dead {
                peer,
                version,
                by: cx.shared.me(),
            },
        })
    }

    #[must_use]
    pub(super) fn on_renewed(&mut self, peer: PeerId, version: Version) -> Vec<Output> {
        self.verdicts.forget(&peer);
        self.handle(Input::Refuted { peer, version })
    }

    #[must_use]
    pub(super) fn on_connection(&mut self, peer: PeerId, now: rt::Instant) -> Vec<Output> {
        self.answered.start(peer, now);
        self.on_alive(peer)
    }

    /// Clears any suspicion of a peer that has proved to be alive.
    #[must_use]
    pub(super) fn on_alive(&mut self, peer: PeerId) -> Vec<Output> {
        self.verdicts.forget(&peer);
        if !self.suspects(&peer) {
            return Vec::new();
        }
        self.handle(Input::Alive { peer })
    }

    /// Pings the next neighbour.
    pub(super) fn heartbeat(&mut self, cx: &mut Context, neighbours: &BTreeSet<PeerId>) {
        // Jitter keeps the heartbeats of several neighbours from synchronizing.
        cx.timers.set(rt::jitter(HEARTBEAT), Timer::Heartbeat);
        let next = self
            .last_pinged
            .and_then(|last_pinged| {
                neighbours
                    .range(last_pinged..)
                    .find(|peer| **peer > last_pinged)
            })
            .or_else(|| neighbours.first());
        self.last_pinged = next.copied();
        let connection = self.last_pinged.and_then(|peer| cx.shared.pool.get(&peer));
        if let Some(connection) = connection
            && !cx.has_departed()
        {
            let heartbeat = outbound::heartbeat(cx.shared.clone(), connection, cx.max_stretch());
            cx.shared.tasks.spawn(heartbeat);
        }
    }

    /// Starts a probe, or queues it if it needs a dial. `redials` is the number of running redials.
    pub(super) fn probe(&mut self, cx: &mut Context, probe: Probe, redials: usize) {
        if cx.shared.pool.get(&probe.peer).is_some() {
            self.begin_probe(cx, probe);
        } else {
            self.waiting
                .retain(|waiting| self.liveness.waits_for(*waiting));
            self.waiting.push_back(probe);
            self.begin_probes(cx, redials);
        }
    }

    /// Starts queued probes, as far as the dial budget allows.
    pub(super) fn begin_probes(&mut self, cx: &mut Context, redials: usize) {
        let room = cx.dial_budget().saturating_sub(redials).max(1);
        while self.dialing.len() < room
            && let Some(probe) = self.waiting.pop_front()
        {
            if self.liveness.waits_for(probe) && self.begin_probe(cx, probe) {
                self.dialing.insert(probe);
            }
        }
    }

    /// Returns false if the peer or this node has departed in the meantime.
    fn begin_probe(&mut self, cx: &mut Context, probe: Probe) -> bool {
        let Some(live) = cx.catalog.live(&probe.peer).filter(|_| !cx.has_departed()) else {
            self.liveness.forget(&probe.peer);
            return false;
        };
        counter!(names::DISCOVERY_PROBES).increment(1);
        cx.peers.on_asking(probe.peer, rt::now());
        let task = outbound::probe(
            cx.shared.clone(),
            live.body().addr.clone(),
            probe,
            cx.max_stretch(),
        );
        cx.shared.tasks.spawn(task);
        true
    }

    #[must_use]
    pub(super) fn on_probed(&mut self, probe: Probe, alive: bool) -> Vec<Output> {
        self.dialing.remove(&probe);
        let input = if alive {
            self.verdicts.forget(&probe.peer);
            self.answered.start(probe.peer, rt::now());
            Input::Answered(probe)
        } else {
            Input::Silent(probe)
        };
        self.handle(input)
    }

    /// Returns the announcement of a suspicion, for the loop to broadcast, unless another node has just made it.
    #[must_use]
    pub(super) fn announce_suspicion(
        &mut self,
        cx: &Context,
        peer: PeerId,
        boot: u64,
    ) -> Option<Announcement> {
        self.announced_suspects.start((peer, boot), rt::now());
        let nonce = match cx.live_version(&peer, boot) {
            _ if !cx.is_large() => rt::random_u64(),
            Some(version) => self
                .verdicts
                .on_suspicion(cx.shared.time(), peer, version)
                .then(rt::random_u64)?,
            // Many nodes dispute a death at the same time. As far as their clocks agree, they choose
            // the same nonce, and gossip carries only one of their announcements.
            None => rt::unix_millis() / millis(DISPUTE_INTERVAL),
        };
        let news = News::Suspect { peer, boot };
        Some(Announcement { nonce, news })
    }

    /// Records that some node has announced the suspicion of a peer that this node has declared dead.
    pub(super) fn on_disputed(&mut self, cx: &Context, peer: PeerId) {
        let lag_allowance = DISPUTE_INTERVAL * (cx.patience() - 1);
        self.disputed.start(peer, rt::now() + lag_allowance);
    }

    pub(super) fn is_disputed(&self, peer: &PeerId, now: rt::Instant) -> bool {
        self.disputed.contains(peer, now)
    }

    pub(super) fn sweep(&mut self, cx: &Context, now: rt::Instant) {
        self.verdicts.sweep(cx.shared.time());
        self.answered.sweep(now);
        self.announced_suspects.sweep(now);
        self.disputed.sweep(now);
    }
}
