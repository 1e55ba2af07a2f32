//! The data directory, which belongs to one network and is locked by one process at a time.
//!
//! The file `lock` is locked for as long as the node lives; the operating system unlocks it when the process
//! dies. The file `network` holds a digest of the network id, which is a capability and is never written down.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use mosaik_base::{
    id::{NetworkId, SecretKey},
    rt::{self, fs},
};

use super::{BuildError, keyfile, sockets};
#[cfg(feature = "groups")]
use crate::groups::RestoreRecord;

/// The file that is locked while the directory is in use.
const LOCK: &str = "lock";
/// The file that identifies the directory's network.
const NETWORK: &str = "network";
/// The folder that holds the logs and snapshots of groups. It appears with the first log.
const GROUPS_FOLDER: &str = "groups";

/// A locked data directory. Dropping the last clone releases the lock.
#[derive(Clone, Debug)]
pub(super) struct DataDir {
    path: PathBuf,
    #[cfg(feature = "groups")]
    pub(super) restore: RestoreRecord,
    lock: Arc<Mutex<Option<Lock>>>,
}

/// A locked file.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    /// Unlocks explicitly. Closing is not enough, because a newly forked process may still have the
    /// file open.
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::warn!(%error, "a data directory stays locked until its file is closed");
        }
    }
}

impl DataDir {
    /// Creates the directory if needed, locks it, and checks that it belongs to `network`.
    pub(super) async fn open(path: &Path, network: NetworkId) -> Result<Self, BuildError> {
        let path = path.to_path_buf();
        rt::blocking(move || Self::open_blocking(path, network)).await
    }

    fn open_blocking(path: PathBuf, network: NetworkId) -> Result<Self, BuildError> {
        fs::create_top_dir(&path).map_err(|error| unusable(&path, &error))?;
        rt::load_kernel_boot_id().map_err(|error| unusable(&path, &error))?;
        let lock = lock(&path)?;
        claim_for_network(&path, network)?;
        if cfg!(not(feature = "groups")) {
            refuse_groups(&path)?;
        }
        let lock = Arc::new(Mutex::new(lock));
        #[cfg(feature = "groups")]
        let restore = RestoreRecord::read(&path).map_err(|error| unusable(&path, &error))?;
        Ok(Self {
            path,
            #[cfg(feature = "groups")]
            restore,
            lock,
        })
    }

    /// Loads the secret key, creating it if needed.
    pub(super) async fn key(&self) -> Result<SecretKey, BuildError> {
        let path = self.path.clone();
        rt::blocking(move || keyfile::load_or_create(&path))
            .await
            .map_err(|(path, error)| unusable(&path, &error))
    }

    /// The addresses that the node bound in its previous run.
    pub(super) async fn sockets(&self) -> Vec<SocketAddr> {
        let path = self.path.clone();
        rt::blocking(move || sockets::load(&path)).await
    }

    /// Saves the bound addresses for the next run.
    pub(super) async fn save_sockets(&self, bound: Vec<SocketAddr>) {
        let path = self.path.clone();
        rt::blocking(move || sockets::store(&path, &bound)).await;
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The directory for group logs and snapshots.
    pub(super) fn groups(&self) -> PathBuf {
        self.path.join(GROUPS_FOLDER)
    }

    /// Releases the lock, even if clones still exist.
    pub(super) fn release(&self) {
        let mut lock = rt::lock(&self.lock);
        drop(lock.take());
    }
}

/// Fails if the directory holds logs, which a binary without groups cannot read.
///
/// Such a node would hide them from operators: a drain would miss their votes, and a deletion would leave their data.
fn refuse_groups(dir: &Path) -> Result<(), BuildError> {
    let path = dir.join(GROUPS_FOLDER);
    if !fs::exists(&path).map_err(|error| unusable(&path, &error))? {
        return Ok(());
    }
    let reason = "it holds the logs of groups, and this binary lacks the feature `groups`; turn that feature on, or \
                  drain the node with a binary that has it, and then move this folder away";
    Err(unusable(
        &path,
        &io::Error::new(io::ErrorKind::Unsupported, reason),
    ))
}

/// Whether the directory holds the key or the data of a node.
pub(super) fn is_used(dir: &Path) -> io::Result<bool> {
    for name in [NETWORK, keyfile::FILE, GROUPS_FOLDER] {
        match fs::exists(&dir.join(name)) {
            Ok(false) => {}
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {}
            found => return found,
        }
    }
    Ok(false)
}

/// Locks the directory against other processes. A simulated disk needs no lock, because its machine
/// runs one process at a time.
fn lock(dir: &Path) -> Result<Option<Lock>, BuildError> {
    #[cfg(any(test, feature = "sim"))]
    if rt::machine::Machine::current().is_some() {
        return Ok(None);
    }
    let path = dir.join(LOCK);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options
        .open(&path)
        .map_err(|error| unusable(&path, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(Lock(file))),
        Err(TryLockError::WouldBlock) => Err(BuildError::DataDirInUse { path: dir.into() }),
        Err(TryLockError::Error(error)) => Err(unusable(&path, &error)),
    }
}

/// Checks that the directory belongs to `network`, and claims it if it is unclaimed.
fn claim_for_network(dir: &Path, network: NetworkId) -> Result<(), BuildError> {
    let digest = blake3::derive_key("mosaik/data-directory/1", network.as_bytes());
    let digest = data_encoding::HEXLOWER.encode(&digest);
    let path = dir.join(NETWORK);
    match fs::read(&path) {
        Ok(found) if found == digest.as_bytes() => Ok(()),
        Ok(_) => Err(BuildError::DataDirOfAnotherNetwork { path: dir.into() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::store(dir, &path, digest.as_bytes()).map_err(|error| unusable(&path, &error))
        }
        Err(error) => Err(unusable(&path, &error)),
    }
}

pub(super) fn unusable(path: &Path, error: &io::Error) -> BuildError {
    BuildError::DataDir {
        path: path.to_path_buf(),
        kind: error.kind(),
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn open(path: &Path, network: &str) -> Result<DataDir, BuildError> {
        DataDir::open_blocking(path.to_path_buf(), NetworkId::from_name(network))
    }

    #[test]
    fn directory_lock_is_exclusive() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path(), "n").unwrap();
        let refused = open(dir.path(), "n").unwrap_err();
        assert_matches!(&refused, BuildError::DataDirInUse { path } if path == dir.path());
        let other = first.clone();
        first.release();
        let again = open(dir.path(), "n").unwrap();
        // Dropping released handles does not affect the new lock. Dropping the new handle does.
        drop((first, other));
        assert!(open(dir.path(), "n").is_err());
        drop(again);
        open(dir.path(), "n").unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn new_data_directory_is_private() {
        use std::os::unix::fs::MetadataExt as _;

        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("data");
        open(&dir, "n").unwrap();
        assert_eq!(dir.metadata().unwrap().mode() & 0o777, 0o700);
    }

    #[test]
    fn release_unlocks_despite_inherited_file() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path(), "n").unwrap();
        // Simulate the descriptor that a forked process inherits.
        let inherited = {
            let lock = first.lock.lock().unwrap();
            lock.as_ref().unwrap().0.try_clone().unwrap()
        };
        first.release();
        open(dir.path(), "n").unwrap();
        drop(inherited);
    }

    #[test]
    fn directory_is_tied_to_network_by_digest() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "n").unwrap());
        let refused = open(dir.path(), "m").unwrap_err();
        assert_matches!(refused, BuildError::DataDirOfAnotherNetwork { .. });
        drop(open(dir.path(), "n").unwrap());
        let id = NetworkId::from_name("n");
        for file in std::fs::read_dir(dir.path()).unwrap() {
            let bytes = std::fs::read(file.unwrap().path()).unwrap();
            let text = String::from_utf8_lossy(&bytes);
            assert!(!text.contains(&id.to_string()) && !bytes.ends_with(id.as_bytes()));
        }
    }
}
