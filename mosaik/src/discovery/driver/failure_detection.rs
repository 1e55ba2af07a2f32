//! Drives the failure detector: heartbeats, silent connections, probes, suspicions, and retries of
//! lost peers.

use std::time::Duration;

use metrics::counter;

use super::{
    dissemination::draw,
    event_loop::{Driver, HEARTBEAT, SYNC_INTERVAL, Timer},
};
use crate::{
    discovery::{
        announcement::{Announcement, News},
        outbound::{self, Target},
        proto::{catalog, entry::Version, liveness, silence::CHECK_INTERVAL, sync::MAX_GONE},
    },
    id::{PeerAddr, PeerId},
    metrics as names, rt,
    transport::{CloseCode, KEEP_ALIVE},
};

/// How late a keep-alive may be before its peer is suspected. Three round trips are added to allow
/// for a retransmission.
const KEEP_ALIVE_GRACE: Duration = Duration::from_millis(400);
/// Mean delay from receiving a suspicion to probing the suspect, in a small network.
const SUSPECT_JITTER: Duration = Duration::from_millis(100);
/// The probe delay per live peer. The delay grows so that a live suspect refutes before most nodes
/// probe it.
const SUSPECT_JITTER_PEER: Duration = Duration::from_millis(5);
/// Upper bound of the mean probe delay.
const MAX_SUSPECT_JITTER: Duration = Duration::from_secs(5);
/// How long suspicions from other nodes are deferred after a message from the suspect arrived.
const CONTACT_GRACE: Duration = Duration::from_secs(2);
/// Base delay from losing a peer to the first retry. The delay doubles with each retry, up to
/// [`SYNC_INTERVAL`]. [`LIVE_PER_LOST`] lengthens it further.
const REVISIT: Duration = Duration::from_secs(2);
/// Number of live peers at which the first delay is twice `REVISIT`.
const REVISIT_PEERS: u32 = 50;
/// Above this ratio of live to lost peers, the delays after the first grow in proportion, because
/// all nodes dial the same peers.
const LIVE_PER_LOST: u32 = 2;
/// Maximum factor by which `LIVE_PER_LOST` lengthens the delays.
const MAX_REVISIT_FACTOR: u32 = 15;
/// Maximum number of lost peers that are redialed continuously. Further lost peers are retried one
/// at a time.
const MAX_REDIALED: usize = 64;

impl Driver {
    /// Handles a failed dial. Suspects the dialed incarnation if its entry still lists the dialed
    /// address.
    pub(super) fn on_unreached(&mut self, target: &Target) {
        let Some(boot) = target
            .boot
            .filter(|_| self.boot_at(&target.addr) == target.boot)
        else {
            return;
        };
        let peer = target.addr.peer;
        // The fault may lie with this node or the route. Repeated announcements would make other
        // nodes probe each time.
        let announce = !self.announced_suspects.contains(&(peer, boot), rt::now());
        self.lost(peer, boot, announce);
    }

    /// Returns the incarnation of the live peer whose entry lists exactly `addr`.
    pub(super) fn boot_at(&self, addr: &PeerAddr) -> Option<u64> {
        let live = self.catalog.live(&addr.peer).map(|record| record.body());
        live.filter(|body| body.addr == *addr).map(|body| body.boot)
    }

    /// Suspects an incarnation on first-hand evidence.
    pub(super) fn lost(&mut self, peer: PeerId, boot: u64, announce: bool) {
        if let Some(version) = self.live_version(&peer, boot) {
            self.suspect(liveness::Input::Lost {
                peer,
                boot,
                version,
                announce,
            });
        }
    }

    /// Pings the next neighbour.
    pub(super) fn heartbeat(&mut self) {
        // Jitter keeps the heartbeats of several neighbours from synchronizing.
        self.timers.set(rt::jitter(HEARTBEAT), Timer::Heartbeat);
        let neighbours = self.gossip.neighbours();
        let next = self
            .last_pinged
            .and_then(|last_pinged| {
                neighbours
                    .range(last_pinged..)
                    .find(|peer| **peer > last_pinged)
            })
            .or_else(|| neighbours.first());
        self.last_pinged = next.copied();
        let connection = self
            .last_pinged
            .and_then(|peer| self.shared.pool.get(&peer));
        if let Some(connection) = connection
            && !self.departed
        {
            let heartbeat = outbound::heartbeat(self.shared.clone(), connection);
            self.shared.tasks.spawn(heartbeat);
        }
    }

    /// Suspects the peers whose keep-alives have stopped. Their connections would break too, but later.
    pub(super) fn check_silence(&mut self) {
        self.timers.set(CHECK_INTERVAL, Timer::CheckSilence);
        for connection in self.shared.pool.connections() {
            let peer = connection.peer();
            let rtt = self.shared.rtts.get(&peer).unwrap_or_default();
            let limit = KEEP_ALIVE + KEEP_ALIVE_GRACE + rtt * 3;
            if let Some(connected) = self.connected.get_mut(&peer)
                && connected.silence.check(connection.activity(), limit)
            {
                self.lost(peer, connection.boot(), true);
            }
        }
    }

    /// Handles a second-hand report that an incarnation of another peer did not answer.
    pub(super) fn on_reported_suspect(&mut self, peer: PeerId, boot: u64) {
        let Some(version) = self.live_version(&peer, boot) else {
            return;
        };
        let now = rt::now();
        let grown = SUSPECT_JITTER_PEER.saturating_mul(self.live_len());
        let jitter = rt::jitter(grown.clamp(SUSPECT_JITTER, MAX_SUSPECT_JITTER));
        // Recent first-hand contact outweighs the report. The added delay also limits the rate of
        // probes, however often a false report is repeated.
        let last_contact = self.connected.get(&peer).map_or(Duration::ZERO, |c| {
            CONTACT_GRACE.saturating_sub(now.duration_since(c.last_contact))
        });
        let jitter = jitter + last_contact.max(self.answered.left(&peer, now));
        self.suspect(liveness::Input::Reported {
            peer,
            boot,
            version,
            jitter,
        });
    }

    /// Suspects the peers that another node has declared dead, unless we hold a newer version of
    /// their entry.
    pub(super) fn on_gone(&mut self, gone: Vec<(PeerId, Version)>) {
        for (peer, version) in gone {
            let held = self.catalog.live(&peer);
            let boot = held.filter(|record| record.version() <= version);
            if let Some(boot) = boot.map(|record| record.body().boot) {
                self.on_reported_suspect(peer, boot);
            }
        }
    }

    /// Records that a message arrived on the peer's connection.
    pub(super) fn on_contact(&mut self, peer: PeerId) {
        if let Some(connected) = self.connected.get_mut(&peer) {
            connected.last_contact = rt::now();
            self.on_alive(peer);
        }
    }

    /// Clears any suspicion of a peer that has proved to be alive.
    pub(super) fn on_alive(&mut self, peer: PeerId) {
        if self.liveness.suspects(&peer) {
            self.suspect(liveness::Input::Alive { peer });
        }
    }

    /// Passes an input to the failure detector and executes the outputs.
    pub(super) fn suspect(&mut self, input: liveness::Input) {
        let mut out = Vec::new();
        self.liveness.handle(input, &mut out);
        for output in out {
            match output {
                liveness::Output::SetTimer(delay, timer) => {
                    self.timers.set(delay, Timer::Liveness(timer));
                }
                liveness::Output::Probe(probe) => self.probe(probe),
                liveness::Output::Announce { peer, boot } => self.announce_suspicion(peer, boot),
                liveness::Output::DeclareDead {
                    peer,
                    boot,
                    witnessed,
                } => self.declare_dead(peer, boot, witnessed),
            }
        }
    }

    /// Announces suspicions of peers that this node has declared dead but a neighbour still lists.
    ///
    /// A live peer refutes with a newer entry. A node that was cut off thus recovers its catalog
    /// without dialing every peer.
    pub(super) fn dispute(&mut self, mut buried: Vec<(PeerId, u64)>) {
        let now = rt::now();
        buried.retain(|(peer, _)| !self.disputed.contains(peer, now));
        if buried.len() > MAX_GONE {
            // The next exchanges bring the rest.
            self.settle_soon();
        }
        for (peer, boot) in buried.into_iter().take(MAX_GONE) {
            self.disputed.start(peer, now);
            self.announce_suspicion(peer, boot);
        }
    }

    fn announce_suspicion(&mut self, peer: PeerId, boot: u64) {
        self.announced_suspects.start((peer, boot), rt::now());
        let (nonce, news) = (rt::random_u64(), News::Suspect { peer, boot });
        self.broadcast(&Announcement { nonce, news });
    }

    pub(super) fn on_probed(&mut self, probe: liveness::Probe, alive: bool) {
        let input = if alive {
            self.answered.start(probe.peer, rt::now());
            liveness::Input::Answered(probe)
        } else {
            liveness::Input::Silent(probe)
        };
        self.suspect(input);
    }

    /// Tries to reach a random lost peer. If no node has a bootstrap peer across a partition, only
    /// these retries reconnect the network.
    pub(super) fn revisit(&mut self) {
        let now = rt::now();
        if self.revisit_at.is_none_or(|at| now < at) {
            return;
        }
        self.revisit_at = None;
        let tombstones = self.catalog.tombstones();
        if self.departed || tombstones.lost_len() == 0 {
            return;
        }
        let wait = self.revisit_backoff.step();
        let lost = u32::try_from(tombstones.lost_len()).unwrap_or(u32::MAX);
        let factor = (self.live_len() / lost / LIVE_PER_LOST).clamp(1, MAX_REVISIT_FACTOR);
        self.revisit_in(rt::jitter(wait * factor));
        if self.revisited.is_some_and(|p| self.syncing.contains(&p)) {
            return;
        }
        let tombstones = self.catalog.tombstones();
        let lost = draw(tombstones.iter_lost(), tombstones.lost_len());
        self.revisited = lost.map(|record| record.peer());
        if let Some(peer) = self.revisited {
            self.sync_soon(peer);
        }
    }

    /// Redials the lost peers, because a relay may connect them again.
    pub(super) fn revisit_all(&mut self) {
        let lost = self.catalog.tombstones().iter_lost().take(MAX_REDIALED);
        for peer in Vec::from_iter(lost.map(|record| record.peer())) {
            self.redial(peer);
        }
    }

    /// Resets the retry back-off after a peer is lost.
    pub(super) fn revisit_soon(&mut self) {
        let grown = REVISIT + REVISIT.saturating_mul(self.live_len()) / REVISIT_PEERS;
        self.revisit_backoff = rt::Backoff::new(grown.min(SYNC_INTERVAL), SYNC_INTERVAL);
        self.revisit_in(rt::jitter(self.revisit_backoff.first));
    }

    /// Sets the retry timer, unless it is already due sooner.
    fn revisit_in(&mut self, delay: Duration) {
        let at = rt::now() + delay;
        if self.revisit_at.is_none_or(|set| at < set) {
            self.revisit_at = Some(at);
            self.timers.set(delay, Timer::Revisit);
        }
    }

    /// Returns the version of the peer's entry if the peer is live with this incarnation.
    fn live_version(&self, peer: &PeerId, boot: u64) -> Option<Version> {
        let record = self.catalog.live(peer)?;
        (record.body().boot == boot).then(|| record.version())
    }

    fn live_len(&self) -> u32 {
        u32::try_from(self.catalog.live_len()).unwrap_or(u32::MAX)
    }

    /// Declares an incarnation dead after an unanswered probe. `witnessed` means that this node
    /// itself lost a connection to the peer.
    fn declare_dead(&mut self, peer: PeerId, boot: u64, witnessed: bool) {
        if self.live_version(&peer, boot).is_none() {
            return;
        }
        counter!(names::DISCOVERY_DEATHS).increment(1);
        self.update_catalog(catalog::Input::Died { peer, boot });
        let connection = self.shared.pool.get(&peer);
        if let Some(silent) = connection.filter(|c| c.boot() == boot) {
            silent.close(CloseCode::TimedOut, "no answer to a probe");
        }
        if witnessed {
            self.redial(peer);
        }
    }

    /// Redials a lost peer continuously for a short time, in case only the link is briefly down.
    ///
    /// Only nodes that were connected to the lost peer redial it. The lost peer signs a newer entry
    /// as soon as any node reaches it.
    fn redial(&mut self, peer: PeerId) {
        let lost = self.catalog.tombstones().lost(&peer);
        let addr = lost.map(|record| record.body().addr.clone());
        if let Some(addr) = addr
            && !self.departed
            && self.redialed.len() < MAX_REDIALED
            && self.redialed.insert(peer)
        {
            let redial = outbound::redial(self.shared.clone(), addr);
            self.shared.leaving.spawn(redial);
        }
    }

    fn probe(&mut self, probe: liveness::Probe) {
        let peer = probe.peer;
        // A peer that has departed in the meantime needs no probe.
        let is_live = !self.departed && self.catalog.live(&peer).is_some();
        let addr = self.addr(&peer).filter(|_| is_live);
        match addr {
            Some(addr) => {
                counter!(names::DISCOVERY_PROBES).increment(1);
                self.asking.start(peer, rt::now());
                let probe = outbound::probe(self.shared.clone(), addr, probe);
                self.shared.tasks.spawn(probe);
            }
            None => self.suspect(liveness::Input::Alive { peer }),
        }
    }
}
