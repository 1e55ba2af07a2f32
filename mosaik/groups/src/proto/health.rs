//! Judges whether a group works, from the contact between its replicas and from their progress.
//!
//! A connection proves only that a process lives. Its disk may be full, or its replica may have stopped.
//! So the leader judges every member, and a follower judges the leader and itself. The leader sends its
//! [`Verdict`] to the other members.
//!
//! A transfer that advances is no fault. Over a slow link, the newest entries need seconds to reach anybody, and calls
//! are still served at the link's pace. So a member that is receiving entries only has to keep up with the committed ones.
//!
//! A verdict only decides whether a handle is online. It never fails a call, and never begins a recovery.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use mosaik_base::{compact::VecMap, id::MemberId};
use serde::{Deserialize, Serialize};

use super::{log_id::LogId, membership::Membership, timing::Timing};

/// The number of leases after which a member without contact has failed: 1 s on one site.
const SILENT_AFTER: u32 = 4;
/// The number of leases after which a member without progress has failed: 1.25 s on one site.
const STALLED_AFTER: u32 = 5;
/// The number of leases by which a member may lag, even if it advances: 1.5 s on one site.
const BEHIND_AFTER: u32 = 6;
/// The number of leases for which a member is on probation after it has stalled or lagged: 5 s on one
/// site. A member that is slow again in that time fails until it has passed a whole probation. So a disk
/// that is always slow does not make the verdict flap.
const PROBATION: u32 = 20;
/// Maximum number of earlier ends of the log that are tracked for one member.
const MAX_GOALS: usize = 2 * BEHIND_AFTER as usize;
/// The likely cause if a member stalls.
const STALL_CAUSE: &str = "its disk or a command may be stuck";

/// The facts that a member sends to the other writers when they change. A healthy member on one site has
/// the default, and sends nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The voters to which the member has no connection.
    pub unreached: BTreeSet<MemberId>,
    /// The end of the member's log, while links are missing and no leader serves the member.
    pub last: Option<LogId>,
    /// The verdict of a leader.
    pub verdict: Verdict,
    /// The timing of a leader, unless it is the default.
    pub(crate) timing: Option<Timing>,
}

/// The result of one member's judgement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The members that do not work.
    pub failing: VecMap<MemberId, Fault>,
    /// Whether the leader lacks a majority of working voters.
    pub(crate) lacks_majority: bool,
}

/// Why a member does not work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// No Raft message has arrived from the member.
    Silent,
    /// The member has entries to store or to apply, and does not advance.
    Stalled,
    /// The member advances, but lacks old entries, or has been slow repeatedly.
    Behind,
}

impl Fault {
    /// The predicate of a sentence about the member.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Silent => "does not answer",
            Self::Stalled => "does not advance in the log",
            Self::Behind => "lags behind the log",
        }
    }
}

/// Says that the leader is at fault.
pub(crate) fn blame_leader(leader: MemberId, fault: Fault) -> String {
    let blame = format!("the leader {} {}", leader.peer.short(), fault.describe());
    match fault {
        Fault::Silent => blame,
        Fault::Stalled => format!("{blame}; {STALL_CAUSE}"),
        Fault::Behind => format!("{blame}; its disk or its commands may be slow"),
    }
}

/// Says why this member is offline, although its group works.
pub(crate) fn blame_self(fault: Fault) -> String {
    let blame = format!("this member {}", fault.describe());
    match fault {
        Fault::Silent => blame,
        Fault::Stalled => format!("{blame}; {STALL_CAUSE}"),
        Fault::Behind => format!("{blame}, and is catching up"),
    }
}

impl Verdict {
    /// Whether the group works, and the follower `me` only has to catch up.
    pub(crate) fn only_lags(&self, me: MemberId, leader: MemberId) -> bool {
        let works = !self.lacks_majority && !self.failing.contains_key(&leader);
        works && self.failing.get(&me) == Some(&Fault::Behind)
    }

    /// Why this verdict keeps the member `me` from serving calls, if it does.
    pub fn obstacle(&self, me: MemberId, leader: MemberId) -> Option<String> {
        let name = leader.peer.short();
        if self.lacks_majority {
            let others = self.failing.iter().filter(|(member, _)| **member != leader);
            let faults = others
                .map(|(member, fault)| format!("{} {}", member.peer.short(), fault.describe()));
            let faults = faults.collect::<Vec<_>>().join(", ");
            return Some(format!(
                "the leader {name} has no working majority: {faults}"
            ));
        }
        // A member whose disk is stuck takes no heartbeats, so its own fault comes first.
        Some(match (self.failing.get(&me), self.failing.get(&leader)) {
            (Some(Fault::Silent), _) => {
                format!("the leader {name} gets no answer from this member")
            }
            (Some(fault), _) => blame_self(*fault),
            (None, Some(fault)) => blame_leader(leader, *fault),
            (None, None) => return None,
        })
    }
}

/// One member's knowledge at one instant. Times are measured on one monotonic clock.
pub(crate) struct Facts<'a> {
    pub(crate) now: Duration,
    pub(crate) me: MemberId,
    pub(crate) leader: MemberId,
    pub(crate) term: u64,
    /// The leader's timing.
    pub(crate) timing: Timing,
    pub(crate) membership: &'a Membership,
    /// The index of the last entry in the local log.
    pub(crate) last: Option<u64>,
    /// The index of the last entry that this member has applied.
    pub(crate) applied: Option<u64>,
    /// The index of the last entry that this member knows to be committed.
    pub(crate) committed: Option<u64>,
    /// On the leader, the index of the last entry that each member has stored.
    pub(crate) stored: &'a VecMap<MemberId, Option<u64>>,
    /// On a leader with other voters, when a majority last confirmed it in time. Raft takes no entry without that.
    pub(crate) confirmed: Option<Duration>,
    /// Returns the time of the last Raft message from a member.
    pub(crate) contact: &'a dyn Fn(&MemberId) -> Option<Duration>,
    /// On the leader, returns when a member last reported that a slow transfer advances.
    pub(crate) transfer: &'a dyn Fn(&MemberId) -> Option<Duration>,
}

impl Facts<'_> {
    /// Whether a slow transfer to the member advances.
    fn is_receiving(&self, member: &MemberId) -> bool {
        let limit = lease(self.timing) * SILENT_AFTER;
        (self.transfer)(member).is_some_and(|at| self.now < at + limit)
    }

    /// The entry that the member must reach in time.
    fn goal_of(&self, member: &MemberId) -> Option<u64> {
        let waits_for_link = match *member == self.me {
            // The leader cannot apply an entry that is still on its way to the voters.
            true => self.stored.iter().any(|(voter, stored)| {
                *stored >= self.committed
                    && self.membership.votes(voter)
                    && self.is_receiving(voter)
            }),
            false => self.is_receiving(member),
        };
        match waits_for_link && self.me == self.leader {
            true => self.committed,
            false => self.last,
        }
    }
}

/// The output of [`Monitor::judge`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Judgement {
    pub(crate) verdict: Verdict,
    /// Whether the leader's lease has expired, so that another leader may exist.
    pub(crate) is_doubtful: bool,
    /// The time by which the member must judge again.
    pub(crate) deadline: Option<Duration>,
}

/// Tracks the contact and the progress of members under one leader.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    led: Option<(u64, MemberId)>,
    /// Boxed, because a map reserves room for eleven values in each idle group.
    tracks: VecMap<MemberId, Box<Track>>,
}

#[derive(Debug, Default)]
struct Track {
    contact: Duration,
    position: Option<u64>,
    /// Since when the member has been at `position` with later entries before it.
    waits_since: Option<Duration>,
    pace: Pace,
    /// Earlier ends of the log that the member has not reached, each with its time, oldest first.
    goals: VecDeque<(Duration, Option<u64>)>,
}

/// Whether a member keeps up with the log.
#[derive(Clone, Copy, Debug, Default)]
enum Pace {
    #[default]
    Good,
    /// The member stalls or lags now.
    Slow { is_repeated: bool },
    /// The member keeps up again.
    OnProbation { is_repeated: bool, until: Duration },
}

impl Monitor {
    /// Ends a quiescence, in which node heartbeats have replaced Raft's messages. `contact` returns the
    /// time of the last packet from a member's node, or `None` if the member was left out.
    pub(crate) fn resume(&mut self, contact: impl Fn(&MemberId) -> Option<Duration>) {
        for (member, track) in &mut self.tracks {
            let Some(contact) = contact(member) else {
                continue;
            };
            track.contact = track.contact.max(contact);
            track.waits_since = None;
            track.goals = VecDeque::new();
            track.pace = Pace::Good;
        }
    }

    /// Judges the members that a quiesced leader has left out. All others acknowledge its node heartbeats.
    pub(crate) fn judge_absent(
        &mut self,
        now: Duration,
        timing: Timing,
        absent: &BTreeSet<MemberId>,
    ) -> Judgement {
        let mut judged = Judgement::default();
        let lease = lease(timing);
        for member in absent {
            let Some(track) = self.tracks.get_mut(member) else {
                continue;
            };
            let mut has_passed = |time: Duration| {
                if time > now {
                    judged.deadline = Some(judged.deadline.map_or(time, |known| known.min(time)));
                }
                time <= now
            };
            let is_silent = has_passed(track.contact + lease * SILENT_AFTER);
            let slowness = track.judge_pace(now, lease, has_passed);
            let fault = is_silent.then_some(Fault::Silent).or(slowness);
            judged
                .verdict
                .failing
                .extend(fault.map(|fault| (*member, fault)));
        }
        judged
    }

    /// Judges the members. Must not be called while the group is quiesced.
    pub(crate) fn judge(&mut self, facts: &Facts<'_>) -> Judgement {
        let Facts { now, me, .. } = *facts;
        let leads = facts.leader == me;
        let led = Some((facts.term, facts.leader));
        if std::mem::replace(&mut self.led, led) != led {
            self.tracks.clear();
        }
        let lease = lease(facts.timing);
        let watched = match leads {
            true => facts.membership.members(),
            false => BTreeSet::from([me, facts.leader]),
        };
        self.tracks.retain(|member, _| watched.contains(member));
        let mut judged = Judgement::default();
        let mut has_passed = |time: Duration| {
            let next = if time > now { time } else { now + lease };
            judged.deadline = Some(judged.deadline.map_or(next, |known| known.min(next)));
            time <= now
        };
        let mut failing = VecMap::new();
        let mut late = BTreeSet::new();
        for member in &watched {
            let track = self.tracks.entry(*member).or_insert_with(|| {
                Box::new(Track {
                    contact: now,
                    ..Track::default()
                })
            });
            track.update(member, facts, lease);
            if *member != me && leads && has_passed(track.contact + lease) {
                late.insert(*member);
            }
            let is_silent = *member != me && has_passed(track.contact + lease * SILENT_AFTER);
            if is_silent {
                // A member that is away gets no entries, so a stall counts only from its return.
                track.waits_since = None;
            }
            let slowness = track.judge_pace(now, lease, &mut has_passed);
            let fault = is_silent.then_some(Fault::Silent).or(slowness);
            let is_unconfirmed = *member == me
                && facts.confirmed.is_some()
                && has_passed(track.contact + lease * STALLED_AFTER);
            let fault = fault.or(is_unconfirmed.then_some(Fault::Stalled));
            failing.extend(fault.map(|fault| (*member, fault)));
        }
        let works = |member: &MemberId| *member == me || !failing.contains_key(member);
        judged.verdict.lacks_majority = leads && !facts.membership.is_quorum(works);
        judged.verdict.failing = failing;
        judged.is_doubtful = !facts.membership.is_quorum(|voter| !late.contains(voter));
        judged
    }
}

/// A shorter declared timing makes elections faster, but a short stall must not make a group flap.
fn lease(timing: Timing) -> Duration {
    timing.election_max.max(Timing::default().election_max)
}

impl Track {
    /// Judges the member's progress. `has_passed` also schedules a judgement for the given time.
    fn judge_pace(
        &mut self,
        now: Duration,
        lease: Duration,
        mut has_passed: impl FnMut(Duration) -> bool,
    ) -> Option<Fault> {
        let stalls_at = self.waits_since.map(|since| since + lease * STALLED_AFTER);
        let lags_at = (self.goals.front()).map(|(since, _)| *since + lease * BEHIND_AFTER);
        let fault = match stalls_at.is_some_and(&mut has_passed) {
            true => Some(Fault::Stalled),
            false => lags_at
                .is_some_and(&mut has_passed)
                .then_some(Fault::Behind),
        };
        self.pace = match (self.pace, fault) {
            (Pace::Good, Some(_)) => Pace::Slow { is_repeated: false },
            (Pace::OnProbation { until, .. }, Some(_)) => Pace::Slow {
                is_repeated: now < until,
            },
            (Pace::Slow { is_repeated }, None) => Pace::OnProbation {
                is_repeated,
                until: now + lease * PROBATION,
            },
            // One stalled round trip can raise the lease to many seconds, and the probation must shrink with the lease again.
            (Pace::OnProbation { is_repeated, until }, None) => Pace::OnProbation {
                is_repeated,
                until: until.min(now + lease * PROBATION),
            },
            (pace, _) => pace,
        };
        let is_held = matches!(self.pace, Pace::OnProbation { is_repeated: true, until } if !has_passed(until));
        fault.or(is_held.then_some(Fault::Behind))
    }

    fn update(&mut self, member: &MemberId, facts: &Facts<'_>, lease: Duration) {
        let position = if *member == facts.me {
            self.contact = self.contact.max(facts.confirmed.unwrap_or(facts.now));
            // While entries are pending, the pace shows whether the leader commits. A late commit does not show that
            // Raft takes new entries, so a confirmation must follow within one lease.
            if facts.applied < facts.last || facts.applied != self.position {
                let spent = lease * (STALLED_AFTER - 1);
                self.contact = self.contact.max(facts.now.saturating_sub(spent));
            }
            facts.applied
        } else {
            let contact = (facts.contact)(member).unwrap_or_default();
            self.contact = self.contact.max(contact);
            match *member == facts.leader {
                true => facts.last,
                false => facts.stored.get(member).copied().flatten(),
            }
        };
        let has_advanced = std::mem::replace(&mut self.position, position) != position;
        if has_advanced || facts.is_receiving(member) {
            self.waits_since = None;
        }
        let last = facts.goal_of(member);
        // The log may have been truncated, or its end may be on a slow link.
        self.goals
            .retain(|(_, goal)| position < *goal && *goal <= last);
        if position >= last {
            self.waits_since = None;
            return;
        }
        self.waits_since.get_or_insert(facts.now);
        let is_full = self.goals.len() >= MAX_GOALS;
        match self.goals.back_mut() {
            Some((_, goal)) if is_full => *goal = last,
            Some((since, _)) if facts.now < *since + lease => {}
            _ => self.goals.push_back((facts.now, last)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Fault::*, *};
    use crate::proto::membership::tests::n;

    /// Member 1 of three voters leads, and its log ends at index 9. Each member has a time of its last
    /// message and a position.
    fn judge(monitor: &mut Monitor, me: u8, now: u64, members: [(u64, u64); 3]) -> Judgement {
        judge_log(monitor, me, now, 9, members)
    }

    fn judge_log(
        monitor: &mut Monitor,
        me: u8,
        now: u64,
        last: u64,
        members: [(u64, u64); 3],
    ) -> Judgement {
        let membership = Membership {
            log_id: LogId { term: 1, index: 0 },
            committed: true,
            leaving: None,
            voters: (1..=3).map(n).collect(),
            learners: BTreeSet::new(),
        };
        let members: VecMap<_, _> = (1..).map(n).zip(members).collect();
        monitor.judge(&Facts {
            now: Duration::from_millis(now),
            me: n(me),
            leader: n(1),
            term: 1,
            timing: Timing::default(),
            membership: &membership,
            last: Some(last),
            applied: Some(members[&n(me)].1),
            committed: Some(members[&n(me)].1),
            stored: &members
                .iter()
                .map(|(member, at)| (*member, Some(at.1)))
                .collect(),
            confirmed: Some(Duration::from_millis(members[&n(1)].0))
                .filter(|at| me == 1 && !at.is_zero()),
            contact: &|member| Some(Duration::from_millis(members[member].0)),
            transfer: &|_| None,
        })
    }

    #[test]
    fn absent_member_keeps_its_fault_through_a_rest() {
        let mut monitor = Monitor::default();
        let fault = |judged: Judgement| judged.verdict.failing.get(&n(3)).copied();
        judge(&mut monitor, 1, 0, [(0, 9), (0, 9), (0, 5)]);
        judge(&mut monitor, 1, 1300, [(0, 9), (1300, 9), (1000, 5)]);
        for (now, expected) in [(1400, Stalled), (2000, Silent)] {
            let now = Duration::from_millis(now);
            let judged = monitor.judge_absent(now, Timing::default(), &[n(3)].into());
            assert_eq!(fault(judged), Some(expected));
        }
        monitor.resume(|member| (*member != n(3)).then_some(Duration::from_secs(3)));
        let judged = judge(&mut monitor, 1, 3000, [(0, 9), (1300, 9), (3000, 5)]);
        assert_eq!(fault(judged), Some(Stalled));
    }

    #[test]
    fn probation_shrinks_with_the_lease() {
        let mut track = Track {
            pace: Pace::Slow { is_repeated: true },
            ..Track::default()
        };
        for (now, lease, is_held) in [
            (0, 7000, true),
            (3, 250, true),
            (9, 250, false),
            (10, 7000, false),
        ] {
            let now = Duration::from_secs(now);
            let lease = Duration::from_millis(lease);
            assert_eq!(
                track
                    .judge_pace(now, lease, |deadline| deadline <= now)
                    .is_some(),
                is_held,
                "{now:?}"
            );
        }
    }

    #[test]
    fn members_fail_by_silence_or_standstill() {
        for (me, now, members, failing, is_out) in [
            (1, 999, [(0, 9), (0, 9), (0, 9)], vec![], false),
            (
                1,
                1000,
                [(0, 9), (990, 9), (0, 9)],
                vec![(3, Silent)],
                false,
            ),
            (1, 1000, [(0, 9); 3], vec![(2, Silent), (3, Silent)], true),
            (
                1,
                1249,
                [(0, 9), (1240, 5), (0, 9)],
                vec![(3, Silent)],
                false,
            ),
            (
                1,
                1250,
                [(0, 9), (1240, 5), (0, 9)],
                vec![(2, Stalled), (3, Silent)],
                true,
            ),
            (
                1,
                1250,
                [(0, 9), (1240, 6), (0, 9)],
                vec![(3, Silent)],
                false,
            ),
            (
                1,
                1250,
                [(0, 5), (1240, 9), (1240, 9)],
                vec![(1, Stalled)],
                true,
            ),
            (2, 1000, [(0, 9); 3], vec![(1, Silent)], true),
            (2, 1250, [(1240, 9), (0, 9), (0, 5)], vec![], false),
            (
                2,
                1250,
                [(1240, 9), (0, 5), (0, 9)],
                vec![(2, Stalled)],
                true,
            ),
        ] {
            let mut monitor = Monitor::default();
            judge(&mut monitor, me, 0, [(0, 5); 3]);
            let verdict = judge(&mut monitor, me, now, members).verdict;
            let failing = failing
                .into_iter()
                .map(|(number, fault)| (n(number), fault));
            assert_eq!(verdict.failing, failing.collect(), "{me} {now} {members:?}");
            assert_eq!(
                verdict.obstacle(n(me), n(1)).is_some(),
                is_out,
                "{verdict:?}"
            );
        }
    }

    /// Returns each change of the fault of member 2. The log grows by one entry at the first time of each
    /// pair, and the member stores that entry at the second time.
    fn changes(entries: &[(u64, u64)]) -> Vec<(u64, Option<Fault>)> {
        let mut monitor = Monitor::default();
        let mut changes = vec![(0, None)];
        for now in (0..20_000).step_by(50) {
            let last = entries.iter().filter(|entry| entry.0 <= now).count() as u64;
            let stored = entries.iter().filter(|entry| entry.1 <= now).count() as u64;
            let members = [(now, last), (now, stored), (now, last)];
            let verdict = judge_log(&mut monitor, 1, now, last, members).verdict;
            changes.push((now, verdict.failing.get(&n(2)).copied()));
        }
        changes.dedup_by_key(|change| change.1);
        changes.split_off(1)
    }

    #[test]
    fn only_repeated_stalls_cause_probation() {
        let stalled = Some(Stalled);
        let behind = Some(Behind);
        assert_eq!(
            changes(&[(0, 2000), (9000, 11_000)]),
            [
                (1250, stalled),
                (2000, None),
                (10_250, stalled),
                (11_000, None)
            ]
        );
        assert_eq!(
            changes(&[(0, 2000), (2500, 4000)]),
            [
                (1250, stalled),
                (2000, None),
                (3750, stalled),
                (4000, behind),
                (9000, None)
            ]
        );
    }

    #[test]
    fn slow_past_earns_no_time_for_a_stall() {
        let entries = [(0, 1000), (1000, 2000), (2000, 3000), (3000, 99_000)];
        assert_eq!(changes(&entries), [(4250, Some(Stalled))]);
    }

    #[test]
    fn member_that_advances_too_slowly_is_behind() {
        let entries = [(0, 1000), (0, 2000), (0, 3000)];
        assert_eq!(changes(&entries), [(1500, Some(Behind)), (3000, None)]);
    }

    #[test]
    fn leader_doubts_after_its_lease() {
        let mut monitor = Monitor::default();
        let first = judge(&mut monitor, 1, 0, [(0, 9); 3]);
        assert_eq!(first.deadline, Some(Duration::from_millis(250)));
        assert!(!judge(&mut monitor, 1, 300, [(0, 9), (100, 9), (0, 9)]).is_doubtful);
        let late = judge(&mut monitor, 1, 350, [(0, 9), (100, 9), (0, 9)]);
        assert!(late.is_doubtful && !late.verdict.lacks_majority);
    }

    #[test]
    fn node_heartbeats_count_during_quiescence() {
        let mut monitor = Monitor::default();
        judge(&mut monitor, 1, 0, [(0, 9); 3]);
        monitor.resume(|_| Some(Duration::from_secs(60)));
        let mut lacks = |now| {
            judge(&mut monitor, 1, now, [(0, 9); 3])
                .verdict
                .lacks_majority
        };
        assert_eq!([lacks(60_999), lacks(61_000)], [false, true]);
    }

    #[test]
    fn late_commit_does_not_stand_for_a_confirmation() {
        let mut monitor = Monitor::default();
        for (now, applied, is_out) in [
            (0, 5, false),
            (1200, 9, false),
            (1449, 9, false),
            (1450, 9, true),
        ] {
            let members = [(100, applied), (now, applied), (now, applied)];
            let verdict = judge(&mut monitor, 1, now, members).verdict;
            assert_eq!(verdict.obstacle(n(1), n(1)).is_some(), is_out, "{now}");
        }
    }

    /// The followers answer, but too late for Raft. The leader's own time stands for its last confirmation.
    #[test]
    fn idle_leader_without_confirmation_is_not_online() {
        for (confirmed, is_out) in [(1900, false), (100, true)] {
            let mut monitor = Monitor::default();
            judge(&mut monitor, 1, 0, [(0, 9); 3]);
            let judged = judge(
                &mut monitor,
                1,
                2000,
                [(confirmed, 9), (1990, 9), (1990, 9)],
            );
            assert_eq!(judged.verdict.obstacle(n(1), n(1)).is_some(), is_out);
        }
    }
}
