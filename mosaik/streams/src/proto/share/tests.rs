//! Tests of a share, with a clock and members that the tests drive.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use bytes::Bytes;

use super::{AbandonReason, Profile, Share};
use crate::proto::{
    key::Key,
    receipt::{Outcome, Pause, RETRY_DELAY, Receipt, Terms},
    record::{Control, JobHeader, Piece},
};

const TERMS: Terms = Terms {
    prefetch: 4,
    timeout: Duration::from_secs(30),
    tries: 5,
};

/// The length of the lease that a delivery grants.
const LEASE: Duration = Duration::from_secs(3);

fn dropped(seq: u64) -> Receipt {
    Receipt::Unfinished(seq, Outcome::Dropped)
}

fn profile(member: u8) -> Profile {
    Profile {
        id: u64::from(member),
        terms: TERMS,
        retry_delay: RETRY_DELAY,
    }
}

/// A share with its clock.
struct Bench {
    share: Share<u8>,
    now: Duration,
}

impl Bench {
    fn new(members: Range<u8>, jobs: Range<u64>, key: impl Fn(u64) -> Option<Key>) -> Self {
        let mut bench = Self {
            share: Share::new(),
            now: Duration::ZERO,
        };
        members.for_each(|member| bench.join(member));
        jobs.for_each(|seq| bench.share.push(seq, key(seq), Bytes::new()));
        bench
    }

    fn join(&mut self, member: u8) {
        self.share.join(member, profile(member), self.now);
        self.send(member, Receipt::Ready);
    }

    /// Disconnects a member, and waits for the end of its lease.
    fn kill(&mut self, member: u8) {
        self.share.leave(member, self.now);
        self.now += LEASE;
        self.share.dispatch(self.now, drop);
    }

    fn send(&mut self, member: u8, receipt: Receipt) {
        self.share.receive(member, receipt, self.now);
    }

    /// Takes the new jobs of a member, which starts a suspect at once.
    fn headers(&mut self, member: u8) -> Vec<JobHeader> {
        self.share.dispatch(self.now, drop);
        let pieces = self.share.take(member, u64::MAX).into_iter();
        let headers = pieces.filter_map(|piece| match piece {
            Piece::Control(Control::Job(header)) => Some(header),
            _ => None,
        });
        let headers: Vec<_> = headers.collect();
        for suspect in headers.iter().filter(|job| job.is_suspect) {
            self.send(member, Receipt::Starting(suspect.seq));
        }
        headers
    }

    fn jobs(&mut self, member: u8) -> Vec<u64> {
        self.headers(member).iter().map(|job| job.seq).collect()
    }

    /// Advances the clock to the share's deadline, if it has one.
    fn wait(&mut self) {
        self.share.dispatch(self.now, drop);
        self.now = self.share.deadline(self.now).unwrap_or(self.now);
    }

    fn reasons(&mut self) -> Vec<AbandonReason> {
        self.share.dispatch(self.now, drop);
        let abandoned = self.share.take_abandoned().into_iter();
        abandoned.map(|job| job.reason).collect()
    }

    fn is_open(&self) -> bool {
        self.share.open_before(u64::MAX).next().is_some()
    }
}

fn own_key(seq: u64) -> Option<Key> {
    Some(Key::of(&seq.to_string()))
}

#[test]
fn only_job_that_kills_members_is_abandoned() {
    for key in [None, Some(Key::EMPTY)] {
        let mut bench = Bench::new(0..1, 0..10, |_| key);
        let mut member = 0;
        let mut done = Vec::new();
        while bench.is_open() {
            bench.wait();
            for job in bench.headers(member) {
                if job.seq == 1 && !job.is_abandoned {
                    bench.kill(member);
                    member += 1;
                    bench.join(member);
                    break;
                }
                assert_eq!(job.failures, if job.seq == 1 { 5 } else { 0 });
                done.extend((!job.is_abandoned).then_some(job.seq));
                bench.send(member, Receipt::Done(job.seq));
            }
        }
        assert!(key.is_none() || done.is_sorted());
        assert_eq!((done.len(), member), (9, 8));
        assert_eq!(bench.reasons(), [AbandonReason::WorkerDied]);
    }
}

#[test]
fn one_death_slows_no_member() {
    let mut bench = Bench::new(0..1, 0..4, |_| None);
    assert_eq!(bench.jobs(0).len(), 4);
    bench.kill(0);
    bench.join(1);
    assert_eq!(bench.jobs(1), [0, 1, 2, 3]);
}

#[test]
fn deaths_halve_the_suspects_beside_fresh_jobs() {
    for key in [own_key, |_| None] {
        let mut bench = Bench::new(0..1, 0..8, key);
        for member in 0..2 {
            assert_eq!(bench.jobs(member), [0, 1, 2, 3]);
            bench.kill(member);
            bench.join(member + 1);
        }
        assert_eq!(bench.jobs(2), [0, 1, 4, 5]);
        bench.send(2, Receipt::Done(0));
        assert_eq!(bench.jobs(2), [2]);
        bench.kill(2);
        bench.join(3);
        assert_eq!(bench.jobs(3), [1]);
    }
}

#[test]
fn default_tries_outlast_half_a_minute() {
    let mut bench = Bench::new(0..1, 0..1, |_| None);
    let mut times = Vec::new();
    while bench.is_open() {
        for seq in bench.jobs(0) {
            times.push(bench.now.as_millis());
            bench.send(0, dropped(seq));
        }
        bench.wait();
    }
    assert_eq!(times, [0, 500, 2500, 10_500, 42_500]);
    assert_eq!(profile(0).all_delays().as_millis(), 42_500);
    assert_eq!(bench.reasons(), [AbandonReason::Failed]);
}

#[test]
fn silent_member_gets_no_job_until_ready() {
    let mut bench = Bench::new(0..1, 0..2, |_| None);
    assert_eq!(bench.jobs(0), [0, 1]);
    assert_eq!(bench.share.expire(TERMS.timeout / 2), 0);
    assert_eq!(bench.share.expire(TERMS.timeout * 2), 1);
    bench.send(0, Receipt::DoneLate(0));
    bench.send(0, Receipt::Revoked);
    assert!(bench.jobs(0).is_empty());
    bench.send(0, Receipt::Ready);
    assert_eq!(bench.jobs(0), [1]);
}

#[test]
fn key_follows_its_failed_job_in_order() {
    let mut bench = Bench::new(0..2, 0..6, |_| Some(Key::EMPTY));
    let owner = u8::from(bench.jobs(0).is_empty());
    bench.jobs(1);
    bench.send(owner, dropped(0));
    bench.now += RETRY_DELAY;
    for seq in 1..4 {
        assert!(bench.jobs(0).is_empty() && bench.jobs(1).is_empty());
        bench.send(owner, Receipt::Unfinished(seq, Outcome::Unseen));
    }
    assert_eq!(bench.jobs(1 - owner), [0, 1, 2, 3]);
    (0..4).for_each(|seq| bench.send(1 - owner, Receipt::Done(seq)));
    assert_eq!(bench.jobs(1 - owner), [4, 5]);
    bench.share.push(6, Some(Key::EMPTY), Bytes::new());
    assert!(bench.jobs(owner).is_empty());
    (4..6).for_each(|seq| bench.send(1 - owner, Receipt::Done(seq)));
    assert_eq!(bench.jobs(owner), [6]);
}

#[test]
fn keys_spread_evenly_and_only_move_to_a_new_member() {
    let owned = |members: u8| {
        let mut bench = Bench::new(0..members, 0..3000, own_key);
        let mut owned = vec![BTreeSet::new(); members.into()];
        while bench.is_open() {
            for member in 0..members {
                for seq in bench.jobs(member) {
                    owned[usize::from(member)].insert(seq);
                    bench.send(member, Receipt::Done(seq));
                }
            }
        }
        assert!(bench.share.lanes.is_empty());
        owned
    };
    let two = owned(2);
    let three = owned(3);
    assert!(three.iter().all(|keys| (900..1100).contains(&keys.len())));
    assert!(two.iter().zip(&three).all(|(old, new)| new.is_subset(old)));
}

#[test]
fn sick_member_gets_few_jobs_until_it_recovers() {
    for key in [own_key, |_| None] {
        let mut bench = Bench::new(0..2, 0..2000, key);
        let mut counts = [0, 0];
        while bench.is_open() {
            let is_repaired = bench.now > Duration::from_secs(2);
            for seq in bench.jobs(0) {
                counts[usize::from(is_repaired)] += 1;
                match is_repaired {
                    true => bench.send(0, Receipt::Done(seq)),
                    false => bench.send(0, dropped(seq)),
                }
            }
            for job in bench.headers(1) {
                assert!(job.failures <= 1);
                bench.send(1, Receipt::Done(job.seq));
            }
            bench.now += Duration::from_millis(10);
        }
        assert!(counts[0] < 10 && counts[1] > 200, "{counts:?}");
    }
}

#[test]
fn repaired_member_recovers_beside_long_jobs() {
    for is_paused in [false, true] {
        let mut bench = Bench::new(0..1, 0..4, |_| None);
        assert_eq!(bench.jobs(0).len(), 4);
        if is_paused {
            bench.send(0, Receipt::Paused(Pause::Busy));
        }
        bench.join(1);
        (4..8).for_each(|seq| bench.share.push(seq, None, Bytes::new()));
        for seq in bench.jobs(1) {
            bench.send(1, dropped(seq));
        }
        bench.now += Duration::from_secs(2);
        assert!(bench.jobs(1).is_empty());
        assert_eq!(bench.share.member_counts(), (2, 1));
        bench.wait();
        for seq in 4..8 {
            assert_eq!(bench.jobs(1), [seq]);
            bench.send(1, Receipt::Done(seq));
        }
        bench.wait();
        assert_eq!(bench.share.member_counts(), (2, 0));
    }
}

#[test]
fn suspect_that_snoozes_gets_no_further_trial() {
    let mut bench = Bench::new(0..1, 0..1, |_| None);
    for member in 0..2 {
        assert_eq!(bench.jobs(member), [0]);
        bench.kill(member);
        bench.join(member + 1);
    }
    assert_eq!(bench.jobs(2), [0]);
    bench.send(2, Receipt::Unfinished(0, Outcome::Snoozed(Duration::ZERO)));
    bench.share.push(1, None, Bytes::new());
    assert_eq!(bench.jobs(2), [0, 1]);
}

#[test]
fn unreadable_job_spends_no_try_and_waits_for_a_reader() {
    for has_reader in [true, false] {
        let mut bench = Bench::new(0..1, 0..1, |_| None);
        bench.jobs(0);
        bench.send(0, Receipt::Unfinished(0, Outcome::Unreadable));
        assert!(bench.jobs(0).is_empty() && bench.reasons().is_empty());
        bench.wait();
        assert_eq!(bench.now, profile(0).all_delays());
        if has_reader {
            bench.join(1);
            assert_eq!(bench.headers(1)[0].failures, 0);
        } else {
            assert_eq!(bench.reasons(), [AbandonReason::Unreadable]);
            assert_eq!(bench.share.size(), (0, 0));
        }
    }
}

#[test]
fn busy_member_gives_up_its_other_keys() {
    let mut bench = Bench::new(0..1, 0..4, own_key);
    assert_eq!(bench.jobs(0).len(), 4);
    bench.join(1);
    bench.send(0, Receipt::Paused(Pause::Busy));
    (1..4).for_each(|seq| bench.send(0, Receipt::Unfinished(seq, Outcome::Unseen)));
    bench.share.push(4, own_key(0), Bytes::new());
    assert_eq!(bench.jobs(1), [1, 2, 3]);
}

#[test]
fn failed_job_does_not_wait_long_for_a_busy_member() {
    let mut bench = Bench::new(0..1, 0..1, |_| None);
    bench.jobs(0);
    bench.join(1);
    bench.send(1, Receipt::Paused(Pause::Busy));
    bench.send(0, dropped(0));
    bench.wait();
    assert!(bench.jobs(0).is_empty());
    bench.wait();
    assert_eq!((bench.jobs(0), bench.now.as_millis()), (vec![0], 5500));
}

#[test]
fn holder_of_a_suspect_gives_up_its_other_keys() {
    let mut bench = Bench::new(0..0, 0..1, own_key);
    for member in 0..3 {
        bench.kill(member.max(1) - 1);
        bench.join(member);
        assert_eq!(bench.jobs(member), [0]);
    }
    bench.join(3);
    (1..5).for_each(|seq| bench.share.push(seq, own_key(seq), Bytes::new()));
    assert_eq!(bench.jobs(3), [1, 2, 3, 4]);
}

/// A share whose only member holds two jobs of one key.
fn holding() -> Bench {
    let mut bench = Bench::new(0..1, 0..2, |_| Some(Key::EMPTY));
    assert_eq!(bench.jobs(0), [0, 1]);
    bench
}

#[test]
fn lost_member_keeps_its_jobs_for_its_lease() {
    for (receipt, secs) in [(Receipt::Ready, LEASE.as_secs()), (Receipt::Leaving, 0)] {
        let mut bench = holding();
        bench.send(0, receipt);
        bench.share.leave(0, bench.now);
        bench.join(1);
        assert_eq!(bench.share.member_counts(), (1, 0));
        bench.wait();
        assert_eq!((bench.jobs(1), bench.now.as_secs()), (vec![0, 1], secs));
    }
}

#[test]
fn revoked_member_gets_no_job_before_it_knows() {
    let mut bench = holding();
    assert_eq!(bench.share.expire(TERMS.timeout * 2), 1);
    bench.send(0, Receipt::Ready);
    assert!(bench.jobs(0).is_empty());
    bench.send(0, Receipt::Revoked);
    bench.send(0, Receipt::Ready);
    assert_eq!(bench.jobs(0), [0, 1]);
    bench.send(0, Receipt::DoneLate(0));
    assert_eq!(bench.share.held_by(0), Some(2));
}

#[test]
fn recovered_key_keeps_its_room_in_the_reserve() {
    let mut bench = Bench::new(0..1, 0..1, |_| Some(Key::EMPTY));
    bench.jobs(0);
    bench.send(0, dropped(0));
    (1..10).for_each(|seq| bench.share.push(seq, Some(Key::EMPTY), Bytes::new()));
    assert_eq!(
        [0, 1024, 4096].map(|reserve| bench.share.size_beside(reserve).0),
        [10, 6, 1]
    );
    assert_eq!(bench.share.reserve.failing(TERMS.timeout, 0).blocked, 9);
    bench.wait();
    bench.jobs(0);
    bench.send(0, Receipt::Done(0));
    assert_eq!(bench.share.reserve.failing(TERMS.timeout, 0).keys, 0);
    bench.share.push(10, Some(Key::EMPTY), Bytes::new());
    assert_eq!(bench.share.size_beside(4096).0, 2);
    while bench.share.abandon_oldest(&AbandonReason::Removed) {}
    assert_eq!(bench.share.reserve.cost(), 0);
}
