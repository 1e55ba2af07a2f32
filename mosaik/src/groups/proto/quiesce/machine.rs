//! One member's state machine for quiescing and waking.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use super::super::log_id::LogId;
use crate::id::MemberId;

/// Maximum time that a group stays quiesced. The leader then wakes all members, even if nothing has
/// happened.
pub(super) const LONGEST: Duration = Duration::from_secs(120);

/// The Raft state that all quiesced members share. A member wakes if its own state changes from
/// this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Pact {
    pub(crate) term: u64,
    /// The last log entry, which is committed.
    pub(crate) last: LogId,
}

/// A message of the quiescence protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The leader asks a member to quiesce.
    Rest(Pact),
    /// The member confirms that it has quiesced.
    Resting(Pact),
    /// Wakes the receiver, or declines a request to quiesce.
    Stir,
}

/// The local member's current Raft state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) me: MemberId,
    pub(crate) leader: Option<MemberId>,
    pub(crate) term: u64,
    /// The last entry of the log.
    pub(crate) last: Option<LogId>,
    /// The last committed entry.
    pub(crate) committed: Option<LogId>,
    pub(crate) others: BTreeSet<MemberId>,
    /// On the leader: whether all other members are connected and caught up, and no membership
    /// change is due.
    pub(crate) settled: bool,
    /// Number of requests to this member that append no log entry.
    pub(crate) asked: u64,
}

impl Facts {
    fn pact(&self) -> Option<Pact> {
        let last = self.last.filter(|_| self.last == self.committed)?;
        Some(Pact {
            term: self.term,
            last,
        })
    }

    fn leads(&self) -> bool {
        self.leader == Some(self.me)
    }
}

/// An input to the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Event {
    /// Time may have passed, or the facts may have changed.
    Look,
    /// A message arrived from a member.
    Said(MemberId, Message),
    /// The group has work to do, or a member has connected or disconnected.
    Stirred,
    /// The node heartbeats of a watched member have stopped.
    Silent,
}

/// An action for the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Output {
    Tell(MemberId, Message),
    /// Pause Raft's timers and heartbeats.
    Still,
    /// Resume heartbeats if this member leads. Raft's timers stay paused.
    Wake,
    /// Resume Raft's timers.
    Run,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Timing {
    /// How long a group must be idle before it quiesces.
    pub(crate) after: Duration,
    /// How long members may take to agree to quiesce, and how long a woken leader may take to send
    /// a heartbeat.
    pub(crate) patience: Duration,
}

/// The node heartbeats that a member must send and expect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Watch {
    /// The members that must receive this node's heartbeats.
    pub(crate) show: BTreeSet<MemberId>,
    /// Whether to wake if one of these members falls silent.
    pub(crate) hear: bool,
}

/// One member's quiescence state. Times are milliseconds on one monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Quiesce {
    timing: Timing,
    state: State,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum State {
    /// Raft is running. An idle leader records when it became idle, with its Raft state and request
    /// count at that time.
    Awake(Option<(u64, Pact, u64)>),
    /// The leader waits for all other members to quiesce.
    Asking {
        pact: Pact,
        since: u64,
        asked: u64,
        others: BTreeSet<MemberId>,
        resting: BTreeSet<MemberId>,
    },
    /// This member is quiesced together with the members in `with`.
    Resting {
        pact: Pact,
        since: u64,
        leader: MemberId,
        with: BTreeSet<MemberId>,
    },
    /// A woken follower gives the leader time to send a heartbeat.
    Waking { until: u64 },
}

impl Quiesce {
    /// Starts in the awake state.
    pub(crate) fn new(timing: Timing) -> Self {
        let state = State::Awake(None);
        Self { timing, state }
    }

    /// Sets how long the group must be idle before it quiesces.
    pub(crate) fn rest_after(&mut self, idle: Duration) {
        self.timing.after = idle;
    }

    /// Whether this member is quiesced.
    pub(crate) fn rests(&self) -> bool {
        matches!(self.state, State::Resting { .. })
    }

    /// The node heartbeats that the current state requires.
    pub(crate) fn watch(&self) -> Watch {
        match &self.state {
            State::Awake(_) | State::Waking { .. } => Watch::default(),
            State::Asking { others, .. } => Watch {
                show: others.clone(),
                hear: false,
            },
            State::Resting { with, .. } => Watch {
                show: with.clone(),
                hear: true,
            },
        }
    }

    /// The latest time at which `handle` must be called again.
    pub(crate) fn deadline(&self) -> Option<u64> {
        match &self.state {
            State::Awake(quiet) => quiet.map(|(since, ..)| after(since, self.timing.after)),
            State::Asking { since, .. } => Some(after(*since, self.timing.patience)),
            State::Resting { since, .. } => Some(after(*since, LONGEST)),
            State::Waking { until } => Some(*until),
        }
    }

    /// Processes an event, given the member's current Raft state.
    pub(crate) fn handle(&mut self, now: u64, facts: &Facts, event: Event) -> Vec<Output> {
        let mut out = Vec::new();
        match event {
            Event::Look => {}
            Event::Stirred => self.stir(now, facts, true, &mut out),
            // A follower notifies no one: the remaining members find a leader by themselves.
            Event::Silent => self.stir(now, facts, facts.leads(), &mut out),
            Event::Said(from, Message::Rest(pact)) => self.asked(now, facts, from, pact, &mut out),
            Event::Said(from, Message::Resting(pact)) => {
                if let State::Asking {
                    pact: ours,
                    resting,
                    others,
                    ..
                } = &mut self.state
                    && *ours == pact
                    && others.contains(&from)
                {
                    resting.insert(from);
                }
            }
            Event::Said(_, Message::Stir) => self.stir(now, facts, facts.leads(), &mut out),
        }
        self.look(now, facts, &mut out);
        if event == Event::Silent && matches!(self.state, State::Waking { .. }) {
            // Detecting the silence already took long enough, so skip the grace period.
            self.run(&mut out);
        }
        out
    }

    fn look(&mut self, now: u64, facts: &Facts, out: &mut Vec<Output>) {
        match &mut self.state {
            State::Awake(quiet) => {
                let pact = facts.pact().filter(|_| facts.leads() && facts.settled);
                let Some(pact) = pact else {
                    *quiet = None;
                    return;
                };
                match quiet {
                    Some((since, known, asked)) if (*known, *asked) == (pact, facts.asked) => {
                        if now >= after(*since, self.timing.after) {
                            self.ask(now, facts, pact, out);
                        }
                    }
                    _ => *quiet = Some((now, pact, facts.asked)),
                }
            }
            State::Asking {
                pact,
                since,
                asked,
                others,
                resting,
            } => {
                let same = facts.leads()
                    && facts.settled
                    && (facts.pact(), facts.asked) == (Some(*pact), *asked)
                    && facts.others == *others;
                if !same || now >= after(*since, self.timing.patience) {
                    self.stir(now, facts, true, out);
                } else if *resting == facts.others {
                    let pact = *pact;
                    self.rest(now, facts, pact, facts.others.clone(), out);
                }
            }
            State::Resting {
                pact,
                since,
                leader,
                with,
            } => {
                let same = facts.pact() == Some(*pact) && facts.leader == Some(*leader);
                let leads = facts.leads();
                if !same {
                    // Raft has just received the change from another member, so its timers are
                    // fresh.
                    let with = std::mem::take(with);
                    self.wake(with.into_iter().filter(|_| leads), out);
                    self.run(out);
                } else if leads && (*with != facts.others || now >= after(*since, LONGEST)) {
                    self.stir(now, facts, true, out);
                }
            }
            State::Waking { until } => {
                if now >= *until {
                    self.run(out);
                }
            }
        }
    }

    /// Asks all other members to quiesce. Called on the leader.
    fn ask(&mut self, now: u64, facts: &Facts, pact: Pact, out: &mut Vec<Output>) {
        if facts.others.is_empty() {
            return self.rest(now, facts, pact, BTreeSet::new(), out);
        }
        let rest = |member: &MemberId| Output::Tell(*member, Message::Rest(pact));
        out.extend(facts.others.iter().map(rest));
        self.state = State::Asking {
            pact,
            since: now,
            asked: facts.asked,
            others: facts.others.clone(),
            resting: BTreeSet::new(),
        };
    }

    /// Handles a leader's request to quiesce.
    fn asked(
        &mut self,
        now: u64,
        facts: &Facts,
        from: MemberId,
        pact: Pact,
        out: &mut Vec<Output>,
    ) {
        let agrees = facts.leader == Some(from) && !facts.leads() && facts.pact() == Some(pact);
        let answer = if agrees {
            Message::Resting(pact)
        } else {
            Message::Stir
        };
        out.push(Output::Tell(from, answer));
        if agrees && !self.rests() {
            self.rest(now, facts, pact, BTreeSet::from([from]), out);
        }
    }

    fn rest(
        &mut self,
        now: u64,
        facts: &Facts,
        pact: Pact,
        with: BTreeSet<MemberId>,
        out: &mut Vec<Output>,
    ) {
        out.push(Output::Still);
        self.state = State::Resting {
            pact,
            since: now,
            leader: facts.leader.unwrap_or(facts.me),
            with,
        };
    }

    /// Wakes this member. If `notify` is true, also wakes the members that it quiesced with.
    fn stir(&mut self, now: u64, facts: &Facts, tell: bool, out: &mut Vec<Output>) {
        match &mut self.state {
            State::Awake(quiet) => *quiet = None,
            State::Waking { .. } => {}
            State::Asking { others, .. } => {
                let others = std::mem::take(others);
                // The leader has not paused its own timers yet.
                out.extend(
                    others
                        .into_iter()
                        .map(|member| Output::Tell(member, Message::Stir)),
                );
                self.state = State::Awake(None);
            }
            State::Resting { with, .. } => {
                let with = std::mem::take(with);
                self.wake(with.into_iter().filter(|_| tell), out);
                if facts.leads() {
                    self.run(out);
                } else {
                    let until = after(now, self.timing.patience);
                    self.state = State::Waking { until };
                }
            }
        }
    }

    fn wake(&mut self, tell: impl Iterator<Item = MemberId>, out: &mut Vec<Output>) {
        out.push(Output::Wake);
        out.extend(tell.map(|member| Output::Tell(member, Message::Stir)));
    }

    fn run(&mut self, out: &mut Vec<Output>) {
        out.push(Output::Run);
        self.state = State::Awake(None);
    }
}

fn after(moment: u64, time: Duration) -> u64 {
    moment.saturating_add(millis(time))
}

/// Converts to whole milliseconds, the time unit of this module.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
