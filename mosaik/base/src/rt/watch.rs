//! A deterministic watch channel. Receivers see only the latest value.
//!
//! Tokio's watch channel wakes receivers in random order. This channel wakes them in the order in
//! which they started waiting, as the simulation requires.

use std::{
    fmt,
    ops::Deref,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicUsize, Ordering},
    },
};

use tokio::sync::Notify;

/// Creates a channel. The initial `value` counts as seen.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

struct Shared<T> {
    slot: RwLock<Slot<T>>,
    changed: Notify,
    senders: AtomicUsize,
    receivers: AtomicUsize,
}

struct Slot<T> {
    version: u64,
    value: T,
    is_news: Option<Filter<T>>,
}

/// Decides whether a new value wakes the receivers.
type Filter<T> = Box<dyn FnMut(&T) -> bool + Send + Sync>;

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, Slot<T>> {
        self.slot.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Slot<T>> {
        self.slot.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sending half. Dropping the last clone closes the channel and wakes the receivers.
pub struct Sender<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Sender<T> {
    /// A sender without receivers.
    pub fn new(value: T) -> Self {
        let shared = Shared {
            slot: RwLock::new(Slot {
                version: 0,
                value,
                is_news: None,
            }),
            changed: Notify::new(),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Creates a receiver for which the current value counts as seen.
    pub fn subscribe(&self) -> Receiver<T> {
        self.shared.receivers.fetch_add(1, Ordering::Relaxed);
        Receiver {
            seen: self.shared.read().version,
            shared: self.shared.clone(),
        }
    }

    /// Replaces the value if there is a receiver.
    ///
    /// # Errors
    /// If there is no receiver, returns `value` and leaves the channel unchanged.
    pub fn send(&self, value: T) -> Result<(), T> {
        if self.shared.receivers.load(Ordering::Acquire) == 0 {
            return Err(value);
        }
        self.send_replace(value);
        Ok(())
    }

    /// Replaces the value and returns the previous value.
    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|current| std::mem::swap(current, &mut value));
        value
    }

    /// Changes the value in place.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Changes the value in place. Notifies receivers if `modify` returns true, and returns that
    /// result.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let mut guard = self.shared.write();
        let slot = &mut *guard;
        let modified = modify(&mut slot.value);
        if modified
            && slot
                .is_news
                .as_mut()
                .is_none_or(|is_news| is_news(&slot.value))
        {
            slot.version += 1;
            drop(guard);
            self.shared.changed.notify_waiters();
        }
        modified
    }

    /// Borrows the current value. Do not hold the guard across an await.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.shared.read())
    }
}

impl<T: PartialEq> Sender<T> {
    /// Replaces the value. Notifies receivers only if the value differs.
    pub fn send_if_changed(&self, value: T) {
        self.send_if_modified(|current| std::mem::replace(current, value) != *current);
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.shared.senders.fetch_add(1, Ordering::Relaxed);
        Self {
            shared: self.shared.clone(),
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.shared.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.shared.changed.notify_waiters();
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sender").field(&*self.borrow()).finish()
    }
}

/// The receiving half. A clone inherits the last seen version.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl<T> Receiver<T> {
    /// Borrows the value without marking it as seen. Do not hold the guard across an await.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.shared.read())
    }

    /// Borrows the value and marks it as seen. Do not hold the guard across an await.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let slot = self.shared.read();
        self.seen = slot.version;
        Ref(slot)
    }

    /// From now on, a value counts as changed only if `is_news` says so. This holds for all receivers. Use it for a
    /// channel whose sender belongs to another library.
    pub fn filter_changes(&self, is_news: Filter<T>) {
        self.shared.write().is_news = Some(is_news);
    }

    /// Marks the current value as unseen.
    pub fn mark_changed(&mut self) {
        self.seen = self.shared.read().version.wrapping_sub(1);
    }

    /// Marks the current value as seen.
    pub fn mark_unchanged(&mut self) {
        self.seen = self.shared.read().version;
    }

    /// Waits for a value that was not seen, and marks it as seen. Cancel-safe.
    ///
    /// # Errors
    /// Fails if there is no unseen value and all senders are dropped.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        changed(&self.shared, &mut self.seen).await
    }

    /// Waits until the value satisfies `wanted`, and marks it as seen. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the value does not satisfy `wanted` and all senders are dropped.
    pub async fn wait_for(
        &mut self,
        mut wanted: impl FnMut(&T) -> bool,
    ) -> Result<Ref<'_, T>, Closed> {
        let Self { shared, seen } = self;
        loop {
            {
                let slot = shared.read();
                *seen = slot.version;
                if wanted(&slot.value) {
                    return Ok(Ref(slot));
                }
            }
            changed(shared, seen).await?;
        }
    }
}

async fn changed<T>(shared: &Shared<T>, seen: &mut u64) -> Result<(), Closed> {
    loop {
        let changed = shared.changed.notified();
        tokio::pin!(changed);
        changed.as_mut().enable();
        // Read before the version: the last sender may send a value just before it is dropped.
        let is_closed = shared.senders.load(Ordering::Acquire) == 0;
        let version = shared.read().version;
        if std::mem::replace(seen, version) != version {
            return Ok(());
        }
        if is_closed {
            return Err(Closed);
        }
        changed.await;
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receivers.fetch_add(1, Ordering::Relaxed);
        Self {
            shared: self.shared.clone(),
            seen: self.seen,
        }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Release);
    }
}

impl<T: fmt::Debug> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Receiver").field(&*self.borrow()).finish()
    }
}

/// All senders are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("watch channel closed")]
pub struct Closed;

/// A read guard for the value.
pub struct Ref<'a, T>(RwLockReadGuard<'a, Slot<T>>);

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn latest_value_is_seen_once() {
        let (sender, mut receiver) = channel(0);
        sender.send_replace(1);
        assert_eq!(sender.send_replace(2), 1);
        receiver.changed().await.unwrap();
        assert_eq!(*receiver.borrow_and_update(), 2);
        assert!(!sender.send_if_modified(|_| false));
        drop(sender);
        assert_eq!(receiver.changed().await, Err(Closed));
        assert!(receiver.wait_for(|value| *value == 3).await.is_err());
        assert_eq!(*receiver.wait_for(|value| *value == 2).await.unwrap(), 2);
    }

    #[tokio::test]
    async fn mark_changed_makes_value_unseen() {
        let (_sender, mut receiver) = channel(7);
        receiver.mark_changed();
        receiver.changed().await.unwrap();
        receiver.mark_changed();
        receiver.mark_unchanged();
        assert!(futures::FutureExt::now_or_never(receiver.changed()).is_none());
    }

    #[tokio::test]
    async fn remaining_sender_keeps_channel_open() {
        let (sender, mut receiver) = channel(0);
        let other = sender.clone();
        drop(sender);
        assert!(futures::FutureExt::now_or_never(receiver.changed()).is_none());
        other.send_modify(|value| *value += 1);
        receiver.changed().await.unwrap();
    }

    #[test]
    fn send_without_receivers_fails() {
        let (sender, receiver) = channel(0);
        let other = receiver.clone();
        drop(receiver);
        assert_eq!(sender.send(1), Ok(()));
        drop(other);
        assert_eq!(sender.send(2), Err(2));
        assert_eq!(*sender.borrow(), 1);
        let receiver = sender.subscribe();
        assert_eq!(sender.send(3), Ok(()));
        assert_eq!(*receiver.borrow(), 3);
    }

    #[tokio::test]
    async fn waiters_are_woken_in_order() {
        let (sender, receiver) = channel(0);
        let order = Arc::new(Mutex::new(Vec::new()));
        let tasks: Vec<_> = (0..50)
            .map(|n| {
                let mut receiver = receiver.clone();
                let order = order.clone();
                #[expect(clippy::disallowed_methods, reason = "this is a part of `rt`")]
                tokio::task::spawn(async move {
                    receiver.changed().await.unwrap();
                    order.lock().unwrap().push(n);
                })
            })
            .collect();
        tokio::task::yield_now().await;
        sender.send_replace(1);
        for task in tasks {
            task.await.unwrap();
        }
        assert!(order.lock().unwrap().is_sorted());
    }

    #[test]
    fn filtered_value_is_stored_without_a_change() {
        let (sender, mut receiver) = channel(0);
        sender
            .subscribe()
            .filter_changes(Box::new(|value| *value > 1));
        for (value, is_news) in [(1, false), (2, true)] {
            sender.send_replace(value);
            assert_eq!(
                futures::FutureExt::now_or_never(receiver.changed()).is_some(),
                is_news
            );
            assert_eq!(*receiver.borrow(), value);
        }
    }
}
