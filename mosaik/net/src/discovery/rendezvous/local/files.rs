//! Reads the files of other processes in one directory.
//!
//! Scans are frequent and rarely find a change. So the directory is listed only when it has
//! changed, and files are read only after a listing. Each version of an entry is verified once.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File, TryLockError},
    io::{self, Read as _},
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use data_encoding::HEXLOWER;
use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt,
};

use super::{directory::MAX_NAMES, ended, post::is_at};
use crate::discovery::proto::{
    entry::{MAX_ENTRY, SignedEntry},
    millis,
};

/// Maximum number of files that are read per scan.
pub(super) const MAX_FILES: usize = 1024;
/// Number of scans after which an unchanged directory is listed anyway. A crash does not modify the
/// directory, and some file systems round modification times to seconds.
const MAX_UNLISTED: u32 = 20;
/// Longest interval in which two changes can get the same modification time. This is far above the
/// tick of any clock that stamps files.
const GRAIN: Duration = Duration::from_millis(50);

/// A cache of the files in a directory.
#[derive(Debug, Default)]
pub(super) struct Files {
    /// The directory's modification time at the latest listing.
    changed: Option<SystemTime>,
    /// Whether `changed` was old enough at the listing that any later change gets a different time.
    is_settled: bool,
    /// Scans since the latest listing.
    unlisted: u32,
    known: VecMap<PeerId, CachedFile>,
    /// The incarnations that had a marker at the latest listing.
    marked: BTreeSet<u64>,
    /// The incarnations that had a marker after the [sweep](Self::sweep). `None` before the first scan.
    leftovers: Option<BTreeSet<u64>>,
}

#[derive(Debug, Default)]
struct CachedFile {
    /// Whether the file was read since the latest listing.
    is_read: bool,
    /// The entry in the file, if a live process holds the file.
    entry: Option<SignedEntry>,
    /// The peer's address, if the entry is valid.
    addr: Option<PeerAddr>,
}

impl Files {
    /// Returns the addresses that live processes have posted, except for peers that match `skip`.
    /// Removes the files of dead processes. `verify` is called once for each version of a file.
    pub(super) fn scan(
        &mut self,
        dir: &Path,
        skip: impl Fn(&PeerId) -> bool,
        verify: impl Fn(SignedEntry) -> Option<PeerAddr>,
    ) -> io::Result<Vec<PeerAddr>> {
        if self.leftovers.is_none() {
            self.sweep(dir)?;
        }
        self.list(dir)?;
        for (peer, file) in &mut self.known {
            // When a known peer is lost, its lock must be tested at once.
            file.is_read &= !skip(peer);
        }
        let strangers = self.known.iter_mut().filter(|(peer, _)| !skip(peer));
        let mut found = Vec::new();
        for (peer, file) in strangers.take(MAX_FILES) {
            if !file.is_read {
                file.read(dir, peer, &verify);
            }
            found.extend(file.addr.clone());
        }
        // A file need not hold the entry of the peer that it is named after.
        found.retain(|addr| !skip(&addr.peer));
        Ok(found)
    }

    /// The incarnations that have ended since the first scan, for as long as their markers stay.
    pub(super) fn ended(&self) -> impl Iterator<Item = u64> {
        let leftovers = self.leftovers.iter();
        leftovers.flat_map(|leftovers| self.marked.difference(leftovers).copied())
    }

    /// Removes the files that are unlocked from the start. They prove nothing, because a copied disk image also has
    /// the unlocked files of nodes that still run on the original machine.
    fn sweep(&mut self, dir: &Path) -> io::Result<()> {
        self.list(dir)?;
        for peer in self.known.keys().take(MAX_FILES) {
            if let Err(error) = read(dir, peer) {
                tracing::debug!(%error, "file in the rendezvous ignored");
            }
        }
        self.is_settled = false;
        self.list(dir)?;
        self.leftovers = Some(self.marked.clone());
        Ok(())
    }

    /// Lists the directory, unless the latest listing is still current.
    fn list(&mut self, dir: &Path) -> io::Result<()> {
        let changed = fs::metadata(dir)?.modified().ok();
        let is_same = changed.is_some() && changed == self.changed;
        if is_same && self.is_settled && self.unlisted < MAX_UNLISTED {
            self.unlisted += 1;
            return Ok(());
        }
        let now = rt::unix_millis();
        let mut before = std::mem::take(&mut self.known);
        self.marked.clear();
        for item in fs::read_dir(dir)?.take(MAX_NAMES) {
            let name = item?.file_name();
            self.marked.extend(name.to_str().and_then(ended::boot_of));
            // Files that are not named after a peer id are never touched.
            if let Some(peer) = peer_of(&name) {
                let known = before.remove(&peer).unwrap_or_default();
                let is_read = false;
                self.known.insert(peer, CachedFile { is_read, ..known });
            }
        }
        self.changed = changed;
        self.is_settled = changed
            .and_then(|changed| changed.duration_since(UNIX_EPOCH).ok())
            .is_some_and(|changed| millis(changed + GRAIN) < now);
        self.unlisted = 0;
        Ok(())
    }
}

impl CachedFile {
    fn read(
        &mut self,
        dir: &Path,
        peer: &PeerId,
        verify: impl Fn(SignedEntry) -> Option<PeerAddr>,
    ) {
        let entry = read(dir, peer).map_err(rt::shortage::noted);
        if entry.as_ref().is_err_and(rt::is_transient) {
            // The known entry stays, and the next scan reads the file again.
            return;
        }
        self.is_read = true;
        let entry = entry.unwrap_or_else(|error| {
            // The file may have just been removed, or may not have been written by a node.
            tracing::debug!(%error, "file in the rendezvous ignored");
            None
        });
        if self.entry != entry {
            self.addr = entry.clone().and_then(verify);
            self.entry = entry;
        }
    }
}

/// Parses a file name as a peer id. The id is not validated as a public key, which would cost as
/// much as verifying a signature.
fn peer_of(name: &OsStr) -> Option<PeerId> {
    let digits = name.to_str()?.as_bytes();
    let bytes = HEXLOWER.decode(digits).ok()?;
    Some(PeerId::from_bytes(bytes.try_into().ok()?))
}

/// The entry in a file that a live process holds, unverified. The file of a dead process is replaced by a marker.
fn read(dir: &Path, peer: &PeerId) -> io::Result<Option<SignedEntry>> {
    let path = dir.join(peer.to_string());
    if !fs::symlink_metadata(&path)?.is_file() {
        return Ok(None);
    }
    let file = File::open(&path)?;
    let is_held = match file.try_lock() {
        Ok(()) => false,
        Err(TryLockError::WouldBlock) => true,
        Err(TryLockError::Error(error)) => return Err(error),
    };
    let mut bytes = Vec::new();
    (&file).take(MAX_ENTRY as u64 + 1).read_to_end(&mut bytes)?;
    let entry = SignedEntry::from_bytes(&bytes);
    if is_held {
        return entry.map(Some).map_err(io::Error::other);
    }
    // A live process also unlocks a file, but only after it has posted another one at that path.
    if is_at(&file, &path) {
        if let Some(boot) = entry.ok().and_then(|entry| entry.claimed_boot()) {
            ended::mark(dir, boot)?;
        }
        tracing::debug!(file = %path.display(), "a crashed process's file removed");
        fs::remove_file(&path)?;
    }
    Ok(None)
}
