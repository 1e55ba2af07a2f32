//! The producer's side of a subscription: answers the request, then sends messages from the ring.
//!
//! The writer does not yield after a single message, because a yield wakes another thread. Under the load
//! of the row "CPU per message at 90/s", the producer's process alone takes 271 µs, and 317 µs with that
//! yield (medians of 7 alternating runs).

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::{
    id::{PeerId, TopicId},
    metrics, rt,
    schema::{Lengths, Schema, leaf::Outline},
};
use mosaik_net::{
    mesh::{Admission, Denied},
    transport::{
        Acceptor, CloseCode, Closed, Connection, Link, LinkError, LinkReceiver, tcp, within,
    },
};
use tokio::sync::OwnedSemaphorePermit;
use tracing::{debug, warn};

use super::check::Judge;
use crate::{
    info::obstacle,
    node::Node,
    producer::{
        channels::{Identity, SubscribeOptions},
        closed_producers::ProducerLookup,
        subscriber_slot::{Next, SubscriberSlot},
        topic_producer::TopicProducer,
    },
    proto::{
        credit::Sending,
        record::{Control, Piece},
        subscription::{self, Accept, ConsumerMessage, MAX_MESSAGE, ProducerMessage, Subscribe},
    },
};

/// Timeout for the first message on a new stream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of streams per connection awaiting their request. Further streams wait to be
/// accepted.
const MAX_REQUESTS: usize = 64;
/// How long a closing subscription may make no progress, and how long the consumer may take to
/// unsubscribe.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum bytes per write. May be exceeded by one chunk.
const WRITE_SIZE: u64 = 256 * 1024;
/// After a write smaller than this, in bytes, the writer of a busy stream yields to other tasks.
const SMALL_WRITE: usize = 32 * 1024;

type ConsumerLink = Link<ProducerMessage, ConsumerMessage>;

/// Serves the streams that a peer opens on `connection`.
pub(crate) async fn connection(node: Node, connection: Connection) {
    let acceptor = Acceptor::new(&connection, MAX_REQUESTS);
    while let Some((halves, permit)) = acceptor.next().await {
        let serving = node.clone();
        let connection = connection.clone();
        node.tasks().spawn(async move {
            let link = Link::resume(halves, MAX_MESSAGE);
            if let Err(error) = stream(&serving, &connection, link, permit).await {
                debug!(peer = %connection.peer().short(), %error, "subscription ended");
            }
        });
    }
}

async fn stream(
    node: &Node,
    connection: &Connection,
    mut link: ConsumerLink,
    permit: OwnedSemaphorePermit,
) -> Result<(), LinkError> {
    let request = rt::timeout(REQUEST_TIMEOUT, link.rx.recv()).await;
    drop(permit);
    let Ok(request) = request else {
        return refuse(link, CloseCode::TimedOut, "no request in time").await;
    };
    match request {
        Ok(Some(ConsumerMessage::Subscribe(request))) => {
            subscribed(node, connection, link, request).await
        }
        Ok(Some(ConsumerMessage::List { topic, share })) => {
            list(node, connection, link, topic, share.as_deref()).await
        }
        Ok(Some(ConsumerMessage::Check { topic })) => {
            match Judge::find(node, connection, topic).await {
                Ok(judge) => judge.serve(link).await,
                Err((code, reason)) => refuse(link, code, &reason).await,
            }
        }
        Ok(Some(ConsumerMessage::Describe {
            topic,
            with_aliases,
        })) => describe(node, link, topic, with_aliases).await,
        Ok(Some(
            ConsumerMessage::Ack(_) | ConsumerMessage::Receipts(_) | ConsumerMessage::Fenced,
        )) => {
            refuse(
                link,
                CloseCode::Malformed,
                "acknowledged before subscribing",
            )
            .await
        }
        Ok(None) => Ok(()),
        Err(error @ LinkError::Decode(_)) => {
            warn!(peer = %connection.peer().short(), %error, "peer sent a malformed request");
            metrics::malformed();
            refuse(link, CloseCode::Malformed, &error.to_string()).await?;
            Err(error)
        }
        Err(error) => Err(error),
    }
}

/// Sends a listing to a consumer that the topic's latest producer admits.
async fn list(
    node: &Node,
    connection: &Connection,
    link: ConsumerLink,
    topic: TopicId,
    share: Option<&str>,
) -> Result<(), LinkError> {
    let Some(topic) = node.last_produced(&topic) else {
        return refuse(link, CloseCode::NotFound, NOT_PRODUCED).await;
    };
    let tickets = &topic.options.tickets;
    let predicates = &topic.options.producer_requires;
    if let Err(denied) = node.mesh().admit(connection, tickets, predicates).await {
        note_refusal(node, connection.peer(), &topic.name, &denied);
        return refuse(link, denied.0, &denied.1).await;
    }
    let listing = node.listing(&topic.id, &connection.peer(), share);
    answer(link, &ProducerMessage::Listing(listing)).await
}

async fn describe(
    node: &Node,
    link: ConsumerLink,
    topic: TopicId,
    with_aliases: bool,
) -> Result<(), LinkError> {
    let live = node.topic_producer(&topic);
    let Some(topic_producer) = live.or_else(|| node.closed_with_jobs(&topic)) else {
        return refuse(link, CloseCode::NotFound, NOT_PRODUCED).await;
    };
    let topic = topic_producer.topic();
    let encode = |schema: &Schema| match with_aliases {
        true => schema.with_aliases().encode(),
        false => schema.encode(),
    };
    let description = ProducerMessage::Description {
        name: topic.name.clone(),
        schema: topic.schema.as_ref().map(encode),
    };
    answer(link, &description).await
}

const NOT_PRODUCED: &str = "this peer does not produce that topic (any more)";

async fn refuse(link: ConsumerLink, code: CloseCode, text: &str) -> Result<(), LinkError> {
    let refusal = ProducerMessage::Refuse {
        code: code.code(),
        reason: subscription::reason(text),
    };
    answer(link, &refusal).await
}

/// Sends a single response and finishes the stream. Times out if the peer does not read it.
async fn answer(link: ConsumerLink, message: &ProducerMessage) -> Result<(), LinkError> {
    within(END_TIMEOUT, link.tx.reply(message)).await
}

/// Checks the consumer's schema and admission. A refusal is also logged and recorded for `explain()`.
async fn admit(
    node: &Node,
    connection: &Connection,
    topic_producer: &TopicProducer,
    request: &Subscribe,
) -> Result<Option<Admission>, Denied> {
    let schema = request.schema.as_deref();
    let peer = connection.peer();
    let schema = schema.map(Schema::decode).transpose();
    let schema = schema.map_err(|error| (CloseCode::Malformed, error.to_string()))?;
    let topic = topic_producer.topic();
    let lengths = request.lengths.as_deref().map(Lengths::decode).transpose();
    let lengths = lengths.map_err(|error| (CloseCode::SchemaMismatch, error.to_string()))?;
    let outline = request.outline.as_deref().map(Outline::decode).transpose();
    let outline = outline.map_err(|why| (CloseCode::Malformed, why.into()))?;
    let compared = topic
        .compare(schema.as_ref())
        .and_then(|()| topic.compare_lengths(lengths.as_ref()))
        .and_then(|()| topic.compare_outline(outline.as_ref()));
    let admitted = match compared {
        Ok(()) => {
            let tickets = &topic.options.tickets;
            let predicates = &topic.options.producer_requires;
            node.mesh().admit(connection, tickets, predicates).await
        }
        Err(difference) => Err((CloseCode::SchemaMismatch, difference.into())),
    };
    admitted.inspect_err(|denied| note_refusal(node, peer, &topic.name, denied))
}

fn note_refusal(node: &Node, peer: PeerId, topic: &str, (code, reason): &Denied) {
    warn!(peer = %peer.short(), topic, reason, "consumer refused");
    metrics::subscription_refused();
    node.note_refusal(peer, topic, reason, obstacle(*code));
}

async fn subscribed(
    node: &Node,
    connection: &Connection,
    mut link: ConsumerLink,
    mut request: Subscribe,
) -> Result<(), LinkError> {
    let peer = connection.peer();
    let consumer = request.consumer;
    let resume = request.resume;
    let topic_producer = match find(node, &request) {
        ProducerLookup::Serving(topic_producer) if is_outdated(&request, &topic_producer) => {
            return answer(link, &ProducerMessage::Outdated).await;
        }
        ProducerLookup::Serving(topic_producer) => topic_producer,
        ProducerLookup::EpochEnded { next } => {
            return answer(link, &ProducerMessage::EpochEnded { next }).await;
        }
        ProducerLookup::Nothing => return refuse(link, CloseCode::NotFound, NOT_PRODUCED).await,
    };
    let admission = match admit(node, connection, &topic_producer, &request).await {
        Ok(admission) => admission,
        Err((code, reason)) => return refuse(link, code, &reason).await,
    };
    node.forget_restarted(&topic_producer, &peer);
    let consumer = Identity { peer, consumer };
    request.preferences.presence = node.grant(request.preferences.presence);
    let options = SubscribeOptions {
        filter: &request.filter,
        preferences: request.preferences,
    };
    let slot = match SubscriberSlot::open(&topic_producer, consumer, resume, None, options) {
        Ok(slot) => slot,
        Err((code, reason)) => return refuse(link, code, reason).await,
    };
    // A round may have begun during the admission.
    if is_outdated(&request, &topic_producer) {
        return answer(link, &ProducerMessage::Outdated).await;
    }
    let acceptance = ProducerMessage::Accept(Accept {
        epoch: topic_producer.epoch(),
        first: slot.first,
        ack_every: topic_producer.ack_every(),
        allows_gaps: topic_producer.topic().options.allows_gaps(),
    });
    link.tx.send(&acceptance).await?;
    debug!(peer = %peer.short(), topic = topic_producer.topic().name, "consumer subscribed");
    let sending = Mutex::new(Sending::new(request.limit));
    let half = node.tcp().sender(connection, link.tx.into_half());
    let mut half = half.tolerating(topic_producer.topic().options.stall);
    let pace = topic_producer.ack_pace();
    let left = tokio::select! {
        biased;
        written = write(&slot, &sending, &mut half, pace) => match written {
            // The end record or a reset was sent. Wait for the consumer to leave.
            Ok(()) => acks(&slot, &sending, connection, &mut link.rx, true).await,
            // Process the acknowledgements that arrived before the connection closed.
            Err(error @ LinkError::Connection(_)) => {
                acks(&slot, &sending, connection, &mut link.rx, true)
                    .await
                    .and(Err(error))
            }
            // A consumer that leaves also stops the stream.
            Err(error) => acks(&slot, &sending, connection, &mut link.rx, false)
                .now_or_never()
                .unwrap_or(Err(error)),
        },
        acked = acks(&slot, &sending, connection, &mut link.rx, false) => acked,
        (code, denial) = node.mesh().lost(admission) => {
            warn!(peer = %peer.short(), topic = topic_producer.topic().name, %denial, "disconnecting a consumer that is no longer admitted");
            half.reset(code);
            link.rx.stop(code);
            Ok(())
        }
    };
    release(slot, left)
}

/// Whether the producer's epoch or round has begun after the listing on which the request relies.
fn is_outdated(request: &Subscribe, producer: &TopicProducer) -> bool {
    let (_, epoch, round) = producer.announcement();
    let joinable = request.joinable.as_ref();
    joinable.is_some_and(|joinable| !joinable.contains(&(epoch, round)))
}

/// Finds the producer for a request. `admit` later refuses a schema that cannot be decoded.
fn find(node: &Node, request: &Subscribe) -> ProducerLookup {
    let schema = request.schema.as_deref();
    let schema = schema.and_then(|schema| Schema::decode(schema).ok());
    node.find(
        &request.topic,
        request.resume,
        &request.filter,
        schema.as_ref(),
    )
}

/// Releases the slot if the consumer has left. Otherwise, the slot stays reserved.
fn release(slot: SubscriberSlot, left: Result<(), LinkError>) -> Result<(), LinkError> {
    match left {
        Ok(()) => slot.leave(),
        // A graceful shutdown ends all of the peer's subscriptions.
        Err(LinkError::Connection(Closed {
            code: CloseCode::ShuttingDown,
            ..
        })) => slot.leave(),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Writes batches as credit allows, until the producer ends the channel. The first batch begins with `pace`.
async fn write(
    slot: &SubscriberSlot,
    sending: &Mutex<Sending>,
    half: &mut tcp::Sender,
    pace: Control,
) -> Result<(), LinkError> {
    let locked = || rt::lock(sending);
    let mut pieces = Vec::new();
    let mut chunks = vec![pace.to_record()?];
    let mut has_waited = true;
    loop {
        let limit = locked().credit().min(WRITE_SIZE);
        match slot.read(limit, &mut pieces) {
            Next::Go if !pieces.is_empty() => {
                let mut messages = 0;
                let mut bytes = 0;
                for piece in pieces.drain(..) {
                    chunks.push(match piece {
                        Piece::Datums { count, records } => {
                            messages += count;
                            bytes += records.len();
                            records
                        }
                        Piece::Control(control) => control.to_record()?,
                    });
                }
                locked().on_sent(bytes);
                tokio::select! {
                    biased;
                    written = half.write_chunks(&mut chunks) => written?,
                    (code, _) = slot.forced() => {
                        // The write is blocked in the middle of a message, so only a reset can end
                        // the stream.
                        half.reset(code);
                        return Ok(());
                    }
                }
                slot.counters.set_tcp(half.is_tcp());
                slot.counters.add(messages, bytes);
                metrics::sent(messages, bytes);
                let is_single = std::mem::take(&mut has_waited) && messages <= 1;
                if bytes < SMALL_WRITE && !is_single {
                    // The message that woke this task is already sent. Yielding lets a busy producer
                    // build a larger next batch.
                    tokio::task::yield_now().await;
                }
            }
            Next::Go | Next::Idle => {
                has_waited = true;
                tokio::select! {
                    biased;
                    driven = half.drive() => driven?,
                    () = slot.woken() => {}
                }
            }
            Next::End(code, reason) => return finish(slot, half, code, reason).await,
        }
    }
}

/// Sends the end record and waits for its delivery, as long as the consumer makes progress.
async fn finish(
    slot: &SubscriberSlot,
    half: &mut tcp::Sender,
    code: CloseCode,
    reason: &str,
) -> Result<(), LinkError> {
    let end = Control::End {
        code: code.code(),
        reason: reason.into(),
    };
    let record = end.to_record()?;
    let send_and_finish = async {
        half.write_chunks(&mut vec![record]).await?;
        half.finish().await
    };
    let stuck = async {
        let mut progress = slot.progress();
        loop {
            rt::sleep(END_TIMEOUT).await;
            let before = std::mem::replace(&mut progress, slot.progress());
            if before == progress || progress.is_none() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        finished = send_and_finish => return finished,
        () = stuck => {}
    }
    // A stalled consumer gets the code from the reset when it next reads.
    half.reset(code);
    Ok(())
}

/// Processes acknowledgements until the consumer leaves. If `ended` is set, a timeout or error also
/// counts as leaving.
async fn acks(
    slot: &SubscriberSlot,
    sending: &Mutex<Sending>,
    connection: &Connection,
    rx: &mut LinkReceiver<ConsumerMessage>,
    ended: bool,
) -> Result<(), LinkError> {
    let deadline = rt::now() + END_TIMEOUT;
    loop {
        let message = if ended {
            match rt::timeout_at(deadline, rx.recv()).await {
                Ok(message) => message,
                Err(_) => return Ok(()),
            }
        } else {
            rx.recv().await
        };
        match message {
            Ok(Some(ConsumerMessage::Ack(ack))) => {
                slot.ack(ack.received, ack.consumed);
                sending
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .on_limit(ack.limit);
                if let Some(rtt) = connection.rtt() {
                    slot.counters.set_rtt(rtt);
                }
                slot.wake.notify_one();
            }
            Ok(Some(ConsumerMessage::Receipts(receipts))) => slot.receive(receipts),
            Ok(Some(ConsumerMessage::Fenced)) => slot.set_fencing(),
            Ok(Some(other)) => {
                warn!(peer = %connection.peer().short(), ?other, "unexpected message");
                metrics::malformed();
                rx.stop(CloseCode::Malformed);
                return Ok(());
            }
            Ok(None) => return Ok(()),
            Err(_) if ended => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}
