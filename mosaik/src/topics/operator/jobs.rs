//! The calls of an operator for single jobs, whole queues and delayed messages.

use mosaik_base::wire::Open;
use serde::Serialize;

use super::{
    handle::{Operator, distinct},
    json::Schemas,
    view::{OperatorError, as_text},
};
use crate::topics::{
    message::{DelayedQuery, JobQuery, Request},
    proto::orders::{JobState, QueueOrder, QueueOutcome},
    state::{
        delayed::{DelayedId, DelayedOrder},
        order::unknown,
    },
    summary::{DelayedPage, JobPage},
};

/// A job that is neither acknowledged nor a dead letter.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct OpenJob {
    /// The offset of the message.
    pub offset: u64,
    /// Whether a worker has the job, and otherwise why the job is waiting.
    pub state: JobState,
    /// The number of failed tries.
    pub failures: u32,
    /// The rest of the job's delay, or 0.
    pub due_in_millis: u64,
    /// The error of the last try. Only the leader's memory has it, so a change of the leader loses it.
    pub error: Option<String>,
    /// The message, as in a [`DeadLetter`](super::DeadLetter). `None` if no member serves its segment.
    pub value: Option<serde_json::Value>,
}

/// A message that waits for its time.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct DelayedMessage {
    /// The id that its producer has got.
    #[serde(serialize_with = "as_text")]
    pub id: DelayedId,
    /// When the message is due, in milliseconds since 1970.
    pub due_ms: u64,
    /// The message, as in a [`DeadLetter`](super::DeadLetter).
    pub value: serde_json::Value,
}

/// Each order returns only after the topic has committed it.
impl Operator {
    /// Returns up to `limit` open jobs of a share from the offset `from` on: all, or those in one state.
    ///
    /// # Errors
    /// Fails if the topic has no such share.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(operator: mosaik::topics::operator::Operator) -> anyhow::Result<()> {
    /// use mosaik::topics::operator::JobState;
    ///
    /// // The bank is back, so the payouts need not wait for the end of their delays.
    /// let jobs = operator.jobs("payouts", "payers", Some(JobState::Postponed), 1, 100).await?;
    /// let offsets: Vec<u64> = jobs.iter().map(|job| job.offset).collect();
    /// operator.run_jobs("payouts", "payers", &offsets).await?;
    /// # Ok(()) }
    /// ```
    pub async fn jobs(
        &self,
        topic: &str,
        share: &str,
        state: Option<JobState>,
        from: u64,
        limit: usize,
    ) -> Result<Vec<OpenJob>, OperatorError> {
        let query = JobQuery {
            first: from,
            last: u64::MAX,
            state,
            limit: limit.try_into().unwrap_or(u32::MAX),
        };
        self.find_jobs(topic, share, query).await
    }

    /// Returns the job with this offset, or `None` unless it is open.
    ///
    /// # Errors
    /// Fails if the topic has no such share.
    pub async fn job(
        &self,
        topic: &str,
        share: &str,
        offset: u64,
    ) -> Result<Option<OpenJob>, OperatorError> {
        let query = JobQuery {
            first: offset,
            last: offset,
            state: None,
            limit: 1,
        };
        Ok(self.find_jobs(topic, share, query).await?.pop())
    }

    async fn find_jobs(
        &self,
        topic: &str,
        share: &str,
        mut query: JobQuery,
    ) -> Result<Vec<OpenJob>, OperatorError> {
        let topic = self.open(topic);
        let mut schemas = Schemas::new(self.description.clone());
        let mut jobs = Vec::new();
        while query.limit > 0 {
            let page: Option<Open<JobPage>> = topic
                .ask_leader(&Request::Jobs(share.into(), query))
                .await?;
            let Open(page) = page.ok_or_else(|| OperatorError::Refused(unknown("share", share)))?;
            schemas.learn(page.layouts);
            for (facts, stored) in page.jobs {
                query.limit = query.limit.saturating_sub(1);
                jobs.push(OpenJob {
                    offset: facts.offset,
                    state: facts.state,
                    failures: facts.failures,
                    due_in_millis: facts.due_in.as_millis() as u64,
                    error: facts.error,
                    value: stored.map(|job| schemas.decode(job.layout, &job.payload)),
                });
            }
            match page.next {
                Some(next) => query.first = next,
                None => break,
            }
        }
        Ok(jobs)
    }

    /// Ends the delays of these jobs, and returns how many of them were postponed. Each job still waits for its key.
    ///
    /// # Errors
    /// Fails without a change if one of the jobs is not open, or is at a worker.
    pub async fn run_jobs(
        &self,
        topic: &str,
        share: &str,
        offsets: &[u64],
    ) -> Result<u64, OperatorError> {
        let order = QueueOrder::Run(distinct(offsets));
        Ok(self.order_queue(topic, share, order).await?.jobs)
    }

    /// Makes dead letters of these open jobs, and returns their number. The later jobs of their keys can then run.
    ///
    /// # Errors
    /// Fails without a change if one of the jobs is not open, or is at a worker, which nothing can stop at once. For a job that
    /// is retried too quickly to catch, [`pause`](Self::pause) the share first.
    pub async fn cancel_jobs(
        &self,
        topic: &str,
        share: &str,
        offsets: &[u64],
    ) -> Result<u64, OperatorError> {
        let order = QueueOrder::Cancel(distinct(offsets));
        Ok(self.order_queue(topic, share, order).await?.jobs)
    }

    /// Like [`cancel_jobs`](Self::cancel_jobs), but removes the jobs for good.
    ///
    /// # Errors
    /// See [`cancel_jobs`](Self::cancel_jobs).
    pub async fn discard_jobs(
        &self,
        topic: &str,
        share: &str,
        offsets: &[u64],
    ) -> Result<u64, OperatorError> {
        let order = QueueOrder::Discard(distinct(offsets));
        Ok(self.order_queue(topic, share, order).await?.jobs)
    }

    /// Stops giving a share's jobs to its workers, until [`resume`](Self::resume). Producers can go on sending.
    ///
    /// Workers still run the jobs that they have, which [`QueueOutcome::held`] counts. Call again to see that number fall.
    /// A pause survives restarts, and is part of backups.
    ///
    /// # Errors
    /// Fails if the topic has no such share.
    pub async fn pause(&self, topic: &str, share: &str) -> Result<QueueOutcome, OperatorError> {
        self.order_queue(topic, share, QueueOrder::Pause).await
    }

    /// Ends a [`pause`](Self::pause). A share with too many dead letters stays paused by those.
    ///
    /// # Errors
    /// Fails if the topic has no such share.
    pub async fn resume(&self, topic: &str, share: &str) -> Result<(), OperatorError> {
        self.order_queue(topic, share, QueueOrder::Resume)
            .await
            .map(drop)
    }

    /// Removes all open jobs of a share for good. Its dead letters stay, and so do the topic's delayed messages.
    ///
    /// Workers still run the jobs that they have, which [`QueueOutcome::held`] counts, but none of those is retried.
    ///
    /// # Errors
    /// Fails if the topic has no such share. Repeating the call after an error also removes the jobs that were sent meanwhile.
    pub async fn purge(&self, topic: &str, share: &str) -> Result<QueueOutcome, OperatorError> {
        self.order_queue(topic, share, QueueOrder::Purge).await
    }

    async fn order_queue(
        &self,
        topic: &str,
        share: &str,
        order: QueueOrder,
    ) -> Result<QueueOutcome, OperatorError> {
        let request = Request::Order(share.into(), order);
        let Open(outcome) = self.open(topic).order_leader(&request).await?;
        Ok(outcome)
    }

    /// Returns up to `limit` delayed messages, in the order in which they are due.
    ///
    /// # Errors
    /// See [`get`](Self::get).
    pub async fn delayed(
        &self,
        topic: &str,
        limit: usize,
    ) -> Result<Vec<DelayedMessage>, OperatorError> {
        let topic = self.open(topic);
        let mut messages = Vec::new();
        let mut after = None;
        while messages.len() < limit {
            let Open(page): Open<DelayedPage> = topic
                .ask_leader(&Request::Delayed(DelayedQuery::After(after)))
                .await?;
            let Some((last, _)) = page.messages.last() else {
                break;
            };
            after = Some(*last);
            messages.extend(self.decode_delayed(page));
        }
        messages.truncate(limit);
        Ok(messages)
    }

    /// Returns the delayed message with this id, or `None` unless it still waits.
    ///
    /// # Errors
    /// See [`get`](Self::get).
    pub async fn delayed_message(
        &self,
        topic: &str,
        id: DelayedId,
    ) -> Result<Option<DelayedMessage>, OperatorError> {
        let request = Request::Delayed(DelayedQuery::One(id));
        let Open(page) = self.open(topic).ask_leader(&request).await?;
        Ok(self.decode_delayed(page).pop())
    }

    /// Removes a delayed message for good. Returns `false` if it no longer waits, for example because it has been appended.
    ///
    /// # Errors
    /// See [`get`](Self::get). It is safe to call again.
    pub async fn cancel_delayed(&self, topic: &str, id: DelayedId) -> Result<bool, OperatorError> {
        self.order_delayed(topic, id, DelayedOrder::Cancel(id))
            .await
    }

    /// Makes a delayed message due now. Returns `false` if it no longer waits.
    ///
    /// # Errors
    /// See [`get`](Self::get). It is safe to call again.
    pub async fn run_delayed(&self, topic: &str, id: DelayedId) -> Result<bool, OperatorError> {
        self.order_delayed(topic, id, DelayedOrder::Run(id)).await
    }

    async fn order_delayed(
        &self,
        topic: &str,
        id: DelayedId,
        order: DelayedOrder,
    ) -> Result<bool, OperatorError> {
        // A mistyped id must write no command, because only a topic without commands takes a restore.
        if self.delayed_message(topic, id).await?.is_none() {
            return Ok(false);
        }
        self.open(topic).command(&order).await
    }

    fn decode_delayed(&self, page: DelayedPage) -> Vec<DelayedMessage> {
        let mut schemas = Schemas::new(self.description.clone());
        schemas.learn(page.layouts);
        let messages = page
            .messages
            .into_iter()
            .map(|(slot, message)| DelayedMessage {
                id: message.id,
                due_ms: slot.due,
                value: schemas.decode(message.layout, &message.payload),
            });
        messages.collect()
    }
}
