//! Writes the access log on a thread of its own, so that a slow disk or a full pipe delays no request.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    path::Path,
    sync::{
        Arc,
        mpsc::{self, Receiver, Sender},
    },
    thread,
    time::Duration,
};

use anyhow::Context as _;
use prometheus::IntCounter;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tracing::{error, warn};

/// The most bytes that wait for the file: 4 MiB, or about 20,000 lines.
const MAX_QUEUED: u32 = 4 * 1024 * 1024;
/// How long a stopping gateway waits for the file to take the queued lines.
const FLUSH_TIME: Duration = Duration::from_secs(5);

/// A line, and its room in the queue.
type Line = (String, OwnedSemaphorePermit);

pub(crate) struct AccessLog {
    lines: Sender<Line>,
    /// One permit for each free byte of the queue.
    room: Arc<Semaphore>,
    /// Counts the lines that found the queue full, or whose write has failed.
    pub(crate) dropped: IntCounter,
}

impl AccessLog {
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let file = open_file(path);
        let file =
            file.with_context(|| format!("cannot open the access log {}", path.display()))?;
        let help = "Lines that the access log lacks, because its file was too slow or has failed.";
        let dropped = IntCounter::new("access_log_dropped_lines_total", help)?;
        let (lines, queued) = mpsc::channel();
        let counter = dropped.clone();
        thread::Builder::new()
            .name("access log".into())
            .spawn(move || write_lines(file, queued, &counter))
            .context("cannot start the thread of the access log")?;
        Ok(Self {
            lines,
            room: Arc::new(Semaphore::new(MAX_QUEUED as usize)),
            dropped,
        })
    }

    /// Queues a line without waiting. If the queue is full, the line is dropped and counted.
    pub(crate) fn push(&self, line: String) {
        let room = self.room.clone().try_acquire_many_owned(line.len() as u32);
        if !room.is_ok_and(|room| self.lines.send((line, room)).is_ok()) {
            self.dropped.inc();
        }
    }

    /// Waits until the queued lines are written, for at most [`FLUSH_TIME`].
    pub(crate) async fn flush(&self) {
        let emptied = timeout(FLUSH_TIME, self.room.acquire_many(MAX_QUEUED));
        if emptied.await.is_err() {
            warn!("the access log is too slow, so it lacks the last requests");
        }
    }
}

fn open_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.append(true).create(true);
    #[cfg(unix)]
    {
        if let Some(stream) = standard_stream(path)? {
            return Ok(stream);
        }
        // The paths of requests hold keys, which are the users' data.
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }
    options.open(path)
}

/// Returns the standard output or error, if the path leads to one of them.
///
/// Linux cannot open such a stream again if it is a socket, as under systemd, or another user's pipe, as in a container.
#[cfg(unix)]
fn standard_stream(path: &Path) -> io::Result<Option<File>> {
    use std::os::{fd::AsFd as _, unix::fs::MetadataExt as _};

    // The file is new, or else opening it reports the same error.
    let Ok(wanted) = path.metadata() else {
        return Ok(None);
    };
    for descriptor in [io::stdout().as_fd(), io::stderr().as_fd()] {
        let stream = File::from(descriptor.try_clone_to_owned()?);
        let found = stream.metadata()?;
        if found.dev() == wanted.dev() && found.ino() == wanted.ino() {
            return Ok(Some(stream));
        }
    }
    Ok(None)
}

/// Also warns of dropped lines. A request must not do so, because the gateway's own log may go to the same full pipe.
fn write_lines(mut file: File, lines: Receiver<Line>, dropped: &IntCounter) {
    let mut is_failing = false;
    // The warning comes again each time the number has doubled, so that it cannot flood the log.
    let mut warn_at = 1;
    for (line, _room) in lines {
        let written = file.write_all(line.as_bytes());
        if let Err(error) = &written {
            dropped.inc();
            if !is_failing {
                error!(%error, "cannot write the access log, so it lacks requests");
            }
        }
        is_failing = written.is_err();
        let total = dropped.get();
        if total >= warn_at {
            warn!(total, "the access log has dropped lines");
            warn_at = total * 2;
        }
    }
}
