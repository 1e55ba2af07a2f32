//! A model of three durable voters that settle panics, with the shipped [`Panics`], [`Runs`] and [`Round`].
//!
//! All members hold the same committed log, with one command in each entry. Whether a command panics depends only on
//! the build. The model takes the place of the applier and of `member/panic_poll.rs`, and tries each order in which
//! the members can apply, ask, store, restart and repair. A round may end without the reply of any peer, which stands for
//! lost messages and partitions.
//!
//! The model assumes that a member answers callers only after it has exchanged records with one peer, and that peer has
//! stored its run. It leaves out changes of the voters, observers, versions before 0.1.4, and the comparison of digests.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use stateright::{Model, Property};

use super::{member, three_voters};
use crate::{
    compact::VecMap,
    groups::proto::panics::{
        Announced, Build, End, Panic, Panics, Place, Question, Reply, Round, Run, Runs,
    },
    id::MemberId,
};

pub(super) const ONE_RESULT: &str = "callers get one result for each command";

// Byte `n` of a build says whether the command in entry `n` panics.
pub(super) const FIXED: Build = Build([0; 8]);
pub(super) const BROKEN: Build = Build([1; 8]);
pub(super) const FIRST_FIXED: Build = Build([0, 1, 0, 0, 0, 0, 0, 0]);
pub(super) const SECOND_FIXED: Build = Build([1, 0, 0, 0, 0, 0, 0, 0]);

const VOTERS: usize = 3;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// The builds with which the members start. The first member leads, so only it knows both other runs.
    pub(super) builds: [Build; VOTERS],
    pub(super) entries: usize,
    /// The number of members that may be in a round at once.
    pub(super) rounds: usize,
    pub(super) restarts: usize,
}

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The disk and the peers learn how far the run has answered.
    Orderly,
    Kill,
    /// The commit index is lost too, so the next run replays nothing before it meets a peer.
    PowerCut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Two members exchange their records and runs. They are a majority, so both are online afterwards.
    Meet(usize, usize),
    Apply(usize),
    BeginRound(usize),
    Ask {
        from: usize,
        to: usize,
    },
    EndRound(usize),
    /// Sends the records without a question, or with a question whose reply is lost.
    Inform {
        from: usize,
        to: usize,
    },
    Store(usize),
    Repair {
        at: usize,
        source: usize,
    },
    Restart(usize, Stop, Build),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Outcome {
    Success,
    Panic,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct State {
    nodes: [Arc<Node>; VOTERS],
    /// Each result that a caller may have got, with the index of its entry.
    answered: BTreeSet<(usize, Outcome)>,
    restarts: usize,
}

#[derive(Clone, Debug, PartialEq, Hash)]
struct Node {
    id: MemberId,
    run: Run,
    panics: Panics,
    /// The replica's state: the result of each applied entry.
    results: Vec<Outcome>,
    round: Option<(Question, VecMap<MemberId, Reply>)>,
    is_online: bool,
    /// Whether the member has met no peer since it changed its build, or declared that its last run had ended.
    is_unannounced: bool,
    disk: Disk,
    /// Whether the version of the records has changed since they were stored.
    is_dirty: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
struct Disk {
    snapshot: Vec<Outcome>,
    records: Vec<Panic>,
    runs: Runs,
}

impl Model for Plan {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let nodes = [0, 1, 2].map(|number| {
            let id = member(number);
            let run = Run {
                peer: id.peer,
                build: self.builds[usize::from(number)],
                started: 0,
            };
            Arc::new(Node::start(id, run, Disk::default(), 0, 0))
        });
        let mut state = State {
            nodes,
            answered: BTreeSet::new(),
            restarts: 0,
        };
        self.perform(&mut state, Action::Meet(0, 1));
        self.perform(&mut state, Action::Meet(0, 2));
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (at, node) in state.nodes.iter().enumerate() {
            actions.extend(turn_of(at).filter(|action| self.allows(state, *action)));
            if state.restarts == self.restarts {
                continue;
            }
            if node.is_dirty {
                actions.push(Action::Store(at));
            }
            for stop in [Stop::Orderly, Stop::Kill, Stop::PowerCut] {
                actions.extend([BROKEN, FIXED].map(|build| Action::Restart(at, stop, build)));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        self.perform(&mut next, action);
        (next != *state).then_some(next)
    }

    /// Leaves out a fix that starts while a panic is being settled, for which `searches.rs` has a counterexample.
    fn within_boundary(&self, state: &State) -> bool {
        let is_deploying = state
            .nodes
            .iter()
            .any(|node| node.is_unannounced && node.run.build == FIXED);
        !is_deploying || !state.is_settling()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_RESULT, |plan: &Self, state: &State| {
                (0..plan.entries).all(|index| {
                    !state.answered.contains(&(index, Outcome::Success))
                        || !state.answered.contains(&(index, Outcome::Panic))
                })
            }),
            Property::always(
                "a majority has stored each answered panic",
                |plan: &Self, state: &State| {
                    // A member that is overruled in one entry abstains about the next, and a round then ends with fewer records.
                    plan.entries > 1
                        || state.answered.iter().all(|(index, outcome)| {
                            *outcome == Outcome::Success
                                || state.copies_of_panic(*index) > VOTERS / 2
                        })
                },
            ),
            Property::always(
                "the members agree once the faults end",
                |plan: &Self, state: &State| {
                    // Each round can end, so the states between rounds stand for all. A group waits for a lost build by design.
                    state.rounds() > 0
                        || plan.has_lost_build(state)
                        || plan.converges(state.clone())
                },
            ),
        ]
    }
}

/// The steps of one member, in the order that they have without faults.
fn turn_of(at: usize) -> impl Iterator<Item = Action> {
    let peers = [(at + 1) % VOTERS, (at + 2) % VOTERS];
    let meetings = peers.map(|peer| Action::Meet(at, peer));
    meetings
        .into_iter()
        .chain([Action::Apply(at), Action::BeginRound(at)])
        .chain(peers.map(|to| Action::Ask { from: at, to }))
        .chain([Action::EndRound(at)])
        .chain(peers.map(|to| Action::Inform { from: at, to }))
        .chain(peers.map(|source| Action::Repair { at, source }))
}

impl Plan {
    /// One entry, one round at a time, and no restart.
    pub(super) fn new(builds: [Build; VOTERS]) -> Self {
        Self {
            builds,
            entries: 1,
            rounds: 1,
            restarts: 0,
        }
    }

    fn allows(&self, state: &State, action: Action) -> bool {
        let nodes = &state.nodes;
        match action {
            Action::Meet(at, _) => !nodes[at].is_online,
            Action::Apply(at) => nodes[at].is_online && nodes[at].results.len() < self.entries,
            Action::BeginRound(at) => {
                nodes[at].round.is_none()
                    && nodes[at].panics.question().is_some()
                    && state.rounds() < self.rounds
            }
            Action::Ask { from, to } => {
                let round = nodes[from].round.as_ref();
                round.is_some_and(|(_, replies)| !replies.contains_key(&nodes[to].id))
            }
            Action::EndRound(at) => nodes[at].round.is_some(),
            Action::Inform { from, .. } => !nodes[from].panics.shared(None).is_empty(),
            Action::Repair { at, source } => nodes[at].may_copy(&nodes[source]),
            Action::Store(_) | Action::Restart(..) => true,
        }
    }

    fn perform(&self, state: &mut State, action: Action) {
        match action {
            Action::Meet(one, other) => {
                for (from, to) in [(one, other), (other, one)] {
                    self.announce(state, from, to, End::Open);
                    state.inform(from, to);
                    state.node(from).is_online = true;
                    state.node(from).is_unannounced = false;
                }
            }
            Action::Apply(at) => state.node(at).apply(),
            Action::BeginRound(at) => state.node(at).begin_round(),
            Action::Ask { from, to } => {
                state.inform(from, to);
                let peer = state.nodes[to].clone();
                let (question, replies) = state.node(from).round.as_mut().unwrap();
                replies.insert(peer.id, peer.reply(question));
                state.node(from).judge_round(false);
            }
            Action::EndRound(at) => state.node(at).judge_round(true),
            Action::Inform { from, to } => state.inform(from, to),
            Action::Store(at) => state.node(at).store(),
            Action::Repair { at, source } => {
                let snapshot = state.nodes[source].results.clone();
                state.node(at).repair(snapshot, self.entries);
            }
            Action::Restart(at, stop, build) => self.restart(state, at, stop, build),
        }
        // An answer changes no member, so the worst case is that each member answers as early as it may.
        for node in &state.nodes {
            if node.is_online && !node.panics.withholds() {
                let decided = node.results.iter().take(node.panics.decided() as usize);
                state.answered.extend(decided.copied().enumerate());
            }
        }
    }

    /// Tells a peer about a run. The peer takes all other runs for disconnected, and so forgets them as early as it may.
    fn announce(&self, state: &mut State, from: usize, to: usize, end: End) {
        let announced = Announced {
            runs: vec![(state.nodes[from].run, end)],
            has_unaware: false,
        };
        let peer = state.node(to);
        peer.panics
            .update_runs(&announced, peer.disk.log(self.entries));
        peer.store();
    }

    fn restart(&self, state: &mut State, at: usize, stop: Stop, build: Build) {
        let old = state.nodes[at].clone();
        let mut disk = old.disk.clone();
        if stop == Stop::Orderly {
            let answered = old.panics.decided();
            disk.runs = old.panics.runs.clone();
            disk.runs.stop(old.run, answered, self.entries as u64);
            for peer in (0..VOTERS).filter(|peer| *peer != at) {
                self.announce(state, at, peer, End::Stopped(answered));
            }
        }
        let committed = match stop {
            Stop::Orderly | Stop::Kill => old.results.len(),
            Stop::PowerCut => disk.snapshot.len(),
        };
        let run = Run {
            build,
            started: old.run.started + 1,
            ..old.run
        };
        state.nodes[at] = Arc::new(Node {
            is_unannounced: old.is_unannounced || build != old.run.build || stop == Stop::Orderly,
            ..Node::start(old.id, run, disk, committed, self.entries)
        });
        state.restarts += 1;
    }

    /// Whether a member knows of a run that may have answered a success, and no member has that build any more.
    fn has_lost_build(&self, state: &State) -> bool {
        let is_running = |build| state.nodes.iter().any(|node| node.run.build == build);
        (0..self.entries).any(|index| {
            let mut runs = state
                .nodes
                .iter()
                .flat_map(|node| node.panics.runs.at(index as u64));
            runs.any(|run| !panics_at(run.build, index) && !is_running(run.build))
        })
    }

    /// Runs the members in turn and without faults. Returns whether they end with the same final results.
    fn converges(&self, mut state: State) -> bool {
        // An entry may take a turn each to be applied, for the two rounds, and for a repair. One more turn is for meeting.
        for _ in 0..=4 * self.entries {
            for action in (0..VOTERS).flat_map(turn_of) {
                if self.allows(&state, action) {
                    self.perform(&mut state, action);
                }
            }
            let is_final = |node: &Arc<Node>| {
                node.panics.decided() == self.entries as u64
                    && node.results == state.nodes[0].results
            };
            if state.nodes.iter().all(is_final) {
                return true;
            }
        }
        false
    }
}

impl State {
    fn node(&mut self, at: usize) -> &mut Node {
        Arc::make_mut(&mut self.nodes[at])
    }

    fn rounds(&self) -> usize {
        self.nodes
            .iter()
            .filter(|node| node.round.is_some())
            .count()
    }

    /// Whether a member is in a round about a panic, or has its record, before a majority has stored that panic.
    fn is_settling(&self) -> bool {
        self.nodes.iter().any(|node| {
            let asked = node.round.as_ref().map(|(question, _)| question.place);
            let records = node.panics.shared(None);
            let mut places = records.iter().map(|record| record.place).chain(asked);
            places.any(|place| self.copies_of_panic(place.index as usize) <= VOTERS / 2)
        })
    }

    /// The number of disks that have a panic in this entry, as a record or in their snapshot.
    fn copies_of_panic(&self, index: usize) -> usize {
        let has_panic = |disk: &Disk| {
            disk.snapshot.get(index) == Some(&Outcome::Panic)
                || disk
                    .records
                    .iter()
                    .any(|record| record.place.index == index as u64)
        };
        self.nodes
            .iter()
            .filter(|node| has_panic(&node.disk))
            .count()
    }

    fn inform(&mut self, from: usize, to: usize) {
        let sender = self.nodes[from].id;
        let records = self.nodes[from].panics.shared(None);
        let receiver = self.node(to);
        for record in records {
            receiver.panics.adopt(record, sender);
        }
        receiver.store();
    }
}

impl Node {
    /// Starts a replica on a log of `entries` entries, and replays the first `committed` of them.
    fn start(id: MemberId, run: Run, mut disk: Disk, committed: usize, entries: usize) -> Self {
        disk.runs.begin(Some(run), disk.log(entries));
        let mut panics = Panics::default();
        panics.recall(disk.records.clone());
        panics.ask_members(committed as u64);
        panics.runs = disk.runs.clone();
        if let Some(last) = disk.snapshot.len().checked_sub(1) {
            panics.restored(last as u64, digest(&disk.snapshot));
        }
        let mut node = Self {
            id,
            run,
            panics,
            results: disk.snapshot.clone(),
            round: None,
            is_online: false,
            is_unannounced: false,
            disk,
            is_dirty: false,
        };
        while node.results.len() < committed {
            node.apply();
        }
        node
    }

    fn apply(&mut self) {
        if self.panics.is_in_doubt() {
            // The wait for the verdict has timed out.
            self.panics.pass();
        }
        let index = self.results.len() as u64;
        let is_skipped = !self.panics.begin(index).is_empty();
        let outcome = if is_skipped {
            Outcome::Panic
        } else if panics_at(self.run.build, self.results.len()) {
            let place = Place {
                index,
                item: 0,
                command: 0,
            };
            self.panics.raise(place, String::new());
            Outcome::Panic
        } else {
            Outcome::Success
        };
        self.results.push(outcome);
        self.panics.applied(index, digest(&self.results));
        self.note_changes();
    }

    fn begin_round(&mut self) {
        let question = self.panics.question().unwrap();
        self.round = Some((question, [(self.id, self.reply(&question))].into()));
        self.store();
    }

    fn reply(&self, question: &Question) -> Reply {
        Reply {
            answer: self.panics.answer(question, true),
            build: Some(self.run.build),
            reads_from: None,
            others: self.panics.runs.at(question.place.index),
            stopped: self.panics.runs.stopped_before(question.place.index),
        }
    }

    /// Ends the round if it has a verdict, or if `is_complete` says that no further reply comes.
    fn judge_round(&mut self, is_complete: bool) {
        let (question, replies) = self.round.take().unwrap();
        let round = Round {
            me: self.id,
            membership: &three_voters(),
            is_disputed: false,
            replies,
        };
        match round.verdict(is_complete) {
            Some(verdict) => self.panics.decide(question.place, verdict),
            None if is_complete => self.panics.set_awaited(question.place, &round),
            None => self.round = Some((question, round.replies)),
        }
        self.note_changes();
    }

    fn note_changes(&mut self) {
        self.is_dirty |= self.panics.version() != 0;
        self.panics.normalize();
    }

    fn store(&mut self) {
        self.note_changes();
        if std::mem::take(&mut self.is_dirty) {
            self.disk.records = self.panics.shared(None);
            self.disk.runs = self.panics.runs.clone();
        }
    }

    fn may_copy(&self, source: &Self) -> bool {
        let Some(overruled) = self.panics.overruled() else {
            return false;
        };
        let is_source =
            overruled.by.contains(&source.id) || !source.results.starts_with(&self.results);
        is_source && !source.panics.is_in_doubt() && source.results.len() >= self.results.len()
    }

    /// Starts the replica again from a peer's snapshot, without the records that the snapshot covers.
    fn repair(&mut self, snapshot: Vec<Outcome>, entries: usize) {
        let covered = snapshot.len();
        let mut disk = Disk {
            snapshot,
            ..self.disk.clone()
        };
        disk.records
            .retain(|record| record.place.index >= covered as u64);
        *self = Self {
            is_unannounced: self.is_unannounced,
            ..Self::start(self.id, self.run, disk, covered, entries)
        };
    }
}

impl Disk {
    /// The entries that the snapshot has not replaced.
    fn log(&self, entries: usize) -> Range<u64> {
        self.snapshot.len() as u64..entries as u64
    }
}

fn panics_at(build: Build, index: usize) -> bool {
    build.0[index] == 1
}

fn digest(results: &[Outcome]) -> u64 {
    results.iter().fold(1, |digest, outcome| {
        digest * 2 + u64::from(*outcome == Outcome::Panic)
    })
}
