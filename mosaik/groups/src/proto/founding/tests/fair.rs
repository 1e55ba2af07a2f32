//! Checks that a model state leads to an established charter if no further faults occur.
//!
//! The rest of the run is simulated with the protocol's own timers. Messages in flight are lost,
//! all machines are up, and every pair reconnects. A deployment reaches all machines.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{compact::VecMap, id::MemberId};

use super::{
    super::{
        Founding,
        charter::{Charter, CharterId},
        message::{Input, Message, Output, Timer},
        verdict::Claim,
    },
    charter_id, fired,
    model::{Plan, State},
    recovery,
};

/// Time limit for the simulated run.
const DEADLINE: Duration = Duration::from_secs(120);
/// How long a message or a Raft request takes.
const LATENCY: Duration = Duration::from_millis(1);

/// A scheduled event of the simulation.
#[derive(Clone, Debug)]
enum Event {
    Input(usize, Input),
    Message(MemberId, MemberId, Message),
    Raft,
}

struct Run {
    nodes: Vec<Founding>,
    runs: Vec<VecMap<CharterId, Charter>>,
    holds: Vec<BTreeSet<CharterId>>,
    queue: VecMap<(Duration, usize), Event>,
    next: usize,
    next_charter: usize,
    now: Duration,
}

/// Whether some machine knows an established charter in `state` or later in the run.
pub(super) fn establishes(plan: &Plan, state: &State) -> bool {
    let machines = 0..state.nodes.len();
    let mut run = Run {
        nodes: state.nodes.iter().map(|n| n.founding.clone()).collect(),
        runs: vec![VecMap::new(); machines.len()],
        holds: state.nodes.iter().map(|n| n.holds.clone()).collect(),
        queue: VecMap::new(),
        next: 0,
        next_charter: state.charters.len(),
        now: Duration::ZERO,
    };
    for at in machines.clone() {
        plan.deploy(&mut run.nodes[at].config);
        let node = &state.nodes[at];
        for charter in state
            .charters
            .iter()
            .filter(|c| node.runs.contains(&c.charter_id))
        {
            run.runs[at].insert(charter.charter_id, Charter::clone(charter));
        }
        (0..node.unconfirmed.len())
            .for_each(|_| run.post(LATENCY, Event::Input(at, Input::Persisted)));
        run.resume_timers(at, &node.timers);
        for other in machines.clone().filter(|other| *other != at) {
            let old = &run.nodes[at].peers;
            let new = run.nodes[other].config.me;
            if let Some(boot) = old.get(&new.peer).map(|peer| peer.boot) {
                let lost = Input::PeerDisconnected(MemberId { boot, ..new });
                run.post(Duration::ZERO, Event::Input(at, lost));
            }
            run.post(LATENCY, Event::Input(at, Input::PeerConnected(new)));
        }
    }
    run.post(LATENCY, Event::Raft);
    run.until_established()
}

impl Run {
    fn post(&mut self, after: Duration, event: Event) {
        self.queue.insert((self.now + after, self.next), event);
        self.next += 1;
    }

    /// Schedules the state's timers and the timers that the model never fires, each with its full
    /// delay.
    fn resume_timers(&mut self, at: usize, timers: &BTreeSet<Timer>) {
        let config = &self.nodes[at].config;
        let timeout = config.founding_timeout;
        let resend = config.resend;
        let mut due: Vec<_> = timers.iter().map(|timer| (*timer, timeout)).collect();
        due.extend([(Timer::Resend, resend), (Timer::Settle, config.settle)]);
        due.push((Timer::Late, timeout));
        for (timer, after) in due {
            let charter_id = charter_id(0);
            self.post(after, Event::Input(at, fired(timer, charter_id)));
        }
    }

    fn until_established(&mut self) -> bool {
        while let Some(((time, _), event)) = self.queue.pop_first() {
            self.now = time;
            if self.nodes.iter().any(|node| node.established.is_some()) {
                return true;
            }
            if time > DEADLINE {
                return false;
            }
            match event {
                Event::Input(at, input) => self.feed(at, input),
                Event::Message(from, to, message) => {
                    if let Some(at) = self.at(to) {
                        self.feed(at, Input::Received { from, message });
                    }
                }
                Event::Raft => {
                    self.recover();
                    self.raft();
                    self.post(Duration::from_millis(20), Event::Raft);
                }
            }
        }
        false
    }

    fn at(&self, member: MemberId) -> Option<usize> {
        self.nodes.iter().position(|node| node.config.me == member)
    }

    fn feed(&mut self, at: usize, mut input: Input) {
        if let Input::TimerFired {
            charter_id: fresh, ..
        } = &mut input
        {
            *fresh = charter_id(self.next_charter);
            self.next_charter += 1;
        }
        let mut out = Vec::new();
        let me = self.nodes[at].config.me;
        self.nodes[at].handle(input, &mut out);
        for output in out {
            match output {
                Output::SetTimer(after, timer) => {
                    let charter_id = charter_id(0);
                    self.post(after, Event::Input(at, fired(timer, charter_id)));
                }
                Output::Persist(_) => self.post(LATENCY, Event::Input(at, Input::Persisted)),
                Output::Send { to, message } => self.post(LATENCY, Event::Message(me, to, message)),
                Output::Announce { to } => {
                    let claim = Claim {
                        charter: self.nodes[at].established.clone().unwrap(),
                        commands: false,
                        served: Duration::ZERO,
                    };
                    let message = Message::Established(claim);
                    self.post(LATENCY, Event::Message(me, to, message));
                }
                Output::StartRaft { charter, recovers } => {
                    self.runs[at].insert(charter.charter_id, charter);
                    if let Some(old) = recovers {
                        self.runs[at].remove(&old);
                    }
                }
                Output::StopRaft(charter_id) => {
                    self.runs[at].remove(&charter_id);
                    self.holds[at].remove(&charter_id);
                }
                _ => {}
            }
        }
    }

    fn recover(&mut self) {
        for at in 0..self.nodes.len() {
            if let Some(input) = recovery(&self.nodes[at], charter_id(self.next_charter)) {
                self.next_charter += 1;
                self.feed(at, input);
            }
        }
    }

    /// Simulates one round of Raft. Members that run a charter call its founders. If a majority
    /// runs the charter, they all append. If a majority has appended, they learn that the entry is
    /// committed.
    fn raft(&mut self) {
        let charters: VecMap<CharterId, Charter> = self
            .runs
            .iter()
            .flatten()
            .map(|(e, c)| (*e, c.clone()))
            .collect();
        for (charter_id, charter) in charters {
            let founders: Vec<usize> = charter
                .founders
                .iter()
                .filter_map(|m| self.at(*m))
                .collect();
            let running: Vec<usize> = founders
                .iter()
                .copied()
                .filter(|at| self.runs[*at].contains_key(&charter_id))
                .collect();
            let majority = charter.founders.len() / 2 + 1;
            let holding = running
                .iter()
                .filter(|at| self.holds[**at].contains(&charter_id))
                .count();
            for caller in &running {
                let from = self.nodes[*caller].config.me;
                for at in founders.iter().filter(|at| *at != caller) {
                    self.post(
                        LATENCY,
                        Event::Input(*at, Input::RaftCalled { from, charter_id }),
                    );
                }
            }
            if running.len() < majority {
                continue;
            }
            for at in running {
                let input = if holding >= majority {
                    Input::Committed(charter_id)
                } else {
                    self.holds[at].insert(charter_id);
                    Input::Appended(charter_id)
                };
                self.feed(at, input);
            }
        }
    }
}
