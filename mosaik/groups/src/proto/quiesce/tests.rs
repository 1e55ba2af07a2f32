//! Tests of quiescence with a leader and two followers.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
};

use super::{
    super::log_id::LogId,
    machine::{Event, Facts, LONGEST, Message, Output, Quiesce, QuiescePoint, Timing},
};

const AFTER: u64 = 1000;
const PATIENCE: u64 = 400;

fn member(n: u8) -> MemberId {
    let peer = PeerId::from_bytes([n; 32]);
    MemberId { peer, boot: 1 }
}

fn entry(index: u64) -> LogId {
    LogId { term: 2, index }
}

fn point(index: u64) -> QuiescePoint {
    QuiescePoint {
        term: 2,
        last: entry(index),
    }
}

/// A member, its Raft state, and the effects of its outputs.
struct Member {
    quiesce: Quiesce,
    facts: Facts,
    paused: bool,
    runs: bool,
}

/// Members with instant message delivery.
struct Group {
    now: u64,
    members: VecMap<MemberId, Member>,
    /// Messages to these members are dropped.
    unreachable: BTreeSet<MemberId>,
}

impl Group {
    fn new(count: u8) -> Self {
        let all: BTreeSet<MemberId> = (1..=count).map(member).collect();
        let timing = Timing {
            after: Duration::from_millis(AFTER),
            patience: Duration::from_millis(PATIENCE),
        };
        let one = |me: &MemberId| {
            let mut others = all.clone();
            others.remove(me);
            let facts = Facts {
                me: *me,
                leader: Some(member(1)),
                term: 2,
                last: Some(entry(7)),
                committed: Some(entry(7)),
                others,
                settled: true,
                asked: 0,
            };
            let one = Member {
                quiesce: Quiesce::new(timing),
                facts,
                paused: false,
                runs: true,
            };
            (*me, one)
        };
        Self {
            now: 0,
            members: all.iter().map(one).collect(),
            unreachable: BTreeSet::new(),
        }
    }

    fn of(&mut self, n: u8) -> &mut Member {
        self.members.get_mut(&member(n)).unwrap()
    }

    /// Delivers an event to member `n`, followed by all resulting messages.
    fn deliver(&mut self, n: u8, event: Event) {
        let mut queue = vec![(member(n), event)];
        while !queue.is_empty() {
            let (me, event) = queue.remove(0);
            let now = self.now;
            let one = self.members.get_mut(&me).unwrap();
            for output in one.quiesce.handle(now, &one.facts, event) {
                match output {
                    Output::Send(to, message) => {
                        if !self.unreachable.contains(&to) {
                            queue.push((to, Event::Received(me, message)));
                        }
                    }
                    Output::Pause => {
                        one.paused = true;
                        one.runs = false;
                    }
                    Output::Wake => one.paused = false,
                    Output::Run => one.runs = true,
                }
            }
        }
    }

    fn poll(&mut self) {
        for n in 1..=u8::try_from(self.members.len()).unwrap() {
            self.deliver(n, Event::Poll);
        }
    }

    fn pass(&mut self, millis: u64) {
        self.now += millis;
        self.poll();
    }

    /// Polls all members and lets the idle time pass.
    fn idle(&mut self) {
        self.poll();
        self.pass(AFTER);
        self.poll();
    }

    fn quiesced(&self) -> Vec<bool> {
        self.members
            .values()
            .map(|one| one.quiesce.is_quiesced())
            .collect()
    }

    fn running(&self) -> Vec<bool> {
        self.members.values().map(|one| one.runs).collect()
    }
}

#[test]
fn idle_group_quiesces() {
    let mut group = Group::new(3);
    group.poll();
    group.pass(AFTER - 1);
    assert_eq!(group.quiesced(), [false; 3]);
    group.pass(1);
    group.poll();
    assert_eq!(group.quiesced(), [true; 3]);
    assert_eq!(group.running(), [false; 3]);
    let leader = group.of(1).quiesce.watch();
    assert!(leader.wake_on_silence && leader.members == [member(2), member(3)].into());
    let follower = group.of(2).quiesce.watch();
    assert!(follower.wake_on_silence && follower.members == [member(1)].into());
    assert!(leader.sends && !follower.sends);
}

#[test]
fn single_member_quiesces_alone() {
    let mut group = Group::new(1);
    group.idle();
    assert_eq!(group.quiesced(), [true]);
}

#[test]
fn activity_restarts_idle_timer() {
    for change in [
        |facts: &mut Facts| facts.asked += 1,
        |facts: &mut Facts| (facts.last, facts.committed) = (Some(entry(8)), Some(entry(8))),
    ] {
        let mut group = Group::new(3);
        group.poll();
        group.pass(AFTER - 1);
        for one in group.members.values_mut() {
            change(&mut one.facts);
        }
        group.pass(1);
        group.pass(AFTER - 1);
        assert_eq!(group.quiesced(), [false; 3]);
        group.pass(1);
        group.poll();
        assert_eq!(group.quiesced(), [true; 3]);
    }
    for unfit in [
        |facts: &mut Facts| facts.settled = false,
        |facts: &mut Facts| facts.committed = Some(entry(6)),
    ] {
        let mut group = Group::new(3);
        unfit(&mut group.of(1).facts);
        group.idle();
        assert_eq!(group.quiesced(), [false; 3]);
    }
}

#[test]
fn follower_with_other_state_keeps_group_awake() {
    for change in [
        |facts: &mut Facts| facts.term = 3,
        |facts: &mut Facts| facts.leader = None,
        |facts: &mut Facts| facts.leader = Some(member(2)),
        |facts: &mut Facts| facts.committed = Some(entry(6)),
        |facts: &mut Facts| (facts.last, facts.committed) = (Some(entry(6)), Some(entry(6))),
    ] {
        let mut group = Group::new(3);
        change(&mut group.of(3).facts);
        group.idle();
        assert_eq!(group.quiesced(), [false; 3]);
        // The follower that had agreed resumes once the leader has had time to send a heartbeat.
        group.pass(PATIENCE);
        assert_eq!(group.running(), [true; 3]);
    }
}

#[test]
fn unresponsive_follower_keeps_group_awake() {
    let mut group = Group::new(3);
    group.unreachable.insert(member(3));
    group.idle();
    // The leader keeps running while it waits. Member 2 is already quiesced and watches the leader.
    assert_eq!(group.quiesced(), [false, true, false]);
    assert!(!group.of(1).quiesce.watch().wake_on_silence);
    let watch = group.of(1).quiesce.watch();
    assert!(watch.sends && watch.members.contains(&member(2)));
    group.pass(PATIENCE);
    group.pass(PATIENCE);
    assert_eq!(group.quiesced(), [false; 3]);
    assert_eq!(group.running(), [true; 3]);
}

#[test]
fn activity_on_any_member_wakes_group() {
    for n in 1..=3 {
        let mut group = Group::new(3);
        group.idle();
        group.deliver(n, Event::Activity);
        assert_eq!(group.quiesced(), [false; 3], "woken by {n}");
        // A follower does not campaign before the leader has had time to send a heartbeat.
        assert_eq!(group.running(), [true, false, false], "woken by {n}");
        assert!(group.members.values().all(|one| !one.paused));
        group.pass(PATIENCE - 1);
        assert_eq!(group.running(), [true, false, false]);
        group.pass(1);
        assert_eq!(group.running(), [true; 3]);
        // The group quiesces again.
        group.idle();
        assert_eq!(group.quiesced(), [true; 3]);
    }
}

#[test]
fn new_entry_on_leader_wakes_group() {
    let mut group = Group::new(3);
    group.idle();
    group.of(1).facts.last = Some(entry(8));
    group.deliver(1, Event::Poll);
    assert_eq!(group.quiesced(), [false; 3]);
    assert!(group.of(1).runs);
}

#[test]
fn another_term_wakes_at_once() {
    let mut group = Group::new(3);
    group.idle();
    group.unreachable = [member(1), member(3)].into();
    group.of(2).facts.term = 3;
    group.of(2).facts.leader = None;
    group.deliver(2, Event::Poll);
    assert_eq!(group.quiesced(), [true, false, true]);
    assert!(group.of(2).runs);
}

#[test]
fn silent_leader_resumes_followers_at_once() {
    let mut group = Group::new(3);
    group.idle();
    group.unreachable.insert(member(1));
    group.deliver(2, Event::Silent);
    assert!(group.of(2).runs && !group.of(2).paused);
    // Followers do not wake each other. Each detects the silence by itself.
    assert_eq!(group.quiesced(), [true, false, true]);
    group.deliver(3, Event::Silent);
    assert!(group.of(3).runs);
}

#[test]
fn silent_follower_makes_leader_wake_group() {
    let mut group = Group::new(3);
    group.idle();
    group.unreachable.insert(member(3));
    group.deliver(1, Event::Silent);
    assert_eq!(group.quiesced(), [false, false, true]);
    assert!(group.of(1).runs);
}

#[test]
fn quiescence_ends_after_time_limit() {
    let mut group = Group::new(3);
    group.idle();
    let longest = u64::try_from(LONGEST.as_millis()).unwrap();
    group.pass(longest - AFTER);
    assert_eq!(group.quiesced(), [true; 3]);
    group.pass(AFTER);
    assert_eq!(group.quiesced(), [false; 3]);
    group.pass(PATIENCE);
    assert_eq!(group.running(), [true; 3]);
}

#[test]
fn wake_after_time_limit_is_routine_until_something_happens() {
    let is_routine = |group: &mut Group| {
        let leader = group.of(1);
        leader.quiesce.is_routine_wake(&leader.facts)
    };
    for happens in [
        |group: &mut Group| group.of(1).facts.asked += 1,
        |group: &mut Group| group.of(1).facts.last = Some(entry(8)),
        |group: &mut Group| group.deliver(1, Event::Activity),
    ] {
        let mut group = Group::new(3);
        group.idle();
        assert!(!is_routine(&mut group));
        group.pass(u64::try_from(LONGEST.as_millis()).unwrap());
        assert!(is_routine(&mut group));
        happens(&mut group);
        assert!(!is_routine(&mut group));
    }
}

/// The driver would spin on a deadline that the follower does not act on.
#[test]
fn quiesced_follower_has_no_deadline() {
    let mut group = Group::new(3);
    group.idle();
    assert_eq!(group.quiesced(), [true; 3]);
    assert!(group.of(1).quiesce.deadline().is_some());
    assert_eq!(group.of(2).quiesce.deadline(), None);
}

#[test]
fn stale_confirmation_is_ignored() {
    let mut group = Group::new(3);
    group.unreachable = [member(2), member(3)].into();
    group.idle();
    for n in [2, 3] {
        group.deliver(1, Event::Received(member(n), Message::Quiesced(point(6))));
    }
    group.deliver(1, Event::Received(member(9), Message::Quiesced(point(7))));
    assert!(!group.of(1).quiesce.is_quiesced());
    for n in [2, 3] {
        group.deliver(1, Event::Received(member(n), Message::Quiesced(point(7))));
    }
    assert!(group.of(1).quiesce.is_quiesced());
}
