//! A consumer's hold on its name: the claim and the commits.

use std::{collections::BTreeSet, sync::Mutex};

use tokio::sync::RwLock;
use tracing::warn;

use super::{
    access::{Access, call},
    reader::Reader,
};
use crate::{
    rt::{self, lock},
    topics::{
        error::{CommitError, ReadError},
        message::{Page, Request, Start},
        state::{
            consumer::{Claim, Commit, IfNew, Role},
            position::TopicPosition,
        },
        summary::Summary,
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
    /// Excludes other commits while the claim is renewed.
    renewal: RwLock<()>,
}

impl Holder {
    pub(crate) fn new(access: &Access, name: String, is_exact: bool) -> Self {
        Self {
            access: access.clone(),
            name,
            number: rt::random_u64(),
            is_exact,
            furthest: Mutex::default(),
            renewal: RwLock::default(),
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
        let stored = reader.claim(&self.name, self.role()).await?.position;
        reader.read.holder = Some((self.name.clone(), self.number));
        if self.is_exact {
            return Ok(());
        }
        if matches!(reader.read.start, Start::After(own) if own.offset > stored.offset) {
            warn!(
                topic = self.access.topic(),
                consumer = self.name,
                "the name's stored position overrides `resume`, so datums repeat; use `resume_exactly`"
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
        let store = || call(&self.access.caller, &commit);
        let shared = self.renewal.read().await;
        if store().await.map_err(unavailable)? {
            return Ok(());
        }
        drop(shared);
        let _alone = self.renewal.write().await;
        Box::pin(self.renew()).await?;
        store()
            .await
            .map_err(unavailable)?
            .then_some(())
            .ok_or(CommitError::Replaced)
    }

    /// Claims the name in the present charter, if this handle still holds it and has read only datums of the present history.
    ///
    /// A claim ends with its charter, because a recovery can undo datums and give their offsets to others.
    async fn renew(&self) -> Result<(), CommitError> {
        let caller = &self.access.caller;
        let stored = self.stored_position().await;
        let furthest = *lock(&self.furthest);
        let mut reader = Reader::new(self.access.clone(), Start::After(furthest));
        reader.read.holder = Some((self.name.clone(), self.number));
        reader.read.keys = Some(BTreeSet::new());
        let page = rt::timeout(caller.timeout, reader.next()).await;
        match page.map_err(unavailable)? {
            // The member has checked the holder first, and `recv` reports the gap.
            Ok(_) | Err(ReadError::Dropped { .. }) => {}
            // A lost segment proves nothing about the datums before it.
            Err(ReadError::Replaced | ReadError::OtherHistory | ReadError::Lost { .. }) => {
                return Err(CommitError::Replaced);
            }
            Err(error) => return Err(unavailable(error)),
        }
        let stored = stored?;
        if self.claim_again(self.number).await? == stored {
            return Ok(());
        }
        // A `seek` has come between the check and the claim. No commit of this handle may undo it.
        self.claim_again(rt::random_u64()).await?;
        Err(CommitError::Replaced)
    }

    async fn stored_position(&self) -> Result<Option<TopicPosition>, CommitError> {
        let leader = self.access.group().leader();
        let leader = leader.ok_or_else(|| unavailable("no leader is known"))?;
        let mut host = self.access.dial(leader).await.map_err(unavailable)?;
        let summary: Summary = host.ask(&Request::Summary).await.map_err(unavailable)?;
        let own = summary
            .consumers
            .iter()
            .find(|(name, _)| *name == self.name);
        Ok(own.map(|(_, position)| *position))
    }

    /// Gives an existing name to a holder, and returns the name's position.
    async fn claim_again(&self, holder: u64) -> Result<Option<TopicPosition>, CommitError> {
        let claim = Claim {
            name: self.name.clone(),
            role: Role::Consumer { holder },
            if_new: IfNew::Decline,
        };
        let claimed = call(&self.access.caller, &claim)
            .await
            .map_err(unavailable)?;
        Ok(claimed
            .map_err(unavailable)?
            .map(|claimed| claimed.position))
    }

    fn role(&self) -> Role {
        Role::Consumer {
            holder: self.number,
        }
    }
}

fn unavailable(why: impl ToString) -> CommitError {
    CommitError::Unavailable(why.to_string())
}
