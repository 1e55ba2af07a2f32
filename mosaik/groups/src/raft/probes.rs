//! Confirms a leader for linearizable reads, by asking just enough voters for their votes.
//!
//! A member stores a vote before it grants that vote, and a later leader needs the votes of a majority. So if a majority
//! still holds this leader's vote after a query has arrived, no later leader existed when the query arrived. A *probe* asks
//! a follower for that vote. The follower answers from its log, without a turn of its Raft and without waiting for its disk.
//!
//! With three voters, a read thus needs one probe. A follower that asks for a read index sends its vote along, as a
//! [`Witness`], so its reads need no probe at all.
//!
//! Probes are only a shortcut. If a follower is late or holds another vote, the read falls back to a round of heartbeats,
//! and the next reads ask another follower. A probe renews no lease, and counts as no contact.
//!
//! Gain in `tests/compare`, row `read-follower-p50`: 130 µs with probes, and 450 with a round of heartbeats for each read.

use std::{
    collections::{BTreeSet, VecDeque},
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::MemberId,
    rt::{self, Bundle, Instant, lock},
    wire::encode_frame,
};
use mosaik_net::transport::{CloseCode, Link, LinkError, LinkReceiver, SendHalf};
use openraft::{RaftState, ServerState};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use super::{
    connections::{MemberConnections, OpenStreamError, Purpose},
    types::{self, Types},
    wire::{ANSWER_FRAME, Probe, ProbeAnswer},
};
use crate::storage::{LogId, Vote};

/// How long the answer to a probe may take, besides `ROUND_TRIPS` round trips. This covers the scheduling of a busy machine.
const PATIENCE: Duration = Duration::from_millis(10);
const ROUND_TRIPS: u32 = 3;
/// For this long, a follower gets no probe after its stream has failed or it has answered with another vote.
const PAUSE: Duration = Duration::from_secs(1);
/// A stream is closed once it has carried no probe for this long.
const IDLE: Duration = Duration::from_secs(30);
/// Maximum number of confirmations that are queued for one follower, and also of those that await its answers.
const MAX_WAITING: usize = 256;

/// A member's stored vote, which it has read after the queries that it asks for had arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Witness {
    pub(crate) member: MemberId,
    pub(crate) vote: Vote,
}

/// The leader's side of the probes.
#[derive(Debug)]
pub(super) struct Probes {
    me: MemberId,
    connections: Arc<dyn MemberConnections>,
    followers: Mutex<VecMap<MemberId, Follower>>,
    /// The task of openraft's core, so that a probe leaves without a hand-over to another task.
    bundle: Bundle,
}

/// The handle to a [`Prober`].
#[derive(Debug)]
struct Follower {
    queue: mpsc::Sender<Wanted>,
    avoided: Arc<Avoided>,
}

/// The time until which a follower gets no probe.
#[derive(Debug, Default)]
struct Avoided(Mutex<Option<Instant>>);

/// A confirmation that needs the vote of one follower by the deadline.
#[derive(Debug)]
struct Wanted {
    confirmation: Arc<Confirmation>,
    deadline: Instant,
}

/// Collects the votes for one read index. If a holder drops it without confirming, the receiver gets no index.
#[derive(Debug)]
struct Confirmation {
    vote: Vote,
    index: LogId,
    missing: AtomicUsize,
    confirmed: oneshot::Sender<LogId>,
}

impl Probes {
    pub(super) fn new(
        me: MemberId,
        connections: Arc<dyn MemberConnections>,
        bundle: &Bundle,
    ) -> Self {
        Self {
            me,
            connections,
            followers: Mutex::default(),
            bundle: bundle.clone(),
        }
    }

    /// Sends the commit index to `confirmed`, once a majority has shown that it still holds this leader's vote. Drops
    /// `confirmed` if probes cannot show that.
    ///
    /// This runs in openraft's own task, because the metrics still name a leader after it has voted for its successor.
    pub(super) fn confirm(
        &self,
        state: &RaftState<Types>,
        witness: Option<Witness>,
        confirmed: oneshot::Sender<LogId>,
    ) {
        if state.server_state != ServerState::Leader {
            return;
        }
        let vote = types::vote(state.vote_ref());
        let committed = state.local_committed().map(types::log_id);
        // Until an entry of its own term is committed, a leader does not know how far its predecessors have committed.
        let Some(index) = committed.filter(|committed| committed.term == vote.term) else {
            return;
        };
        let mut agreed = vec![self.me];
        if let Some(witness) = witness
            && witness.vote == vote
        {
            agreed.push(witness.member);
        }
        let configs = state
            .membership_state
            .effective()
            .membership()
            .get_joint_config();
        let Some(chosen) = choose(configs, &agreed, |voter| self.round_trip(voter)) else {
            return;
        };
        let confirmation = Arc::new(Confirmation {
            vote,
            index,
            // The leader counts as one, and confirms below.
            missing: AtomicUsize::new(chosen.len() + 1),
            confirmed,
        });
        for (round_trip, voter) in chosen {
            let wanted = Wanted {
                confirmation: confirmation.clone(),
                deadline: rt::now() + PATIENCE + round_trip * ROUND_TRIPS,
            };
            self.enqueue(voter, wanted);
        }
        confirmation.confirm();
    }

    /// The round trip to a voter, or `None` if that voter should get no probe.
    fn round_trip(&self, voter: MemberId) -> Option<Duration> {
        let is_avoided = |follower: &Follower| follower.avoided.is_now();
        if lock(&self.followers).get(&voter).is_some_and(is_avoided) {
            return None;
        }
        self.connections.rtt(voter)
    }

    fn enqueue(&self, voter: MemberId, wanted: Wanted) {
        let mut followers = lock(&self.followers);
        followers.retain(|_, follower| !follower.queue.is_closed() || follower.avoided.is_now());
        let follower = followers.entry(voter).or_insert_with(|| self.start(voter));
        // If the queue is full or has just been closed, the read falls back to heartbeats.
        drop(follower.queue.try_send(wanted));
    }

    fn start(&self, voter: MemberId) -> Follower {
        let (sender, queue) = mpsc::channel(MAX_WAITING);
        let avoided = Arc::<Avoided>::default();
        let mut prober = Prober {
            queue,
            avoided: avoided.clone(),
            waiting: VecDeque::new(),
            sent: 0,
        };
        let connections = self.connections.clone();
        self.bundle.spawn(async move {
            if let Err(error) = prober.run(&*connections, voter).await {
                debug!(%voter, %error, "reads avoid a follower");
                prober.avoided.begin(PAUSE);
            }
        });
        Follower {
            queue: sender,
            avoided,
        }
    }
}

/// Chooses the nearest voters that complete `agreed` to a majority of each voter set, and returns them with their round
/// trips. Returns `None` if too few voters have a round trip.
fn choose(
    configs: &[BTreeSet<MemberId>],
    agreed: &[MemberId],
    round_trip: impl Fn(MemberId) -> Option<Duration>,
) -> Option<Vec<(Duration, MemberId)>> {
    let mut chosen: Vec<(Duration, MemberId)> = Vec::new();
    for voters in configs {
        loop {
            let is_counted = |voter: &MemberId| {
                agreed.contains(voter) || chosen.iter().any(|(_, member)| member == voter)
            };
            if voters.iter().filter(|voter| is_counted(voter)).count() > voters.len() / 2 {
                break;
            }
            let others = voters.iter().filter(|voter| !is_counted(voter));
            let nearest = others
                .filter_map(|voter| Some((round_trip(*voter)?, *voter)))
                .min()?;
            chosen.push(nearest);
        }
    }
    Some(chosen)
}

impl Avoided {
    fn is_now(&self) -> bool {
        lock(&self.0).is_some_and(|until| rt::now() < until)
    }

    fn begin(&self, span: Duration) {
        *lock(&self.0) = Some(rt::now() + span);
    }

    fn end(&self) {
        *lock(&self.0) = None;
    }
}

impl Confirmation {
    /// Counts one vote. The last holder sends the index, unless another holder has given up.
    fn confirm(self: Arc<Self>) {
        self.missing.fetch_sub(1, Ordering::AcqRel);
        if let Some(last) = Arc::into_inner(self)
            && last.missing.into_inner() == 0
        {
            // The query may have been cancelled.
            _ = last.confirmed.send(last.index);
        }
    }
}

/// Probes one follower. Probes may overlap.
struct Prober {
    queue: mpsc::Receiver<Wanted>,
    avoided: Arc<Avoided>,
    /// The confirmations that await an answer, each with the number of its probe.
    waiting: VecDeque<(u64, Wanted)>,
    /// The number of the last probe.
    sent: u64,
}

impl Prober {
    /// Opens a stream, and probes until the stream is idle.
    async fn run(
        &mut self,
        connections: &dyn MemberConnections,
        voter: MemberId,
    ) -> Result<(), ProbeError> {
        let Some(first) = self.queue.recv().await else {
            return Ok(());
        };
        let opened = rt::timeout_at(first.deadline, connections.open(voter, Purpose::Probe)).await;
        let halves = opened.map_err(|_| ProbeError::Blocked)??;
        let Link { tx, mut rx } = Link::<(), ProbeAnswer>::new(halves, ANSWER_FRAME);
        let mut tx = tx.into_half();
        let ended = self.exchange(first, &mut tx, &mut rx).await;
        tx.reset(CloseCode::Done);
        ended
    }

    async fn exchange(
        &mut self,
        first: Wanted,
        tx: &mut SendHalf,
        rx: &mut LinkReceiver<ProbeAnswer>,
    ) -> Result<(), ProbeError> {
        // The timer is left running after an answer, because a new timer for each probe could cost a system call.
        let mut due = first.deadline;
        let mut timer = pin!(rt::sleep_until(due));
        let mut last_wanted = rt::now();
        self.send(first, tx).await?;
        loop {
            tokio::select! {
                biased;
                answer = rx.recv() => self.receive(answer?.ok_or(LinkError::Truncated)?)?,
                () = &mut timer => {
                    let now = rt::now();
                    if now >= last_wanted + IDLE {
                        return Ok(());
                    }
                    due = self.expire(now).unwrap_or(last_wanted + IDLE);
                    timer.set(rt::sleep_until(due));
                }
                wanted = self.queue.recv(), if self.waiting.len() < MAX_WAITING => {
                    let Some(wanted) = wanted else {
                        return Ok(());
                    };
                    last_wanted = rt::now();
                    if wanted.deadline < due {
                        due = wanted.deadline;
                        timer.set(rt::sleep_until(due));
                    }
                    self.send(wanted, tx).await?;
                }
                error = tx.upkeep() => return Err(error.into()),
            }
        }
    }

    /// Sends one probe, for `first` and for all other confirmations that are queued by now.
    async fn send(&mut self, first: Wanted, tx: &mut SendHalf) -> Result<(), ProbeError> {
        let deadline = first.deadline;
        self.sent += 1;
        self.waiting.push_back((self.sent, first));
        while self.waiting.len() < MAX_WAITING
            && let Ok(wanted) = self.queue.try_recv()
        {
            self.waiting.push_back((self.sent, wanted));
        }
        let probe = Probe { number: self.sent };
        let frame = encode_frame(&probe, ANSWER_FRAME).map_err(LinkError::from)?;
        let written = rt::timeout_at(deadline, tx.write_all(&frame)).await;
        Ok(written.map_err(|_| ProbeError::Blocked)??)
    }

    /// Counts the follower's vote, but only for confirmations that began before the answered probe was sent.
    fn receive(&mut self, answer: ProbeAnswer) -> Result<(), ProbeError> {
        let is_answered = |(number, _): &mut (u64, Wanted)| *number <= answer.number;
        while let Some((_, wanted)) = self.waiting.pop_front_if(is_answered) {
            if answer.vote != wanted.confirmation.vote {
                return Err(ProbeError::OtherVote);
            }
            wanted.confirmation.confirm();
        }
        // A follower that was late gets probes again once it has answered all earlier ones.
        if answer.number == self.sent {
            self.avoided.end();
        }
        Ok(())
    }

    /// Gives up on all waiting confirmations if the oldest is overdue. Otherwise returns its deadline.
    fn expire(&mut self, now: Instant) -> Option<Instant> {
        let (_, oldest) = self.waiting.front()?;
        if now < oldest.deadline {
            return Some(oldest.deadline);
        }
        self.avoided.begin(IDLE);
        self.waiting.clear();
        None
    }
}

/// Why a follower gets no probes for a while.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error(transparent)]
    Open(#[from] OpenStreamError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("the stream has no room for a probe")]
    Blocked,
    #[error("the follower holds another vote")]
    OtherVote,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member `n` is `n` ms away, except for member 9, which is not connected.
    #[track_caller]
    fn check(configs: &[&[u64]], agreed: &[u64], expected: Option<&[u64]>) {
        let members =
            |numbers: &[u64]| -> Vec<_> { numbers.iter().copied().map(MemberId::from).collect() };
        let configs = configs.iter().map(|set| members(set).into_iter().collect());
        let configs: Vec<BTreeSet<_>> = configs.collect();
        let round_trip = |voter| {
            let number = (1..9_u64).find(|number| MemberId::from(*number) == voter)?;
            Some(Duration::from_millis(number))
        };
        let chosen = choose(&configs, &members(agreed), round_trip);
        let chosen = chosen.map(|chosen| chosen.into_iter().map(|(_, voter)| voter).collect());
        assert_eq!(chosen, expected.map(members));
    }

    #[test]
    fn nearest_voters_complete_each_majority() {
        check(&[&[1]], &[1], Some(&[]));
        check(&[&[1, 2, 3]], &[3], Some(&[1]));
        check(&[&[1, 2, 3]], &[1, 3], Some(&[]));
        check(&[&[1, 2, 3, 4]], &[1], Some(&[2, 3]));
        check(&[&[1, 2, 3, 4, 5]], &[1, 5], Some(&[2]));
        // Neither a learner nor a leader that has removed itself counts.
        check(&[&[1, 2, 3]], &[1, 4], Some(&[2]));
        check(&[&[2, 3, 4]], &[1], Some(&[2, 3]));
        // A voter of both sets counts for both.
        check(&[&[1, 2, 3], &[1, 2, 4]], &[1], Some(&[2]));
        check(&[&[1, 2, 3], &[1, 4, 5]], &[1], Some(&[2, 4]));
        check(&[&[1, 9]], &[1], None);
        check(&[&[1, 2, 3], &[1, 9]], &[1], None);
    }
}
