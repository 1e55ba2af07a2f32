//! An exhaustive model in which the production planner leads an abstract Raft group.
//!
//! The faults are crashes, restarts, departures, partitions, and changes that a leader loses or
//! leaves unfinished.
//!
//! Raft is reduced to its effects on membership. An entry takes effect when appended, and commits
//! when a majority of each voter set is reachable. An uncommitted entry may be lost with its
//! leader. Time advances in steps of silence, and a crash goes unnoticed until time passes. There
//! is one new command that some members lack, and it is used once all voters support it.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use mosaik_base::compact::VecMap;
use stateright::{Checker, Model, Property};

use super::*;
use crate::proto::declaration::{Declarations, tests::declaration};

/// A member's silence in seconds, indexed by the number of time steps.
const SILENCE: [u64; 4] = [0, 5, 30, 60];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Node {
    up: bool,
    /// Whether the node is partitioned from all other nodes.
    cut: bool,
    caught_up: bool,
    /// Index into [`SILENCE`].
    silence: usize,
    superseded: bool,
    departed: bool,
    leaving: bool,
}

const FRESH: Node = Node {
    up: true,
    cut: false,
    caught_up: false,
    silence: 0,
    superseded: false,
    departed: false,
    leaving: false,
};

/// A change that is not committed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Pending {
    /// The last leader that proposed or inherited the change. That member cannot forget it.
    by: MemberId,
    /// The previous membership, which applies again if the change is lost.
    from: Membership,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct State {
    nodes: VecMap<MemberId, Node>,
    leader: Option<MemberId>,
    membership: Membership,
    pending: Option<Pending>,
    /// Whether a silent voter was removed within `evict_after`.
    evicted: bool,
    /// Whether the new command was used.
    used: bool,
    /// The number of peers that a deployment has reached, in the order of their ids.
    edited: u8,
    crashes: u8,
    departures: u8,
    cuts: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Crash(MemberId),
    Restart(MemberId),
    Leave(MemberId),
    ShutDown(MemberId),
    Cut(MemberId),
    Heal(MemberId),
    /// Elects a voter. The flag is true if the voter has the uncommitted change.
    Elect(MemberId, bool),
    CatchUp(MemberId),
    Propose,
    Commit,
    /// Uses the new command, which members of the earlier version lack.
    Use,
    /// Gives the next peer the edited options.
    Edit,
    /// Time passes.
    Age,
}

/// A group to explore, with the number of faults of each kind.
#[derive(Clone, Debug)]
struct Group {
    peers: u8,
    voters: u8,
    options: Options,
    /// The options that a deployment brings. It can stop at any peer.
    edit: Option<Options>,
    crashes: u8,
    departures: u8,
    cuts: u8,
    /// Peers that run the earlier program version.
    old: BTreeSet<PeerId>,
    /// Peers that have a disk, although the group is volatile.
    disks: BTreeSet<PeerId>,
    /// See [`View::zones`]. Every member counts as steady at once, which allows the most moves.
    zones: &'static str,
}

fn group(peers: u8, voters: u8, crashes: u8, departures: u8, cuts: u8) -> Group {
    let options = Options {
        founders: voters as usize,
        ..Options::default()
    };
    Group {
        peers,
        voters,
        options,
        edit: None,
        crashes,
        departures,
        cuts,
        old: BTreeSet::new(),
        disks: BTreeSet::new(),
        zones: "",
    }
}

impl Group {
    fn durable(mut self) -> Self {
        self.options.durable = true;
        self
    }

    fn disks(mut self, peers: &[u8]) -> Self {
        self.disks = set(peers).iter().map(|member| member.peer).collect();
        self
    }

    fn has_disk(&self, member: &MemberId) -> bool {
        self.options.durable || self.disks.contains(&member.peer)
    }

    /// The number of writers with disks that may take the votes.
    fn enough_disks(&self, state: &State) -> usize {
        (state.membership.voters.len().min(3)).max(self.options.founders)
    }

    fn founders(mut self, founders: usize) -> Self {
        self.options.founders = founders;
        self
    }

    /// Lets a deployment change `voters`, and double `evict_after`.
    fn edit(mut self, from: usize, to: usize) -> Self {
        self.options.voters = from;
        self.edit = Some(Options {
            voters: to,
            evict_after: self.options.evict_after * 2,
            ..self.options.clone()
        });
        self
    }

    fn declared(&self, state: &State, member: &MemberId) -> &Options {
        let is_edited = (1..=state.edited).any(|number| n(number).peer == member.peer);
        self.edit
            .as_ref()
            .filter(|_| is_edited)
            .unwrap_or(&self.options)
    }

    /// The options that the leader derives from the voters' declarations.
    fn plan_options(&self, state: &State, leader: &MemberId) -> Options {
        if self.edit.is_none() && self.disks.is_empty() {
            return self.options.clone();
        }
        let declare = |member: &MemberId| {
            Arc::new(declaration(self.declared(state, member)))
                .with_durability(self.has_disk(member))
        };
        let voters = state.membership.configs().flatten();
        let declarations = Declarations {
            own: declare(leader),
            voters: voters.map(|voter| (*voter, Some(declare(voter)))).collect(),
        };
        declarations.plan_options(state.membership.voters.len())
    }

    fn zones(mut self, zones: &'static str) -> Self {
        self.zones = zones;
        self
    }

    fn old(mut self, peers: &[u8]) -> Self {
        self.old = set(peers).iter().map(|member| member.peer).collect();
        self
    }

    /// Whether all voters support all commands, including members that would vote if the pending
    /// change were lost.
    fn may_use(&self, state: &State) -> bool {
        let before = state.pending.iter().map(|pending| &pending.from);
        let mut voters = before
            .chain([&state.membership])
            .flat_map(Membership::configs)
            .flatten();
        voters.all(|member| !self.old.contains(&member.peer))
    }

    fn facts(&self, state: &State, member: &MemberId, node: &Node) -> Facts {
        let leads = state.leader == Some(*member);
        Facts {
            durable: self.has_disk(member),
            matched: node.caught_up.then_some(COMMIT),
            silent_for: secs(if leads { 0 } else { SILENCE[node.silence] }),
            superseded: node.superseded,
            departed: node.departed,
            leaving: node.leaving,
            program: if state.used && self.old.contains(&member.peer) {
                Program::Outdated
            } else {
                Program::Current
            },
            ..live()
        }
    }

    /// The leader's view, or `None` if no leader is running.
    fn view(&self, state: &State) -> Option<View> {
        let leader = state.leader.filter(|m| state.nodes[m].up)?;
        let members = state.membership.members();
        let known = |(m, node): &(&MemberId, &Node)| members.contains(m) || node.reachable();
        let facts = state.nodes.iter().filter(known);
        let view = View {
            leader,
            confirmed: state.confirmed(),
            facts: facts
                .map(|(m, node)| (*m, self.facts(state, m, node)))
                .collect(),
            membership: state.membership.clone(),
            last_eviction: state.evicted.then_some(1_000_000),
            options: self.plan_options(state, &leader),
            ..view(&[1], &[])
        };
        Some(view.zones(self.zones))
    }

    fn plan(&self, state: &State) -> Option<Change> {
        plan(&self.view(state)?)
    }

    /// Whether `state` is an acceptable final state: it has enough voters, or too few members for
    /// any quorum.
    fn settled(&self, state: &State) -> bool {
        let Some(view) = self.view(state).filter(|view| view.confirmed) else {
            return state.lost();
        };
        let voters = &state.membership.voters;
        let up = voters.iter().filter(|m| state.nodes[m].reachable()).count();
        let is_usable = |m: &&MemberId| self.has_disk(m) && !state.nodes[*m].leaving;
        let awaits_move = !voters.iter().all(|m| self.has_disk(m))
            && state.up(true).iter().filter(is_usable).count() >= self.enough_disks(state);
        let converged = plan(&view).is_none() && state.pending.is_none() && !awaits_move;
        converged && state.membership.leaving.is_none() && up >= view.floor() || state.lost()
    }
}

impl Node {
    fn reachable(&self) -> bool {
        self.up && !self.cut
    }
}

impl State {
    fn up(&self, reachable: bool) -> BTreeSet<MemberId> {
        let up = |(_, node): &(&MemberId, &Node)| node.up && !(reachable && node.cut);
        self.nodes.iter().filter(up).map(|(m, _)| *m).collect()
    }

    fn leads(&self) -> Option<MemberId> {
        self.leader.filter(|m| self.nodes[m].reachable())
    }

    fn confirmed(&self) -> bool {
        self.leads().is_some() && quorum(&self.membership, &self.up(true)).reached()
    }

    /// Whether the running members could not form a quorum even if all were connected.
    ///
    /// This includes failures that no plan can foresee:
    /// - Two new voters die during an in-flight change that cannot be forgotten.
    /// - The second voter dies while it is being added to a single voter.
    /// - A voter dies while another voter is leaving.
    fn lost(&self) -> bool {
        let up = self.up(false);
        let before = self.pending.as_ref().is_some_and(|pending| {
            let mut others = pending.from.configs().flatten();
            let other = others.any(|m| *m != pending.by && up.contains(m));
            let stay = up.iter().filter(|m| !self.nodes[m].leaving);
            let dead = self.membership.voters.difference(&up).count();
            let held = dead >= 2 && self.leader.is_some();
            other && !held && quorum(&pending.from, &stay.copied().collect()).reached()
        });
        !before && !quorum(&self.membership, &up).reached()
    }

    fn elect(&mut self, leader: MemberId) {
        self.leader = Some(leader);
        self.evicted = false;
        self.nodes.values_mut().for_each(|node| node.silence = 0);
    }

    fn propose(&mut self, change: Change) {
        let mut after = self.membership.clone();
        match &change.step {
            Step::HandOver(to) | Step::MoveLead(to) => return self.elect(*to),
            Step::Swap { promote, demote } => begin_swap(&mut after, *promote, *demote),
            Step::MoveToDisks(voters) => begin_move(&mut after, voters),
            Step::FinishSwap => finish_swap(&mut after),
            Step::FinishJoint => after.leaving = None,
            Step::Voters {
                promote, remove, ..
            } => {
                after.voters = &(&after.voters | promote) - remove;
                after.leaving = Some(self.membership.voters.clone());
                after.learners = &after.learners - promote;
            }
            Step::DropLearners(gone) => after.learners = &after.learners - gone,
            Step::AddLearners(more) => {
                after.learners.extend(more);
                more.iter().for_each(|m| self.node(m).silence = 0);
            }
        }
        after.committed = false;
        self.evicted |= change.evicts();
        let by = self.leader.expect("a proposal comes from a leader");
        let from = std::mem::replace(&mut self.membership, after);
        self.pending = Some(Pending { by, from });
    }

    fn node(&mut self, member: &MemberId) -> &mut Node {
        self.nodes.get_mut(member).expect("a known member")
    }

    fn restart(&mut self, member: MemberId, durable: bool) {
        let node = self.node(&member);
        if durable {
            let leaving = node.leaving;
            *node = Node { leaving, ..FRESH };
            return;
        }
        node.superseded = true;
        let boot = boot_after(member);
        self.nodes.insert(boot, FRESH);
    }

    /// Drops state that can no longer affect the run.
    fn tidy(&mut self) {
        let mut members = self.membership.members();
        if let Some(pending) = &self.pending {
            members.extend(pending.from.members());
        }
        if self.leader.is_some_and(|leader| !self.nodes[&leader].up) {
            self.leader = None;
        }
        members.extend(self.leader);
        self.nodes.retain(|member, node| {
            let over = node.superseded || node.leaving || (node.departed && !node.up);
            members.contains(member) || !over
        });
    }
}

fn boot_after(member: MemberId) -> MemberId {
    let boot = member.boot + 1;
    MemberId { boot, ..member }
}

impl Model for Group {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let voters = (1..=self.voters).map(n).collect::<BTreeSet<_>>();
        let node = |peer: u8| {
            let caught_up = peer <= self.voters;
            (n(peer), Node { caught_up, ..FRESH })
        };
        vec![State {
            nodes: (1..=self.peers).map(node).collect(),
            leader: Some(n(1)),
            membership: membership(voters, BTreeSet::new()),
            pending: None,
            evicted: false,
            used: false,
            edited: 0,
            crashes: self.crashes,
            departures: self.departures,
            cuts: self.cuts,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        benign(state, actions);
        if self.edit.is_some() && state.edited < self.peers {
            actions.push(Action::Edit);
        }
        if !self.old.is_empty() && !state.used && state.confirmed() && self.may_use(state) {
            actions.push(Action::Use);
        }
        for (&member, node) in &state.nodes {
            if node.up && state.crashes > 0 {
                actions.push(Action::Crash(member));
            }
            let gone = node.superseded || state.nodes.contains_key(&boot_after(member));
            if !node.up && !gone {
                actions.push(Action::Restart(member));
            }
            if node.up && !node.leaving && state.departures > 0 {
                actions.push(Action::Leave(member));
                actions.push(Action::ShutDown(member));
            }
            if node.reachable() && state.cuts > 0 {
                actions.push(Action::Cut(member));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut next = last.clone();
        let state = &mut next;
        match action {
            Action::Crash(member) => {
                state.node(&member).up = false;
                state.crashes -= 1;
            }
            Action::Restart(member) => state.restart(member, self.has_disk(&member)),
            Action::Leave(member) => {
                state.node(&member).leaving = true;
                state.departures -= 1;
            }
            Action::ShutDown(member) => {
                let node = state.node(&member);
                node.up = false;
                node.departed = true;
                state.departures -= 1;
            }
            Action::Cut(member) => {
                state.node(&member).cut = true;
                state.cuts -= 1;
            }
            Action::Heal(member) => {
                let node = state.node(&member);
                node.cut = false;
                node.silence = 0;
            }
            Action::Elect(member, keep) => {
                match state.pending.take() {
                    Some(Pending { from, .. }) if keep => {
                        let by = member;
                        state.pending = Some(Pending { by, from });
                    }
                    Some(Pending { from, .. }) => state.membership = from,
                    None => (),
                }
                state.elect(member);
            }
            Action::CatchUp(member) => state.node(&member).caught_up = true,
            Action::Propose => state.propose(self.plan(last)?),
            Action::Commit => {
                state.membership.committed = true;
                state.pending = None;
            }
            Action::Use => state.used = true,
            Action::Edit => state.edited += 1,
            Action::Age => {
                state.evicted = false;
                for node in state.nodes.values_mut() {
                    let silent = (node.silence + 1).min(SILENCE.len() - 1);
                    node.silence = if node.reachable() { 0 } else { silent };
                }
            }
        }
        next.tidy();
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one change at a time", one_at_a_time),
            Property::always("our own change never costs the quorum", keeps_quorum),
            Property::always(
                "no move lowers the tolerance",
                |group: &Self, state: &State| {
                    let view = group.view(state).filter(View::is_placed);
                    view.is_none_or(|view| {
                        plan(&view).is_none_or(|change| keeps_tolerance(&view, &change))
                    })
                },
            ),
            Property::sometimes("a voter gives way", |group: &Self, state: &State| {
                !group.zones.is_empty()
                    && group
                        .plan(state)
                        .is_some_and(|change| matches!(change.step, Step::Swap { .. }))
            }),
            Property::always("votes move only to enough disks, and stay", respects_disks),
            Property::sometimes("the votes are on disks", |group: &Self, state: &State| {
                let mut voters = state.membership.configs().flatten();
                !group.disks.is_empty() && voters.all(|voter| group.has_disk(voter))
            }),
            Property::always("no edit overrules a voter", respects_declarations),
            Property::always("each peer has at most one vote", one_vote_per_peer),
            Property::always(
                "voters support all used commands",
                |group: &Self, state: &State| !state.used || group.may_use(state),
            ),
            Property::sometimes("a command is used that not all know", |_, state: &State| {
                state.used && !state.membership.learners.is_empty()
            }),
            Property::sometimes("a lost voter is replaced", |_, state: &State| {
                let voters = &state.membership.voters;
                state.membership.committed && voters.iter().any(|m| m.boot > 1)
            }),
        ]
    }
}

/// Lists the actions that eventually happen if no further faults occur.
fn benign(state: &State, actions: &mut Vec<Action>) {
    for (&member, node) in &state.nodes {
        if node.cut {
            actions.push(Action::Heal(member));
        }
        let fed = state.leads().is_some() && state.membership.members().contains(&member);
        if fed && node.reachable() && !node.caught_up {
            actions.push(Action::CatchUp(member));
        }
    }
    if state.confirmed() {
        actions.push(Action::Age);
        let due = state.pending.is_some();
        actions.push(if due { Action::Commit } else { Action::Propose });
    }
    if state.leads().is_none() {
        elections(state, actions);
    }
}

fn elections(state: &State, actions: &mut Vec<Action>) {
    let up = state.up(true);
    let mut elections = |membership: &Membership, keep: bool, not: Option<MemberId>| {
        if quorum(membership, &up).reached() {
            let voters = membership.configs().flatten().copied();
            let able = voters.filter(|m| up.contains(m) && Some(*m) != not);
            let able = able.collect::<BTreeSet<_>>();
            actions.extend(able.into_iter().map(|m| Action::Elect(m, keep)));
        }
    };
    elections(&state.membership, true, None);
    if let Some(pending) = &state.pending {
        elections(&pending.from, false, Some(pending.by));
    }
}

fn one_at_a_time(group: &Group, state: &State) -> bool {
    let Some(pending) = &state.pending else {
        return state.membership.committed;
    };
    pending.from.committed && !state.membership.committed && group.plan(state).is_none()
}

/// A proposal keeps a quorum of running members if the leader has noticed all failures.
///
/// The proposal also tolerates one unnoticed failure, with three exceptions. Growing from one voter
/// to two needs both voters, a move to fewer than three disks needs each of them, and the old quorum
/// may depend on leaving voters.
fn keeps_quorum(group: &Group, state: &State) -> bool {
    if state.pending.is_some() {
        return true;
    }
    let (promote, remove) = match group.plan(state).map(|change| change.step) {
        Some(Step::Voters {
            promote, remove, ..
        }) => (promote, remove),
        Some(Step::Swap { promote, demote }) => ([promote].into(), [demote].into()),
        Some(Step::MoveToDisks(voters)) => {
            let remove = &state.membership.voters - &voters;
            (voters, remove)
        }
        _ => return true,
    };
    let mut after = state.membership.clone();
    after.voters = &(&after.voters | &promote) - &remove;
    let up = state.up(true);
    let members = state.membership.members();
    let unnoticed = members
        .iter()
        .filter(|m| !up.contains(m) && state.nodes[m].silence == 0);
    let unnoticed = unnoticed.count();
    let one_to_two = state.membership.voters.len() == 1 && after.voters.len() == 2;
    let has_few_disks = !group.disks.is_empty() && after.voters.len() < 3;
    let excused = unnoticed > 1 || (unnoticed == 1 && (one_to_two || has_few_disks));
    // A leaving voter counts only if there is no unnoticed failure.
    let counts = |m: &MemberId| unnoticed == 0 || !state.nodes[m].leaving;
    let counted = up.iter().copied().filter(counts).collect();
    excused || !quorum(&state.membership, &counted).reached() || quorum(&after, &up).reached()
}

/// The group grows, and dismisses a live voter, only as far as all voters want. It replaces no voter sooner than any wants.
fn respects_declarations(group: &Group, state: &State) -> bool {
    let change = group.edit.as_ref().and_then(|_| group.plan(state));
    let Some(Step::Voters {
        promote,
        remove,
        evicted,
    }) = change.map(|change| change.step)
    else {
        return true;
    };
    let voters = &state.membership.voters;
    let size = voters.len() + promote.len() - remove.len();
    let dismisses = remove.iter().any(|voter| state.nodes[voter].reachable());
    voters.iter().all(|voter| {
        let wanted = group.declared(state, voter);
        let is_overdue =
            |voter: &MemberId| secs(SILENCE[state.nodes[voter].silence]) >= wanted.evict_after;
        size <= wanted.target().max(voters.len() | 1)
            && (!dismisses || size >= wanted.target())
            && evicted.iter().all(is_overdue)
    })
}

/// A move needs enough disks that have caught up. Once all voters have disks, no other writer gets a vote.
fn respects_disks(group: &Group, state: &State) -> bool {
    let mut voters = state.membership.configs().flatten();
    let is_on_disks = voters.all(|voter| group.has_disk(voter));
    match group.plan(state).map(|change| change.step) {
        Some(Step::MoveToDisks(disks)) => {
            let is_ready = |m: &MemberId| {
                group.has_disk(m) && (state.nodes[m].caught_up || state.leader == Some(*m))
            };
            disks.len() >= group.enough_disks(state) && disks.iter().all(is_ready)
        }
        Some(Step::Voters { promote, .. }) if is_on_disks => {
            promote.iter().all(|m| group.has_disk(m))
        }
        Some(Step::Swap { promote, .. }) if is_on_disks => group.has_disk(&promote),
        _ => true,
    }
}

fn one_vote_per_peer(_: &Group, state: &State) -> bool {
    let voters = &state.membership.voters;
    let peers = voters.iter().map(|m| m.peer).collect::<BTreeSet<_>>();
    peers.len() == voters.len()
}

/// Checks all properties in every state. Also checks that, without further faults, every state can
/// converge to enough voters.
#[expect(
    clippy::print_stdout,
    reason = "how much was explored is worth knowing"
)]
fn check(name: &str, group: &Group) {
    let checker = group.clone().checker().threads(2).spawn_bfs().join();
    checker.assert_no_discovery("one change at a time");
    checker.assert_no_discovery("our own change never costs the quorum");
    checker.assert_no_discovery("each peer has at most one vote");
    checker.assert_no_discovery("voters support all used commands");
    checker.assert_no_discovery("no move lowers the tolerance");
    checker.assert_no_discovery("no edit overrules a voter");
    checker.assert_no_discovery("votes move only to enough disks, and stay");
    if !group.disks.is_empty() {
        checker.assert_any_discovery("the votes are on disks");
    }
    if !group.zones.is_empty() {
        checker.assert_any_discovery("a voter gives way");
    }
    if !group.old.is_empty() {
        checker.assert_any_discovery("a command is used that not all know");
    }
    if group.crashes > 0 && !group.options.durable && group.disks.is_empty() {
        checker.assert_any_discovery("a lost voter is replaced");
    }
    println!("{name}: {} states", checker.unique_state_count());
    let stuck = unsettled(group);
    assert!(stuck.is_empty(), "{} stuck, as {:?}", stuck.len(), stuck[0]);
}

/// The states from which no sequence of benign actions leads to a settled state.
fn unsettled(group: &Group) -> Vec<State> {
    let mut states = group.init_states();
    let mut index = VecMap::from([(fingerprint(&states[0]), 0)]);
    let mut before = vec![Vec::new()];
    let mut good = Vec::new();
    let mut from = 0;
    while from < states.len() {
        let state = states[from].clone();
        if group.settled(&state) {
            good.push(from);
        }
        let mut actions = Vec::new();
        group.actions(&state, &mut actions);
        for action in actions {
            let Some(next) = group.next_state(&state, action) else {
                continue;
            };
            let to = *index.entry(fingerprint(&next)).or_insert_with(|| {
                before.push(Vec::new());
                states.push(next);
                states.len() - 1
            });
            if is_benign(action) {
                before[to].push(from);
            }
        }
        from += 1;
    }
    let mut settles = vec![false; before.len()];
    while let Some(state) = good.pop() {
        if !std::mem::replace(&mut settles[state], true) {
            good.extend(&before[state]);
        }
    }
    let states = states.into_iter().zip(settles);
    states
        .filter(|(_, settles)| !settles)
        .map(|(state, _)| state)
        .collect()
}

fn fingerprint(state: &State) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}

fn is_benign(action: Action) -> bool {
    !matches!(
        action,
        Action::Crash(_)
            | Action::Restart(_)
            | Action::Leave(_)
            | Action::ShutDown(_)
            | Action::Cut(_)
            | Action::Use
            | Action::Edit
    )
}

#[test]
#[ignore = "long"]
fn three_of_four_settle_after_crash_and_partition() {
    check("volatile, 3 of 4", &group(4, 3, 1, 0, 1));
    check("durable, 3 of 4", &group(4, 3, 1, 0, 1).durable());
}

#[test]
#[ignore = "long"]
fn group_settles_after_departure_and_crash() {
    check("volatile, 2 of 3", &group(3, 2, 1, 1, 0));
    check("durable, 2 of 3", &group(3, 2, 1, 1, 0).durable());
    check("volatile, 3 of 3", &group(3, 3, 1, 1, 0));
}

#[test]
fn placement_comes_to_rest_after_a_fault() {
    check("volatile, crash", &group(4, 3, 1, 0, 0).zones("aabc"));
    check(
        "durable, crash",
        &group(4, 3, 1, 0, 0).durable().zones("abca"),
    );
}

#[test]
#[ignore = "long"]
fn placement_comes_to_rest_after_two_faults() {
    check(
        "durable, crash, cut",
        &group(4, 3, 1, 0, 1).durable().zones("aabc"),
    );
    check(
        "durable, departure, cut",
        &group(4, 3, 0, 1, 1).durable().zones("aabc"),
    );
}

#[test]
fn single_founder_grows() {
    check("volatile, 1 of 3", &group(3, 1, 1, 0, 0));
    check("durable, 1 of 3", &group(3, 1, 1, 0, 0).durable());
    check("volatile, 1 of 5", &group(5, 1, 0, 0, 0));
}

#[test]
fn only_vote_moves_to_a_disk() {
    check("1 of 3, a disk, crash", &group(3, 1, 1, 0, 0).disks(&[2]));
    check("1 of 2, a disk, cut", &group(2, 1, 0, 0, 1).disks(&[2]));
    check(
        "1 of 2, a disk, departure",
        &group(2, 1, 0, 1, 0).disks(&[2]),
    );
}

#[test]
#[ignore = "long"]
fn three_votes_move_to_disks_despite_a_fault() {
    let mixed =
        |crashes, departures, cuts| group(5, 3, crashes, departures, cuts).disks(&[3, 4, 5]);
    check("3 of 5, three disks, crash", &mixed(1, 0, 0));
    check("3 of 5, three disks, departure", &mixed(0, 1, 0));
    check("3 of 5, three disks, cut", &mixed(0, 0, 1));
    check(
        "3 of 6, three new disks",
        &group(6, 3, 0, 0, 0).disks(&[4, 5, 6]),
    );
}

#[test]
#[ignore = "long"]
fn mixed_versions_settle() {
    check("volatile, 2 of 4, one old", &group(4, 2, 1, 0, 0).old(&[3]));
    let durable = group(4, 3, 1, 0, 0).durable();
    check("durable, 3 of 4, one old", &durable.old(&[4]));
}

#[test]
#[ignore = "long"]
fn mixed_options_settle() {
    let durable =
        |peers, voters, crashes| group(peers, voters, crashes, 0, 0).durable().founders(1);
    check("from 3 voters to 5", &durable(5, 3, 0).edit(3, 5));
    check("from 5 voters to 3", &durable(5, 5, 0).edit(5, 3));
    check("from 3 voters to 1, crash", &durable(4, 3, 1).edit(3, 1));
}

#[test]
#[ignore = "long"]
fn five_voters_shrink_to_three() {
    check(
        "durable, 5 of 5",
        &group(5, 5, 2, 0, 0).durable().founders(3),
    );
}

#[test]
#[ignore = "minutes; run in release"]
fn longest_large_volatile() {
    check(
        "volatile, 5 of 5, two crashes",
        &group(5, 5, 2, 0, 0).founders(3),
    );
    check("volatile, 2 of 3, all faults", &group(3, 2, 1, 1, 1));
    check("volatile, 3 of 4, all faults", &group(4, 3, 1, 1, 1));
    check("volatile, 3 of 5, two crashes", &group(5, 3, 2, 0, 0));
    check("volatile, 3 of 5, crash, departure", &group(5, 3, 1, 1, 0));
    check(
        "volatile, 4 of 5, two crashes",
        &group(5, 4, 2, 0, 0).founders(3),
    );
    check(
        "volatile, 5 of 5, crashes, cut",
        &group(5, 5, 2, 0, 1).founders(3),
    );
}

#[test]
#[ignore = "minutes; run in release"]
fn longest_large_durable() {
    check(
        "durable, 1 of 3, all faults",
        &group(3, 1, 1, 1, 1).durable(),
    );
    check(
        "durable, 2 of 3, all faults",
        &group(3, 2, 1, 1, 1).durable(),
    );
    check(
        "durable, 3 of 4, all faults",
        &group(4, 3, 1, 1, 1).durable(),
    );
    check(
        "durable, 3 of 5, two crashes",
        &group(5, 3, 2, 0, 0).durable(),
    );
    check(
        "durable, 3 of 5, crash, departure",
        &group(5, 3, 1, 1, 0).durable(),
    );
    check(
        "durable, 4 of 5, two crashes",
        &group(5, 4, 2, 0, 0).durable().founders(3),
    );
    check(
        "durable, 5 of 5, crashes, cut",
        &group(5, 5, 2, 0, 1).durable().founders(3),
    );
}
