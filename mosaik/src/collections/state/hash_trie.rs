//! A persistent hash table: a trie over key hashes, whose leaves hold up to 32 entries.
//!
//! A clone shares all nodes with the original. A write copies the shared nodes on its path, and
//! updates unshared nodes in place.
//!
//! The high bits of a hash select a leaf, three bits per branch. The low byte is the *tag*, and a
//! leaf stores the tags of its entries together. A lookup compares only keys with a matching tag,
//! usually just one key. A leaf grows from 8 to 16 to 32 entries, and then becomes a branch. If
//! more than 32 keys share all 54 path bits, they are kept in a sorted list.
//!
//! An entry costs about 30 bytes, against 110 in the mostly empty nodes of `imbl`'s hash trie. The
//! saving leaves room for two copies of a table. Writing to both in place takes less than half the
//! time of `imbl`'s path copying.
//!
//! Based on P. Bagwell, *Ideal Hash Trees* (2001), with large leaves instead of small branches. The
//! tags come from Abseil's *Swiss Tables Design Notes* (2018).

use std::{
    array, fmt,
    hash::{BuildHasher, Hash},
    hint, iter, mem, slice,
    sync::Arc,
};

use foldhash::fast::FixedState;
use mosaik_base::compact::Order as _;

/// The seed is arbitrary, but fixed so that all replicas do the same work. Peers trust each other,
/// and no replicated state depends on the resulting order.
const HASHING: FixedState = FixedState::with_seed(0x6d6f_7361_696b);

/// Number of hash bits that select a child of a branch.
const BITS: u32 = 3;
const CHILDREN: usize = 1 << BITS;
/// Maximum number of branches above a leaf. The path bits do not overlap with the tag.
const DEPTH: u32 = 18;
/// A branch that shrinks to this many entries becomes a leaf again.
const FEW: usize = 16;

/// Size of a cache line on most machines, in bytes.
const CACHE_LINE: usize = 64;
/// Maximum number of cache lines to prefetch for one lookup. Reading sixteen lines takes longer
/// than two cache misses.
const MAX_LINES: usize = 8;

/// Number of keys that are [read ahead](HashTrie::read_ahead) together: about as many loads as a
/// core runs in parallel.
pub(crate) const AHEAD: usize = 16;

/// A persistent hash table. Cloning takes constant time. Lookups, inserts and removals take
/// constant time plus one branch step per three hash bits.
pub struct HashTrie<K, T> {
    root: Node<K, T>,
    len: usize,
}

#[derive(Default)]
enum Node<K, T> {
    #[default]
    Empty,
    Small(Arc<Leaf<K, T, 8>>),
    Middle(Arc<Leaf<K, T, 16>>),
    Large(Arc<Leaf<K, T, 32>>),
    Branch(Arc<Branch<K, T>>),
    /// Entries whose hashes share all path bits, sorted by key.
    Collisions(Arc<Vec<(K, T)>>),
}

struct Branch<K, T> {
    /// Entries in all children.
    len: usize,
    children: [Node<K, T>; CHILDREN],
}

/// Up to `N` entries, in arbitrary order.
struct Leaf<K, T, const N: usize> {
    tags: [u8; N],
    len: usize,
    entries: [Option<(K, T)>; N],
}

/// A hash and the number of branches that have consumed bits from it.
#[derive(Clone, Copy)]
struct Path {
    hash: u64,
    depth: u32,
}

impl Path {
    fn to<K: Hash>(key: &K) -> Self {
        Self::from(0, key)
    }

    /// The path to `key` from a branch at `depth`.
    fn from<K: Hash>(depth: u32, key: &K) -> Self {
        let hash = HASHING.hash_one(key);
        Self { hash, depth }
    }

    /// Returns the index of the next child and the remaining path.
    fn step(self) -> (usize, Self) {
        let shift = u64::BITS - BITS * (self.depth + 1);
        let child = (self.hash >> shift) as usize % CHILDREN;
        let depth = self.depth + 1;
        (child, Self { depth, ..self })
    }

    fn tag(self) -> u8 {
        self.hash as u8
    }
}

impl<K: Hash + Ord, T> HashTrie<K, T> {
    pub(crate) fn get(&self, key: &K) -> Option<&T> {
        self.lookup(Path::to(key), key)
    }

    fn lookup(&self, mut path: Path, key: &K) -> Option<&T> {
        let mut node = &self.root;
        loop {
            return match node {
                Node::Branch(branch) => {
                    let (child, next) = path.step();
                    node = &branch.children[child];
                    path = next;
                    continue;
                }
                Node::Small(leaf) => leaf.get(path, key),
                Node::Middle(leaf) => leaf.get(path, key),
                Node::Large(leaf) => leaf.get(path, key),
                Node::Collisions(collisions) => {
                    let index = collisions
                        .binary_search_by(|(there, _)| there.cmp(key))
                        .ok()?;
                    Some(&collisions[index].1)
                }
                Node::Empty => None,
            };
        }
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// The place of a key in [`ordered_after`](Self::ordered_after).
    pub(crate) fn place_of(key: &K) -> (u64, &K) {
        (Path::to(key).hash, key)
    }

    /// The entries after a place, ordered by their hashes, and then by their keys. Unlike the order of
    /// [`iter`](Self::iter), this order does not depend on the table's other keys or on its history.
    pub(crate) fn ordered_after<'a>(
        &'a self,
        after: Option<(u64, &'a K)>,
    ) -> impl Iterator<Item = ((u64, &'a K), &'a T)> {
        // The nodes that are still to be listed, with the next one last.
        let mut pending = vec![&self.root];
        if let Some((hash, _)) = after {
            // Branches consume a hash from its highest bits, so the children before the path hold only lower hashes.
            let mut path = Path { hash, depth: 0 };
            while let Some(Node::Branch(branch)) = pending.last().copied() {
                let (child, next) = path.step();
                pending.pop();
                pending.extend(branch.children[child..].iter().rev());
                path = next;
            }
        }
        let leaves = iter::from_fn(move || {
            loop {
                match pending.pop()? {
                    Node::Branch(branch) => pending.extend(branch.children.iter().rev()),
                    leaf => return Some(leaf),
                }
            }
        });
        let entries = leaves.flat_map(|leaf| {
            let placed = Iter::below(leaf).map(|(key, item)| (Self::place_of(key), item));
            let mut placed = Vec::from_iter(placed);
            placed.order_by(|(one, _), (other, _)| one.cmp(other));
            placed
        });
        entries.skip_while(move |(place, _)| after.is_some_and(|after| *place <= after))
    }
}

impl<K: Hash, T> HashTrie<K, T> {
    /// Prefetches the paths of up to [`AHEAD`] keys that are about to be written. The paths are
    /// walked together, so cache misses stall once per level instead of once per key.
    ///
    /// Based on S. Chen et al., *Improving Hash Join Performance through Prefetching* (2004).
    pub(crate) fn read_ahead(&self, keys: &[K]) {
        let mut cursors = [(&self.root, Path { hash: 0, depth: 0 }); AHEAD];
        let count = keys.len().min(AHEAD);
        let cursors = &mut cursors[..count];
        for ((_, path), key) in cursors.iter_mut().zip(keys) {
            *path = Path::to(key);
        }
        let mut deeper = true;
        while mem::take(&mut deeper) {
            for (node, path) in &mut *cursors {
                if let Node::Branch(branch) = node {
                    let (child, next) = path.step();
                    (*node, *path) = (&branch.children[child], next);
                    deeper = true;
                }
            }
        }
        let read = cursors.iter().map(|(node, path)| node.read(*path)).sum();
        hint::black_box::<usize>(read);
    }
}

impl<K, T> HashTrie<K, T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All keys, in arbitrary order.
    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// All entries, in arbitrary order.
    pub(crate) fn iter(&self) -> Iter<'_, K, T> {
        Iter::below(&self.root)
    }
}

impl<K: Hash + Ord + Clone, T: Clone> HashTrie<K, T> {
    /// Inserts `item` and returns the previous item. Also replaces the stored key with `key`.
    pub(crate) fn insert(&mut self, key: K, item: T) -> Option<T> {
        let old = self.root.insert(Path::to(&key), key, item);
        self.len += usize::from(old.is_none());
        old
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<T> {
        let path = Path::to(key);
        // Look the key up first, so that an absent key copies no nodes.
        self.lookup(path, key)?;
        let removed = self.root.remove(path, key);
        self.len -= usize::from(removed.is_some());
        removed
    }
}

impl<K, T> Node<K, T> {
    /// The number of entries below this node.
    fn len(&self) -> usize {
        match self {
            Self::Small(leaf) => leaf.len,
            Self::Middle(leaf) => leaf.len,
            Self::Large(leaf) => leaf.len,
            Self::Branch(branch) => branch.len,
            Self::Collisions(collisions) => collisions.len(),
            Self::Empty => 0,
        }
    }

    /// Touches the memory that a write on `path` will read. The return value is meaningless.
    fn read(&self, path: Path) -> usize {
        match self {
            Self::Small(leaf) => Arc::strong_count(leaf) + leaf.read(path),
            Self::Middle(leaf) => Arc::strong_count(leaf) + leaf.read(path),
            Self::Large(leaf) => Arc::strong_count(leaf) + leaf.read(path),
            Self::Branch(branch) => branch.len,
            Self::Collisions(collisions) => collisions.len(),
            Self::Empty => 0,
        }
    }
}

impl<K: Hash + Ord + Clone, T: Clone> Node<K, T> {
    fn insert(&mut self, path: Path, key: K, item: T) -> Option<T> {
        let unplaced = match self {
            Self::Small(leaf) => Arc::make_mut(leaf).insert(path, key, item),
            Self::Middle(leaf) => Arc::make_mut(leaf).insert(path, key, item),
            Self::Large(leaf) => Arc::make_mut(leaf).insert(path, key, item),
            Self::Branch(branch) => return Arc::make_mut(branch).insert(path, key, item),
            Self::Collisions(collisions) => {
                let collisions = Arc::make_mut(collisions);
                match collisions.binary_search_by(|(there, _)| there.cmp(&key)) {
                    Ok(index) => return Some(mem::replace(&mut collisions[index], (key, item)).1),
                    Err(index) => collisions.insert(index, (key, item)),
                }
                return None;
            }
            Self::Empty => Err((key, item)),
        };
        match unplaced {
            Ok(old) => old,
            Err((key, item)) => {
                *self = mem::take(self).grown(path.depth);
                self.insert(path, key, item)
            }
        }
    }

    /// Converts the node to the next larger kind.
    fn grown(self, depth: u32) -> Self {
        match self {
            Self::Empty => Self::Small(Arc::default()),
            Self::Small(leaf) => Self::Middle(Arc::new(leaf.moved())),
            Self::Middle(leaf) => Self::Large(Arc::new(leaf.moved())),
            Self::Large(leaf) if depth < DEPTH => {
                let mut branch = Branch::default();
                for (key, item) in Arc::unwrap_or_clone(leaf).into_entries() {
                    branch.insert(Path::from(depth, &key), key, item);
                }
                Self::Branch(Arc::new(branch))
            }
            Self::Large(leaf) => {
                let mut collisions: Vec<_> = Arc::unwrap_or_clone(leaf).into_entries().collect();
                collisions.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
                Self::Collisions(Arc::new(collisions))
            }
            Self::Branch(_) | Self::Collisions(_) => self,
        }
    }

    fn remove(&mut self, path: Path, key: &K) -> Option<T> {
        let removed = match self {
            Self::Small(leaf) => Arc::make_mut(leaf).remove(path, key),
            Self::Middle(leaf) => Arc::make_mut(leaf).remove(path, key),
            Self::Large(leaf) => Arc::make_mut(leaf).remove(path, key),
            Self::Branch(branch) => Arc::make_mut(branch).remove(path, key),
            Self::Collisions(collisions) => {
                let collisions = Arc::make_mut(collisions);
                let index = collisions
                    .binary_search_by(|(there, _)| there.cmp(key))
                    .ok()?;
                Some(collisions.remove(index).1)
            }
            Self::Empty => None,
        };
        if self.is_too_large() {
            *self = mem::take(self).shrunk();
        }
        removed
    }

    /// Whether the node has so few entries that it wastes memory.
    fn is_too_large(&self) -> bool {
        match self {
            Self::Empty => false,
            Self::Small(leaf) => leaf.len == 0,
            Self::Middle(leaf) => leaf.len <= 4,
            Self::Large(leaf) => leaf.len <= 8,
            Self::Branch(branch) => branch.len <= FEW,
            Self::Collisions(collisions) => collisions.is_empty(),
        }
    }

    /// Converts a node that `is_too_large` to a smaller kind.
    fn shrunk(self) -> Self {
        match self {
            Self::Middle(leaf) => Self::Small(Arc::new(leaf.moved())),
            Self::Large(leaf) => Self::Middle(Arc::new(leaf.moved())),
            Self::Branch(_) => {
                let mut leaf = Leaf::<_, _, FEW>::default();
                self.drain(&mut |key, item| leaf.push(Path::to(&key).tag(), (key, item)));
                Self::Middle(Arc::new(leaf))
            }
            Self::Empty | Self::Small(_) | Self::Collisions(_) => Self::Empty,
        }
    }

    fn drain(self, to: &mut impl FnMut(K, T)) {
        match self {
            Self::Empty => {}
            Self::Small(leaf) => Arc::unwrap_or_clone(leaf).drain(to),
            Self::Middle(leaf) => Arc::unwrap_or_clone(leaf).drain(to),
            Self::Large(leaf) => Arc::unwrap_or_clone(leaf).drain(to),
            Self::Branch(branch) => {
                for child in Arc::unwrap_or_clone(branch).children {
                    child.drain(to);
                }
            }
            Self::Collisions(collisions) => {
                for (key, item) in Arc::unwrap_or_clone(collisions) {
                    to(key, item);
                }
            }
        }
    }
}

impl<K: Hash + Ord + Clone, T: Clone> Branch<K, T> {
    fn insert(&mut self, path: Path, key: K, item: T) -> Option<T> {
        let (child, path) = path.step();
        let old = self.children[child].insert(path, key, item);
        self.len += usize::from(old.is_none());
        old
    }

    fn remove(&mut self, path: Path, key: &K) -> Option<T> {
        let (child, path) = path.step();
        let removed = self.children[child].remove(path, key);
        self.len -= usize::from(removed.is_some());
        removed
    }
}

impl<K: Hash + Ord, T, const N: usize> Leaf<K, T, N> {
    fn find(&self, path: Path, key: &K) -> Option<usize> {
        let mut candidates = equal(&self.tags, path.tag());
        while candidates != 0 {
            let index = candidates.trailing_zeros() as usize;
            // Unused slots are `None`, so a stale tag cannot match.
            if let Some(Some((there, _))) = self.entries.get(index)
                && there == key
            {
                return Some(index);
            }
            candidates &= candidates - 1;
        }
        None
    }

    fn get(&self, path: Path, key: &K) -> Option<&T> {
        self.fetch();
        let entry = self.entries[self.find(path, key)?].as_ref();
        entry.map(|(_, item)| item)
    }

    /// Inserts `item` and returns the previous item. If the leaf is full, returns the key and item
    /// as the error.
    fn insert(&mut self, path: Path, key: K, item: T) -> Result<Option<T>, (K, T)> {
        if let Some(index) = self.find(path, &key) {
            let old = self.entries[index].replace((key, item));
            return Ok(old.map(|(_, old)| old));
        }
        if self.len == N {
            return Err((key, item));
        }
        self.push(path.tag(), (key, item));
        Ok(None)
    }

    fn remove(&mut self, path: Path, key: &K) -> Option<T> {
        let index = self.find(path, key)?;
        self.len -= 1;
        self.entries.swap(index, self.len);
        self.tags[index] = self.tags[self.len];
        let removed = self.entries[self.len].take();
        removed.map(|(_, item)| item)
    }
}

impl<K, T, const N: usize> Leaf<K, T, N> {
    /// Touches the entry with the path's tag, or the next free slot.
    fn read(&self, path: Path) -> usize {
        let candidates = equal(&self.tags, path.tag());
        let index = self.len.min(candidates.trailing_zeros() as usize);
        self.entries
            .get(index)
            .map_or(N, |entry| usize::from(entry.is_some()))
    }

    /// Prefetches all cache lines of the entries, unless there are more than `MAX_LINES`. The
    /// wanted entry then loads in parallel with the tags that identify it.
    fn fetch(&self) {
        let each = (CACHE_LINE / size_of::<Option<(K, T)>>()).max(1);
        if N / each <= MAX_LINES {
            let lines = self.entries.iter().step_by(each);
            let read = lines.map(|entry| usize::from(entry.is_some())).sum();
            hint::black_box::<usize>(read);
        }
    }

    /// Adds an entry. The leaf must not be full.
    fn push(&mut self, tag: u8, entry: (K, T)) {
        self.tags[self.len] = tag;
        self.entries[self.len] = Some(entry);
        self.len += 1;
    }

    fn into_entries(self) -> impl Iterator<Item = (K, T)> {
        self.entries.into_iter().flatten()
    }

    fn drain(self, to: &mut impl FnMut(K, T)) {
        for (key, item) in self.into_entries() {
            to(key, item);
        }
    }
}

impl<K: Clone, T: Clone, const N: usize> Leaf<K, T, N> {
    /// Moves the entries to a leaf of capacity `M`, which must be large enough.
    fn moved<const M: usize>(self: Arc<Self>) -> Leaf<K, T, M> {
        let mut moved = Leaf::default();
        let leaf = Arc::unwrap_or_clone(self);
        for (tag, entry) in leaf.tags.into_iter().zip(leaf.entries) {
            if let Some(entry) = entry {
                moved.push(tag, entry);
            }
        }
        moved
    }
}

/// Returns a mask in which bit `i` is set if `bytes[i] == byte`.
///
/// Compares eight bytes at a time, without branching. See H. Warren, *Hacker's Delight* (2012),
/// section 6-1.
fn equal<const N: usize>(bytes: &[u8; N], byte: u8) -> u32 {
    const LOW: u64 = u64::MAX / 0xff;
    const REST: u64 = LOW * 0x7f;
    // Brings the highest bits of eight bytes together in the highest byte.
    const GATHER: u64 = 0x0002_0408_1020_4081;
    let sought = LOW * u64::from(byte);
    let (chunks, _) = bytes.as_chunks();
    let mut equal = 0;
    for (index, chunk) in chunks.iter().enumerate() {
        let differing = u64::from_le_bytes(*chunk) ^ sought;
        let zero = !(((differing & REST) + REST) | differing | REST);
        let bits = (zero.wrapping_mul(GATHER) >> 56) as u32;
        equal |= bits << (8 * index);
    }
    equal
}

pub(crate) struct Iter<'a, K, T> {
    /// The unvisited children of each branch above the current leaf.
    branches: Vec<slice::Iter<'a, Node<K, T>>>,
    leaf: slice::Iter<'a, Option<(K, T)>>,
    collisions: slice::Iter<'a, (K, T)>,
    left: usize,
}

impl<'a, K, T> Iter<'a, K, T> {
    fn below(node: &'a Node<K, T>) -> Self {
        Self {
            branches: vec![slice::from_ref(node).iter()],
            leaf: [].iter(),
            collisions: [].iter(),
            left: node.len(),
        }
    }
}

impl<'a, K, T> Iterator for Iter<'a, K, T> {
    type Item = (&'a K, &'a T);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let next = match self.leaf.next() {
                Some(next) => next.as_ref(),
                None => self.collisions.next(),
            };
            if let Some((key, item)) = next {
                self.left -= 1;
                return Some((key, item));
            }
            match self.branches.last_mut()?.next() {
                Some(Node::Branch(branch)) => self.branches.push(branch.children.iter()),
                Some(Node::Small(leaf)) => self.leaf = leaf.entries[..leaf.len].iter(),
                Some(Node::Middle(leaf)) => self.leaf = leaf.entries[..leaf.len].iter(),
                Some(Node::Large(leaf)) => self.leaf = leaf.entries[..leaf.len].iter(),
                Some(Node::Collisions(collisions)) => self.collisions = collisions.iter(),
                Some(Node::Empty) => {}
                None => drop(self.branches.pop()),
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<K, T> ExactSizeIterator for Iter<'_, K, T> {}

impl<K, T> Default for HashTrie<K, T> {
    fn default() -> Self {
        Self {
            root: Node::default(),
            len: 0,
        }
    }
}

impl<K, T> Clone for HashTrie<K, T> {
    fn clone(&self) -> Self {
        Self {
            root: self.root.clone(),
            len: self.len,
        }
    }
}

impl<K: fmt::Debug, T: fmt::Debug> fmt::Debug for HashTrie<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K, T> Clone for Node<K, T> {
    fn clone(&self) -> Self {
        match self {
            Self::Empty => Self::Empty,
            Self::Small(leaf) => Self::Small(leaf.clone()),
            Self::Middle(leaf) => Self::Middle(leaf.clone()),
            Self::Large(leaf) => Self::Large(leaf.clone()),
            Self::Branch(branch) => Self::Branch(branch.clone()),
            Self::Collisions(collisions) => Self::Collisions(collisions.clone()),
        }
    }
}

impl<K, T> Default for Branch<K, T> {
    fn default() -> Self {
        Self {
            len: 0,
            children: array::from_fn(|_| Node::default()),
        }
    }
}

impl<K, T> Clone for Branch<K, T> {
    fn clone(&self) -> Self {
        Self {
            len: self.len,
            children: self.children.clone(),
        }
    }
}

impl<K, T, const N: usize> Default for Leaf<K, T, N> {
    fn default() -> Self {
        Self {
            tags: [0; N],
            len: 0,
            entries: array::from_fn(|_| None),
        }
    }
}

impl<K: Clone, T: Clone, const N: usize> Clone for Leaf<K, T, N> {
    fn clone(&self) -> Self {
        Self {
            tags: self.tags,
            len: self.len,
            entries: self.entries.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
