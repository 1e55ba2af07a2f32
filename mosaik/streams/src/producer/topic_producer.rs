//! The shared state of one topic's producers on this node.
//!
//! A `TopicProducer` connects the `Producer` handles, the ring, and one channel per local or remote
//! consumer. Writers wait on `changed`, and each channel waits on its own `Notify`.

use std::{
    any::type_name,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use mosaik_base::{
    rt::{self, Instant, watch},
    wire::EncodeError,
};
use mosaik_net::{
    declare::{Lag, MessageEncoder},
    transport::CloseCode,
};
use serde::Serialize;
use tokio::sync::Notify;

use super::{
    budget::SendBudget,
    channels::{Attached, Blocker, Channels, Identity, SubscribeOptions},
};
use crate::{
    consumed::ConsumedBytes,
    info::ChannelInfo,
    proto::{
        key::Key,
        record::Control,
        ring::PushError,
        share::{AbandonReason, Abandoned},
        subscription::{Filter, Position},
    },
    subscribers::{Status, Subscriber},
    topic::Topic,
};

use super::channels::ReceivedRange;

/// Consumers acknowledge every `capacity / ACK_DIVISOR` messages.
const ACK_DIVISOR: usize = 8;
/// The longest interval between the acknowledgements of a steady stream, in milliseconds. The row "CPU per message at
/// 90/s" takes 435 µs with this value, and 532 µs with 100.
const ACK_PACE: u128 = 500;

/// A writer that waits for a share is notified of room, so its own checks can be this far apart.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// The producers of a topic on this node.
#[derive(Debug)]
pub(crate) struct TopicProducer {
    topic: Arc<Topic>,
    epoch: u64,
    pub(super) began: Instant,
    /// If set, the handle was refused and every send fails with this reason.
    refused: OnceLock<String>,
    state: Mutex<Channels>,
    budget: SendBudget,
    /// Notified when the ring may have room, the number of channels changes, or the producer
    /// closes.
    changed: Notify,
    status: watch::Sender<Status>,
}

/// The topic, epoch and round of a producer.
pub(crate) type Announcement = (Arc<Topic>, u64, u64);

/// The counts from which a `flush` takes its result.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlushReport {
    /// The jobs that wait for a worker.
    pub(crate) open_jobs: u64,
    /// All messages of this producer that no consumer received.
    pub(crate) undelivered: u64,
    /// The abandoned jobs that no earlier `flush` has reported.
    pub(crate) unreported_jobs: u64,
}

impl TopicProducer {
    pub(crate) fn new(topic: Arc<Topic>, refused: Option<String>) -> Self {
        let options = &topic.options;
        let online = refused.is_none() && options.online_when == 0;
        Self {
            epoch: rt::random_u64(),
            began: rt::now(),
            refused: refused.map_or_else(OnceLock::new, OnceLock::from),
            state: Mutex::new(Channels::new(topic.clone())),
            budget: SendBudget::new(options),
            changed: Notify::new(),
            status: watch::Sender::new(Status {
                online,
                subscribers: Vec::new(),
            }),
            topic,
        }
    }

    pub(crate) fn topic(&self) -> &Arc<Topic> {
        &self.topic
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(crate) fn announcement(&self) -> Announcement {
        (self.topic.clone(), self.epoch, self.state().opening.round)
    }

    pub(crate) fn refused(&self) -> Option<&str> {
        self.refused.get().map(String::as_str)
    }

    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Whether a share has open jobs, while nothing is left for this consumer.
    pub(crate) fn serves_only_others(&self, resume: Position) -> bool {
        let state = self.state();
        state.shares.has_work() && resume.next >= state.ring.next()
    }

    /// Whether messages are kept for consumers that have never connected.
    pub(crate) fn keeps_opening(&self) -> bool {
        self.state().keeps_opening()
    }

    /// Whether the share of this name has open jobs, or any share for `None`.
    pub(crate) fn has_jobs(&self, share: Option<&str>) -> bool {
        let shares = &self.state().shares;
        share.map_or_else(|| shares.has_work(), |name| shares.has_work_for(name))
    }

    /// Accepts writes again if the last handle was dropped while jobs were open. Returns whether it does.
    pub(crate) fn reopen(&self) -> bool {
        let is_reopened = self.refused().is_none() && {
            let mut state = self.state();
            let has_work = state.shares.has_work();
            let dropped = |(code, _): &mut (CloseCode, _)| has_work && *code == CloseCode::Done;
            state.closing.take_if(dropped).is_some()
        };
        self.refresh();
        is_reopened
    }

    /// Fails all further sends with `reason`, and delivers the earlier messages as a dropped producer does.
    pub(crate) fn refuse(&self, reason: String) {
        self.refused.get_or_init(|| reason);
        self.close(CloseCode::Done, "the producer was refused");
    }

    /// Closes the producer, because another producer has a greater fencing token.
    pub(crate) fn fence(&self) {
        self.close(
            CloseCode::Superseded,
            "a producer with a greater token took over",
        );
        self.abandon_jobs(&AbandonReason::Fenced);
    }

    pub(crate) fn is_fenced(&self) -> bool {
        let state = self.state();
        state.is_fenced_by_all || matches!(state.closing, Some((CloseCode::Superseded, _)))
    }

    pub(crate) fn abandon_jobs(&self, reason: &AbandonReason) {
        {
            let mut state = self.state();
            state.shares.abandon_all(reason);
            state.wake_all();
        }
        self.wake_waiting();
    }

    /// Waits for an abandoned job and the name of its share. Returns `None` once no more can follow.
    pub(crate) async fn next_dead_letter(&self) -> Option<(String, Abandoned)> {
        let mut letter = None;
        let has_news = || {
            let mut state = self.state();
            letter = state.shares.letters.read();
            let is_closed = state.closing.is_some() || self.refused().is_some();
            letter.is_some() || is_closed && !state.shares.has_work()
        };
        self.until(has_news).await;
        letter
    }

    /// The number of messages after which a consumer should acknowledge.
    pub(crate) fn ack_every(&self) -> u64 {
        (self.topic.options.capacity / ACK_DIVISOR).max(1) as u64
    }

    /// How long a consumer may delay acknowledgements, without filling the ring or seeming stalled.
    pub(crate) fn ack_pace(&self) -> Control {
        let options = &self.topic.options;
        Control::PaceAcks {
            millis: (options.stall.as_millis() / ACK_DIVISOR as u128).min(ACK_PACE) as u16,
            // The other policies lose messages when the ring is full, so they need all of its room.
            bytes: match options.lag {
                Lag::Block => (options.capacity_bytes / ACK_DIVISOR) as u64,
                _ => 0,
            },
        }
    }

    /// Counts a send, and returns the units of its task's budget that the send must pay.
    #[inline]
    pub(crate) fn budget_units(&self) -> u32 {
        self.budget.units(|| self.state().pushed_bytes)
    }

    pub(crate) fn try_push<T: Serialize + 'static>(
        &self,
        message: &T,
        writing: &MessageEncoder,
        is_tombstone: bool,
    ) -> Result<(), Refusal> {
        if let Some(reason) = self.refused() {
            return Err(Refusal::Refused(reason.into()));
        }
        let unencodable = |error| self.unencodable(type_name::<T>(), &error);
        let key = writing.key(message, Key::EMPTY).map_err(unencodable)?;
        loop {
            let mut state = self.state();
            match state.closing {
                Some((CloseCode::Superseded, _)) => return Err(Refusal::Fenced),
                Some(_) => return Err(Refusal::Closed),
                None if state.is_fenced_by_all => return Err(Refusal::Fenced),
                None => {}
            }
            if state.counted < self.topic.options.online_when {
                return Err(Refusal::Offline);
            }
            let has_shares = !state.shares.is_empty();
            if has_shares && state.shares.is_full() {
                state.note_blocked(Blocker::Share);
                if let Some(share) = state.shares.note_blocked() {
                    return Err(Refusal::NoWorker(share));
                }
                let deadline = rt::now() + self.topic.options.stall.max(MIN_WAIT);
                return Err(Refusal::Full { deadline });
            }
            let abandoned = state.shares.abandoned;
            match state.push(key, is_tombstone, |out| writing.write(message, out)) {
                Ok(()) if has_shares && state.shares.abandoned != abandoned => {
                    self.wake_waiting();
                    return Ok(());
                }
                Ok(()) => return Ok(()),
                Err(PushError::Encode(error)) => {
                    drop(state);
                    return Err(unencodable(error));
                }
                Err(PushError::Full) => self.make_room(state)?,
            }
        }
    }

    /// Applies the lag policy to a full ring.
    fn make_room(&self, mut state: MutexGuard<'_, Channels>) -> Result<(), Refusal> {
        if self.topic.options.lag == Lag::DropOldest && state.drop_oldest() {
            self.wake_waiting();
            return Ok(());
        }
        if let Some(deadline) = state.cut_stalled(self.topic.options.stall) {
            state.note_blocked(Blocker::Ring);
            return Err(Refusal::Full { deadline });
        }
        drop(state);
        self.refresh();
        Ok(())
    }

    fn unencodable(&self, type_name: &str, error: &EncodeError) -> Refusal {
        let topic = &self.topic.name;
        Refusal::Encode(format!("{error} (topic `{topic}`, type `{type_name}`)"))
    }

    /// Registers a writer as waiting for room. The `stall` timer keeps running while the guard
    /// lives.
    pub(crate) fn wait(&self) -> BlockedWriter<'_> {
        self.state().waiting += 1;
        BlockedWriter(self)
    }

    /// Completes on the next state change. Enable the future before checking the state.
    pub(crate) fn changed(&self) -> tokio::sync::futures::Notified<'_> {
        self.changed.notified()
    }

    pub(crate) fn wake_waiting(&self) {
        self.changed.notify_waiters();
    }

    /// Whether every awaited consumer and share has settled all messages before `seq`.
    pub(crate) fn is_flushed(&self, seq: u64) -> bool {
        let state = self.state();
        state.ring.is_acked(seq) && state.shares.is_settled(seq)
    }

    /// The number of messages so far that were sent to consumers and that no consumer received.
    pub(crate) fn undelivered(&self) -> u64 {
        self.state().undelivered()
    }

    /// Decides each message before `seq`, for a `flush`. Call it once `seq` is [flushed](Self::is_flushed).
    pub(crate) fn report_before(&self, seq: u64) -> FlushReport {
        let mut state = self.state();
        FlushReport {
            open_jobs: state.shares.open_before(seq),
            undelivered: state.decide_before(seq),
            unreported_jobs: state.shares.take_unreported(),
        }
    }

    /// Sequence number of the next message.
    pub(crate) fn next(&self) -> u64 {
        self.state().ring.next()
    }

    /// Adds the channel of a consumer. Only a `SubscriberSlot` releases that channel.
    pub(super) fn admit(
        &self,
        consumer: Identity,
        resume: Option<Position>,
        consumed_bytes: Option<Arc<ConsumedBytes>>,
        options: SubscribeOptions<'_>,
    ) -> Result<Attached, (CloseCode, &'static str)> {
        let resume = resume.filter(|resume| resume.epoch == self.epoch);
        let attached = {
            let mut state = self.state();
            // A closed producer serves only resuming consumers, and workers for its open jobs or first messages.
            let is_owed = match options.filter {
                Filter::Share { name, .. } => {
                    let asks_for_opening = resume.is_some_and(|position| position.next == 0);
                    state.shares.has_work_for(name) || asks_for_opening && state.keeps_opening()
                }
                _ => resume.is_some(),
            };
            // A closing producer still admits a consumer to which it may owe messages or jobs.
            if !is_owed && let Some(closing) = state.closing {
                return Err(closing);
            }
            if !state.has_slot_for(consumer, self.topic.options.max_consumers) {
                return Err((
                    CloseCode::NoCapacity,
                    "the producer has reached its limit of consumers",
                ));
            }
            match options.filter {
                Filter::Some { keys: Some(_), .. } if self.topic.options.key.is_none() => {
                    return Err((
                        CloseCode::NotAllowed,
                        "the producer's topic has no `#[key]`",
                    ));
                }
                Filter::Share { name, .. } if !state.make_room_for_share(name) => {
                    return Err((
                        CloseCode::NoCapacity,
                        "the producer has reached its limit of shares",
                    ));
                }
                _ => state.attach(consumer, resume, consumed_bytes, options),
            }
        };
        self.refresh();
        Ok(attached)
    }

    /// Rejects further writes. Each channel ends once it has caught up, and reserved slots stay
    /// reserved.
    pub(crate) fn close(&self, code: CloseCode, reason: &'static str) {
        {
            let mut state = self.state();
            state.closing.get_or_insert((code, reason));
            state.request_acks();
            state.wake_all();
        }
        self.refresh();
    }

    /// Waits until every connected consumer has everything and has left.
    pub(crate) async fn drained(&self) {
        self.until(|| self.is_idle()).await;
    }

    /// Waits until a condition on this producer holds.
    pub(crate) async fn until(&self, mut holds: impl FnMut() -> bool) {
        loop {
            let changed = self.changed();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if holds() {
                return;
            }
            changed.await;
        }
    }

    /// Whether no consumer is connected.
    pub(crate) fn is_idle(&self) -> bool {
        self.state().connected == 0
    }

    /// Whether no consumer is connected and no slot is reserved.
    pub(crate) fn is_empty(&self) -> bool {
        self.state().is_empty()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.state().closing.is_some()
    }

    pub(crate) fn channels(&self) -> Vec<ChannelInfo> {
        self.state().infos()
    }

    /// The ranges received by current and recently departed consumers.
    pub(crate) fn places(&self) -> Vec<ReceivedRange> {
        self.state().places()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        let state = self.state();
        state.ring.bytes().max(state.shares.bytes())
    }

    #[inline]
    pub(crate) fn state(&self) -> MutexGuard<'_, Channels> {
        rt::lock(&self.state)
    }

    /// Expires reserved slots. After `close`, also disconnects stalled consumers.
    pub(crate) fn sweep(&self) {
        let changed = {
            let mut state = self.state();
            let mut changed = state.give_up_lost() | state.sweep();
            // Writers normally detect stalls, but a closed producer has no writers.
            if state.closing.is_some() && state.connected > 0 {
                changed |= state.cut_stalled(self.topic.options.stall).is_none();
            }
            changed
        };
        if changed {
            self.refresh();
        }
    }

    /// Publishes the connected consumers and wakes all waiters.
    pub(crate) fn refresh(&self) {
        let state = self.state();
        let subscribers = state.peers().into_iter();
        let subscribers: Vec<_> = subscribers.map(|peer| Subscriber { peer }).collect();
        let online = self.refused().is_none()
            && state.closing.is_none()
            && subscribers.len() >= self.topic.options.online_when;
        let status = Status {
            online,
            subscribers,
        };
        // Under the lock, so that an older view never overwrites a newer one.
        self.status.send_if_changed(status);
        drop(state);
        self.wake_waiting();
    }
}

/// A writer that waits for room.
#[derive(Debug)]
pub(crate) struct BlockedWriter<'a>(&'a TopicProducer);

impl Drop for BlockedWriter<'_> {
    fn drop(&mut self) {
        self.0.state().waited();
    }
}

/// Why a message was not written at once.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// Too few consumers.
    Offline,
    /// The ring is full. The writer must look again at `deadline`, when a stalled consumer may be disconnected.
    Full {
        deadline: Instant,
    },
    Closed,
    /// The share of this name is full, and writers have waited too long for its workers.
    NoWorker(String),
    /// A producer with a greater fencing token has replaced this one.
    Fenced,
    /// The handle was refused.
    Refused(String),
    /// Encoding failed. The message includes the cause, the type and the topic.
    Encode(String),
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mosaik_base::id::PeerId;
    use mosaik_net::{declare::TopicOptions, transport::SHORT_BREAK};

    use super::*;
    use crate::{
        info::ChannelState,
        producer::{
            closed_producers::{ClosedProducers, ProducerLookup},
            subscriber_slot::{Next, SubscriberSlot},
        },
        proto::{record::Piece, subscription::Preferences},
    };

    impl TopicProducer {
        fn undelivered_before(&self, seq: u64) -> u64 {
            self.report_before(seq).undelivered
        }

        fn attach(
            self: &Arc<Self>,
            consumer: Identity,
            resume: Option<Position>,
            consumed: Option<Arc<ConsumedBytes>>,
        ) -> Result<SubscriberSlot, (CloseCode, &'static str)> {
            SubscriberSlot::open(
                self,
                consumer,
                resume,
                consumed,
                SubscribeOptions {
                    filter: &Filter::All,
                    preferences: Preferences::default(),
                },
            )
        }
    }

    fn topic_producer(max_consumers: usize, online_when: usize) -> Arc<TopicProducer> {
        let mut topic = Topic::raw("test");
        topic.options.max_consumers = max_consumers;
        topic.options.online_when = online_when;
        Arc::new(TopicProducer::new(Arc::new(topic), None))
    }

    fn push(topic_producer: &TopicProducer, message: u64) -> Result<(), Refusal> {
        topic_producer.try_push(&message, &MessageEncoder::default(), false)
    }

    fn of(peer: u8, consumer: u64) -> Identity {
        let peer = PeerId::from_bytes([peer; 32]);
        Identity { peer, consumer }
    }

    fn at(topic_producer: &TopicProducer, next: u64) -> Option<Position> {
        let epoch = topic_producer.epoch();
        Some(Position { epoch, next })
    }

    #[tokio::test]
    async fn reconnect_at_consumer_limit_reuses_slot() {
        let topic_producer = topic_producer(1, 1);
        let first = topic_producer.attach(of(1, 7), None, None).unwrap();
        push(&topic_producer, 1).unwrap();
        // The consumer notices the lost connection before the producer does.
        let again = topic_producer
            .attach(of(1, 7), at(&topic_producer, 0), None)
            .unwrap();
        assert_eq!(again.first, 0, "nothing is missed");
        assert!(
            topic_producer.attach(of(2, 1), None, None).is_err(),
            "all slots are in use"
        );
        drop(first);
        assert_eq!(topic_producer.status().borrow().subscribers.len(), 1);
        again.leave();
        assert!(!topic_producer.status().borrow().online);
        assert_matches!(push(&topic_producer, 2), Err(Refusal::Offline));
    }

    #[tokio::test]
    async fn consumer_that_missed_its_acceptance_misses_no_message() {
        let topic_producer = topic_producer(1, 1);
        let unanswered = topic_producer.attach(of(1, 7), None, None).unwrap();
        push(&topic_producer, 1).unwrap();
        drop(unanswered);
        let again = topic_producer.attach(of(1, 7), None, None).unwrap();
        assert_eq!((again.first, read(&again).0), (0, 1));
        again.ack(1, 0);
        assert_eq!(topic_producer.undelivered_before(1), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn unlisted_expected_consumer_starts_at_start_of_turn() {
        let topic = Topic {
            fence: Some(1),
            ..(**small().topic()).clone()
        };
        let producer = Arc::new(TopicProducer::new(Arc::new(topic), None));
        producer
            .state()
            .begin_turn([1, 2, 4].map(|peer| (of(peer, 0).peer, 1)).into());
        (0..3).for_each(|message| push(&producer, message).unwrap());
        // Returns the number of messages, and the size of the gap.
        let visit = |consumer| {
            let slot = producer.attach(consumer, None, None).unwrap();
            let mut pieces = vec![];
            slot.read(u64::MAX, &mut pieces);
            slot.leave();
            pieces
                .iter()
                .fold((0, 0), |(messages, gap), piece| match piece {
                    Piece::Datums { count, .. } => (messages + count, gap),
                    Piece::Control(Control::Gap { missed }) => (messages, gap + missed),
                    Piece::Control(_) => (messages, gap),
                })
        };
        assert_eq!(
            [of(1, 1), of(1, 2), of(3, 1)].map(visit),
            [(3, 0), (3, 0), (0, 0)]
        );
        tokio::time::advance(SHORT_BREAK / 2).await;
        assert_eq!(visit(of(1, 4)), (3, 0));
        tokio::time::advance(STALL + SHORT_BREAK).await;
        producer.sweep();
        for (peer, boot) in [(2, 1), (4, 2)] {
            producer
                .state()
                .opening
                .forget_restarted(&of(peer, 0).peer, boot);
        }
        assert_eq!(
            [of(1, 3), of(2, 1), of(4, 1)].map(visit),
            [(0, 0), (0, 3), (0, 0)]
        );
    }

    #[tokio::test]
    async fn reserved_slots_are_evicted_at_limit() {
        let topic_producer = topic_producer(4, 0);
        for consumer in 0..100 {
            drop(topic_producer.attach(of(1, consumer), None, None).unwrap());
            assert!(topic_producer.channels().len() <= 4);
        }
        let slots: Vec<_> = (0..4)
            .map(|n| topic_producer.attach(of(2, n), None, None))
            .collect();
        assert!(slots.iter().all(Result::is_ok));
        assert!(topic_producer.attach(of(3, 0), None, None).is_err());
        assert_eq!(topic_producer.state().idle(), 0);
        let mut batches = vec![];
        for slot in slots.iter().flatten() {
            assert_matches!(slot.read(1, &mut batches), Next::Idle);
            assert_matches!(slot.read(1, &mut batches), Next::Idle);
        }
        assert_eq!(
            topic_producer.state().idle(),
            4,
            "each channel is listed once"
        );
        drop(slots);
        tokio::time::pause();
        tokio::time::advance(TopicOptions::DEFAULT.stall * 2).await;
        topic_producer.sweep();
        assert_eq!(
            (
                topic_producer.channels().len(),
                topic_producer.state().idle()
            ),
            (0, 0)
        );
    }

    const STALL: Duration = Duration::from_secs(1);

    /// A producer whose ring holds four messages.
    fn small() -> Arc<TopicProducer> {
        let mut topic = Topic::raw("test");
        topic.options.capacity = 4;
        topic.options.set_stall(STALL);
        topic.options.online_when = 0;
        Arc::new(TopicProducer::new(Arc::new(topic), None))
    }

    fn fill(topic_producer: &TopicProducer) {
        while push(topic_producer, 0).is_ok() {}
    }

    fn read(slot: &SubscriberSlot) -> (u64, Next) {
        let mut batches = vec![];
        let mut next = slot.read(u64::MAX, &mut batches);
        if matches!(next, Next::Go) {
            next = slot.read(u64::MAX, &mut batches);
        }
        let counts = batches.iter().map(|piece| match piece {
            Piece::Datums { count, .. } => *count,
            Piece::Control(_) => 0,
        });
        (counts.sum(), next)
    }

    #[track_caller]
    fn check(topic_producer: &TopicProducer, states: &[ChannelState]) {
        let channels = topic_producer.channels();
        let found: Vec<_> = channels.into_iter().map(|channel| channel.state).collect();
        assert_eq!(found, states);
    }

    #[tokio::test(start_paused = true)]
    async fn progressing_consumer_is_not_cut() {
        let topic_producer = small();
        let consumed_bytes = Arc::new(ConsumedBytes::default());
        let remote = topic_producer.attach(of(1, 1), None, None).unwrap();
        let local = topic_producer
            .attach(of(2, 1), None, Some(consumed_bytes.clone()))
            .unwrap();
        fill(&topic_producer);
        let _waiting = topic_producer.wait();
        for consumed in 1..20 {
            tokio::time::advance(STALL * 9 / 10).await;
            // The window is full, so no message arrives, but the application keeps reading.
            remote.ack(0, consumed);
            consumed_bytes.take(1);
            assert_matches!(push(&topic_producer, 0), Err(Refusal::Full { .. }));
            check(
                &topic_producer,
                &[ChannelState::Connected, ChannelState::Connected],
            );
        }
        tokio::time::advance(STALL).await;
        consumed_bytes.take(1);
        assert_matches!(push(&topic_producer, 0), Err(Refusal::Full { .. }));
        check(
            &topic_producer,
            &[ChannelState::Cut, ChannelState::Connected],
        );
        tokio::time::advance(STALL).await;
        push(&topic_producer, 0).unwrap();
        check(&topic_producer, &[ChannelState::Cut, ChannelState::Cut]);
        drop((remote, local));
    }

    #[tokio::test(start_paused = true)]
    async fn stall_timer_runs_only_while_writer_waits() {
        let topic_producer = small();
        let _slot = topic_producer.attach(of(1, 1), None, None).unwrap();
        fill(&topic_producer);
        // A send is cancelled, followed by a long idle period.
        let waiting = topic_producer.wait();
        tokio::time::advance(STALL / 2).await;
        assert!(push(&topic_producer, 0).is_err());
        drop(waiting);
        tokio::time::advance(STALL * 10).await;
        assert_matches!(push(&topic_producer, 0), Err(Refusal::Full { .. }));
        check(&topic_producer, &[ChannelState::Connected]);
        // A writer that keeps retrying counts as waiting.
        for _ in 0..10 {
            tokio::time::advance(STALL / 10).await;
            check(&topic_producer, &[ChannelState::Connected]);
            drop(push(&topic_producer, 0));
        }
        check(&topic_producer, &[ChannelState::Cut]);
    }

    #[tokio::test(start_paused = true)]
    async fn cut_consumer_misses_only_evicted_messages() {
        let topic_producer = small();
        let slow = topic_producer.attach(of(1, 1), None, None).unwrap();
        fill(&topic_producer);
        let _waiting = topic_producer.wait();
        tokio::time::advance(STALL).await;
        assert_eq!(topic_producer.buffered_bytes(), 4 * 5);
        topic_producer.state().cut_stalled(STALL);
        check(&topic_producer, &[ChannelState::Cut]);
        assert!(topic_producer.is_flushed(4), "flush ignores a cut consumer");
        assert_matches!(read(&slow).1, Next::End(CloseCode::TooSlow, _));
        slow.leave();
        check(&topic_producer, &[ChannelState::Cut]);
        let place = ReceivedRange {
            first: 0,
            received: 0,
            open: true,
        };
        assert_eq!(topic_producer.places(), [place]);
        let back = topic_producer
            .attach(of(1, 1), at(&topic_producer, 0), None)
            .unwrap();
        assert_eq!((back.first, read(&back).0), (0, 4), "nothing was evicted");
        tokio::time::advance(STALL).await;
        push(&topic_producer, 0).unwrap();
        back.leave();
        check(&topic_producer, &[ChannelState::Cut]);
        let back = topic_producer
            .attach(of(1, 1), at(&topic_producer, 0), None)
            .unwrap();
        assert_eq!((back.first, read(&back).0), (4, 1), "four were evicted");
        tokio::time::advance(STALL * 2).await;
        topic_producer.sweep();
        check(&topic_producer, &[ChannelState::Connected]);
    }

    #[tokio::test(start_paused = true)]
    async fn lost_consumer_resumes_from_buffered_messages() {
        let topic_producer = small();
        let expire = async |kept| {
            tokio::time::advance(kept).await;
            topic_producer.sweep();
            check(&topic_producer, &[]);
        };
        drop(topic_producer.attach(of(1, 1), None, None).unwrap());
        push(&topic_producer, 0).unwrap();
        expire(STALL).await;
        (0..3).for_each(|_| push(&topic_producer, 0).unwrap());
        let back = topic_producer
            .attach(of(1, 1), at(&topic_producer, 0), None)
            .unwrap();
        assert_eq!((back.first, read(&back).0), (0, 4), "all fits");
        drop(back);
        expire(STALL).await;
        push(&topic_producer, 0).unwrap();
        let back = topic_producer
            .attach(of(1, 1), at(&topic_producer, 0), None)
            .unwrap();
        assert_eq!((back.first, read(&back).0), (4, 1), "four were evicted");
        drop(back);
        expire(STALL).await;
        assert!(topic_producer.buffered_bytes() > 0 && !topic_producer.is_empty());
        expire(SHORT_BREAK).await;
        assert!(topic_producer.buffered_bytes() == 0 && topic_producer.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn flush_releases_lost_slot_only_on_data_loss() {
        for has_other in [true, false] {
            let topic_producer = small();
            let lost = topic_producer.attach(of(1, 1), None, None).unwrap();
            let other = topic_producer.attach(of(2, 1), None, None).unwrap();
            push(&topic_producer, 0).unwrap();
            assert_eq!(read(&other).0, 1);
            drop(lost);
            if has_other {
                other.ack(1, 0);
            } else {
                other.leave();
            }
            tokio::time::advance(STALL).await;
            topic_producer.sweep();
            assert!(topic_producer.is_flushed(1));
            assert_eq!(topic_producer.undelivered_before(1), u64::from(!has_other));
            let back = topic_producer
                .attach(of(1, 1), at(&topic_producer, 0), None)
                .unwrap();
            assert_eq!(read(&back).0, u64::from(has_other));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn messages_without_surviving_consumer_are_undelivered() {
        let topic_producer = small();
        let send = |count: usize| (0..count).for_each(|_| push(&topic_producer, 0).unwrap());
        let give_up = async || {
            tokio::time::advance(STALL).await;
            topic_producer.sweep();
            topic_producer.undelivered_before(topic_producer.next())
        };
        send(1);
        assert_eq!(topic_producer.undelivered(), 0, "nobody was connected");
        let lost = topic_producer.attach(of(1, 1), None, None).unwrap();
        send(2);
        drop(lost);
        send(1);
        assert_eq!(
            topic_producer.undelivered(),
            0,
            "the consumer may come back"
        );
        assert_eq!(give_up().await, 2, "the last was sent to nobody");

        let lost = topic_producer.attach(of(1, 1), None, None);
        let other = topic_producer.attach(of(2, 1), None, None);
        let lost = lost.unwrap();
        let other = other.unwrap();
        send(3);
        assert_eq!(read(&other).0, 3);
        other.ack(topic_producer.next() - 1, 0);
        drop(lost);
        assert_eq!(give_up().await, 2, "another consumer may get the last");
        other.leave();
        assert_eq!(topic_producer.undelivered_before(topic_producer.next()), 3);

        let lost = topic_producer.attach(of(1, 1), None, None).unwrap();
        send(2);
        assert_eq!(read(&lost).0, 2);
        drop(lost);
        let back = topic_producer
            .attach(of(1, 1), at(&topic_producer, topic_producer.next()), None)
            .unwrap();
        back.leave();
        assert_eq!(
            topic_producer.undelivered(),
            3,
            "received but unacknowledged messages are not lost"
        );

        let _cut = topic_producer.attach(of(1, 1), None, None).unwrap();
        fill(&topic_producer);
        let _waiting = topic_producer.wait();
        tokio::time::advance(STALL).await;
        topic_producer.state().cut_stalled(STALL);
        check(&topic_producer, &[ChannelState::Cut]);
        assert_eq!(give_up().await, 3, "a cut consumer is reported separately");
    }

    #[tokio::test(start_paused = true)]
    async fn closed_producer_serves_reserved_slots() {
        let topic_producer = small();
        let lost = topic_producer.attach(of(1, 1), None, None).unwrap();
        let cut = topic_producer.attach(of(2, 1), None, None).unwrap();
        push(&topic_producer, 0).unwrap();
        assert_eq!(read(&lost).0, 1);
        drop(lost);
        fill(&topic_producer);
        let last = topic_producer.next();
        topic_producer.close(CloseCode::Done, "dropped");
        assert!(
            topic_producer.attach(of(3, 1), None, None).is_err(),
            "new consumers are refused"
        );
        let back = topic_producer
            .attach(of(1, 1), at(&topic_producer, 1), None)
            .unwrap();
        let (count, next) = read(&back);
        assert_eq!(count, last - 1);
        assert_matches!(next, Next::End(CloseCode::Done, _));
        back.ack(last, 0);
        topic_producer.sweep();
        tokio::time::advance(STALL).await;
        topic_producer.sweep();
        check(
            &topic_producer,
            &[ChannelState::Cut, ChannelState::Connected],
        );
        assert_eq!(cut.progress(), Some((0, 0)));
        back.leave();
        tokio::time::advance(STALL).await;
        topic_producer.sweep();
        assert!(topic_producer.is_empty());
        assert_eq!(cut.progress(), None, "a released slot reports no progress");
        cut.leave();
    }

    #[tokio::test(start_paused = true)]
    async fn closed_producer_keeps_messages_then_only_length() {
        let topic_producer = small();
        let resume = at(&topic_producer, 0).unwrap();
        let mut closed_producers = ClosedProducers::default();
        let topic = topic_producer.topic().id;
        drop(topic_producer.attach(of(1, 1), None, None).unwrap());
        fill(&topic_producer);
        let last = topic_producer.next();
        topic_producer.close(CloseCode::Done, "dropped");
        closed_producers.push(topic_producer.clone());
        assert_matches!(
            closed_producers.find(&topic, resume),
            ProducerLookup::Serving(_)
        );
        let other = Position { epoch: 0, next: 0 };
        assert_matches!(
            closed_producers.find(&topic, other),
            ProducerLookup::Nothing
        );
        for kept in [STALL, SHORT_BREAK] {
            assert_matches!(
                closed_producers.find(&topic, resume),
                ProducerLookup::Serving(_)
            );
            tokio::time::advance(kept).await;
            topic_producer.sweep();
            closed_producers.sweep();
        }
        assert!(closed_producers.topic_producers().is_empty());
        let ProducerLookup::EpochEnded { next } = closed_producers.find(&topic, resume) else {
            panic!("the sequence length must be remembered");
        };
        assert_eq!(next, last);
        let all = at(&topic_producer, last).unwrap();
        assert_matches!(closed_producers.find(&topic, all), ProducerLookup::Nothing);
        // The number of retained producers is bounded.
        for _ in 0..2_000 {
            let topic_producer = small();
            drop(topic_producer.attach(of(1, 1), None, None).unwrap());
            fill(&topic_producer);
            topic_producer.close(CloseCode::Done, "dropped");
            closed_producers.push(topic_producer);
        }
        assert_eq!(closed_producers.topic_producers().len(), 64);
        assert_matches!(
            closed_producers.find(&topic, resume),
            ProducerLookup::Nothing
        );
    }
}
