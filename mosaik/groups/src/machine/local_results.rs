//! Delivers the results of forwarded items from the local replica.
//!
//! Every replica computes the same reply to an item. A caller must wait for the entry to be applied
//! locally anyway, so it need not also wait for the leader's response. The leader's response is
//! only used if the replica installs a snapshot instead of applying the entry.
//!
//! Gain in `bench groups`, row "one after another, follower, p50": 183 µs with local results, 240
//! µs without.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures::FutureExt as _;
use mosaik_base::rt::lock;
use tokio::sync::oneshot;

use super::{Entry, ItemReply};
use crate::proto::{
    founding::charter::CharterId,
    log_id::LogId,
    session::{Request, SessionId},
};

type Reply = (LogId, ItemReply);
/// Identifies a request by charter, session and sequence number.
type Key = (CharterId, SessionId, u64);

/// The callers that wait for a result from the local replica. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalResults {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: Mutex<ResultWaiters>,
    /// The number of waiters. Lets `take` return early when there are none.
    count: AtomicUsize,
}

#[derive(Debug, Default)]
struct ResultWaiters {
    /// A later waiter for the same key replaces the earlier waiter. A unique number distinguishes
    /// them.
    replies: BTreeMap<Key, (u64, oneshot::Sender<Reply>)>,
    next: u64,
}

impl LocalResults {
    /// Registers a waiter for the local result of `request`. Only entries applied from now on are
    /// matched.
    pub(crate) fn expect(&self, charter_id: CharterId, request: &Request) -> ResultFuture {
        let key = (charter_id, request.session, request.sequence);
        let (reply, result) = oneshot::channel();
        let mut waiting = lock(&self.inner.waiting);
        let number = waiting.next;
        waiting.next += 1;
        waiting.replies.insert(key, (number, reply));
        self.inner.count(&waiting);
        ResultFuture {
            inner: self.inner.clone(),
            key,
            number,
            result: Some(result),
        }
    }

    /// Removes the waiters for the items of an applied entry, and pairs each waiter with its reply.
    pub(crate) fn take(
        &self,
        charter_id: CharterId,
        (at, payload): (LogId, &[u8]),
        replies: Vec<ItemReply>,
    ) -> Vec<LocalResult> {
        if self.inner.count.load(Ordering::Acquire) == 0 || replies.is_empty() {
            return Vec::new();
        }
        // The applier has already decoded this payload, so this cannot fail.
        let Ok(entry) = Entry::decode(payload) else {
            return Vec::new();
        };
        let mut waiting = lock(&self.inner.waiting);
        let outcomes = entry.items.iter().zip(replies);
        let outcomes = outcomes.filter_map(|(item, got)| {
            let request = item.request()?;
            let key = (charter_id, request.session, request.sequence);
            let (_, reply) = waiting.replies.remove(&key)?;
            let got = (at, got);
            Some(LocalResult { reply, got })
        });
        let outcomes = outcomes.collect();
        self.inner.count(&waiting);
        outcomes
    }
}

impl Inner {
    fn count(&self, waiting: &ResultWaiters) {
        self.count.store(waiting.replies.len(), Ordering::Release);
    }
}

/// A reply that is ready to be sent to its waiter.
#[derive(Debug)]
pub(crate) struct LocalResult {
    reply: oneshot::Sender<Reply>,
    got: Reply,
}

impl LocalResult {
    pub(crate) fn deliver(self) {
        // The waiter may have been dropped.
        drop(self.reply.send(self.got));
    }
}

/// Resolves to the local replica's reply to an item. May stay pending forever.
#[derive(Debug)]
pub struct ResultFuture {
    inner: Arc<Inner>,
    key: Key,
    number: u64,
    /// `None` once the channel has completed or has moved. This future then has no registration.
    result: Option<oneshot::Receiver<Reply>>,
}

impl ResultFuture {
    /// Moves the registration into a new future, unless this future has completed.
    pub(crate) fn take_pending(&mut self) -> Option<Self> {
        Some(Self {
            result: Some(self.result.take()?),
            inner: self.inner.clone(),
            key: self.key,
            number: self.number,
        })
    }

    /// The reply, if it has arrived.
    pub(crate) fn delivered(mut self) -> Option<Reply> {
        self.result.as_mut()?.try_recv().ok()
    }
}

impl Future for ResultFuture {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Reply> {
        let Some(result) = &mut self.result else {
            return Poll::Pending;
        };
        let result = ready!(result.poll_unpin(cx));
        self.result = None;
        result.map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for ResultFuture {
    fn drop(&mut self) {
        if self.result.is_none() {
            return;
        }
        let mut waiting = lock(&self.inner.waiting);
        if let Some((number, _)) = waiting.replies.get(&self.key)
            && *number == self.number
        {
            waiting.replies.remove(&self.key);
            self.inner.count(&waiting);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::machine::Item;

    const CHARTER_ID: CharterId = CharterId::from_bytes([1; 16]);
    const AT: LogId = LogId { term: 1, index: 9 };

    fn request(sequence: u64) -> Request {
        Request {
            session: SessionId(7),
            sequence,
            unanswered: 0,
        }
    }

    /// Encodes an entry with a `Close` item, followed by one command per sequence number.
    fn payload(sequences: &[u64]) -> Bytes {
        let close = Item::Close {
            session: SessionId(7),
        };
        let mut items = vec![close];
        items.extend(sequences.iter().map(|sequence| Item::Commands {
            request: request(*sequence),
            count: 1,
            commands: Bytes::new(),
        }));
        let entry = Entry {
            now: 0,
            uptime: 0,
            check: None,
            items,
        };
        entry.encode().unwrap()
    }

    /// Simulates applying such an entry. Each item's reply holds the item's position.
    fn apply(outcomes: &LocalResults, charter_id: CharterId, sequences: &[u64]) -> usize {
        let place = |place: usize| ItemReply::Opened(SessionId(place as u64));
        let replies = (0..=sequences.len()).map(place).collect();
        let result = outcomes.take(charter_id, (AT, &payload(sequences)), replies);
        let count = result.len();
        result.into_iter().for_each(LocalResult::deliver);
        count
    }

    fn got(place: u64) -> Option<Reply> {
        Some((AT, ItemReply::Opened(SessionId(place))))
    }

    #[test]
    fn waiter_receives_its_own_reply() {
        let outcomes = LocalResults::default();
        assert_eq!(apply(&outcomes, CHARTER_ID, &[1, 2]), 0);
        let mut expected: Vec<_> = [1, 2, 3]
            .map(|n| outcomes.expect(CHARTER_ID, &request(n)))
            .into();
        assert_eq!(apply(&outcomes, CHARTER_ID, &[3, 4, 1]), 2);
        assert_eq!((&mut expected[0]).now_or_never(), got(3));
        assert_eq!((&mut expected[1]).now_or_never(), None);
        assert_eq!((&mut expected[2]).now_or_never(), got(1));
        // A repeated item has no waiter left.
        assert_eq!(apply(&outcomes, CHARTER_ID, &[3]), 0);
    }

    #[test]
    fn result_of_other_charter_is_ignored() {
        let outcomes = LocalResults::default();
        let expected = outcomes.expect(CHARTER_ID, &request(1));
        assert_eq!(apply(&outcomes, CharterId::from_bytes([2; 16]), &[1]), 0);
        assert_eq!(expected.now_or_never(), None);
    }

    #[test]
    fn dropped_waiter_is_removed_and_keeps_newer_waiter() {
        let outcomes = LocalResults::default();
        let mut first = outcomes.expect(CHARTER_ID, &request(1));
        let second = outcomes.expect(CHARTER_ID, &request(1));
        for _ in 0..2 {
            assert_eq!((&mut first).now_or_never(), None);
        }
        drop(first);
        assert_eq!(apply(&outcomes, CHARTER_ID, &[1]), 1);
        assert_eq!(second.now_or_never(), got(1));
        drop(outcomes.expect(CHARTER_ID, &request(2)));
        assert!(lock(&outcomes.inner.waiting).replies.is_empty());
        assert_eq!(outcomes.inner.count.load(Ordering::Relaxed), 0);
    }
}
