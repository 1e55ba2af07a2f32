//! Makes the copies of large states on a few lasting threads.
//!
//! glibc gives each thread an arena, and reuses freed memory only within that arena. If any thread may copy a state, each
//! arena grows by one copy. On these threads, a copy takes the memory of the previous copy.
//!
//! Gain in `--bin size`, group of 300 MB, row "snapshot, peak memory": 1,287 MB with these threads, 2,771 MB without.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Mutex, mpsc},
    thread,
    time::Duration,
};

use tokio::runtime::Handle;

use super::lend::STACK;

/// A state whose copy takes this long is costly, and counts as large.
pub const COSTLY_COPY: Duration = Duration::from_millis(10);
/// A state with an encoding of this size is large: 8 MiB.
pub const LARGE_ENCODING: u64 = 8 << 20;
/// The most threads of a process. A further copy runs on its caller's thread.
const MAX_THREADS: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// A caller locks a thread for the time of its copy. A thread starts with its first copy.
static THREADS: [Mutex<Option<mpsc::Sender<Job>>>; MAX_THREADS] =
    [const { Mutex::new(None) }; MAX_THREADS];

/// Runs `copy`, and waits for it. If the state `is_large`, the first idle copy thread does the work.
///
/// # Panics
/// Propagates a panic of `copy`.
pub fn copying<T: Send + 'static>(is_large: bool, copy: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(any(test, feature = "sim"))]
    let is_large = is_large && super::Machine::current().is_none();
    if !is_large {
        return copy();
    }
    let Some(mut idle) = THREADS.iter().find_map(|thread| thread.try_lock().ok()) else {
        return copy();
    };
    if idle.is_none() {
        *idle = start();
    }
    let Some(jobs) = idle.as_ref() else {
        drop(idle);
        return copy();
    };
    let (done, result) = mpsc::channel();
    let runtime = Handle::try_current().ok();
    let span = tracing::Span::current();
    let job: Job = Box::new(move || {
        let _entered = runtime.as_ref().map(Handle::enter);
        let copied = span.in_scope(|| catch_unwind(AssertUnwindSafe(copy)));
        // The caller waits for this result.
        drop(done.send(copied));
    });
    jobs.send(job).unwrap_or_else(|mpsc::SendError(job)| job());
    let copied = result.recv().expect("each job sends its result");
    // A panic would poison the lock of the thread.
    drop(idle);
    copied.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Returns `None` if the system refuses the thread.
fn start() -> Option<mpsc::Sender<Job>> {
    let (jobs, incoming) = mpsc::channel::<Job>();
    let thread = thread::Builder::new().name("mosaik-copy".into());
    let work = move || incoming.into_iter().for_each(|job| job());
    match thread.stack_size(STACK).spawn(work) {
        Ok(_) => Some(jobs),
        Err(error) => {
            tracing::debug!(%error, "cannot start a thread, so a state is copied on its caller's thread");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_on_copy_thread() -> bool {
        thread::current().name() == Some("mosaik-copy")
    }

    /// Occupies this number of threads, and then makes a further copy.
    fn nested(depth: usize) -> Vec<thread::ThreadId> {
        copying(true, move || {
            let mut threads = depth.checked_sub(1).map_or_else(Vec::new, nested);
            threads.push(thread::current().id());
            threads
        })
    }

    #[test]
    fn large_copies_use_few_threads_and_pass_panics_on() {
        assert!(!copying(false, is_on_copy_thread));
        let panic = catch_unwind(|| copying(true, || panic!("no copy"))).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"no copy"));
        assert!(copying(true, is_on_copy_thread));
        let mut threads = nested(2 * MAX_THREADS);
        threads.dedup();
        assert!(threads.len() <= MAX_THREADS + 1, "{threads:?}");
    }
}
