//! A consumer's hold on its name: the claim and the commits.

use std::{collections::BTreeSet, sync::Mutex};

use mosaik_base::rt::{self, lock};
use tracing::warn;

use super::{
    access::{Access, call},
    reader::Reader,
};
use crate::topics::{
    error::{CommitError, ReadError},
    message::{Page, Start},
    state::{
        consumer::{Commit, Renew, Role},
        position::TopicPosition,
    },
};

pub(crate) struct Holder {
    pub(super) access: Access,
    pub(super) name: String,
    /// Distinguishes this handle from other consumers of the name.
    pub(super) number: u64,
    /// Whether the consumer's own start overrides the stored position.
    is_exact: bool,
    /// The end of the latest page, which the application may have yet to see.
    furthest: Mutex<TopicPosition>,
}

impl Holder {
    pub(crate) fn new(access: &Access, name: String, is_exact: bool) -> Self {
        Self {
            access: access.clone(),
            name,
            number: rt::random_u64(),
            is_exact,
            furthest: Mutex::default(),
        }
    }

    /// Takes the name before the first page.
    pub(super) async fn next_page(&self, reader: &mut Reader) -> Result<Page, ReadError> {
        if reader.read.holder.is_none() {
            Box::pin(self.claim(reader)).await?;
        }
        let page = reader.next().await?;
        *lock(&self.furthest) = page.through;
        Ok(page)
    }

    async fn claim(&self, reader: &mut Reader) -> Result<(), ReadError> {
        let role = Role::Consumer {
            holder: self.number,
        };
        let stored = reader.claim(&self.name, role).await?.position;
        reader.read.holder = Some((self.name.clone(), self.number));
        if self.is_exact {
            return Ok(());
        }
        if matches!(reader.read.start, Start::After(own) if own.offset > stored.offset) {
            warn!(
                topic = self.access.topic(),
                consumer = self.name,
                "the name's stored position overrides `resume`, so messages repeat; use `resume_exactly`"
            );
        }
        reader.read.start = Start::After(stored);
        Ok(())
    }

    pub(super) async fn commit(&self, position: TopicPosition) -> Result<(), CommitError> {
        let commit = Commit {
            name: self.name.clone(),
            holder: self.number,
            position,
        };
        let is_stored = call(&self.access.caller, &commit).await;
        if is_stored.map_err(unavailable)? {
            return Ok(());
        }
        Box::pin(self.renew(commit)).await
    }

    /// Commits in the present charter, if this handle still holds the name.
    ///
    /// A claim ends with its charter, because a recovery can undo messages and give their offsets to others.
    async fn renew(&self, commit: Commit) -> Result<(), CommitError> {
        let charter = self.confirm_history(commit.position).await?;
        match call(&self.access.caller, &Renew { charter, commit }).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(CommitError::Replaced),
            Err(error) => Err(unavailable(error)),
        }
    }

    /// Returns the present charter, if it has the message at `position`, and each message that this handle has read.
    async fn confirm_history(&self, position: TopicPosition) -> Result<[u8; 16], CommitError> {
        let furthest = *lock(&self.furthest);
        let mut reader = Reader::new(self.access.clone(), Start::After(furthest));
        // A handle that was merely replaced learns that here, and sends no `Renew`.
        reader.read.holder = Some((self.name.clone(), self.number));
        reader.read.keys = Some(BTreeSet::new());
        let page = rt::timeout(self.access.caller.timeout, reader.next()).await;
        match page.map_err(unavailable)? {
            Ok(page) if position.offset > page.end => Err(CommitError::Replaced),
            // The member has checked the holder first, and `recv` reports the gap.
            Ok(_) | Err(ReadError::Dropped { .. }) => Ok(reader.read.charter.unwrap_or_default()),
            // A lost segment proves nothing about the messages before it.
            Err(ReadError::Replaced | ReadError::OtherHistory | ReadError::Lost { .. }) => {
                Err(CommitError::Replaced)
            }
            Err(error) => Err(unavailable(error)),
        }
    }
}

fn unavailable(why: impl ToString) -> CommitError {
    CommitError::Unavailable(why.to_string())
}
