//! Anti-entropy: two peers bring their catalogs together.
//!
//! Both sides send [`Message::Hello`] with a summary of their catalog. If the summaries are equal, the exchange is over.
//! Otherwise rounds of [`Message::Ranges`] find the [ranges](super::ranges) that differ. Then each side sends its entries
//! of those ranges, in batches, and [`Message::Done`].
//!
//! If the other side is buried here, the hello also holds its entry. A live peer then signs a newer one. The hello holds
//! the entry rather than its version, so that no peer believes in a version that it never signed. The other side checks
//! burials of third peers by probes of its own.
//!
//! The first release knows no rounds. Its hello has a fingerprint for each first byte of the peer id, and it receives the
//! entries where those differ. That release finds no match in our shorter digest, so it sends all its entries.

#[cfg(test)]
pub(crate) mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    Time,
    entry::{MAX_ENTRY, Record, SignedEntry, Version},
    millis,
    ranges::{Range, Search, Summary},
};
use crate::id::PeerId;

/// Entries of a batch stop being added at this many bytes: 192 KiB.
pub(crate) const BATCH: usize = 192 * 1024;
/// Most entries in a batch.
pub(crate) const MAX_BATCH_ENTRIES: usize = 2048;
/// Most burials that an exchange tells of, the latest first: the other side probes whom it has not
/// buried itself.
pub(crate) const MAX_GONE: usize = 32;

// A batch that is one entry over its size still fits the 256 KiB it may have.
const _: () = assert!(BATCH + MAX_ENTRY <= 256 * 1024);

/// An entry and how long ago its version increased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Aged {
    /// The entry.
    pub(crate) entry: SignedEntry,
    /// Its age in milliseconds, as its sender knows it.
    pub(crate) age_millis: u64,
}

impl Aged {
    /// The entry's age.
    pub(crate) fn age(&self) -> Duration {
        Duration::from_millis(self.age_millis)
    }
}

/// What the two sides say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// First, from both.
    Hello {
        /// The count and the fingerprint of the sender's entries. The first release sends 256 fingerprints.
        digest: Vec<u64>,
        /// The entry under which the receiver is buried at the sender.
        buried: Option<SignedEntry>,
    },
    /// Some entries.
    Batch(Vec<Aged>),
    /// Peers that the sender has buried, and the versions under which it did.
    Gone(Vec<(PeerId, Version)>),
    /// There are no more.
    Done,
    /// A summary of each open range.
    Ranges(Vec<Summary>),
}

/// What one side holds, frozen when the exchange begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdings {
    /// When it was frozen.
    pub(crate) at: Time,
    /// The entries with their births.
    pub(crate) entries: BTreeMap<PeerId, (Arc<Record>, Time)>,
    /// The entry under which the other side is buried here.
    pub(crate) buried: Option<SignedEntry>,
    /// Who else is buried here, the latest first, and under which version.
    pub(crate) gone: Vec<(PeerId, Version)>,
}

/// What an exchange is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// This side begins.
    Begin,
    /// The other side said something.
    Received(Message),
}

/// What an exchange wants done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Send this.
    Send(Message),
    /// Send these batches, then [`Message::Gone`] if there are such peers, and [`Message::Done`].
    Stream {
        /// The peers whose entries go into each batch.
        batches: Vec<Vec<PeerId>>,
        /// Who is buried here, and under which version.
        gone: Vec<(PeerId, Version)>,
    },
    /// Merge these entries.
    Merge(Vec<Aged>),
    /// The other side has buried these peers under these versions.
    Suspect(Vec<(PeerId, Version)>),
    /// We are buried at the other side under this entry: if it is ours, sign a newer one.
    Refute(SignedEntry),
    /// All is received.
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
    /// Batches, then burials or the end.
    Entries,
    Done,
    Finished,
}

impl Exchange {
    /// An exchange in which nothing was said yet.
    pub(crate) fn new() -> Self {
        Self {
            phase: Phase::Hello,
            search: Search::new(),
            summaries: Vec::new(),
        }
    }

    /// Takes in a fact.
    pub(crate) fn handle(&mut self, input: Input, holdings: &Holdings, out: &mut Vec<Output>) {
        let Input::Received(message) = input else {
            return self.greet(holdings, out);
        };
        match (self.phase, message) {
            (Phase::Hello, Message::Hello { digest, buried }) => {
                self.greet(holdings, out);
                out.extend(buried.map(Output::Refute));
                if let [count, fingerprint] = digest[..] {
                    self.compare(&[Summary { count, fingerprint }], holdings, out);
                } else {
                    self.phase = Phase::Entries;
                    out.push(holdings.stream(&holdings.differing_buckets(&digest)));
                }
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
                out.push(Output::Abort("too many burials"));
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
                digest: vec![all.count, all.fingerprint],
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

    /// The ranges in which a digest of the first release differs from these entries.
    fn differing_buckets(&self, digest: &[u64]) -> Vec<Range> {
        let mut theirs = digest.iter();
        let differs = |range: &Range| theirs.next() != Some(&self.summary(*range).fingerprint);
        Range::ALL.split(u8::BITS).filter(differs).collect()
    }

    /// Sends the entries and burials of these ranges. In an equal range the other side lists no peer that is buried here.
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

/// The peers to send, cut so that each batch's entries stay within its limits.
fn batches<'a>(records: impl Iterator<Item = &'a Arc<Record>>) -> Vec<Vec<PeerId>> {
    let mut batches = Vec::new();
    let (mut batch, mut size) = (Vec::new(), 0);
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
