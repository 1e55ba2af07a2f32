//! The leader's proposer, which packs the commands of many clients into few log entries.
//!
//! While an entry is in flight, new items are [collected](super::batch_loop) for the next entry. An
//! entry costs each member about as much as a hundred commands. So a few large entries are faster
//! than many small entries, even for the callers that have to wait.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    rt::{self, Instant, Tasks},
    wire,
};
use tokio::sync::{
    mpsc::{
        self,
        error::{SendError, TrySendError},
    },
    oneshot,
};

use super::{
    batch_loop::{BatchFuture, BatchSource, run_batches},
    clock::Clock,
    permit::Permits,
    request_server::{Responder, Work},
    sealer::{Drafted, Sealed, Sealer},
    spans::CommandSpans,
    supported_commands::{Admitted, SupportedCommands},
};
use crate::{
    machine::{
        ENTRY_FORMAT, Entry, Item, ItemReply, applied_index::AppliedIndex,
        local_results::ResultFuture,
    },
    message::{
        result::{Declined, ResultReceiver, SubmitError, SubmitResult},
        traces::Traces,
    },
    raft::{Applied, Node, Proposal, ProposeError, Proposed, Role},
};

/// Capacity of the proposal queue. Further items wait for room.
const BACKLOG: usize = 4096;
/// Maximum number of items in an entry.
const MAX_ITEMS: usize = 1024;
/// The size at which an entry accepts no more items: 1 MiB.
const MAX_BYTES: usize = 1024 * 1024;
/// Largest item, in bytes: the maximum frame size minus overhead.
pub const MAX_ITEM: usize = wire::MAX_FRAME - 64 * 1024;

/// A future for the result of an item that has been handed over, or may be at any moment.
pub enum InFlight {
    /// Sent to the local proposer or to the proposer of another member.
    Proposed(ResultReceiver),
    /// Sent to another member. The local replica may produce the result first.
    Forwarded(ResultReceiver, ResultFuture),
    /// Sent to a member that forwards the item, or waiting for the local replica.
    Passed(BoxFuture<'static, SubmitResult>),
}

impl InFlight {
    /// Takes the result of this future. If the leader has computed the result, this future waits again, until the
    /// local replica shows the entry. So the caller reads its own write.
    pub fn confirm(
        &mut self,
        result: SubmitResult,
        progress: &Arc<AppliedIndex>,
    ) -> Option<SubmitResult> {
        let Self::Forwarded(_, local) = &mut *self else {
            return Some(result);
        };
        let Ok((
            at,
            ItemReply::Applied(_) | ItemReply::Panicked { .. } | ItemReply::KeyReused { .. },
        )) = &result
        else {
            return Some(result);
        };
        let Some(local) = local.take_pending() else {
            return Some(result);
        };
        let index = at.index;
        let progress = progress.clone();
        *self = Self::Passed(Box::pin(async move {
            progress.wait_for(index).await;
            // A replica that has installed a snapshot has no result.
            local.delivered().map_or(result, Ok)
        }));
        None
    }
}

impl Future for InFlight {
    type Output = SubmitResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<SubmitResult> {
        let receiver = match &mut *self {
            Self::Proposed(receiver) => receiver,
            Self::Forwarded(receiver, expected) => {
                if let Poll::Ready(applied) = expected.poll_unpin(cx) {
                    return Poll::Ready(Ok(applied));
                }
                receiver
            }
            Self::Passed(result) => return result.poll_unpin(cx),
        };
        let result = ready!(receiver.poll_unpin(cx));
        Poll::Ready(result.unwrap_or(Err(SubmitError::Unknown)))
    }
}

impl From<ResultReceiver> for InFlight {
    fn from(receiver: ResultReceiver) -> Self {
        Self::Proposed(receiver)
    }
}

impl fmt::Debug for InFlight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InFlight").finish_non_exhaustive()
    }
}

/// The destination for an item's result.
#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// A caller on this node.
    Local(oneshot::Sender<SubmitResult>),
    /// A remote caller, through its request stream.
    Stream(Responder),
    /// Another destination, and the spans that end with the result.
    Traced(Box<(Self, CommandSpans)>),
}

impl ReplyTo {
    /// Starts a span for each traced call of `item`.
    pub(crate) fn traced(self, group: &str, item: &Item, traces: &Traces) -> Self {
        match traces.is_empty() {
            true => self,
            false => Self::Traced(Box::new((self, CommandSpans::start(group, item, traces)))),
        }
    }

    pub(crate) fn respond(self, result: SubmitResult) {
        match self {
            // The caller may have stopped waiting.
            Self::Local(reply) => drop(reply.send(result)),
            Self::Stream(responder) => responder.respond(result),
            Self::Traced(traced) => {
                let (reply_to, spans) = *traced;
                spans.end(&result);
                reply_to.respond(result);
            }
        }
    }
}

#[derive(Debug)]
struct Submission {
    admitted: Admitted,
    reply_to: ReplyTo,
}

impl Submission {
    fn size(&self) -> usize {
        self.admitted.item.size()
    }

    /// The number of calls in the item.
    fn calls(&self) -> usize {
        match &self.admitted.item {
            Item::Calls { count, .. } => *count as usize,
            Item::Tagged(batch) if batch.independent => batch.count as usize,
            _ => 1,
        }
    }
}

/// A handle to a member's proposer task. Clones share the task.
#[derive(Clone, Debug)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Submission>,
    pub(crate) permits: Permits,
}

impl Proposer {
    pub(crate) fn start(
        node: Node,
        applied: Applied,
        clock: Clock,
        supported: Arc<SupportedCommands>,
        sealer: Sealer,
        tasks: &Tasks,
    ) -> Self {
        let (queue, submissions) = mpsc::channel(BACKLOG);
        let permits = Permits::default();
        let proposing = ProposerTask {
            permits: permits.clone(),
            incoming: SubmissionQueue::new(submissions),
            node,
            applied,
            clock,
            supported,
            sealer,
            stamped: None,
        };
        tasks.spawn(run_batches(proposing));
        Self { queue, permits }
    }

    /// Queues an item. If the queue is full, returns a future that waits for room and then queues
    /// the item.
    pub(crate) fn enqueue(&self, admitted: Admitted, reply_to: ReplyTo) -> Work {
        match self.queue.try_send(Submission { admitted, reply_to }) {
            Ok(()) => None,
            Err(TrySendError::Closed(submission)) => {
                submission.reply_to.respond(Err(SubmitError::Stopped));
                None
            }
            Err(TrySendError::Full(submission)) => {
                let queue = self.queue.clone();
                let waits = async move {
                    if let Err(SendError(submission)) = queue.send(submission).await {
                        submission.reply_to.respond(Err(SubmitError::Stopped));
                    }
                };
                Some(waits.boxed())
            }
        }
    }
}

/// Runs `enqueue` for a local caller, and returns the receiver for the result.
pub(crate) async fn ask(enqueue: impl FnOnce(ReplyTo) -> Work) -> ResultReceiver {
    let (reply, receiver) = oneshot::channel();
    if let Some(waits) = enqueue(ReplyTo::Local(reply)) {
        waits.await;
    }
    receiver
}

/// Splits the queued submissions into batches that fit in an entry.
struct SubmissionQueue {
    submissions: mpsc::Receiver<Submission>,
    /// The submissions taken from the channel for the next batch, in order.
    held: Vec<Submission>,
    /// The total size of `held`.
    bytes: usize,
    /// The number of calls in `held`.
    calls: usize,
    /// A submission that did not fit in `held` and starts the following batch.
    carried: Option<Submission>,
    /// Whether more submissions are likely to arrive right after the first.
    crowded: bool,
}

impl SubmissionQueue {
    fn new(submissions: mpsc::Receiver<Submission>) -> Self {
        Self {
            submissions,
            held: Vec::new(),
            bytes: 0,
            calls: 0,
            carried: None,
            crowded: false,
        }
    }

    /// Fills the next batch from the channel without waiting, and returns its number of calls.
    fn calls(&mut self) -> usize {
        while !self.is_full()
            && let Ok(next) = self.submissions.try_recv()
        {
            self.hold(next);
        }
        self.calls
    }

    /// Waits for `target` calls (at least one) or a full entry, and returns the batch. Returns
    /// `None` once the channel is closed and empty. Cancel-safe.
    async fn next(&mut self, target: usize) -> Option<Vec<Submission>> {
        if self.held.is_empty() {
            let first = self.submissions.recv().await?;
            self.hold(first);
            if self.crowded {
                // Callers that were answered together call again together, so let all runnable
                // callers enqueue first.
                tokio::task::yield_now().await;
            }
        }
        while self.calls() < target
            && !self.is_full()
            && let Some(next) = self.submissions.recv().await
        {
            self.hold(next);
        }
        let batch = std::mem::take(&mut self.held);
        (self.bytes, self.calls) = (0, 0);
        if let Some(carried) = self.carried.take() {
            self.hold(carried);
        }
        self.crowded = batch.len() > 1;
        Some(batch)
    }

    fn is_full(&self) -> bool {
        self.held.len() >= MAX_ITEMS || self.bytes >= MAX_BYTES || self.carried.is_some()
    }

    fn hold(&mut self, submission: Submission) {
        let bytes = self.bytes + submission.size();
        if bytes > MAX_ITEM && !self.held.is_empty() {
            self.carried = Some(submission);
            return;
        }
        self.bytes = bytes;
        self.calls += submission.calls();
        self.held.push(submission);
    }
}

struct ProposerTask {
    permits: Permits,
    incoming: SubmissionQueue,
    node: Node,
    applied: Applied,
    clock: Clock,
    supported: Arc<SupportedCommands>,
    sealer: Sealer,
    /// The term and instant of the last entry. The next entry's uptime counts from that instant.
    stamped: Option<(u64, Instant)>,
}

impl BatchSource for ProposerTask {
    type Each = Submission;

    const MAX_IN_FLIGHT: usize = 64;

    fn len(&mut self) -> usize {
        self.incoming.calls()
    }

    fn count(batch: &[Submission]) -> usize {
        batch.iter().map(Submission::calls).sum()
    }

    async fn next(&mut self, target: usize) -> Option<Vec<Submission>> {
        self.incoming.next(target).await
    }

    /// Proposes an entry. The returned future delivers the result of each item.
    async fn send(&mut self, mut batch: Vec<Submission>) -> BatchFuture {
        let nothing = || -> BatchFuture { Box::pin(std::future::ready(0)) };
        let drafts = self.sealer.drafts.clone();
        let _appending = drafts.append_lock().await;
        if let Err(failed) = self.sealer.prepare().await {
            let reply_targets = batch.into_iter().map(|submission| submission.reply_to);
            fail_all(reply_targets.collect(), &failed);
            return nothing();
        }
        if self
            .stamped
            .is_none_or(|(term, _)| term != self.node.term())
        {
            Box::pin(self.clock.measured()).await;
        }
        let term = self.check_permits(&mut batch);
        let is_held = |held: &mut Submission| self.sealer.holds_back(&held.admitted.item);
        for Submission { reply_to, .. } in batch.extract_if(.., is_held) {
            reply_to.respond(Err(Declined::NoRoom.into()));
        }
        let calls = Self::count(&batch);
        let mark = batch.iter().find_map(|submission| submission.admitted.mark);
        let (items, mut reply_targets) =
            still_admitted(&self.supported, batch, |failed| refused(&self.node, failed));
        if items.is_empty() {
            return nothing();
        }

        let entry = self.stamp(items);
        let hold_back = |position| {
            let reply_to = reply_targets.remove(position);
            reply_to.respond(Err(Declined::NoRoom.into()));
        };
        let Sealed { bytes, drafted } = match self.sealer.seal(entry, mark, hold_back).await {
            Ok(sealed) => sealed,
            Err(failed) => {
                fail_all(reply_targets, &failed);
                return nothing();
            }
        };
        let after = drafted.as_ref().map(|drafted| drafted.after);
        let term = term.or(after.map(|after| after.term));
        let format = ENTRY_FORMAT;
        let proposal = Proposal { format, bytes };
        match self.node.propose_in(term, after, proposal).await {
            Ok(proposed) => self.answer(proposed, drafted, reply_targets, calls),
            Err(error) => {
                drafts.spoil();
                fail_all(reply_targets, &error.into());
                nothing()
            }
        }
    }
}

impl ProposerTask {
    /// Returns the future that passes the replies of an entry to its callers, and counts the `calls` if it was applied.
    fn answer(
        &self,
        proposed: Proposed,
        drafted: Option<Drafted>,
        reply_targets: Vec<ReplyTo>,
        calls: usize,
    ) -> BatchFuture {
        // A deposed leader may never learn the outcome of its proposal, so the callers retry with
        // the next leader.
        let lost = self.node.leads_no_longer();
        let shown = self.applied.visible().clone();
        let applied = async move {
            let outcome = proposed.await;
            if let (Err(_), Some(drafted)) = (&outcome, &drafted) {
                drafted.is_spoiled.store(true, Relaxed);
            }
            let (at, mut reply) = outcome?;
            // A replica that is behind has no replies. It shows the entry once a majority has the draft's state.
            if reply.items.is_empty() {
                reply.items = drafted.ok_or(ProposeError::Unknown)?.replies;
                shown.wait_for(at.index).await;
            }
            Ok((at, reply))
        };
        Box::pin(async move {
            let outcome = tokio::select! {
                biased;
                outcome = applied => outcome,
                () = lost => Err(ProposeError::Unknown),
            };
            let (at, reply) = match outcome {
                Ok(applied) => applied,
                Err(error) => {
                    fail_all(reply_targets, &error.into());
                    return 0;
                }
            };
            let moves_on = reply.moves_on;
            for (reply, reply_to) in reply.items.into_iter().zip(reply_targets) {
                reply_to.respond(match reply {
                    // The item was not applied, and must be sent to the leader of the
                    // surviving charter.
                    ItemReply::Superseded if moves_on => {
                        Err(SubmitError::NotLeader { leader: None })
                    }
                    reply => Ok((at, reply)),
                });
            }
            calls
        })
    }

    /// Fails the items whose permits have ended. If items with permits remain, returns their term.
    fn check_permits(&self, batch: &mut Vec<Submission>) -> Option<u64> {
        let term = self.node.term();
        let has_ended = |Submission { admitted, .. }: &mut Submission| {
            !self
                .permits
                .pass(&admitted.item, admitted.permit.as_deref(), term)
        };
        for Submission { reply_to, .. } in batch.extract_if(.., has_ended) {
            reply_to.respond(Err(SubmitError::NotLeader { leader: None }));
        }
        batch
            .iter()
            .any(|proposal| proposal.admitted.permit.is_some())
            .then_some(term)
    }

    fn stamp(&mut self, items: Vec<Item>) -> Entry {
        let term = self.node.term();
        let now = rt::now();
        let since = match self.stamped {
            Some((stamped, at)) if stamped == term => at,
            _ => now,
        };
        let uptime = whole_millis(now.duration_since(since));
        // Carry fractions of a millisecond over to the next entry, so that no uptime is lost at
        // high entry rates.
        self.stamped = Some((term, since + Duration::from_millis(uptime)));
        Entry {
            now: self.clock.stamp(self.applied.time()),
            uptime,
            check: None,
            items,
        }
    }
}

fn whole_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the items that are still supported, with their reply targets. Fails the other items.
fn still_admitted(
    supported: &SupportedCommands,
    batch: Vec<Submission>,
    refused: impl Fn(SubmitError) -> SubmitError,
) -> (Vec<Item>, Vec<ReplyTo>) {
    let mut still = (
        Vec::with_capacity(batch.len()),
        Vec::with_capacity(batch.len()),
    );
    for Submission { admitted, reply_to } in batch {
        match supported.check_again(&admitted) {
            Ok(()) => {
                still.0.push(admitted.item);
                still.1.push(reply_to);
            }
            Err(failed) => reply_to.respond(Err(refused(failed))),
        }
    }
    still
}

/// On a non-leader, turns `Declined` into `NotLeader`. Only the leader can determine that a
/// voter does not know a command.
pub(crate) fn refused(node: &Node, failed: SubmitError) -> SubmitError {
    let status = node.status();
    let status = status.borrow();
    match failed {
        SubmitError::Declined(_) if status.role != Role::Leader => SubmitError::NotLeader {
            leader: status.leader,
        },
        failed => failed,
    }
}

fn fail_all(reply_targets: Vec<ReplyTo>, failed: &SubmitError) {
    for reply_to in reply_targets {
        reply_to.respond(Err(failed.clone()));
    }
}

impl From<ProposeError> for SubmitError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader { leader },
            ProposeError::Unknown => Self::Unknown,
            ProposeError::Stopped => Self::Stopped,
            ProposeError::TooLarge { .. } => Self::Malformed,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mosaik_base::id::{MemberId, PeerId};

    use super::*;
    use crate::{
        machine::{Machine, fixtures::Sum, number, tests::versions::calls},
        message::result::Declined,
        proto::{
            session::{Request, SessionId},
            versions::{Gaps, MemberVersions},
        },
    };

    const PEER: PeerId = PeerId::from_bytes([1; 32]);

    fn supported() -> SupportedCommands {
        SupportedCommands::new(PEER, Arc::new(Machine::plain::<Sum<2>>()))
    }

    /// The gaps for one other voter that knows none of these commands.
    fn lacking(commands: &[&str]) -> Gaps {
        let voter = MemberId {
            peer: PeerId::from_bytes([2; 32]),
            boot: 1,
        };
        let numbers: Vec<u64> = commands.iter().map(|name| number(name)).collect();
        Gaps::find(&numbers, [&voter], &MemberVersions::default(), |_| false)
    }

    /// A batch of one command, of `len` bytes.
    fn submission(sequence: u64, len: usize) -> Submission {
        let request = Request {
            session: SessionId(1),
            sequence,
            unanswered: 0,
        };
        Submission {
            admitted: supported()
                .admit_known(Item::Commands {
                    request,
                    count: 1,
                    commands: Bytes::from(vec![0; len]),
                })
                .unwrap(),
            reply_to: ReplyTo::Local(oneshot::channel().0),
        }
    }

    fn sequences(batch: &[Submission]) -> Vec<u64> {
        let sequence = |submission: &Submission| match &submission.admitted.item {
            Item::Commands { request, .. } => request.sequence,
            other => panic!("{other:?}"),
        };
        batch.iter().map(sequence).collect()
    }

    #[tokio::test]
    async fn batches_keep_order_and_limits() {
        let (queue, submissions) = mpsc::channel(BACKLOG);
        let mut incoming = SubmissionQueue::new(submissions);
        let many = MAX_ITEMS as u64;
        for sequence in 0..=many {
            queue.try_send(submission(sequence, 8)).unwrap();
        }
        // An item that almost fills an entry, then an item that no longer fits.
        queue
            .try_send(submission(many + 1, MAX_ITEM - 256))
            .unwrap();
        queue.try_send(submission(many + 2, 300)).unwrap();
        drop(queue);
        let mut batches = Vec::new();
        while let Some(batch) = incoming.next(1).await {
            batches.push(sequences(&batch));
        }
        let lens: Vec<usize> = batches.iter().map(Vec::len).collect();
        assert_eq!(lens, [MAX_ITEMS, 2, 1]);
        assert!(batches.concat().into_iter().eq(0..=many + 2));
    }

    #[tokio::test]
    async fn cancelled_submit_queues_nothing() {
        let (queue, mut submissions) = mpsc::channel(1);
        let proposer = Proposer {
            queue,
            permits: Permits::default(),
        };
        let handed_over = |sequence| {
            let proposer = &proposer;
            let admitted = submission(sequence, 8).admitted;
            ask(move |reply_to| proposer.enqueue(admitted, reply_to))
        };
        let mut first = handed_over(0).now_or_never().unwrap();
        let mut second = Box::pin(handed_over(1));
        assert!((&mut second).now_or_never().is_none());
        drop(second);
        assert_eq!(sequences(&[submissions.try_recv().unwrap()]), [0]);
        assert!((&mut first).now_or_never().unwrap().is_err());
        let mut third = handed_over(2).now_or_never().unwrap();
        assert_eq!(sequences(&[submissions.try_recv().unwrap()]), [2]);

        // The proposer task has stopped.
        drop(submissions);
        let last = handed_over(3).now_or_never().unwrap();
        assert_eq!(last.await.unwrap(), Err(SubmitError::Stopped));
        assert!((&mut third).now_or_never().unwrap().is_err());
    }

    #[tokio::test]
    async fn busy_queue_yields_without_losing_items() {
        let (queue, submissions) = mpsc::channel(BACKLOG);
        let mut incoming = SubmissionQueue::new(submissions);
        queue.try_send(submission(0, 8)).unwrap();
        queue.try_send(submission(1, 8)).unwrap();
        assert_eq!(incoming.next(1).await.unwrap().len(), 2);
        // The last batch had two items, so `next` takes an item and yields. Cancelling `next` must
        // not lose that item.
        queue.try_send(submission(2, 8)).unwrap();
        assert!(incoming.next(1).now_or_never().is_none());
        queue.try_send(submission(3, 8)).unwrap();
        let batch = incoming.next(1).now_or_never().flatten().unwrap();
        assert_eq!(sequences(&batch), [2, 3]);
        // The first lone item still yields, but the second does not.
        queue.try_send(submission(4, 8)).unwrap();
        assert_eq!(incoming.next(1).await.unwrap().len(), 1);
        queue.try_send(submission(5, 8)).unwrap();
        let batch = incoming.next(1).now_or_never().flatten().unwrap();
        assert_eq!(sequences(&batch), [5]);
    }

    #[tokio::test]
    async fn batch_waits_for_target_or_full_entry() {
        let (queue, submissions) = mpsc::channel(BACKLOG);
        let mut incoming = SubmissionQueue::new(submissions);
        for sequence in 0..3 {
            queue.try_send(submission(sequence, 8)).unwrap();
            assert!(incoming.next(4).now_or_never().is_none());
            assert_eq!(incoming.calls(), sequence as usize + 1);
        }
        queue.try_send(submission(3, 8)).unwrap();
        let batch = incoming.next(4).now_or_never().flatten().unwrap();
        assert_eq!(sequences(&batch), [0, 1, 2, 3]);
        // After a cancelled wait, a lower target returns the queued items.
        queue.try_send(submission(4, 8)).unwrap();
        assert!(incoming.next(4).now_or_never().is_none());
        let batch = incoming.next(1).now_or_never().flatten().unwrap();
        assert_eq!(sequences(&batch), [4]);
        // A full entry does not wait for the target.
        queue.try_send(submission(5, MAX_BYTES)).unwrap();
        let batch = incoming.next(4).now_or_never().flatten().unwrap();
        assert_eq!(sequences(&batch), [5]);
        // Neither does the last batch of a closed channel.
        queue.try_send(submission(6, 8)).unwrap();
        drop(queue);
        let batch = incoming.next(4).now_or_never().flatten().unwrap();
        assert_eq!(sequences(&batch), [6]);
        assert!(incoming.next(4).await.is_none());
    }

    #[tokio::test]
    async fn batched_calls_count_individually() {
        let (queue, submissions) = mpsc::channel(BACKLOG);
        let mut incoming = SubmissionQueue::new(submissions);
        queue.try_send(submission(0, 8)).unwrap();
        assert!(incoming.next(41).now_or_never().is_none());
        let mut joined = submission(1, 8);
        let Item::Commands {
            request, commands, ..
        } = joined.admitted.item
        else {
            panic!("expected `Item::Commands`");
        };
        joined.admitted.item = Item::Calls {
            request,
            count: 40,
            commands,
        };
        queue.try_send(joined).unwrap();
        assert_eq!(incoming.calls(), 41);
        let batch = incoming.next(41).now_or_never().flatten().unwrap();
        assert_eq!((batch.len(), ProposerTask::count(&batch)), (2, 41));
        assert_eq!(incoming.calls(), 0);
    }

    #[tokio::test]
    async fn queued_items_are_rechecked_on_voter_change() {
        let supported = supported();
        let mut results = Vec::new();
        let mut batch = Vec::new();
        let mut admit = |item: Item| {
            let (reply, result) = oneshot::channel();
            let admitted = supported.admit(item).unwrap();
            batch.push(Submission {
                admitted,
                reply_to: ReplyTo::Local(reply),
            });
            results.push(result);
        };
        admit(calls(0, &[("add", 1)]));
        admit(calls(1, &[("add", 1), ("take", 1)]));
        admit(Item::Open { peer: PEER });
        // A new voter does not know one of the commands.
        supported.set(lacking(&["take"]));
        let (items, replies) = still_admitted(&supported, batch, |failed| failed);
        assert_eq!(items, [calls(0, &[("add", 1)]), Item::Open { peer: PEER }]);
        assert_eq!(replies.len(), 2);
        let refused = results[1].try_recv().unwrap();
        let Err(SubmitError::Declined(Declined::Unsupported { command, .. })) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!(command, number("take"));
        assert!(results[0].try_recv().is_err(), "item is still pending");
        // If the gaps have not changed, an admitted item is not checked again.
        let admitted = supported.admit_known(calls(2, &[("add", 1)])).unwrap();
        supported.set(lacking(&["take"]));
        assert_eq!(supported.check_again(&admitted), Ok(()));
        supported.set(Gaps::default());
        let admitted = supported.admit_known(calls(2, &[("take", 1)])).unwrap();
        assert_eq!(supported.check_again(&admitted), Ok(()));
    }
}
