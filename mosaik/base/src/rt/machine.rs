//! A simulated machine, and the process that runs on it.
//!
//! Every task of a simulated network is polled inside its [`Process`]. The rest of `rt` finds the
//! machine's clock, random generator and disk through the current process. Pausing a machine stops
//! polling its tasks. Killing a process drops its tasks, and any work that their destructors start
//! has no effect.

use std::{
    any::Any,
    cell::RefCell,
    fmt,
    future::Future,
    net::IpAddr,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{runtime::Handle, sync::mpsc, task::JoinHandle};
use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::TaskTracker,
};

use super::{Instant, claims::Claims, disk::Disk, lock, replicas::Replicas, shortage::Shortages};
use crate::wire::PROTOCOL;

/// Wall clock of a machine without skew when its world begins: an arbitrary day, in milliseconds since 1970.
const FIRST_DAY: u64 = 1_750_000_000_000;
/// A process counts as stuck after this number of polls at one instant of virtual time.
const MAX_POLLS: u64 = 20_000_000;

thread_local! {
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
    /// The machine for code that runs in this thread's simulated world but outside any process.
    static OUTSIDE: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

/// The panic payload of a task.
pub type Panic = Box<dyn Any + Send>;

/// A simulated machine. Clones are the same machine.
#[derive(Clone)]
pub struct Machine {
    shared: Arc<MachineInner>,
}

struct MachineInner {
    name: String,
    ip: IpAddr,
    began: Instant,
    runtime: Handle,
    /// By how much the wall clock is ahead, in milliseconds.
    skew: AtomicI64,
    reboots: AtomicU64,
    random: Mutex<StdRng>,
    disk: Disk,
    replicas: Replicas,
    /// The protocol number of the nodes that start here.
    protocol: Mutex<u16>,
    shortages: Shortages,
    claims: Claims,
    panics: mpsc::Sender<Panic>,
    pause: Mutex<Pause>,
    progress: Mutex<PollCounter>,
}

#[derive(Default)]
struct Pause {
    paused: bool,
    waiting: Vec<Waker>,
}

struct PollCounter {
    at: Instant,
    polls: u64,
    /// The polls at all times.
    total: u64,
}

impl Machine {
    /// Creates a machine in a world that `began` at this instant. Panics of its tasks are sent to `panics`.
    pub fn new(
        name: &str,
        ip: IpAddr,
        seed: u64,
        began: Instant,
        panics: mpsc::Sender<Panic>,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let disk = Disk::new(random.random());
        let now = super::now();
        let shared = MachineInner {
            name: name.into(),
            ip,
            began,
            runtime: Handle::current(),
            skew: AtomicI64::new(0),
            reboots: AtomicU64::new(0),
            random: Mutex::new(random),
            disk,
            replicas: Replicas::default(),
            protocol: Mutex::new(PROTOCOL),
            shortages: Shortages::default(),
            claims: Claims::default(),
            panics,
            pause: Mutex::default(),
            progress: Mutex::new(PollCounter {
                at: now,
                polls: 0,
                total: 0,
            }),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Returns the machine whose clock, random generator and disk the caller must use, if
    /// simulated.
    pub fn current() -> Option<Self> {
        let process = Process::current().map(|process| process.machine);
        process.or_else(|| OUTSIDE.with_borrow(Clone::clone))
    }

    /// Sets the machine for code on this thread that runs outside any process. Returns the previous
    /// machine.
    pub fn set_outside(machine: Option<Self>) -> Option<Self> {
        OUTSIDE.replace(machine)
    }

    pub fn name(&self) -> &str {
        &self.shared.name
    }

    pub fn ip(&self) -> IpAddr {
        self.shared.ip
    }

    pub fn disk(&self) -> &Disk {
        &self.shared.disk
    }

    pub fn replicas(&self) -> &Replicas {
        &self.shared.replicas
    }

    pub(crate) fn protocol(&self) -> u16 {
        *lock(&self.shared.protocol)
    }

    pub fn set_protocol(&self, number: u16) {
        *lock(&self.shared.protocol) = number;
    }

    pub(super) fn claims(&self) -> &Claims {
        &self.shared.claims
    }

    pub(super) fn shortages(&self) -> &Shortages {
        &self.shared.shortages
    }

    /// Gives the machine's kernel another boot id.
    pub fn reboot(&self) {
        self.shared.reboots.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn reboots(&self) -> u64 {
        self.shared.reboots.load(Ordering::Relaxed)
    }

    /// Sets how far the wall clock is ahead of the world's clock, in milliseconds.
    pub fn set_skew(&self, millis: i64) {
        self.shared.skew.store(millis, Ordering::Relaxed);
    }

    /// The skewed wall clock, in milliseconds since 1970.
    pub(super) fn unix_millis(&self) -> u64 {
        let elapsed = super::now().duration_since(self.shared.began).as_millis();
        let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
        let skew = self.shared.skew.load(Ordering::Relaxed);
        FIRST_DAY
            .saturating_add(elapsed)
            .saturating_add_signed(skew)
    }

    pub(super) fn random(&self) -> MutexGuard<'_, StdRng> {
        lock(&self.shared.random)
    }

    /// Stops or resumes polling the machine's tasks.
    pub fn set_paused(&self, paused: bool) {
        let waiting = {
            let mut pause = lock(&self.shared.pause);
            pause.paused = paused;
            if paused {
                return;
            }
            std::mem::take(&mut pause.waiting)
        };
        for waker in waiting {
            waker.wake();
        }
    }

    /// Starts a new process.
    pub fn boot(&self) -> Process {
        Process {
            machine: self.clone(),
            killed: CancellationToken::new(),
            tasks: TaskTracker::new(),
            has_real_files: false,
        }
    }

    /// If the machine is paused, registers `waker` to be woken on resume and returns true.
    fn is_paused(&self, waker: &Waker) -> bool {
        let mut pause = lock(&self.shared.pause);
        if pause.paused {
            pause.waiting.retain(|known| !known.will_wake(waker));
            pause.waiting.push(waker.clone());
        }
        pause.paused
    }

    /// How often the tasks of this machine have been polled.
    pub fn total_polls(&self) -> u64 {
        lock(&self.shared.progress).total
    }

    /// Counts a poll.
    ///
    /// # Panics
    /// Panics on a livelock, in which tasks keep waking each other without time passing.
    fn count_poll(&self) {
        let now = super::now();
        let mut progress = lock(&self.shared.progress);
        if progress.at < now {
            progress.at = now;
            progress.polls = 0;
        }
        progress.polls += 1;
        progress.total += 1;
        assert!(
            progress.polls < MAX_POLLS,
            "the tasks of {} were polled {MAX_POLLS} times at one moment of virtual time",
            self.shared.name
        );
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine")
            .field("name", &self.shared.name)
            .finish_non_exhaustive()
    }
}

/// One run of a program on a machine, from its start to its end or a crash.
#[derive(Clone, Debug)]
pub struct Process {
    machine: Machine,
    killed: CancellationToken,
    tasks: TaskTracker,
    /// Whether the process uses the real file system in place of the machine's disk.
    pub has_real_files: bool,
}

impl Process {
    /// The process that the caller is part of, if it is simulated.
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Spawns a task that is dropped when the process is killed.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.machine.shared.runtime.spawn(self.scope(future))
    }

    /// Makes `future` a part of the process, wherever it is polled.
    pub fn scope<F: Future<Output = ()>>(&self, future: F) -> impl Future<Output = ()> + use<F> {
        let scoped = Scoped {
            process: self.clone(),
            killed: Box::pin(self.killed.clone().cancelled_owned()),
            future: Some(Box::pin(future)),
        };
        self.tasks.track_future(scoped)
    }

    /// Drops all tasks of the process immediately.
    pub async fn kill(&self) {
        self.killed.cancel();
        // Paused tasks must also see the cancellation.
        let waiting = std::mem::take(&mut lock(&self.machine.shared.pause).waiting);
        for waker in waiting {
            waker.wake();
        }
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn enter(&self) -> Entered {
        Entered(CURRENT.replace(Some(self.clone())))
    }
}

/// Restores the previous current process on drop.
struct Entered(Option<Process>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.replace(self.0.take());
    }
}

/// A future that runs inside a process, and ends with it.
struct Scoped<F> {
    process: Process,
    killed: Pin<Box<WaitForCancellationFutureOwned>>,
    future: Option<Pin<Box<F>>>,
}

impl<F: Future<Output = ()>> Future for Scoped<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.killed.as_mut().poll(cx).is_ready() {
            self.end();
            return Poll::Ready(());
        }
        if self.process.machine.is_paused(cx.waker()) {
            return Poll::Pending;
        }
        let entered = self.process.enter();
        let this = &mut *self;
        let Some(future) = &mut this.future else {
            return Poll::Ready(());
        };
        let machine = &this.process.machine;
        let polled = catch_unwind(AssertUnwindSafe(|| {
            machine.count_poll();
            future.as_mut().poll(cx)
        }));
        drop(entered);
        match polled {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(())) => {
                self.end();
                Poll::Ready(())
            }
            Err(panic) => {
                self.end();
                let panics = self.process.machine.shared.panics.clone();
                match panics.try_send(panic) {
                    Ok(()) => Poll::Ready(()),
                    // The channel is full of earlier panics, or closed.
                    Err(error) => resume_unwind(error.into_inner()),
                }
            }
        }
    }
}

impl<F> Scoped<F> {
    /// Drops the future inside its process, because destructors may use the current machine.
    fn end(&mut self) {
        let _entered = self.process.enter();
        self.future = None;
    }
}

impl<F> Drop for Scoped<F> {
    fn drop(&mut self) {
        self.end();
    }
}
