//! This node's rendezvous file. The file holds our address, and its lock shows that the process is
//! alive.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

use mosaik_base::{
    id::PeerAddr,
    rt::{self, Tasks},
};

use super::ended;
use crate::discovery::proto::entry::Record;

/// Holds our file. Blocking work can outlive the task that started it, so posts are ignored after
/// the file is taken down.
#[derive(Debug, Default)]
pub(super) struct Board {
    state: Mutex<BoardState>,
}

#[derive(Debug, Default)]
struct BoardState {
    post: Option<Post>,
    down: bool,
}

impl Board {
    /// Posts our entry, unless the file has been taken down.
    pub(super) fn post(&self, dir: &Path, own: &Record) -> io::Result<()> {
        let mut state = self.state();
        if state.down {
            return Ok(());
        }
        Post::keep(&mut state.post, dir, own)
    }

    fn state(&self) -> MutexGuard<'_, BoardState> {
        rt::lock(&self.state)
    }
}

/// Removes our files on drop, and prevents further posts.
#[derive(Debug)]
pub(super) struct TakeDown {
    pub(super) boards: Vec<Arc<Board>>,
    /// Cancelled once the node's members have sent their goodbyes.
    pub(super) leaving: Tasks,
}

impl Drop for TakeDown {
    fn drop(&mut self) {
        for board in &self.boards {
            let mut state = board.state();
            state.down = true;
            // A node whose runtime is dropped sends no goodbye, so it leaves the same proof as a crash.
            if let Some(post) = state.post.take()
                && !self.leaving.is_cancelled()
                && let Some(dir) = post.path.parent()
                && let Err(error) = ended::mark(dir, post.boot)
            {
                tracing::debug!(%error, "end of the node not marked in the rendezvous");
            }
        }
    }
}

/// Our file, locked; removed when dropped.
#[derive(Debug)]
pub(super) struct Post {
    pub(super) path: PathBuf,
    pub(super) file: File,
    addr: PeerAddr,
    boot: u64,
}

impl Post {
    /// Rewrites the file if it is missing or its address is stale.
    ///
    /// # Errors
    /// Fails if the file cannot be written; the previous file then stays. Fails with
    /// [`io::ErrorKind::ResourceBusy`] if another live process has posted the same peer id.
    pub(super) fn keep(posted: &mut Option<Self>, dir: &Path, own: &Record) -> io::Result<()> {
        let current = |post: &Self| post.addr == own.body().addr && is_at(&post.file, &post.path);
        if posted.as_ref().is_some_and(current) {
            return Ok(());
        }
        let is_ours = |post: &Self| is_at(&post.file, &post.path);
        if !posted.as_ref().is_some_and(is_ours) && is_held(&dir.join(own.peer().to_string()))? {
            let text = format!(
                "another live process of this machine has this node's secret key ({}); give each node a key of its \
                 own, and start no copy of a data directory beside the original",
                own.peer().short()
            );
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
        }
        let fresh = Self::write(dir, own)?;
        if let Some(stale) = posted {
            // The path now belongs to the new file and must not be removed.
            stale.path.clear();
        }
        *posted = Some(fresh);
        Ok(())
    }

    /// Locks and writes a temporary file, then renames it atomically. Readers never see the file
    /// unlocked or half written.
    fn write(dir: &Path, own: &Record) -> io::Result<Self> {
        let path = dir.join(own.peer().to_string());
        let temporary = dir.join(format!(".{:016x}.tmp", rt::random_u64()));
        let place = || {
            let mut file = File::create_new(&temporary)?;
            file.try_lock().map_err(io::Error::from)?;
            file.write_all(&own.signed().to_bytes())?;
            fs::rename(&temporary, &path)?;
            Ok(file)
        };
        match place() {
            Ok(file) => Ok(Self {
                addr: own.body().addr.clone(),
                boot: own.body().boot,
                path,
                file,
            }),
            Err(error) => {
                if let Err(error) = fs::remove_file(&temporary) {
                    tracing::debug!(%error, "temporary file of the rendezvous not removed");
                }
                Err(error)
            }
        }
    }
}

impl Drop for Post {
    fn drop(&mut self) {
        if is_at(&self.file, &self.path)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::debug!(%error, "file of the rendezvous not removed");
        }
    }
}

/// Whether a live process holds the file at `path`.
fn is_held(path: &Path) -> io::Result<bool> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    match file.try_lock() {
        Ok(()) => Ok(false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Whether `path` still refers to `file`.
#[cfg(unix)]
pub(super) fn is_at(file: &File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    match (file.metadata(), fs::symlink_metadata(path)) {
        (Ok(a), Ok(b)) => (a.dev(), a.ino()) == (b.dev(), b.ino()),
        _ => false,
    }
}

#[cfg(not(unix))]
pub(super) fn is_at(_file: &File, path: &Path) -> bool {
    path.exists()
}
