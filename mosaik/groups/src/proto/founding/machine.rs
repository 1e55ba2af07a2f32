//! The state machine of the founding protocol.
//!
//! Read the header of `mod.rs` first, which has the protocol and its reasons. In short, a member is *free* until it accepts a
//! charter, and is then *bound* to it. It *seals* the charter once all founders have accepted, which has nothing to do with the
//! seal of a log entry. Until then, it may instead *pledge* never to hold an entry of the charter. Enough pledges *release* the
//! bound members, and the first committed entry *establishes* the charter.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
};

use super::{
    accepted_charter::AcceptedCharter,
    assent::{Candidacy, Tie},
    charter::{Charter, CharterId, MAX_FOUNDERS, Terms},
    message::{AnnouncedCharter, Awaited, Config, Input, Message, Output, Peer, Record, Timer},
    verdict::Claim,
};
use crate::proto::timing::Timing;

/// Maximum number of connected writers that are tracked. Further writers get no messages.
pub(crate) const MAX_PEERS: usize = 1024;
/// Maximum number of responses awaited before proposing. Further ones are not awaited.
pub(crate) const MAX_AWAITED: usize = 1024;
/// Maximum number of members remembered as announcers of an established charter.
pub(crate) const MAX_ANNOUNCERS: usize = 64;
/// How far a charter's round may exceed the member's round. A charter beyond that is ignored, so
/// that it cannot exhaust the round numbers.
pub(crate) const MAX_ROUND_STEP: u64 = 1 << 32;

/// The founding of one group, as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Founding {
    pub(super) config: Config,
    /// Connected writers.
    pub(super) peers: VecMap<PeerId, Peer>,
    /// The peers and lookups that must answer before this member proposes.
    pub(super) awaited: BTreeSet<Awaited>,
    /// The highest round that this member has accepted or pledged against.
    pub(super) round: u64,
    /// The charter that this member has accepted, until it is released or a charter is established.
    pub(super) bound: Option<AcceptedCharter>,
    /// An established charter that other members have announced, and that this member joins.
    pub(super) announced: Option<AnnouncedCharter>,
    /// The charter that this member is listed in and holds the state of.
    pub(super) established: Option<Charter>,
    /// The charter that won over the established one.
    pub(super) superseded: Option<Charter>,
    pub(super) gathering: Gathering,
    /// Whether this member may be a founder. Otherwise it only joins established charters.
    may_found: bool,
    /// The members from which this member may pick founders, once `Input::Backed` has limited them.
    backers: Option<BTreeSet<MemberId>>,
    /// Refusals to send once they are persisted; only the latest per peer.
    pub(super) owed: VecMap<MemberId, Charter>,
    /// The abandoned charter whose Raft stops once the record is persisted.
    stopping: Option<CharterId>,
    /// Whether this member's state must be sent to all peers.
    changed: bool,
    /// Whether `Timer::Resend` is set.
    resending: bool,
    /// The last record that was restored or passed to `Output::Persist`.
    saved: Record,
    /// The number of writes that have not reached the disk yet. This member's state is sent only while there are none.
    unpersisted: u32,
}

/// The state of an eligible member's proposal timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Gathering {
    /// Whether `Timer::Settle` is set.
    settling: bool,
    /// Whether too few members were eligible at any point since `Timer::Settle` was set.
    broken: bool,
    /// Whether enough eligible members have stayed connected for the settle time.
    pub(super) settled: bool,
    /// Whether `Timer::Late` is set.
    late: bool,
}

/// Values that the driver supplies for a new charter.
struct Fresh {
    /// A random id.
    charter_id: CharterId,
    /// The declared or measured timing.
    timing: Timing,
}

impl Founding {
    /// Starts a member without persisted state.
    ///
    /// The member proposes nothing until all of `awaited` have answered or the founding timeout
    /// expires. If one founder is enough, `awaited` should include the rendezvous.
    pub(crate) fn new(
        config: Config,
        awaited: impl IntoIterator<Item = Awaited>,
        out: &mut Vec<Output>,
    ) -> Self {
        Self::restore(config, awaited, Record::default(), out)
    }

    /// Starts a durable member from its persisted record. If the record names a charter as neither
    /// bound nor established, that charter was abandoned and the caller must erase its log.
    pub(crate) fn restore(
        mut config: Config,
        awaited: impl IntoIterator<Item = Awaited>,
        record: Record,
        out: &mut Vec<Output>,
    ) -> Self {
        config.founders = config.founders.clamp(1, MAX_FOUNDERS);
        let me = config.me;
        let saved = record.clone();
        let mut founding = Self {
            config,
            peers: VecMap::new(),
            awaited: awaited.into_iter().take(MAX_AWAITED).collect(),
            round: record.round,
            bound: record
                .bound
                .map(|binding| AcceptedCharter::restored(binding, me)),
            announced: None,
            established: record.established,
            superseded: record.superseded,
            gathering: Gathering::default(),
            may_found: true,
            backers: None,
            owed: VecMap::new(),
            stopping: None,
            changed: false,
            resending: false,
            saved,
            unpersisted: 0,
        };
        if !founding.awaited.is_empty() {
            out.push(Output::SetTimer(
                founding.config.founding_timeout,
                Timer::Patience,
            ));
        }
        if let Some(charter) = founding.established.clone() {
            out.push(Output::StartRaft {
                charter,
                recovers: None,
            });
        }
        if let Some(bound) = &founding.bound {
            founding.time_acceptances(&bound.charter, out);
        }
        founding.finish(out);
        founding
    }

    pub(crate) fn handle(&mut self, input: Input, out: &mut Vec<Output>) {
        let round = self.round;
        match input {
            Input::PeerConnected(member) => self.on_peer_connected(member, out),
            Input::PeerDisconnected(member) => self.on_peer_disconnected(member, out),
            Input::Gone(member) => self.on_gone(member, out),
            Input::Answered(awaited) => {
                self.awaited.remove(&awaited);
            }
            Input::Received { from, message } => self.on_message(from, message, out),
            Input::Withdrawn(member) => self.on_withdrawn(member, out),
            Input::RaftCalled { from, charter_id } => self.on_raft_called(from, charter_id),
            Input::Appended(charter_id) => {
                if self.awaits_entry(charter_id)
                    && let Some(bound) = &mut self.bound
                {
                    bound.entry = true;
                }
            }
            Input::Committed(charter_id) => self.on_committed(charter_id),
            Input::VerdictCommitted { winner, commands } => self.on_verdict(winner, commands, out),
            Input::Refounded(charter) => self.on_refounded(charter, out),
            Input::Persisted => self.unpersisted = self.unpersisted.saturating_sub(1),
            Input::MayFound(may_found) => {
                self.changed |= std::mem::replace(&mut self.may_found, may_found) != may_found;
            }
            Input::Backed(backers) => self.backers = Some(backers),
            Input::Resumed => self.superseded = None,
            Input::Prefers { from, claim } => self.on_preferred(from, claim, out),
            Input::TimerFired {
                timer,
                charter_id,
                timing,
            } => self.on_timer(timer, Fresh { charter_id, timing }, out),
        }
        debug_assert!(self.round >= round, "a lower round would void a pledge");
        self.finish(out);
    }

    /// Whether a Raft request for this charter may be passed to Raft. This member must have sealed
    /// the charter, or have joined it as a newcomer after an announcement.
    pub(crate) fn may_answer_raft(&self, charter_id: CharterId) -> bool {
        let runs =
            |bound: &AcceptedCharter| bound.charter.charter_id == charter_id && bound.started;
        let joins = |announced: &AnnouncedCharter| {
            announced.claim.charter.charter_id == charter_id
                && announced.joining
                && !announced.fresh_boot
        };
        let holds = |charter: &Charter| charter.charter_id == charter_id;
        self.bound.as_ref().is_some_and(runs)
            || self.announced.as_ref().is_some_and(joins)
            || self.established.as_ref().is_some_and(holds)
    }

    /// Sets the terms of the charters that this member proposes from now on.
    pub(crate) fn set_terms(&mut self, terms: Terms) {
        self.config.terms = terms;
    }

    /// Whether this member could propose a charter if the other writers assented.
    pub(crate) fn candidacy(&self) -> Candidacy {
        match self.has_enough() {
            true if self.is_lowest() => Candidacy::First,
            true => Candidacy::Second,
            false => Candidacy::No,
        }
    }

    /// The charter that this member holds, joins, or may yet establish.
    pub(crate) fn tie(&self) -> Option<Tie> {
        let known = self.established.as_ref().or(self
            .announced
            .as_ref()
            .map(|announced| &announced.claim.charter));
        let bound = self.bound.as_ref().filter(|bound| !bound.pledged);
        known
            .map(|charter| Tie::Holds(charter.charter_id))
            .or(bound.map(|_| Tie::Bound))
    }

    /// Whether a founder has pledged against the unfinished charter that this member runs, and so will never vote in it.
    pub(crate) fn has_pledged(&self, founder: &MemberId) -> bool {
        let bound = self.bound.as_ref();
        bound.is_some_and(|bound| bound.sealed && bound.pledges.contains(founder))
    }

    /// Whether the established charter has ended.
    pub(crate) fn is_superseded(&self) -> bool {
        self.superseded.is_some()
    }

    /// The state that a restart restores, once all pending writes are persisted.
    pub(crate) fn record(&self) -> Record {
        Record {
            round: self.round,
            bound: self.bound.as_ref().map(AcceptedCharter::binding),
            established: self.established.clone(),
            superseded: self.superseded.clone(),
        }
    }

    /// Whether this member may found, knows no established charter and is bound to no charter.
    pub(crate) fn is_free(&self) -> bool {
        self.may_found
            && self.bound.is_none()
            && self.announced.is_none()
            && self.established.is_none()
    }

    /// The members that could be founders, and their rounds: the connected peers that are free, and this member if it is free.
    pub(super) fn eligible(&self) -> VecMap<MemberId, u64> {
        let others = self.peers.iter().filter_map(|(peer, state)| {
            let boot = state.boot;
            state
                .free
                .map(|round| (MemberId { peer: *peer, boot }, round))
        });
        let own = self.is_free().then_some((self.config.me, self.round));
        others.chain(own).collect()
    }

    pub(super) fn has_session(&self, member: &MemberId) -> bool {
        let peer = self.peers.get(&member.peer);
        peer.is_some_and(|peer| peer.boot == member.boot)
    }

    fn on_peer_connected(&mut self, member: MemberId, out: &mut Vec<Output>) {
        let known = self.peers.get(&member.peer).map(|peer| peer.boot);
        if member.peer == self.config.me.peer || (known.is_none() && self.peers.len() >= MAX_PEERS)
        {
            return;
        }
        let founders = self.bound.iter().flat_map(|bound| &bound.charter.founders);
        let announcers = self
            .announced
            .iter()
            .flat_map(|announced| &announced.announcers);
        let earlier = founders
            .chain(announcers)
            .copied()
            .chain(known.map(|boot| MemberId { boot, ..member }));
        let earlier: Vec<MemberId> = earlier
            .filter(|other| other.peer == member.peer && other.boot != member.boot)
            .collect();
        // A peer runs one incarnation at a time, so a new one proves that the earlier ones have ended.
        for gone in earlier {
            self.on_gone(gone, out);
        }
        let boot = member.boot;
        self.peers.insert(member.peer, Peer { boot, free: None });
        if self.unpersisted == 0 {
            self.send_state(member, out);
        } else {
            self.changed = true;
        }
    }

    fn on_peer_disconnected(&mut self, member: MemberId, out: &mut Vec<Output>) {
        if self.has_session(&member) {
            self.peers.remove(&member.peer);
            self.owed.remove(&member);
            self.on_withdrawn(member, out);
        }
    }

    fn on_gone(&mut self, member: MemberId, out: &mut Vec<Output>) {
        self.on_peer_disconnected(member, out);
        self.on_withdrawn(member, out);
        if let Some(bound) = &mut self.bound
            && member != self.config.me
            // A durable founder can return with its log, so its absence releases nobody.
            && !bound.charter.terms.durable
            && bound.charter.founders.contains(&member)
        {
            bound.gone.insert(member);
            self.release();
        }
    }

    fn on_message(&mut self, from: MemberId, message: Message, out: &mut Vec<Output>) {
        if from.peer == self.config.me.peer {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&from.peer)
            && peer.boot == from.boot
        {
            peer.free = match &message {
                Message::Free { round } => Some(*round),
                // Both free and bound members refuse, so a refusal doesn't tell which the sender is.
                Message::Refused(_) => peer.free,
                _ => None,
            };
        }
        match message {
            Message::Free { .. } => {}
            Message::Accepted(charter) => self.on_accepted(from, charter, out),
            Message::Pledged(charter) => self.on_pledged(from, charter, true, out),
            Message::Refused(charter) => self.on_pledged(from, charter, false, out),
            Message::Established(claim) => self.on_established(from, claim, out),
        }
    }

    fn on_accepted(&mut self, from: MemberId, charter: Charter, out: &mut Vec<Output>) {
        if let Some(bound) = &mut self.bound
            && bound.charter == charter
        {
            if charter.founders.contains(&from) {
                bound.accept(&BTreeSet::from([from]));
            }
            return;
        }
        let fresh = self.is_free() && charter.round > self.round;
        let is_as_declared = charter.founders.len() == self.config.founders;
        if fresh && is_as_declared && self.concerns(from, &charter) {
            self.bind(charter, out);
            self.changed = true;
            if let Some(bound) = &mut self.bound {
                bound.accept(&BTreeSet::from([from]));
            }
        } else {
            self.refuse(from, charter, out);
        }
    }

    /// Answers that this member will never hold an entry of a charter that it is not bound to.
    fn refuse(&mut self, from: MemberId, charter: Charter, out: &mut Vec<Output>) {
        if !self.has_session(&from) {
            return;
        }
        if self.established.is_some() {
            out.push(Output::Announce { to: from });
        }
        if self.concerns(from, &charter) && !self.holds(charter.charter_id) {
            // This makes the refusal permanent, because a member accepts only a higher round.
            self.round = self.round.max(charter.round);
            self.owed.insert(from, charter);
        }
    }

    /// Whether `charter` is valid for this group and lists both `from` and this member as founders.
    fn concerns(&self, from: MemberId, charter: &Charter) -> bool {
        // A member whose `founders` was edited must still refuse, or the other founders would stay bound.
        let founders = match charter.terms.has_options_of(&self.config.terms) {
            true => self.config.founders,
            false => charter.founders.len().min(MAX_FOUNDERS),
        };
        charter.is_sound(self.config.group, founders)
            && charter.terms.durable == self.config.terms.durable
            && charter.founders.contains(&self.config.me)
            && charter.founders.contains(&from)
            && charter.round <= self.round.saturating_add(MAX_ROUND_STEP)
    }

    /// Whether this member's log holds entries of the charter or of a descendant, so that a pledge would
    /// be false.
    fn holds(&self, charter_id: CharterId) -> bool {
        let recovers = self.bound.as_ref().and_then(|bound| bound.recovers);
        let established = self.established.as_ref();
        recovers == Some(charter_id)
            || established.is_some_and(|held| {
                held.charter_id == charter_id || held.parent == Some(charter_id)
            })
    }

    fn bind(&mut self, charter: Charter, out: &mut Vec<Output>) {
        debug_assert!(
            self.is_free() || charter.parent.is_some(),
            "a member accepts one charter at a time, unless it recovers that charter"
        );
        self.round = charter.round;
        self.time_acceptances(&charter, out);
        self.bound = Some(AcceptedCharter::new(charter, self.config.me));
    }

    /// A sender that is still bound to the charter `needs_reply`, which is a pledge.
    fn on_pledged(
        &mut self,
        from: MemberId,
        charter: Charter,
        needs_reply: bool,
        out: &mut Vec<Output>,
    ) {
        let me = self.config.me;
        match &mut self.bound {
            Some(ours) if ours.charter == charter && charter.founders.contains(&from) => {
                ours.pledges.insert(from);
                self.changed |= ours.is_open();
                ours.pledge(me);
                self.release();
            }
            Some(ours) if ours.charter == charter => {}
            _ if needs_reply => self.refuse(from, charter, out),
            _ => {}
        }
    }

    fn on_established(&mut self, from: MemberId, claim: Claim, out: &mut Vec<Output>) {
        let me = self.config.me;
        let charter_id = claim.charter.charter_id;
        let founders = claim.charter.founders.len();
        if claim.charter.group != self.config.group || !(1..=MAX_FOUNDERS).contains(&founders) {
            return;
        }
        if self.established.is_some() {
            return;
        }
        if let Some(bound) = &mut self.bound {
            // An established charter has the acceptances of all its founders, even if some never arrived
            // here.
            if bound.charter.charter_id == charter_id {
                bound.accept(&bound.charter.founders.clone());
                if bound.sealed {
                    return;
                }
            } else {
                // Another charter is established, so pledge against this one, unless it is sealed. The member stays bound,
                // because its acceptance may still count if the announcers die.
                self.changed |= bound.is_open();
                bound.pledge(me);
            }
        }
        match &mut self.announced {
            Some(announced) if announced.claim.charter.charter_id == charter_id => {
                announced.claim = claim;
                if announced.announcers.len() < MAX_ANNOUNCERS {
                    announced.announcers.insert(from);
                }
            }
            // The driver knows all announced charters, so it decides whether to switch. The
            // announcers of the current charter may be only briefly unreachable.
            Some(announced)
                if (announced.joining || !announced.announcers.is_empty())
                    && !announced.yields_to(&claim) => {}
            _ => self.select_announced(from, claim, out),
        }
        self.release();
    }

    /// Switches to the charter that the driver prefers, if this member is joining a different one.
    fn on_preferred(&mut self, from: MemberId, claim: Claim, out: &mut Vec<Output>) {
        let joined = self
            .announced
            .as_ref()
            .map(|announced| announced.claim.charter.charter_id);
        let other = joined.is_some_and(|joined| joined != claim.charter.charter_id);
        if other
            && self.established.is_none()
            && self.bound.as_ref().is_none_or(|bound| !bound.sealed)
        {
            self.select_announced(from, claim, out);
        }
    }

    /// Selects the charter to join, and abandons any previous choice.
    fn select_announced(&mut self, from: MemberId, claim: Claim, out: &mut Vec<Output>) {
        // A founder that has not sealed may have pledged, so it may hold entries only as a new incarnation.
        let fresh_boot = claim.charter.founders.contains(&self.config.me);
        self.leave_announced(out);
        self.announced = Some(AnnouncedCharter {
            claim,
            announcers: BTreeSet::from([from]),
            joining: false,
            fresh_boot,
        });
    }

    fn leave_announced(&mut self, out: &mut Vec<Output>) {
        if let Some(announced) = self.announced.take()
            && announced.joining
        {
            out.push(Output::Leave(announced.claim.charter.charter_id));
        }
    }

    fn on_withdrawn(&mut self, member: MemberId, out: &mut Vec<Output>) {
        if let Some(announced) = &mut self.announced
            && announced.announcers.remove(&member)
            && announced.announcers.is_empty()
        {
            out.push(Output::SetTimer(
                self.config.founding_timeout,
                Timer::Forget,
            ));
        }
    }

    fn on_raft_called(&mut self, from: MemberId, charter_id: CharterId) {
        // A founder runs Raft only after it has sealed, so its call proves that all founders have accepted.
        if let Some(bound) = &mut self.bound
            && bound.charter.charter_id == charter_id
            && bound.charter.founders.contains(&from)
        {
            bound.accept(&bound.charter.founders.clone());
        }
    }

    /// Whether [`Input::Appended`] would change the state. Only the first append does, so the
    /// driver can skip all later ones.
    pub(crate) fn awaits_entry(&self, charter_id: CharterId) -> bool {
        self.running(charter_id).is_some_and(|bound| !bound.entry)
    }

    fn running(&self, charter_id: CharterId) -> Option<&AcceptedCharter> {
        let bound = self.bound.as_ref();
        bound.filter(|bound| bound.charter.charter_id == charter_id && bound.started)
    }

    fn on_committed(&mut self, charter_id: CharterId) {
        if let Some(bound) = self.running(charter_id) {
            self.established = Some(bound.charter.clone());
        } else if let Some(announced) = &self.announced
            && announced.claim.charter.charter_id == charter_id
            && announced.joining
            && !announced.fresh_boot
        {
            self.established = Some(announced.claim.charter.clone());
        } else {
            return;
        }
        if let Some(bound) = self.bound.take()
            && bound.started
            && bound.charter.charter_id != charter_id
        {
            self.stopping = Some(bound.charter.charter_id);
        }
        self.announced = None;
        self.changed = true;
    }

    /// Ends the established charter, which has lost a split brain to `winner`. If the loser has acknowledged `commands`, the
    /// member only stops accepting further ones. Otherwise nothing is lost, so it erases its log and joins the winner.
    fn on_verdict(&mut self, winner: Charter, commands: bool, out: &mut Vec<Output>) {
        let ours = self.established.as_ref().map(|charter| charter.charter_id);
        if ours.is_none_or(|ours| ours == winner.charter_id) || self.superseded.is_some() {
            return;
        }
        if commands {
            self.superseded = Some(winner.clone());
            out.push(Output::Supersede { winner });
            return;
        }
        self.established = None;
        self.stopping = ours;
        let fresh_boot = winner.founders.contains(&self.config.me);
        self.announced = Some(AnnouncedCharter {
            claim: Claim {
                charter: winner,
                commands: false,
                served: Duration::ZERO,
            },
            announcers: BTreeSet::new(),
            joining: false,
            fresh_boot,
        });
        out.push(Output::SetTimer(
            self.config.founding_timeout,
            Timer::Forget,
        ));
    }

    fn on_timer(&mut self, timer: Timer, fresh: Fresh, out: &mut Vec<Output>) {
        match timer {
            Timer::Settle => {
                self.gathering.settling = false;
                if !std::mem::take(&mut self.gathering.broken) && self.has_enough() {
                    self.gathering.settled = true;
                    self.propose(fresh, false, out);
                }
            }
            Timer::Late => {
                self.gathering.late = false;
                if self.gathering.settled {
                    self.propose(fresh, true, out);
                }
            }
            Timer::Patience => self.awaited.clear(),
            Timer::Acceptances { round } => {
                if let Some(bound) = &mut self.bound
                    && bound.charter.round == round
                    && bound.is_open()
                {
                    bound.pledge(self.config.me);
                    self.changed = true;
                    self.release();
                }
            }
            Timer::Resend => {
                self.resending = false;
                self.changed |= self.bound.is_some();
            }
            Timer::Forget => {
                let forgotten = self
                    .announced
                    .as_ref()
                    .is_some_and(|announced| announced.announcers.is_empty());
                if forgotten {
                    self.leave_announced(out);
                    self.changed = true;
                }
            }
        }
    }

    fn has_enough(&self) -> bool {
        self.is_free() && self.eligible().len() >= self.config.founders
    }

    fn is_lowest(&self) -> bool {
        self.eligible().keys().next() == Some(&self.config.me)
    }

    /// The eligible members that this member may pick as founders.
    fn pickable(&self) -> VecMap<MemberId, u64> {
        let mut eligible = self.eligible();
        eligible.retain(|member, _| {
            self.backers
                .as_ref()
                .is_none_or(|backers| backers.contains(member))
        });
        eligible
    }

    /// Whether this member is the one to propose. If the writers' assent has named backers, it needs enough of them. Otherwise
    /// it needs the lowest id, unless `late` says that the member with the lowest id has not proposed in time.
    fn is_proposer(&self, late: bool) -> bool {
        match &self.backers {
            Some(backers) => {
                backers.contains(&self.config.me) && self.pickable().len() >= self.config.founders
            }
            None => late || self.is_lowest(),
        }
    }

    /// Proposes a charter if this member is the proposer.
    fn propose(&mut self, fresh: Fresh, late: bool, out: &mut Vec<Output>) {
        if !self.awaited.is_empty() || !self.has_enough() {
            return;
        }
        if !self.is_proposer(late) {
            return;
        }
        let me = self.config.me;
        let eligible = self.pickable();
        let others = eligible.iter().filter(|(member, _)| **member != me);
        let others: VecMap<_, _> = others.take(self.config.founders - 1).collect();
        let highest = others.values().copied().max().copied().unwrap_or(0);
        // A peer that reports a huge round must not use up the round numbers.
        let ceiling = self.round.saturating_add(MAX_ROUND_STEP);
        let charter = Charter {
            charter_id: fresh.charter_id,
            group: self.config.group,
            founders: others.into_keys().copied().chain([me]).collect(),
            parent: None,
            generation: 0,
            round: highest.min(ceiling).max(self.round).saturating_add(1),
            timing: fresh.timing,
            terms: self.config.terms,
        };
        self.bind(charter, out);
        self.changed = true;
        if let Some(bound) = &mut self.bound {
            bound.accept(&BTreeSet::from([me]));
        }
    }

    /// Switches from the running charter to a descendant whose only founder is this member.
    fn on_refounded(&mut self, charter: Charter, out: &mut Vec<Output>) {
        let me = self.config.me;
        let parent = charter.parent;
        let holds = self.established.as_ref().map(|charter| charter.charter_id);
        let bound = self.bound.as_ref().filter(|bound| bound.started);
        let runs = bound.map(|bound| bound.charter.charter_id);
        let announced = self.announced.as_ref();
        let announced = announced.filter(|announced| announced.joining && !announced.fresh_boot);
        let joins = announced.map(|announced| announced.claim.charter.charter_id);
        let of_ours = parent.is_some() && [holds, runs, joins].contains(&parent);
        let sound = charter.is_sound(self.config.group, 1) && charter.founders.contains(&me);
        if !of_ours || !sound || charter.round <= self.round || self.superseded.is_some() {
            return;
        }
        self.established = None;
        self.announced = None;
        self.bind(charter, out);
        if let Some(bound) = &mut self.bound {
            bound.recovers = parent;
            bound.accept(&BTreeSet::from([me]));
        }
        self.changed = true;
    }

    /// Forgets the accepted charter if the pledges or deaths of the other founders allow it.
    fn release(&mut self) {
        let me = self.config.me;
        if self.established.is_none()
            && let Some(bound) = self.bound.take_if(|bound| bound.is_released(me))
        {
            if bound.started {
                self.stopping = Some(bound.charter.charter_id);
            }
            self.changed = true;
        }
    }

    /// Starts the timer after which this member pledges, unless all founders have accepted by then.
    fn time_acceptances(&self, charter: &Charter, out: &mut Vec<Output>) {
        if self.config.founders.max(charter.founders.len()) > 1 {
            let timer = Timer::Acceptances {
                round: charter.round,
            };
            out.push(Output::SetTimer(self.config.founding_timeout, timer));
        }
    }

    /// Sets the timers that the new state needs and persists the state. If no write is pending,
    /// emits the deferred outputs.
    fn finish(&mut self, out: &mut Vec<Output>) {
        self.gather(out);
        if self.bound.is_some() && !std::mem::replace(&mut self.resending, true) {
            out.push(Output::SetTimer(self.config.resend, Timer::Resend));
        }
        if self.config.terms.durable {
            self.persist(out);
        }
        if self.unpersisted == 0 {
            self.act(out);
        }
        self.assert_invariants();
    }

    fn assert_invariants(&self) {
        debug_assert!(
            self.established.is_none() || self.announced.is_none(),
            "a member that holds a charter joins no other"
        );
        if let Some(bound) = &self.bound {
            debug_assert!(
                bound.charter.round <= self.round,
                "the round keeps a member from accepting a charter twice"
            );
            bound.assert_invariants();
        }
    }

    fn persist(&mut self, out: &mut Vec<Output>) {
        let record = self.record();
        if record != self.saved {
            self.saved = record.clone();
            self.unpersisted = self.unpersisted.saturating_add(1);
            out.push(Output::Persist(Box::new(record)));
        }
    }

    /// Tracks how long enough members have been eligible, and sets the proposal timers.
    fn gather(&mut self, out: &mut Vec<Output>) {
        let enough = self.has_enough();
        let turn = self.awaited.is_empty() && self.is_proposer(false);
        let gathering = &mut self.gathering;
        if !enough {
            gathering.settled = false;
            gathering.broken = gathering.settling;
        } else if !gathering.settling && (turn || !gathering.settled) {
            // Only a fired timer brings the random id for a charter, so even a proposal that is due now needs a timer.
            let wait = if gathering.settled {
                Duration::ZERO
            } else {
                self.config.settle
            };
            gathering.settling = true;
            out.push(Output::SetTimer(wait, Timer::Settle));
        }
        if gathering.settled && !std::mem::replace(&mut gathering.late, true) {
            out.push(Output::SetTimer(self.config.founding_timeout, Timer::Late));
        }
    }

    /// Emits the outputs that had to wait until the record was persisted.
    fn act(&mut self, out: &mut Vec<Output>) {
        if let Some(charter_id) = self.stopping.take() {
            out.push(Output::StopRaft(charter_id));
        }
        if std::mem::take(&mut self.changed) {
            let peers = self.peers.iter();
            let connected: Vec<MemberId> = peers
                .map(|(peer, state)| MemberId {
                    peer: *peer,
                    boot: state.boot,
                })
                .collect();
            for member in connected {
                self.send_state(member, out);
            }
        }
        for (to, charter) in std::mem::take(&mut self.owed) {
            let message = Message::Refused(charter);
            out.push(Output::Send { to, message });
        }
        if let Some(bound) = &mut self.bound
            && bound.sealed
            && !std::mem::replace(&mut bound.started, true)
        {
            out.push(Output::StartRaft {
                charter: bound.charter.clone(),
                recovers: bound.recovers,
            });
        }
        let running = self.bound.as_ref().is_some_and(|bound| bound.sealed);
        if let Some(announced) = &mut self.announced
            && !running
            && !std::mem::replace(&mut announced.joining, true)
        {
            out.push(Output::Join {
                charter: announced.claim.charter.clone(),
                fresh_boot: announced.fresh_boot,
            });
        }
    }

    /// Sends this member's founding state to a connected member.
    fn send_state(&self, to: MemberId, out: &mut Vec<Output>) {
        debug_assert_eq!(
            self.unpersisted, 0,
            "a restart must not take back what a peer was told"
        );
        let message = match &self.bound {
            _ if self.established.is_some() => {
                out.push(Output::Announce { to });
                return;
            }
            Some(bound) if !bound.charter.founders.contains(&to) => return,
            Some(bound) if bound.pledged => Message::Pledged(bound.charter.clone()),
            Some(bound) => Message::Accepted(bound.charter.clone()),
            None if self.is_free() => Message::Free { round: self.round },
            None => return,
        };
        out.push(Output::Send { to, message });
    }
}
