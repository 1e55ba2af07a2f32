//! Transient I/O errors, such as a lack of file descriptors, memory or threads.
//!
//! Such an error says nothing about a file, so no caller may take it for damage. A shortage hits the whole process.
//! Its record is therefore shared by all nodes of the process, which report it in their health.

use std::{
    io::{self, ErrorKind},
    sync::{Arc, LazyLock, Mutex},
    time::Duration,
};

use super::{Backoff, Instant, lock};

/// The delay before another attempt, with ±50 % jitter.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// A shortage is over after this time without a failure. Waiting work fails more often than that.
const OVER_AFTER: Duration = Duration::from_secs(5);
/// The process has too many open files. The standard library has no `ErrorKind` for this code and the next.
pub(super) const EMFILE: i32 = if cfg!(windows) { 4 } else { 24 };
/// The system has too many open files. On Windows, the process has too many sockets.
const ENFILE: i32 = if cfg!(windows) { 10024 } else { 23 };

/// The cause of a transient error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    #[error("the process lacks file descriptors")]
    Descriptors,
    #[error("the system lacks memory")]
    Memory,
    #[error("the process cannot start a thread")]
    Threads,
    #[error("the system is too busy for I/O")]
    Busy,
}

impl Shortage {
    fn of(error: &io::Error) -> Option<Self> {
        use ErrorKind::{Interrupted, OutOfMemory, ResourceBusy, TimedOut, WouldBlock};
        match (error.raw_os_error(), error.kind()) {
            (Some(EMFILE | ENFILE), _) => Some(Self::Descriptors),
            (_, OutOfMemory) => Some(Self::Memory),
            (_, Interrupted | WouldBlock | ResourceBusy | TimedOut) => Some(Self::Busy),
            _ => None,
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::Descriptors => "raise `ulimit -n`, or close files and connections",
            Self::Memory => "free some memory, or raise its limit",
            Self::Threads => "raise `ulimit -u`, or the limits on tasks and memory",
            Self::Busy => "if this lasts, check the file system",
        }
    }

    pub(super) fn record(self) {
        let shortages = Shortages::of_process();
        if shortages.current().is_none() {
            tracing::warn!("{self}; {}", self.remedy());
        }
        *lock(&shortages.0) = Some((self, super::now()));
    }
}

/// The latest shortage of a process or a simulated machine, and the time of its last failure.
#[derive(Clone, Debug, Default)]
pub struct Shortages(Arc<Mutex<Option<(Shortage, Instant)>>>);

impl Shortages {
    pub fn of_process() -> Self {
        static REAL: LazyLock<Shortages> = LazyLock::new(Shortages::default);
        #[cfg(any(test, feature = "sim"))]
        if let Some(machine) = super::Machine::current() {
            return machine.shortages().clone();
        }
        REAL.clone()
    }

    pub fn current(&self) -> Option<Shortage> {
        let (shortage, failed_at) = (*lock(&self.0))?;
        (failed_at.elapsed() < OVER_AFTER).then_some(shortage)
    }
}

/// Whether a later attempt may succeed without any repair.
pub fn is_transient(error: &io::Error) -> bool {
    Shortage::of(error).is_some()
}

/// Records a transient error of the operating system, and adds the remedy to its text. Other errors pass unchanged.
pub fn noted(error: io::Error) -> io::Error {
    let Some(shortage) = Shortage::of(&error) else {
        return error;
    };
    shortage.record();
    // Many errors keep only the kind and the text of their cause, so the kind must show that the cause is transient.
    let kind = match shortage {
        Shortage::Descriptors => ErrorKind::ResourceBusy,
        _ => error.kind(),
    };
    io::Error::new(kind, format!("{error}; {}", shortage.remedy()))
}

/// Repeats `attempt` for as long as it fails with a transient error.
///
/// A failed sync loses its writes. So an attempt that syncs must also write or verify the whole file.
pub async fn retry<T, F>(mut attempt: impl FnMut() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut backoff = BACKOFF;
    loop {
        match attempt().await {
            Err(error) if is_transient(&error) => tracing::debug!(%error, "retrying I/O"),
            result => return result,
        }
        super::sleep(backoff.delay()).await;
    }
}

/// Like [`retry`], for blocking work. The pauses occupy no thread.
pub async fn retry_blocking<T: Send + 'static>(
    work: impl Fn() -> io::Result<T> + Send + Sync + 'static,
) -> io::Result<T> {
    let work = Arc::new(work);
    retry(move || {
        let work = work.clone();
        super::blocking(move || work())
    })
    .await
}
