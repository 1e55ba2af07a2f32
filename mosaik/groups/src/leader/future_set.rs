//! A set of futures that is cheap while it holds only one.
//!
//! `FuturesUnordered` wakes its own task whenever it has polled all its futures. tokio treats that as a yield, and wakes
//! another thread with a system call. A lone read would pay for that each time it waits.

use std::task::{Context, Poll, ready};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};

/// Futures that run concurrently in the task that polls the set.
pub(super) struct FutureSet<T> {
    /// The only future. If this is set, `many` is empty.
    lone: Option<BoxFuture<'static, T>>,
    many: FuturesUnordered<BoxFuture<'static, T>>,
}

impl<T> Default for FutureSet<T> {
    fn default() -> Self {
        Self {
            lone: None,
            many: FuturesUnordered::new(),
        }
    }
}

impl<T> FutureSet<T> {
    pub(super) fn len(&self) -> usize {
        usize::from(self.lone.is_some()) + self.many.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a future. It starts with the next poll of the set.
    pub(super) fn push(&mut self, future: BoxFuture<'static, T>) {
        if self.is_empty() {
            self.lone = Some(future);
        } else {
            self.many.extend(self.lone.take());
            self.many.push(future);
        }
    }

    /// Returns the output of a completed future. An empty set is pending.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<T> {
        if let Some(lone) = &mut self.lone {
            let output = ready!(lone.poll_unpin(cx));
            self.lone = None;
            return Poll::Ready(output);
        }
        ready!(self.many.poll_next_unpin(cx)).map_or(Poll::Pending, Poll::Ready)
    }
}
