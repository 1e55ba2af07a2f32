//! The consumer's side of a subscription: subscribes, receives, acknowledges and reconnects.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::BytesMut;
use tracing::{debug, info, warn};

use super::{
    channels::Identity,
    closed_producers::ProducerLookup,
    describe::{self, DescribeError},
    driver::Active,
    handle::Inner,
    info::ChannelState,
    negotiation::Negotiation,
    proto::{
        credit::{Due, Receiving},
        record::{self, Control, Front},
        subscription::{
            ConsumerMessage, Filter, MAX_MESSAGE, MAX_SEQUENCE, Position, ProducerMessage,
            Subscribe,
        },
    },
    receive_queue::{Item, ReceiveQueue, Start},
    subscriber_slot::Next,
};
use crate::{
    declare::Plan,
    id::PeerId,
    metrics,
    rt::{self, Instant, Tasks},
    tickets::Authorization,
    transport::{CloseCode, ConnectError, Connection, Link, LinkError, LinkSender, RecvHalf},
};

/// How long a producer may take to answer a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a non-urgent acknowledgement is delayed to coalesce updates.
const ACK_DELAY: Duration = Duration::from_millis(5);
/// Timeout for delivering the final acknowledgement.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_millis(500);
/// Bytes read ahead at once.
const READ_SIZE: usize = 128 * 1024;
/// The read buffer may grow once its spare capacity falls below this number of bytes.
const READ_MIN: usize = 32 * 1024;
/// Initial back-off between subscription attempts.
const BACKOFF_FIRST: Duration = Duration::from_millis(50);
/// Maximum back-off between subscription attempts.
const BACKOFF_LAST: Duration = Duration::from_secs(5);

/// The task that keeps one consumer subscribed to one producer.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) streams: Inner,
    pub(super) receive_queue: Arc<ReceiveQueue>,
    pub(super) peer: PeerId,
    /// Cancelled when the consumer is dropped.
    pub(super) consumer: Tasks,
    pub(super) active: Active,
}

/// How an attempt ended.
#[derive(Debug)]
enum AttemptEnd {
    /// The consumer was dropped.
    Dropped,
    /// The producer ended the subscription.
    Finished(CloseCode),
    /// The epoch that the consumer tried to resume had already ended.
    EpochEnded,
    /// Either side refused the subscription.
    Refused(CloseCode, String),
    /// The stream or connection failed.
    Broken(LinkError),
    Unreachable(ConnectError),
}

impl AttemptEnd {
    /// Whether either side lacks a valid ticket.
    fn is_for_tickets(&self) -> bool {
        matches!(self, Self::Refused(CloseCode::TicketExpired, _))
    }

    /// Whether the producer disconnected this consumer for stalling.
    fn is_cut(&self) -> bool {
        matches!(
            self,
            Self::Finished(CloseCode::TooSlow)
                | Self::Broken(LinkError::Stream(CloseCode::TooSlow))
        )
    }

    /// Whether the producer has no remaining datums or gap to report.
    fn is_complete(&self) -> bool {
        match self {
            Self::Finished(code) => !matches!(code, CloseCode::TooSlow | CloseCode::Duplicate),
            Self::Refused(code, _) => *code == CloseCode::NotFound,
            Self::EpochEnded => true,
            Self::Dropped | Self::Broken(_) | Self::Unreachable(_) => false,
        }
    }
}

impl Session {
    /// Subscribes, and resubscribes with back-off, until the producer or the consumer is gone.
    pub(super) async fn run(self) {
        let mut backoff = BACKOFF_FIRST;
        let mut last_logged = None;
        let mut negotiation = Negotiation::default();
        loop {
            let boot = self.streams.boot_of(&self.peer);
            let mut ended = self.attempt(&mut negotiation).await;
            if let AttemptEnd::Refused(CloseCode::SchemaMismatch, refusal) = &mut ended {
                negotiation.explain(refusal);
            }
            let next = match &ended {
                AttemptEnd::Refused(_, reason) => ChannelState::Refused(reason.clone()),
                AttemptEnd::Unreachable(error @ ConnectError::Refused { .. }) => {
                    ChannelState::Refused(error.to_string())
                }
                _ => ChannelState::Reconnecting,
            };
            let was_connected = self.receive_queue.left(self.peer, next.clone());
            if matches!(ended, AttemptEnd::Dropped) {
                break;
            }
            self.log_attempt(&ended, next, &mut last_logged);
            if ended.is_complete() {
                self.receive_queue.mark_complete(self.peer);
            }
            if was_connected {
                backoff = BACKOFF_FIRST;
            }
            let wanted = || {
                let (streams, peer) = (&self.streams, &self.peer);
                let wanted = streams.produces(peer, &self.receive_queue.topic().id)
                    || (streams.is_live(peer) && self.receive_queue.may_have_missed_from(*peer));
                if !wanted {
                    // Do this under the lock, before a new session with the peer can start.
                    self.receive_queue.end(self.peer);
                }
                wanted
            };
            if !self.active.keep(self.peer, wanted) {
                return;
            }
            if ended.is_cut() {
                // Resubscribing with a full window would only block the producer again.
                tokio::select! {
                    biased;
                    () = self.consumer.cancelled() => break,
                    () = self.receive_queue.has_room(self.peer) => {}
                }
            }
            tokio::select! {
                biased;
                () = self.consumer.cancelled() => break,
                () = self.streams.rebooted(&self.peer, boot) => backoff = BACKOFF_FIRST,
                () = self.streams.entry_changed(&self.peer), if ended.is_for_tickets() => {
                    backoff = BACKOFF_FIRST;
                }
                () = rt::sleep(rt::jitter(backoff)) => backoff = (backoff * 2).min(BACKOFF_LAST),
            }
        }
        self.receive_queue.end(self.peer);
    }

    /// Logs how an attempt ended. Repeats of the same refusal are logged once.
    fn log_attempt(
        &self,
        ended: &AttemptEnd,
        next: ChannelState,
        last_logged: &mut Option<ChannelState>,
    ) {
        let (peer, topic) = (self.peer.short(), &self.receive_queue.topic().name);
        match ended {
            AttemptEnd::Dropped => {}
            // A producer that has just closed is normal and needs no warning.
            AttemptEnd::Refused(CloseCode::NotFound | CloseCode::ShuttingDown, reason) => {
                debug!(%peer, reason, "producer gone");
            }
            AttemptEnd::Refused(code, reason) => {
                metrics::subscription_refused();
                if *last_logged != Some(next.clone()) {
                    warn!(%peer, topic, %code, reason, "subscription refused");
                    *last_logged = Some(next);
                }
            }
            AttemptEnd::Unreachable(error) => debug!(%peer, %error, "producer unreachable"),
            AttemptEnd::Broken(error) => {
                info!(%peer, topic, %error, "connection to the producer lost")
            }
            AttemptEnd::Finished(code) => debug!(%peer, %code, "producer finished"),
            AttemptEnd::EpochEnded => debug!(%peer, "producer had finished"),
        }
    }

    async fn attempt(&self, negotiation: &mut Negotiation) -> AttemptEnd {
        if self.peer == self.streams.peer() {
            return self.local(negotiation).await;
        }
        let Some(addr) = self.streams.addr_of(&self.peer) else {
            return AttemptEnd::Unreachable(ConnectError::NoAddress);
        };
        let connection = tokio::select! {
            biased;
            () = self.consumer.cancelled() => return AttemptEnd::Dropped,
            connected = self.streams.pool().connect(&addr) => match connected {
                Ok(connection) => connection,
                Err(error) => return AttemptEnd::Unreachable(error),
            },
        };
        let authorization = match self
            .streams
            .authorization(&self.peer, self.receive_queue.topic())
            .await
        {
            Ok(authorization) => authorization,
            Err(why) => return AttemptEnd::Refused(CloseCode::TicketExpired, why.to_string()),
        };
        tokio::select! {
            biased;
            () = self.consumer.cancelled() => return AttemptEnd::Dropped,
            result = self.negotiate(&connection, negotiation) => if let Err(ended) = result {
                return ended;
            },
        }
        // Finish the handshake even if the consumer is dropped. The request allocates a slot at the
        // producer, which must be released explicitly.
        let mut asked = self.ask(&connection, negotiation).await;
        // A resume reaches the producer of the earlier epoch, whose type may differ from the current.
        if matches!(
            asked,
            Err(AttemptEnd::Refused(CloseCode::SchemaMismatch, _))
        ) && let Some(earlier) = self.receive_queue.unfinished_negotiation(self.peer)
            && earlier.written() != negotiation.written()
        {
            asked = self.ask(&connection, &earlier).await.or(asked);
        }
        match asked {
            Ok(records) => records.run(&connection, authorization).await,
            Err(ended) => ended,
        }
    }

    /// Fetches the producer's schema if it may differ. A closed producer describes nothing, and its
    /// last datums are read with the last known schema.
    async fn negotiate(
        &self,
        connection: &Connection,
        negotiation: &mut Negotiation,
    ) -> Result<(), AttemptEnd> {
        let topic = self.receive_queue.topic();
        let announced = self.streams.fingerprint_of(&self.peer, &topic.id);
        if negotiation.needs_schema(topic, announced) {
            match describe::announced_schema(connection, topic.id, announced).await {
                Ok(written) => negotiation.learn(topic, written.as_ref()),
                Err(DescribeError::NotProduced) => {}
                Err(DescribeError::Connect(error)) => return Err(AttemptEnd::Unreachable(error)),
                Err(error) => {
                    return Err(AttemptEnd::Refused(CloseCode::Malformed, error.to_string()));
                }
            }
        }
        Ok(())
    }

    /// Reads datums directly from the ring of a local producer.
    async fn local(&self, negotiation: &mut Negotiation) -> AttemptEnd {
        let start = self.receive_queue.begin(self.peer);
        let topic_producer = match self
            .streams
            .find(&self.receive_queue.topic().id, start.position)
        {
            ProducerLookup::Serving(topic_producer) => topic_producer,
            ProducerLookup::EpochEnded { next } => return self.epoch_ended(next, &start),
            ProducerLookup::Nothing => return AttemptEnd::Finished(CloseCode::NotFound),
        };
        let (own, produced) = (self.receive_queue.topic(), topic_producer.topic());
        negotiation.learn(own, produced.schema.as_ref());
        if let Err(difference) = produced.compare(negotiation.written().or(own.schema.as_ref())) {
            return AttemptEnd::Refused(CloseCode::SchemaMismatch, difference);
        }
        let consumer = Identity {
            peer: self.peer,
            consumer: self.receive_queue.id(),
        };
        let slot = match topic_producer.attach(
            consumer,
            start.position,
            Some(start.consumed_bytes.clone()),
        ) {
            Ok(slot) => slot,
            Err((code, reason)) => return AttemptEnd::Refused(code, reason.into()),
        };
        self.joined(topic_producer.epoch(), slot.first, &start);
        let mut received = slot.first;
        let mut batches = Vec::new();
        loop {
            let held = self.receive_queue.held(self.peer);
            let limit = self.receive_queue.window().saturating_sub(held);
            match slot.read(limit, &mut batches) {
                Next::Go if !batches.is_empty() => {
                    for batch in batches.drain(..) {
                        received += batch.count;
                        slot.counters.add(batch.count, batch.records.len());
                        let records = Item::Datums(batch.records.into(), negotiation.plan());
                        self.receive_queue.deliver(self.peer, batch.count, records);
                    }
                    slot.ack(received, 0);
                    // Yield, because a producer on another thread may keep this loop busy
                    // indefinitely.
                    tokio::task::consume_budget().await;
                    if self.consumer.is_cancelled() {
                        slot.leave();
                        return AttemptEnd::Dropped;
                    }
                }
                Next::Go | Next::Idle => tokio::select! {
                    biased;
                    () = self.consumer.cancelled() => {
                        slot.leave();
                        return AttemptEnd::Dropped;
                    }
                    () = slot.wake.notified() => {}
                    () = start.consumed_bytes.woken() => {}
                },
                Next::End(code, _) => {
                    slot.leave();
                    return AttemptEnd::Finished(code);
                }
            }
        }
    }

    fn joined(&self, epoch: u64, first: u64, start: &Start) {
        let position = Position { epoch, next: first };
        let missed = position.missed_since(start.position);
        self.receive_queue.joined(self.peer, position, missed);
    }

    /// Reports the gap up to `next`, the sequence number at which the consumer's epoch ended.
    fn epoch_ended(&self, next: u64, start: &Start) -> AttemptEnd {
        let position = start.position;
        let missed = position.map_or(0, |position| next.saturating_sub(position.next));
        self.receive_queue.epoch_ended(self.peer, missed);
        AttemptEnd::EpochEnded
    }

    async fn ask(
        &self,
        connection: &Connection,
        negotiation: &Negotiation,
    ) -> Result<ActiveSubscription<'_>, AttemptEnd> {
        let start = self.receive_queue.begin(self.peer);
        let window = self.receive_queue.window();
        let topic = self.receive_queue.topic();
        let announced = self.streams.fingerprint_of(&self.peer, &topic.id);
        let schema = negotiation.written().cloned();
        let schema = schema.or_else(|| topic.schema_for(announced));
        let request = Subscribe {
            topic: topic.id,
            consumer: self.receive_queue.id(),
            schema: schema.map(|schema| schema.encode()),
            filter: Filter::All,
            resume: start.position,
            limit: Receiving::first_limit(start.held, window),
        };
        let ask = async {
            let mut link =
                Link::<ConsumerMessage, ProducerMessage>::open(connection, MAX_MESSAGE).await?;
            link.tx.send(&ConsumerMessage::Subscribe(request)).await?;
            let answer = link.rx.recv().await?;
            Ok((link, answer))
        };
        let (link, answer) = match rt::timeout(ANSWER_TIMEOUT, ask).await {
            Ok(Ok(asked)) => asked,
            Ok(Err(error)) => return Err(AttemptEnd::Broken(error)),
            Err(_) => return Err(AttemptEnd::Unreachable(ConnectError::TimedOut)),
        };
        let accept = match answer {
            Some(ProducerMessage::Accept(accept)) if accept.first <= MAX_SEQUENCE => accept,
            Some(ProducerMessage::EpochEnded { next }) if next <= MAX_SEQUENCE => {
                return Err(self.epoch_ended(next, &start));
            }
            Some(ProducerMessage::Refuse { code, reason }) => {
                return Err(AttemptEnd::Refused(CloseCode::from_code(code), reason));
            }
            _ => {
                let reason = "an answer out of place".into();
                return Err(AttemptEnd::Refused(CloseCode::Malformed, reason));
            }
        };
        self.receive_queue
            .set_negotiation(self.peer, negotiation.clone());
        self.joined(accept.epoch, accept.first, &start);
        let (first, consumed) = (accept.first, start.consumed_bytes.consumed());
        let flow = Receiving::new(first, start.held, consumed, window, accept.ack_every);
        let (half, buffer) = link.rx.into_half();
        Ok(ActiveSubscription {
            session: self,
            plan: negotiation.plan(),
            start,
            flow,
            half,
            buffer,
            tx: link.tx,
        })
    }
}

/// An established subscription to a remote producer.
struct ActiveSubscription<'a> {
    session: &'a Session,
    plan: Option<Arc<Plan>>,
    start: Start,
    flow: Receiving,
    half: RecvHalf,
    buffer: BytesMut,
    tx: LinkSender<ConsumerMessage>,
}

impl ActiveSubscription<'_> {
    async fn run(
        mut self,
        connection: &Connection,
        authorization: Option<Authorization>,
    ) -> AttemptEnd {
        let streams = self.session.streams.clone();
        let mut lost = pin!(streams.lost(authorization));
        let mut ack_at: Option<Instant> = None;
        loop {
            match self.split() {
                Ok(None) => {}
                Ok(Some(code)) => return self.leave(AttemptEnd::Finished(code)).await,
                Err(error) => {
                    warn!(peer = %self.session.peer.short(), %error, "producer sent garbage");
                    metrics::malformed();
                    self.half.stop(CloseCode::Malformed);
                    return AttemptEnd::Refused(CloseCode::Malformed, error.to_string());
                }
            }
            // If no acknowledgement is scheduled, the next consumed datum must wake this task.
            let consumed = match ack_at {
                None => self.start.consumed_bytes.watch(),
                Some(_) => self.start.consumed_bytes.consumed(),
            };
            let held = self.session.receive_queue.held(self.session.peer);
            self.flow.on_taken(held, consumed);
            match self.flow.due() {
                Due::Never => ack_at = None,
                Due::Soon => {
                    ack_at.get_or_insert_with(|| rt::now() + ACK_DELAY);
                }
                Due::Now => ack_at = Some(rt::now()),
            }
            if ack_at.is_some_and(|at| at <= rt::now()) {
                ack_at = None;
                self.measure(connection);
                let ack = ConsumerMessage::Ack(self.flow.next_ack());
                if let Err(error) = self.tx.send(&ack).await {
                    return AttemptEnd::Broken(error);
                }
                // Loop again to call `watch` before sleeping.
                continue;
            }
            let ack_due = async {
                match ack_at {
                    Some(at) => rt::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.session.consumer.cancelled() => return self.leave(AttemptEnd::Dropped).await,
                () = ack_due => {}
                denial = &mut lost => {
                    let ended = AttemptEnd::Refused(CloseCode::TicketExpired, denial.to_string());
                    return self.leave(ended).await;
                }
                read = self.half.read_buf(&mut self.buffer), if self.flow.has_room() => match read {
                    Ok(0) => return AttemptEnd::Broken(LinkError::Truncated),
                    Ok(_) => {}
                    Err(error) => return AttemptEnd::Broken(error),
                },
                // Reads are paused while the window is full, so watch for the close separately.
                closed = connection.closed(), if !self.flow.has_room() => {
                    return AttemptEnd::Broken(LinkError::Connection(closed));
                }
                () = self.start.consumed_bytes.woken() => {}
            }
        }
    }

    /// Records the round-trip time to the producer.
    fn measure(&self, connection: &Connection) {
        if let Some(rtt) = connection.rtt() {
            self.start.counters.set_rtt(rtt);
            let discovery = self.session.streams.discovery();
            discovery.observe_rtt(connection.peer(), rtt);
        }
    }

    /// Queues all complete records. Returns the close code if an end record is found.
    fn split(&mut self) -> Result<Option<CloseCode>, LinkError> {
        let (receive_queue, peer) = (&self.session.receive_queue, self.session.peer);
        loop {
            match record::split_front(&mut self.buffer)? {
                Front::Datums { count, records } => {
                    self.flow.on_received(count, records.len());
                    metrics::received(count, records.len());
                    let datums = Item::Datums(records.into(), self.plan.clone());
                    receive_queue.deliver(peer, count, datums);
                }
                Front::Control(Control::Gap { missed }) => {
                    self.flow.on_gap(missed);
                    receive_queue.deliver(peer, missed, Item::Lagged(missed));
                }
                Front::Control(Control::End { code, .. }) => {
                    return Ok(Some(CloseCode::from_code(code)));
                }
                Front::Incomplete { missing } => {
                    let spare = self.buffer.capacity() - self.buffer.len();
                    if spare < READ_MIN.min(missing) || spare == 0 {
                        self.buffer.reserve(READ_SIZE);
                    }
                    return Ok(None);
                }
            }
        }
    }

    /// Sends the final acknowledgement and finishes the stream.
    async fn leave(mut self, ended: AttemptEnd) -> AttemptEnd {
        let goodbye = async {
            self.tx
                .send(&ConsumerMessage::Ack(self.flow.next_ack()))
                .await?;
            self.tx.finish().await
        };
        match rt::timeout(LEAVE_TIMEOUT, goodbye).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "the producer is gone already"),
            Err(_) => debug!("timed out sending the final acknowledgement"),
        }
        ended
    }
}
