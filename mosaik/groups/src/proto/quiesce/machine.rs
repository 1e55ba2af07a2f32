//! One member's state machine for quiescing and waking.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::id::MemberId;
use serde::{Deserialize, Serialize};

use super::super::log_id::LogId;

/// Maximum time that a group stays quiesced. The leader then wakes all members, even if nothing has
/// happened.
pub(super) const LONGEST: Duration = Duration::from_secs(120);

/// The Raft state that all quiesced members share. A member wakes if its own state changes from
/// this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QuiescePoint {
    pub term: u64,
    /// The last log entry, which is committed.
    pub last: LogId,
}

/// A message of the quiescence protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// The leader asks a member to quiesce.
    Request(QuiescePoint),
    /// The member confirms that it has quiesced.
    Quiesced(QuiescePoint),
    /// Wakes the receiver, or declines a request to quiesce.
    WakeUp,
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
    /// The other members, except the absent members that a leader leaves out.
    pub(crate) others: BTreeSet<MemberId>,
    /// On the leader: whether all of `others` are connected and caught up, and no membership
    /// change is due.
    pub(crate) settled: bool,
    /// Number of requests to this member that append no log entry.
    pub(crate) asked: u64,
}

impl Facts {
    fn point(&self) -> Option<QuiescePoint> {
        let last = self.last.filter(|_| self.last == self.committed)?;
        Some(QuiescePoint {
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
    Poll,
    /// A message arrived from a member.
    Received(MemberId, Message),
    /// The group has work to do, or a member has connected or disconnected.
    Activity,
    /// The node of a watched member has fallen silent.
    Silent,
}

/// An action for the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Output {
    Send(MemberId, Message),
    /// Pause Raft's timers and heartbeats.
    Pause,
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

/// What a member's node must do in place of Raft's heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Watch {
    /// The followers on a leader, and the leader on a follower.
    pub(crate) members: BTreeSet<MemberId>,
    /// Whether these members must receive this node's heartbeats. Only a leader sends them.
    pub(crate) sends: bool,
    /// Whether to wake if one of these members falls silent.
    pub(crate) wake_on_silence: bool,
}

/// One member's quiescence state. Times are milliseconds on one monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Quiesce {
    timing: Timing,
    state: State,
    /// The Raft state and the request count of a leader that has woken only because `LONGEST` had passed.
    expired: Option<(QuiescePoint, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum State {
    /// Raft is running. An idle leader records when it became idle, with its Raft state and request
    /// count at that time.
    Awake(Option<(u64, QuiescePoint, u64)>),
    /// The leader waits for all other members to quiesce.
    Asking {
        point: QuiescePoint,
        since: u64,
        asked: u64,
        others: BTreeSet<MemberId>,
        quiesced: BTreeSet<MemberId>,
    },
    /// This member is quiesced together with the members in `with`.
    Quiesced {
        point: QuiescePoint,
        /// When the leader wakes the group. A follower has no deadline.
        until: Option<u64>,
        leader: MemberId,
        with: BTreeSet<MemberId>,
    },
    /// A woken follower gives the leader time to send a heartbeat.
    Waking { until: u64 },
}

impl Quiesce {
    /// Starts in the awake state.
    pub(crate) fn new(timing: Timing) -> Self {
        Self {
            timing,
            state: State::Awake(None),
            expired: None,
        }
    }

    /// Sets how long the group must be idle before it quiesces.
    pub(crate) fn set_idle_time(&mut self, idle: Duration) {
        self.timing.after = idle;
    }

    pub(crate) fn set_patience(&mut self, patience: Duration) {
        self.timing.patience = patience;
    }

    /// Whether this member is quiesced.
    pub(crate) fn is_quiesced(&self) -> bool {
        matches!(self.state, State::Quiesced { .. })
    }

    /// Whether this member is quiesced, or has asked the other members to quiesce.
    pub(crate) fn has_begun(&self) -> bool {
        matches!(self.state, State::Asking { .. } | State::Quiesced { .. })
    }

    /// Whether this leader has woken only because its time was up, and nothing has happened since.
    pub(crate) fn is_routine_wake(&self, facts: &Facts) -> bool {
        self.expired
            .is_some_and(|(point, asked)| facts.point() == Some(point) && facts.asked == asked)
    }

    /// The node heartbeats that the current state requires.
    pub(crate) fn watch(&self) -> Watch {
        match &self.state {
            State::Awake(_) | State::Waking { .. } => Watch::default(),
            State::Asking { others, .. } => Watch {
                members: others.clone(),
                sends: true,
                wake_on_silence: false,
            },
            State::Quiesced { with, until, .. } => Watch {
                members: with.clone(),
                // Only the leader has a time limit.
                sends: until.is_some(),
                wake_on_silence: true,
            },
        }
    }

    /// The latest time at which `handle` must be called again.
    pub(crate) fn deadline(&self) -> Option<u64> {
        match &self.state {
            State::Awake(quiet) => quiet.map(|(since, ..)| after(since, self.timing.after)),
            State::Asking { since, .. } => Some(after(*since, self.timing.patience)),
            State::Quiesced { until, .. } => *until,
            State::Waking { until } => Some(*until),
        }
    }

    /// Processes an event, given the member's current Raft state.
    pub(crate) fn handle(&mut self, now: u64, facts: &Facts, event: Event) -> Vec<Output> {
        let mut out = Vec::new();
        match event {
            Event::Poll => {}
            Event::Activity => self.unquiesce(now, facts, true, &mut out),
            // A follower notifies no one: the remaining members find a leader by themselves.
            Event::Silent => self.unquiesce(now, facts, facts.leads(), &mut out),
            Event::Received(from, Message::Request(point)) => {
                self.asked(now, facts, from, point, &mut out)
            }
            Event::Received(from, Message::Quiesced(point)) => {
                if let State::Asking {
                    point: ours,
                    quiesced,
                    others,
                    ..
                } = &mut self.state
                    && *ours == point
                    && others.contains(&from)
                {
                    quiesced.insert(from);
                }
            }
            Event::Received(_, Message::WakeUp) => {
                self.unquiesce(now, facts, facts.leads(), &mut out)
            }
        }
        self.poll(now, facts, &mut out);
        if event == Event::Silent && matches!(self.state, State::Waking { .. }) {
            // Detecting the silence already took long enough, so skip the grace period.
            self.run(&mut out);
        }
        if let State::Quiesced { point, leader, .. } = &self.state {
            debug_assert!(
                facts.leader == Some(*leader) && facts.point() == Some(*point),
                "a member stays quiesced only with the leader of its term, at the same last entry"
            );
        }
        out
    }

    fn poll(&mut self, now: u64, facts: &Facts, out: &mut Vec<Output>) {
        match &mut self.state {
            State::Awake(quiet) => {
                let point = facts.point().filter(|_| facts.leads() && facts.settled);
                let Some(point) = point else {
                    *quiet = None;
                    return;
                };
                match quiet {
                    Some((since, known, asked)) if (*known, *asked) == (point, facts.asked) => {
                        if now >= after(*since, self.timing.after) {
                            self.ask(now, facts, point, out);
                        }
                    }
                    _ => *quiet = Some((now, point, facts.asked)),
                }
            }
            State::Asking {
                point,
                since,
                asked,
                others,
                quiesced,
            } => {
                let same = facts.leads()
                    && facts.settled
                    && (facts.point(), facts.asked) == (Some(*point), *asked)
                    && facts.others == *others;
                if !same || now >= after(*since, self.timing.patience) {
                    self.unquiesce(now, facts, true, out);
                } else if *quiesced == facts.others {
                    let point = *point;
                    self.quiesce(now, facts, point, facts.others.clone(), out);
                }
            }
            State::Quiesced {
                point,
                until,
                leader,
                with,
            } => {
                let same = facts.point() == Some(*point) && facts.leader == Some(*leader);
                let leads = facts.leads();
                if !same {
                    // Raft has just received the change from another member, so its timers are
                    // fresh.
                    let with = std::mem::take(with);
                    self.wake(with.into_iter().filter(|_| leads), out);
                    self.run(out);
                } else if leads && *with != facts.others {
                    self.unquiesce(now, facts, true, out);
                } else if until.is_some_and(|until| now >= until) {
                    let point = *point;
                    self.unquiesce(now, facts, true, out);
                    self.expired = Some((point, facts.asked));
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
    fn ask(&mut self, now: u64, facts: &Facts, point: QuiescePoint, out: &mut Vec<Output>) {
        if facts.others.is_empty() {
            return self.quiesce(now, facts, point, BTreeSet::new(), out);
        }
        let quiesce = |member: &MemberId| Output::Send(*member, Message::Request(point));
        out.extend(facts.others.iter().map(quiesce));
        self.state = State::Asking {
            point,
            since: now,
            asked: facts.asked,
            others: facts.others.clone(),
            quiesced: BTreeSet::new(),
        };
    }

    /// Handles a leader's request to quiesce.
    fn asked(
        &mut self,
        now: u64,
        facts: &Facts,
        from: MemberId,
        point: QuiescePoint,
        out: &mut Vec<Output>,
    ) {
        let agrees = facts.leader == Some(from) && !facts.leads() && facts.point() == Some(point);
        let answer = if agrees {
            Message::Quiesced(point)
        } else {
            Message::WakeUp
        };
        out.push(Output::Send(from, answer));
        if agrees && !self.is_quiesced() {
            self.quiesce(now, facts, point, BTreeSet::from([from]), out);
        }
    }

    fn quiesce(
        &mut self,
        now: u64,
        facts: &Facts,
        point: QuiescePoint,
        with: BTreeSet<MemberId>,
        out: &mut Vec<Output>,
    ) {
        out.push(Output::Pause);
        self.expired = None;
        self.state = State::Quiesced {
            point,
            until: facts.leads().then(|| after(now, LONGEST)),
            leader: facts.leader.unwrap_or(facts.me),
            with,
        };
    }

    /// Wakes this member. If `notify` is true, also wakes the members that it quiesced with.
    fn unquiesce(&mut self, now: u64, facts: &Facts, notify: bool, out: &mut Vec<Output>) {
        self.expired = None;
        match &mut self.state {
            State::Awake(quiet) => *quiet = None,
            State::Waking { .. } => {}
            State::Asking { others, .. } => {
                let others = std::mem::take(others);
                // The leader has not paused its own timers yet.
                out.extend(
                    others
                        .into_iter()
                        .map(|member| Output::Send(member, Message::WakeUp)),
                );
                self.state = State::Awake(None);
            }
            State::Quiesced { with, .. } => {
                let with = std::mem::take(with);
                self.wake(with.into_iter().filter(|_| notify), out);
                if facts.leads() {
                    self.run(out);
                } else {
                    let until = after(now, self.timing.patience);
                    self.state = State::Waking { until };
                }
            }
        }
    }

    fn wake(&mut self, notify: impl Iterator<Item = MemberId>, out: &mut Vec<Output>) {
        out.push(Output::Wake);
        out.extend(notify.map(|member| Output::Send(member, Message::WakeUp)));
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
