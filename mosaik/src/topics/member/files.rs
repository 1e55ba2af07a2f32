//! The directory with a member's segments. All functions block.

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Mutex,
};

use bytes::Bytes;
use mosaik_base::{
    rt::{fs, lock},
    wire,
};
use tracing::warn;

use crate::topics::{
    segment::{self, Parser},
    state::log::SegmentId,
};

/// The extension of a file that has failed a check. Such a file stays until it is replaced, since it may be the last copy.
const DAMAGED: &str = "damaged";
/// The extension that [`fs::store`] gives to an unfinished file.
const PARTIAL: &str = "new";

pub(super) struct Files {
    dir: PathBuf,
    /// Held during each change, so that a sound file never takes the place of a damaged file that is being set aside.
    changing: Mutex<()>,
}

/// A file in the directory.
pub(super) struct Found {
    pub(super) path: PathBuf,
    pub(super) id: Option<SegmentId>,
    pub(super) is_damaged: bool,
}

impl Files {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            changing: Mutex::default(),
        }
    }

    /// Removes unfinished files, and makes the names durable that a killed process has left.
    pub(super) fn prepare(&self) -> io::Result<Vec<Found>> {
        let _changing = lock(&self.changing);
        fs::create_dir_all(&self.dir)?;
        for path in fs::list(&self.dir)?.iter().filter(|path| is_partial(path)) {
            fs::remove(path)?;
        }
        fs::sync_dir(&self.dir)?;
        self.list()
    }

    pub(super) fn list(&self) -> io::Result<Vec<Found>> {
        let paths = if_present(fs::list(&self.dir))?.unwrap_or_default();
        let found = paths
            .into_iter()
            .filter(|path| !is_partial(path))
            .map(|path| {
                let damaged = id_beneath(&path, DAMAGED);
                Found {
                    id: damaged.or(id_of(&path)),
                    is_damaged: damaged.is_some(),
                    path,
                }
            });
        Ok(found.collect())
    }

    /// Fails if fewer than `reserve` bytes are free.
    pub(super) fn check_room(&self, reserve: u64) -> io::Result<()> {
        match if_present(fs::space(&self.dir))?.flatten() {
            Some((free, _)) if free < reserve => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "less than {} MiB of its disk are free, and those are kept for the logs of groups",
                    reserve >> 20
                ),
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn write(&self, id: SegmentId, parts: &[Bytes]) -> io::Result<()> {
        let _changing = lock(&self.changing);
        let path = self.path(id);
        let stored = match if_present(fs::store_parts(&self.dir, &path, parts)) {
            Ok(None) => fs::create_dir_all(&self.dir)
                .and_then(|()| fs::store_parts(&self.dir, &path, parts)),
            stored => stored.map(drop),
        };
        let leftover = if stored.is_ok() { DAMAGED } else { PARTIAL };
        let removed = fs::remove_if_present(&path.with_added_extension(leftover));
        stored.and(removed)
    }

    /// Creates a file without a name, whose space is freed when it is closed. Until then, it passes for an unfinished file of `id`.
    pub(super) fn create_scratch(&self, id: SegmentId) -> io::Result<fs::File> {
        let _changing = lock(&self.changing);
        fs::File::create_nameless(&self.path(id).with_added_extension(PARTIAL))
    }

    /// Reads parts of a file. Returns `None` if the file is absent or damaged.
    pub(super) fn parse<T>(
        &self,
        id: SegmentId,
        parse: impl Fn(&Parser<'_>) -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        self.checked(id, |file| {
            parse(&Parser::open(id, file.len()?, &|range| read(file, range))?)
        })
    }

    /// Reads and verifies a whole file, past the cache. Returns `None` if the file is absent or damaged.
    pub(super) fn load(&self, id: SegmentId) -> io::Result<Option<Vec<u8>>> {
        self.checked(id, |file| {
            file.drop_cache()?;
            let bytes = read(file, 0..file.len()?.min(wire::MAX_FRAME as u64) as usize)?;
            segment::verify(id, &bytes).map(|()| bytes)
        })
    }

    /// Syncs a file that this process has not written.
    pub(super) fn sync(&self, id: SegmentId) -> io::Result<()> {
        fs::File::open_read_only(&self.path(id))?.sync()?;
        fs::sync_dir(&self.dir)
    }

    fn checked<T>(
        &self,
        id: SegmentId,
        read: impl Fn(&fs::File) -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        let path = self.path(id);
        let mut changing = None;
        loop {
            match fs::File::open_read_only(&path).and_then(|file| read(&file)) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    if changing.is_some() {
                        warn!(path = %path.display(), %error, "setting a segment aside");
                        return fs::rename(&path, &path.with_added_extension(DAMAGED))
                            .map(|()| None);
                    }
                    changing = Some(lock(&self.changing));
                }
                result => return if_present(result),
            }
        }
    }

    fn path(&self, id: SegmentId) -> PathBuf {
        self.dir.join(id.file_name())
    }
}

fn read(file: &fs::File, range: Range<usize>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; range.len()];
    file.read_at(range.start as u64, &mut bytes).map(|()| bytes)
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(super) fn is_partial(path: &Path) -> bool {
    id_beneath(path, PARTIAL).is_some()
}

pub(super) fn id_of(path: &Path) -> Option<SegmentId> {
    SegmentId::of_file_name(path.file_name()?.to_str()?)
}

/// The segment of a file whose name has a further extension.
fn id_beneath(path: &Path, extension: &str) -> Option<SegmentId> {
    path.extension()
        .filter(|actual| *actual == extension)
        .and_then(|_| id_of(&path.with_extension("")))
}
