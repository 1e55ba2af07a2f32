//! Shares one amount of memory among the [journals](Journal) of a node. The largest journals lose their oldest events first.

use std::sync::{
    Arc, Mutex, Weak,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use mosaik_base::rt::lock;

use crate::proto::journal::Journal;

/// The journals are measured each time that they have gained this part of the budget.
const STEPS: usize = 32;

#[derive(Debug)]
pub(crate) struct EventBudget {
    /// In bytes.
    limit: usize,
    /// The bytes of events since the journals were measured.
    gained: AtomicUsize,
    journals: Mutex<Vec<Weak<Mutex<Journal>>>>,
}

impl EventBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            gained: AtomicUsize::new(0),
            journals: Mutex::default(),
        }
    }

    pub(super) fn add(&self, journal: &Arc<Mutex<Journal>>) {
        let journal = Arc::downgrade(journal);
        let mut journals = lock(&self.journals);
        journals.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&journal));
        journals.push(journal);
    }

    /// Records that a journal has gained events. The caller must not hold that journal's lock.
    pub(super) fn spend(&self, bytes: usize) {
        if bytes == 0 || self.gained.fetch_add(bytes, Relaxed) + bytes < self.limit / STEPS {
            return;
        }
        self.gained.store(0, Relaxed);
        let journals = Vec::from_iter(lock(&self.journals).iter().filter_map(Weak::upgrade));
        // A query may hold a journal for long, and must not delay another group. The next step measures that journal.
        let unlocked = || {
            journals
                .iter()
                .filter_map(|journal| journal.try_lock().ok())
        };
        let sizes = unlocked().map(|journal| journal.bytes()).collect();
        if let Some(share) = fair_share(sizes, self.limit) {
            unlocked().for_each(|mut journal| journal.shrink_to(share));
        }
    }
}

/// The size to which the largest journals must shrink, or `None` if all journals fit.
fn fair_share(mut sizes: Vec<usize>, mut room: usize) -> Option<usize> {
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let share = room / (sizes.len() - index);
        if *size > share {
            return Some(share);
        }
        room -= size;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_journals_leave_their_room_to_large_ones() {
        for (sizes, expected) in [
            (vec![], None),
            (vec![90, 10], None),
            (vec![91, 10], Some(90)),
            (vec![80, 0, 20, 50], Some(40)),
        ] {
            assert_eq!(fair_share(sizes, 100), expected);
        }
    }
}
