//! Reads pages from any member that has them, and takes names.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::{self, lock};
use tracing::{debug, warn};

use super::access::{Access, Host, RETRY, insist, newest_layout};
use crate::{
    groups::GroupError,
    topics::{
        error::ReadError,
        message::{Failure, Page, Read, Request, Start},
        state::{
            block::Layout,
            consumer::{Claim, Claimed, IfNew, Role},
        },
    },
};

/// A missing segment or a refusal becomes an error after this time, because a member that serves the reader may be restarting.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time between attempts after a refusal. A new ticket on either side can end the refusal at any moment.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Reader {
    pub(crate) access: Access,
    /// The next request.
    pub(crate) read: Read,
    /// Why the last attempt has failed.
    pub(crate) obstacle: Arc<Mutex<Option<String>>>,
    host: Option<Host>,
}

impl Reader {
    pub(crate) fn new(access: Access, start: Start) -> Self {
        Self {
            access,
            read: Read {
                start,
                ..Read::default()
            },
            obstacle: Arc::default(),
            host: None,
        }
    }

    /// Returns the next page, which may be empty. Waits while the topic is offline. The first page comes without a wait for messages.
    pub(crate) async fn next(&mut self) -> Result<Page, ReadError> {
        let page = self.fetch().await?;
        self.read.start = Start::After(page.through);
        self.read.waits = true;
        self.read
            .layouts
            .extend(page.layouts.iter().map(Layout::id));
        Ok(page)
    }

    /// Takes a name. A new name begins at the reader's start.
    pub(crate) async fn claim(&mut self, name: &str, role: Role) -> Result<Claimed, ReadError> {
        let mut if_new = if self.read.start == Start::Oldest {
            IfNew::Oldest
        } else {
            IfNew::Decline
        };
        loop {
            match self.claim_with(name, role, if_new).await? {
                Some(claimed) => return Ok(claimed),
                None => if_new = IfNew::After(self.fetch().await?.after),
            }
        }
    }

    /// Like [`claim`](Self::claim), for a worker. Only a worker that chooses its start creates a removed queue again.
    pub(crate) async fn claim_queue(
        &mut self,
        name: &str,
        role: Role,
    ) -> Result<Claimed, ReadError> {
        if self.read.start == Start::Oldest {
            if let Some(claimed) = self.claim_with(name, role, IfNew::Decline).await? {
                return Ok(claimed);
            }
            if Box::pin(self.is_removed(name)).await? {
                return Err(ReadError::Refused(format!(
                    "an operator has removed the queue `{name}`, and a new one would repeat its finished jobs: \
                     retire this worker, or give it a start such as `latest()`, or another queue name"
                )));
            }
        }
        self.claim(name, role).await
    }

    /// Waits while the topic has no leader.
    async fn is_removed(&self, queue: &str) -> Result<bool, ReadError> {
        let request = Request::IsRemoved(queue.into());
        let mut retry = RETRY;
        loop {
            self.access.check_open()?;
            if let Some(leader) = self.access.group().leader() {
                match self.access.ask(leader, &request).await {
                    Ok(is_removed) => return Ok(is_removed),
                    Err(failure) => debug!(queue, %failure, "a new queue waits for the leader"),
                }
            }
            rt::sleep(retry.delay()).await;
        }
    }

    pub(crate) async fn claim_with(
        &mut self,
        name: &str,
        role: Role,
        if_new: IfNew,
    ) -> Result<Option<Claimed>, ReadError> {
        let claim = Claim {
            name: name.into(),
            role,
            if_new,
        };
        let began = rt::now();
        loop {
            match insist(&self.access.caller, &claim).await {
                Err(GroupError::SessionExpired) => {}
                Err(GroupError::Unavailable(why))
                    if why.lacks_ticket() && began.elapsed() < PATIENCE =>
                {
                    rt::sleep(REFUSED_PAUSE).await
                }
                // A worker's codec needs the newest layout last, and the stored result of a claim has no order.
                Ok(Ok(Some(mut claimed))) if claimed.layouts.len() > 1 => {
                    if let Ok(newest) = newest_layout(&self.access.caller).await {
                        claimed.layouts.extend(newest);
                        return Ok(Some(claimed));
                    }
                    // The next claim waits for the topic, or says why the handle has ended.
                    rt::sleep(REFUSED_PAUSE).await;
                }
                result => {
                    return result
                        .map_err(ReadError::of_group)?
                        .map_err(ReadError::Refused);
                }
            }
        }
    }

    async fn fetch(&mut self) -> Result<Page, ReadError> {
        let mut retry = RETRY;
        let began = rt::now();
        let mut has_warned = false;
        let mut declined_at = None;
        loop {
            self.access.check_open()?;
            let result = Box::pin(self.ask_any()).await;
            *lock(&self.obstacle) = result.as_ref().err().map(Failure::to_string);
            match result {
                Ok(page) => return Ok(page),
                Err(Failure::Read(error)) => {
                    if !is_of_one_member(&error)
                        || declined_at.get_or_insert_with(rt::now).elapsed() >= PATIENCE
                    {
                        return Err(error);
                    }
                    if matches!(error, ReadError::Refused(_)) {
                        retry.reset();
                        rt::sleep(REFUSED_PAUSE).await;
                    }
                }
                Err(Failure::Unavailable(why)) => {
                    if began.elapsed() >= PATIENCE && !std::mem::replace(&mut has_warned, true) {
                        warn!(topic = self.access.topic(), why, "a consumer waits");
                    }
                }
            }
            rt::sleep(retry.delay()).await;
        }
    }

    /// Asks the last member again, and then each member once.
    async fn ask_any(&mut self) -> Result<Page, Failure> {
        // No member has the default, so a reader waits until its client has chosen a charter.
        self.read.charter = Some(
            self.access
                .charter()
                .or(self.read.charter)
                .unwrap_or_default(),
        );
        let request = Request::Read(self.read.clone());
        let mut failure = Failure::unavailable("no node is known to store the topic");
        let mut peers = None;
        loop {
            let host = match self.host.take() {
                Some(host) => Ok(host),
                None => match peers
                    .get_or_insert_with(|| self.access.hosts().into_iter())
                    .next()
                {
                    Some(peer) => self.access.dial(peer).await,
                    None => return Err(failure),
                },
            };
            let answer = match host {
                Ok(mut host) => host.ask(&request).await.inspect(|_| self.host = Some(host)),
                Err(failure) => Err(failure),
            };
            match answer {
                Err(Failure::Read(error)) if is_of_one_member(&error) => failure = error.into(),
                Err(Failure::Unavailable(_)) if matches!(failure, Failure::Read(_)) => {}
                Err(unavailable @ Failure::Unavailable(_)) => failure = unavailable,
                answer => return answer,
            }
        }
    }
}

fn is_of_one_member(error: &ReadError) -> bool {
    matches!(error, ReadError::Missing { .. } | ReadError::Refused(_))
}
