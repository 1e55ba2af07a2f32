//! The directories in which processes of one user find each other.
//!
//! `XDG_RUNTIME_DIR` belongs to the login session: a terminal has it, but a service or cron job of
//! the same user does not. So every process uses both the session directory and the directory for
//! processes without a session. Any other value of the variable is taken as a request for
//! isolation, and only that directory is used.

use std::{
    collections::BTreeSet,
    env,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt::Tasks,
};

use super::{
    directory,
    files::Files,
    post::{Board, TakeDown},
};
use crate::discovery::{
    proto::entry::{Record, SignedEntry},
    status::RendezvousStatus,
};

/// The parent of the session directories, which are named by user id. A session directory exists
/// from the user's first login to the last logout.
const SESSIONS: &str = "/run/user";

#[derive(Debug)]
pub(super) struct RendezvousDirs(Vec<RendezvousDir>);

/// The result of scanning all directories.
#[derive(Debug)]
pub(super) struct ScanResult {
    pub(super) status: RendezvousStatus,
    /// The posted peers that were not skipped, without duplicates.
    pub(super) found: Vec<PeerAddr>,
    /// The incarnations that have recently ended on this machine.
    pub(super) ended: BTreeSet<u64>,
}

impl RendezvousDirs {
    /// Uses the network's directory inside `root`, or inside the default roots.
    pub(super) fn new(root: Option<PathBuf>, network: &str) -> Self {
        let (session, other) = match root {
            Some(root) => (None, root),
            None => roots(env::var_os("XDG_RUNTIME_DIR"), &user(), &env::temp_dir()),
        };
        Self::of(session, other, network)
    }

    fn of(session: Option<PathBuf>, other: PathBuf, network: &str) -> Self {
        let place = |root, is_of_session| RendezvousDir {
            root,
            is_of_session,
            network: network.into(),
            open: None,
            board: Arc::default(),
            last_error: None,
        };
        let session = session.map(|root| place(root, true));
        Self(session.into_iter().chain([place(other, false)]).collect())
    }

    /// Returns a guard that removes our files on drop.
    pub(super) fn take_down(&self, leaving: Tasks) -> TakeDown {
        let boards = self.0.iter().map(|place| place.board.clone()).collect();
        TakeDown { boards, leaving }
    }

    /// Posts `own` in all directories, and returns the peers that other processes have posted.
    pub(super) fn scan(
        &mut self,
        own: &Record,
        skip: impl Fn(&PeerId) -> bool,
        verify: impl Fn(SignedEntry) -> Option<PeerAddr>,
    ) -> ScanResult {
        let mut watched = Vec::new();
        let mut failed = None;
        let mut found = VecMap::new();
        for place in &mut self.0 {
            let scanned = place.scan(own, &skip, &verify);
            place.report(scanned.as_ref().err());
            match scanned {
                Ok(Some((dir, posted))) => {
                    watched.push(dir);
                    found.extend(posted.into_iter().map(|addr| (addr.peer, addr)));
                }
                Ok(None) => {}
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    return ScanResult {
                        status: RendezvousStatus::Taken(error.to_string()),
                        found: Vec::new(),
                        ended: BTreeSet::new(),
                    };
                }
                Err(error) => failed = Some(error.to_string()),
            }
        }
        let status = match failed {
            Some(error) if watched.is_empty() => RendezvousStatus::Failed(error),
            _ => RendezvousStatus::Watching(watched),
        };
        let found = found.into_values().collect();
        let open = self.0.iter().filter_map(|place| place.open.as_ref());
        let ended = open.flat_map(|(_, files)| files.ended()).collect();
        ScanResult {
            status,
            found,
            ended,
        }
    }
}

/// One directory, which may be created and removed at any time.
#[derive(Debug)]
struct RendezvousDir {
    root: PathBuf,
    is_of_session: bool,
    network: String,
    /// The network's directory inside the root, and the files in it.
    open: Option<(PathBuf, Files)>,
    board: Arc<Board>,
    /// The latest error, which was logged.
    last_error: Option<String>,
}

impl RendezvousDir {
    /// Posts `own` and returns the other peers. Returns `None` if the session directory does not
    /// exist.
    fn scan(
        &mut self,
        own: &Record,
        skip: impl Fn(&PeerId) -> bool,
        verify: impl Fn(SignedEntry) -> Option<PeerAddr>,
    ) -> io::Result<Option<(PathBuf, Vec<PeerAddr>)>> {
        // Only the system may create a session directory. Creating it here would interfere with
        // that.
        let is_there = !self.is_of_session || self.root.parent().is_some_and(Path::is_dir);
        if !is_there {
            self.open = None;
            return Ok(None);
        }
        let (dir, mut files) = match self.open.take() {
            Some(open) => open,
            None => (
                directory::open(&self.root, &self.network)?,
                Files::default(),
            ),
        };
        let scanned = self
            .board
            .post(&dir, own)
            .and_then(|()| files.scan(&dir, skip, verify));
        // A removed directory is recreated by the next scan.
        let is_gone = matches!(&scanned, Err(error) if error.kind() == io::ErrorKind::NotFound);
        if !is_gone {
            self.open = Some((dir.clone(), files));
        }
        scanned.map(|found| Some((dir, found)))
    }

    /// Logs an error once. The error is not fatal, because other sources can still find peers.
    fn report(&mut self, error: Option<&io::Error>) {
        let last_error = error.map(ToString::to_string);
        if let Some(error) = last_error
            .as_ref()
            .filter(|_| self.last_error != last_error)
        {
            let dir = self.root.display();
            tracing::warn!(%dir, error, "processes on this host are not found through this directory");
        }
        self.last_error = last_error;
    }
}

/// Returns the default roots: the session directory, if it is used, and a second directory.
/// `runtime` is the value of `XDG_RUNTIME_DIR`.
fn roots(runtime: Option<OsString>, user: &str, temporary: &Path) -> (Option<PathBuf>, PathBuf) {
    let session = Path::new(SESSIONS).join(user);
    let runtime = runtime.filter(|dir| !dir.is_empty()).map(PathBuf::from);
    match runtime.filter(|dir| *dir != session) {
        Some(isolated) => (None, isolated.join("mosaik")),
        None => {
            let shared = temporary.join(format!("mosaik-{user}"));
            (Some(session.join("mosaik")), shared)
        }
    }
}

/// Identifies the current user: the user id if the system provides it, else a name from the
/// environment.
fn user() -> String {
    #[cfg(unix)]
    if let Ok(process) = std::fs::metadata("/proc/self") {
        return std::os::unix::fs::MetadataExt::uid(&process).to_string();
    }
    let user = env::var("USER").or_else(|_| env::var("LOGNAME"));
    // A name from the environment must stay one component of the path.
    user.unwrap_or_default().replace(['/', '\\', '.'], "_")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::discovery::proto::entry::tests::*;

    #[test]
    fn only_foreign_runtime_directory_isolates() {
        let both: (Option<PathBuf>, PathBuf) =
            (Some("/run/user/7/mosaik".into()), "/tmp/mosaik-7".into());
        for (runtime, expected) in [
            (None, both.clone()),
            (Some(""), both.clone()),
            (Some("/run/user/7"), both.clone()),
            (Some("/run/user/7/"), both),
            (Some("/run/user/8"), (None, "/run/user/8/mosaik".into())),
            (Some("/elsewhere"), (None, "/elsewhere/mosaik".into())),
        ] {
            let found = roots(runtime.map(Into::into), "7", Path::new("/tmp"));
            assert_eq!(found, expected, "{runtime:?}");
        }
    }

    /// Scans as peer `n` and returns the other peers found.
    fn scan(places: &mut RendezvousDirs, n: u8) -> Vec<PeerId> {
        let own = record(n, 1, 0, false);
        let verify = |entry| {
            let record = Record::verify(entry, &NETWORK).ok()?;
            Some(record.body().addr.clone())
        };
        let scanned = places.scan(&own, |peer| *peer == own.peer(), verify);
        let is_watching = matches!(scanned.status, RendezvousStatus::Watching(_));
        assert!(is_watching, "{:?}", scanned.status);
        let mut found: Vec<_> = scanned.found.iter().map(|addr| addr.peer).collect();
        found.sort();
        found
    }

    #[test]
    fn processes_with_and_without_session_meet() {
        let root = tempfile::tempdir().unwrap();
        let session = root.path().join("session");
        let in_session = session.join("mosaik");
        let shared = root.path().join("mosaik-7");
        let both = || RendezvousDirs::of(Some(in_session.clone()), shared.clone(), "net");
        // The user is not logged in yet.
        let mut service = both();
        assert!(scan(&mut service, 1).is_empty());
        assert!(
            !session.exists(),
            "only the system creates the session directory"
        );
        fs::create_dir(&session).unwrap();
        let mut terminal = both();
        assert_eq!(scan(&mut terminal, 2), [key(1).peer()]);
        // These two use only one directory each.
        let mut only_session = RendezvousDirs::of(None, in_session.clone(), "net");
        let mut only_shared = RendezvousDirs::of(None, shared.clone(), "net");
        assert_eq!(scan(&mut only_session, 3), [key(2).peer()]);
        let mut expected = [key(1).peer(), key(2).peer()];
        expected.sort();
        assert_eq!(scan(&mut only_shared, 4), expected);
        let mut expected = [2, 3, 4].map(|n| key(n).peer());
        expected.sort();
        assert_eq!(scan(&mut service, 1), expected);
        // The last session ends, and the next one begins.
        drop((only_session, terminal));
        fs::remove_dir_all(&session).unwrap();
        assert_eq!(scan(&mut service, 1), [key(4).peer()]);
        fs::create_dir(&session).unwrap();
        scan(&mut service, 1);
        let mut only_session = RendezvousDirs::of(None, in_session, "net");
        assert_eq!(scan(&mut only_session, 3), [key(1).peer()]);
    }
}
