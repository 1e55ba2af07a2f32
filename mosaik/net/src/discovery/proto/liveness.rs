//! The failure detector: a suspected peer is probed, and declared dead if it does not answer.
//!
//! First-hand evidence is an unanswered heartbeat, or a connection that falls silent or closes
//! unexpectedly. The node then probes the peer immediately and announces the suspicion. A few other
//! nodes probe the peer too, after a random delay. A node declares a peer dead after its own probe
//! fails, or on the [verdicts](super::verdicts) of two others, so one bad link misleads no other
//! node. This follows the suspicion mechanism of SWIM (Das, Gupta and Motivala, 2002).
//!
//! A live suspect *refutes* by signing a newer entry, which clears the suspicion before most nodes
//! have probed. However, an entry signed just before a crash may arrive late and resemble a
//! refutation. So a node with first-hand evidence and an unanswered probe waits and probes once
//! more before it decides.

use std::time::Duration;

use mosaik_base::{compact::VecMap, id::PeerId};

use super::entry::Version;

/// Maximum number of suspects. Further failures are left to anti-entropy and expiry.
pub(crate) const MAX_SUSPECTS: usize = 1024;
/// Delay before the second probe of a peer that refuted but did not answer the first probe.
pub(crate) const RECHECK: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Input {
    /// First-hand evidence against an incarnation: a silent or unexpectedly closed connection, a
    /// failed dial, or an unanswered heartbeat.
    Lost {
        peer: PeerId,
        boot: u64,
        /// The version of the peer's entry. A newer version refutes the suspicion.
        version: Version,
        /// Whether to announce the suspicion to other nodes.
        announce: bool,
    },
    /// Another node suspects an incarnation of the peer.
    Reported {
        peer: PeerId,
        boot: u64,
        /// The version of the peer's entry. A newer version refutes the suspicion.
        version: Version,
        /// How long to wait before probing; random.
        jitter: Duration,
    },
    /// A newer entry of the peer was accepted.
    Refuted {
        peer: PeerId,
        version: Version,
    },
    TimerFired(Timer),
    /// The peer proved to be alive by other means than answering a probe.
    Alive {
        peer: PeerId,
    },
    /// The peer answered a probe.
    Answered(Probe),
    /// The peer did not answer a probe in time.
    Silent(Probe),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Output {
    SetTimer(Duration, Timer),
    /// Ping the peer.
    Probe(Probe),
    /// Announce the suspicion to other nodes.
    Announce {
        peer: PeerId,
        boot: u64,
    },
    /// Remove the incarnation from the catalog.
    DeclareDead {
        peer: PeerId,
        boot: u64,
        /// Whether the evidence was first-hand. If so, only the link to the peer may be broken.
        witnessed: bool,
    },
}

/// A probe of a peer. `number` distinguishes it from earlier probes, whose results are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Probe {
    pub(crate) peer: PeerId,
    pub(crate) number: u64,
}

/// The timer for a probe. `number` distinguishes it from the timers of earlier suspicions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Timer {
    peer: PeerId,
    number: u64,
}

/// The failure detector's table of suspects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Liveness {
    suspects: VecMap<PeerId, Suspect>,
    next: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Suspect {
    boot: u64,
    version: Version,
    /// The number of the pending timer or probe.
    number: u64,
    probing: bool,
    /// Whether the evidence is first-hand.
    witnessed: bool,
    /// Whether to announce the suspicion again with the second probe.
    announce: bool,
    refuted: Option<Version>,
    rechecked: bool,
}

impl Liveness {
    pub(crate) fn handle(&mut self, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Lost {
                peer,
                boot,
                version,
                announce,
            } => self.on_lost(peer, boot, version, announce, out),
            Input::Reported {
                peer,
                boot,
                version,
                jitter,
            } => {
                let known = self.suspects.get(&peer).is_some_and(|s| s.boot == boot);
                if !known && let Some(suspect) = self.suspect(peer, boot, version) {
                    let number = suspect.number;
                    out.push(Output::SetTimer(jitter, Timer { peer, number }));
                }
            }
            Input::Refuted { peer, version } => self.on_refuted(peer, version),
            Input::TimerFired(Timer { peer, number }) => {
                if let Some(suspect) = self.suspects.get_mut(&peer)
                    && suspect.number == number
                    && !std::mem::replace(&mut suspect.probing, true)
                {
                    out.push(Output::Probe(Probe { peer, number }));
                    if suspect.rechecked && suspect.announce {
                        let boot = suspect.boot;
                        out.push(Output::Announce { peer, boot });
                    }
                }
            }
            Input::Alive { peer } => {
                self.suspects.remove(&peer);
            }
            Input::Answered(probe) => {
                if self.waits_for(probe) {
                    self.suspects.remove(&probe.peer);
                }
            }
            Input::Silent(probe) => self.on_silent(probe, out),
        }
    }

    pub(crate) fn suspects(&self, peer: &PeerId) -> bool {
        self.suspects.contains_key(peer)
    }

    /// Whether the peer is suspected on first-hand evidence.
    pub(crate) fn is_witnessed(&self, peer: &PeerId) -> bool {
        self.suspects
            .get(peer)
            .is_some_and(|suspect| suspect.witnessed)
    }

    /// Ends the suspicion of a peer that has left the catalog.
    pub(crate) fn forget(&mut self, peer: &PeerId) {
        self.suspects.remove(peer);
    }

    fn on_lost(
        &mut self,
        peer: PeerId,
        boot: u64,
        version: Version,
        announce: bool,
        out: &mut Vec<Output>,
    ) {
        let Some(suspect) = self.suspect(peer, boot, version) else {
            return;
        };
        suspect.witnessed = true;
        suspect.announce |= announce;
        if !std::mem::replace(&mut suspect.probing, true) {
            let number = suspect.number;
            out.push(Output::Probe(Probe { peer, number }));
            if announce {
                out.push(Output::Announce { peer, boot });
            }
        }
    }

    fn on_refuted(&mut self, peer: PeerId, version: Version) {
        let Some(suspect) = self.suspects.get_mut(&peer) else {
            return;
        };
        if version <= suspect.version {
            return;
        }
        if suspect.witnessed && suspect.probing && !suspect.rechecked {
            suspect.refuted = Some(version);
        } else {
            self.suspects.remove(&peer);
        }
    }

    fn on_silent(&mut self, probe: Probe, out: &mut Vec<Output>) {
        if !self.waits_for(probe) {
            return;
        }
        let peer = probe.peer;
        self.next += 1;
        let number = self.next;
        let Some(suspect) = self.suspects.get_mut(&peer) else {
            return;
        };
        match suspect.refuted.take() {
            Some(version) => {
                suspect.version = version;
                suspect.number = number;
                suspect.probing = false;
                suspect.rechecked = true;
                out.push(Output::SetTimer(RECHECK, Timer { peer, number }));
            }
            None => {
                let boot = suspect.boot;
                let witnessed = suspect.witnessed;
                self.suspects.remove(&peer);
                out.push(Output::DeclareDead {
                    peer,
                    boot,
                    witnessed,
                });
            }
        }
    }

    pub(crate) fn waits_for(&self, probe: Probe) -> bool {
        let suspect = self.suspects.get(&probe.peer);
        suspect.is_some_and(|s| s.probing && s.number == probe.number)
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.suspects.len()
    }

    fn suspect(&mut self, peer: PeerId, boot: u64, version: Version) -> Option<&mut Suspect> {
        let known = self.suspects.get(&peer).map(|suspect| suspect.boot);
        if known.is_none() && self.suspects.len() >= MAX_SUSPECTS {
            return None;
        }
        // A different incarnation starts a new suspicion. Probes of the previous incarnation no
        // longer count.
        if known != Some(boot) {
            self.next += 1;
            let fresh = Suspect {
                boot,
                version,
                number: self.next,
                probing: false,
                witnessed: false,
                announce: false,
                refuted: None,
                rechecked: false,
            };
            self.suspects.insert(peer, fresh);
        }
        self.suspects.get_mut(&peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: PeerId = PeerId::from_bytes([1; 32]);
    const JITTER: Duration = Duration::from_millis(10);
    const OLD: Version = Version {
        started: 1,
        update: 1,
    };
    const NEW: Version = Version {
        started: 1,
        update: 2,
    };

    fn lost(boot: u64) -> Input {
        Input::Lost {
            peer: PEER,
            boot,
            version: OLD,
            announce: true,
        }
    }

    fn reported(boot: u64) -> Input {
        Input::Reported {
            peer: PEER,
            boot,
            version: OLD,
            jitter: JITTER,
        }
    }

    fn refuted(version: Version) -> Input {
        let peer = PEER;
        Input::Refuted { peer, version }
    }

    fn probe(number: u64) -> Probe {
        Probe { peer: PEER, number }
    }

    fn timer(number: u64) -> Timer {
        Timer { peer: PEER, number }
    }

    fn announce(boot: u64) -> Output {
        Output::Announce { peer: PEER, boot }
    }

    fn declare_dead(boot: u64) -> Output {
        Output::DeclareDead {
            peer: PEER,
            boot,
            witnessed: true,
        }
    }

    fn check(inputs: &[Input], expected: &[Output]) {
        let mut liveness = Liveness::default();
        let mut out = Vec::new();
        for input in inputs {
            liveness.handle(*input, &mut out);
        }
        assert_eq!(out, expected);
    }

    #[test]
    fn silent_lost_peer_is_announced_and_declared_dead() {
        check(
            &[lost(1), lost(1), Input::Silent(probe(1))],
            &[Output::Probe(probe(1)), announce(1), declare_dead(1)],
        );
    }

    #[test]
    fn slow_peer_that_answers_stays() {
        let answered = Input::Answered(probe(1));
        let silent = Input::Silent(probe(1));
        let probed = [Output::Probe(probe(1)), announce(1)];
        check(&[lost(1), answered, silent], &probed);
        check(&[lost(1), Input::Alive { peer: PEER }, silent], &probed);
    }

    #[test]
    fn reported_suspect_is_probed_late_not_announced() {
        let buried = Output::DeclareDead {
            peer: PEER,
            boot: 1,
            witnessed: false,
        };
        check(
            &[
                reported(1),
                reported(1),
                Input::TimerFired(timer(1)),
                Input::Silent(probe(1)),
            ],
            &[
                Output::SetTimer(JITTER, timer(1)),
                Output::Probe(probe(1)),
                buried,
            ],
        );
    }

    #[test]
    fn timely_refutation_clears_suspicion() {
        // Second-hand suspicion: the refutation cancels the probe, or overrides its timeout.
        let waits = Output::SetTimer(JITTER, timer(1));
        let fired = Input::TimerFired(timer(1));
        check(&[reported(1), refuted(NEW), fired], &[waits]);
        check(
            &[reported(1), fired, refuted(NEW), Input::Silent(probe(1))],
            &[waits, Output::Probe(probe(1))],
        );
        // First-hand suspicion: the peer is probed once more, and cleared if it refutes again.
        let again = [
            Output::Probe(probe(1)),
            announce(1),
            Output::SetTimer(RECHECK, timer(2)),
            Output::Probe(probe(2)),
            announce(1),
        ];
        let newest = Version {
            started: 1,
            update: 3,
        };
        let inputs = [
            lost(1),
            refuted(NEW),
            Input::Silent(probe(1)),
            Input::TimerFired(timer(2)),
            refuted(newest),
            Input::Silent(probe(2)),
        ];
        check(&inputs, &again);
    }

    #[test]
    fn late_entry_does_not_save_dead_peer() {
        check(
            &[
                lost(1),
                refuted(NEW),
                Input::Silent(probe(1)),
                Input::TimerFired(timer(2)),
                refuted(NEW),
                Input::Silent(probe(2)),
            ],
            &[
                Output::Probe(probe(1)),
                announce(1),
                Output::SetTimer(RECHECK, timer(2)),
                Output::Probe(probe(2)),
                announce(1),
                declare_dead(1),
            ],
        );
        // Only a version above the suspected version refutes.
        check(
            &[lost(1), refuted(OLD), Input::Silent(probe(1))],
            &[Output::Probe(probe(1)), announce(1), declare_dead(1)],
        );
    }

    #[test]
    fn probe_of_earlier_incarnation_is_ignored() {
        check(
            &[
                lost(1),
                lost(2),
                Input::Silent(probe(1)),
                Input::Answered(probe(1)),
                Input::Silent(probe(2)),
            ],
            &[
                Output::Probe(probe(1)),
                announce(1),
                Output::Probe(probe(2)),
                announce(2),
                declare_dead(2),
            ],
        );
    }

    #[test]
    fn stale_timer_starts_no_probe() {
        let alive = Input::Alive { peer: PEER };
        check(
            &[reported(1), alive, reported(1), Input::TimerFired(timer(1))],
            &[
                Output::SetTimer(JITTER, timer(1)),
                Output::SetTimer(JITTER, timer(2)),
            ],
        );
    }

    #[test]
    fn suspicions_are_bounded() {
        let mut liveness = Liveness::default();
        for n in 0..MAX_SUSPECTS as u64 + 5 {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&n.to_le_bytes());
            let lost = Input::Lost {
                peer: PeerId::from_bytes(bytes),
                boot: 0,
                version: OLD,
                announce: true,
            };
            liveness.handle(lost, &mut Vec::new());
        }
        assert_eq!(liveness.len(), MAX_SUSPECTS);
    }
}
