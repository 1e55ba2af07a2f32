//! The calls of an operator.

use std::{collections::BTreeSet, fmt, ops::RangeInclusive, sync::Arc, time::Duration};

use mosaik_net::declare::Description;

use super::{
    connection::Connection,
    files,
    json::Schemas,
    view::{
        DeadLetter, FileCheck, MemberFiles, MemberView, OperatorError, Place, PostponedJobs,
        TopicLimits, TopicView, offsets,
    },
};
use crate::{
    groups::Groups,
    operator::Settings,
    topics::{
        api::builder::reach_topic,
        message::Request,
        state::{order::Order, position::TopicPosition},
        summary::LetterPage,
    },
};

/// Inspects and mends durable topics by their names, without their types.
///
/// Each call needs the topic's quorum, and sees all earlier changes. No call asks for a confirmation.
#[derive(Clone)]
pub struct Operator {
    settings: Settings,
    /// The forms in which dead letters appear.
    pub(crate) description: Description,
}

impl Operator {
    /// Creates an operator for topics whose groups have no key.
    pub fn new(groups: &Groups) -> Self {
        Self {
            settings: Settings::new(groups),
            description: Description::default(),
        }
    }

    /// Sets the function that returns the key of a topic's group, given the topic's name.
    #[must_use]
    pub fn keys(mut self, keys: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Self {
        self.settings.key_of = Arc::new(keys);
        self
    }

    /// How long to wait for each answer. A large answer may take longer, as long as its bytes keep arriving. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// Returns the topic's sizes, limits, consumers, shares and schemas.
    ///
    /// # Errors
    /// Like all calls, fails if the topic refuses this node or does not answer.
    pub async fn get(&self, topic: &str) -> Result<TopicView, OperatorError> {
        let summary = self.open(topic).summary().await?;
        Ok(TopicView::new(topic, summary))
    }

    /// Lists the shares that have postponed jobs.
    ///
    /// # Errors
    /// See [`get`](Self::get).
    pub async fn postponed(&self, topic: &str) -> Result<Vec<PostponedJobs>, OperatorError> {
        let shares = self.open(topic).postponed().await?.into_iter();
        let views = shares.map(|(share, jobs, delay)| PostponedJobs {
            share,
            jobs,
            due_in_millis: delay.as_millis() as u64,
        });
        Ok(views.collect())
    }

    /// Returns each member's record of its files.
    ///
    /// # Errors
    /// See [`get`](Self::get). A silent member is no error.
    pub async fn members(
        &self,
        topic: &str,
    ) -> Result<Vec<MemberView<MemberFiles>>, OperatorError> {
        let topic = &self.open(topic);
        topic
            .each_member(|peer| async move {
                topic
                    .ask(peer, &Request::Holdings)
                    .await
                    .map(MemberFiles::new)
            })
            .await
    }

    /// Makes each member read all its files again. A member then replaces its bad files.
    ///
    /// # Errors
    /// See [`get`](Self::get). A silent member or a bad file is no error.
    pub async fn verify(&self, topic: &str) -> Result<Vec<MemberView<FileCheck>>, OperatorError> {
        let topic = &self.open(topic);
        topic.each_member(|peer| files::verify(topic, peer)).await
    }

    /// Replaces the limits `from`, which [`get`](Self::get) has returned. Lower limits drop messages.
    ///
    /// # Errors
    /// Fails if `to` is out of range, if the limits are no longer `from`, or if the topic was never used.
    pub async fn set_limits(
        &self,
        topic: &str,
        from: TopicLimits,
        to: TopicLimits,
    ) -> Result<(), OperatorError> {
        let from = from.stored();
        let to = to.stored();
        self.change(topic, Order::SetLimits { from, to }).await
    }

    /// Removes a named consumer, so that retention no longer waits for it.
    ///
    /// # Errors
    /// Fails if the topic has no such consumer.
    pub async fn forget_consumer(&self, topic: &str, name: &str) -> Result<(), OperatorError> {
        self.change(topic, Order::ForgetConsumer(name.into())).await
    }

    /// Removes a share with its open jobs and dead letters. Only a new worker that chooses a start, such as `latest()`,
    /// creates it again. Other workers are refused, and a declaration in `queues` has no effect.
    ///
    /// # Errors
    /// Fails if the topic has no such share.
    pub async fn forget_share(&self, topic: &str, name: &str) -> Result<(), OperatorError> {
        self.open(topic).forget_share(name).await
    }

    /// Returns the position of the last message before a place.
    ///
    /// # Errors
    /// Fails if no consumer could continue there.
    pub async fn locate(&self, topic: &str, place: Place) -> Result<TopicPosition, OperatorError> {
        self.open(topic).locate(place).await
    }

    /// Moves a named consumer. A running consumer loses the name.
    ///
    /// # Errors
    /// Fails if the topic has no such consumer, or as [`locate`](Self::locate) does.
    pub async fn seek(&self, topic: &str, name: &str, place: Place) -> Result<(), OperatorError> {
        let position = self.locate(topic, place).await?;
        self.change(topic, Order::Seek(name.into(), position)).await
    }

    /// Returns up to `limit` dead letters from the offset `from` on, except those that are queued again.
    ///
    /// # Errors
    /// Fails if the topic has no such share.
    pub async fn letters(
        &self,
        topic: &str,
        share: &str,
        mut from: u64,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, OperatorError> {
        let topic = self.open(topic);
        let mut schemas = Schemas::new(self.description.clone());
        let mut letters = Vec::new();
        while letters.len() < limit {
            let page: Option<LetterPage> =
                topic.ask_any(&Request::Letters(share.into(), from)).await?;
            let page = page.ok_or_else(|| {
                OperatorError::Refused(format!("the topic has no share `{share}`"))
            })?;
            let Some(last) = page.letters.last() else {
                break;
            };
            from = last.job.offset.saturating_add(1);
            schemas.learn(page.layouts);
            letters.extend(
                page.letters
                    .into_iter()
                    .take(limit - letters.len())
                    .map(|letter| DeadLetter {
                        offset: letter.job.offset,
                        failures: letter.failures,
                        reason: letter.reason,
                        time_ms: letter.time,
                        value: schemas.decode(letter.job.layout, &letter.job.payload),
                    }),
            );
        }
        Ok(letters)
    }

    /// Makes dead letters of the jobs that no worker can read: those with these offsets, or all. Returns their number.
    ///
    /// `None` includes the unreadable jobs that wait behind them for their keys. Busy workers may find those only after this call.
    /// A job that is buried and requeued runs after later jobs of its key.
    ///
    /// # Errors
    /// Fails without a change if an offset is not that of such a job. Also fails if the burial is incomplete.
    pub async fn bury(
        &self,
        topic: &str,
        share: &str,
        offsets: Option<&[u64]>,
    ) -> Result<u64, OperatorError> {
        let request = Request::Bury(share.into(), offsets.map(distinct));
        self.open(topic).order_leader(&request).await
    }

    /// Queues the dead letters with these offsets again, or all. Returns their number.
    ///
    /// # Errors
    /// Fails without a change if the share lacks one of the letters.
    pub async fn requeue(
        &self,
        topic: &str,
        share: &str,
        offsets: Option<&[u64]>,
    ) -> Result<u64, OperatorError> {
        self.open(topic)
            .order(Order::Requeue(share.into(), offsets.map(distinct)))
            .await
    }

    /// Removes the dead letters with these offsets, or all. Returns their number.
    ///
    /// # Errors
    /// Fails without a change if the share lacks one of the letters.
    pub async fn discard(
        &self,
        topic: &str,
        share: &str,
        offsets: Option<&[u64]>,
    ) -> Result<u64, OperatorError> {
        self.open(topic)
            .order(Order::Discard(share.into(), offsets.map(distinct)))
            .await
    }

    /// Returns the offsets of each segment that no member has. [`verify`](Self::verify) finds damage that is still unnoticed.
    ///
    /// # Errors
    /// Fails unless all members answer.
    pub async fn losses(&self, topic: &str) -> Result<Vec<RangeInclusive<u64>>, OperatorError> {
        Ok(offsets(&files::nowhere(&self.open(topic)).await?))
    }

    /// Gives up the [`losses`](Self::losses) for good, and returns them.
    ///
    /// # Errors
    /// Fails unless all members answer. Some losses may be accepted despite an error, and it is safe to call again.
    pub async fn accept_loss(
        &self,
        topic: &str,
    ) -> Result<Vec<RangeInclusive<u64>>, OperatorError> {
        let topic = self.open(topic);
        let lost = files::nowhere(&topic).await?;
        for id in &lost {
            topic.order(Order::AcceptLoss(*id)).await?;
        }
        Ok(offsets(&lost))
    }

    async fn change(&self, topic: &str, order: Order) -> Result<(), OperatorError> {
        self.open(topic).order(order).await.map(drop)
    }

    pub(crate) fn open(&self, topic: &str) -> Connection {
        Connection(reach_topic(self.settings.reach(topic), topic))
    }
}

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operator")
            .field("timeout", &self.settings.timeout)
            .finish_non_exhaustive()
    }
}

pub(super) fn distinct(offsets: &[u64]) -> Vec<u64> {
    let distinct: BTreeSet<_> = offsets.iter().copied().collect();
    distinct.into_iter().collect()
}
