//! Tests of behaviour that an upgrade of openraft can change without a compile error.

use std::assert_matches;

use super::*;
use crate::{
    raft::wire::{Call, CallAnswer},
    storage::{Kind, Op, Vote},
};

const SECOND: Duration = Duration::from_secs(1);
/// Long enough for some round trips, and shorter than each timeout.
const MOMENT: Duration = Duration::from_millis(50);

/// Returns the leader and the other hosts, once all of them have applied the whole log.
pub(super) async fn roles(hosts: &[Host]) -> (&Host, Vec<&Host>) {
    let leads = leader(hosts).await;
    let others: Vec<_> = hosts.iter().filter(|host| host.me != leads.me).collect();
    for host in &others {
        host.applied(leads.machine.payloads().len()).await;
    }
    (leads, others)
}

async fn change(leads: &Host, step: Step) -> Result<(), ChangeError> {
    let status = leads
        .until(|status| status.last == leads.log.ends().1)
        .await;
    let based_on = status.membership.unwrap().log_id;
    leads.node.change(&Change { based_on, step }).await
}

fn voters(promote: Option<MemberId>, remove: Option<MemberId>) -> Step {
    Step::Voters {
        promote: promote.into_iter().collect(),
        remove: remove.into_iter().collect(),
        evicted: BTreeSet::new(),
    }
}

async fn successor(old: &Host, witness: &Host) -> Option<MemberId> {
    let term = old.node.term();
    let is_elected = |status: &Status| status.term > term && status.leader.is_some();
    witness.until(is_elected).await.leader
}

#[tokio::test(start_paused = true)]
async fn each_change_of_voters_passes_through_joint_membership() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (leads, others) = roles(&hosts).await;
    let joins = world.join().await;
    let old = others[0].me;
    let swap = Step::Swap {
        promote: joins.me,
        demote: old,
    };
    // Each entry is the sizes of its voter sets, and its number of members.
    for (step, expected) in [
        (Step::AddLearners([joins.me].into()), vec![(vec![3], 4)]),
        (swap, vec![(vec![3, 3], 4), (vec![3], 4)]),
        (voters(Some(old), None), vec![(vec![3, 4], 4), (vec![4], 4)]),
        (voters(None, Some(old)), vec![(vec![4, 3], 4), (vec![3], 3)]),
    ] {
        let next = LogId::next_index(leads.log.ends().1);
        change(leads, step.clone()).await.unwrap();
        let mut entries = Vec::new();
        for record in leads.log.read_all(next..u64::MAX).await.unwrap() {
            assert_eq!(record.kind, Kind::Membership);
            let membership = types::decode_membership(&record.payload).unwrap();
            let sizes = membership.get_joint_config().iter().map(BTreeSet::len);
            entries.push((sizes.collect::<Vec<_>>(), membership.nodes().count()));
        }
        assert_eq!(entries, expected, "{step:?}");
    }
}

#[test]
fn membership_without_voters_is_invalid() {
    let encoded = types::founders(&BTreeSet::new()).unwrap();
    assert!(types::decode_membership(&encoded).is_err());
}

#[tokio::test(start_paused = true)]
async fn change_before_first_commit_of_term_waits() {
    let (_world, hosts) = World::founded(Options::default(), 2).await;
    let (old, others) = roles(&hosts).await;
    let new = others[0];
    old.node.close_intake();
    old.node.hand_over(new.me).await.unwrap();
    new.until(|status| status.confirmed.is_some()).await;
    let step = Step::AddLearners([MemberId::from(9)].into());
    let changed = rt::timeout(SECOND, change(new, step)).await;
    assert!(changed.is_err(), "{changed:?}");
}

#[tokio::test(start_paused = true)]
async fn quiesced_voter_never_campaigns_even_after_back_off() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (_, others) = roles(&hosts).await;
    let alone = others[0];
    world.isolate(alone, &hosts, true);
    for seconds in 3..8 {
        alone.node.quiesce();
        rt::sleep(MOMENT).await;
        let before = alone.connections.opened();
        rt::sleep(SECOND * 10).await;
        assert_eq!(alone.connections.opened(), before);
        alone.node.wake();
        alone.node.run();
        rt::sleep(SECOND * seconds).await;
        assert!(alone.connections.opened() > before);
    }
}

#[tokio::test(start_paused = true)]
async fn voters_that_resume_together_campaign_at_different_times() {
    let (_world, hosts) = World::founded(Options::default(), 7).await;
    let (leads, others) = roles(&hosts).await;
    others.iter().for_each(|host| host.node.quiesce());
    leads.node.stop().await;
    rt::sleep(SECOND).await;
    let opened = || -> usize { others.iter().map(|host| host.connections.opened()).sum() };
    let before = opened();
    others.iter().for_each(|host| host.node.run());
    while opened() == before {
        rt::sleep(LATENCY).await;
    }
    let candidates = (opened() - before) / others.len();
    assert!(candidates < others.len());
}

#[tokio::test(start_paused = true)]
async fn late_answer_to_heartbeat_is_discarded() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (leads, others) = roles(&hosts).await;
    let far = others[0].me;
    rt::sleep(SECOND).await;
    world
        .fabric
        .delay(far.peer, leads.me.peer, Timing::default().election_max);
    let since = rt::now() + MOMENT;
    let status = leads
        .until(|status| status.confirmed > Some(since + SECOND * 2))
        .await;
    assert!(status.last_contact[&far] < since);
    assert!(leads.node.last_answer(&far) > Some(since + SECOND));
}

#[tokio::test(start_paused = true)]
async fn stopped_replication_awaits_no_answer() {
    #[derive(Debug)]
    enum Cause {
        Removal,
        HandOver,
        Stop,
    }
    for cause in [Cause::Removal, Cause::HandOver, Cause::Stop] {
        let (_world, hosts) = World::founded(Options::default(), 3).await;
        let (leads, others) = roles(&hosts).await;
        let mute = others[0];
        mute.node.close_intake();
        leads.write("unanswered").await.unwrap();
        let before = mute.ended_appends.load(Ordering::Relaxed);
        match cause {
            Cause::Removal => change(leads, voters(None, Some(mute.me))).await.unwrap(),
            Cause::HandOver => leads.node.hand_over(others[1].me).await.unwrap(),
            Cause::Stop => leads.node.stop().await,
        }
        rt::sleep(MOMENT).await;
        assert!(
            mute.ended_appends.load(Ordering::Relaxed) > before,
            "{cause:?}"
        );
    }
}

/// The successor needs the vote of the leader, whose lease is valid.
#[tokio::test(start_paused = true)]
async fn hand_over_does_not_wait_for_lease() {
    let (_world, hosts) = World::founded(Options::default(), 2).await;
    let (old, others) = roles(&hosts).await;
    let new = others[0];
    let began = rt::now();
    old.node.hand_over(new.me).await.unwrap();
    assert_eq!(successor(old, new).await, Some(new.me));
    assert!(began.elapsed() < MOMENT, "{:?}", began.elapsed());
    assert!(new.node.campaigned_in() < new.node.term());
}

#[tokio::test(start_paused = true)]
async fn failed_hand_over_elects_another_voter() {
    for _ in 0..5 {
        let (world, hosts) = World::founded(Options::default(), 3).await;
        let (old, others) = roles(&hosts).await;
        world.isolate(others[0], &hosts, true);
        old.node.hand_over(others[0].me).await.unwrap();
        assert_eq!(successor(old, others[1]).await, Some(others[1].me));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_hand_over_without_candidate_elects_leader_again() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (old, others) = roles(&hosts).await;
    world.isolate(others[0], &hosts, true);
    others[1].node.quiesce();
    old.node.hand_over(others[0].me).await.unwrap();
    assert_eq!(successor(old, others[1]).await, Some(old.me));
}

#[tokio::test(start_paused = true)]
async fn running_election_timeout_follows_timing() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (leads, others) = roles(&hosts).await;
    let fast = Timing::default();
    let slow = Timing {
        election_min: fast.election_min * 40,
        election_max: fast.election_max * 40,
        ..fast
    };
    others.iter().for_each(|host| host.node.set_timing(slow));
    world.isolate(leads, &hosts, true);
    assert!(
        rt::timeout(SECOND * 2, successor(leads, others[0]))
            .await
            .is_err()
    );
    others.iter().for_each(|host| host.node.set_timing(fast));
    assert!(
        rt::timeout(SECOND * 3, successor(leads, others[0]))
            .await
            .is_ok()
    );
}

#[tokio::test(start_paused = true)]
async fn restarted_follower_holds_no_lease() {
    let world = World::new(Options::default());
    let storage = Storage::volatile(&Tasks::new(tracing::Span::none()));
    let log = storage.open_group(GroupId::from_name(GROUP)).await.unwrap();
    let vote = Vote {
        term: 1,
        candidate: MemberId::from(9),
        committed: true,
    };
    log.write(vec![Op::Vote(vote)]).await.unwrap();
    let candidate = world.join().await;
    let restarted = world.join_with(Some(storage)).await;
    assert_eq!(hostile::pre_vote(&candidate, restarted.me).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn busy_follower_does_not_publish_each_entry() {
    let (_world, hosts) = World::founded(Options::default(), 3).await;
    let (leads, others) = roles(&hosts).await;
    let began = rt::now();
    let mut published = BTreeSet::new();
    for _ in 0..100 {
        leads.write("x").await.unwrap();
        published.insert(others[0].node.status().borrow().last);
    }
    let most = began.elapsed().as_millis() / 10 + 2;
    assert!(published.len() as u128 <= most, "{published:?}");
}

/// The membership planner must not count on such a member.
#[test]
fn member_with_stuck_disk_acknowledges_no_heartbeat() {
    rt::simulated(1, async |machine| {
        let (world, hosts) = World::founded(Options::default(), 1).await;
        let leads = &hosts[0];
        let tasks = Tasks::new(tracing::Span::none());
        let storage = Storage::open("d".as_ref(), &tasks).await.unwrap();
        let stuck = world.join_with(Some(storage)).await;
        change(leads, Step::AddLearners([stuck.me].into()))
            .await
            .unwrap();
        rt::sleep(SECOND).await;
        let began = rt::now();
        let end = began + SECOND * 5;
        machine
            .disk()
            .set_faults(|faults| faults.stalled_until = Some(end));
        leads.write("x").await.unwrap();
        rt::sleep_until(end - SECOND).await;
        assert!(leads.node.status().borrow().last_contact[&stuck.me] < began + SECOND);
        leads
            .until(|status| status.last_contact[&stuck.me] > end)
            .await;
    });
}

#[tokio::test(start_paused = true)]
async fn state_machine_is_spawned_first_and_stays_outside_the_bundle() {
    let (_world, hosts) = World::founded(Options::default(), 1).await;
    let host = &hosts[0];
    host.write("entry").await.unwrap();
    let bundle = host
        .node
        .bundle()
        .run(Box::pin(async { tokio::task::id() }));
    let bundle = bundle.await.unwrap();
    let machine = lock(&host.machine.state).task.unwrap();
    assert_ne!(machine, bundle);
}

/// A probe reads the vote from the log, so no grant may leave a member whose log still has the earlier vote.
#[test]
fn vote_is_stored_before_it_is_granted() {
    for transfer in [false, true] {
        rt::simulated(1, async |machine| {
            let world = World::new(Options::default());
            let candidate = world.join().await;
            let tasks = Tasks::new(tracing::Span::none());
            let storage = Storage::open("d".as_ref(), &tasks).await.unwrap();
            let voter = world.join_with(Some(storage)).await;
            let end = rt::now() + SECOND;
            machine
                .disk()
                .set_faults(|faults| faults.stalled_until = Some(end));
            let vote = Vote {
                term: 2,
                candidate: candidate.me,
                committed: false,
            };
            let call = Call::Vote {
                vote,
                last: None,
                transfer,
            };
            let halves = candidate.open(voter.me, Purpose::Call).await;
            let mut link = Link::<Call, CallAnswer>::new(halves, HEADER);
            link.tx.send(&call).await.unwrap();
            let answer = link.rx.recv().await.unwrap();
            assert_matches!(answer, Some(CallAnswer::Vote { granted: true, .. }));
            assert!(rt::now() >= end, "the grant has not waited for the log");
            assert_eq!(voter.node.stored_vote(), Some(vote));
        });
    }
}

/// A candidate's vote for itself counts like any other grant.
#[test]
fn own_vote_is_stored_before_it_counts() {
    rt::simulated(1, async |machine| {
        let (world, hosts) = World::founded(Options::default(), 1).await;
        let old = &hosts[0];
        let tasks = Tasks::new(tracing::Span::none());
        let storage = Storage::open("d".as_ref(), &tasks).await.unwrap();
        let new = world.join_with(Some(storage)).await;
        change(old, Step::AddLearners([new.me].into()))
            .await
            .unwrap();
        change(old, voters(Some(new.me), None)).await.unwrap();
        rt::sleep(SECOND).await;
        let before = old.log.vote();
        let end = rt::now() + MOMENT * 2;
        machine
            .disk()
            .set_faults(|faults| faults.stalled_until = Some(end));
        old.node.hand_over(new.me).await.unwrap();
        rt::sleep(MOMENT).await;
        assert_ne!(new.node.stored_vote(), before);
        assert_eq!(old.log.vote(), before, "the candidate has asked too early");
        assert_eq!(successor(old, &new).await, Some(new.me));
    });
}
