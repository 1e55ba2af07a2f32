//! Wakes a background task of a topic only when the state has work for it.
//!
//! A topic has about ten such tasks, and most entries concern none of them. So they do not each wake after each entry.
//! They leave their conditions here, and one task checks them all in a single look at the state.
//!
//! In the simulation `topics::idle`, three nodes with an idle queue wake 319 times a second, and 340 times without
//! this. An idle group needs 308.

use std::sync::Mutex;

use mosaik_base::rt::lock;
use tokio::sync::oneshot;

use crate::topics::state::log::Log;

/// Checks the condition of one task, and returns whether that task still waits.
type Waiter = Box<dyn FnMut(&Log) -> bool + Send>;

/// The waiting tasks. The lock is taken after that of the topic's state.
#[derive(Default)]
pub(super) struct Chores(Mutex<Vec<Waiter>>);

impl Chores {
    /// The receiver gets the first value that `find` returns in a [`check`](Self::check).
    pub(super) fn add<T: Send + 'static>(
        &self,
        mut find: impl FnMut(&Log) -> Option<T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let mut sender = Some(sender);
        lock(&self.0).push(Box::new(move |log| {
            let Some(waiting) = sender.take().filter(|sender| !sender.is_closed()) else {
                return false;
            };
            match find(log) {
                // The task may have stopped waiting just now.
                Some(work) => drop(waiting.send(work)),
                None => sender = Some(waiting),
            }
            sender.is_some()
        }));
        receiver
    }

    /// Wakes the tasks that have work, and forgets those that no longer wait.
    pub(super) fn check(&self, log: &Log) {
        lock(&self.0).retain_mut(|waiter| waiter(log));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_wakes_only_chores_with_work() {
        let chores = Chores::default();
        let reaches = |offset| move |log: &Log| (log.end.offset >= offset).then_some(offset);
        let [mut near, mut far, cancelled] = [1, 2, 3].map(|offset| chores.add(reaches(offset)));
        drop(cancelled);
        let mut log = Log::default();
        log.end.offset = 1;
        chores.check(&log);
        assert_eq!(near.try_recv(), Ok(1));
        assert_eq!(far.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        assert_eq!(lock(&chores.0).len(), 1);
    }
}
