//! A member's timers: leader heartbeats and election back-off.
//!
//! openraft's own heartbeats are disabled. Each heartbeat is a read index round instead, which also
//! shows whether a majority still follows. A quiesced group sends no heartbeats.
//!
//! A busy group needs none either, because an entry renews a follower's timeout, and its answer renews the leader's
//! lease. So the interval counts from the sending of the last request that every member has answered. If a socket
//! or a disk stalls, heartbeats resume within one interval.
//!
//! With openraft's heartbeats, a leader goes silent based on the time since its last confirmation.
//! A leader that wakes from quiescence would then be silent half of the time.
//!
//! A leader may be able to send but not to receive. If no majority answers, the leader therefore
//! goes silent periodically, so that other members can campaign. A silent leader refuses requests
//! and stops replicating, because every entry acts as a heartbeat. Answers to earlier requests
//! still count.
//!
//! If elections fail repeatedly, for example on an overloaded machine, members campaign less and
//! less often. Otherwise a thousand groups that elect at once would starve each other.
//!
//! Gain in `tests/compare`, row `keyed-100-cpu`: 1,280 µs for a command if entries replace heartbeats, and 1,490 if not.

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant, lock, watch},
};
use openraft::{LinearizerOption, errors::RaftError, metrics::RaftServerMetrics};
use tokio::sync::Notify;

use super::{
    clock::RaftClock,
    early_commit::EarlyCommit,
    elections::Elections,
    favourite::{Candidate, Favourite},
    last_contact::{LastContact, SentAt},
    serve::Server,
    status::{Role, Status},
    types::Types,
};
use crate::proto::{membership::Membership, timing::Timing};

/// Number of consecutive failed elections at which the back-off starts.
const FAILURES_BEFORE_BACKOFF: u32 = 3;
/// A candidate stays the favourite for the lease divided by this value: 40 ms of 250 ms. That is
/// about the longest round trip that a group's timing allows.
const FAVOURED: u32 = 6;
/// A heartbeat may be early by its interval divided by this value, which saves a second timer.
const EARLY: u32 = 10;
/// Maximum election back-off.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The heartbeat, election and quiescence state that a member's tasks share.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    awake: watch::Sender<bool>,
    /// Whether the member has stayed awake since its leadership was last confirmed. Only then can
    /// its lease be valid.
    lease_intact: AtomicBool,
    /// Whether the member is a leader that has gone silent because no majority answers.
    silent: watch::Sender<bool>,
    /// Counts requests that create no log entry.
    asked: AtomicU64,
    /// Notified when the member campaigns or requests a pre-vote.
    campaigned: Notify,
    favourite: Favourite,
    pub(super) elections: Elections,
    /// Notified when an unreachable member becomes reachable.
    reachable: Notify,
    pub(super) clock: Arc<RaftClock>,
    /// The last term in which the member has asked for votes after a timeout.
    campaigned_in: AtomicU64,
    led: Mutex<LeaderContact>,
    /// Whether any message has arrived from a leader.
    has_leader_contact: watch::Sender<bool>,
    /// When each other member last answered.
    pub(super) last_contact: LastContact,
    /// When each other member last answered over TCP. See `count_tcp_answers`.
    pub(super) last_tcp_answer: LastContact,
    /// When each other member last reported that a slow transfer from this leader advances, or last waited for its turn
    /// to get a snapshot.
    pub(super) last_transfer: LastContact,
    /// When each other member last sent a command or a query to this leader.
    pub(super) last_call: LastContact,
    /// For each follower, the send time of the latest request that it answered without a higher
    /// vote.
    pub(super) acked_heartbeats: LastContact<SentAt>,
    pub(super) early_commit: EarlyCommit,
    /// Set before openraft runs.
    pub(super) role_metrics: OnceLock<watch::Receiver<RaftServerMetrics<Types>>>,
}

/// Tracks the arrival times of messages from a leader.
#[derive(Debug, Default)]
struct LeaderContact {
    last: Option<Instant>,
    /// The sender of the last message.
    from: Option<MemberId>,
    /// The longest gap between messages since this value was last read.
    longest_pause: Duration,
}

#[cfg(test)]
impl Default for Heartbeat {
    fn default() -> Self {
        Self::new(Timing::default())
    }
}

impl Heartbeat {
    pub(super) fn new(timing: Timing) -> Self {
        Self {
            awake: watch::Sender::new(true),
            lease_intact: AtomicBool::new(true),
            silent: watch::Sender::new(false),
            asked: AtomicU64::new(0),
            campaigned: Notify::new(),
            favourite: Favourite::default(),
            elections: Elections::default(),
            reachable: Notify::new(),
            clock: Arc::new(RaftClock::new(timing)),
            campaigned_in: AtomicU64::new(0),
            led: Mutex::default(),
            has_leader_contact: watch::Sender::new(false),
            last_contact: LastContact::default(),
            last_tcp_answer: LastContact::default(),
            last_transfer: LastContact::default(),
            last_call: LastContact::default(),
            acked_heartbeats: LastContact::default(),
            early_commit: EarlyCommit::default(),
            role_metrics: OnceLock::new(),
        }
    }

    pub(super) fn is_awake(&self) -> bool {
        *self.awake.borrow()
    }

    /// Watches the member quiesce and wake.
    pub(super) fn awake(&self) -> watch::Receiver<bool> {
        self.awake.subscribe()
    }

    /// Quiesces the member. A leader must be confirmed again afterwards.
    pub(super) fn quiesce(&self) {
        self.lease_intact.store(false, Ordering::Release);
        self.set_awake(false);
    }

    pub(super) fn wake(&self) {
        self.set_awake(true);
    }

    /// Whether a leader's lease can still be valid: the leader has not quiesced since a majority
    /// confirmed it.
    pub(super) fn lease_may_hold(&self) -> bool {
        self.lease_intact.load(Ordering::Acquire)
    }

    /// Records that a majority has confirmed this member's leadership.
    pub(super) fn confirmed(&self) {
        if self.is_awake() {
            self.lease_intact.store(true, Ordering::Release);
        }
    }

    /// Whether the leader has gone silent because no majority answers.
    pub(super) fn is_silent(&self) -> bool {
        *self.silent.borrow()
    }

    /// Waits until the leader is not silent.
    pub(super) async fn wait_until_not_silent(&self) {
        let mut silent = self.silent.subscribe();
        // Cannot fail, because `self` owns the sender.
        drop(silent.wait_for(|silent| !*silent).await);
    }

    fn set_silent(&self, silent: bool) {
        self.silent.send_if_changed(silent);
    }

    /// Counts a request that creates no log entry, and wakes the member.
    pub(super) fn ask(&self) {
        self.asked.fetch_add(1, Ordering::AcqRel);
        self.wake();
    }

    /// The number of requests so far that created no log entry.
    pub(super) fn asked(&self) -> u64 {
        self.asked.load(Ordering::Acquire)
    }

    /// Ends the election back-off, because another member has become reachable.
    pub(super) fn reachable(&self) {
        self.reachable.notify_one();
    }

    /// Notifies the back-off task that the member campaigns or requests a pre-vote.
    pub(super) fn campaigns(&self) {
        self.campaigned.notify_one();
    }

    /// Returns false if the member has just granted a pre-vote to another candidate.
    pub(super) fn may_campaign(&self, me: Candidate, lease: Duration) -> bool {
        self.favourite.campaign(me, rt::now(), lease / FAVOURED)
    }

    /// Decides whether `other` may be granted a pre-vote now.
    pub(super) fn grants_pre_vote(&self, other: Candidate, lease: Duration) -> bool {
        let window = lease / FAVOURED;
        self.favourite.grant(other, rt::now(), window)
    }

    /// Records the arrival of a message from a leader.
    pub(super) fn led(&self, from: MemberId) {
        let now = rt::now();
        let mut led = lock(&self.led);
        led.from = Some(from);
        match led.last.replace(now) {
            Some(last) => led.longest_pause = led.longest_pause.max(now.duration_since(last)),
            None => {
                self.has_leader_contact.send_replace(true);
            }
        }
    }

    /// When the last message of a leader arrived, if `leader` has sent it.
    pub(super) fn last_led(&self, leader: &MemberId) -> Option<Instant> {
        let led = lock(&self.led);
        led.last.filter(|_| led.from == Some(*leader))
    }

    /// Returns the longest gap between leader messages since the last call, or `None` if no such
    /// message ever arrived.
    pub(super) fn longest_pause(&self) -> Option<Duration> {
        let mut led = lock(&self.led);
        let pause = rt::now().duration_since(led.last?);
        Some(std::mem::take(&mut led.longest_pause).max(pause))
    }

    pub(super) fn timing(&self) -> Timing {
        self.clock.timing()
    }

    pub(super) fn note_campaign(&self, term: u64) {
        self.campaigned_in.store(term, Ordering::Relaxed);
    }

    pub(super) fn campaigned_in(&self) -> u64 {
        self.campaigned_in.load(Ordering::Relaxed)
    }

    /// Watches whether any message has arrived from a leader since the member started.
    pub(super) fn has_leader_contact(&self) -> watch::Receiver<bool> {
        self.has_leader_contact.subscribe()
    }

    fn set_awake(&self, awake: bool) {
        self.awake.send_if_changed(awake);
    }
}

/// Sends heartbeats while the member leads and is awake, and checks that a majority answers.
pub(super) async fn run_heartbeats(
    server: Arc<Server>,
    mut status: watch::Receiver<Status>,
    heartbeat: Arc<Heartbeat>,
) {
    let mut awake = heartbeat.awake();
    loop {
        let leads = |status: &Status| status.role == Role::Leader;
        if status.wait_for(leads).await.is_err() {
            return;
        }
        if awake.wait_for(|awake| *awake).await.is_err() {
            return;
        }
        let term = status.borrow().term;
        let mut began = rt::now();
        let mut last = rt::now();
        loop {
            let now = rt::now();
            let timing = heartbeat.timing();
            // A leader that has stalled has asked nobody, so the missing answers prove nothing.
            if now.duration_since(std::mem::replace(&mut last, now)) > timing.election_min {
                began = now;
            }
            let membership = status.borrow().membership.clone();
            let alone = membership
                .as_ref()
                .is_some_and(Membership::has_single_voter);
            let mut age = Duration::ZERO;
            if let Some(among) = &membership {
                heartbeat.acked_heartbeats.forget_others(among);
                heartbeat.last_contact.forget_others(among);
                heartbeat.last_tcp_answer.forget_others(among);
                heartbeat.last_transfer.forget_others(among);
                heartbeat.last_call.forget_others(among);
                count_tcp_answers(&server, among, timing.election_max);
                age = heartbeat.last_contact.age(among, server.me, began, now);
            }
            let silent = !alone && keeps_silent(age, timing.election_max);
            heartbeat.set_silent(silent);
            let due = answered_by_all(&server).map_or(now, |at| at + timing.heartbeat);
            let is_due = due <= now + timing.heartbeat / EARLY;
            if is_due && !silent && !send_heartbeat(&server, &timing, &heartbeat, alone).await {
                return;
            }
            let next = if is_due { now + timing.heartbeat } else { due };
            let continues = tokio::select! {
                biased;
                lost = status.wait_for(|status| !status.leads_in(term)) => lost.is_ok().then_some(false),
                rests = awake.wait_for(|awake| !*awake) => rests.is_ok().then_some(false),
                () = rt::sleep_until(next) => Some(true),
            };
            match continues {
                Some(true) => {}
                Some(false) => break,
                None => return,
            }
        }
        heartbeat.set_silent(false);
    }
}

/// Counts a member's answers over TCP as contact, while QUIC reaches the member's node too.
///
/// A leader that only TCP reaches must go silent. Its entries would prevent an election, while calls fail.
fn count_tcp_answers(server: &Server, membership: &Membership, lease: Duration) {
    let heartbeat = &server.heartbeat;
    for member in membership.members() {
        if let Some(at) = heartbeat.last_tcp_answer.get(&member)
            && Some(at) > heartbeat.last_contact.get(&member)
            && server.connections.answers_pings(member, lease)
        {
            heartbeat.last_contact.note(member, at);
        }
    }
}

/// The latest time since which every other member has acknowledged a request and has been in contact. Returns `None`
/// if a member has never done so, or if there is no other member.
fn answered_by_all(server: &Server) -> Option<Instant> {
    let heartbeat = &server.heartbeat;
    // These are the send times from which openraft derives the lease. The status has them only with a delay.
    let positions = server.core.positions();
    let positions = positions.borrow();
    let acked = positions.heartbeat.as_ref()?;
    let others = acked.iter().filter(|(member, _)| **member != server.me);
    let answered = others.map(|(member, sent_at)| {
        let sent_at = heartbeat.clock.real_instant(**sent_at.as_ref()?);
        Some(sent_at.min(heartbeat.last_contact.get(member)?))
    });
    answered.min().flatten()
}

/// Sends one round of heartbeats. Returns false once openraft has stopped.
async fn send_heartbeat(
    server: &Server,
    timing: &Timing,
    heartbeat: &Heartbeat,
    alone: bool,
) -> bool {
    if alone {
        // A single voter is its own majority, but learners still need heartbeats.
        heartbeat.confirmed();
        return server.core.heartbeat().await.is_ok();
    }
    let confirm = LinearizerOption::new(Some(Duration::ZERO), true);
    let confirm = confirm.with_wait_timeout(heartbeat.clock.raft_duration(timing.heartbeat));
    match server.core.read(confirm).await {
        Ok(_) => {
            heartbeat.confirmed();
            true
        }
        // The status reports whether a majority answers.
        Err(error) => matches!(error, RaftError::APIError(_)),
    }
}

/// Whether a leader must be silent, `age` after its election or its last contact with a majority.
///
/// Once the lease has expired, the leader alternates between two leases of silence and two leases
/// of heartbeats.
fn keeps_silent(age: Duration, lease: Duration) -> bool {
    let Some(alone) = age.checked_sub(lease) else {
        return false;
    };
    let span = lease.saturating_mul(2).as_nanos().max(1);
    (alone.as_nanos() / span).is_multiple_of(2)
}

/// Suspends campaigning for increasing periods while elections keep failing.
pub(super) async fn run_election_backoff(
    mut status: watch::Receiver<Status>,
    heartbeat: Arc<Heartbeat>,
) {
    let mut failed = 0_u32;
    let mut last = rt::now();
    loop {
        let term = status.borrow().term;
        heartbeat.campaigned.notified().await;
        let window = heartbeat.timing().election_max.saturating_mul(2);
        let now = rt::now();
        if now.duration_since(last) > MAX_PAUSE + window {
            failed = 0;
        }
        last = now;
        match led_within(&mut status, term, window).await {
            Some(true) => {
                failed = 0;
                continue;
            }
            Some(false) => failed += 1,
            None => return,
        }
        let Some(more) = failed.checked_sub(FAILURES_BEFORE_BACKOFF) else {
            continue;
        };
        let longest = window.saturating_mul(1 << more.min(16)).min(MAX_PAUSE);
        heartbeat.elections.set_backs_off(true);
        let pause = rt::jitter(longest.div_f64(1.5));
        let reachable = rt::timeout(pause, heartbeat.reachable.notified()).await;
        heartbeat.elections.set_backs_off(false);
        if reachable.is_ok() {
            failed = 0;
        }
    }
}

/// Whether a leader of a later term appears within `window`. Returns `None` if the status channel
/// closes.
async fn led_within(
    status: &mut watch::Receiver<Status>,
    term: u64,
    window: Duration,
) -> Option<bool> {
    let led = status.wait_for(|status| status.leader.is_some() && status.term > term);
    match rt::timeout(window, led).await {
        Ok(Ok(_)) => Some(true),
        Ok(Err(_)) => None,
        Err(_) => Some(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolated_leader_is_silent_half_the_time() {
        let lease = Duration::from_millis(250);
        let silent = |millis| keeps_silent(Duration::from_millis(millis), lease);
        assert!(!silent(0));
        assert!(!silent(249));
        assert!(silent(250));
        assert!(silent(749));
        assert!(!silent(750));
        assert!(!silent(1249));
        assert!(silent(1250));
    }
}
