//! Lists the open jobs of a queue that this member leads, and carries out an operator's orders for them.

use std::sync::Arc;

use mosaik_base::{error_text::ErrorText, rt};

use super::queues::{Queue, READ_TIME};
use crate::topics::{
    message::JobQuery,
    proto::{
        dispatcher::Dispatcher,
        orders::{QueueOrder, QueueOutcome},
    },
    state::share::Share,
    summary::{JobPage, PAGE_BYTES, PAGE_ITEMS},
};

/// Why an order has not been carried out.
pub(super) enum Setback {
    /// The order does not fit the queue, for this reason.
    Refused(String),
    /// The share is removed, or the state is being restored.
    Gone,
}

impl Queue {
    /// Returns `None` if the share is removed.
    pub(super) async fn list(&self, query: JobQuery) -> Option<JobPage> {
        let last = self.last_offset()?.min(query.last);
        let limit = (query.limit as usize).min(PAGE_ITEMS);
        let all = self.with_share(|dispatcher, share| {
            dispatcher.describe(share, query.first, last, query.state, limit)
        })?;
        let began = rt::now();
        let mut page = Arc::default();
        let mut jobs = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        for facts in all {
            next = Some(facts.offset + 1);
            let stored = self
                .load(facts.offset, &mut page, rt::now() + READ_TIME)
                .await;
            // A job that has finished meanwhile has no payload either.
            if stored.is_none() && !self.look(|share| share.is_open(facts.offset))? {
                continue;
            }
            bytes += stored.as_ref().map_or(0, |job| job.payload.len());
            jobs.push((facts, stored));
            if bytes >= PAGE_BYTES || began.elapsed() >= READ_TIME {
                break;
            }
        }
        let layouts = self.group.peek(|log| log.layouts_where(|_| true))?;
        Some(JobPage {
            jobs,
            next,
            layouts,
        })
    }

    /// Returns after the commit.
    pub(super) async fn carry_out(&self, order: QueueOrder) -> Result<QueueOutcome, Setback> {
        self.knows_workers().await;
        let last = self.last_offset().ok_or(Setback::Gone)?;
        let jobs = match &order {
            QueueOrder::Run(offsets) => {
                check_offsets(offsets, last)?;
                self.commit(|dispatcher, share| dispatcher.run_now(share, offsets))
                    .await?
            }
            QueueOrder::Cancel(offsets) | QueueOrder::Discard(offsets) => {
                check_offsets(offsets, last)?;
                self.cancel(offsets, matches!(order, QueueOrder::Discard(_)))
                    .await?
            }
            QueueOrder::Pause | QueueOrder::Resume => {
                let set = |dispatcher: &mut Dispatcher, _: &Share| {
                    dispatcher.set_paused(matches!(order, QueueOrder::Pause));
                    Ok(0)
                };
                self.commit(set).await?
            }
            QueueOrder::Purge => {
                let purge = |dispatcher: &mut Dispatcher, share: &Share| {
                    dispatcher.purge(last);
                    Ok(share.open(last))
                };
                self.commit(purge).await?
            }
        };
        let held = self.change(|dispatcher| dispatcher.held());
        Ok(QueueOutcome { jobs, held })
    }

    async fn cancel(&self, offsets: &[u64], discards: bool) -> Result<u64, Setback> {
        // All jobs are read first, so that an unreadable one leaves the others as they are.
        let mut page = Arc::default();
        let mut jobs = Vec::new();
        for &offset in offsets {
            let stored = self.load(offset, &mut page, rt::now() + READ_TIME).await;
            if !self
                .look(|share| share.is_open(offset))
                .ok_or(Setback::Gone)?
            {
                return Err(Setback::Refused(format!("job {offset} is no longer open")));
            }
            let Some(stored) = stored else {
                return Err(Setback::Refused(format!(
                    "the leader cannot read job {offset}"
                )));
            };
            jobs.push(stored.detached());
        }
        self.commit(|dispatcher, share| dispatcher.cancel(share, jobs, discards))
            .await?;
        Ok(offsets.len() as u64)
    }

    /// Changes the dispatcher, and waits until the batch with that change is stored.
    async fn commit<T>(
        &self,
        change: impl FnOnce(&mut Dispatcher, &Share) -> Result<T, ErrorText>,
    ) -> Result<T, Setback> {
        let changed = self.with_share(|dispatcher, share| {
            let result = change(dispatcher, share)?;
            Ok((result, dispatcher.next_batch()))
        });
        let (result, batch) = changed.ok_or(Setback::Gone)?.map_err(Setback::Refused)?;
        self.stored(batch).await;
        Ok(result)
    }

    fn with_share<T>(&self, change: impl FnOnce(&mut Dispatcher, &Share) -> T) -> Option<T> {
        self.look(|share| self.change(|dispatcher| change(dispatcher, share)))
    }
}

/// A share takes each offset beyond the topic's end for an open job.
fn check_offsets(offsets: &[u64], last: u64) -> Result<(), Setback> {
    match offsets.iter().find(|offset| !(1..=last).contains(*offset)) {
        Some(offset) => Err(Setback::Refused(format!("the topic has no job {offset}"))),
        None => Ok(()),
    }
}
