//! Holds the leader's [`Draft`], which the proposer runs and other tasks save or discard.
//!
//! The draft is a hidden copy of the state, on which the leader runs each entry before it proposes that entry.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use mosaik_base::rt::{self, lock};

use crate::{
    common::guard::dropping,
    machine::Draft,
    proto::log_id::LogId,
    raft::Node,
    snapshot::{format::Snapshot, state_image::StateImage, store::SnapshotStore},
    storage::GroupLog,
};

/// The draft of one member. A deposed leader keeps it until its last entry is shown or dropped, because no replica may be
/// able to reproduce that entry.
#[derive(Debug, Default)]
pub(crate) struct Drafts {
    /// Empty while the proposer runs an entry.
    draft: Mutex<Option<Draft>>,
    facts: Mutex<Option<Facts>>,
    /// The right to append to the log. Commands see the index of their entry, so the proposer predicts that index when it runs
    /// the draft. Whoever else appends holds this lock too, or the prediction would be wrong.
    append_lock: tokio::sync::Mutex<()>,
    /// The term in which the leader's own replica could not reproduce a sealed outcome. The draft may then be the only state
    /// with that outcome, so for the rest of the term, the proposer runs no entry on it before its last one is shown.
    differed_in: Mutex<Option<u64>>,
}

/// The draft's position and size, which other tasks can read even while the proposer runs an entry on it.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// The last entry that the draft has run.
    pub(crate) last: LogId,
    /// See [`Draft::is_small`].
    pub(crate) is_small: bool,
    /// Set once the log might end with another entry than the draft's last. The proposer then needs a new draft.
    pub(super) is_spoiled: Arc<AtomicBool>,
}

impl Drafts {
    pub(crate) fn facts(&self) -> Option<Facts> {
        lock(&self.facts).clone()
    }

    /// Keeps the proposer from appending entries until the guard is dropped.
    pub(crate) async fn append_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.append_lock.lock().await
    }

    /// Makes the proposer clone the replica's state before its next entry.
    pub(crate) fn spoil(&self) {
        if let Some(facts) = &*lock(&self.facts) {
            facts.is_spoiled.store(true, Relaxed);
        }
    }

    /// Frees a draft that has run an entry which Raft has rejected.
    ///
    /// The caller must hold the append lock. Another entry could otherwise get the id of the rejected one, and the draft would
    /// pass for the state at that entry.
    pub(crate) async fn discard_if_rejected(&self, node: &Node) {
        if let Ok(Some(end)) = node.log_end().await {
            self.discard_if_beyond(end);
        }
    }

    fn discard_if_beyond(&self, end: LogId) {
        let last = self.facts().map(|facts| facts.last);
        // If the log ends in a later term, a later leader may have replaced the draft's entry. `DraftKeeper` handles that case.
        if last.is_some_and(|last| last.term == end.term && last.index > end.index) {
            self.discard();
        }
    }

    /// Frees the draft, if its last entry is still `last`.
    pub(crate) async fn discard_at(&self, last: LogId) {
        let _appending = self.append_lock().await;
        if self.facts().is_some_and(|facts| facts.last == last) {
            self.discard();
        }
    }

    /// Saves the draft as the spare snapshot, if its last entry is `last`. `limit` may put a time limit on the encoding.
    pub(crate) async fn save_at(
        self: &Arc<Self>,
        last: LogId,
        (store, log): (&SnapshotStore, &GroupLog),
        limit: impl FnOnce(StateImage) -> StateImage,
    ) -> io::Result<Option<Snapshot>> {
        let Some(image) = self.freeze_at(last).await else {
            return Ok(None);
        };
        let spare = store.write(limit(image)).await?;
        store.keep_spare(log, spare.clone()).await?;
        Ok(Some(spare))
    }

    async fn freeze_at(self: &Arc<Self>, last: LogId) -> Option<StateImage> {
        let drafts = self.clone();
        rt::blocking(move || {
            let draft = lock(&drafts.draft);
            let draft = draft.as_ref().filter(|draft| draft.last() == Some(last))?;
            draft.freeze()
        })
        .await
    }

    /// Records that the replica could not reproduce an outcome that this member has sealed in `term`.
    pub(crate) fn note_difference(&self, term: u64) {
        *lock(&self.differed_in) = Some(term);
    }

    pub(super) fn has_differed_in(&self, term: u64) -> bool {
        *lock(&self.differed_in) == Some(term)
    }

    pub(super) fn take(&self) -> Option<Draft> {
        lock(&self.draft).take()
    }

    /// Stores a new draft, or puts back the one that was [taken](Self::take). Returns the flag that marks the draft as spoiled.
    pub(super) fn put(&self, draft: Draft, last: LogId) -> Arc<AtomicBool> {
        let mut facts = lock(&self.facts);
        let is_spoiled = facts.take().map(|facts| facts.is_spoiled);
        let is_spoiled = is_spoiled.unwrap_or_default();
        *facts = Some(Facts {
            last,
            is_small: draft.is_small(),
            is_spoiled: is_spoiled.clone(),
        });
        drop(facts);
        *lock(&self.draft) = Some(draft);
        is_spoiled
    }

    pub(super) fn discard(&self) {
        *lock(&self.facts) = None;
        let draft = self.take();
        // The drop is user code.
        dropping(|| drop(draft));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        machine::{Applier, Machine, fixtures::Noted},
        proto::founding::charter::CharterId,
    };

    #[test]
    fn only_a_draft_beyond_the_log_of_its_term_is_rejected() {
        let charter_id = CharterId::from_bytes([1; 16]);
        let replica = Applier::new(Machine::plain::<Noted>(), charter_id, None).unwrap();
        // A later leader may have replaced the draft's entry, which `DraftKeeper` finds out.
        for (term, index, is_kept) in [(2, 5, true), (2, 6, true), (2, 4, false), (3, 4, true)] {
            let drafts = Drafts::default();
            drafts.put(Draft::of(&replica).unwrap(), LogId { term: 2, index: 5 });
            drafts.discard_if_beyond(LogId { term, index });
            let kept = [drafts.facts().is_some(), drafts.take().is_some()];
            assert_eq!(kept, [is_kept; 2], "{term} {index}");
        }
    }
}
