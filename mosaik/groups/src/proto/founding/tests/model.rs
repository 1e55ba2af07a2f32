//! A model that runs the production protocol on a few machines, with an adversarial network and
//! Raft.
//!
//! The network is the set of all messages ever sent. Each message may be delivered at any time,
//! repeatedly, or never. A timer may fire as soon as it is set. Because timers may be late, the
//! settle timer fires only when that leads to a proposal.
//!
//! Raft is reduced to its effects on founding. A member that runs a charter may call other members.
//! Once a majority has run the charter, any member that runs it may append a leader's entry. The
//! charter is *established* when a majority has appended that entry.

use std::{
    collections::{BTreeSet, hash_map::DefaultHasher},
    hash::{Hash, Hasher},
    ops::Deref,
    sync::Arc,
    time::Duration,
};

use mosaik_base::id::MemberId;
use stateright::{Model, Property};

use super::{
    super::{
        Founding,
        charter::{Charter, CharterId, Digest},
        machine::Gathering,
        message::{Config, Input, Message, Output, Record, Timer},
        verdict::Claim,
    },
    charter_id, config, fair, fired, member, recovery,
};

/// The bounds of a model run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// Number of founders of a charter.
    pub(super) founders: usize,
    /// The number of founders that a machine declares after a restart, if a deployment edits it.
    pub(super) edit: Option<usize>,
    /// Number of machines. All are initially up and connected.
    pub(super) machines: usize,
    /// Whether state is on disk, so that a restart keeps the incarnation.
    pub(super) durable: bool,
    /// Total number of restarts.
    pub(super) restarts: usize,
    /// Number of connections lost without a restart. Only one side notices each loss.
    pub(super) disconnects: usize,
    /// Number of proposed charters, not counting descendants.
    pub(super) charters: usize,
    /// Whether proposals follow from the `Free` messages received. If false, any free member may
    /// propose to any connected members, which allows more behaviours with far fewer states.
    pub(super) exact: bool,
    /// Whether members learn that a charter is established, and announce it. If false, members
    /// remain as willing to abandon the charter as before.
    pub(super) announce: bool,
    /// Whether the protocol is notified of all entries. If false, it is notified only of commands,
    /// and the model has none.
    pub(super) entries: bool,
    /// Whether to check that every state can lead to an established charter.
    pub(super) live: bool,
}

impl Plan {
    /// A plan with one charter and no faults.
    pub(super) const fn new(founders: usize, machines: usize) -> Self {
        Self {
            founders,
            edit: None,
            machines,
            durable: false,
            restarts: 0,
            disconnects: 0,
            charters: 1,
            exact: false,
            announce: true,
            entries: true,
            live: false,
        }
    }
}

/// A compact message. Its charter is an index into [`State::charters`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum CompactMessage {
    Free(u64),
    Accepted(usize),
    Pledged(usize),
    Refused(usize),
    Established(usize),
}

/// A compact member id: machine and incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct CompactMember(u8, u8);

/// A step of the model. Numeric fields are machine indices, followed by charter indices.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Action {
    Deliver(CompactMember, usize, CompactMessage),
    Fire(usize, Timer),
    /// The second field is a bit mask of the other founders' machines.
    Propose(usize, u8),
    Persisted(usize),
    /// The second field is the number of unconfirmed records that reached the disk.
    Restart(usize, usize),
    Connect(usize, usize),
    Disconnect(usize, usize),
    Call(usize, usize),
    Append(usize, usize),
    Commit(usize, usize),
    Recover(usize),
}

/// One machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) founding: Founding,
    pub(super) timers: BTreeSet<Timer>,
    pub(super) disk: Record,
    pub(super) unconfirmed: Vec<Record>,
    pub(super) runs: BTreeSet<CharterId>,
    pub(super) holds: BTreeSet<CharterId>,
}

impl Node {
    /// Clears the state that only affects proposals.
    fn forget_gathering(&mut self) {
        self.founding.gathering = Gathering::default();
        self.timers.remove(&Timer::Settle);
        let peers = self.founding.peers.values_mut();
        peers.for_each(|peer| peer.free = None);
    }

    /// Forgets timers whose firing would change nothing.
    fn drop_stale_timers(&mut self) {
        let bound = self.founding.bound.as_ref();
        let open = bound
            .filter(|bound| bound.is_open())
            .map(|bound| bound.charter.round);
        let stale =
            |timer: &Timer| matches!(timer, Timer::Acceptances { round } if open != Some(*round));
        self.timers.retain(|timer| !stale(timer));
    }
}

/// A value with a precomputed hash.
#[derive(Debug)]
pub(super) struct Cached<T> {
    value: Arc<T>,
    hash: u64,
}

impl<T> Clone for Cached<T> {
    fn clone(&self) -> Self {
        let value = self.value.clone();
        let hash = self.hash;
        Self { value, hash }
    }
}

impl<T> Deref for Cached<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Hash for Cached<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl<T> PartialEq for Cached<T> {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
    }
}

impl<T: Hash> Cached<T> {
    fn new(value: T) -> Self {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        let hash = hasher.finish();
        let value = Arc::new(value);
        Self { value, hash }
    }
}

/// A charter that was established.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Established {
    pub(super) charter: usize,
    /// The majority that first held its entry.
    pub(super) by: BTreeSet<CompactMember>,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct State {
    pub(super) nodes: Vec<Cached<Node>>,
    pub(super) network: BTreeSet<(CompactMember, u8, CompactMessage)>,
    pub(super) charters: Vec<Cached<Charter>>,
    pub(super) ran: BTreeSet<(usize, CompactMember)>,
    pub(super) held: BTreeSet<(usize, CompactMember)>,
    pub(super) established: Vec<Established>,
    restarts: usize,
    disconnects: usize,
}

impl State {
    pub(super) fn me(&self, machine: usize) -> MemberId {
        self.nodes[machine].founding.config.me
    }

    /// Number of proposed charters, not counting descendants.
    fn proposed(&self) -> usize {
        self.charters.iter().filter(|c| c.parent.is_none()).count()
    }

    /// Drops messages about charters that can no longer affect the sender or the receiver.
    fn forget_messages(&mut self) {
        let is_past = |machine: usize, charter: &Charter| {
            let founding = &self.nodes[machine].founding;
            let bound = founding.bound.as_ref();
            founding.established.is_none()
                && founding.announced.is_none()
                && founding.round >= charter.round
                && bound.is_none_or(|bound| bound.charter.charter_id != charter.charter_id)
        };
        let is_idle = |(from, to, compact): &(CompactMember, u8, CompactMessage)| {
            let (CompactMessage::Accepted(charter)
            | CompactMessage::Pledged(charter)
            | CompactMessage::Refused(charter)) = compact
            else {
                return false;
            };
            let charter = &self.charters[*charter];
            let answered = matches!(compact, CompactMessage::Refused(_));
            let sender = usize::from(from.0);
            let dead = compact_member(self.me(sender)) != *from;
            is_past(usize::from(*to), charter) && (answered || dead || is_past(sender, charter))
        };
        let idle: Vec<_> = self
            .network
            .iter()
            .filter(|m| is_idle(m))
            .copied()
            .collect();
        for message in idle {
            self.network.remove(&message);
        }
    }

    /// Clears the state that only affects further proposals, so that equivalent states compare
    /// equal.
    fn forget_gathering(&mut self) {
        self.network
            .retain(|(_, _, compact)| !matches!(compact, CompactMessage::Free(_)));
        for cached in &mut self.nodes {
            let mut node = Node::clone(cached);
            node.founding.gathering = Gathering::default();
            node.timers
                .retain(|timer| !matches!(timer, Timer::Settle | Timer::Late));
            node.founding
                .peers
                .values_mut()
                .for_each(|peer| peer.free = None);
            if node != **cached {
                *cached = Cached::new(node);
            }
        }
    }

    fn position(&self, charter_id: CharterId) -> Option<usize> {
        self.charters
            .iter()
            .position(|c| c.charter_id == charter_id)
    }

    fn count(set: &BTreeSet<(usize, CompactMember)>, charter: usize) -> usize {
        set.iter().filter(|(of, _)| *of == charter).count()
    }

    fn majority(&self, charter: usize) -> usize {
        self.charters[charter].founders.len() / 2 + 1
    }

    fn learn(&mut self, charter: &Charter) -> usize {
        self.position(charter.charter_id).unwrap_or_else(|| {
            self.charters.push(Cached::new(charter.clone()));
            self.charters.len() - 1
        })
    }

    /// Whether every incarnation that established the charter is dead.
    fn is_lost(&self, established: &Established) -> bool {
        let alive = (0..self.nodes.len())
            .map(|i| compact_member(self.me(i)))
            .collect();
        established.by.is_disjoint(&alive)
    }

    fn descends(&self, charter: usize, ancestor: usize) -> bool {
        let parent = self.charters[charter].parent;
        let parent = parent.and_then(|charter_id| self.position(charter_id));
        parent.is_some_and(|p| p == ancestor || self.descends(p, ancestor))
    }

    /// The safety property: for any two established charters, one descends from the other or one is
    /// lost entirely.
    pub(super) fn is_safe(&self) -> bool {
        let pairs = self.established.iter().enumerate();
        let mut pairs = pairs.flat_map(|(i, a)| self.established[..i].iter().map(move |b| (a, b)));
        pairs.all(|(a, b)| {
            self.descends(a.charter, b.charter)
                || self.descends(b.charter, a.charter)
                || self.is_lost(a)
                || self.is_lost(b)
        })
    }
}

impl Plan {
    /// Applies the deployment's edit, if there is one.
    pub(super) fn deploy(&self, config: &mut Config) {
        if let Some(founders) = self.edit {
            config.founders = founders;
            config.terms.options = Digest([1; 32]);
        }
    }

    /// Starts a machine. `disk` is `None` at its first start.
    fn boot(&self, me: MemberId, disk: Option<Record>) -> (Node, Vec<Output>) {
        let mut out = Vec::new();
        let mut config = config(me, self.founders, self.durable);
        if disk.is_some() {
            self.deploy(&mut config);
        }
        let disk = disk.unwrap_or_default();
        let founding = Founding::restore(config, [], disk.clone(), &mut out);
        let node = Node {
            founding,
            timers: BTreeSet::new(),
            disk,
            unconfirmed: Vec::new(),
            runs: BTreeSet::new(),
            holds: BTreeSet::new(),
        };
        (node, out)
    }

    fn feed(&self, state: &mut State, at: usize, input: Input) {
        let mut node = Node::clone(&state.nodes[at]);
        let mut out = Vec::new();
        node.founding.handle(input, &mut out);
        self.execute(state, at, node, out);
    }

    fn execute(&self, state: &mut State, at: usize, mut node: Node, out: Vec<Output>) {
        let me = node.founding.config.me;
        if let Some(bound) = &node.founding.bound {
            state.learn(&bound.charter);
        }
        for output in out {
            match output {
                Output::SetTimer(_, Timer::Resend | Timer::Patience | Timer::Late) => {}
                Output::SetTimer(_, Timer::Settle) if !self.exact => {}
                Output::SetTimer(_, timer) => {
                    node.timers.insert(timer);
                }
                Output::Persist(record) => node.unconfirmed.push(*record),
                Output::Send {
                    message: Message::Free { .. },
                    ..
                } if !self.exact => {}
                Output::Send { to, message } => {
                    let compact = match message {
                        Message::Free { round } => CompactMessage::Free(round),
                        Message::Accepted(charter) => {
                            CompactMessage::Accepted(state.learn(&charter))
                        }
                        Message::Pledged(charter) => CompactMessage::Pledged(state.learn(&charter)),
                        Message::Refused(charter) => CompactMessage::Refused(state.learn(&charter)),
                        Message::Established(_) => unreachable!("announced"),
                    };
                    post(state, me, to, compact);
                }
                Output::Announce { to } if self.announce => {
                    let charter = node.founding.established.clone().unwrap();
                    let compact = CompactMessage::Established(state.learn(&charter));
                    post(state, me, to, compact);
                }
                Output::StartRaft { charter, recovers } => {
                    let number = state.learn(&charter);
                    node.runs.insert(charter.charter_id);
                    if charter.founders.contains(&me) {
                        state.ran.insert((number, compact_member(me)));
                    }
                    if let Some(old) = recovers {
                        node.runs.remove(&old);
                        node.holds.remove(&old);
                    }
                }
                Output::StopRaft(charter_id) => {
                    node.runs.remove(&charter_id);
                    node.holds.remove(&charter_id);
                }
                _ => {}
            }
        }
        node.drop_stale_timers();
        if !self.exact {
            node.forget_gathering();
        }
        state.nodes[at] = Cached::new(node);
    }

    fn append(&self, state: &mut State, at: usize, charter: usize) {
        let me = state.me(at);
        let charter_id = state.charters[charter].charter_id;
        let mut node = Node::clone(&state.nodes[at]);
        node.holds.insert(charter_id);
        state.nodes[at] = Cached::new(node);
        if self.entries {
            self.feed(state, at, Input::Appended(charter_id));
        }
        state.held.insert((charter, compact_member(me)));
        let known = state.established.iter().any(|e| e.charter == charter);
        if !known && State::count(&state.held, charter) >= state.majority(charter) {
            let by = state.held.iter().filter(|(of, _)| *of == charter);
            let by = by.map(|(_, member)| *member).collect();
            state.established.push(Established { charter, by });
        }
    }

    fn propose(&self, state: &mut State, at: usize, to: u8) {
        let mut node = Node::clone(&state.nodes[at]);
        for (peer, known) in &mut node.founding.peers {
            let machine = usize::from(peer.as_bytes()[0]);
            if to & (1 << machine) != 0 {
                known.free = Some(state.nodes[machine].founding.round);
            }
        }
        node.founding.gathering.settled = true;
        state.nodes[at] = Cached::new(node);
        let timer = Timer::Late;
        let charter_id = charter_id(state.charters.len());
        self.feed(state, at, fired(timer, charter_id));
    }

    /// Lists the possible proposals. Members are symmetric at the start, so one first proposal
    /// represents all.
    fn proposals(&self, state: &State, actions: &mut Vec<Action>) {
        if state.charters.is_empty() {
            actions.push(Action::Propose(0, (1 << self.founders) - 2));
            return;
        }
        if state.proposed() == self.charters {
            return;
        }
        for (at, node) in state.nodes.iter().enumerate() {
            if !node.founding.is_free() {
                continue;
            }
            let peers = node.founding.peers.keys();
            let connected = peers.fold(0, |set, peer| set | 1u8 << peer.as_bytes()[0]);
            let sets = (0..=connected).filter(|set| set & !connected == 0);
            let sets =
                sets.filter(|set| set.count_ones() as usize == node.founding.config.founders - 1);
            actions.extend(sets.map(|set| Action::Propose(at, set)));
        }
    }

    fn restart(&self, state: &mut State, at: usize, written: usize) {
        let old = Node::clone(&state.nodes[at]);
        let mut me = old.founding.config.me;
        let mut disk = Record::default();
        if self.durable {
            let last = old.unconfirmed[..written].last();
            disk = last.cloned().unwrap_or(old.disk);
        } else {
            me.boot += 1;
            state.network.retain(|(_, to, _)| usize::from(*to) != at);
        }
        let (mut node, out) = self.boot(me, Some(disk));
        if self.durable {
            node.runs = old.runs;
            node.holds = old.holds;
        }
        self.execute(state, at, node, out);
    }

    fn step(&self, state: &mut State, action: Action) {
        match action {
            Action::Deliver(boot, to, compact) => {
                if matches!(compact, CompactMessage::Free(_)) {
                    state
                        .network
                        .remove(&(boot, u8::try_from(to).unwrap(), compact));
                }
                let from = member(usize::from(boot.0), u64::from(boot.1));
                let message = message(state, compact);
                self.feed(state, to, Input::Received { from, message });
            }
            Action::Fire(at, timer) => {
                let mut node = Node::clone(&state.nodes[at]);
                node.timers.remove(&timer);
                state.nodes[at] = Cached::new(node);
                let charter_id = charter_id(state.charters.len());
                self.feed(state, at, fired(timer, charter_id));
            }
            Action::Propose(at, to) => self.propose(state, at, to),
            Action::Persisted(at) => {
                let mut node = Node::clone(&state.nodes[at]);
                node.disk = node.unconfirmed.remove(0);
                state.nodes[at] = Cached::new(node);
                self.feed(state, at, Input::Persisted);
            }
            Action::Restart(at, written) => {
                state.restarts -= 1;
                self.restart(state, at, written);
            }
            Action::Connect(a, b) => {
                let first = state.me(a);
                let second = state.me(b);
                self.feed(state, a, Input::PeerConnected(second));
                self.feed(state, b, Input::PeerConnected(first));
            }
            Action::Disconnect(at, other) => {
                state.disconnects -= 1;
                let other = state.me(other);
                self.feed(state, at, Input::PeerDisconnected(other));
            }
            Action::Call(at, charter) => {
                let charter_id = state.charters[charter].charter_id;
                let me = compact_member(state.me(at));
                let mut ran = state.ran.iter();
                let from = ran.find(|(of, member)| *of == charter && *member != me);
                let CompactMember(machine, boot) = from.unwrap().1;
                let from = member(usize::from(machine), u64::from(boot));
                self.feed(state, at, Input::RaftCalled { from, charter_id });
            }
            Action::Append(at, charter) => self.append(state, at, charter),
            Action::Commit(at, charter) => {
                let charter_id = state.charters[charter].charter_id;
                self.feed(state, at, Input::Committed(charter_id));
            }
            Action::Recover(at) => {
                let input = recovery(&state.nodes[at].founding, charter_id(state.charters.len()));
                self.feed(state, at, input.unwrap());
            }
        }
    }

    /// Lists the possible Raft actions at a machine.
    fn raft(&self, state: &State, at: usize, actions: &mut Vec<Action>) {
        let node = &state.nodes[at];
        let me = compact_member(state.me(at));
        if let Some(bound) = &node.founding.bound
            && bound.is_open()
            && let Some(charter) = state.position(bound.charter.charter_id)
            && state
                .ran
                .iter()
                .any(|(of, member)| *of == charter && *member != me)
        {
            actions.push(Action::Call(at, charter));
        }
        if recovery(&node.founding, charter_id(state.charters.len())).is_some() {
            actions.push(Action::Recover(at));
        }
        for charter_id in &node.runs {
            let Some(charter) = state.position(*charter_id) else {
                continue;
            };
            let led = State::count(&state.ran, charter) >= state.majority(charter)
                || State::count(&state.held, charter) > 0;
            if !node.holds.contains(charter_id) {
                if led && node.founding.may_answer_raft(*charter_id) {
                    actions.push(Action::Append(at, charter));
                }
            } else if self.announce
                && node.founding.established.is_none()
                && state.established.iter().any(|e| e.charter == charter)
            {
                actions.push(Action::Commit(at, charter));
            }
        }
    }
}

/// Expands a compact message.
pub(super) fn message(state: &State, compact: CompactMessage) -> Message {
    match compact {
        CompactMessage::Free(round) => Message::Free { round },
        CompactMessage::Accepted(number) => {
            Message::Accepted(Charter::clone(&state.charters[number]))
        }
        CompactMessage::Pledged(number) => {
            Message::Pledged(Charter::clone(&state.charters[number]))
        }
        CompactMessage::Refused(number) => {
            Message::Refused(Charter::clone(&state.charters[number]))
        }
        CompactMessage::Established(number) => Message::Established(Claim {
            charter: Charter::clone(&state.charters[number]),
            commands: false,
            served: Duration::ZERO,
        }),
    }
}

/// Puts a message into the network, unless its receiver is dead. Only the latest `Free` message is
/// kept, and only until delivery. All other messages state permanent facts, so they stay.
fn post(state: &mut State, from: MemberId, to: MemberId, compact: CompactMessage) {
    let from = compact_member(from);
    let at = to.peer.as_bytes()[0];
    if state.me(usize::from(at)) != to {
        return;
    }
    if matches!(compact, CompactMessage::Free(_)) {
        let stale = |(f, t, s): &(CompactMember, u8, CompactMessage)| {
            (*f, *t) == (from, at) && matches!(s, CompactMessage::Free(_))
        };
        state.network.retain(|sent| !stale(sent));
    }
    state.network.insert((from, at, compact));
}

fn compact_member(member: MemberId) -> CompactMember {
    CompactMember(
        member.peer.as_bytes()[0],
        u8::try_from(member.boot).unwrap(),
    )
}

impl Model for Plan {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let boot = |machine| Cached::new(self.boot(member(machine, 0), None).0);
        let mut state = State {
            nodes: (0..self.machines).map(boot).collect(),
            network: BTreeSet::new(),
            charters: Vec::new(),
            ran: BTreeSet::new(),
            held: BTreeSet::new(),
            established: Vec::new(),
            restarts: self.restarts,
            disconnects: self.disconnects,
        };
        // A start without connections would reach the same state, because no message precedes a
        // connection.
        for machine in 0..self.machines {
            let (_, out) = self.boot(member(machine, 0), None);
            let node = Node::clone(&state.nodes[machine]);
            self.execute(&mut state, machine, node, out);
        }
        for b in 0..self.machines {
            (0..b).for_each(|a| self.step(&mut state, Action::Connect(a, b)));
        }
        for (from, to, compact) in state.network.clone() {
            self.step(&mut state, Action::Deliver(from, usize::from(to), compact));
        }
        state.network.clear();
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let deliver = |(from, to, compact): &(CompactMember, u8, CompactMessage)| {
            Action::Deliver(*from, usize::from(*to), *compact)
        };
        actions.extend(state.network.iter().map(deliver));
        if !self.exact {
            self.proposals(state, actions);
            if state.charters.is_empty() {
                return;
            }
        }
        for (at, cached) in state.nodes.iter().enumerate() {
            let node = &**cached;
            actions.extend(node.timers.iter().map(|timer| Action::Fire(at, *timer)));
            if !node.unconfirmed.is_empty() {
                actions.push(Action::Persisted(at));
            }
            if state.restarts > 0 {
                let written = 0..=node.unconfirmed.len();
                actions.extend(written.map(|written| Action::Restart(at, written)));
            }
            for other in 0..state.nodes.len() {
                let connected = node.founding.has_session(&state.me(other));
                if other != at && !connected {
                    actions.push(Action::Connect(at, other));
                } else if other != at && state.disconnects > 0 {
                    actions.push(Action::Disconnect(at, other));
                }
            }
            self.raft(state, at, actions);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        self.step(&mut state, action.clone());
        let proposed = state.proposed();
        let idle = matches!(action, Action::Fire(_, Timer::Settle)) && proposed == last.proposed();
        if proposed > self.charters || idle {
            return None;
        }
        if self.exact && proposed == self.charters {
            state.forget_gathering();
        }
        state.forget_messages();
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::<Self>::always("at most one charter", |_, state| state.is_safe()),
            Property::<Self>::sometimes("a charter", |_, state| !state.established.is_empty()),
        ];
        if self.live {
            properties.push(Property::<Self>::always("never stuck", fair::establishes));
        }
        properties
    }
}
