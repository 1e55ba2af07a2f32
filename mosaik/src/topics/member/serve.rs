//! Answers the requests of readers, of other members and of operators.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt,
    status::LayerStatus,
    wire::{self, EncodeError, Open},
};
use serde::Serialize;

use super::{
    pages, queue_orders::Setback, queue_record::is_removed, queues::Queue, replica::TopicReplica,
    report, seek,
};
use crate::{
    groups::{
        Refusal,
        layer::{Reporter, Responder},
    },
    topics::{
        error::ReadError,
        message::{Failure, JobQuery, LONG_POLL, Request, Synced},
        proto::{
            exchange::{Call, Report},
            orders::{QueueOrder, QueueOutcome},
        },
        state::{
            log::{Log, SegmentId},
            order::unknown,
            queue_notes::Notes,
        },
        summary::{DelayedPage, JobPage, LetterPage, Summary},
    },
};

/// After this time, a member with a hanging disk lets the caller try another member.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Reporter for TopicReplica {
    fn report(&self, status: &mut LayerStatus) {
        status.topic = report::status(self);
    }
}

impl Responder for TopicReplica {
    fn refusal(&self, request: &[u8], is_member: bool) -> Result<Option<Vec<u8>>, EncodeError> {
        match wire::decode(request) {
            // Members repair their files from each other.
            Ok(Request::Fetch(_)) if is_member => Ok(None),
            Ok(Request::Fetch(_) | Request::Put(..) | Request::Bury(..) | Request::Order(..)) => {
                let by = self.access.caller.shared.peer();
                let refusal = ReadError::Refused(Refusal::Operator { by }.to_string());
                encode::<()>(Err(refusal.into())).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn action(&self, request: &[u8]) -> Option<String> {
        match wire::decode(request) {
            Ok(Request::Bury(share, _)) => Some(format!("bury jobs of `{share}`")),
            Ok(Request::Order(share, order)) => Some(order.action(&share)),
            _ => None,
        }
    }

    fn answer(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, EncodeError>> {
        Box::pin(async move {
            let failed = |why| encode::<()>(Err(Failure::unavailable(why)));
            let Ok(request) = wire::decode::<Request>(&request) else {
                return failed("the member cannot read the request");
            };
            rt::timeout(TIMEOUT, execute(self, request))
                .await
                .unwrap_or_else(|_| failed("the member is too slow"))
        })
    }
}

async fn execute(replica: &TopicReplica, request: Request) -> Result<Vec<u8>, EncodeError> {
    match request {
        Request::Read(read) => encode(Box::pin(pages::read(replica, &read)).await),
        Request::Synced(ids) => encode(Ok(synced(replica, &ids).await)),
        Request::Fetch(id) => {
            let file = replica.read_file(id, move |files| files.load(id)).await;
            encode(
                file.map(|content| content.map(Bytes::from))
                    .map_err(Failure::unavailable),
            )
        }
        Request::Put(id, file) => {
            drop(replica.deleting.lock().await);
            encode(replica.put(id, file).await.map_err(Failure::unavailable))
        }
        Request::Verify(id) => {
            drop(replica.deleting.lock().await);
            encode(replica.verify(id).await.map_err(Failure::unavailable))
        }
        Request::Summary => encode(summarize(replica).await),
        Request::Segments => {
            let list = |log: &Log| {
                log.released_segments()
                    .map(|segment| (segment.id, replica.holds(&segment.id)))
                    .collect()
            };
            encode::<BTreeMap<_, _>>(current(replica, list).await)
        }
        Request::Letters(share, from) => {
            encode(current(replica, |log| LetterPage::of(log, &share, from)).await)
        }
        Request::Layout(newest) => encode(Ok(replica.checker.layout(newest))),
        Request::Check(layout, payloads) => encode(replica.checker.check(&layout, &payloads)),
        Request::Heartbeat(heartbeat) => {
            let record =
                |log: &Log| rt::lock(&replica.consumers).record(log, heartbeat.clone(), rt::now());
            replica.look(record).await;
            encode(Ok(()))
        }
        Request::Queue(share, Call::Turn) => encode(replica.queues.turn(&share)),
        Request::Queue(
            share,
            Call::Report {
                turn,
                report,
                per_key,
            },
        ) => answer_worker(replica, &share, turn, report, per_key).await,
        Request::Queue(_, Call::Continues(position)) => {
            encode(Ok(Box::pin(seek::continues(replica, position)).await))
        }
        Request::Queue(share, Call::Bell { turn, worker }) => {
            encode(replica.queues.bell(&share, turn, worker).await)
        }
        Request::Queue(share, Call::Renew { turn, worker }) => {
            encode(replica.queues.renew(&share, turn, worker).await)
        }
        Request::Bury(share, offsets) => encode(Box::pin(bury(replica, &share, offsets)).await),
        Request::Postponed => {
            let now = replica.now();
            encode(current(replica, |log| postponed(log, now)).await)
        }
        Request::Holdings => encode(Ok(&*replica.holdings.borrow())),
        Request::Jobs(share, query) => encode(Box::pin(list_jobs(replica, &share, query)).await),
        Request::Order(share, order) => encode(Box::pin(carry_out(replica, &share, order)).await),
        Request::IsRemoved(share) => {
            encode(current(replica, |log| is_removed(replica, log, &share)).await)
        }
        Request::Delayed(query) => {
            encode(current(replica, |log| Open(DelayedPage::of(log, query))).await)
        }
    }
}

async fn summarize(replica: &TopicReplica) -> Result<Summary, Failure> {
    let max_letters = replica.queue_options.letters;
    let mut summary = current(replica, |log| Summary::of(log, max_letters)).await?;
    let members = replica.group.members();
    summary.members = members
        .iter()
        .map(|member| (member.peer, member.voter))
        .collect();
    Ok(summary)
}

async fn answer_worker(
    replica: &TopicReplica,
    share: &str,
    turn: u64,
    report: Report,
    per_key: Option<u32>,
) -> Result<Vec<u8>, EncodeError> {
    let answer = replica.queues.answer(share, turn, report, per_key).await;
    let end = replica.look(|log| log.end).await;
    encode(answer.map(|answer| (answer, end)))
}

async fn list_jobs(
    replica: &TopicReplica,
    share: &str,
    query: JobQuery,
) -> Result<Option<Open<JobPage>>, Failure> {
    let Some(queue) = led_queue(replica, share).await? else {
        return Ok(None);
    };
    let page = queue.during_turn(queue.list(query)).await.flatten();
    Ok(Some(Open(page.ok_or_else(deposed)?)))
}

async fn carry_out(
    replica: &TopicReplica,
    share: &str,
    order: QueueOrder,
) -> Result<Result<Open<QueueOutcome>, ErrorText>, Failure> {
    let queue = match led_queue(replica, share).await {
        Ok(Some(queue)) => queue,
        Ok(None) => return Ok(Err(unknown("share", share).into())),
        // A failure would leave the operator in doubt.
        Err(why) => return Ok(Err(error_text!("nothing has changed, so try again: {why}"))),
    };
    match queue.during_turn(queue.carry_out(order)).await {
        Some(Ok(outcome)) => Ok(Ok(Open(outcome))),
        Some(Err(Setback::Refused(why))) => Ok(Err(why.into())),
        Some(Err(Setback::Gone)) | None => Err(deposed()),
    }
}

/// Returns `None` if the topic has no such share.
async fn led_queue(replica: &TopicReplica, share: &str) -> Result<Option<Arc<Queue>>, Failure> {
    if !current(replica, |log| log.shares.contains_key(share)).await? {
        return Ok(None);
    }
    replica
        .queues
        .opened(share)
        .await
        .map(Some)
        .ok_or_else(deposed)
}

fn deposed() -> Failure {
    Failure::unavailable("the topic's leader has changed")
}

fn postponed(log: &Log, now: u64) -> Vec<(String, u64, Duration)> {
    let shares = log.shares.iter().filter_map(|(name, share)| {
        // A job can have several notes.
        let delays = BTreeMap::from_iter(Notes::read(share, now).1);
        Some((name.clone(), delays.len() as u64, *delays.values().min()?))
    });
    shares.collect()
}

async fn bury(
    replica: &TopicReplica,
    share: &str,
    offsets: Option<Vec<u64>>,
) -> Result<Result<u64, ErrorText>, Failure> {
    if !current(replica, |log| log.shares.contains_key(share)).await? {
        return Ok(Err(unknown("share", share).into()));
    }
    let buried = replica.queues.bury(share, offsets).await;
    buried.ok_or_else(deposed)
}

async fn current<T>(replica: &TopicReplica, look: impl FnMut(&Log) -> T) -> Result<T, Failure> {
    pages::check_online(replica)?;
    Box::pin(replica.group.read(|_| ()))
        .await
        .map_err(Failure::unavailable)?;
    Ok(replica.look(look).await)
}

fn encode<T: Serialize>(answer: Result<T, Failure>) -> Result<Vec<u8>, EncodeError> {
    wire::encode(&answer)
}

async fn synced(replica: &TopicReplica, ids: &[SegmentId]) -> Synced {
    let mut held = replica.held.subscribe();
    let mut holdings = replica.holdings.subscribe();
    tokio::select! {
        biased;
        _ = held.wait_for(|held| ids.first().is_none_or(|id| held.contains(id))) => {}
        _ = holdings.wait_for(|holdings| holdings.trouble.is_some()) => {}
        () = rt::sleep(LONG_POLL) => {}
    }
    let member = replica.group.joined().shared.status().borrow().me;
    // The leader erases messages on this answer. A file is held only after it and its directory are synced.
    let count = ids.iter().take_while(|id| replica.holds(id)).count();
    Synced {
        member,
        count,
        trouble: replica.holdings.borrow().trouble.clone(),
    }
}
