//! The planner, which chooses the next membership change.
//!
//! The steps, in order of priority:
//!
//! 1. Finish a joint membership, or transfer leadership if that would end the leader's vote.
//! 2. Transfer leadership if the leader is leaving.
//! 3. Move the votes to the writers with [disks].
//! 4. Change the voters in one joint change: replace, then grow or shrink.
//! 5. Drop learners that are gone.
//! 6. Add new learners.
//! 7. Transfer leadership to a voter that reaches more voters, or has a higher preference.
//! 8. Improve the [placement].
//!
//! Every step has its own precondition and no step undoes another. So without new events the
//! membership converges.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::{MemberId, PeerId},
};

use super::{
    disks,
    placement::{self, Move},
    quorum::{Quorum, quorum},
    reason::Reason,
    view::{
        HAND_OVER_PAUSE, HAND_OVER_TIME, LogId, MemberHealth, Program, Reach, Role, SPARES, View,
    },
};

/// The number of leases after which [`View::replace_soon`] replaces a voter that no longer counts as live.
const REPLACE_AFTER: u32 = 4;

/// A planned change. Valid only while the membership is unchanged and the planner still leads in
/// the same term.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Change {
    /// The log id of the membership that the plan assumes.
    pub(crate) based_on: LogId,
    pub step: Step,
}

impl Change {
    /// Whether the change removes voters only because they are silent. If so, the leader records
    /// the time in [`View::last_eviction`].
    pub(crate) fn evicts(&self) -> bool {
        matches!(&self.step, Step::Voters { evicted, .. } if !evicted.is_empty())
    }
}

/// The action of a planned change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// Leave the joint membership that an earlier leader committed and did not finish.
    FinishJoint,
    /// Transfer leadership to this voter. The membership does not change.
    HandOver(MemberId),
    /// Change the voters, in one joint change. Removed voters leave the membership altogether.
    Voters {
        /// Learners that become voters.
        promote: BTreeSet<MemberId>,
        /// Voters that leave.
        remove: BTreeSet<MemberId>,
        /// The subset of `remove` that is only silent, not known to be gone.
        evicted: BTreeSet<MemberId>,
    },
    DropLearners(BTreeSet<MemberId>),
    AddLearners(BTreeSet<MemberId>),
    /// Exchange the roles of a learner and a voter, in one joint change.
    Swap {
        promote: MemberId,
        demote: MemberId,
    },
    /// Enter a joint membership whose new voters are these members, which have disks. They need not include the leader.
    MoveToDisks(BTreeSet<MemberId>),
    /// Like `FinishJoint`, but the former voters become learners.
    FinishSwap,
    /// Like `HandOver`, but only to spread the leads, so the transfer can wait.
    MoveLead(MemberId),
}

impl Step {
    /// Whether the step keeps the rules that bind both the planner and an operator's goal.
    pub(super) fn is_allowed(&self, view: &View) -> bool {
        let membership = &view.membership;
        // One change at a time: the last one is committed, and a joint membership is finished before anything else.
        let is_joint = membership.leaving.is_some();
        let is_in_turn = match self {
            Self::FinishJoint | Self::FinishSwap => is_joint,
            Self::HandOver(_) => !is_joint || !membership.voters.contains(&view.leader),
            _ => !is_joint,
        };
        if !view.confirmed || !membership.committed || !is_in_turn {
            return false;
        }
        // Only a learner has the log that a new voter needs, and a leader hands over before it loses its vote.
        let is_follower =
            |member: &MemberId| *member != view.leader && membership.voters.contains(member);
        match self {
            Self::FinishJoint | Self::FinishSwap => true,
            Self::HandOver(to) | Self::MoveLead(to) => is_follower(to),
            Self::Voters {
                promote,
                remove,
                evicted,
            } => {
                promote.is_subset(&membership.learners)
                    && remove.iter().all(is_follower)
                    && evicted.is_subset(remove)
            }
            Self::Swap { promote, demote } => {
                membership.learners.contains(promote) && is_follower(demote)
            }
            Self::MoveToDisks(voters) => {
                voters.is_subset(&membership.members())
                    && voters.iter().all(|voter| view.has_disk(voter))
            }
            Self::DropLearners(learners) => learners.is_subset(&membership.learners),
            Self::AddLearners(writers) => writers.is_disjoint(&membership.members()),
        }
    }
}

/// The next change, if one is due.
#[cfg(test)]
pub(crate) fn plan(view: &View) -> Option<Change> {
    decide(view).0
}

/// The reasons why no change, or no further change, is planned.
#[cfg(test)]
pub(crate) fn explain(view: &View) -> Vec<Reason> {
    decide(view).1
}

/// Returns the next change and the reasons collected while planning it.
pub(crate) fn decide(view: &View) -> (Option<Change>, Vec<Reason>) {
    let mut reasons = Vec::new();
    let step = step(view, &mut reasons);
    debug_assert!(
        step.as_ref().is_none_or(|step| step.is_allowed(view)),
        "{step:?} in {view:?}"
    );
    let based_on = view.membership.log_id;
    (step.map(|step| Change { based_on, step }), reasons)
}

fn step(view: &View, reasons: &mut Vec<Reason>) -> Option<Step> {
    let membership = &view.membership;
    if !view.confirmed {
        reasons.push(Reason::NotConfirmed);
        return None;
    }
    if !membership.committed {
        reasons.push(Reason::InFlight(membership.log_id));
        return None;
    }
    let members = membership.members();
    let live = members.into_iter().filter(|m| view.answers(m)).collect();
    let quorum = quorum(membership, &live);
    if !quorum.reached() {
        reasons.push(Reason::NoQuorum(quorum));
        return None;
    }
    if let Some(before) = &membership.leaving {
        return finish_joint(view, before);
    }
    let leaves = leader_is_leaving(view);
    if leaves && is_handing_over(view) {
        return None;
    }
    let first = if leaves {
        step_down(view, reasons)
    } else {
        move_to_disks(view, reasons)
    };
    first
        .or_else(|| change_voters(view, reasons))
        .or_else(|| drop_learners(view))
        .or_else(|| add_learners(view, reasons))
        .or_else(|| transfer_leadership(view, reasons))
        .or_else(|| place(view, reasons))
}

/// Whether a successor still needs time for its election. A further entry would put it behind.
fn is_handing_over(view: &View) -> bool {
    view.last_hand_over
        .is_some_and(|tried| view.since(tried) < HAND_OVER_TIME)
}

/// Ends a joint membership, whose old voters are `before`. A leader that is not among the new voters leaves that to a
/// successor.
fn finish_joint(view: &View, before: &BTreeSet<MemberId>) -> Option<Step> {
    // A successor that lacks links to the old voters may not win an election before their votes end.
    if !view.membership.voters.contains(&view.leader)
        && let Some(to) = successor(view)
        && view.fitness(&to).0 > Reach::Worse
    {
        return (!is_handing_over(view)).then_some(Step::HandOver(to));
    }
    if placement::is_swapping(view, before) || disks::is_moving(view, before) {
        Some(Step::FinishSwap)
    } else {
        Some(Step::FinishJoint)
    }
}

fn move_to_disks(view: &View, reasons: &mut Vec<Reason>) -> Option<Step> {
    let needed = disks::needed(view)?;
    let mut voters = disks::caught_up(view, &promotable(view));
    let ready = voters.len();
    if ready < needed {
        if ready > 0 {
            reasons.push(Reason::TooFewDisks { ready, needed });
        }
        return None;
    }
    voters.truncate(useful(ready, view.target()).max(needed));
    Some(Step::MoveToDisks(voters.into_iter().collect()))
}

fn place(view: &View, reasons: &mut Vec<Reason>) -> Option<Step> {
    if !view.is_placed() || leader_is_leaving(view) {
        return None;
    }
    Some(match placement::next_move(view, &promotable(view))? {
        Move::Admit(writer) => Step::AddLearners([writer].into()),
        Move::Dismiss(learner) => Step::DropLearners([learner].into()),
        Move::Swap { promote, demote } => Step::Swap { promote, demote },
        Move::Lead(voter) => Step::MoveLead(voter),
        Move::Await(member) => {
            reasons.push(Reason::NotSteady(member));
            return None;
        }
    })
}

/// Whether the leader is about to be removed or to shut down.
pub(super) fn leader_is_leaving(view: &View) -> bool {
    view.facts.get(&view.leader).is_some_and(|facts| {
        let leaves = facts.departed || view.health(&view.leader) != MemberHealth::Live;
        leaves || !view.membership.votes(&view.leader)
    })
}

/// Transfers leadership away from a leader that is leaving.
fn step_down(view: &View, reasons: &mut Vec<Reason>) -> Option<Step> {
    let successor = successor(view);
    if successor.is_none() {
        reasons.push(Reason::NoSuccessor);
    }
    successor.map(Step::HandOver)
}

/// The voter best suited to lead besides the leader.
fn successor(view: &View) -> Option<MemberId> {
    let voters = view.membership.voters.iter().copied();
    voters
        .filter(|m| *m != view.leader && view.health(m) == MemberHealth::Live && view.caught_up(m))
        .min_by_key(|m| view.succession(m))
}

/// Transfers leadership to a voter that is better suited than the leader.
fn transfer_leadership(view: &View, reasons: &mut Vec<Reason>) -> Option<Step> {
    let to = successor(view)?;
    if view.fitness(&to) <= view.fitness(&view.leader) {
        return None;
    }
    if let Some(tried) = view.last_hand_over
        && view.since(tried) < HAND_OVER_PAUSE
    {
        let next_in = HAND_OVER_PAUSE - view.since(tried);
        reasons.push(Reason::HandOverPaused { to, next_in });
        return None;
    }
    Some(Step::HandOver(to))
}

/// Voters that may be removed, grouped by the evidence that they are gone.
struct RemovableVoters {
    /// Voters replaced by a newer incarnation. Their logs are lost.
    superseded: Vec<MemberId>,
    /// Voters that left the group, or shut down and lost their logs.
    left: Vec<MemberId>,
    /// Voters that are only silent, longest silence first. Empty while the eviction rate limit
    /// applies.
    silent: Vec<MemberId>,
}

impl RemovableVoters {
    fn of(view: &View, reasons: &mut Vec<Reason>) -> Self {
        let with = |health: MemberHealth| {
            let voters = view.membership.voters.iter().copied();
            let removable = voters.filter(|m| *m != view.leader && view.health(m) == health);
            removable.collect::<Vec<_>>()
        };
        let mut silent = with(MemberHealth::Silent);
        silent.order_by_key(|m| (Reverse(silent_for(view, m)), *m));
        for member in with(MemberHealth::Quiet) {
            let silent_for = silent_for(view, &member);
            reasons.push(if view.facts.get(&member).is_some_and(|f| f.departed) {
                Reason::ShutDown(member)
            } else {
                let evict_in = view.options.evict_after.saturating_sub(silent_for);
                Reason::Quiet {
                    member,
                    silent_for,
                    evict_in,
                }
            });
        }
        let wait = view.last_eviction.and_then(|last| {
            let ago = view.since(last);
            let next_in = view.options.evict_after.checked_sub(ago)?;
            (next_in > Duration::ZERO).then_some(Reason::Paced { ago, next_in })
        });
        if let Some(paced) = wait
            && !silent.is_empty()
        {
            reasons.push(paced);
            silent.clear();
        }
        Self {
            superseded: with(MemberHealth::Superseded),
            left: with(MemberHealth::Left),
            silent,
        }
    }
}

/// A change of voters under construction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Draft {
    promote: BTreeSet<MemberId>,
    remove: BTreeSet<MemberId>,
    evicted: BTreeSet<MemberId>,
}

impl Draft {
    fn voters(&self, view: &View) -> BTreeSet<MemberId> {
        &(&view.membership.voters | &self.promote) - &self.remove
    }

    fn size(&self, view: &View) -> usize {
        view.membership.voters.len() + self.promote.len() - self.remove.len()
    }
}

fn change_voters(view: &View, reasons: &mut Vec<Reason>) -> Option<Step> {
    let mut removable = RemovableVoters::of(view, reasons);
    let mut draft = Draft::default();
    let mut ready = ready(view, &removable, reasons);
    if draft.size(view) == 2 && view.target() == 1 {
        // The leader alone remains, so a replacement would only be removed again.
        ready.clear();
    }
    replace(&mut removable, &mut ready, &mut draft);
    // A learner without the files is better than a voter that is gone, but no reason to grow.
    let incomplete = ready.extract_if(.., |learner| !view.is_complete(learner));
    reasons.extend(incomplete.map(Reason::IncompleteLearner));
    let replaced = draft.clone();
    let excess = draft.size(view).saturating_sub(view.target());
    if excess > 0 {
        lower(view, excess, &mut draft);
        if let Some(voter) = view.incomplete_among(&draft.voters(view)) {
            reasons.push(Reason::IncompleteVoter(voter));
            draft = replaced.clone();
        }
    } else if ready.is_empty() {
        shrink(view, &removable, &mut draft, reasons);
    } else {
        grow(view, &ready, &mut draft, reasons);
    }
    if draft != replaced
        && let Some(lost) = without_quorum(view, &draft)
    {
        reasons.push(Reason::WouldLoseQuorum(lost));
        draft = replaced;
    }
    if draft.promote.is_empty() && draft.remove.is_empty() {
        return None;
    }
    // A replacement keeps the quorum: a live learner replaces a voter that is gone or leaving.
    debug_assert!(without_quorum(view, &draft).is_none(), "{draft:?}");
    Some(Step::Voters {
        promote: draft.promote,
        remove: draft.remove,
        evicted: draft.evicted,
    })
}

/// Returns the shortfall if the draft would leave the voters without a live quorum.
fn without_quorum(view: &View, draft: &Draft) -> Option<Quorum> {
    let mut after = view.membership.clone();
    after.voters = draft.voters(view);
    let live = after.voters.iter().copied().filter(|m| view.answers(m));
    let quorum = quorum(&after, &live.collect());
    (!quorum.reached()).then_some(quorum)
}

/// Learners that could vote at once, best first.
pub(super) fn promotable(view: &View) -> Vec<MemberId> {
    let mut reasons = Vec::new();
    ready(view, &RemovableVoters::of(view, &mut reasons), &mut reasons)
}

/// Like [`promotable`], and adds the reasons why the other learners cannot vote.
fn ready(view: &View, removable: &RemovableVoters, reasons: &mut Vec<Reason>) -> Vec<MemberId> {
    let dead = removable.superseded.iter().chain(&removable.left);
    let dead = dead.copied().collect::<BTreeSet<_>>();
    let taken = boots(view.membership.voters.difference(&dead));
    let mut ready = Vec::new();
    for &member in &view.membership.learners {
        let silent_for = silent_for(view, &member);
        if view.health(&member) > MemberHealth::Silent || !view.is_writer(&member) {
            continue;
        }
        if !view.electable(&member) {
            reasons.push(Reason::NoDataDir(member));
        } else if view.program(&member) == Program::Outdated {
            reasons.push(Reason::OutdatedProgram(member));
        } else if let Some(&boot) = taken.get(&member.peer) {
            reasons.push(Reason::OtherBoot { member, boot });
        } else if view.health(&member) != MemberHealth::Live {
            reasons.push(Reason::NoResponse { member, silent_for });
        } else if view.program(&member) == Program::NoResponse {
            reasons.push(Reason::UnknownProgram(member));
        } else if !view.caught_up(&member) {
            reasons.push(match view.lag(&member) {
                Some(entries) => Reason::Behind { member, entries },
                None => Reason::NothingReplicated(member),
            });
        } else {
            ready.push(member);
        }
    }
    ready.dedup_by_key(|m| m.peer);
    // The last ordering counts most: complete files, then the placement, then the preference.
    ready.order_by_key(|m| (Reverse(view.preference(m)), *m));
    placement::order(view, view.membership.voters.iter().copied(), &mut ready);
    ready.order_by_key(|m| !view.is_complete(m));
    ready
}

/// Replaces as many removable voters as possible, but at most one silent voter.
///
/// Newer incarnations first replace their own peer's voter. If they replaced a different voter, one
/// peer would have two votes.
fn replace(removable: &mut RemovableVoters, ready: &mut Vec<MemberId>, draft: &mut Draft) {
    let mut replace = |from: &mut Vec<MemberId>, most: usize, same_peer: bool| {
        let mut replaced = 0;
        from.retain(|member| {
            let by = ready
                .iter()
                .position(|m| m.peer == member.peer || !same_peer);
            let Some(by) = by.filter(|_| replaced < most) else {
                return true;
            };
            replaced += 1;
            draft.promote.insert(ready.remove(by));
            draft.remove.insert(*member);
            false
        });
        replaced
    };
    for same_peer in [true, false] {
        replace(&mut removable.superseded, usize::MAX, same_peer);
        replace(&mut removable.left, usize::MAX, same_peer);
    }
    let silent = removable.silent.first().copied();
    if replace(&mut removable.silent, 1, false) > 0 {
        draft.evicted.extend(silent);
    }
}

/// Promotes further learners after the replacements. The voter count grows to two, or to an odd
/// number up to the target.
fn grow(view: &View, ready: &[MemberId], draft: &mut Draft, reasons: &mut Vec<Reason>) {
    let now = draft.size(view);
    let target = view.target();
    let goal = useful(now + ready.len(), target);
    match goal.checked_sub(now) {
        None | Some(0) if now < target => {
            let member = ready[0];
            let voters = now;
            reasons.push(Reason::WaitsForPair { member, voters });
        }
        more => draft.promote.extend(ready.iter().take(more.unwrap_or(0))),
    }
}

/// The largest useful voter count within `available` and `target`: an odd number, or two. An even
/// count tolerates no more failures than one voter fewer.
pub(super) fn useful(available: usize, target: usize) -> usize {
    match available.min(target) {
        n @ ..=2 => n,
        n if n.is_multiple_of(2) => n - 1,
        n => n,
    }
}

/// Removes voters that have no replacement, down to the minimum voter count.
fn shrink(view: &View, removable: &RemovableVoters, draft: &mut Draft, reasons: &mut Vec<Reason>) {
    let voters = view.membership.voters.len();
    let floor = view.floor();
    for &member in &removable.left {
        if draft.size(view) > floor.max(1) {
            draft.remove.insert(member);
        } else {
            reasons.push(Reason::BelowFloor { member, floor });
        }
    }
    let fewest = view.options.fewest();
    let evictable = evictable(view, removable, draft);
    let dead = removable.superseded.iter().chain(&evictable);
    let dead = dead.copied().collect::<Vec<_>>();
    let size = draft.size(view);
    let odd = |gone: &usize| {
        let left = size.saturating_sub(*gone);
        !left.is_multiple_of(2) && left >= fewest
    };
    let gone = (1..=dead.len()).rev().find(odd).unwrap_or(0);
    for member in &dead[..gone] {
        draft.remove.insert(*member);
        if !removable.superseded.contains(member) {
            draft.evicted.insert(*member);
        }
    }
    let rest = removable.superseded.iter().chain(&removable.silent);
    for &member in rest.filter(|m| !draft.remove.contains(m)) {
        reasons.push(Reason::NoReplacement {
            member,
            voters,
            fewest,
        });
    }
}

/// The silent voters that one shrinking change may remove.
///
/// Normally this is one voter. Keeping the count odd may require two, which is allowed once both
/// have been silent for twice `evict_after`. A voter that shut down with its data is expected back,
/// so it is only ever replaced.
///
/// Without the removal of two at once, five voters could never shrink to three.
fn evictable(view: &View, removable: &RemovableVoters, draft: &Draft) -> Vec<MemberId> {
    if !draft.evicted.is_empty() {
        return Vec::new();
    }
    let shut_down = |m: &MemberId| view.facts.get(m).is_some_and(|facts| facts.departed);
    let silent = removable.silent.iter().copied().filter(|m| !shut_down(m));
    let two_turns = view.options.evict_after.saturating_mul(2);
    let mut first = silent.take(2).collect::<Vec<_>>();
    if first.iter().any(|m| silent_for(view, m) < two_turns) {
        first.truncate(1);
    }
    first
}

/// Removes voters in excess of the target, never the leader. Voters that are gone go first, then
/// quiet voters, then voters with a low leader preference.
fn lower(view: &View, excess: usize, draft: &mut Draft) {
    let stay = |m: &&MemberId| **m != view.leader && !draft.remove.contains(m);
    let voters = view.membership.voters.iter().filter(stay);
    let mut voters = voters.copied().collect::<Vec<_>>();
    voters.order_by_key(|m| {
        let gone = Reverse(view.health(m));
        (gone, view.preference(m), Reverse(*m))
    });
    let removed = voters.into_iter().take(excess);
    draft.remove.extend(removed);
    let silent = |m: &&MemberId| view.health(m) == MemberHealth::Silent;
    let evicted = draft.remove.iter().filter(silent);
    draft.evicted = evicted.copied().collect();
}

/// Drops learners that are gone or that lack a used command. An outdated learner stops at that
/// command, and occupies the slot of a member that could vote.
fn drop_learners(view: &View) -> Option<Step> {
    let learners = view.membership.learners.iter().copied();
    let outdated = |m: &MemberId| view.program(m) == Program::Outdated;
    let gone = learners.filter(|m| view.health(m) >= MemberHealth::Silent || outdated(m));
    let gone = gone.collect::<BTreeSet<_>>();
    (!gone.is_empty()).then_some(Step::DropLearners(gone))
}

/// Adds writers as learners: enough to fill the voter slots, plus two spares. A writer that can
/// never vote gets only an unused spare slot. A writer that lacks a used command is not added.
fn add_learners(view: &View, reasons: &mut Vec<Reason>) -> Option<Step> {
    let membership = &view.membership;
    let stays = |m: &&MemberId| view.health(m) < MemberHealth::Silent;
    let staying = membership.voters.iter().filter(stays).count();
    let slots = view.options.target().saturating_sub(staying) + SPARES;
    let members = membership.members();
    let may_return = |m: &&MemberId| view.health(m) <= MemberHealth::Silent;
    let taken = boots(members.iter().filter(may_return));
    let mut candidates = Vec::new();
    for &member in view.facts.keys().filter(|m| !members.contains(m)) {
        let outdated = view.program(&member) == Program::Outdated;
        if !view.is_writer(&member) || view.health(&member) != MemberHealth::Live || outdated {
            continue;
        }
        match taken.get(&member.peer) {
            Some(&boot) => reasons.push(Reason::OtherBoot { member, boot }),
            None => candidates.push(member),
        }
    }
    candidates.dedup_by_key(|m| m.peer);
    let peers = boots(&membership.voters);
    candidates.order_by_key(|m| (Reverse(view.preference(m)), *m));
    placement::order(view, members.iter().copied(), &mut candidates);
    // The new incarnation of a voter goes first, so that the peer gets its vote back.
    candidates.order_by_key(|m| Reverse(peers.contains_key(&m.peer)));
    let mut add = disks::missing_learners(view, &candidates);
    for electable in [true, false] {
        let learners = membership.learners.iter();
        let counts = |m: &&MemberId| !electable || view.electable(m);
        let admitted = learners.chain(&add).filter(counts).count();
        let slots = if electable { slots } else { SPARES };
        let of_kind = candidates.iter().filter(|m| !add.contains(m));
        let of_kind = of_kind.filter(|m| view.electable(m) == electable);
        let admitted = of_kind.take(slots.saturating_sub(admitted)).copied();
        add.extend(admitted.collect::<Vec<_>>());
    }
    let writers = candidates.len() - add.len();
    if writers > 0 {
        reasons.push(Reason::NoSlot { writers });
    }
    (!add.is_empty()).then_some(Step::AddLearners(add))
}

/// Maps each member's peer to its incarnation.
fn boots<'a>(members: impl IntoIterator<Item = &'a MemberId>) -> VecMap<PeerId, u64> {
    let boots = members.into_iter().map(|m| (m.peer, m.boot));
    boots.collect()
}

fn silent_for(view: &View, member: &MemberId) -> Duration {
    let facts = view.facts.get(member);
    facts.map_or(Duration::ZERO, |facts| facts.silent_for)
}

impl View {
    /// Lets a learner replace a silent voter before `evict_after`, and frees the seats of silent learners
    /// for that. `lease` is the leader's. `unanswered_for` also counts late answers.
    pub(crate) fn replace_soon(
        &mut self,
        lease: Duration,
        unanswered_for: impl Fn(&MemberId) -> Duration,
    ) {
        let late = self.options.evict_after;
        let mut overdue = self.membership.members();
        let soon = late.min(self.options.live_within + lease * REPLACE_AFTER);
        overdue.retain(|member| silent_for(self, member) >= soon && unanswered_for(member) >= soon);
        if overdue.is_disjoint(&self.membership.voters) {
            return;
        }
        let has_learner = !promotable(self).is_empty();
        for (member, facts) in &mut self.facts {
            if overdue.contains(member) && (has_learner || !self.membership.votes(member)) {
                facts.silent_for = facts.silent_for.max(late);
            }
        }
        if has_learner {
            self.last_eviction = self.last_eviction.filter(|at| self.since(*at) < soon);
        }
    }

    fn is_writer(&self, member: &MemberId) -> bool {
        self.facts
            .get(member)
            .is_some_and(|f| f.role == Role::Writer)
    }
}
