//! Anti-entropy: two peers reconcile their catalogs.
//!
//! Both sides send [`Message::Hello`] with a summary of their catalog. If the summaries are equal, the exchange is over.
//! Otherwise rounds of [`Message::Ranges`] find the [ranges](super::ranges) that differ. Then each
//! side sends its entries in these ranges, in batches, and [`Message::Done`].
//!
//! If the sender has declared the receiver dead, the hello also holds the receiver's last entry. A
//! live receiver then signs a newer entry. The hello holds the whole entry, so that the receiver
//! never trusts a version that it did not sign. Reported deaths of third peers go to the receiver's
//! failure detector.

#[cfg(test)]
pub(crate) mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use super::{
    Time,
    entry::{MAX_ENTRY, Record, SignedEntry, Version},
    millis,
    ranges::{Range, Search, Summary},
};

/// A batch is closed when it reaches this size: 192 KiB.
pub(crate) const BATCH: usize = 192 * 1024;
pub(crate) const MAX_BATCH_ENTRIES: usize = 2048;
/// Maximum number of dead peers that an exchange reports, the latest first. The receiver suspects any
/// that it still considers alive.
pub(crate) const MAX_GONE: usize = 32;

// A batch that exceeds `BATCH` by one entry still fits its limit of 256 KiB.
const _: () = assert!(BATCH + MAX_ENTRY <= 256 * 1024);

/// An entry and how long ago its version increased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Aged {
    pub(crate) entry: SignedEntry,
    /// The age according to the sender.
    pub(crate) age_millis: u64,
}

impl Aged {
    pub(crate) fn age(&self) -> Duration {
        Duration::from_millis(self.age_millis)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The first message of each side.
    Hello {
        /// The summary of all entries of the sender.
        summary: Summary,
        /// The receiver's last entry, if the sender has declared the receiver dead.
        buried: Option<SignedEntry>,
    },
    Batch(Vec<Aged>),
    /// Peers that the sender has declared dead, with their last versions.
    Gone(Vec<(PeerId, Version)>),
    /// The last message of each side.
    Done,
    /// A summary of each open range.
    Ranges(Vec<Summary>),
}

/// A copy of one side's catalog, taken when the exchange begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdings {
    /// When the copy was taken.
    pub(crate) at: Time,
    /// The entries with their birth times.
    pub(crate) entries: BTreeMap<PeerId, (Arc<Record>, Time)>,
    /// The other side's last entry, if this node has declared that peer dead.
    pub(crate) buried: Option<SignedEntry>,
    /// The peers that this node has declared dead, the latest first, with their last versions.
    pub(crate) gone: Vec<(PeerId, Version)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// This side initiates the exchange.
    Begin,
    Received(Message),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Send(Message),
    /// Send these batches, then [`Message::Gone`] unless `gone` is empty, then [`Message::Done`].
    Stream {
        /// The peers whose entries go into each batch.
        batches: Vec<Vec<PeerId>>,
        /// The peers that this node has declared dead, with their last versions.
        gone: Vec<(PeerId, Version)>,
    },
    Merge(Vec<Aged>),
    /// The other side has declared these peers dead at these versions.
    Suspect(Vec<(PeerId, Version)>),
    /// The other side has declared this node dead. If the entry is really ours, sign a newer one.
    Refute(SignedEntry),
    /// All messages of the other side have arrived.
    Finished,
    /// The other side broke the protocol.
    Abort(&'static str),
}

/// One exchange, from one side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exchange {
    phase: Phase,
    search: Search,
    /// Our summaries of the open ranges; empty before our hello.
    summaries: Vec<Summary>,
}

/// The message that an exchange waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Hello,
    Ranges,
    /// Batches, then `Gone` or `Done`.
    Entries,
    Done,
    Finished,
}

impl Exchange {
    pub(crate) fn new() -> Self {
        Self {
            phase: Phase::Hello,
            search: Search::new(),
            summaries: Vec::new(),
        }
    }

    pub(crate) fn handle(&mut self, input: Input, holdings: &Holdings, out: &mut Vec<Output>) {
        let Input::Received(message) = input else {
            return self.greet(holdings, out);
        };
        match (self.phase, message) {
            (Phase::Hello, Message::Hello { summary, buried }) => {
                self.greet(holdings, out);
                out.extend(buried.map(Output::Refute));
                self.compare(&[summary], holdings, out);
            }
            (Phase::Ranges, Message::Ranges(theirs)) if theirs.len() != self.summaries.len() => {
                out.push(Output::Abort("wrong number of ranges"));
            }
            (Phase::Ranges, Message::Ranges(theirs)) => self.compare(&theirs, holdings, out),
            (Phase::Entries, Message::Batch(entries)) if entries.len() > MAX_BATCH_ENTRIES => {
                out.push(Output::Abort("too many entries in a batch"));
            }
            (Phase::Entries, Message::Batch(entries)) => out.push(Output::Merge(entries)),
            (Phase::Entries, Message::Gone(gone)) if gone.len() > MAX_GONE => {
                out.push(Output::Abort("too many tombstones"));
            }
            (Phase::Entries, Message::Gone(gone)) => {
                self.phase = Phase::Done;
                out.push(Output::Suspect(gone));
            }
            (Phase::Entries | Phase::Done, Message::Done) => {
                self.phase = Phase::Finished;
                out.push(Output::Finished);
            }
            _ => out.push(Output::Abort("message out of order")),
        }
    }

    fn greet(&mut self, holdings: &Holdings, out: &mut Vec<Output>) {
        if self.summaries.is_empty() {
            let all = holdings.summary(Range::ALL);
            self.summaries.push(all);
            out.push(Output::Send(Message::Hello {
                summary: all,
                buried: holdings.buried.clone(),
            }));
        }
    }

    /// Completes a round, and begins the next round or sends the entries.
    fn compare(&mut self, theirs: &[Summary], holdings: &Holdings, out: &mut Vec<Output>) {
        self.search.compare(&self.summaries, theirs);
        let Search { open, leaves } = &self.search;
        if !open.is_empty() {
            self.phase = Phase::Ranges;
            self.summaries = open.iter().map(|range| holdings.summary(*range)).collect();
            out.push(Output::Send(Message::Ranges(self.summaries.clone())));
        } else if leaves.is_empty() {
            self.phase = Phase::Finished;
            out.push(Output::Finished);
        } else {
            self.phase = Phase::Entries;
            out.push(holdings.stream(leaves));
        }
    }
}

impl Holdings {
    /// The batch of these peers' entries, aged to `now`.
    pub(crate) fn batch(&self, peers: &[PeerId], now: Time) -> Message {
        let entries = peers.iter().filter_map(|peer| self.entries.get(peer));
        let aged = entries.map(|(record, born)| Aged {
            entry: record.signed().clone(),
            age_millis: millis(now.since(*born)),
        });
        Message::Batch(aged.collect())
    }

    fn records(&self, range: Range) -> impl Iterator<Item = &Arc<Record>> {
        self.entries
            .range(range.ids())
            .map(|(_, (record, _))| record)
    }

    fn summary(&self, range: Range) -> Summary {
        Summary::of(self.records(range).map(|record| record.fingerprint()))
    }

    /// Sends the entries and dead peers in `ranges`. In equal ranges, the other side lists no peer
    /// that this node has declared dead.
    fn stream(&self, ranges: &[Range]) -> Output {
        let bounds: BTreeMap<_, _> = ranges
            .iter()
            .map(|range| range.ids().into_inner())
            .collect();
        let differs = |peer: &PeerId| {
            let range = bounds.range(..=*peer).next_back();
            range.is_some_and(|(_, last)| peer <= last)
        };
        let gone = self.gone.iter().filter(|(peer, _)| differs(peer));
        Output::Stream {
            batches: batches(ranges.iter().flat_map(|range| self.records(*range))),
            gone: gone.take(MAX_GONE).copied().collect(),
        }
    }
}

/// Groups the peers into batches that respect the size and count limits.
fn batches<'a>(records: impl Iterator<Item = &'a Arc<Record>>) -> Vec<Vec<PeerId>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut size = 0;
    for record in records {
        batch.push(record.peer());
        size += record.signed().len();
        if size >= BATCH || batch.len() == MAX_BATCH_ENTRIES {
            batches.push(std::mem::take(&mut batch));
            size = 0;
        }
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}
