//! The queue through which an operator's order reaches the task that carries it out.
//!
//! The operator's task submits a request, wakes the task that serves the queue, and awaits the result on the order's own
//! channel. Dropping the receiver withdraws the order, and dropping the order closes the receiver.
//!
//! Each kind of order has its own [`OrderQueue`], because the queue's owner determines how long an order stays valid. For
//! example, an order to replace a replica's state must fail when that replica stops, whereas an order to recover must
//! survive the restart of the replica that it causes.
//!
//! | order | owner | served by |
//! |---|---|---|
//! | recover from a lost quorum | the group's handles | `member/driver/recover.rs` |
//! | end or resume a charter | the group's handles | `member/driver/arbiter.rs` |
//! | switch the schema | the local member | `member/driver/types/upgrade.rs` |
//! | transfer the leadership, or remove a member | the local member | `member/driver/goals.rs` |
//! | copy a peer's state | the replica | `member/driver/repair.rs` |
//! | accept the local state as right | the replica | `member/comparison/catch_up.rs` |

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard},
};

use mosaik_base::rt::lock;
use tokio::sync::oneshot;

/// An operator's request, with the channel for its result.
#[derive(Debug)]
pub struct Order<R, T> {
    pub request: R,
    pub done: oneshot::Sender<T>,
}

impl<R, T> Order<R, T> {
    /// Whether the operator has stopped waiting for the result.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.done.is_closed()
    }

    pub fn reply(self, result: T) {
        // An operator that has stopped waiting finds the outcome in the group's status.
        drop(self.done.send(result));
    }
}

/// The waiting orders of one kind, oldest first.
///
/// Each submission discards the withdrawn orders, so the queue is bounded by the number of waiting callers. The member's
/// admin permits limit the callers from other nodes.
#[derive(Debug)]
pub(crate) struct OrderQueue<R, T>(Mutex<VecDeque<Order<R, T>>>);

impl<R, T> Default for OrderQueue<R, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<R, T> OrderQueue<R, T> {
    /// Queues a request. The caller must then wake the task that serves this queue.
    pub(crate) fn submit(&self, request: R) -> oneshot::Receiver<T> {
        push(&mut self.awaited(), request)
    }

    /// Like [`submit`](Self::submit), but returns `None` if `limit` orders are waiting already.
    pub(crate) fn try_submit(&self, request: R, limit: usize) -> Option<oneshot::Receiver<T>> {
        let mut orders = self.awaited();
        (orders.len() < limit).then(|| push(&mut orders, request))
    }

    /// Whether any operator still waits for a queued order.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.awaited().is_empty()
    }

    /// Takes the oldest order whose operator still waits.
    pub(crate) fn next_awaited(&self) -> Option<Order<R, T>> {
        self.awaited().pop_front()
    }

    /// Takes the newest order, even if its operator has stopped waiting.
    pub(crate) fn take_newest(&self) -> Option<Order<R, T>> {
        lock(&self.0).pop_back()
    }

    /// Takes all orders, even those whose operators have stopped waiting.
    pub(crate) fn take_all(&self) -> VecDeque<Order<R, T>> {
        std::mem::take(&mut lock(&self.0))
    }

    fn awaited(&self) -> MutexGuard<'_, VecDeque<Order<R, T>>> {
        let mut orders = lock(&self.0);
        orders.retain(|order| !order.is_withdrawn());
        orders
    }
}

fn push<R, T>(orders: &mut VecDeque<Order<R, T>>, request: R) -> oneshot::Receiver<T> {
    let (done, result) = oneshot::channel();
    orders.push_back(Order { request, done });
    result
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn withdrawn_order_is_skipped_and_frees_its_place() {
        let queue = OrderQueue::<u8, u8>::default();
        let first = queue.submit(1);
        let mut second = queue.submit(2);
        assert!(queue.try_submit(3, 2).is_none());

        drop(first);
        let third = queue.try_submit(3, 2).unwrap();
        let order = queue.next_awaited().unwrap();
        assert_eq!(order.request, 2);
        order.reply(20);
        assert_eq!(second.try_recv(), Ok(20));

        assert!(queue.is_awaited());
        drop(third);
        assert!(!queue.is_awaited());
    }

    #[test]
    fn dropped_queue_fails_its_orders() {
        let queue = OrderQueue::<(), ()>::default();
        let mut result = queue.submit(());
        assert_eq!(result.try_recv(), Err(TryRecvError::Empty));
        drop(queue);
        assert_eq!(result.try_recv(), Err(TryRecvError::Closed));
    }
}
