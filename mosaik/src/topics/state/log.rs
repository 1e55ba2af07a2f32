//! The state of a topic: its tail, its manifest, and the places of its readers.
//!
//! A message enters the *tail*. Once the open blocks fill a segment, they are *sealed*, and each member writes that segment's file.
//! The leader then *releases* the segment, which removes its blocks from the tail. At last, retention *drops* the segment, and each
//! member deletes its file.
//!
//! # The life of a message
//!
//! Paths are below `topics`. `api/hosting.rs` starts the tasks of each member and of the leader.
//!
//! 1. `DurableProducer::send` adds the message to a batch (`client/batcher.rs`). `client/writer.rs` sends the batch as a
//!    command of the topic's group, and the command's result is the acknowledgement. Full batches overlap (`proto/pipeline.rs`).
//! 2. On each replica, `machine.rs` passes the command to `state/append.rs`, and the batch becomes a block of the tail.
//! 3. `Log::push` seals a full segment, and on each member `member/maintenance.rs` writes its file.
//! 4. `leader/release.rs` releases the segment once a majority has the file. `member/repair.rs` fetches each released
//!    file that a member lacks.
//! 5. A consumer asks any member for pages (`client/reader.rs`), beside the log. `member/pages.rs` responds with the
//!    blocks that `member/seek.rs` finds in the tail or in a file.
//! 6. For each queue, `leader/feeder.rs` passes the offset to `proto/dispatcher.rs`, and commits the result. A worker
//!    (`client/worker_session.rs`) fetches the job from `member/queues.rs`, under a lease (`proto/exchange.rs`).
//! 7. `Log::trim` drops the segment when an append needs its room, or at a tick of `leader/retention.rs`. If only a few
//!    open jobs need the segment, `leader/copier.rs` has copied them into the state before.
//!
//! A delayed message first waits in `state/delayed.rs`, and reaches step 2 when `leader/due.rs` finds it due.

use std::collections::{BTreeMap, VecDeque};

use mosaik_base::rt::Instant;
use rand::RngExt as _;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    annex::Annex,
    block::{Block, Layout},
    limits::{AgeClock, Limits},
    once::OnceKeys,
    position::TopicPosition,
    share::Share,
    tail::Tail,
};
use crate::{groups::Ctx, outbox::Inbox};

/// With this number of segments in the tail, a majority of the voters suffices for a release. At twice as many, producers wait.
const PRESSING_SEGMENTS: u64 = 4;

/// A change of the state.
pub(crate) trait Command: Serialize + DeserializeOwned + Send + Sync + 'static {
    const NAME: &'static str;
    type Output: Serialize + DeserializeOwned + Send + 'static;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output;
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename = "TopicLog")]
pub(crate) struct Log {
    pub(crate) limits: Limits,
    /// The greatest limits that the program of any leader has had. The topic takes no messages without them.
    pub(crate) declared: Option<Limits>,
    /// The last message that retention has dropped, and its time.
    pub(crate) start: TopicPosition,
    pub(crate) start_time: u64,
    /// The last message, and its time.
    pub(crate) end: TopicPosition,
    pub(crate) end_time: u64,
    /// The manifest.
    pub(crate) segments: VecDeque<Segment>,
    pub(crate) tail: Tail,
    /// The sizes of all retained blocks, of the tail, and of the blocks that are not sealed.
    pub(crate) bytes: u64,
    pub(crate) tail_bytes: u64,
    open_bytes: u64,
    /// Each layout by its id, with the offset of its last message.
    pub(crate) layouts: BTreeMap<u64, (Layout, u64)>,
    pub(crate) consumers: BTreeMap<String, Named>,
    pub(crate) shares: BTreeMap<String, Share>,
    /// The size of the latest block, if that block was refused for lack of room.
    pub(crate) refused_bytes: u64,
    /// Why no majority can write segments.
    pub(crate) stall: Option<String>,
    /// The backups and restores during which no file is deleted, each with the time at which it lapses.
    pub(crate) pins: BTreeMap<u64, u64>,
    pub(crate) clock: AgeClock,
    pub(super) once: OnceKeys,
    pub(crate) inbox: Inbox,
    /// For each link, the charter of its sender at the last delivery.
    pub(crate) senders: BTreeMap<u64, u128>,
    /// The fields of format level 5 and above. The group stores them after the fields above.
    #[serde(skip)]
    pub(crate) annex: Annex,
    /// The last time at which this replica may have lost a register of workers, whose leases last. No command reads it.
    #[serde(skip)]
    pub(crate) register_lost_at: Option<Instant>,
}

/// An entry of the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) id: SegmentId,
    pub(crate) bytes: u64,
    pub(crate) end_time: u64,
    /// Whether an operator has accepted that no member has the file.
    pub(crate) is_lost: bool,
}

/// Determines all messages of a segment, by the chained hash of its last block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SegmentId {
    /// The offset of the first message.
    pub(crate) first: u64,
    pub(crate) end: TopicPosition,
}

/// A consumer whose position the topic stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Named {
    pub(crate) position: TopicPosition,
    /// The random number of the handle that may commit, and the charter in which that handle began to read.
    pub(crate) holder: Option<(u64, [u8; 16])>,
}

impl Log {
    /// Whether no producer, consumer or worker has used the topic. A blank topic gets no upkeep, so it still takes a restore.
    pub(crate) fn is_blank(&self) -> bool {
        self.end.instance == 0
    }

    pub(super) fn begin(&mut self, ctx: &Ctx) {
        if self.is_blank() {
            self.end.instance = ctx.rng().random::<u64>() | 1;
            self.start = self.end;
        }
    }

    /// Voids the facts that belong to the time of an export.
    pub(crate) fn after_import(&mut self) {
        self.consumers
            .values_mut()
            .for_each(|consumer| consumer.holder = None);
        self.pins.clear();
        self.stall = None;
    }

    /// The last message that is not in the tail.
    pub(crate) fn released(&self) -> TopicPosition {
        self.tail.oldest().map_or(self.end, |block| block.after)
    }

    /// The segments that exist only as files.
    pub(crate) fn released_segments(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.segments
            .range(..self.count_through(self.released().offset))
            .filter(|segment| !segment.is_lost)
    }

    /// The segments whose loss an operator has accepted.
    pub(crate) fn lost(&self) -> impl Iterator<Item = SegmentId> {
        let lost = self.segments.iter().filter(|segment| segment.is_lost);
        lost.map(|segment| segment.id)
    }

    /// The segments with a message after `offset`.
    pub(crate) fn segments_after(&self, offset: u64) -> impl Iterator<Item = &Segment> {
        self.segments.range(self.count_through(offset)..)
    }

    /// The segments that are still in the tail.
    pub(crate) fn sealed(&self) -> impl Iterator<Item = SegmentId> {
        self.segments_after(self.released().offset)
            .map(|segment| segment.id)
    }

    /// Whether the segment is in the manifest, or before its start.
    pub(crate) fn knows(&self, id: SegmentId) -> bool {
        let listed = self.segments_after(id.first.saturating_sub(1)).next();
        self.has_dropped(id) || listed.is_some_and(|segment| segment.id == id)
    }

    /// Whether a segment's file is needless: no reader gets a dropped message, and each backup or restore holds a pin.
    pub(crate) fn may_delete(&self, id: SegmentId) -> bool {
        self.pins.is_empty() && self.has_dropped(id)
    }

    fn has_dropped(&self, id: SegmentId) -> bool {
        // The file of another instance may be the last copy of an earlier topic with this name.
        id.end.instance == self.start.instance && id.end.offset <= self.start.offset
    }

    fn count_through(&self, offset: u64) -> usize {
        self.segments
            .partition_point(|segment| segment.id.end.offset <= offset)
    }

    pub(crate) fn layouts_where(&self, is_wanted: impl Fn(u64) -> bool) -> Vec<Layout> {
        self.layouts
            .iter()
            .filter(|(id, _)| is_wanted(**id))
            .map(|(_, (layout, _))| layout.clone())
            .collect()
    }

    /// The layout of the newest message.
    pub(crate) fn newest_layout(&self) -> Option<Layout> {
        let newest = self.layouts.values().max_by_key(|(_, last)| *last);
        newest.map(|(layout, _)| layout.clone())
    }

    pub(crate) fn is_pressed(&self) -> bool {
        self.tail_bytes >= PRESSING_SEGMENTS * self.limits.segment_bytes()
    }

    pub(super) fn is_tail_full(&self) -> bool {
        // After a limit was lowered, the open blocks alone can exceed the new size.
        self.tail_bytes - self.open_bytes >= 2 * PRESSING_SEGMENTS * self.limits.segment_bytes()
    }

    /// Whether anything can expire.
    pub(crate) fn needs_ticks(&self) -> bool {
        self.bytes > 0 || !self.pins.is_empty() || self.once.has_excess()
    }

    /// The reader that is furthest behind: the last offset that it no longer needs, its kind and its name.
    pub(crate) fn slowest(&self) -> Option<(u64, &'static str, &str)> {
        let consumers = self
            .consumers
            .iter()
            .map(|(name, consumer)| (consumer.position.offset, "consumer", &**name));
        consumers
            .chain(
                self.shares
                    .iter()
                    .map(|(name, share)| (share.finished_from(0), "share", &**name)),
            )
            .min()
    }

    pub(super) fn push(&mut self, block: Block) {
        for bytes in [&mut self.bytes, &mut self.tail_bytes, &mut self.open_bytes] {
            *bytes += block.size();
        }
        self.end = block.end();
        self.end_time = block.time;
        self.layouts
            .entry(block.layout)
            .and_modify(|(_, last)| *last = self.end.offset);
        self.tail.push(block);
        if self.open_bytes >= self.limits.segment_bytes() {
            let first = self
                .segments
                .back()
                .map_or(self.start, |segment| segment.id.end)
                .offset
                + 1;
            self.segments.push_back(Segment {
                id: SegmentId {
                    first,
                    end: self.end,
                },
                bytes: std::mem::take(&mut self.open_bytes),
                end_time: self.end_time,
                is_lost: false,
            });
        }
    }

    pub(super) fn cut_tail(&mut self, through: u64) {
        self.tail_bytes -= self.tail.drop_through(through);
    }

    /// Drops the messages through `expired`, and as many as `room` further bytes need. Returns whether those bytes fit.
    pub(super) fn trim(&mut self, expired: u64, room: u64) -> bool {
        let mut unneeded = None;
        loop {
            let oldest = self
                .segments
                .front()
                .map(|segment| (segment.id.end, segment.end_time, segment.bytes));
            let Some((end, time, bytes)) = oldest.or_else(|| {
                self.tail
                    .oldest()
                    .map(|block| (block.end, block.time, block.size))
            }) else {
                return true;
            };
            // One block always fits.
            let is_alone = room == 0 && end == self.end;
            let fits = is_alone || self.bytes + room <= self.limits.retain_bytes;
            let find = || match self.slowest() {
                Some((offset, ..)) if self.limits.keeps_unread => offset,
                // No reader holds any message back.
                _ => u64::MAX,
            };
            if (fits && end.offset > expired) || end.offset > *unneeded.get_or_insert_with(find) {
                return fits;
            }
            // These messages are beyond a limit, and no name needs them unless the topic has `lag = drop_oldest`.
            // The loss is not silent: a reader finds the new start, and a share counts its missed jobs.
            if self.segments.pop_front().is_none() {
                self.open_bytes -= bytes;
            }
            self.bytes -= bytes;
            self.start = end;
            self.start_time = time;
            self.cut_tail(end.offset);
            self.shares
                .values_mut()
                .for_each(|share| share.miss(1, end.offset));
        }
    }
}
