//! A topic's ring and the producer-side state of each consumer's channel.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    metrics,
    rt::{self, Instant},
    wire::EncodeError,
};
use mosaik_net::{
    declare::Lag,
    transport::{CloseCode, SHORT_BREAK},
};
use tokio::sync::Notify;
use tracing::{info, warn};

use super::{opening::Opening, shares::Shares};
use crate::{
    consumed::ConsumedBytes,
    error::RemoveShareError,
    info::{ChannelInfo, ChannelState, Counters},
    proto::{
        history::{History, Past},
        key::{Key, RingKeys},
        losses::Losses,
        reader::Reader,
        receipt::Receipt,
        record::{self, Control, Piece},
        ring::{CursorId, PushError, Ring},
        share::Profile,
        subscription::{Filter, Position, Preferences, Presence},
    },
    topic::Topic,
};

/// Maximum number of ended channels whose `ReceivedRange` is kept. The oldest is evicted first.
const MAX_ENDED: usize = 64;
/// A rejected writer counts as waiting for `stall / RETRY_DIVISOR`. A writer that keeps retrying
/// therefore keeps the stall timer running, while a writer that gave up does not.
const RETRY_DIVISOR: u32 = 8;
/// Writers are held back once they have lacked room for `HELD_BACK`, with no pause longer than `BLOCKED_PAUSE`.
const HELD_BACK: Duration = Duration::from_secs(2);
const BLOCKED_PAUSE: Duration = Duration::from_millis(500);

/// The part of the sequence that one consumer has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceivedRange {
    /// Sequence number of the first message.
    pub first: u64,
    /// Sequence number after the last acknowledged message.
    pub received: u64,
    /// Whether the consumer may still receive more messages.
    pub open: bool,
}

/// Identifies a consumer across reconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) peer: PeerId,
    /// Distinguishes the consumers of one peer.
    pub(crate) consumer: u64,
}

/// The options with which a consumer subscribes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SubscribeOptions<'a> {
    pub(crate) filter: &'a Filter,
    pub(crate) preferences: Preferences,
}

/// The mutable state of a `TopicProducer`.
#[derive(Debug)]
pub(crate) struct Channels {
    pub(crate) ring: Ring,
    topic: Arc<Topic>,
    keys: RingKeys,
    history: History,
    pub(crate) shares: Shares,
    pub(crate) opening: Opening,
    channels: VecMap<CursorId, Channel>,
    /// The number of connected channels.
    pub(crate) connected: usize,
    /// The number of connected channels that are not passive.
    pub(crate) counted: usize,
    /// Whether these channels exist, and each consumer drops the messages for their fencing token.
    pub(super) is_fenced_by_all: bool,
    /// Whether that has become true since the last `flush`. The dropped messages count as received.
    pub(crate) was_fenced_by_all: bool,
    /// The channels that may still read the history as it was when their replay began.
    replaying: Vec<CursorId>,
    /// Whether a warning has said that the history lacks keys.
    has_logged_history: bool,
    losses: Losses,
    /// Channels that have caught up and wait for a wake-up.
    idle: Vec<CursorId>,
    /// The ranges received by channels that have ended.
    ended: VecDeque<ReceivedRange>,
    /// The number of writers waiting for room.
    pub(crate) waiting: usize,
    /// The size of all messages so far, in bytes.
    pub(crate) pushed_bytes: u64,
    /// The current or most recent period in which the ring was full.
    full: Option<Full>,
    /// Like `full`, but the period outlasts single writes, and covers the shares.
    blocked: Option<(Blocker, Full)>,
    pub(crate) closing: Option<(CloseCode, &'static str)>,
}

/// The buffer that has no room for a further message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocker {
    Ring,
    Share,
}

/// The consumers for which a stopping node waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recipients {
    All,
    /// The workers on the producer's own node.
    OwnWorkers,
}

/// A period in which a full ring blocked writers.
#[derive(Clone, Copy, Debug)]
struct Full {
    since: Instant,
    /// When a writer was last seen waiting.
    last: Instant,
}

#[derive(Debug)]
pub(crate) struct Channel {
    consumer: Identity,
    /// Sequence number of the consumer's first message, including earlier connections.
    first: u64,
    pub(crate) wake: Arc<Notify>,
    /// Whether the channel is listed in `Channels::idle`.
    idle: bool,
    last_progress: Instant,
    /// Bytes that the application is known to have consumed.
    consumed: u64,
    /// The live count of consumed bytes. Only set for a local consumer.
    consumed_bytes: Option<Arc<ConsumedBytes>>,
    pub(super) state: SubscriberState,
    reader: Reader,
    presence: Presence,
    /// Whether a warning has said that the consumer holds the writers up.
    has_logged_stall: bool,
    /// Whether the consumer knows a greater fencing token.
    is_fencing: bool,
    /// Whether to request an acknowledgement once all messages are sent.
    wants_ack: bool,
    /// The messages that `drop_oldest` has dropped since the last warning.
    dropped: u64,
    pub(crate) counters: Arc<Counters>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubscriberState {
    Connected,
    /// Disconnected without unsubscribing. The slot is reserved until `until`.
    Lost {
        until: Instant,
        /// Sequence number of the first message that was sent after the loss was noticed.
        next: u64,
        /// Whether writers wait for the consumer to reconnect. If not, its messages are kept only
        /// while there is room.
        awaited: bool,
    },
    /// Disconnected for stalling. Until `until`, the consumer may resume from the messages still
    /// buffered.
    Cut {
        until: Instant,
    },
}

/// The handles of a newly attached channel.
#[derive(Debug)]
pub(crate) struct Attached {
    pub(crate) cursor: CursorId,
    pub(crate) first: u64,
    pub(super) is_member: bool,
    pub(crate) wake: Arc<Notify>,
    pub(crate) counters: Arc<Counters>,
}

impl Channels {
    pub(crate) fn new(topic: Arc<Topic>) -> Self {
        let options = &topic.options;
        Self {
            ring: Ring::new(options.capacity, options.capacity_bytes),
            keys: RingKeys::default(),
            history: History::new(options.history, options.history_bytes),
            shares: Shares::new(topic.clone()),
            opening: Opening::default(),
            topic,
            channels: VecMap::new(),
            connected: 0,
            counted: 0,
            is_fenced_by_all: false,
            was_fenced_by_all: false,
            replaying: Vec::new(),
            has_logged_history: false,
            losses: Losses::default(),
            idle: Vec::new(),
            ended: VecDeque::new(),
            waiting: 0,
            pushed_bytes: 0,
            full: None,
            blocked: None,
            closing: None,
        }
    }

    /// Keeps the next messages for consumers that connect late. The catalog shows consumers in these incarnations.
    pub(crate) fn begin_turn(&mut self, peers: Vec<(PeerId, u64)>) {
        self.opening.begin(&mut self.ring, peers);
    }

    /// Whether messages are kept for consumers that have never connected.
    pub(super) fn keeps_opening(&self) -> bool {
        self.opening.is_kept() && self.ring.next() > 0
    }

    /// Writes a message that `encode` appends, and wakes its readers. A tombstone deletes its key.
    #[inline]
    pub(crate) fn push(
        &mut self,
        key: Option<Key>,
        is_tombstone: bool,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<(), EncodeError>,
    ) -> Result<(), PushError> {
        let mut copy = None;
        let mut bytes = 0;
        let seq = self.ring.push(|out| {
            let start = out.len();
            encode(out)?;
            bytes = out.len() - start;
            copy = (self.history.is_enabled() || !self.shares.is_empty())
                .then(|| record::of_payload(&out[start..]));
            Ok(())
        })?;
        if let Some(key) = key {
            self.keys.push(key, self.ring.oldest());
        }
        if let Some(record) = copy {
            self.shares.push(seq, key, &record);
            self.shares.advance();
            self.remember(Past {
                seq,
                key: key.unwrap_or_default(),
                record,
                is_tombstone,
            });
        }
        self.pushed_bytes += bytes as u64;
        self.full = None;
        if !self.idle.is_empty() {
            self.wake_idle();
        }
        Ok(())
    }

    fn remember(&mut self, message: Past) {
        if !self.history.is_enabled() {
            return;
        }
        self.history.push(message, |evicted, later| {
            self.replaying.retain(|cursor| {
                let Some(channel) = self.channels.get_mut(cursor) else {
                    return false;
                };
                let is_replaying = channel.reader.is_replaying();
                if is_replaying {
                    channel.reader.rescue(evicted, later);
                }
                is_replaying
            });
        });
    }

    /// The number of times that the history has dropped a key for lack of room.
    pub(crate) fn dropped_keys(&self) -> u64 {
        (self.topic.options.key.as_ref()).map_or(0, |_| self.history.dropped_keys())
    }

    /// Appends a channel's records until `limit` bytes of messages are reached. Returns whether the
    /// channel belongs to a share with open jobs.
    pub(crate) fn read(&mut self, cursor: CursorId, limit: u64, pieces: &mut Vec<Piece>) -> bool {
        let Some(channel) = self.channels.get_mut(&cursor) else {
            return false;
        };
        let has_last_values = self.history.is_enabled() && self.topic.options.key.is_some();
        let mut bytes = 0;
        let mut has_paged = false;
        while bytes < limit {
            if has_last_values && let Some(unread) = self.ring.unread(cursor) {
                channel.reader.fill_gap(&self.history, unread);
                if channel.reader.is_replaying() && !self.replaying.contains(&cursor) {
                    self.replaying.push(cursor);
                }
            }
            if let Some(piece) = channel.reader.pop() {
                if let Piece::Datums { records, .. } = &piece {
                    bytes += records.len() as u64;
                }
                pieces.push(piece);
            } else if channel.reader.is_replaying() {
                // Writers get the lock between two pages.
                if std::mem::replace(&mut has_paged, true) {
                    break;
                }
                channel.reader.read_page(&self.history);
            } else if let Some(batch) = self.ring.read(cursor) {
                channel.reader.add(batch, &self.keys);
            } else {
                if std::mem::take(&mut channel.wants_ack) {
                    pieces.push(Piece::Control(Control::AckNow));
                }
                break;
            }
        }
        let (jobs, has_work) = self.shares.take(cursor, limit).unwrap_or_default();
        pieces.extend(jobs);
        has_work
    }

    /// Handles the receipts of a share's member.
    pub(crate) fn receive(&mut self, cursor: CursorId, receipts: Vec<Receipt>) {
        let is_done = |receipt: &Receipt| matches!(receipt, Receipt::Done(_));
        if receipts.iter().any(is_done)
            && let Some(channel) = self.channels.get_mut(&cursor)
        {
            channel.last_progress = rt::now();
        }
        self.shares.receive(cursor, receipts.into_iter());
        self.advance_shares();
    }

    /// Removes a share without workers. Returns the number of its open jobs, which are abandoned.
    pub(crate) fn remove_share(&mut self, name: &str) -> Result<u64, RemoveShareError> {
        let (open, first) = self.shares.remove(name)?;
        // A share that begins again must not repeat its jobs.
        self.opening.awaits_shares = false;
        self.losses.on_gone(first..self.ring.next(), 0..0);
        Ok(open)
    }

    /// Whether a share of this name exists or can begin. At the limit, an unused share gives way.
    pub(super) fn make_room_for_share(&mut self, name: &str) -> bool {
        self.shares.has_room_for(name)
            || (self.shares.longest_unused())
                .is_some_and(|unused| self.remove_share(&unused).is_ok())
    }

    /// Records that a consumer drops the messages for their fencing token.
    pub(crate) fn set_fencing(&mut self, cursor: CursorId) {
        (self.channels.entry(cursor)).and_modify(|channel| channel.is_fencing = true);
        self.recount();
    }

    pub(super) fn advance_shares(&mut self) {
        self.shares.advance();
        if self.closing.is_some() {
            // The members end when the last job is done.
            self.wake_all();
        }
    }

    /// Checks the timers of shares, and logs dropped messages. Returns whether writers should look again.
    pub(crate) fn sweep(&mut self) -> bool {
        self.opening.sweep(&mut self.ring, self.topic.options.stall);
        for channel in self
            .channels
            .values_mut()
            .filter(|channel| channel.dropped > 0)
        {
            let peer = channel.consumer.peer.short();
            let dropped = std::mem::take(&mut channel.dropped);
            warn!(%peer, topic = self.topic.name, dropped, "a slow consumer skips messages");
        }
        if self.dropped_keys() > 0 && !std::mem::replace(&mut self.has_logged_history, true) {
            let topic = &self.topic.name;
            warn!(
                topic,
                "the history is full and drops keys; raise `history_bytes`"
            );
        }
        if self.shares.is_empty() {
            return false;
        }
        self.shares.sweep();
        self.advance_shares();
        true
    }

    /// Moves the slowest consumers forward. Returns `false` if there is none.
    pub(crate) fn drop_oldest(&mut self) -> bool {
        let moved = self.ring.drop_oldest();
        for (cursor, dropped) in &moved {
            metrics::dropped(*dropped);
            self.channels
                .entry(*cursor)
                .and_modify(|channel| channel.dropped += dropped);
        }
        !moved.is_empty()
    }

    pub(crate) fn get_mut(&mut self, cursor: CursorId) -> Option<&mut Channel> {
        self.channels.get_mut(&cursor)
    }

    #[cfg(test)]
    pub(super) fn idle(&self) -> usize {
        self.idle.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.channels.is_empty() && !self.shares.has_work()
    }

    /// Asks each consumer with unacknowledged messages to acknowledge them without delay.
    pub(crate) fn request_acks(&mut self) {
        for (cursor, channel) in &mut self.channels {
            if self.ring.lag(*cursor) > 0 {
                channel.wants_ack = true;
                channel.wake.notify_one();
            }
        }
    }

    pub(super) fn wake_all(&self) {
        for channel in self.channels.values() {
            channel.wake.notify_one();
        }
    }

    /// The peers of the connected consumers that are not passive.
    pub(crate) fn peers(&self) -> Vec<PeerId> {
        let connected = self.channels.values().filter(|c| c.is_counted());
        connected.map(|c| c.consumer.peer).collect()
    }

    /// Creates a channel, replacing any earlier channel of the same consumer.
    pub(crate) fn attach(
        &mut self,
        consumer: Identity,
        resume: Option<Position>,
        consumed_bytes: Option<Arc<ConsumedBytes>>,
        options: SubscribeOptions<'_>,
    ) -> Attached {
        let filter = options.filter;
        let preferences = options.preferences;
        let is_from_zero = self.starts_at_zero(consumer, resume);
        let (keys, depth, resume) = match filter {
            Filter::All => (None, usize::MAX, resume),
            Filter::Some { keys, history } => (keys.clone(), *history as usize, resume),
            Filter::Share { .. } => (None, 0, None),
        };
        let next = resume.map(|resume| resume.next);
        let from = (is_from_zero.then_some(0).or(next)).or_else(|| self.reserved_for(consumer));
        let attached = (self.ring).attach(from.filter(|from| self.may_catch_up(consumer, *from)));
        let history_end = preferences.marks_history_end.then(|| self.ring.next());
        let reports_lost_keys = self.topic.options.key.is_some();
        let fence = self.topic.fence.map(|_| self.topic.own_fence());
        let mut reader = Reader::new(keys, fence, history_end, reports_lost_keys);
        let first = match next {
            _ if is_from_zero => self.rewind(&mut reader, filter, attached.first),
            Some(next) => reader.resume(&self.history, next, attached.first),
            None => reader.start(&self.history, depth, attached.first, self.dropped_keys()),
        };
        self.replaying
            .retain(|cursor| self.channels.contains_key(cursor));
        (self.replaying).extend(reader.is_replaying().then_some(attached.cursor));
        if preferences.presence != Presence::Awaited {
            self.ring.unpin(attached.cursor);
        }
        // Remove the old cursor only after attaching, because it retains messages that the new cursor
        // may need.
        let earlier = self.remove_all_of(consumer, resume);
        let missed = resume.map_or(0, |resume| first.saturating_sub(resume.next));
        if missed > 0 {
            info!(peer = %consumer.peer.short(), missed, "consumer reconnected and missed messages");
        }
        let seamless = resume.is_some_and(|resume| resume.next == attached.first);
        let channel = Channel {
            consumer,
            first: match earlier {
                Some(first) if seamless => first,
                _ => attached.first,
            },
            wake: Arc::default(),
            idle: false,
            last_progress: rt::now(),
            consumed: consumed_bytes
                .as_ref()
                .map_or(0, |counter| counter.consumed()),
            consumed_bytes,
            state: SubscriberState::Connected,
            reader,
            presence: preferences.presence,
            has_logged_stall: false,
            is_fencing: false,
            // A `flush` that is in flight waits for this consumer too.
            wants_ack: is_from_zero && attached.first < self.ring.next(),
            dropped: 0,
            counters: Arc::default(),
        };
        let made = Attached {
            cursor: attached.cursor,
            first,
            is_member: matches!(filter, Filter::Share { .. }),
            wake: channel.wake.clone(),
            counters: channel.counters.clone(),
        };
        self.channels.insert(attached.cursor, channel);
        self.join_share(consumer, &made, options);
        self.recount();
        made
    }

    /// Whether a subscription starts at the first message of a turn.
    fn starts_at_zero(&mut self, consumer: Identity, resume: Option<Position>) -> bool {
        match resume {
            Some(resume) => resume.next == 0 && self.topic.fence.is_some(),
            None => self.opening.arrive(&consumer.peer),
        }
    }

    /// Gives a consumer or its share each message so far, or a gap. The consumer's cursor is at `live`. Returns the
    /// sequence number at which the subscription starts.
    fn rewind(&mut self, reader: &mut Reader, filter: &Filter, live: u64) -> u64 {
        match filter {
            Filter::Share { name, .. } => {
                let missed = self.shares.missed().get(name).copied();
                reader.report_gap(missed.unwrap_or_else(|| self.begin_share_with_ring(name)));
            }
            _ => reader.start_at_zero(&self.history, live),
        }
        0
    }

    /// Begins a share with all buffered messages. Returns the sequence number of its first message.
    fn begin_share_with_ring(&mut self, name: &str) -> u64 {
        let oldest = self.ring.attach(Some(0));
        let mut jobs = Vec::new();
        while let Some(batch) = self.ring.read(oldest.cursor) {
            for (seq, range) in (batch.first..).zip(record::ranges(&batch.records)) {
                jobs.push((
                    self.keys.get(seq),
                    Bytes::copy_from_slice(&batch.records[range]),
                ));
            }
        }
        self.ring.detach(oldest.cursor);
        self.shares.begin_with(name, oldest.first, jobs);
        oldest.first
    }

    /// The start of a consumer's earlier channel. A consumer without a position has missed that channel's `Accept`.
    fn reserved_for(&self, consumer: Identity) -> Option<u64> {
        let (cursor, _) = self
            .channels
            .iter()
            .find(|(_, channel)| channel.consumer == consumer)?;
        self.ring.acked(*cursor)
    }

    /// Makes a new channel a member of its share, if the consumer is a worker.
    fn join_share(
        &mut self,
        consumer: Identity,
        channel: &Attached,
        options: SubscribeOptions<'_>,
    ) {
        let Filter::Share { name, terms } = options.filter else {
            return;
        };
        if self.opening.awaits_shares && !self.shares.names().contains(name) {
            self.begin_share_with_ring(name);
        }
        // A member gets copies from its share.
        self.ring.detach(channel.cursor);
        let profile = Profile {
            id: consumer.consumer,
            terms: *terms,
            retry_delay: options.preferences.retry_delay,
        };
        let member = (channel.cursor, channel.wake.clone());
        self.shares.join(name, self.ring.next(), member, profile);
        self.advance_shares();
    }

    /// Under `Lag::Disconnect`, a consumer that resumed a full ring behind would be cut again at once.
    fn may_catch_up(&self, consumer: Identity, next: u64) -> bool {
        let was_cut =
            |c: &Channel| c.consumer == consumer && matches!(c.state, SubscriberState::Cut { .. });
        self.topic.options.lag != Lag::Disconnect
            || (next >= self.ring.oldest() && !self.channels.values().any(was_cut))
    }

    /// Statistics for each channel, except lapsed channels.
    pub(crate) fn infos(&self) -> Vec<ChannelInfo> {
        let info = |(cursor, channel): (&CursorId, &Channel)| ChannelInfo {
            peer: channel.consumer.peer,
            state: match channel.state {
                SubscriberState::Connected => ChannelState::Connected,
                SubscriberState::Lost { .. } => ChannelState::Reconnecting,
                SubscriberState::Cut { .. } => ChannelState::Cut,
            },
            datums: channel.counters.datums(),
            bytes: channel.counters.bytes(),
            lag: self
                .shares
                .held_by(*cursor)
                .unwrap_or(self.ring.lag(*cursor)),
            rtt: channel.counters.rtt(),
            is_tcp: channel.counters.is_tcp(),
        };
        let awaited = self.channels.iter().filter(|(_, c)| !c.has_lapsed());
        awaited.map(info).collect()
    }

    /// Records that a writer has found no room.
    pub(super) fn note_blocked(&mut self, by: Blocker) {
        let now = rt::now();
        let since = self.blocked_since().unwrap_or(now);
        self.blocked = Some((by, Full { since, last: now }));
    }

    /// The start of the current period in which writers have lacked room again and again.
    fn blocked_since(&self) -> Option<Instant> {
        let (_, Full { since, last }) = self.blocked?;
        (self.waiting > 0 || last.elapsed() <= BLOCKED_PAUSE).then_some(since)
    }

    /// The buffer that has kept the writers waiting for a while.
    pub(crate) fn held_back_by(&self) -> Option<Blocker> {
        let is_lasting = self.blocked_since()?.elapsed() >= HELD_BACK;
        let (blocker, _) = self.blocked?;
        is_lasting.then_some(blocker)
    }

    /// The latest progress among the connected consumers that lack messages, and the workers that have jobs left.
    pub(crate) fn last_progress(&mut self, of: Recipients) -> Option<Instant> {
        let now = rt::now();
        let has_jobs = self.shares.has_work();
        let mut latest = None;
        for (cursor, channel) in &mut self.channels {
            let is_worker = self.shares.held_by(*cursor).is_some();
            let is_owed = self.ring.lag(*cursor) > 0 || (is_worker && has_jobs);
            let is_recipient = match of {
                Recipients::All => channel.is_counted(),
                Recipients::OwnWorkers => is_worker && channel.consumed_bytes.is_some(),
            };
            if is_owed && is_recipient {
                channel.check_local_progress(now);
                latest = latest.max(Some(channel.last_progress));
            }
        }
        latest
    }

    /// The number of messages that the slowest awaited consumer has not acknowledged, plus the open jobs.
    pub(crate) fn unconfirmed(&self) -> u64 {
        let lags = self.awaited().map(|(cursor, _)| self.ring.lag(*cursor));
        lags.max().unwrap_or(0) + self.shares.open_before(u64::MAX)
    }

    /// The consumers that are furthest behind.
    pub(crate) fn slowest(&self) -> Vec<PeerId> {
        let slowest = self.ring.slowest().into_iter();
        let behind = slowest.filter(|cursor| self.ring.lag(*cursor) > 0);
        behind
            .filter_map(|cursor| Some(self.channels.get(&cursor)?.consumer.peer))
            .collect()
    }

    pub(crate) fn places(&self) -> Vec<ReceivedRange> {
        let open = self.awaited().map(|(cursor, channel)| ReceivedRange {
            open: true,
            ..self.received_range(*cursor, channel)
        });
        open.chain(self.ended.iter().copied()).collect()
    }

    /// The channels on which writers and `flush` depend.
    fn awaited(&self) -> impl Iterator<Item = (&CursorId, &Channel)> {
        self.channels
            .iter()
            .filter(|(_, channel)| channel.is_awaited())
    }

    /// The reason, if any, why the channel must close before it has read everything.
    pub(super) fn forced_end(&self, cursor: CursorId) -> Option<(CloseCode, &'static str)> {
        match self.channels.get(&cursor).map(|channel| channel.state) {
            None => Some((CloseCode::Duplicate, "the consumer reconnected")),
            Some(SubscriberState::Cut { .. }) => {
                Some((CloseCode::TooSlow, "fell a full buffer behind"))
            }
            Some(SubscriberState::Connected | SubscriberState::Lost { .. }) => None,
        }
    }

    /// Whether a closed producer must keep this channel, because the consumer may still need a message again.
    ///
    /// The end of a subscription has a timeout, which would otherwise cut a consumer that pauses.
    pub(super) fn awaits_ack(&self, cursor: CursorId) -> bool {
        !self.topic.options.allows_gaps()
            && self.ring.lag(cursor) > 0
            && self.channels.get(&cursor).is_some_and(Channel::is_awaited)
    }

    fn wake_idle(&mut self) {
        for cursor in self.idle.drain(..) {
            if let Some(channel) = self.channels.get_mut(&cursor) {
                channel.idle = false;
                channel.wake.notify_one();
            }
        }
    }

    /// Marks a channel as caught up, so that the next write wakes it.
    pub(super) fn mark_idle(&mut self, cursor: CursorId) {
        if let Some(channel) = self.channels.get_mut(&cursor)
            && !channel.idle
            && self.shares.held_by(cursor).is_none()
        {
            channel.idle = true;
            self.idle.push(cursor);
        }
    }

    /// Records the consumer's received position and consumed bytes. Returns whether the ring may
    /// have more room.
    pub(crate) fn ack(&mut self, cursor: CursorId, received: u64, consumed: u64) -> bool {
        let arrived = self.ring.ack(cursor, received);
        if let Some(channel) = self.channels.get_mut(&cursor)
            && (channel.update_consumed(consumed) || arrived)
        {
            channel.last_progress = rt::now();
        }
        arrived
    }

    /// The acknowledged position and consumed bytes, for detecting a stall. `None` once the slot is
    /// released.
    pub(crate) fn progress(&self, cursor: CursorId) -> Option<(u64, u64)> {
        let channel = self.channels.get(&cursor)?;
        Some((self.ring.acked(cursor)?, channel.consumed))
    }

    /// Marks a consumer as lost and reserves its slot until `until`. Returns its peer if it was
    /// connected.
    pub(crate) fn lose(&mut self, cursor: CursorId, until: Instant) -> Option<PeerId> {
        if self.shares.held_by(cursor).is_some() {
            // The member's jobs go to other members when its lease ends.
            self.remove(cursor);
            return None;
        }
        let next = self.ring.next();
        let channel = self.channels.get_mut(&cursor)?;
        if !channel.is_connected() {
            return None;
        }
        channel.state = SubscriberState::Lost {
            until,
            next,
            awaited: true,
        };
        let peer = channel.consumer.peer;
        self.recount();
        Some(peer)
    }

    /// Removes a channel and frees the messages that no other channel needs.
    pub(crate) fn remove(&mut self, cursor: CursorId) -> Option<Channel> {
        let channel = self.channels.remove(&cursor)?;
        if channel.idle {
            self.idle.retain(|idle| *idle != cursor);
        }
        if self.shares.leave(cursor) || !channel.is_awaited() {
            self.ring.detach(cursor);
            self.advance_shares();
            self.recount();
            return Some(channel);
        }
        if self.ended.len() == MAX_ENDED {
            self.ended.pop_front();
        }
        let received_range = self.received_range(cursor, &channel);
        self.ended.push_back(received_range);
        let missing = match channel.state {
            SubscriberState::Connected => received_range.received..self.ring.next(),
            SubscriberState::Lost { next, .. } => received_range.received..next,
            // A stalled consumer is reported separately.
            SubscriberState::Cut { .. } => received_range.received..received_range.received,
        };
        self.losses
            .on_gone(received_range.first..received_range.received, missing);
        self.ring.detach(cursor);
        self.recount();
        self.undelivered();
        Some(channel)
    }

    /// The number of messages so far that were sent to consumers and that no consumer received.
    pub(crate) fn undelivered(&mut self) -> u64 {
        let mut floor = self.ring.floor();
        let mut received = Vec::with_capacity(self.channels.len());
        for (cursor, channel) in self.awaited() {
            let received_range = self.received_range(*cursor, channel);
            if channel.has_lapsed() {
                // The consumer may still reconnect and fetch its missing messages.
                floor = floor.min(received_range.received);
            }
            received.push(received_range.first..received_range.received);
        }
        received.extend(self.shares.ranges(self.ring.next()));
        self.losses.decide(floor, &received) + self.shares.abandoned
    }

    /// The number of undelivered messages, with a final result for every message before `seq`. All
    /// awaited consumers must have received these messages. Releases the slots of lapsed consumers if
    /// the result depends on them.
    pub(super) fn decide_before(&mut self, seq: u64) -> u64 {
        // Acknowledgements since the last decision may cover missing messages.
        self.undelivered();
        let mut lapsed = Vec::new();
        let mut lacking = self.losses.is_missing();
        for (cursor, channel) in self.awaited() {
            let received = self.received_range(*cursor, channel).received;
            if let SubscriberState::Lost { next, .. } = channel.state
                && channel.has_lapsed()
                && received < seq
            {
                lapsed.push((received, *cursor));
                lacking |= received < next;
            }
        }
        // A connected consumer has received everything from its first message on.
        let lowest = lapsed.iter().map(|(received, _)| *received).min();
        let has_all = |c: &Channel| {
            c.is_connected() && c.is_awaited() && lowest.is_none_or(|at| c.first <= at)
        };
        if lacking && !self.channels.values().any(has_all) {
            for (_, cursor) in lapsed {
                self.give_up(cursor);
            }
        }
        self.undelivered()
    }

    /// Whether a slot is available for `consumer`. A reconnecting consumer reuses its own slot. At
    /// the limit, evicts a slot reserved for a disconnected consumer, if there is one.
    pub(super) fn has_slot_for(&mut self, consumer: Identity, max: usize) -> bool {
        let other = |c: &&Channel| c.consumer != consumer;
        if self.channels.values().filter(other).count() < max {
            return true;
        }
        let kept = |(id, channel): (&CursorId, &Channel)| {
            Some((!channel.has_lapsed(), channel.kept_until()?, *id))
        };
        match self.channels.iter().filter_map(kept).min() {
            Some((_, _, oldest)) => {
                self.give_up(oldest);
                true
            }
            None => false,
        }
    }

    /// Handles expired reservations: an awaited consumer lapses, and any other consumer is removed.
    /// Returns whether any reservation expired.
    pub(super) fn give_up_lost(&mut self) -> bool {
        let now = rt::now();
        let gone = |c: &Channel| c.kept_until().is_some_and(|until| until <= now);
        let gone = |(id, c): (&CursorId, &Channel)| gone(c).then_some(*id);
        let cursors: Vec<_> = self.channels.iter().filter_map(gone).collect();
        for cursor in &cursors {
            if !self.lapse(*cursor, now) {
                self.give_up(*cursor);
            }
        }
        !cursors.is_empty()
    }

    /// Disconnects consumers that have blocked writers for longer than `stall`, or at all under
    /// `Lag::Disconnect`, if the topic allows gaps. Stops waiting for lost consumers in any case.
    ///
    /// Returns when to check again, or `None` if any consumer stopped blocking writers.
    pub(super) fn cut_stalled(&mut self, stall: Duration) -> Option<Instant> {
        let now = rt::now();
        let waits = self.waiting > 0 || self.closing.is_some();
        let continues = |full: &Full| waits || now <= full.last + stall / RETRY_DIVISOR;
        let since = self.full.filter(continues).map_or(now, |full| full.since);
        self.full = Some(Full { since, last: now });
        let mut earliest = now + stall;
        let mut cut = false;
        for cursor in self.ring.slowest() {
            let behind = self.ring.lag(cursor);
            let Some(channel) = self.channels.get_mut(&cursor) else {
                continue;
            };
            if behind == 0 {
                continue;
            }
            channel.check_local_progress(now);
            let deadline = match channel.state {
                _ if self.topic.options.lag == Lag::Disconnect && self.closing.is_none() => now,
                SubscriberState::Connected => channel.last_progress.max(since) + stall,
                SubscriberState::Lost { until, .. } | SubscriberState::Cut { until } => until,
            };
            if deadline > now {
                earliest = earliest.min(deadline);
                continue;
            }
            if channel.state != SubscriberState::Connected {
                cut = true;
                self.lapse(cursor, now);
                continue;
            }
            let peer = channel.consumer.peer.short();
            if !self.topic.options.allows_gaps() {
                if !std::mem::replace(&mut channel.has_logged_stall, true) {
                    let topic = &self.topic.name;
                    warn!(%peer, topic, behind, "the producer waits for a consumer that reads nothing");
                }
                continue;
            }
            cut = true;
            warn!(%peer, ?stall, behind, "disconnecting stalled consumer");
            metrics::consumer_cut();
            channel.state = SubscriberState::Cut { until: now + stall };
            channel.wake.notify_one();
            self.ring.unpin(cursor);
        }
        if cut {
            self.recount();
        }
        (!cut).then_some(earliest)
    }

    /// Updates the counts that writers check on every send.
    fn recount(&mut self) {
        let connected = self.channels.values().filter(|c| c.is_connected());
        self.connected = connected.count();
        let mut counted = self.channels.values().filter(|c| c.is_counted());
        self.counted = counted.clone().count();
        let is_fenced = self.counted > 0 && counted.all(|c| c.is_fencing);
        self.was_fenced_by_all |= is_fenced && !self.is_fenced_by_all;
        self.is_fenced_by_all = is_fenced;
    }

    /// Records that a writer stopped waiting.
    pub(crate) fn waited(&mut self) {
        self.waiting -= 1;
        for full in self
            .full
            .iter_mut()
            .chain(self.blocked.iter_mut().map(|(_, full)| full))
        {
            full.last = rt::now();
        }
    }

    /// The range that a channel has received, with `open` set to false.
    fn received_range(&self, cursor: CursorId, channel: &Channel) -> ReceivedRange {
        ReceivedRange {
            first: channel.first,
            received: self.ring.acked(cursor).unwrap_or(channel.first),
            open: false,
        }
    }

    /// Stops writers from waiting for a lost consumer. Its slot stays reserved for another
    /// [`SHORT_BREAK`], and its messages are kept while there is room. Returns whether the consumer
    /// was still awaited.
    fn lapse(&mut self, cursor: CursorId, now: Instant) -> bool {
        let Some(channel) = self.channels.get_mut(&cursor) else {
            return false;
        };
        let SubscriberState::Lost { until, awaited, .. } = &mut channel.state else {
            return false;
        };
        if !std::mem::replace(awaited, false) {
            return false;
        }
        *until = now + SHORT_BREAK;
        channel.idle = false;
        let peer = channel.consumer.peer.short();
        let unread = self.ring.lag(cursor);
        if unread > 0 && channel.is_awaited() && !self.topic.options.allows_gaps() {
            // The consumer learns of its gap only if it returns while this producer runs.
            let topic = &self.topic.name;
            warn!(%peer, topic, unread, "a consumer has not reconnected in time, and may miss messages");
        } else {
            info!(%peer, "consumer did not reconnect in time; writers stop waiting for it");
        }
        self.idle.retain(|idle| *idle != cursor);
        self.ring.unpin(cursor);
        true
    }

    /// Releases the slot reserved for a disconnected consumer.
    fn give_up(&mut self, cursor: CursorId) {
        let missed = self.ring.lag(cursor);
        if let Some(channel) = self.remove(cursor) {
            let peer = channel.consumer.peer.short();
            info!(%peer, missed, "consumer did not reconnect; releasing its slot");
            channel.wake.notify_one();
        }
    }

    /// Removes the earlier channels of a consumer that is resuming at `resume`. Returns the
    /// sequence number of the consumer's first message.
    fn remove_all_of(&mut self, consumer: Identity, resume: Option<Position>) -> Option<u64> {
        let earlier = |(id, c): (&CursorId, &Channel)| (c.consumer == consumer).then_some(*id);
        let cursors: Vec<_> = self.channels.iter().filter_map(earlier).collect();
        let mut first = None;
        for cursor in cursors {
            if let Some(resume) = resume {
                // The connection may have broken before the consumer acknowledged what it had received.
                self.ring.ack(cursor, resume.next);
            }
            if let Some(channel) = self.remove(cursor) {
                first = Some(channel.first);
                channel.wake.notify_one();
            }
        }
        first
    }
}

impl Channel {
    fn is_connected(&self) -> bool {
        self.state == SubscriberState::Connected
    }

    fn is_counted(&self) -> bool {
        self.is_connected() && self.presence != Presence::Passive
    }

    fn is_awaited(&self) -> bool {
        self.presence == Presence::Awaited
    }

    /// Whether the consumer has been lost for so long that writers no longer wait for it.
    fn has_lapsed(&self) -> bool {
        matches!(self.state, SubscriberState::Lost { awaited: false, .. })
    }

    fn kept_until(&self) -> Option<Instant> {
        match self.state {
            SubscriberState::Connected => None,
            SubscriberState::Lost { until, .. } | SubscriberState::Cut { until } => Some(until),
        }
    }

    /// Updates the count of consumed bytes. Returns whether the count increased.
    fn update_consumed(&mut self, consumed: u64) -> bool {
        let grown = consumed > self.consumed;
        self.consumed = self.consumed.max(consumed);
        grown
    }

    /// Checks a local consumer's counter for progress.
    fn check_local_progress(&mut self, now: Instant) {
        let consumed = self
            .consumed_bytes
            .as_ref()
            .map(|consumed_bytes| consumed_bytes.consumed());
        if consumed.is_some_and(|consumed| self.update_consumed(consumed)) {
            self.last_progress = now;
        }
    }
}
