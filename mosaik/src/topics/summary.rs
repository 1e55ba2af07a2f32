//! The parts of a topic's state that a member sends to operators.

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use super::{
    message::DelayedQuery,
    proto::orders::JobFacts,
    state::{
        block::Layout,
        delayed::{Slot, Waiting},
        limits::{Capacity, Limits},
        log::{Log, SegmentId},
        position::TopicPosition,
        share::{Letter, StoredJob},
    },
};

/// A page of a list ends once its messages have this size: 1 MiB.
pub(super) const PAGE_BYTES: usize = 1 << 20;
/// The most jobs or delayed messages in a page.
pub(super) const PAGE_ITEMS: usize = 1_000;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) limits: Limits,
    pub(crate) start: TopicPosition,
    pub(crate) end: TopicPosition,
    pub(crate) bytes: u64,
    pub(crate) segments: usize,
    pub(crate) delayed: Capacity,
    pub(crate) lost: Vec<SegmentId>,
    pub(crate) stall: Option<String>,
    /// Each layout with the offset of its last message.
    pub(crate) layouts: Vec<(Layout, u64)>,
    pub(crate) consumers: Vec<(String, TopicPosition)>,
    pub(crate) shares: Vec<ShareSummary>,
    /// Each member, and whether it votes.
    pub(crate) members: Vec<(PeerId, bool)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ShareSummary {
    pub(crate) name: String,
    pub(crate) open: u64,
    pub(crate) dead_letters: usize,
    pub(crate) missed: u64,
    /// Whether the share has too many dead letters.
    pub(crate) is_paused: bool,
    pub(crate) is_paused_by_operator: bool,
}

impl Summary {
    /// Leaves the members to the caller.
    pub(crate) fn of(log: &Log, max_letters: Capacity) -> Self {
        let shares = log.shares.iter().map(|(name, share)| ShareSummary {
            name: name.clone(),
            open: share.open(log.end.offset),
            dead_letters: share.letters.len().saturating_sub(share.queued.len()),
            missed: share.missed,
            is_paused: share.has_too_many_letters(max_letters),
            is_paused_by_operator: log.annex.paused.contains(name),
        });
        Self {
            limits: log.limits,
            start: log.start,
            end: log.end,
            bytes: log.bytes,
            segments: log.segments.len(),
            delayed: log.annex.delayed.size(),
            lost: log.lost().collect(),
            stall: log.stall.clone(),
            layouts: log.layouts.values().cloned().collect(),
            consumers: log
                .consumers
                .iter()
                .map(|(name, consumer)| (name.clone(), consumer.position))
                .collect(),
            shares: shares.collect(),
            members: Vec::new(),
        }
    }

    /// The layout of the newest message.
    pub(crate) fn newest_layout(&self) -> Option<Layout> {
        let newest = self.layouts.iter().max_by_key(|(_, last)| *last);
        newest.map(|(layout, _)| layout.clone())
    }
}

/// Open jobs, each with its message if the leader can read that.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JobPage {
    pub(crate) jobs: Vec<(JobFacts, Option<StoredJob>)>,
    /// The offset at which the list may go on.
    pub(crate) next: Option<u64>,
    pub(crate) layouts: Vec<Layout>,
}

/// Delayed messages in the order of their appending, with their layouts.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DelayedPage {
    pub(crate) messages: Vec<(Slot, Waiting)>,
    pub(crate) layouts: Vec<Layout>,
}

impl DelayedPage {
    pub(crate) fn of(log: &Log, query: DelayedQuery) -> Self {
        let delayed = &log.annex.delayed;
        let found = match query {
            DelayedQuery::One(id) => Vec::from_iter(delayed.get(id)),
            DelayedQuery::After(slot) => delayed.after(slot).take(PAGE_ITEMS).collect(),
        };
        let mut messages = Vec::new();
        let mut bytes = 0;
        for (slot, message) in found {
            messages.push((*slot, message.clone()));
            bytes += message.payload.len();
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Self {
            layouts: log
                .layouts_where(|id| messages.iter().any(|(_, message)| message.layout == id)),
            messages,
        }
    }
}

/// Dead letters that are not queued, with their layouts.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LetterPage {
    pub(crate) letters: Vec<Letter>,
    pub(crate) layouts: Vec<Layout>,
}

impl LetterPage {
    pub(crate) fn of(log: &Log, share: &str, from: u64) -> Option<Self> {
        let share = log.shares.get(share)?;
        let mut letters = Vec::new();
        let mut bytes = 0;
        for (_, letter) in share
            .letters
            .range(from..)
            .filter(|(offset, _)| !share.queued.contains(offset))
        {
            letters.push(letter.clone());
            bytes += letter.job.payload.len();
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Some(Self {
            layouts: log.layouts_where(|id| letters.iter().any(|letter| letter.job.layout == id)),
            letters,
        })
    }
}
