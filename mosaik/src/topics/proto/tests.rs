//! Runs workers against dispatchers and the stored share.

use std::{assert_matches, time::Duration};

use bytes::Bytes;
use mosaik_streams::{Key, Outcome, Terms};

use super::{
    dispatcher::{Dispatcher, MAX_JOBS},
    worker_jobs::WorkerJobs,
};
use crate::{
    groups::Ctx,
    topics::state::{
        limits::Capacity,
        log::{Command as _, Log},
        queue_notes::Notes,
        queue_upkeep::{QueueChange, QueueUpkeep},
        share::{Share, StoredJob},
        upkeep::Upkeep,
    },
};

const SHARE: &str = "mail";
const SECOND: Duration = Duration::from_secs(1);
const BURY_AFTER: Duration = Duration::from_secs(10);
const MAX_LETTERS: Capacity = Capacity {
    count: 100,
    bytes: 1 << 20,
};

struct Scene {
    log: Log,
    jobs: Vec<StoredJob>,
    notes: Notes,
    dispatcher: Dispatcher,
    turn_began: Duration,
    now: Duration,
}

impl Scene {
    /// Each character is the key of a job, and `-` stands for no key.
    fn new(keys: &str) -> Self {
        let job = |(offset, key): (u64, char)| StoredJob {
            offset,
            layout: 0,
            key: (key != '-').then(|| Key::of(&key.to_string())),
            payload: Bytes::new(),
        };
        let mut log = Log::default();
        log.shares.insert(SHARE.into(), Share::default());
        log.end.offset = keys.len() as u64;
        let mut scene = Self {
            notes: Notes::read(&log.shares[SHARE], 0).0,
            log,
            jobs: (1..).zip(keys.chars()).map(job).collect(),
            dispatcher: Dispatcher::default(),
            turn_began: Duration::ZERO,
            now: Duration::ZERO,
        };
        scene.change_leader();
        scene
    }

    fn change_leader(&mut self) {
        let share = &self.log.shares[SHARE];
        let (notes, delays) = Notes::read(share, self.now.as_millis() as u64);
        let workers = notes.workers();
        self.dispatcher = Dispatcher::new(
            share,
            &workers,
            &delays,
            Some(BURY_AFTER),
            MAX_LETTERS,
            false,
        );
        self.dispatcher.add(share, &self.jobs);
        self.notes = notes;
        self.turn_began = self.now;
    }

    fn commit(&mut self) {
        self.dispatcher.dispatch();
        while let Some(batch) = self.dispatcher.take_batch() {
            let results = batch.results(
                &self.log.shares[SHARE],
                &mut self.notes,
                self.now.as_millis() as u64,
            );
            assert!(Upkeep::Settle(SHARE.into(), 0, results).apply(&mut self.log, &Ctx::example()));
            self.dispatcher.stored(&self.log.shares[SHARE], &batch);
            self.dispatcher.dispatch();
        }
    }

    fn join(&mut self, id: u64, prefetch: u32) -> WorkerJobs {
        self.join_with(id, prefetch, None)
    }

    fn join_with(&mut self, id: u64, prefetch: u32, concurrency: Option<u32>) -> WorkerJobs {
        let terms = Terms {
            prefetch,
            ..Terms::DEFAULT
        };
        let mut worker = WorkerJobs::new(id, terms, Duration::ZERO, concurrency);
        assert!(worker.take(self.now).is_none());
        assert!(self.exchange(&mut worker, true));
        worker
    }

    /// Commits only if the report waits. Returns whether the worker is registered.
    fn exchange(&mut self, worker: &mut WorkerJobs, is_greeting: bool) -> bool {
        let mut report = worker.report(is_greeting, self.now);
        report.confine(self.log.end.offset);
        let stamp = report.stamp;
        if self
            .dispatcher
            .receive(&self.log.shares[SHARE], report, worker.per_key())
            > 0
        {
            self.commit();
        }
        self.dispatcher.dispatch();
        let unsent = self.dispatcher.unsent(worker.id).into_iter();
        let loaded = unsent.map(|offset| self.jobs[offset as usize - 1].clone());
        let answer = self.dispatcher.answer(worker.id, stamp, loaded.collect());
        answer
            .map(|answer| worker.receive(answer, self.now))
            .is_some()
    }

    /// Lets time pass, in which only this worker reports.
    fn pass(&mut self, seconds: u32, worker: &mut WorkerJobs) {
        for _ in 0..seconds {
            self.tick();
            assert!(self.exchange(worker, false));
        }
    }

    fn tick(&mut self) {
        self.now += SECOND;
        self.dispatcher.set_time(self.now - self.turn_began);
        self.dispatcher.tick(&self.log.shares[SHARE]);
        self.commit();
    }

    /// Lets the leases of all workers end, and then starts a new worker.
    fn replace_workers(&mut self, id: u64) -> WorkerJobs {
        for _ in 0..9 {
            self.tick();
        }
        let mut worker = self.join(id, 8);
        self.pass(1, &mut worker);
        worker
    }

    fn upkeep(&mut self, change: QueueChange) {
        let name = SHARE.into();
        QueueUpkeep {
            name,
            id: 0,
            change,
        }
        .apply(&mut self.log, &Ctx::example());
    }

    /// Starts all jobs that a worker can get now, and returns their offsets.
    fn start(&mut self, worker: &mut WorkerJobs) -> Vec<u64> {
        // The first answer may bring jobs without a lease.
        for _ in 0..2 {
            assert!(self.exchange(worker, false));
        }
        std::iter::from_fn(|| Some(worker.take(self.now)?.1.offset)).collect()
    }
}

#[test]
fn new_leader_waits_for_each_registered_worker() {
    let mut scene = Scene::new("aa-");
    let mut first = scene.join(1, 1);
    assert_eq!(scene.start(&mut first), [1]);
    scene.change_leader();
    let mut second = scene.join(2, 8);
    assert!(scene.start(&mut second).is_empty());
    assert!(scene.exchange(&mut first, true));
    assert_eq!(scene.start(&mut second), [3]);
    assert!(first.renew(1, scene.now));
}

#[test]
fn lease_ends_before_its_job_moves() {
    for changes_leader in [false, true] {
        let mut scene = Scene::new("a");
        let mut silent = scene.join(1, 1);
        assert_eq!(scene.start(&mut silent), [1]);
        if changes_leader {
            scene.change_leader();
        }
        let mut other = scene.join(2, 1);
        scene.pass(7, &mut other);
        assert!(silent.renew(1, scene.now));
        scene.pass(1, &mut other);
        assert!(!silent.renew(1, scene.now));
        assert!(scene.start(&mut other).is_empty());
        scene.pass(1, &mut other);
        assert_eq!(scene.start(&mut other), [1]);
        scene.change_leader();
        assert!(!scene.exchange(&mut silent, true));
    }
}

#[test]
fn results_reach_the_next_leader_and_count_once() {
    for is_stored in [false, true] {
        let mut scene = Scene::new("---");
        let mut worker = scene.join(1, 8);
        assert_eq!(scene.start(&mut worker), [1, 2, 3]);
        worker.acknowledge(1, 1, scene.now);
        worker.end(2, Outcome::Dropped);
        worker.acknowledge(3, 3, scene.now);
        assert!(scene.exchange(&mut worker, false));
        if is_stored {
            scene.commit();
        }
        scene.change_leader();
        assert!(scene.exchange(&mut worker, true));
        assert_eq!(scene.start(&mut worker), [2]);
        assert_eq!(scene.log.shares[SHARE].failures[&2], 1);
        assert_eq!(scene.log.shares[SHARE].open(3), 1);
    }
}

#[test]
fn key_moves_only_after_its_results_are_stored() {
    let mut scene = Scene::new("aa-");
    let mut first = scene.join(1, 3);
    assert_eq!(scene.start(&mut first), [1, 2, 3]);
    let mut second = scene.join(2, 8);
    first.acknowledge(1, 1, scene.now);
    first.end(2, Outcome::Unseen);
    first.drain();
    assert!(scene.exchange(&mut first, false));
    assert!(scene.start(&mut second).is_empty());
    scene.commit();
    assert_eq!(scene.start(&mut second), [2]);
}

#[test]
fn delays_outlast_leaders_and_reuse_their_slot() {
    let mut scene = Scene::new("aa");
    let mut worker = scene.join(1, 1);
    for number in 1..=3 {
        assert_eq!(scene.start(&mut worker), [1]);
        worker.end(number, Outcome::RetryAfter(20 * SECOND));
        scene.pass(10, &mut worker);
        scene.change_leader();
        assert!(scene.exchange(&mut worker, true));
        scene.pass(10, &mut worker);
        assert!(scene.start(&mut worker).is_empty());
        scene.pass(3, &mut worker);
        // One job, one worker of two words, and one due time of three.
        assert_eq!(scene.log.shares[SHARE].failures.len(), 6);
    }
}

#[test]
fn blocked_jobs_hide_others_only_beyond_the_limit() {
    let mut scene = Scene::new(&("a".repeat(MAX_JOBS - 1) + "bc"));
    scene.join(1, 1);
    let mut second = scene.join(2, 1);
    assert_eq!(scene.start(&mut second), [MAX_JOBS as u64]);
    assert!(!scene.dispatcher.report().is_full);
    let mut third = scene.join(3, 1);
    assert!(scene.start(&mut third).is_empty());
    assert!(scene.dispatcher.report().is_full);
}

#[test]
fn busy_key_lets_other_keys_pass() {
    let mut scene = Scene::new(&("a".repeat(100) + "bc"));
    let mut worker = scene.join(1, 32);
    let started = scene.start(&mut worker);
    assert_eq!(started.len(), 32);
    assert_eq!(started[15..19], [16, 101, 102, 17]);
}

#[test]
fn unreadable_job_blocks_only_its_key() {
    let mut scene = Scene::new("aab");
    let mut old = scene.join(1, 1);
    assert_eq!(scene.start(&mut old), [1]);
    old.end(1, Outcome::Unreadable);
    assert_eq!(scene.start(&mut old), [3]);
    old.acknowledge(2, 3, scene.now);
    scene.pass(2, &mut old);
    assert_eq!(scene.dispatcher.unreadable(), [1]);
    let mut new = scene.join(2, 8);
    assert_eq!(scene.start(&mut new), [1, 2]);
    assert!(!scene.log.shares[SHARE].failures.contains_key(&1));
}

#[test]
fn third_holder_runs_a_suspect_alone() {
    let mut scene = Scene::new("--");
    let mut worker = scene.join(1, 8);
    for id in 2..=3 {
        assert_eq!(scene.start(&mut worker), [1, 2]);
        worker = scene.join(id, 8);
        scene.pass(9, &mut worker);
    }
    assert_eq!(scene.start(&mut worker), [1]);
    assert_eq!(scene.log.shares[SHARE].failures[&1], 1);
    worker.drain();
    worker.give_up();
    assert!(!scene.exchange(&mut worker, false));
    assert_eq!(scene.log.shares[SHARE].failures[&1], 0);
}

#[test]
fn late_acknowledgement_prevents_the_next_try() {
    let mut scene = Scene::new("a");
    let mut worker = scene.join(1, 1);
    assert_eq!(scene.start(&mut worker), [1]);
    worker.end(1, Outcome::TimedOut);
    scene.pass(2, &mut worker);
    worker.acknowledge(1, 1, scene.now);
    scene.pass(2, &mut worker);
    assert!(scene.start(&mut worker).is_empty());
    assert!(scene.log.shares[SHARE].is_finished(1));
}

#[test]
fn new_workers_do_not_put_off_a_burial() {
    let mut scene = Scene::new("a");
    for id in 1..=3 {
        let mut worker = scene.join(id, 1);
        assert_eq!(scene.start(&mut worker), [1]);
        worker.end(1, Outcome::Unreadable);
        scene.pass(6, &mut worker);
        assert_eq!(scene.dispatcher.is_waiting(1), id < 3);
        worker.drain();
        assert!(!scene.exchange(&mut worker, false));
    }
}

#[test]
fn try_beyond_the_end_finishes_no_later_job() {
    let mut worker = Scene::new("-").join(1, 1);
    assert!(worker.take(Duration::ZERO).is_some());

    // The disk is from a time before that job.
    let mut scene = Scene::new("");
    scene.join(1, 1);
    scene.change_leader();
    worker.drain();
    assert!(scene.exchange(&mut worker, true));
    scene.log.end.offset = 1;
    worker.acknowledge(1, 1, scene.now);
    assert!(scene.exchange(&mut worker, false));
    assert!(!scene.exchange(&mut worker, false));
    assert!(scene.log.shares[SHARE].is_open(1));
}

#[test]
fn drain_after_a_lost_lease_confirms_only_stored_acks() {
    for (keys, is_stored) in [("-", true), ("a", false)] {
        let mut scene = Scene::new(keys);
        let mut worker = scene.join(1, 1);
        assert_eq!(scene.start(&mut worker), [1]);
        for _ in 0..9 {
            scene.tick();
        }
        worker.acknowledge(1, 1, scene.now);
        worker.drain();
        assert!(!scene.exchange(&mut worker, false));
        assert!(!worker.has_stored_all_acks());

        worker.restart(2, true);
        scene.exchange(&mut worker, true);
        assert_eq!(scene.log.shares[SHARE].is_finished(1), is_stored);
        assert_eq!(worker.has_stored_all_acks(), is_stored);
    }
}

#[test]
fn postponed_jobs_fit_into_their_memory() {
    const JOBS: usize = 1_000;
    // Payloads take up to 4 of a queue's 32 MiB.
    const BUDGET: usize = (28 << 20) / MAX_JOBS * JOBS;
    let mut scene = Scene::new(&String::from_iter(('a'..).take(JOBS)));
    let mut worker = scene.join(1, u32::MAX);
    assert_eq!(scene.start(&mut worker).len(), JOBS);
    for number in 1..=JOBS as u64 {
        worker.end(number, Outcome::RetryAfter(3600 * SECOND));
    }
    scene.pass(2, &mut worker);
    for _ in 0..2 {
        let words = scene.log.shares[SHARE].failures.len() * (size_of::<u64>() + size_of::<u32>());
        let slots = JOBS * size_of::<(u64, usize)>();
        // Trees and heaps that only grow are about half full, or more.
        let bytes = 2 * (scene.dispatcher.entry_bytes() + words + slots);
        assert!((BUDGET / 2..=BUDGET).contains(&bytes), "{bytes}");
        scene.change_leader();
    }
}

#[test]
fn each_death_halves_the_suspects() {
    let mut scene = Scene::new(&"-".repeat(8));
    let mut worker = scene.join(1, 8);
    for (id, jobs) in (2..).zip([8, 8, 4, 2, 1]) {
        assert_eq!(scene.start(&mut worker), Vec::from_iter(1..=jobs));
        // Only the trial stores a failure, in advance.
        assert_eq!(scene.log.shares[SHARE].failures.contains_key(&1), jobs == 1);
        worker = scene.replace_workers(id);
    }
}

#[test]
fn death_in_company_blames_no_suspect() {
    let mut scene = Scene::new("-");
    let mut worker = scene.join(1, 8);
    for id in 2..=3 {
        assert_eq!(scene.start(&mut worker), [1]);
        worker = scene.replace_workers(id);
    }
    assert_eq!(scene.start(&mut worker), [1]);

    // The trial takes long, so a further job joins it.
    scene.jobs = Scene::new("--").jobs;
    scene.log.end.offset = 2;
    scene.dispatcher.add(&scene.log.shares[SHARE], &scene.jobs);
    scene.pass(6, &mut worker);
    assert_eq!(scene.start(&mut worker), [2]);
    for (id, failures) in [(4, 0), (5, 1)] {
        worker = scene.replace_workers(id);
        assert_eq!(scene.start(&mut worker), [1]);
        let facts = scene
            .dispatcher
            .describe(&scene.log.shares[SHARE], 1, 1, None, 1);
        assert_eq!(facts[0].failures, failures);
        scene.pass(20, &mut worker);
        assert!(scene.start(&mut worker).is_empty());
    }
}

#[test]
fn handlers_start_one_job_of_each_key() {
    let mut scene = Scene::new("aab-");
    let mut worker = scene.join_with(1, 8, Some(4));
    assert_eq!(scene.start(&mut worker), [1, 3, 4]);
    worker.acknowledge(1, 1, scene.now);
    assert_eq!(scene.start(&mut worker), [2]);
}

#[test]
fn snooze_outlasts_leaders_and_uses_no_try() {
    for is_stored in [false, true] {
        let mut scene = Scene::new("aa");
        let mut worker = scene.join(1, 8);
        assert_eq!(scene.start(&mut worker), [1, 2]);
        worker.end(1, Outcome::Snoozed(20 * SECOND));
        worker.end(2, Outcome::Unseen);
        if is_stored {
            scene.pass(3, &mut worker);
        }
        scene.change_leader();
        assert!(scene.exchange(&mut worker, true));
        scene.pass(17, &mut worker);
        assert!(scene.start(&mut worker).is_empty());
        scene.pass(4, &mut worker);
        assert_eq!(scene.start(&mut worker), [1, 2]);
        assert_eq!(scene.log.shares[SHARE].failures[&1], 0);
    }
}

#[test]
fn run_now_clears_the_stored_delay() {
    let mut scene = Scene::new("a");
    let mut worker = scene.join(1, 1);
    assert_eq!(scene.start(&mut worker), [1]);
    assert!(
        scene
            .dispatcher
            .run_now(&scene.log.shares[SHARE], &[1])
            .is_err()
    );
    worker.end(1, Outcome::RetryAfter(3600 * SECOND));
    scene.pass(3, &mut worker);
    assert_eq!(
        scene.dispatcher.run_now(&scene.log.shares[SHARE], &[1]),
        Ok(1)
    );
    scene.commit();
    scene.change_leader();
    assert!(scene.exchange(&mut worker, true));
    assert_eq!(scene.start(&mut worker), [1]);
}

#[test]
fn copies_skip_finished_jobs_and_keep_the_order() {
    let mut scene = Scene::new("a-aa");
    let mut worker = scene.join(1, 2);
    assert_eq!(scene.start(&mut worker), [1, 2]);
    worker.acknowledge(2, 2, scene.now);
    worker.drain();
    worker.give_up();
    assert!(scene.exchange(&mut worker, false));
    assert!(!scene.exchange(&mut worker, false));

    // Job 4 must not be copied before job 3.
    let copies = [0, 1, 3].map(|index| scene.jobs[index].clone());
    scene.upkeep(QueueChange::Copy(copies.into()));
    let share = &scene.log.shares[SHARE];
    assert_eq!(Vec::from_iter(share.queued.iter().copied()), [1]);
    assert_eq!(share.finished_from(0), 2);
    assert_eq!(Vec::from_iter(share.open_jobs(1, 4)), [1, 3, 4]);
    scene.change_leader();
    let mut worker = scene.join(2, 8);
    assert_eq!(scene.start(&mut worker), [1, 3, 4]);
}

#[test]
fn compaction_keeps_only_pending_delays() {
    const YEARS: Duration = Duration::from_secs(100 * 365 * 86_400);
    let mut scene = Scene::new(&"-".repeat(100));
    let mut worker = scene.join(1, 100);
    assert_eq!(scene.start(&mut worker).len(), 100);
    for number in 1..100 {
        worker.end(number, Outcome::Snoozed(SECOND));
    }
    worker.end(100, Outcome::Snoozed(YEARS));
    scene.pass(4, &mut worker);
    for (number, offset) in (101..).zip(scene.start(&mut worker)) {
        worker.acknowledge(number, offset, scene.now);
    }
    scene.pass(2, &mut worker);
    scene.upkeep(QueueChange::CompactDues);

    // One job, one worker of two words, and one due time of three.
    let share = &scene.log.shares[SHARE];
    assert_eq!(share.failures.len(), 6);
    let (notes, delays) = Notes::read(share, 0);
    assert_eq!(notes.workers(), [1]);
    assert_matches!(delays[..], [(100, delay)] if delay >= YEARS);
}

#[test]
fn unread_copy_is_not_overtaken() {
    let mut scene = Scene::new("");
    let mut worker = scene.join(1, 8);
    scene.jobs = Scene::new("aa").jobs;
    scene.log.end.offset = 2;
    scene.upkeep(QueueChange::Copy(scene.jobs[..1].into()));
    scene
        .dispatcher
        .add(&scene.log.shares[SHARE], &scene.jobs[1..]);
    assert_eq!(scene.start(&mut worker), [1, 2]);
}
