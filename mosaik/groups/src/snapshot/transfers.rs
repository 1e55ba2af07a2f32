//! The snapshots that a replica is sending or receiving.
//!
//! Raft answers nothing while it installs a snapshot, so a transfer counts as contact. The receiver also needs all entries that
//! are written meanwhile, or it would need the next snapshot too.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::MemberId,
    rt::{self, Instant, lock},
};

use super::format::{CHUNK, Header};

/// After a transfer, the log stays for this multiple of the transfer's time. The receiver catches up in that time, unless the
/// writes take more than four fifths of its link.
const CATCH_UP: u32 = 4;
/// The time after a transfer in which Raft's own messages resume.
const RESUMES_WITHIN: Duration = Duration::from_secs(2);

/// Clones share the transfers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    entries: VecMap<u64, Entry>,
}

#[derive(Debug)]
struct Entry {
    /// `None` if this replica is the receiver.
    to: Option<MemberId>,
    /// The first entry that the snapshot does not cover.
    next: u64,
    progress: TransferProgress,
    began: Instant,
    completed: Option<Instant>,
}

/// How much of a snapshot has arrived, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferProgress {
    done: u64,
    total: u64,
}

/// A transfer in flight. If it is dropped before it is [complete](Self::complete), it no longer counts.
#[derive(Debug)]
pub(crate) struct Transfer {
    transfers: Transfers,
    id: u64,
}

impl Transfers {
    pub(crate) fn send(&self, to: MemberId, header: &Header) -> Transfer {
        self.begin(Some(to), header)
    }

    pub(crate) fn receive(&self, header: &Header) -> Transfer {
        self.begin(None, header)
    }

    /// Whether a transfer to this member is in flight, or has just been completed.
    pub(crate) fn is_sending_to(&self, member: MemberId) -> bool {
        self.has_contact(Some(member))
    }

    /// Like `is_sending_to`, for a transfer to this replica.
    pub(crate) fn is_receiving(&self) -> bool {
        self.has_contact(None)
    }

    pub(crate) fn incoming(&self) -> Option<TransferProgress> {
        let table = lock(&self.0);
        let mut entries = table.entries.values();
        let entry = entries.find(|entry| entry.to.is_none() && entry.completed.is_none());
        entry.map(|entry| entry.progress)
    }

    /// The first log entry that a receiver may still need.
    pub(crate) fn first_needed(&self) -> Option<u64> {
        let table = lock(&self.0);
        let needing = table.entries.values().filter(|entry| entry.needs_log());
        needing.map(|entry| entry.next).min()
    }

    fn has_contact(&self, to: Option<MemberId>) -> bool {
        let table = lock(&self.0);
        table
            .entries
            .values()
            .any(|entry| entry.to == to && entry.is_contact())
    }

    fn begin(&self, to: Option<MemberId>, header: &Header) -> Transfer {
        let entry = Entry {
            to,
            next: header.last.index + 1,
            progress: TransferProgress {
                done: 0,
                total: header.bytes,
            },
            began: rt::now(),
            completed: None,
        };
        let mut table = lock(&self.0);
        table
            .entries
            .retain(|_, entry| entry.is_contact() || entry.needs_log());
        let id = table.next_id;
        table.next_id += 1;
        table.entries.insert(id, entry);
        Transfer {
            transfers: self.clone(),
            id,
        }
    }
}

impl Entry {
    fn is_contact(&self) -> bool {
        self.completed
            .is_none_or(|at| at.elapsed() < RESUMES_WITHIN)
    }

    fn needs_log(&self) -> bool {
        let catches_up = |at: Instant| at.elapsed() < at.duration_since(self.began) * CATCH_UP;
        self.to.is_some() && self.completed.is_none_or(catches_up)
    }
}

impl Transfer {
    /// Records that this number of chunks has arrived.
    pub(crate) fn advance(&self, chunks: u64) {
        self.change(|entry| entry.progress.done = chunks * CHUNK as u64);
    }

    pub(crate) fn complete(self) {
        self.change(|entry| entry.completed = Some(rt::now()));
    }

    fn change(&self, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = lock(&self.transfers.0).entries.get_mut(&self.id) {
            change(entry);
        }
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut table = lock(&self.transfers.0);
        table
            .entries
            .retain(|id, entry| *id != self.id || entry.completed.is_some());
    }
}

impl fmt::Display for TransferProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let megabytes = self.total.div_ceil(1_000_000);
        if self.done >= self.total {
            return write!(f, "the node installs a snapshot of {megabytes} MB");
        }
        let percent = 100 * self.done / self.total;
        write!(
            f,
            "the node has received {percent} % of a snapshot of {megabytes} MB"
        )
    }
}
