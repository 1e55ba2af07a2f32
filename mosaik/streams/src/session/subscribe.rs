//! The consumer's side of a subscription: subscribes, receives, acknowledges and reconnects.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::BytesMut;
use mosaik_base::{
    id::PeerId,
    metrics,
    rt::{self, Tasks},
    schema::{Lengths, Schema},
};
use mosaik_net::{
    mesh::{Admission, Claim},
    transport::{CloseCode, ConnectError, Connection, Link, LinkError, LinkSender, tcp, within},
};
use tracing::{debug, info, warn};

use super::{
    ack_timer::AckTimer,
    choice::Choice,
    describe::{self, DescribeError},
    intake::Intake,
};
use crate::{
    consumer::{
        negotiation::Negotiation,
        receive_queue::{ReceiveQueue, Start},
    },
    info::{ChannelState, obstacle},
    node::Node,
    producer::{
        channels::{Identity, SubscribeOptions},
        closed_producers::ProducerLookup,
        subscriber_slot::{Next, SubscriberSlot},
    },
    proto::{
        credit::{Due, Receiving},
        record::{self, Control, Front, Piece},
        subscription::{
            ConsumerMessage, Filter, MAX_MESSAGE, MAX_SEQUENCE, Position, ProducerMessage,
            Subscribe,
        },
    },
};

/// How long a producer may take to answer a request. A dead producer's connection ends sooner. A busy producer
/// may have accepted the request, and loses messages if the consumer gives up.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for delivering the final acknowledgement.
pub(crate) const LEAVE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of receipts in one message. They fit even if each has a reason.
const MAX_RECEIPTS: usize = 512;

/// Bytes read ahead at once.
const READ_SIZE: usize = 128 * 1024;
/// The read buffer may grow once its spare capacity falls below this number of bytes.
const READ_MIN: usize = 32 * 1024;
/// The delay between attempts to subscribe.
const BACKOFF: rt::Backoff = rt::Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

/// The task that keeps one consumer subscribed to one producer.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) node: Node,
    pub(crate) receive_queue: Arc<ReceiveQueue>,
    pub(crate) peer: PeerId,
    /// Cancelled when the consumer is dropped.
    pub(crate) consumer: Tasks,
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
    /// The producers have changed during the attempt.
    Outdated,
    /// Either side refused the subscription.
    Refused(CloseCode, String),
    /// The stream or connection failed.
    Broken(LinkError),
    Unreachable(ConnectError),
}

impl AttemptEnd {
    /// Whether either side lacks a valid ticket, or fails a predicate.
    fn is_for_admission(&self) -> bool {
        matches!(
            self,
            Self::Refused(CloseCode::TicketExpired | CloseCode::NotAllowed, _)
        )
    }

    /// Whether the producer disconnected this consumer for stalling.
    fn is_cut(&self) -> bool {
        matches!(
            self,
            Self::Finished(CloseCode::TooSlow)
                | Self::Broken(LinkError::Stream(CloseCode::TooSlow))
        )
    }

    /// Whether the producer has no remaining messages or gap to report.
    fn is_complete(&self) -> bool {
        match self {
            Self::Finished(code) => !matches!(code, CloseCode::TooSlow | CloseCode::Duplicate),
            Self::Refused(code, _) => *code == CloseCode::NotFound,
            Self::EpochEnded => true,
            Self::Dropped | Self::Outdated | Self::Broken(_) | Self::Unreachable(_) => false,
        }
    }
}

impl Session {
    /// Subscribes, and resubscribes with back-off, until the producer or the consumer is gone.
    pub(crate) async fn run(self, claim: Claim) {
        let mesh = self.node.mesh();
        let mut backoff = BACKOFF;
        let mut last_logged = None;
        let mut negotiation = Negotiation::default();
        loop {
            let boot = mesh.entry(&self.peer).map(|entry| entry.boot());
            let mut choice = Choice::default();
            let mut ended = self.attempt(&mut negotiation, &mut choice).await;
            if let AttemptEnd::Refused(CloseCode::SchemaMismatch, refusal) = &mut ended {
                negotiation.explain(refusal);
            }
            if let AttemptEnd::Refused(code, _) = &ended {
                self.receive_queue.set_obstacle(self.peer, obstacle(*code));
                choice.refused(&self.receive_queue, self.peer, *code);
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
            self.record_end(&ended);
            if was_connected {
                backoff.reset();
            }
            let wanted = || {
                let wanted = self.is_wanted();
                if !wanted {
                    // Do this under the lock, before a new session with the peer can start.
                    self.receive_queue.end(self.peer);
                }
                wanted
            };
            if !claim.keep_if(wanted) {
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
            if was_connected && ended.is_complete() && self.is_owed_turn() {
                continue;
            }
            // While another share has open jobs, a closed producer stays in the catalog.
            let awaits_producer = ended.is_complete() && self.receive_queue.tracker().is_some();
            tokio::select! {
                biased;
                () = self.consumer.cancelled() => break,
                () = mesh.rebooted(&self.peer, boot) => backoff.reset(),
                () = mesh.entry_changed(&self.peer), if ended.is_for_admission() || awaits_producer => backoff.reset(),
                () = mesh.discovery.early_retry(), if ended.is_for_admission() => backoff.reset(),
                () = rt::sleep(backoff.delay()) => {}
            }
        }
        self.receive_queue.end(self.peer);
    }

    fn is_wanted(&self) -> bool {
        let node = &self.node;
        let peer = &self.peer;
        node.offers(peer, &self.receive_queue)
            || (node.mesh().is_live(peer) && self.receive_queue.may_have_missed_from(*peer))
            || self.is_owed_turn()
    }

    fn is_owed_turn(&self) -> bool {
        let is_live = |peer: &PeerId| self.node.mesh().is_live(peer);
        self.receive_queue
            .turns()
            .owing(is_live)
            .contains(&self.peer)
    }

    /// Records whether the producer may have more messages, and reports the turns that are out of reach.
    fn record_end(&self, ended: &AttemptEnd) {
        let queue = &self.receive_queue;
        let peer = self.peer;
        if ended.is_complete() {
            queue.mark_complete(peer);
        }
        let mut turns = queue.turns();
        turns.left(peer, ended.is_complete());
        if matches!(ended, AttemptEnd::Broken(_) | AttemptEnd::Unreachable(_)) && !ended.is_cut() {
            queue.report_unknown_gaps(
                &turns.take_superseded(queue.fence(), |producer| producer == peer),
            );
        }
        if !self.node.mesh().is_live(&peer) {
            queue.report_unknown_gaps(&turns.take_unreached(peer));
        }
    }

    /// Logs how an attempt ended. Repeats of the same refusal are logged once.
    fn log_attempt(
        &self,
        ended: &AttemptEnd,
        next: ChannelState,
        last_logged: &mut Option<ChannelState>,
    ) {
        let peer = self.peer.short();
        let topic = &self.receive_queue.topic().name;
        match ended {
            AttemptEnd::Dropped | AttemptEnd::Outdated => {}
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

    async fn attempt(&self, negotiation: &mut Negotiation, choice: &mut Choice) -> AttemptEnd {
        if self.peer == self.node.peer() {
            return self.local(negotiation, choice).await;
        }
        let mesh = self.node.mesh();
        let connection = tokio::select! {
            biased;
            () = self.consumer.cancelled() => return AttemptEnd::Dropped,
            connected = mesh.connect(&self.peer) => match connected {
                Ok(connection) => connection,
                Err(error) => return AttemptEnd::Unreachable(error),
            },
        };
        let topic = self.receive_queue.topic();
        let tickets = &topic.options.tickets;
        let predicates = &topic.options.consumer_requires;
        let admission = match mesh.admit(&connection, tickets, predicates).await {
            Ok(admission) => admission,
            Err((code, reason)) => {
                self.receive_queue.turns().shelve(self.peer);
                return AttemptEnd::Refused(code, reason);
            }
        };
        let prepared = async {
            self.negotiate(&connection, negotiation).await?;
            self.choose(&connection).await
        };
        tokio::select! {
            biased;
            () = self.consumer.cancelled() => return AttemptEnd::Dropped,
            result = prepared => match result {
                Ok(chosen) => *choice = chosen,
                Err(ended) => return ended,
            },
        }
        // Finish the handshake even if the consumer is dropped. The request allocates a slot at the
        // producer, which must be released explicitly.
        let mut asked = self.ask(&connection, negotiation, choice).await;
        // A resume reaches the producer of the earlier epoch, whose type may differ from the current.
        if matches!(
            asked,
            Err(AttemptEnd::Refused(CloseCode::SchemaMismatch, _))
        ) && let Some(earlier) = self.receive_queue.unfinished_negotiation(self.peer)
            && earlier.written() != negotiation.written()
        {
            asked = self.ask(&connection, &earlier, choice).await.or(asked);
        }
        match asked {
            Ok(records) => records.run(&connection, admission).await,
            Err(ended) => ended,
        }
    }

    /// Chooses where to start, with a listing if the peer has had a turn.
    async fn choose(&self, connection: &Connection) -> Result<Choice, AttemptEnd> {
        let queue = &self.receive_queue;
        let topic = self.receive_queue.topic();
        let open = queue.turns().open_at(self.peer);
        let entry = self.node.mesh().entry(&self.peer);
        // The peer may have left the catalog during the dial. Without its entry, a turn would pass unnoticed.
        let entry = entry.ok_or(AttemptEnd::Unreachable(ConnectError::NoAddress))?;
        if !entry.has_turn(&topic.name) {
            let choice = Choice::new(queue, self.peer, &open, None);
            // With nothing to resume, a request could only join an unannounced turn at its live end.
            let may_resume = open.is_empty() && queue.may_have_missed_from(self.peer);
            let has_turns = queue.fence() > 0 || !open.is_empty();
            if has_turns && !may_resume && queue.offer_in(&entry).is_none() {
                return Err(AttemptEnd::Finished(CloseCode::NotFound));
            }
            return Ok(choice);
        }
        let topic = topic.id;
        let share = queue.share().map(Into::into);
        match exchange(connection, ConsumerMessage::List { topic, share })
            .await?
            .1
        {
            Some(ProducerMessage::Listing(mut listing)) => {
                listing
                    .noticed
                    .retain(|turn| !self.node.rejects(queue.topic(), &turn.peer));
                Ok(Choice::new(queue, self.peer, &open, Some(listing)))
            }
            answer => Err(refusal(answer)),
        }
    }

    fn begin(&self, choice: &Choice) -> Start {
        let mut start = self.receive_queue.begin(self.peer);
        start.position = choice.position.or(start.position);
        start
    }

    /// Fetches the producer's schema if it may differ. A closed producer describes nothing, and its
    /// last messages are read with the last known schema.
    async fn negotiate(
        &self,
        connection: &Connection,
        negotiation: &mut Negotiation,
    ) -> Result<(), AttemptEnd> {
        let topic = self.receive_queue.topic();
        let announced = self.node.fingerprint_of(&self.peer, &self.receive_queue);
        if negotiation.needs_schema(topic, announced) {
            match describe::announced_schema(connection, topic.id).await {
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

    /// Reads messages directly from the ring of a local producer.
    async fn local(&self, negotiation: &mut Negotiation, choice: &mut Choice) -> AttemptEnd {
        let queue = &self.receive_queue;
        let open = queue.turns().open_at(self.peer);
        let mut listing = (self.node).listing(&queue.topic().id, &self.peer, queue.share());
        listing
            .noticed
            .retain(|turn| !self.node.rejects(queue.topic(), &turn.peer));
        *choice = Choice::new(queue, self.peer, &open, Some(listing));
        let start = self.begin(choice);
        let schema = queue.topic().consumed_schema();
        let topic_producer = match self.node.find(
            &self.receive_queue.topic().id,
            start.position,
            self.receive_queue.filter(),
            schema.as_ref(),
        ) {
            ProducerLookup::Serving(topic_producer) => topic_producer,
            ProducerLookup::EpochEnded { next } => return self.epoch_ended(next, &start),
            ProducerLookup::Nothing => return AttemptEnd::Finished(CloseCode::NotFound),
        };
        if choice.is_outdated_by(topic_producer.epoch(), queue) {
            return AttemptEnd::Outdated;
        }
        let own = self.receive_queue.topic();
        let produced = topic_producer.topic();
        negotiation.learn(own, produced.schema.as_ref());
        let compared = produced
            .compare(negotiation.written().or(schema.as_ref()))
            .and_then(|()| produced.compare_lengths(own.lengths()))
            .and_then(|()| produced.compare_outline(own.outline()));
        if let Err(difference) = compared {
            return AttemptEnd::Refused(CloseCode::SchemaMismatch, difference.into());
        }
        let consumer = Identity {
            peer: self.peer,
            consumer: self.receive_queue.id(),
        };
        let slot = match SubscriberSlot::open(
            &topic_producer,
            consumer,
            start.position,
            Some(start.consumed_bytes.clone()),
            SubscribeOptions {
                filter: self.receive_queue.filter(),
                preferences: self.receive_queue.preferences(),
            },
        ) {
            Ok(slot) => slot,
            Err((code, reason)) => return AttemptEnd::Refused(code, reason.into()),
        };
        queue.set_allows_gaps(self.peer, produced.options.allows_gaps());
        self.joined(topic_producer.epoch(), slot.first, &start);
        let mut intake = Intake::new(
            &self.receive_queue,
            self.peer,
            negotiation.plan(),
            &start,
            topic_producer.epoch(),
        );
        let ended = self.read_local(&slot, &mut intake, &start).await;
        intake.drop_jobs();
        slot.receive(intake.receipts.take());
        slot.leave();
        ended
    }

    async fn read_local(
        &self,
        slot: &SubscriberSlot,
        intake: &mut Intake<'_>,
        start: &Start,
    ) -> AttemptEnd {
        let mut received = slot.first;
        let mut pieces = Vec::new();
        while !self.consumer.is_cancelled() {
            slot.receive(intake.receipts.take());
            let held = self.receive_queue.held(self.peer);
            let limit = self.receive_queue.window().saturating_sub(held);
            match slot.read(limit, &mut pieces) {
                Next::Go if !pieces.is_empty() => {
                    for piece in pieces.drain(..) {
                        if let Piece::Datums { count, records } = &piece {
                            slot.counters.add(*count, records.len());
                        }
                        received += intake.take(piece);
                    }
                    if intake.take_fencing() {
                        slot.set_fencing();
                    }
                    slot.ack(received, 0);
                    // Yield, because a producer on another thread may keep this loop busy indefinitely.
                    tokio::task::consume_budget().await;
                }
                Next::Go | Next::Idle => tokio::select! {
                    biased;
                    () = self.consumer.cancelled() => {}
                    () = slot.woken() => {}
                    () = start.consumed_bytes.woken() => {}
                },
                Next::End(code, _) => return AttemptEnd::Finished(code),
            }
        }
        AttemptEnd::Dropped
    }

    /// The position from which a gap is counted. A worker has no gaps, because its share keeps the jobs.
    fn counted_from(&self, start: &Start) -> Option<Position> {
        match self.receive_queue.filter() {
            Filter::Share { .. } => None,
            _ => start.position,
        }
    }

    fn joined(&self, epoch: u64, first: u64, start: &Start) {
        let position = Position { epoch, next: first };
        let missed = position.missed_since(self.counted_from(start));
        let queue = &self.receive_queue;
        queue.turns().joined(self.peer, epoch, queue.age());
        queue.joined(self.peer, position, missed);
    }

    /// Reports the gap up to `next`, the sequence number at which the consumer's epoch ended.
    fn epoch_ended(&self, next: u64, start: &Start) -> AttemptEnd {
        let position = start.position;
        let missed = position.map_or(0, |position| next.saturating_sub(position.next));
        if let Some(position) = position {
            let mut turns = self.receive_queue.turns();
            turns.count(position.epoch, next);
            turns.settle(position.epoch);
        }
        if position != self.receive_queue.position_at(&self.peer) {
            self.receive_queue.report_missed_turn(self.peer, missed);
        } else if self.counted_from(start).is_some() {
            self.receive_queue.epoch_ended(self.peer, missed);
        } else {
            self.receive_queue.skip(self.peer, missed);
        }
        AttemptEnd::EpochEnded
    }

    async fn ask(
        &self,
        connection: &Connection,
        negotiation: &Negotiation,
        choice: &Choice,
    ) -> Result<ActiveSubscription<'_>, AttemptEnd> {
        let start = self.begin(choice);
        let window = self.receive_queue.window();
        let topic = self.receive_queue.topic();
        let own = topic.consumed_schema();
        let request = Subscribe {
            topic: topic.id,
            consumer: self.receive_queue.id(),
            schema: negotiation.written().or(own.as_ref()).map(Schema::encode),
            lengths: topic.lengths().map(Lengths::encode),
            outline: topic.outline().map(|outline| outline.encode()),
            filter: self.receive_queue.filter().clone(),
            preferences: self.receive_queue.preferences(),
            resume: start.position,
            joinable: choice.joinable.clone(),
            limit: Receiving::first_limit(start.held, window),
        };
        let (link, answer) = exchange(connection, ConsumerMessage::Subscribe(request)).await?;
        let accept = match answer {
            Some(ProducerMessage::Accept(accept)) if accept.first <= MAX_SEQUENCE => accept,
            Some(ProducerMessage::EpochEnded { next }) if next <= MAX_SEQUENCE => {
                return Err(self.epoch_ended(next, &start));
            }
            answer => return Err(refusal(answer)),
        };
        if choice.is_outdated_by(accept.epoch, &self.receive_queue) {
            // Without a listing, the producer could not refuse, and has given the consumer a slot.
            if let Err(error) = within(LEAVE_TIMEOUT, link.tx.finish()).await {
                debug!(%error, "could not leave an outdated subscription");
            }
            return Err(AttemptEnd::Outdated);
        }
        self.receive_queue
            .set_negotiation(self.peer, negotiation.clone());
        self.receive_queue
            .set_allows_gaps(self.peer, accept.allows_gaps);
        self.joined(accept.epoch, accept.first, &start);
        let first = accept.first;
        let consumed = start.consumed_bytes.consumed();
        let flow = Receiving::new(first, start.held, consumed, window, accept.ack_every);
        Ok(ActiveSubscription {
            session: self,
            intake: Intake::new(
                &self.receive_queue,
                self.peer,
                negotiation.plan(),
                &start,
                accept.epoch,
            ),
            start,
            flow,
            ack_timer: AckTimer::default(),
            half: self.node.tcp().receiver(connection, link.rx.into_half()),
            buffer: BytesMut::new(),
            tx: link.tx,
        })
    }
}

fn refusal(answer: Option<ProducerMessage>) -> AttemptEnd {
    match answer {
        Some(ProducerMessage::Refuse { code, reason }) => {
            AttemptEnd::Refused(CloseCode::from_code(code), reason)
        }
        Some(ProducerMessage::Outdated) => AttemptEnd::Outdated,
        _ => AttemptEnd::Refused(CloseCode::Malformed, "an unexpected response".into()),
    }
}

type ProducerLink = Link<ConsumerMessage, ProducerMessage>;

async fn exchange(
    connection: &Connection,
    message: ConsumerMessage,
) -> Result<(ProducerLink, Option<ProducerMessage>), AttemptEnd> {
    let ask = async {
        let mut link = ProducerLink::request(connection, MAX_MESSAGE, &message).await?;
        let answer = link.rx.recv().await?;
        Ok::<_, LinkError>((link, answer))
    };
    match rt::timeout(ANSWER_TIMEOUT, ask).await {
        Ok(asked) => asked.map_err(AttemptEnd::Broken),
        Err(_) => Err(AttemptEnd::Unreachable(ConnectError::TimedOut)),
    }
}

/// An established subscription to a remote producer.
struct ActiveSubscription<'a> {
    session: &'a Session,
    intake: Intake<'a>,
    start: Start,
    flow: Receiving,
    ack_timer: AckTimer,
    half: tcp::Receiver,
    buffer: BytesMut,
    tx: LinkSender<ConsumerMessage>,
}

impl ActiveSubscription<'_> {
    async fn run(mut self, connection: &Connection, admission: Option<Admission>) -> AttemptEnd {
        let node = self.session.node.clone();
        let mut lost = pin!(node.mesh().lost(admission));
        let mut dropped = pin!(self.session.consumer.cancelled());
        loop {
            match self.split() {
                Ok(None) => {}
                Ok(Some(code)) => return self.leave(AttemptEnd::Finished(code)).await,
                Err(error) => return self.reject(&error),
            }
            if let Err(error) = self.send_receipts().await {
                return AttemptEnd::Broken(error);
            }
            self.start.consumed_bytes.set_paced(false);
            // If no acknowledgement is scheduled, the next consumed message must wake this task.
            let consumed = match self.ack_timer.is_set() {
                false => self.start.consumed_bytes.watch(),
                true => self.start.consumed_bytes.consumed(),
            };
            let held = self.session.receive_queue.held(self.session.peer);
            self.flow.on_taken(held, consumed);
            if self.ack_timer.update(self.flow.due()) {
                self.measure(connection);
                let ack = ConsumerMessage::Ack(self.flow.next_ack());
                if let Err(error) = self.tx.send(&ack).await {
                    return AttemptEnd::Broken(error);
                }
                // Loop again to call `watch` before sleeping.
                continue;
            }
            self.start
                .consumed_bytes
                .set_paced(self.flow.due() == Due::Paced);
            let reads_lease = self.session.receive_queue.has_room_for_lease(held);
            let read = async {
                if self.flow.has_room() || reads_lease {
                    return self.half.read_buf(&mut self.buffer).await;
                }
                // Reads are paused while the window is full, so watch for the close separately.
                tokio::select! {
                    biased;
                    closed = connection.closed() => Err(LinkError::Connection(closed)),
                    never = self.half.pause() => never,
                }
            };
            tokio::select! {
                biased;
                () = &mut dropped => return self.leave(AttemptEnd::Dropped).await,
                () = self.ack_timer.expired() => {}
                (code, reason) = &mut lost => return self.leave(AttemptEnd::Refused(code, reason)).await,
                read = read => match read {
                    Ok(0) => return AttemptEnd::Broken(LinkError::Truncated),
                    Ok(_) => self.start.counters.set_tcp(self.half.is_tcp()),
                    Err(error @ (LinkError::Decode(_) | LinkError::Stream(CloseCode::Malformed))) => {
                        return self.reject(&error);
                    }
                    Err(error) => return AttemptEnd::Broken(error),
                },
                () = self.start.consumed_bytes.woken() => {}
            }
        }
    }

    fn reject(&mut self, error: &LinkError) -> AttemptEnd {
        warn!(peer = %self.session.peer.short(), %error, "producer sent a malformed message");
        metrics::malformed();
        self.half.stop(CloseCode::Malformed);
        AttemptEnd::Refused(CloseCode::Malformed, error.to_string())
    }

    async fn send_receipts(&mut self) -> Result<(), LinkError> {
        if self.intake.take_fencing() {
            self.tx.send(&ConsumerMessage::Fenced).await?;
        }
        for receipts in self.intake.receipts.take().chunks(MAX_RECEIPTS) {
            self.tx
                .send(&ConsumerMessage::Receipts(receipts.to_vec()))
                .await?;
        }
        Ok(())
    }

    /// Records the round-trip time to the producer.
    fn measure(&self, connection: &Connection) {
        if let Some(rtt) = connection.rtt() {
            self.start.counters.set_rtt(rtt);
            let discovery = self.session.node.discovery();
            discovery.observe_rtt(connection.peer(), rtt);
        }
    }

    /// Queues all complete records. Returns the close code if an end record is found.
    fn split(&mut self) -> Result<Option<CloseCode>, LinkError> {
        loop {
            match record::split_front(&mut self.buffer)? {
                Front::Datums { count, records } => {
                    self.flow.on_received(count, records.len());
                    metrics::received(count, records.len());
                    self.intake.take(Piece::Datums { count, records });
                }
                Front::Control(Control::End { code, .. }) => {
                    return Ok(Some(CloseCode::from_code(code)));
                }
                Front::Control(Control::PaceAcks { millis, bytes }) => {
                    self.ack_timer.pace = Duration::from_millis(millis.into());
                    self.flow.on_pace(bytes);
                }
                Front::Control(Control::AckNow) => self.flow.on_request(),
                Front::Control(control) => {
                    self.flow.on_gap(self.intake.take(Piece::Control(control)))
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
        self.intake.drop_jobs();
        let goodbye = async {
            self.send_receipts().await?;
            let last = ConsumerMessage::Ack(self.flow.next_ack());
            self.tx.reply(&last).await
        };
        match rt::timeout(LEAVE_TIMEOUT, goodbye).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "the producer is gone already"),
            Err(_) => debug!("timed out sending the final acknowledgement"),
        }
        ended
    }
}
