//! The blocks of a topic that no released segment holds.
//!
//! The blocks belong to the replicated state. A member that is short of memory moves the older blocks to a file of its own, and
//! keeps only an outline of each. Commands need no more than the outlines. The encoding is the same wherever the blocks are.

use std::{
    collections::VecDeque,
    fmt, io,
    sync::{Arc, Mutex, PoisonError},
};

use mosaik_base::rt::lock;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    ser::{Error as _, SerializeSeq as _},
};

use super::{
    block::Block,
    position::{Hash, TopicPosition},
};

/// Consecutive blocks outside the memory.
pub(crate) trait Spilled: fmt::Debug + Send + Sync {
    /// Reads the blocks, and may block the thread.
    fn load(&self) -> io::Result<Vec<Block>>;
}

/// A spill changes no block, so it needs only a shared reference.
#[derive(Debug, Default)]
pub(crate) struct Tail(Mutex<Parts>);

#[derive(Clone, Debug, Default)]
struct Parts {
    /// The older blocks. No run is empty.
    runs: VecDeque<Run>,
    blocks: VecDeque<Block>,
    /// The memory of `blocks`, in bytes.
    memory: u64,
}

/// The blocks of one [`Spilled`] that the tail still has.
#[derive(Clone, Debug)]
struct Run {
    /// The last message before these blocks.
    after: TopicPosition,
    /// The offset of the last message.
    end: u64,
    /// The outlines of all spilled blocks, of which the first `dropped` have left the tail.
    outlines: Arc<[Outline]>,
    dropped: usize,
    spilled: Arc<dyn Spilled>,
}

#[derive(Clone, Copy, Debug)]
struct Outline {
    count: u32,
    size: u32,
    time: u64,
    hash: Hash,
}

/// The facts about a block that commands need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) after: TopicPosition,
    pub(crate) end: TopicPosition,
    pub(crate) time: u64,
    pub(crate) size: u64,
}

/// Consecutive blocks of a tail, which can be loaded without the state.
#[derive(Debug)]
pub(crate) struct Excerpt {
    after: u64,
    through: u64,
    runs: Vec<Run>,
    blocks: Vec<Block>,
}

impl Tail {
    pub(crate) fn oldest(&self) -> Option<Extent> {
        lock(&self.0).oldest()
    }

    pub(super) fn push(&mut self, block: Block) {
        let parts = self.parts();
        parts.memory += memory_of(&block);
        parts.blocks.push_back(block);
    }

    /// Drops the blocks that end by this offset, and returns their size.
    pub(super) fn drop_through(&mut self, offset: u64) -> u64 {
        let parts = self.parts();
        let mut bytes = 0;
        while let Some(oldest) = parts.oldest().filter(|block| block.end.offset <= offset) {
            bytes += oldest.size;
            match parts.runs.front_mut() {
                Some(run) if oldest.end.offset < run.end => run.drop_oldest(),
                Some(_) => drop(parts.runs.pop_front()),
                None => parts.pop_block(),
            }
        }
        bytes
    }

    /// The blocks with a message after the offset `after`, up to the offset `through`. No block is added once they have `bytes`.
    pub(crate) fn excerpt(&self, after: u64, through: u64, bytes: u64) -> Excerpt {
        let parts = lock(&self.0);
        let mut taken = 0;
        let mut has_room = |start: u64, size: u64| {
            taken += size;
            start < through && taken - size < bytes
        };
        let runs = parts
            .runs
            .range(parts.runs.partition_point(|run| run.end <= after)..);
        let runs = runs.take_while(|run| has_room(run.after.offset, run.size()));
        let runs = runs.cloned().collect();
        let skipped = parts
            .blocks
            .partition_point(|block| block.end().offset <= after);
        let blocks = parts.blocks.range(skipped..);
        let blocks = blocks.take_while(|block| has_room(block.after.offset, block.size()));
        Excerpt {
            after,
            through,
            runs,
            blocks: blocks.cloned().collect(),
        }
    }

    /// The last offset and the size of each block, the latest first.
    pub(crate) fn sizes(&self) -> Vec<(u64, u64)> {
        let parts = lock(&self.0);
        let blocks = parts.blocks.iter().rev();
        let mut sizes = Vec::from_iter(blocks.map(|block| (block.end().offset, block.size())));
        for run in parts.runs.iter().rev() {
            let mut end = run.end;
            for outline in run.outlines[run.dropped..].iter().rev() {
                sizes.push((end, outline.size.into()));
                end -= u64::from(outline.count);
            }
        }
        sizes
    }

    /// Returns the first result of `find` for the blocks in memory, the latest first.
    pub(crate) fn find_in_memory<T>(&self, find: impl FnMut(&Block) -> Option<T>) -> Option<T> {
        lock(&self.0).blocks.iter().rev().find_map(find)
    }

    /// The offset of the last spilled message, or 0.
    pub(crate) fn spilled_through(&self) -> u64 {
        lock(&self.0).runs.back().map_or(0, |run| run.end)
    }

    /// The bytes that the blocks in memory take.
    pub(crate) fn memory(&self) -> u64 {
        lock(&self.0).memory
    }

    /// Frees the memory of `blocks`, which `spilled` holds now. Does nothing unless they are still the oldest blocks in memory.
    pub(crate) fn spill(&self, blocks: &[Block], spilled: Arc<dyn Spilled>) {
        let mut parts = lock(&self.0);
        let Some(after) = parts.blocks.front().map(|oldest| oldest.after) else {
            return;
        };
        let dropped = blocks.partition_point(|block| block.end().offset <= after.offset);
        let Some(last) = blocks[dropped..].last() else {
            return;
        };
        // The hashes are chained, so the last block vouches for the earlier ones. An import may have replaced the state.
        let count = blocks.len() - dropped;
        if parts.blocks.get(count - 1).map(Block::end) != Some(last.end()) {
            return;
        }
        (0..count).for_each(|_| parts.pop_block());
        parts.blocks.shrink_to_fit();
        parts.runs.push_back(Run {
            after,
            end: last.end().offset,
            outlines: blocks.iter().map(Outline::of).collect(),
            dropped,
            spilled,
        });
    }

    /// Reads all blocks, and may block the thread.
    pub(crate) fn load(&self) -> io::Result<Vec<Block>> {
        self.excerpt(0, u64::MAX, u64::MAX).load()
    }

    fn parts(&mut self) -> &mut Parts {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Parts {
    fn oldest(&self) -> Option<Extent> {
        let in_memory = |block: &Block| Extent {
            after: block.after,
            end: block.end(),
            time: block.time,
            size: block.size(),
        };
        match self.runs.front() {
            Some(run) => Some(run.oldest()),
            None => self.blocks.front().map(in_memory),
        }
    }

    fn pop_block(&mut self) {
        self.memory -= self.blocks.pop_front().as_ref().map_or(0, memory_of);
    }
}

impl Run {
    fn oldest(&self) -> Extent {
        let outline = self.outlines[self.dropped];
        Extent {
            after: self.after,
            end: TopicPosition {
                offset: self.after.offset + u64::from(outline.count),
                hash: outline.hash,
                ..self.after
            },
            time: outline.time,
            size: outline.size.into(),
        }
    }

    fn drop_oldest(&mut self) {
        self.after = self.oldest().end;
        self.dropped += 1;
    }

    fn size(&self) -> u64 {
        let outlines = self.outlines[self.dropped..].iter();
        outlines.map(|outline| u64::from(outline.size)).sum()
    }

    fn load(&self) -> io::Result<Vec<Block>> {
        let mut blocks = self.spilled.load()?;
        blocks.retain(|block| block.after.offset >= self.after.offset);
        Ok(blocks)
    }
}

impl Outline {
    fn of(block: &Block) -> Self {
        Self {
            count: block.count,
            size: u32::try_from(block.size()).expect("a block fits into a frame"),
            time: block.time,
            hash: block.hash,
        }
    }
}

impl Excerpt {
    /// Whether [`load`](Self::load) returns at once.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the blocks, and may block the thread.
    pub(crate) fn load(self) -> io::Result<Vec<Block>> {
        let mut blocks = Vec::new();
        for run in &self.runs {
            blocks.extend(run.load()?);
        }
        blocks.retain(|block| block.end().offset > self.after && block.after.offset < self.through);
        blocks.extend(self.blocks);
        Ok(blocks)
    }
}

fn memory_of(block: &Block) -> u64 {
    block.size() + size_of::<Block>() as u64
}

impl Clone for Tail {
    fn clone(&self) -> Self {
        Self(Mutex::new(lock(&self.0).clone()))
    }
}

impl PartialEq for Tail {
    /// A tail that cannot be read equals no other tail.
    fn eq(&self, other: &Self) -> bool {
        matches!((self.load(), other.load()), (Ok(own), Ok(other)) if own == other)
    }
}

impl Serialize for Tail {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let parts = lock(&self.0);
        let runs = parts.runs.iter();
        let spilled: usize = runs.map(|run| run.outlines.len() - run.dropped).sum();
        let mut sequence = serializer.serialize_seq(Some(spilled + parts.blocks.len()))?;
        for run in &parts.runs {
            for block in run.load().map_err(S::Error::custom)? {
                sequence.serialize_element(&block)?;
            }
        }
        for block in &parts.blocks {
            sequence.serialize_element(block)?;
        }
        sequence.end()
    }
}

impl<'de> Deserialize<'de> for Tail {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let blocks = VecDeque::<Block>::deserialize(deserializer)?;
        Ok(Self(Mutex::new(Parts {
            runs: VecDeque::new(),
            memory: blocks.iter().map(memory_of).sum(),
            blocks,
        })))
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::wire;
    use proptest::prelude::*;

    use super::*;

    impl Spilled for Vec<Block> {
        fn load(&self) -> io::Result<Vec<Block>> {
            Ok(self.clone())
        }
    }

    fn block_after(after: TopicPosition, count: u32) -> Block {
        let mut block = Block {
            after,
            count,
            time: after.offset,
            records: vec![7; count as usize].into(),
            ..Block::default()
        };
        block.hash = block.digest();
        block
    }

    proptest! {
        #[test]
        fn spills_change_nothing(steps in prop::collection::vec((0..5_u8, 1..9_u32), 0..60)) {
            let mut tail = Tail::default();
            let mut model = VecDeque::<Block>::new();
            let mut end = TopicPosition::default();
            // A spill takes time, in which the tail may change.
            let mut spilling = Vec::new();
            for (step, number) in steps {
                let offset = model.front().map_or(0, |block| block.after.offset) + u64::from(number);
                match step {
                    0 | 1 => {
                        let block = block_after(end, number);
                        end = block.end();
                        model.push_back(block.clone());
                        tail.push(block);
                    }
                    2 => {
                        let count = model.partition_point(|block| block.end().offset <= offset);
                        let bytes: u64 = model.drain(..count).map(|block| block.size()).sum();
                        prop_assert_eq!(tail.drop_through(offset), bytes);
                    }
                    3 => spilling = tail.excerpt(tail.spilled_through(), u64::MAX, 300).load().unwrap(),
                    _ => tail.spill(&spilling, Arc::new(spilling.clone())),
                }
                prop_assert_eq!(wire::encode(&tail).unwrap(), wire::encode(&model).unwrap());
                let oldest = tail.oldest().map(|block| (block.after, block.end, block.time));
                prop_assert_eq!(oldest, model.front().map(|block| (block.after, block.end(), block.time)));
                let sizes = model.iter().rev().map(|block| (block.end().offset, block.size()));
                prop_assert_eq!(tail.sizes(), Vec::from_iter(sizes));
                let wanted = model.iter().filter(|block| block.end().offset > offset && block.after.offset < offset + 9);
                let wanted = Vec::from_iter(wanted.cloned());
                prop_assert_eq!(&tail.excerpt(offset, offset + 9, u64::MAX).load().unwrap(), &wanted);
                let page = tail.excerpt(offset, offset + 9, 1).load().unwrap();
                prop_assert!(wanted.starts_with(&page) && page.is_empty() == wanted.is_empty());
                let in_memory = model.iter().filter(|block| block.end().offset > tail.spilled_through());
                prop_assert_eq!(tail.memory(), in_memory.map(memory_of).sum::<u64>());
            }
        }
    }
}
