//! Feeds the failure detector with evidence, and sends heartbeats and probes.
//!
//! Each piece of evidence returns the detector's outputs, which the loop executes.

use std::{collections::BTreeSet, time::Duration};

use metrics::counter;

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
        },
    },
    id::PeerId,
    metrics as names, rt,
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
/// Mean delay from receiving a suspicion to probing the suspect, in a small network.
const SUSPECT_JITTER: Duration = Duration::from_millis(100);
/// The probe delay per live peer. The delay grows so that a live suspect refutes before most nodes
/// probe it.
const SUSPECT_JITTER_PEER: Duration = Duration::from_millis(5);
/// Upper bound of the mean probe delay.
const MAX_SUSPECT_JITTER: Duration = Duration::from_secs(5);
/// How long suspicions from other nodes are deferred after a message from the suspect arrived.
const CONTACT_GRACE: Duration = Duration::from_secs(2);

pub(super) struct Detector {
    liveness: Liveness,
    /// The neighbour that was sent the last heartbeat.
    last_pinged: Option<PeerId>,
    /// Peers that recently proved to be alive.
    answered: Cooldown<PeerId>,
    /// Incarnations that this node recently announced as suspects.
    announced_suspects: Cooldown<(PeerId, u64)>,
    /// Peers declared dead whose suspicion was recently announced again.
    disputed: Cooldown<PeerId>,
}

impl Detector {
    pub(super) fn new() -> Self {
        Self {
            liveness: Liveness::default(),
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
            CloseCode::ShuttingDown => self.on_reported_suspect(cx, peer, boot),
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
            announce,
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
        let now = rt::now();
        let grown = SUSPECT_JITTER_PEER.saturating_mul(cx.live_len());
        let jitter = rt::jitter(grown.clamp(SUSPECT_JITTER, MAX_SUSPECT_JITTER));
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

    /// Suspects a peer that another node has declared dead, unless we hold a newer version of its entry.
    #[must_use]
    pub(super) fn on_gone(&mut self, cx: &Context, peer: PeerId, version: Version) -> Vec<Output> {
        match cx.catalog.live(&peer) {
            Some(held) if held.version() <= version => {
                self.on_reported_suspect(cx, peer, held.body().boot)
            }
            _ => Vec::new(),
        }
    }

    #[must_use]
    pub(super) fn on_connection(&mut self, peer: PeerId, now: rt::Instant) -> Vec<Output> {
        self.answered.start(peer, now);
        self.on_alive(peer)
    }

    /// Clears any suspicion of a peer that has proved to be alive.
    #[must_use]
    pub(super) fn on_alive(&mut self, peer: PeerId) -> Vec<Output> {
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
            let heartbeat = outbound::heartbeat(cx.shared.clone(), connection);
            cx.shared.tasks.spawn(heartbeat);
        }
    }

    #[must_use]
    pub(super) fn probe(&mut self, cx: &mut Context, probe: Probe) -> Vec<Output> {
        let peer = probe.peer;
        // A peer that has departed in the meantime needs no probe.
        let is_live = !cx.has_departed() && cx.catalog.live(&peer).is_some();
        let addr = cx.addr(&peer).filter(|_| is_live);
        match addr {
            Some(addr) => {
                counter!(names::DISCOVERY_PROBES).increment(1);
                cx.peers.on_asking(peer, rt::now());
                let probe = outbound::probe(cx.shared.clone(), addr, probe);
                cx.shared.tasks.spawn(probe);
                Vec::new()
            }
            None => self.handle(Input::Alive { peer }),
        }
    }

    #[must_use]
    pub(super) fn on_probed(&mut self, probe: Probe, alive: bool) -> Vec<Output> {
        let input = if alive {
            self.answered.start(probe.peer, rt::now());
            Input::Answered(probe)
        } else {
            Input::Silent(probe)
        };
        self.handle(input)
    }

    /// Returns the announcement of a suspicion, for the loop to broadcast.
    #[must_use]
    pub(super) fn announce_suspicion(&mut self, peer: PeerId, boot: u64) -> Announcement {
        self.announced_suspects.start((peer, boot), rt::now());
        let (nonce, news) = (rt::random_u64(), News::Suspect { peer, boot });
        Announcement { nonce, news }
    }

    /// Records that some node has announced the suspicion of a peer that this node has declared dead.
    pub(super) fn on_disputed(&mut self, peer: PeerId, now: rt::Instant) {
        self.disputed.start(peer, now);
    }

    pub(super) fn is_disputed(&self, peer: &PeerId, now: rt::Instant) -> bool {
        self.disputed.contains(peer, now)
    }

    pub(super) fn sweep(&mut self, now: rt::Instant) {
        self.answered.sweep(now);
        self.announced_suspects.sweep(now);
        self.disputed.sweep(now);
    }
}
