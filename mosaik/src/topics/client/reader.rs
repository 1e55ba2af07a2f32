//! Reads pages from any member that has them, and takes names.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::{
    id::PeerId,
    rt::{self, lock},
};
use tracing::{debug, warn};

use super::{
    access::{Access, Host, RETRY, insist, newest_layout},
    attempts::{Attempts, Overdue, Progress},
};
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
    /// The member to ask first.
    host: Option<(PeerId, Host)>,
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
        let mut attempts = Attempts::default();
        let mut failure = None;
        loop {
            self.access.check_open()?;
            let result = Box::pin(self.ask_any(&mut attempts, failure.take())).await;
            *lock(&self.obstacle) = result.as_ref().err().map(Failure::to_string);
            let mut pause = Duration::ZERO;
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
                        pause = REFUSED_PAUSE;
                    }
                }
                Err(Failure::Unavailable(why)) => {
                    if began.elapsed() >= PATIENCE && !std::mem::replace(&mut has_warned, true) {
                        warn!(topic = self.access.topic(), why, "a consumer waits");
                    }
                }
            }
            // The overdue attempts continue during the pause.
            let paused: Overdue = Box::pin(rt::sleep(pause + retry.delay()));
            if let Some(result) = self.wait(&mut attempts, None, paused, &mut failure).await {
                return result;
            }
        }
    }

    /// Asks the last member again, and then each member once. `failure` is that of an attempt which has ended since the last round.
    async fn ask_any(
        &mut self,
        attempts: &mut Attempts,
        mut failure: Option<Failure>,
    ) -> Result<Page, Failure> {
        // No member has the default, so a reader waits until its client has chosen a charter.
        self.read.charter = Some(
            self.access
                .charter()
                .or(self.read.charter)
                .unwrap_or_default(),
        );
        let mut peers = None;
        loop {
            let (awaited, overdue) = if let Some((peer, host)) = self.host.take() {
                let request = Request::Read(self.read.clone());
                (Some(peer), attempts.ask(peer, host, request))
            } else if let Some(peer) = peers
                .get_or_insert_with(|| self.access.hosts().into_iter())
                .find(|peer| !attempts.includes(peer))
            {
                (Some(peer), attempts.dial(self.access.clone(), peer))
            } else if failure.is_none() && !attempts.is_empty() {
                // All members are overdue, so there is nobody to ask again.
                (None, Box::pin(std::future::pending()) as Overdue)
            } else {
                break;
            };
            if let Some(result) = self.wait(attempts, awaited, overdue, &mut failure).await {
                return result.map_err(Failure::Read);
            }
        }
        Err(match failure {
            // The silent member may have the segment that the others lack.
            Some(Failure::Read(_)) if attempts.is_asking() => {
                Failure::unavailable("a member has not answered yet")
            }
            Some(failure) => failure,
            None => Failure::unavailable("no node is known to store the topic"),
        })
    }

    /// Runs the attempts until that of the `awaited` member ends or is overdue. Without such a member, any attempt counts.
    ///
    /// Returns a page, or an error that all members would report. Any other error goes to `failure`.
    async fn wait(
        &mut self,
        attempts: &mut Attempts,
        awaited: Option<PeerId>,
        mut overdue: Overdue,
        failure: &mut Option<Failure>,
    ) -> Option<Result<Page, ReadError>> {
        loop {
            let (peer, result) = tokio::select! {
                biased;
                Some(ended) = attempts.next() => ended,
                () = &mut overdue => return None,
            };
            match result {
                Ok(Progress::Connected(host)) => self.host = Some((peer, host)),
                Ok(Progress::Answered(host, page)) => {
                    self.host = Some((peer, host));
                    return Some(Ok(page));
                }
                Err(Failure::Read(error)) if !is_of_one_member(&error) => return Some(Err(error)),
                // A member that declines says more than one that cannot be reached.
                Err(Failure::Unavailable(_)) if matches!(failure, Some(Failure::Read(_))) => {}
                Err(latest) => *failure = Some(latest),
            }
            if awaited.is_none_or(|awaited| awaited == peer) {
                return None;
            }
        }
    }
}

fn is_of_one_member(error: &ReadError) -> bool {
    matches!(error, ReadError::Missing { .. } | ReadError::Refused(_))
}
