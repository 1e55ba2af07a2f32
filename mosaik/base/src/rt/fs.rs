//! File I/O on the real file system or, in a simulation, on the machine's disk.
//!
//! All functions block. Call them inside [`blocking`](super::blocking), or inside
//! [`retry_blocking`](super::retry_blocking) to outlast a [shortage](super::shortage).

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::shortage::noted;
#[cfg(any(test, feature = "sim"))]
use super::{
    disk::{Disk, Handle},
    machine::{Machine, Process},
};
use crate::compact::Order as _;

/// A large file is synced after this number of bytes, 512 KiB, because the syncs of the logs wait for all syncs before them.
///
/// Gain in `tests/compare`, row "another group, beside half the rate, p99": 21 ms with these syncs, 45 ms with one sync for each segment.
pub const BYTES_PER_SYNC: usize = 512 << 10;

/// The free space that an optional copy of data leaves: 640 MiB, which is more than a durable topic needs to take messages.
pub const COPY_RESERVE: u64 = 640 << 20;

/// The mode of a directory that only its owner can enter.
const PRIVATE_DIR: u32 = 0o700;
/// The mode that leaves the access to a new directory to the umask.
const USUAL_DIR: u32 = 0o777;

/// The disk of the simulated machine that this runs on.
#[cfg(any(test, feature = "sim"))]
fn disk() -> Option<Disk> {
    if Process::current().is_some_and(|process| process.has_real_files) {
        return None;
    }
    Machine::current().map(|machine| machine.disk().clone())
}

/// Creates a directory and any missing parents, which only their owner can enter. An existing directory keeps its mode.
///
/// The directories are durable on return, so files synced in them are durable too.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    create_dirs(path, PRIVATE_DIR)
}

/// Like [`create_dir_all`], for a path that the user has chosen. Its parents may later hold other things than our data, so
/// they get the usual mode, as with `mkdir -p -m 700`.
pub fn create_top_dir(path: &Path) -> io::Result<()> {
    create_dirs(path, USUAL_DIR)
}

fn create_dirs(path: &Path, parent_mode: u32) -> io::Result<()> {
    let mut dirs: Vec<(&Path, bool)> = Vec::new();
    for dir in path.ancestors().filter(|dir| !dir.as_os_str().is_empty()) {
        let is_new = !is_dir(dir)?;
        dirs.push((dir, is_new));
        // Sync the first existing directory too: a killed process may have created it without a
        // sync.
        if !is_new {
            break;
        }
    }
    for (dir, is_new) in dirs.into_iter().rev() {
        if is_new {
            create_dir(
                dir,
                if dir == path {
                    PRIVATE_DIR
                } else {
                    parent_mode
                },
            )?;
        }
        sync_name(dir, is_new)?;
    }
    Ok(())
}

/// Whether the last write to `path` came after the last write to `other`. Returns `false` if the
/// timestamps are too coarse to tell, or if the clock was set back since.
pub fn is_written_after(path: &Path, other: &Path) -> io::Result<bool> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return Ok(disk.written(path)? > disk.written(other)?);
    }
    let written = fs::metadata(path)?.modified()?;
    Ok(written > fs::metadata(other)?.modified()? && written.elapsed().is_ok())
}

/// Makes a directory if it is missing.
#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has modes"))]
fn create_dir(path: &Path, mode: u32) -> io::Result<()> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return disk.create_dir(path).map_err(noted);
    }
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, mode);
    builder.recursive(true).create(path).map_err(noted)
}

fn is_dir(path: &Path) -> io::Result<bool> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return disk.is_dir(path).map_err(noted);
    }
    Ok(path.is_dir())
}

/// Makes the directory entry of `dir` durable by syncing its parent.
fn sync_name(dir: &Path, is_new: bool) -> io::Result<()> {
    let Some(parent) = dir.parent() else {
        return Ok(());
    };
    let is_here = parent.as_os_str().is_empty();
    let parent = if is_here { Path::new(".") } else { parent };
    match sync_dir(parent) {
        // The parent may belong to another user, or its file system may not sync directories.
        Err(error) if cannot_be_synced(error.kind()) => {
            // An existing directory is most likely durable already.
            if is_new {
                tracing::warn!(%error, dir = %dir.display(), "a directory may be lost if the machine loses power soon");
            }
            Ok(())
        }
        synced => synced,
    }
}

fn cannot_be_synced(error: io::ErrorKind) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    matches!(
        error,
        PermissionDenied | InvalidInput | Unsupported | ReadOnlyFilesystem
    )
}

pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return disk.read(path).map_err(noted);
    }
    fs::read(path).map_err(noted)
}

pub fn exists(path: &Path) -> io::Result<bool> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return disk.exists(path).map_err(noted);
    }
    fs::exists(path).map_err(noted)
}

/// Atomically writes a file that only its owner can read. Renames a temporary file, so a crash
/// never leaves a partial file at `path`.
pub fn store(dir: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    store_parts(dir, path, &[bytes])
}

/// Like [`store`], for a file that consists of these parts.
pub fn store_parts(dir: &Path, path: &Path, parts: &[impl AsRef<[u8]>]) -> io::Result<()> {
    let partial = path.with_added_extension("new");
    let dir = Dir::open(dir)?;
    let mut file = File::create_private(&partial)?;
    let mut written = 0;
    for part in parts {
        let mut rest = part.as_ref();
        while !rest.is_empty() {
            let in_piece = written % BYTES_PER_SYNC;
            if written > 0 && in_piece == 0 {
                file.sync_data()?;
            }
            let len = rest.len().min(BYTES_PER_SYNC - in_piece);
            file.write_at(written as u64, &rest[..len])?;
            written += len;
            rest = &rest[len..];
        }
    }
    file.sync()?;
    rename(&partial, path)?;
    dir.sync()
}

/// Renames a file, replacing any file at `to`. Durable once the directory is synced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return disk.rename(from, to).map_err(noted);
    }
    fs::rename(from, to).map_err(noted)
}

/// The files in a directory, in the order of their names.
pub fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return disk.list(dir).map_err(noted);
    }
    let found = fs::read_dir(dir)
        .map_err(noted)?
        .map(|found| found.map(|found| found.path()));
    let mut found = found.collect::<io::Result<Vec<_>>>()?;
    found.order();
    Ok(found)
}

/// The files in a directory whose names begin with `prefix`. A missing directory has none.
pub fn list_prefixed(dir: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = match list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with(prefix)
    });
    Ok(paths)
}

/// Removes the named files of a directory durably, and then the directory if nothing else is in it.
pub fn remove_folder(dir: &Path, names: &[PathBuf]) -> io::Result<()> {
    if !is_dir(dir)? {
        return Ok(());
    }
    for name in names {
        remove_if_present(&dir.join(name))?;
    }
    sync_dir(dir)?;
    #[cfg(any(test, feature = "sim"))]
    if disk().is_some() {
        return Ok(());
    }
    // The directory may have other files, or be a mount point or a link.
    if let Err(error) = fs::remove_dir(dir) {
        tracing::debug!(%error, dir = %dir.display(), "a folder stays");
    }
    Ok(())
}

/// The entries of a directory that are no directories. A missing directory has none.
pub fn files_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in list_prefixed(dir, "")? {
        if !is_dir(&path)? {
            files.push(path);
        }
    }
    Ok(files)
}

/// Removes a file. Durable once the directory is synced.
pub fn remove(path: &Path) -> io::Result<()> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return disk.remove(path).map_err(noted);
    }
    fs::remove_file(path).map_err(noted)
}

/// Like [`remove`], but a missing file is no error.
pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Makes the entries of a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    Dir::open(dir)?.sync()
}

/// The free and the total bytes of the file system that holds `dir`. `None` if this system does not tell.
pub fn space(dir: &Path) -> io::Result<Option<(u64, u64)>> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(disk) = disk() {
        return Ok(disk.space());
    }
    system_space(dir)
}

#[cfg(unix)]
fn system_space(dir: &Path) -> io::Result<Option<(u64, u64)>> {
    let found = rustix::fs::statvfs(dir)?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    Ok((found.f_blocks > 0).then(|| (bytes(found.f_bavail), bytes(found.f_blocks))))
}

#[cfg(not(unix))]
fn system_space(_: &Path) -> io::Result<Option<(u64, u64)>> {
    Ok(None)
}

/// An open directory. Open it before a rename, so that no lack of descriptors can come between the rename and its sync.
#[derive(Debug)]
pub enum Dir {
    /// `None` on a system that syncs no directories.
    System(Option<fs::File>),
    #[cfg(any(test, feature = "sim"))]
    Simulated(Disk, PathBuf),
}

impl Dir {
    pub fn open(path: &Path) -> io::Result<Self> {
        #[cfg(any(test, feature = "sim"))]
        if let Some(disk) = disk() {
            disk.count_open().map_err(noted)?;
            return Ok(Self::Simulated(disk, path.into()));
        }
        let opened = cfg!(unix).then(|| fs::File::open(path));
        opened.transpose().map(Self::System).map_err(noted)
    }

    /// Makes the entries durable.
    pub fn sync(&self) -> io::Result<()> {
        match self {
            Self::System(dir) => dir.as_ref().map_or(Ok(()), fs::File::sync_all),
            #[cfg(any(test, feature = "sim"))]
            Self::Simulated(disk, path) => disk.sync_dir(path),
        }
    }
}

/// An open file.
#[derive(Debug)]
pub struct File(Kind);

#[derive(Debug)]
enum Kind {
    System(fs::File),
    #[cfg(any(test, feature = "sim"))]
    Simulated(Handle),
}

impl File {
    /// Creates or truncates a file. Only the owner can read a new file.
    pub fn create_private(path: &Path) -> io::Result<Self> {
        #[cfg(any(test, feature = "sim"))]
        if let Some(disk) = disk() {
            return Ok(Self(Kind::Simulated(disk.create(path).map_err(noted)?)));
        }
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        Ok(Self(Kind::System(options.open(path).map_err(noted)?)))
    }

    /// Creates a file without a name, whose space is freed when it is closed. A crash can leave an empty file at `path`.
    pub fn create_nameless(path: &Path) -> io::Result<Self> {
        let file = Self::create_private(path)?;
        remove(path).map(|()| file)
    }

    /// Like `create_private`, but fails if `path` exists.
    pub fn create_new_private(path: &Path) -> io::Result<Self> {
        #[cfg(any(test, feature = "sim"))]
        if let Some(disk) = disk() {
            return match disk.exists(path)? {
                true => Err(io::ErrorKind::AlreadyExists.into()),
                false => Ok(Self(Kind::Simulated(disk.create(path).map_err(noted)?))),
            };
        }
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        Ok(Self(Kind::System(options.open(path).map_err(noted)?)))
    }

    /// Opens an existing file for reading and writing.
    pub fn open(path: &Path) -> io::Result<Self> {
        #[cfg(any(test, feature = "sim"))]
        if let Some(disk) = disk() {
            return Ok(Self(Kind::Simulated(disk.open(path).map_err(noted)?)));
        }
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true);
        Ok(Self(Kind::System(options.open(path).map_err(noted)?)))
    }

    /// Opens a file that never changes. A copy from a backup may lack the permission to write.
    pub fn open_read_only(path: &Path) -> io::Result<Self> {
        #[cfg(any(test, feature = "sim"))]
        if let Some(disk) = disk() {
            return Ok(Self(Kind::Simulated(disk.open(path).map_err(noted)?)));
        }
        Ok(Self(Kind::System(fs::File::open(path).map_err(noted)?)))
    }

    pub fn len(&self) -> io::Result<u64> {
        match &self.0 {
            Kind::System(file) => Ok(file.metadata()?.len()),
            #[cfg(any(test, feature = "sim"))]
            Kind::Simulated(file) => Ok(file.len()? as u64),
        }
    }

    /// Truncates the file or extends it with zeros.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        match &self.0 {
            Kind::System(file) => file.set_len(len),
            #[cfg(any(test, feature = "sim"))]
            Kind::Simulated(file) => file.set_len(memory_offset(len)?),
        }
    }

    /// Fills `out` from offset `at`. Fails if the file is too short.
    pub fn read_at(&self, at: u64, out: &mut [u8]) -> io::Result<()> {
        match &self.0 {
            Kind::System(file) => read_at(file, at, out),
            #[cfg(any(test, feature = "sim"))]
            Kind::Simulated(file) => file.read_at(memory_offset(at)?, out),
        }
        .map_err(noted)
    }

    /// Writes all of `bytes` at offset `at`.
    pub fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        match &self.0 {
            Kind::System(file) => write_at(file, at, bytes),
            #[cfg(any(test, feature = "sim"))]
            Kind::Simulated(file) => file.write_at(memory_offset(at)?, bytes),
        }
        .map_err(noted)
    }

    /// Syncs the data and all metadata.
    pub fn sync(&mut self) -> io::Result<()> {
        match &self.0 {
            Kind::System(file) => file.sync_all(),
            #[cfg(any(test, feature = "sim"))]
            Kind::Simulated(file) => file.sync(),
        }
    }

    /// Drops the clean pages of the file from the cache, so that later reads show what the disk holds.
    ///
    /// After a failed sync, Linux keeps the unwritten pages, marks them clean and never writes them.
    /// On other systems this function does nothing.
    pub fn drop_cache(&self) -> io::Result<()> {
        match &self.0 {
            #[cfg(any(target_os = "linux", target_os = "android"))]
            Kind::System(file) => Ok(rustix::fs::fadvise(
                file,
                0,
                None,
                rustix::fs::Advice::DontNeed,
            )?),
            #[cfg(not(any(target_os = "linux", target_os = "android")))]
            Kind::System(_) => Ok(()),
            #[cfg(any(test, feature = "sim"))]
            Kind::Simulated(file) => file.drop_cache(),
        }
    }

    /// Syncs the data and only the metadata needed to read it.
    pub fn sync_data(&self) -> io::Result<()> {
        match &self.0 {
            Kind::System(file) => file.sync_data(),
            #[cfg(any(test, feature = "sim"))]
            Kind::Simulated(file) => file.sync(),
        }
    }
}

/// Converts an offset for a simulated file, which is held entirely in memory.
#[cfg(any(test, feature = "sim"))]
fn memory_offset(at: u64) -> io::Result<usize> {
    usize::try_from(at).map_err(|_| io::ErrorKind::FileTooLarge.into())
}

#[cfg(unix)]
fn read_at(file: &fs::File, at: u64, out: &mut [u8]) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, out, at)
}

#[cfg(unix)]
fn write_at(file: &fs::File, at: u64, bytes: &[u8]) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, at)
}

#[cfg(windows)]
fn read_at(file: &fs::File, mut at: u64, mut out: &mut [u8]) -> io::Result<()> {
    while !out.is_empty() {
        match std::os::windows::fs::FileExt::seek_read(file, out, at)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => {
                out = &mut out[read..];
                at += read as u64;
            }
        }
    }
    Ok(())
}

#[cfg(windows)]
fn write_at(file: &fs::File, mut at: u64, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match std::os::windows::fs::FileExt::seek_write(file, bytes, at)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => {
                bytes = &bytes[written..];
                at += written as u64;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt::simulated;

    #[test]
    fn read_only_file_is_read_and_synced_without_write_access() {
        let copy = tempfile::NamedTempFile::new().unwrap();
        fs::write(&copy, b"kept").unwrap();
        let mut file = File::open_read_only(copy.path()).unwrap();
        // Unlike a permission, this check also holds for root.
        assert!(file.write_at(0, b"lost").is_err());
        file.sync().unwrap();
        file.drop_cache().unwrap();
        let mut bytes = [0; 4];
        file.read_at(0, &mut bytes).unwrap();
        assert_eq!(&bytes, b"kept");
    }

    #[test]
    fn stored_file_of_any_length_survives_a_power_cut() {
        for len in [0, 1, BYTES_PER_SYNC, 2 * BYTES_PER_SYNC + 1] {
            simulated(len as u64, async |machine| {
                let dir = Path::new("a");
                let bytes = Vec::from_iter((0..len).map(|at| (at % 251) as u8));
                create_dir_all(dir).unwrap();
                store(dir, &dir.join("file"), &bytes).unwrap();
                machine.disk().crash();
                assert!(read(&dir.join("file")).unwrap() == bytes, "{len} bytes");
            });
        }
    }

    #[cfg(unix)]
    #[test]
    fn new_directory_is_private_and_others_keep_their_mode() {
        use std::os::unix::fs::PermissionsExt as _;

        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let mode = |name: &str| fs::metadata(path(name)).unwrap().permissions().mode() & 0o777;
        fs::create_dir(path("existing")).unwrap();
        let usual = mode("existing");

        create_top_dir(&path("parent/data/")).unwrap();
        assert_eq!(mode("parent"), usual);
        assert_eq!(mode("parent/data"), 0o700);

        create_top_dir(&path("existing")).unwrap();
        create_dir_all(&path("existing/groups/snapshots")).unwrap();
        assert_eq!(mode("existing"), usual);
        assert_eq!(mode("existing/groups"), 0o700);
        assert_eq!(mode("existing/groups/snapshots"), 0o700);
    }

    #[test]
    fn new_directories_survive_a_power_cut() {
        for seed in 0..20 {
            simulated(seed, async |machine| {
                let dir = Path::new("a/b");
                create_dir_all(dir).unwrap();
                store(dir, &dir.join("file"), b"kept").unwrap();
                machine.disk().crash();
                assert_eq!(read(&dir.join("file")).unwrap(), b"kept", "seed {seed}");
            });
        }
    }
}
