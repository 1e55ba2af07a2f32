//! The crate's only access to clocks, timers, task spawning, blocking work and randomness.
//!
//! All other modules get time, randomness and files from here. A simulation can therefore replace
//! them, and a dropped network can find all its tasks. Clippy's `disallowed-methods` enforces this
//! rule.
#![expect(
    clippy::disallowed_methods,
    reason = "this module is what the others call instead"
)]

mod aside;
mod awake;
mod backoff;
mod bundle;
pub mod claims;
mod copy_threads;
mod deadline;
#[cfg(any(test, feature = "sim"))]
pub mod disk;
mod executable;
pub mod fs;
mod join;
mod kernel;
pub mod lend;
#[cfg(any(test, feature = "sim"))]
pub mod machine;
mod own_thread;
mod pace;
mod panics;
mod patience;
mod pool;
#[cfg(any(test, feature = "sim"))]
pub mod replicas;
pub mod shortage;
pub mod show;
mod signals;
mod stream;
mod tasks;
#[cfg(any(test, feature = "test-support"))]
mod testing;
mod wake_gate;
pub mod watch;

use std::{
    future::Future,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rand::{Rng as _, RngExt as _, TryRng, rngs::SysRng};

pub use aside::{poll_aside, worker_threads};
pub use awake::timeout_awake;
pub use backoff::Backoff;
pub use bundle::Bundle;
pub use copy_threads::{COSTLY_COPY, LARGE_ENCODING, copying};
pub use deadline::{inherited_deadline, with_deadline};
pub use executable::executable_digest;
pub use join::join_all;
pub use kernel::{host_name, kernel_boot_id, load_kernel_boot_id};
pub use lend::lend;
#[cfg(any(test, feature = "sim"))]
use machine::Machine;
pub use own_thread::on_own_thread;
pub use pace::Pace;
pub use panics::{caught, panic_text};
pub use patience::{PATIENCE, Patience};
pub use pool::block_in_place;
pub use shortage::{is_transient, retry, retry_blocking};
pub use signals::Signals;
pub use stream::{STREAM_ENDED, StreamEnded};
pub use stream::{next_method, wrapped_stream};
pub use tasks::Tasks;
#[cfg(any(test, feature = "test-support"))]
pub use testing::{PrintOnPanic, at_every_change, simulated};
pub use tokio::time::{Instant, error::Elapsed};
pub use wake_gate::WakeGate;

/// Locks `mutex`, ignoring poisoning. Use only for state that is consistent at every point.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The monotonic clock.
#[inline]
pub fn now() -> Instant {
    Instant::now()
}

/// The wall clock in milliseconds since 1970, zero before that.
pub fn unix_millis() -> u64 {
    #[cfg(any(test, feature = "sim"))]
    if let Some(machine) = Machine::current() {
        return machine.unix_millis();
    }
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
}

/// The protocol number of this node. A simulated host can have another number than the build.
#[cfg(any(test, feature = "sim"))]
pub fn protocol() -> u16 {
    Machine::current().map_or(crate::wire::PROTOCOL, |machine| machine.protocol())
}

pub async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

pub async fn sleep_until(deadline: Instant) {
    tokio::time::sleep_until(deadline).await;
}

pub async fn timeout<F: Future>(limit: Duration, future: F) -> Result<F::Output, Elapsed> {
    tokio::time::timeout(limit, future).await
}

/// An `async fn` would have room for `future` twice.
pub fn timeout_at<F: Future>(deadline: Instant, future: F) -> tokio::time::Timeout<F> {
    tokio::time::timeout_at(deadline, future)
}

pub fn random_u64() -> u64 {
    u64::from_le_bytes(random_bytes())
}

pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    Random.fill_bytes(&mut bytes);
    bytes
}

/// The generator of all random numbers.
///
/// A simulated machine draws from its seed, everything else from the operating system. Keys,
/// incarnations and nonces must be unique. An in-process generator would repeat them, because a
/// fork or a restored machine image copies its state.
///
/// # Panics
/// Panics if the operating system cannot provide random numbers.
#[derive(Clone, Copy, Debug)]
pub struct Random;

impl TryRng for Random {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(u32::from_le_bytes(random_bytes()))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(random_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        #[cfg(any(test, feature = "sim"))]
        if let Some(machine) = Machine::current() {
            machine.random().fill_bytes(bytes);
            return Ok(());
        }
        SysRng
            .try_fill_bytes(bytes)
            .expect("the operating system has random numbers");
        Ok(())
    }
}

/// Returns a random duration between 0.5 and 1.5 times `around`.
pub fn jitter(around: Duration) -> Duration {
    around.mul_f64(Random.random_range(0.5..1.5))
}

/// Spawns a task that belongs to no network or simulated machine. Does nothing without a runtime.
#[cfg(any(test, feature = "sim"))]
pub fn spawn_detached(future: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        drop(runtime.spawn(future));
    }
}

/// Runs `work` on a dedicated thread. Unlike [`blocking`], this does not delay program exit. Use it
/// for calls that can block for a long time, such as DNS lookups.
///
/// # Errors
/// Fails if the thread cannot be spawned or `work` panics.
pub async fn run_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("mosaik aside".into());
    // If the caller was cancelled, the result is discarded.
    thread.spawn(move || drop(done.send(work())))?;
    result.await.map_err(std::io::Error::other)
}

/// Drops `value` on the blocking thread pool, for values that take long to free. A simulation, and a
/// thread without a runtime, drop the value at once.
pub fn drop_aside(value: Box<dyn Send>) {
    #[cfg(any(test, feature = "sim"))]
    if Machine::current().is_some() {
        return;
    }
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        // Nothing waits for the drop, so it needs no second attempt.
        pool::try_spawn(&runtime, move || drop(value));
    }
}

/// Runs a long computation on the blocking thread pool. In a simulation it takes no time.
///
/// # Panics
/// Propagates a panic of `work`.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(any(test, feature = "sim"))]
    if Machine::current().is_some() {
        return work();
    }
    blocking(work).await
}

/// Runs `work` on the blocking thread pool, or in place if the caller runs [on its own thread](on_own_thread).
///
/// # Panics
/// Propagates a panic of `work`.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(any(test, feature = "sim"))]
    if let Some(machine) = Machine::current() {
        // A thread would run outside virtual time. Run inline and sleep for the I/O time instead.
        let disk = machine.disk();
        disk.wait_while_stalled().await;
        let done = work();
        sleep(disk.take_cost()).await;
        return done;
    }
    if own_thread::is_current() {
        return work();
    }
    let output = pool::run(Box::new(move || Box::new(work()))).await;
    *output.downcast().expect("`work` returns this type")
}

/// Whether the caller runs in a simulated world.
pub fn is_simulated() -> bool {
    cfg_select! {
        any(test, feature = "sim") => Machine::current().is_some(),
        _ => false,
    }
}
