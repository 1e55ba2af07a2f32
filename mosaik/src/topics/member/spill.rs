//! Keeps the tails of all topics of a node within one amount of memory.
//!
//! If the tails exceed that amount, each tail beyond an equal share moves its older blocks to a file. The file has no name and is never
//! synced, because a start rebuilds the tail from the group's snapshot and log.

use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mosaik_base::{
    rt::{self, fs::File},
    wire,
};

use super::{
    files::Files,
    replica::{RESERVE, TopicReplica},
};
use crate::topics::{
    segment::PAGE_BYTES,
    state::{
        block::Block,
        log::{Log, SegmentId},
        tail::Spilled,
    },
};

/// The interval at which a tail is measured. Younger blocks stay in memory, so a busy topic writes none of them twice.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(60);

/// Runs until the member ends.
pub(crate) async fn run(replica: &TopicReplica) {
    let groups = &replica.access.reach.groups;
    let mut account = Account::open(groups.singleton(|_: &Usage| true, Usage::default));
    let mut scratch = None;
    let limit = groups.tail_memory();
    loop {
        let usage = account.usage.clone();
        let counted = account.bytes;
        let is_due =
            move |log: &Log| log.tail.memory() != counted || usage.is_exceeded_by(counted, limit);
        replica
            .until_work(move |log| is_due(log).then_some(()))
            .await;
        let old = replica.look(|log| log.end.offset).await;
        rt::sleep(INTERVAL).await;
        account.set(replica.look(|log| log.tail.memory()).await);
        if !account.exceeds_share_of(limit) {
            continue;
        }
        let spilled = spill_through(replica, old, &mut scratch).await;
        account.set(replica.look(|log| log.tail.memory()).await);
        if let Err(error) = spilled {
            let topic = replica.access.topic();
            tracing::warn!(topic, %error, "the newest messages stay in memory beyond `tail_memory`");
            rt::sleep(RETRY).await;
        }
    }
}

/// Moves the blocks up to an offset out of the memory, a page at a time.
async fn spill_through(
    replica: &TopicReplica,
    end: u64,
    scratch: &mut Option<Scratch>,
) -> io::Result<()> {
    let mut after = 0;
    loop {
        let next = |log: &Log| {
            let after = after.max(log.tail.spilled_through());
            (
                log.released().offset,
                log.tail.excerpt(after, end, PAGE_BYTES),
            )
        };
        let (released, excerpt) = replica.look(next).await;
        let blocks = excerpt.load()?;
        let Some(last) = blocks.last() else {
            return Ok(());
        };
        after = last.end().offset;
        // A file goes only with its last block. So a file that has lost its first block takes no further blocks.
        let earlier = scratch.take().filter(|scratch| released < scratch.first);
        let write =
            move |files: &Files| Ok::<_, io::Error>((write(files, earlier, &blocks)?, blocks));
        let ((next, page), blocks) = replica.on_disk(write).await?;
        *scratch = Some(next);
        let page = Arc::new(page);
        replica
            .look(|log| log.tail.spill(&blocks, page.clone()))
            .await;
    }
}

/// Appends blocks to a file, or to a new file if that one is closed. `blocks` must not be empty.
fn write(files: &Files, scratch: Option<Scratch>, blocks: &[Block]) -> io::Result<(Scratch, Page)> {
    files.check_room(RESERVE)?;
    let open =
        scratch.and_then(|scratch| Some((scratch.file.upgrade()?, scratch.first, scratch.len)));
    let (file, first, at) = match open {
        Some(open) => open,
        None => {
            let first = blocks[0].after.offset + 1;
            let end = blocks[0].end();
            (
                Arc::new(files.create_scratch(SegmentId { first, end })?),
                first,
                0,
            )
        }
    };
    let bytes = wire::encode(blocks).map_err(io::Error::other)?;
    file.write_at(at, &bytes)?;
    let scratch = Scratch {
        file: Arc::downgrade(&file),
        first,
        len: at + bytes.len() as u64,
    };
    let page = Page {
        file,
        at,
        len: bytes.len(),
        hash: blake3::hash(&bytes),
    };
    Ok((scratch, page))
}

/// The file that takes the next blocks. Only its pages keep it open.
struct Scratch {
    file: Weak<File>,
    /// The offset of its first message.
    first: u64,
    len: u64,
}

/// Encoded blocks in a file.
#[derive(Debug)]
struct Page {
    file: Arc<File>,
    at: u64,
    len: usize,
    hash: blake3::Hash,
}

impl Spilled for Page {
    fn load(&self) -> io::Result<Vec<Block>> {
        let mut bytes = vec![0; self.len];
        self.file.read_at(self.at, &mut bytes)?;
        if blake3::hash(&bytes) != self.hash {
            let why = "the disk has damaged a copy of the newest messages; restart this node";
            // The encoder of a snapshot discards the text of an error.
            tracing::error!("{why}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        wire::decode(&bytes).map_err(io::Error::other)
    }
}

/// The tails of a node.
#[derive(Default)]
struct Usage {
    tails: AtomicU64,
    bytes: AtomicU64,
}

impl Usage {
    /// Whether all tails exceed `limit`, and a tail of this size exceeds an equal share of it.
    fn is_exceeded_by(&self, bytes: u64, limit: u64) -> bool {
        // A cancelled task's condition can run once more, after its account is closed.
        self.bytes.load(Relaxed) > limit && bytes > limit / self.tails.load(Relaxed).max(1)
    }
}

/// The part of one tail in the [`Usage`].
struct Account {
    usage: Arc<Usage>,
    bytes: u64,
}

impl Account {
    fn open(usage: Arc<Usage>) -> Self {
        usage.tails.fetch_add(1, Relaxed);
        Self { usage, bytes: 0 }
    }

    fn set(&mut self, bytes: u64) {
        self.usage.bytes.fetch_add(bytes, Relaxed);
        let earlier = std::mem::replace(&mut self.bytes, bytes);
        self.usage.bytes.fetch_sub(earlier, Relaxed);
    }

    fn exceeds_share_of(&self, limit: u64) -> bool {
        self.usage.is_exceeded_by(self.bytes, limit)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set(0);
        self.usage.tails.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_tails_spill_and_only_beyond_the_limit() {
        let usage = Arc::new(Usage::default());
        let [mut small, mut large] = [(); 2].map(|()| Account::open(usage.clone()));
        small.set(10);
        large.set(90);
        assert!(!large.exceeds_share_of(100));
        large.set(91);
        assert!(large.exceeds_share_of(100) && !small.exceeds_share_of(100));
        drop(small);
        assert!(!large.exceeds_share_of(100));
    }
}
