//! Connects a producer's shares to the clock, to the members' channels and to the dead letters.
//!
//! A share copies its jobs, so one open job keeps no other message in memory. The topic's `capacity` and
//! `capacity_bytes` limit the open jobs of each share, beside the jobs in its `reserve_bytes`.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mosaik_base::{
    compact::VecMap,
    metrics,
    rt::{self, Instant},
};
use mosaik_net::declare::Lag;
use tokio::sync::Notify;
use tracing::warn;

use super::letters::Letters;
use crate::{
    error::RemoveShareError,
    info::ShareInfo,
    proto::{
        key::Key,
        receipt::Receipt,
        record::Piece,
        ring::CursorId,
        share::{AbandonReason, Profile, Share},
    },
    topic::Topic,
};

/// Maximum number of shares of one producer.
const MAX_SHARES: usize = 64;
/// A share is swept each second. After this time without a sweep, the process must have been paused.
const PAUSED_AFTER: Duration = Duration::from_secs(3);
/// With `lag = block`, writers wait this long for the workers of a full share to return.
const WORKER_PATIENCE: Duration = Duration::from_secs(600);

/// The state of a closed producer's shares. The node's next producer of the topic takes this state.
#[derive(Debug, Default)]
pub(crate) struct Inheritance {
    /// The names of the shares, in order.
    pub(crate) names: Vec<String>,
    unreported: Arc<AtomicU64>,
}

impl Inheritance {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.unreported.load(Ordering::Relaxed) == 0
    }

    /// Whether all abandoned jobs are reported, and no closed producer is left that could abandon more.
    pub(super) fn owes_no_report(&self) -> bool {
        Arc::strong_count(&self.unreported) == 1 && self.unreported.load(Ordering::Relaxed) == 0
    }

    #[cfg(test)]
    pub(super) fn of(share: &str, unreported: u64) -> Self {
        Self {
            names: vec![share.into()],
            unreported: Arc::new(unreported.into()),
        }
    }
}

/// The shares of one producer. A member is identified by the id of its channel.
#[derive(Debug)]
pub(crate) struct Shares {
    topic: Arc<Topic>,
    /// The origin of the shares' clock.
    began: Instant,
    shares: VecMap<String, Attached>,
    wakers: VecMap<CursorId, Arc<Notify>>,
    /// The number of jobs that all shares have abandoned.
    pub(crate) abandoned: u64,
    /// The abandoned jobs that no `flush` has reported. Successive producers of a topic share this count.
    unreported: Arc<AtomicU64>,
    pub(crate) letters: Letters,
}

#[derive(Debug)]
struct Attached {
    share: Share<CursorId>,
    /// The sequence number of the share's first message.
    first: u64,
    /// When the share was last seen with an active member.
    last_active: Instant,
    /// When the process was last seen to run.
    last_awake: Instant,
    /// Whether the share has lacked active members for the topic's `stall`, so that `flush` no longer waits for it.
    has_lapsed: bool,
    /// When the share first kept a writer waiting since it lost its active members.
    blocks_since: Option<Instant>,
    abandoned: u64,
    /// The number of jobs that were abandoned through no fault of a worker.
    unserved: u64,
    /// The number of abandoned jobs since the last warning, and the last reason.
    unlogged: Option<(u64, AbandonReason)>,
}

impl Attached {
    /// The report of an abandoned job keeps a share busy only while a member can take that report.
    fn has_work(&self) -> bool {
        match self.share.member_counts().0 {
            0 => self.share.open_before(u64::MAX).next().is_some(),
            _ => self.share.size().0 > 0,
        }
    }

    fn is_full(&self, topic: &Topic) -> bool {
        let (jobs, bytes) = self.share.size_beside(topic.options.reserve_bytes);
        jobs > 0 && (jobs >= topic.options.capacity || bytes >= topic.options.capacity_bytes)
    }

    /// Whether writers must wait for the share. Unless the topic has `lag = block`, a lapsed share makes room instead.
    fn blocks_writers(&self, topic: &Topic) -> bool {
        (!self.has_lapsed || topic.options.lag == Lag::Block) && self.is_full(topic)
    }

    /// Notices a pause of this process, which is no fault of the workers. `now` is on the shares' clock.
    fn notice_pause(&mut self, now: Duration) {
        if std::mem::replace(&mut self.last_awake, rt::now()).elapsed() >= PAUSED_AFTER {
            self.share.resume(now);
        }
    }

    fn is_unused(&self) -> bool {
        self.share.member_counts().0 == 0 && !self.has_work()
    }

    fn log_abandoned(&mut self, topic: &str, share: &str) {
        if let Some((jobs, reason)) = self.unlogged.take() {
            warn!(topic, share, jobs, %reason, "a share has abandoned jobs");
        }
    }
}

impl Shares {
    pub(crate) fn new(topic: Arc<Topic>) -> Self {
        Self {
            letters: Letters::new(&topic.options),
            topic,
            began: rt::now(),
            shares: VecMap::new(),
            wakers: VecMap::new(),
            unreported: Arc::default(),
            abandoned: 0,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    /// Whether writers must wait for a share.
    pub(super) fn is_full(&self) -> bool {
        let mut shares = self.shares.values();
        shares.any(|one| one.blocks_writers(&self.topic))
    }

    /// Records that a writer has found no room. Returns the name of a share whose workers it has awaited for too long.
    pub(super) fn note_blocked(&mut self) -> Option<String> {
        let topic = &self.topic;
        for (share, one) in &mut self.shares {
            if !one.blocks_writers(topic) || one.share.has_active_members() {
                continue;
            }
            let since = one.blocks_since.get_or_insert_with(|| {
                warn!(topic = topic.name, share, "the producer waits for a worker");
                rt::now()
            });
            if one.has_lapsed && since.elapsed() >= WORKER_PATIENCE {
                return Some(share.clone());
            }
        }
        None
    }

    /// Whether any share has open jobs.
    pub(super) fn has_work(&self) -> bool {
        self.shares.values().any(Attached::has_work)
    }

    pub(super) fn has_work_for(&self, name: &str) -> bool {
        self.shares.get(name).is_some_and(Attached::has_work)
    }

    /// Whether a share of this name exists or fits.
    pub(super) fn has_room_for(&self, name: &str) -> bool {
        self.shares.len() < MAX_SHARES || self.shares.contains_key(name)
    }

    /// The share that has been without workers and jobs for the longest time.
    pub(super) fn longest_unused(&self) -> Option<String> {
        let unused = self.shares.iter().filter(|(_, one)| one.is_unused());
        let oldest = unused.min_by_key(|(_, one)| one.last_active);
        oldest.map(|(name, _)| name.clone())
    }

    /// Adds a member. A new share begins with the message `next`.
    pub(crate) fn join(
        &mut self,
        name: &str,
        next: u64,
        (member, wake): (CursorId, Arc<Notify>),
        profile: Profile,
    ) {
        let now = self.began.elapsed();
        self.attached(name, next).share.join(member, profile, now);
        self.wakers.insert(member, wake);
    }

    /// Begins a share with `jobs` that were sent already. The first job is the message `first`.
    pub(super) fn begin_with(&mut self, name: &str, first: u64, jobs: Vec<(Option<Key>, Bytes)>) {
        let share = &mut self.attached(name, first).share;
        for (seq, (key, record)) in (first..).zip(jobs) {
            share.push(seq, key, record);
        }
    }

    /// The number of messages that each share has missed: before it began, or as unserved jobs.
    pub(super) fn missed(&self) -> VecMap<String, u64> {
        self.shares
            .iter()
            .map(|(name, one)| (name.clone(), one.first + one.unserved))
            .collect()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.shares.keys().cloned().collect()
    }

    pub(super) fn inheritance(&self) -> Inheritance {
        Inheritance {
            names: self.names(),
            unreported: self.unreported.clone(),
        }
    }

    /// Begins the missing shares of an earlier producer with the message `next`, before their workers have connected.
    pub(crate) fn inherit(&mut self, Inheritance { names, unreported }: Inheritance, next: u64) {
        for name in names {
            self.attached(&name, next);
        }
        self.unreported = unreported;
    }

    /// Returns the number of abandoned jobs that no `flush` has reported, and marks them as reported.
    pub(crate) fn take_unreported(&self) -> u64 {
        self.unreported.swap(0, Ordering::Relaxed)
    }

    fn attached(&mut self, name: &str, next: u64) -> &mut Attached {
        self.shares.entry(name.into()).or_insert_with(|| Attached {
            share: Share::new(),
            first: next,
            last_active: rt::now(),
            last_awake: rt::now(),
            has_lapsed: false,
            blocks_since: None,
            abandoned: 0,
            unserved: 0,
            unlogged: None,
        })
    }

    /// Returns whether the channel was a member.
    pub(crate) fn leave(&mut self, member: CursorId) -> bool {
        let now = self.began.elapsed();
        if let Some(one) = self.of(member) {
            if one.share.has_active_members() {
                one.last_active = rt::now();
            }
            one.notice_pause(now);
            one.share.leave(member, now);
        }
        self.wakers.remove(&member).is_some()
    }

    /// Removes a share without members, and abandons its jobs. Returns their number, and the sequence number
    /// of the share's first message.
    pub(crate) fn remove(&mut self, name: &str) -> Result<(u64, u64), RemoveShareError> {
        let one = self.shares.get_mut(name);
        let one = one.ok_or(RemoveShareError::NotFound)?;
        if let (workers @ 1.., _) = one.share.member_counts() {
            return Err(RemoveShareError::HasWorkers(workers));
        }
        let removed = (one.share.open_before(u64::MAX).count() as u64, one.first);
        self.letters.make_room([one.share.size()]);
        while one.share.abandon_oldest(&AbandonReason::Removed) {}
        self.advance();
        if let Some(mut one) = self.shares.remove(name) {
            one.log_abandoned(&self.topic.name, name);
        }
        Ok(removed)
    }

    /// Abandons the open jobs of all shares.
    pub(super) fn abandon_all(&mut self, reason: &AbandonReason) {
        self.letters
            .make_room(self.shares.values().map(|one| one.share.size()));
        for one in self.shares.values_mut() {
            while one.share.abandon_oldest(reason) {}
        }
        self.advance();
        self.log_abandoned();
    }

    /// Makes a message a job of each share. A full share that writers do not wait for abandons its oldest jobs.
    pub(crate) fn push(&mut self, seq: u64, key: Option<Key>, record: &Bytes) {
        for one in self.shares.values_mut() {
            // A job of the reserve frees no capacity, but it makes room in memory.
            let bytes = one.share.size().1;
            while one.is_full(&self.topic)
                && bytes - one.share.size().1 < record.len()
                && one.share.abandon_oldest(&AbandonReason::NoWorker)
            {}
            one.share.push(seq, key, record.clone());
        }
    }

    pub(crate) fn receive(&mut self, member: CursorId, receipts: impl Iterator<Item = Receipt>) {
        let now = self.began.elapsed();
        if let Some(one) = self.of(member) {
            for receipt in receipts {
                one.share.receive(member, receipt, now);
            }
        }
    }

    /// Takes a member's records, up to about `limit` bytes. Also returns whether its share has open jobs.
    pub(crate) fn take(&mut self, member: CursorId, limit: u64) -> Option<(Vec<Piece>, bool)> {
        let one = self.of(member)?;
        Some((one.share.take(member, limit), one.has_work()))
    }

    /// The number of jobs that a channel holds, or `None` if it is no member.
    pub(crate) fn held_by(&self, member: CursorId) -> Option<u64> {
        self.shares
            .values()
            .find_map(|one| one.share.held_by(member))
    }

    /// The time by which a member's share must advance. `None` also stands for the far future.
    pub(crate) fn deadline(&mut self, member: CursorId) -> Option<Instant> {
        let began = self.began;
        began.checked_add(self.of(member)?.share.deadline(began.elapsed())?)
    }

    /// Dispatches jobs, and collects the abandoned jobs.
    pub(crate) fn advance(&mut self) {
        if self.is_empty() {
            return;
        }
        let now = self.began.elapsed();
        for (name, one) in &mut self.shares {
            if one.share.has_active_members() {
                one.has_lapsed = false;
                one.blocks_since = None;
            }
            let wake = |member| self.wakers[&member].notify_one();
            one.share.dispatch(now, wake);
            for job in one.share.take_abandoned() {
                match job.reason {
                    AbandonReason::NoWorker => metrics::dropped(1),
                    _ => metrics::abandoned(1),
                }
                let unlogged = one.unlogged.take().map_or(0, |(count, _)| count);
                one.unlogged = Some((unlogged + 1, job.reason.clone()));
                one.abandoned += 1;
                one.unserved += u64::from(matches!(
                    job.reason,
                    AbandonReason::Fenced | AbandonReason::NoWorker | AbandonReason::ShutDown
                ));
                self.abandoned += 1;
                self.unreported.fetch_add(1, Ordering::Relaxed);
                self.letters.push(name, job);
            }
        }
    }

    /// Handles silent members and shares without members.
    pub(crate) fn sweep(&mut self) {
        let topic = &self.topic.name;
        let stall = self.topic.options.stall;
        for (share, one) in &mut self.shares {
            if one.share.has_active_members() {
                one.last_active = rt::now();
            }
            one.notice_pause(self.began.elapsed());
            let members = one.share.expire(self.began.elapsed());
            if members > 0 {
                warn!(
                    topic,
                    share, members, "revoking the jobs of members that take too long"
                );
            }
            one.has_lapsed |= !one.share.has_active_members() && one.last_active.elapsed() >= stall;
        }
        self.log_abandoned();
        self.letters.log_missed(&self.topic.name);
    }

    pub(super) fn log_abandoned(&mut self) {
        for (name, one) in &mut self.shares {
            one.log_abandoned(&self.topic.name, name);
        }
    }

    /// The messages before `next` that each share accounts for.
    pub(crate) fn ranges(&self, next: u64) -> impl Iterator<Item = Range<u64>> {
        self.shares.values().map(move |one| one.first..next)
    }

    /// Whether each share that has not lapsed has settled all messages before `seq`.
    pub(super) fn is_settled(&self, seq: u64) -> bool {
        let mut shares = self.shares.values();
        shares.all(|one| one.has_lapsed || one.share.open_before(seq).next().is_none())
    }

    /// Whether the named share has no open job before `seq`.
    pub(crate) fn is_settled_in(&self, name: &str, seq: u64) -> bool {
        let one = self.shares.get(name);
        one.is_none_or(|one| one.share.open_before(seq).next().is_none())
    }

    /// The number of messages before `seq` that are neither acknowledged nor abandoned.
    pub(crate) fn open_before(&self, seq: u64) -> u64 {
        let shares = self.shares.values();
        shares.flat_map(|one| one.share.open_before(seq)).count() as u64
    }

    /// The open jobs in the named shares, or `None` while one of these shares has jobs and has not lapsed.
    pub(crate) fn left_in(&self, names: &[String]) -> Option<u64> {
        let left = |one: &Attached| {
            let mut open = one.share.open_before(u64::MAX);
            match one.has_lapsed {
                true => Some(open.count() as u64),
                false => open.next().is_none().then_some(0),
            }
        };
        names
            .iter()
            .filter_map(|name| self.shares.get(name))
            .map(left)
            .sum()
    }

    /// The size of the jobs of the fullest share, beside its reserve.
    pub(crate) fn bytes(&self) -> usize {
        let reserve = self.topic.options.reserve_bytes;
        let sizes = self
            .shares
            .values()
            .map(|one| one.share.size_beside(reserve).1);
        sizes.max().unwrap_or(0)
    }

    pub(crate) fn infos(&self) -> Vec<ShareInfo> {
        let info = |(name, one): (&String, &Attached)| {
            let (workers, failing_workers) = one.share.member_counts();
            let options = &self.topic.options;
            let failing = one
                .share
                .reserve
                .failing(self.began.elapsed(), options.reserve_bytes);
            ShareInfo {
                name: name.clone(),
                workers,
                failing_workers,
                is_unattended: one.has_lapsed,
                is_full: one.blocks_writers(&self.topic),
                open: one.share.open_before(u64::MAX).count() as u64,
                abandoned: one.abandoned,
                failing_keys: failing.keys,
                blocked: failing.blocked,
                failure: failing.cause.map(Into::into),
                is_full_of_failures: failing.outside.0 * 2 >= options.capacity
                    || failing.outside.1 * 2 >= options.capacity_bytes,
            }
        };
        self.shares.iter().map(info).collect()
    }

    fn of(&mut self, member: CursorId) -> Option<&mut Attached> {
        self.shares
            .values_mut()
            .find(|one| one.share.held_by(member).is_some())
    }
}
