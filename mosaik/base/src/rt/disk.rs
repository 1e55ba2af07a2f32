//! A simulated disk. A crash may lose unsynced writes, in part or completely.
//!
//! Each file has a visible and a durable version. A write becomes durable when its file is synced.
//! A directory entry (a new file, rename or new directory) becomes durable when its parent is
//! synced. Losing a directory also loses its contents.
//!
//! In a crash, each unsynced write survives at random, and the last write may be torn. As on real
//! systems, the writes of a failed sync are lost in the next crash, even if later syncs succeed.
//! Until that crash, such writes stay readable unless the cache of the file is dropped.

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::sync::Notify;

use super::{Instant, now, shortage::EMFILE, timeout_at};
use crate::compact::VecMap;

/// The default duration of a sync.
const SYNC_LATENCY: Duration = Duration::from_millis(1);
/// The size of a block, in bytes.
const BLOCK: usize = 4096;

/// A handle to a simulated disk. Clones share the disk.
#[derive(Clone, Debug)]
pub struct Disk {
    state: Arc<Mutex<State>>,
    repaired: Arc<Notify>,
}

#[derive(Debug)]
struct State {
    /// The directory entries that readers see.
    names: VecMap<PathBuf, u64>,
    /// The directory entries that survive a crash.
    durable_names: VecMap<PathBuf, u64>,
    /// The explicitly created directories. Files may also be in implicit directories, which are
    /// never lost.
    dirs: BTreeSet<PathBuf>,
    /// The subset of `dirs` that survives a crash.
    durable_dirs: BTreeSet<PathBuf>,
    files: VecMap<u64, File>,
    next: u64,
    /// The targets of unsynced renames between directories. A crash never loses both names.
    moved: VecMap<u64, PathBuf>,
    /// Incremented by each crash, which invalidates older handles.
    generation: u64,
    random: StdRng,
    faults: Faults,
    /// The simulated I/O time accumulated since the last `take_cost`.
    cost: Duration,
}

#[derive(Debug, Default)]
struct File {
    data: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Write>,
    last_write: Range<usize>,
    /// Orders the files by their last writes, as the time of modification does.
    written: u64,
}

/// A kind of damage to a file. The seed chooses the place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Damage {
    /// One bit of a byte that is not zero flips.
    FlipBit,
    /// The file loses its end.
    Cut,
    /// A block of 4 KiB that holds data reads as zeros.
    ZeroBlock,
    /// The bytes of the last write read as zeros.
    ZeroLastWrite,
    /// The file is gone.
    Remove,
}

/// A snapshot of a disk's durable contents.
#[derive(Clone, Debug)]
pub struct Image {
    files: VecMap<PathBuf, Vec<u8>>,
}

/// A change to a file.
#[derive(Debug)]
enum Write {
    /// Writes bytes at an offset.
    Bytes(usize, Vec<u8>),
    /// Sets the length in bytes, padding with zeros.
    Len(usize),
}

/// The faults injected into a disk.
#[derive(Clone, Debug)]
pub struct Faults {
    /// The error returned by every write and sync.
    pub write_error: Option<io::ErrorKind>,
    /// The error returned by every sync of a file. Writes still reach the cache.
    pub sync_error: Option<io::ErrorKind>,
    /// The error returned by every read.
    pub read_error: Option<io::ErrorKind>,
    /// The number of opens left before the process lacks file descriptors.
    pub opens_left: Option<u64>,
    /// The total capacity in bytes.
    pub capacity: Option<u64>,
    /// All I/O blocks until this instant.
    pub stalled_until: Option<Instant>,
    pub sync_latency: Duration,
    /// The number of changes left before a power cut. After the cut, all I/O fails until the
    /// machine crashes.
    pub cut_after: Option<u64>,
    /// The number of changes left before every write and sync fails with this error.
    pub fail_after: Option<(u64, io::ErrorKind)>,
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            write_error: None,
            sync_error: None,
            read_error: None,
            opens_left: None,
            capacity: None,
            stalled_until: None,
            sync_latency: SYNC_LATENCY,
            cut_after: None,
            fail_after: None,
        }
    }
}

impl Disk {
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            names: VecMap::new(),
            durable_names: VecMap::new(),
            dirs: BTreeSet::new(),
            durable_dirs: BTreeSet::new(),
            files: VecMap::new(),
            next: 0,
            moved: VecMap::new(),
            generation: 0,
            random: StdRng::seed_from_u64(seed),
            faults: Faults::default(),
            cost: Duration::ZERO,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            repaired: Arc::default(),
        }
    }

    /// Changes which operations of this disk fail from now on.
    pub fn set_faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.state().faults);
        self.repaired.notify_waiters();
    }

    /// Waits until the disk is not stalled.
    pub(super) async fn wait_while_stalled(&self) {
        loop {
            let repaired = self.repaired.notified();
            tokio::pin!(repaired);
            repaired.as_mut().enable();
            let stalled_until = self.state().faults.stalled_until;
            match stalled_until.filter(|until| *until > now()) {
                Some(until) => drop(timeout_at(until, repaired).await),
                None => return,
            }
        }
    }

    /// Returns and resets the accumulated I/O time.
    pub(super) fn take_cost(&self) -> Duration {
        std::mem::take(&mut self.state().cost)
    }

    /// Discards a random subset of the unsynced changes.
    pub fn crash(&self) {
        let mut state = self.state();
        state.lose_dirs();
        let State {
            names,
            durable_names,
            files,
            random,
            generation,
            faults,
            moved,
            ..
        } = &mut *state;
        *generation += 1;
        faults.cut_after = None;
        // An unsynced directory keeps a random subset of its changes, regardless of their order.
        let changed: BTreeSet<PathBuf> = names
            .keys()
            .chain(durable_names.keys())
            .filter(|path| names.get(*path) != durable_names.get(*path))
            .cloned()
            .collect();
        for path in changed {
            if random.random_bool(0.5) {
                match names.get(&path) {
                    Some(file) => durable_names.insert(path, *file),
                    None => durable_names.remove(&path),
                };
            }
        }
        for (file, to) in std::mem::take(moved) {
            if !durable_names.values().any(|held| *held == file) {
                durable_names.insert(to, file);
            }
        }
        names.clone_from(durable_names);
        let held: BTreeSet<u64> = names.values().copied().collect();
        files.retain(|file, _| held.contains(file));
        for file in files.values_mut() {
            file.crash(random);
        }
    }

    /// Erases all contents.
    pub fn wipe(&self) {
        let mut state = self.state();
        state.generation += 1;
        state.names.clear();
        state.durable_names.clear();
        state.dirs.clear();
        state.durable_dirs.clear();
        state.files.clear();
        state.moved.clear();
    }

    /// Invalidates all handles, as the death of a process does. The cache is kept.
    pub fn close_files(&self) {
        self.state().generation += 1;
    }

    /// The paths of all files.
    pub fn files(&self) -> Vec<PathBuf> {
        self.state().names.keys().cloned().collect()
    }

    /// The content of a file, as the cache has it.
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        Some(state.files.get(state.names.get(path)?)?.data.clone())
    }

    /// Damages a file, on the disk and in the cache. Returns whether the file exists.
    pub fn damage(&self, path: &Path, damage: Damage) -> bool {
        let state = &mut *self.state();
        let Some(file) = state
            .names
            .get(path)
            .and_then(|file| state.files.get_mut(file))
        else {
            return false;
        };
        file.write_back();
        let bytes = &mut file.durable;
        let used = || (0..bytes.len()).filter(|at| bytes[*at] != 0);
        let nth = state.random.random_range(0..used().count().max(1));
        let at = used().nth(nth);
        let len = bytes.len();
        match (damage, at) {
            (Damage::Remove, _) => {
                state.names.remove(path);
                state.durable_names.remove(path);
            }
            (_, None) => {}
            (Damage::FlipBit, Some(at)) => bytes[at] ^= 1 << state.random.random_range(0..8),
            (Damage::Cut, Some(at)) => bytes.truncate(at),
            (Damage::ZeroBlock, Some(at)) => {
                let start = at - at % BLOCK;
                bytes[start..len.min(start + BLOCK)].fill(0);
            }
            (Damage::ZeroLastWrite, _) => {
                bytes[len.min(file.last_write.start)..len.min(file.last_write.end)].fill(0);
            }
        }
        file.data.clone_from(&file.durable);
        true
    }

    /// Gives one file its contents from `image`. Returns whether both versions exist.
    pub fn restore_file(&self, image: &Image, path: &Path) -> bool {
        let state = &mut *self.state();
        let file = state
            .names
            .get(path)
            .and_then(|file| state.files.get_mut(file));
        let Some((file, bytes)) = file.zip(image.files.get(path)) else {
            return false;
        };
        *file = File {
            data: bytes.clone(),
            durable: bytes.clone(),
            ..File::default()
        };
        true
    }

    /// Takes a snapshot of the durable contents.
    pub fn image(&self) -> Image {
        let state = self.state();
        let names = state.durable_names.iter();
        let files = names.filter_map(|(path, file)| {
            let file = state.files.get(file)?;
            Some((path.clone(), file.durable.clone()))
        });
        Image {
            files: files.collect(),
        }
    }

    /// Replaces all contents with `image`.
    pub fn restore(&self, image: &Image) {
        self.wipe();
        let mut state = self.state();
        for (path, bytes) in &image.files {
            let file = state.next;
            state.next += 1;
            let held = File {
                data: bytes.clone(),
                durable: bytes.clone(),
                ..File::default()
            };
            state.files.insert(file, held);
            state.names.insert(path.clone(), file);
            state.durable_names.insert(path.clone(), file);
        }
    }

    /// Whether `path` is the root, a [created](Self::create_dir) directory, or an ancestor of a
    /// file.
    pub(super) fn is_dir(&self, path: &Path) -> io::Result<bool> {
        let state = self.state();
        state.may_read()?;
        Ok(state.has_dir(path))
    }

    /// Creates a directory unless it exists.
    pub(super) fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        if !state.has_dir(path) {
            state.change()?;
            state.may_write(0)?;
            state.dirs.insert(path.to_path_buf());
        }
        Ok(())
    }

    /// Counts the opening of a file or a directory. Fails if the process lacks file descriptors.
    pub(super) fn count_open(&self) -> io::Result<()> {
        match &mut self.state().faults.opens_left {
            Some(0) => return Err(io::Error::from_raw_os_error(EMFILE)),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(())
    }

    /// Creates an empty file, replacing any existing file.
    pub(super) fn create(&self, path: &Path) -> io::Result<Handle> {
        self.count_open()?;
        let mut state = self.state();
        state.change()?;
        state.may_write(0)?;
        let file = state.next;
        state.next += 1;
        state.files.insert(file, File::default());
        state.names.insert(path.to_path_buf(), file);
        Ok(Handle {
            disk: self.clone(),
            file,
            generation: state.generation,
        })
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<Handle> {
        self.count_open()?;
        let state = self.state();
        state.may_read()?;
        let file = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(Handle {
            disk: self.clone(),
            file,
            generation: state.generation,
        })
    }

    /// A number that is greater for a file that was written later.
    pub(super) fn written(&self, path: &Path) -> io::Result<u64> {
        let state = self.state();
        state.may_read()?;
        let file = state.names.get(path).and_then(|file| state.files.get(file));
        Ok(file.ok_or(io::ErrorKind::NotFound)?.written)
    }

    /// The free and the total bytes, if the capacity is limited.
    pub(super) fn space(&self) -> Option<(u64, u64)> {
        let state = self.state();
        let used: u64 = state
            .files
            .values()
            .map(|file| file.data.len() as u64)
            .sum();
        state
            .faults
            .capacity
            .map(|total| (total.saturating_sub(used), total))
    }

    pub(super) fn exists(&self, path: &Path) -> io::Result<bool> {
        let state = self.state();
        state.may_read()?;
        Ok(state.names.contains_key(path))
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.count_open()?;
        let state = self.state();
        state.may_read()?;
        let file = state.names.get(path).and_then(|file| state.files.get(file));
        file.map(|file| file.data.clone())
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        state.may_write(0)?;
        let file = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_path_buf(), file);
        if from.parent() != to.parent() {
            state.moved.insert(file, to.to_path_buf());
        }
        Ok(())
    }

    /// The files in a directory.
    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.count_open()?;
        let state = self.state();
        state.may_read()?;
        let here = state.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(here.cloned().collect())
    }

    /// Unlinks a file. Open handles remain usable.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        state.may_write(0)?;
        let removed = state.names.remove(path);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    /// Makes the entries of a directory durable.
    pub(super) fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        let latency = state.faults.sync_latency;
        state.cost += latency;
        state.change()?;
        state.may_write(0)?;
        let State {
            names,
            durable_names,
            dirs,
            durable_dirs,
            moved,
            ..
        } = &mut *state;
        // Paths in the current directory have an empty parent.
        let dir = if dir == Path::new(".") {
            Path::new("")
        } else {
            dir
        };
        let is_here = |path: &PathBuf| path.parent() == Some(dir);
        moved.retain(|_, to| !is_here(to));
        durable_names.retain(|path, _| !is_here(path));
        let here = names.iter().filter(|(path, _)| is_here(path));
        durable_names.extend(here.map(|(path, file)| (path.clone(), *file)));
        durable_dirs.extend(dirs.iter().filter(|path| is_here(path)).cloned());
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        super::lock(&self.state)
    }
}

impl State {
    fn has_dir(&self, path: &Path) -> bool {
        path.parent().is_none()
            || self.dirs.contains(path)
            || self
                .names
                .keys()
                .any(|file| file != path && file.starts_with(path))
    }

    /// Discards a random subset of the unsynced directories, with their contents.
    fn lose_dirs(&mut self) {
        let unsynced: Vec<PathBuf> = self.dirs.difference(&self.durable_dirs).cloned().collect();
        for lost in unsynced {
            if self.random.random_bool(0.5) {
                self.dirs.retain(|path| !path.starts_with(&lost));
                self.durable_names
                    .retain(|path, _| !path.starts_with(&lost));
                self.names.retain(|path, _| !path.starts_with(&lost));
            }
        }
        self.durable_dirs.clone_from(&self.dirs);
    }

    /// Counts a change. Fails if the power is cut.
    fn change(&mut self) -> io::Result<()> {
        match &mut self.faults.cut_after {
            Some(0) => return Err(injected(io::ErrorKind::NotConnected)),
            Some(left) => *left -= 1,
            None => {}
        }
        match &mut self.faults.fail_after {
            Some((0, kind)) => self.faults.write_error = Some(*kind),
            Some((left, _)) => *left -= 1,
            None => {}
        }
        Ok(())
    }

    fn may_read(&self) -> io::Result<()> {
        if self.faults.cut_after == Some(0) {
            return Err(injected(io::ErrorKind::NotConnected));
        }
        self.faults
            .read_error
            .map_or(Ok(()), |kind| Err(injected(kind)))
    }

    /// Whether `more` bytes can be written.
    fn may_write(&self, more: usize) -> io::Result<()> {
        if let Some(kind) = self.faults.write_error {
            return Err(injected(kind));
        }
        let used: usize = self.files.values().map(|file| file.data.len()).sum();
        let full = self.faults.capacity.is_some_and(|capacity| {
            let wanted = u64::try_from(used.saturating_add(more)).unwrap_or(u64::MAX);
            more > 0 && wanted > capacity
        });
        if full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl File {
    fn apply(data: &mut Vec<u8>, write: &Write) {
        match write {
            Write::Bytes(at, bytes) => {
                let end = at + bytes.len();
                if data.len() < end {
                    data.resize(end, 0);
                }
                data[*at..end].copy_from_slice(bytes);
            }
            Write::Len(len) => data.resize(*len, 0),
        }
    }

    /// Makes the pending writes durable.
    fn write_back(&mut self) {
        for write in self.pending.drain(..) {
            Self::apply(&mut self.durable, &write);
        }
    }

    fn crash(&mut self, random: &mut StdRng) {
        let last = self.pending.len().saturating_sub(1);
        for (n, mut write) in self.pending.drain(..).enumerate() {
            if !random.random_bool(0.5) {
                continue;
            }
            if let Write::Bytes(_, bytes) = &mut write
                && n == last
            {
                bytes.truncate(random.random_range(0..=bytes.len()));
            }
            Self::apply(&mut self.durable, &write);
        }
        self.data.clone_from(&self.durable);
    }
}

fn injected(kind: io::ErrorKind) -> io::Error {
    io::Error::new(kind, "a fault of the simulated disk")
}

/// An open file.
#[derive(Debug)]
pub(super) struct Handle {
    disk: Disk,
    file: u64,
    generation: u64,
}

impl Handle {
    pub(super) fn len(&self) -> io::Result<usize> {
        let state = self.open()?;
        state.may_read()?;
        let file = state.files.get(&self.file).ok_or(io::ErrorKind::NotFound)?;
        Ok(file.data.len())
    }

    pub(super) fn read_at(&self, at: usize, out: &mut [u8]) -> io::Result<()> {
        let state = self.open()?;
        state.may_read()?;
        let file = state.files.get(&self.file).ok_or(io::ErrorKind::NotFound)?;
        let end = at.saturating_add(out.len());
        let held = file.data.get(at..end).ok_or(io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(held);
        Ok(())
    }

    pub(super) fn write_at(&self, at: usize, bytes: &[u8]) -> io::Result<()> {
        self.write(at + bytes.len(), Write::Bytes(at, bytes.to_vec()))
    }

    pub(super) fn set_len(&self, len: usize) -> io::Result<()> {
        self.write(len, Write::Len(len))
    }

    /// Applies a write that needs space up to offset `end`.
    fn write(&self, end: usize, write: Write) -> io::Result<()> {
        let mut state = self.open()?;
        state.change()?;
        let len = state.files.get(&self.file).map_or(0, |f| f.data.len());
        state.may_write(end.saturating_sub(len))?;
        let latest = state.files.values().map(|file| file.written).max();
        let file = state.files.get_mut(&self.file);
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        File::apply(&mut file.data, &write);
        file.written = latest.unwrap_or(0) + 1;
        if let Write::Bytes(at, _) = write {
            file.last_write = at..end;
        }
        file.pending.push(write);
        Ok(())
    }

    /// Makes the pending writes durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        let mut state = self.open()?;
        let latency = state.faults.sync_latency;
        state.cost += latency;
        state.change()?;
        let failed = state.faults.write_error.or(state.faults.sync_error);
        let file = state.files.get_mut(&self.file);
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        // A failed sync marks its writes as clean without persisting them, so later syncs skip
        // them.
        if let Some(kind) = failed {
            file.pending.clear();
            return Err(injected(kind));
        }
        file.write_back();
        Ok(())
    }

    /// Drops the clean pages of the file from the cache, and with them the writes of failed syncs.
    pub(super) fn drop_cache(&self) -> io::Result<()> {
        let mut state = self.open()?;
        let file = state.files.get_mut(&self.file);
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        file.data.clone_from(&file.durable);
        for write in &file.pending {
            File::apply(&mut file.data, write);
        }
        Ok(())
    }

    /// Locks the disk. Fails if the machine has crashed since the file was opened.
    fn open(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.state();
        if state.generation == self.generation {
            Ok(state)
        } else {
            Err(injected(io::ErrorKind::NotConnected))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(disk: &Disk, path: &str, bytes: &[u8]) -> Handle {
        let file = disk.create(Path::new(path)).unwrap();
        file.write_at(0, bytes).unwrap();
        file
    }

    /// Runs `write` and crashes, under many seeds. Returns all resulting file contents.
    fn outcomes(write: impl Fn(&Disk)) -> BTreeSet<Option<Vec<u8>>> {
        let after = |seed| {
            let disk = Disk::new(seed);
            write(&disk);
            disk.crash();
            disk.read(Path::new("d/f")).ok()
        };
        (0..200).map(after).collect()
    }

    #[test]
    fn synced_file_and_directory_survive_crash() {
        let found = outcomes(|disk| {
            file(disk, "d/f", b"kept").sync().unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
        });
        assert_eq!(found, BTreeSet::from([Some(b"kept".to_vec())]));
    }

    #[test]
    fn unsynced_write_is_kept_torn_or_lost() {
        let found = outcomes(|disk| {
            let file = file(disk, "d/f", b"old");
            file.sync().unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
            file.write_at(0, b"new").unwrap();
        });
        let expected = [&b"old"[..], b"new", b"nld", b"ned"];
        assert_eq!(found, expected.map(|bytes| Some(bytes.to_vec())).into());
    }

    #[test]
    fn file_may_be_lost_without_directory_sync() {
        let found = outcomes(|disk| file(disk, "d/f", b"x").sync().unwrap());
        assert_eq!(found, [None, Some(b"x".to_vec())].into());
    }

    #[test]
    fn unsynced_directory_may_lose_synced_files() {
        let write = |synced: &'static [&'static str]| {
            move |disk: &Disk| {
                disk.create_dir(Path::new("d")).unwrap();
                file(disk, "d/f", b"x").sync().unwrap();
                for dir in synced {
                    disk.sync_dir(Path::new(dir)).unwrap();
                }
            }
        };
        let lost = None;
        let kept = Some(b"x".to_vec());
        assert_eq!(outcomes(write(&["d"])), [lost, kept.clone()].into());
        assert_eq!(outcomes(write(&["d", "."])), [kept].into());
    }

    #[test]
    fn later_sync_does_not_repair_failed_sync() {
        let found = outcomes(|disk| {
            let file = file(disk, "d/f", b"lost");
            disk.sync_dir(Path::new("d")).unwrap();
            disk.set_faults(|faults| faults.write_error = Some(io::ErrorKind::Other));
            assert!(file.sync().is_err());
            disk.set_faults(|faults| faults.write_error = None);
            file.sync().unwrap();
        });
        assert_eq!(found, [Some(vec![])].into());
    }

    #[test]
    fn injected_faults_take_effect() {
        let disk = Disk::new(0);
        disk.set_faults(|faults| faults.capacity = Some(4));
        let held = file(&disk, "d/f", b"1234");
        assert_eq!(
            held.write_at(4, b"5").unwrap_err().kind(),
            io::ErrorKind::StorageFull
        );
        held.write_at(0, b"5678").unwrap();
        disk.set_faults(|faults| faults.read_error = Some(io::ErrorKind::Other));
        assert!(disk.read(Path::new("d/f")).is_err());
        disk.set_faults(|faults| faults.read_error = None);
        disk.rename(Path::new("d/f"), Path::new("d/g")).unwrap();
        assert_eq!(disk.read(Path::new("d/g")).unwrap(), b"5678");
        disk.crash();
        assert!(held.write_at(0, b"x").is_err(), "its machine crashed");
    }

    #[test]
    fn unsynced_length_may_be_lost() {
        let found = outcomes(|disk| {
            let file = file(disk, "d/f", b"1234");
            file.sync().unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
            file.set_len(2).unwrap();
            file.set_len(3).unwrap();
        });
        let expected = [&b"1234"[..], b"123", b"12", b"12\0"];
        assert_eq!(found, expected.map(|bytes| Some(bytes.to_vec())).into());
    }

    #[test]
    fn unsynced_removal_may_be_undone() {
        let write = |synced| {
            move |disk: &Disk| {
                let held = file(disk, "d/f", b"x");
                held.sync().unwrap();
                disk.sync_dir(Path::new("d")).unwrap();
                disk.remove(Path::new("d/f")).unwrap();
                assert!(disk.list(Path::new("d")).unwrap().is_empty());
                assert!(disk.remove(Path::new("d/f")).is_err());
                held.read_at(0, &mut [0]).unwrap();
                if synced {
                    disk.sync_dir(Path::new("d")).unwrap();
                }
            }
        };
        assert_eq!(outcomes(write(true)), [None].into());
        let expected = [None, Some(b"x".to_vec())];
        assert_eq!(outcomes(write(false)), expected.into());
    }

    #[test]
    fn power_cut_fails_all_io_until_crash() {
        let disk = Disk::new(0);
        let held = file(&disk, "d/f", b"1234");
        disk.set_faults(|faults| faults.cut_after = Some(2));
        held.sync().unwrap();
        disk.sync_dir(Path::new("d")).unwrap();
        assert!(held.write_at(0, b"5678").is_err());
        assert!(held.sync().is_err());
        assert!(held.read_at(0, &mut [0; 4]).is_err());
        disk.crash();
        assert_eq!(disk.read(Path::new("d/f")).unwrap(), b"1234");
        assert!(held.len().is_err(), "its machine crashed");
        let again = disk.open(Path::new("d/f")).unwrap();
        let mut bytes = [0; 2];
        again.read_at(1, &mut bytes).unwrap();
        assert_eq!(&bytes, b"23");
        assert!(again.read_at(3, &mut bytes).is_err(), "past the end");
    }

    #[test]
    fn writes_fail_after_given_change_count() {
        let disk = Disk::new(0);
        let held = file(&disk, "d/f", b"1234");
        disk.set_faults(|faults| faults.fail_after = Some((1, io::ErrorKind::StorageFull)));
        held.write_at(0, b"5678").unwrap();
        let refused = held.write_at(0, b"9").unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        assert!(held.sync().is_err());
        assert_eq!(disk.read(Path::new("d/f")).unwrap(), b"5678");
    }
}
