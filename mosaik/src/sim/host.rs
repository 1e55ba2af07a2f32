//! A host: a machine with a network interface, a disk and a clock, and the program that runs on it.

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use mosaik_base::{
    id::{NetworkId, PeerAddr, PeerId, SecretKey},
    rt::{
        self,
        disk::Damage,
        lock,
        machine::{Machine, Process},
    },
    wire::PROTOCOL,
};
use mosaik_net::transport::memory::Fabric;
use tokio::sync::oneshot;

use crate::network::{Builder, Network};

/// The port that [`Host::builder`] binds.
const PORT: u16 = 4000;

/// A host in a [`World`](super::World). Clones are the same host.
///
/// All tasks on a host form one process, which lasts from the first task until the host
/// [crashes](Self::crash). The next task or [`restart`](Self::restart) then starts a new process.
#[derive(Clone)]
pub struct Host {
    inner: Arc<Inner>,
}

struct Inner {
    machine: Machine,
    fabric: Fabric,
    key: SecretKey,
    process: Mutex<Option<Process>>,
    program: Mutex<Option<Program>>,
    /// Whether the scenario has paused the host.
    is_paused: AtomicBool,
}

/// The program that runs at each start.
type Program = Arc<dyn Fn(Host) -> BoxFuture<'static, ()> + Send + Sync>;

/// The host crashed before the task was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the host crashed meanwhile; start it again")]
pub struct Crashed;

impl Host {
    pub(super) fn new(machine: Machine, fabric: Fabric, seed: u64) -> Self {
        let key = blake3::derive_key("mosaik/sim/key/1", &seed.to_le_bytes());
        let inner = Inner {
            machine,
            fabric,
            key: SecretKey::from_bytes(key),
            process: Mutex::default(),
            program: Mutex::default(),
            is_paused: AtomicBool::new(false),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The name that the host was created with.
    pub fn name(&self) -> &str {
        self.inner.machine.name()
    }

    /// The host's simulated IP address.
    pub fn ip(&self) -> IpAddr {
        self.inner.machine.ip()
    }

    /// The secret key for this host's node, derived from the seed and the host name.
    pub fn key(&self) -> SecretKey {
        self.inner.key.clone()
    }

    /// The peer id that belongs to the host's key.
    pub fn peer(&self) -> PeerId {
        self.inner.key.peer()
    }

    /// The address of a node built with [`builder`](Self::builder).
    pub fn addr(&self) -> PeerAddr {
        PeerAddr::new(self.peer()).with_ip(self.socket())
    }

    /// Returns a builder for a node with the host's [key](Self::key) and [address](Self::addr),
    /// which bootstraps from `peers`.
    ///
    /// As with [`Builder::bootstrap`], the node founds no group until another of these hosts has admitted it. The
    /// exception is a world in which no other host has run a node yet. No group can exist elsewhere then, so a test can
    /// start its first host alone. To make that host wait as a real node does, give its peers to `bootstrap` instead.
    pub fn builder<'a>(
        &self,
        network: impl Into<NetworkId>,
        peers: impl IntoIterator<Item = &'a Self>,
    ) -> Builder {
        let peers = peers.into_iter().filter(|peer| peer.ip() != self.ip());
        let mut builder = Network::builder(network)
            .secret_key(self.key())
            .bind(self.socket())
            .bootstrap(peers.map(Self::addr));
        builder.lists_simulated_hosts = true;
        builder
    }

    /// Runs `future` on the host and returns its output.
    ///
    /// # Errors
    /// Fails if the host crashes before `future` completes.
    pub async fn run<F>(&self, future: F) -> Result<F::Output, Crashed>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let (sender, receiver) = oneshot::channel();
        self.spawn(async move {
            // If the caller was cancelled, the output is discarded.
            drop(sender.send(future.await));
        });
        receiver.await.map_err(|_| Crashed)
    }

    /// Runs `future` on the host until it is done or the host crashes.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(future));
    }

    fn spawn_boxed(&self, future: BoxFuture<'static, ()>) {
        drop(self.process().spawn(future));
    }

    /// Returns the host's process, and starts one if the host is down.
    pub(crate) fn process(&self) -> Process {
        let mut process = lock(&self.inner.process);
        let boot = || self.inner.machine.boot();
        process.get_or_insert_with(boot).clone()
    }

    /// Runs `program` now and after each [`restart`](Self::restart).
    pub fn start<F>(&self, program: impl Fn(Self) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let program: Program = Arc::new(move |host| Box::pin(program(host)));
        *lock(&self.inner.program) = Some(program.clone());
        self.spawn_boxed(program(self.clone()));
    }

    /// Like [`start`](Self::start), for a program that returns a `Result`, as `main` does. An error fails the run,
    /// with the name of the host.
    pub fn try_start<F, E>(&self, program: impl Fn(Self) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        self.start(move |host| {
            let running = program(host.clone());
            async move {
                if let Err(error) = running.await {
                    panic!("the program of {} failed: {error:#}", host.name());
                }
            }
        });
    }

    /// Whether a task was started since the last crash.
    pub fn is_up(&self) -> bool {
        lock(&self.inner.process).is_some()
    }

    /// Simulates a power loss. Tasks are dropped, peers are not notified, and unsynced writes
    /// survive at random. Does nothing if the host is down.
    ///
    /// The last write may be torn. The data of a failed fsync is lost even if a later fsync has
    /// succeeded.
    pub async fn crash(&self) {
        let process = lock(&self.inner.process).take();
        if let Some(process) = process {
            self.inner.fabric.crash(self.ip());
            self.inner.machine.disk().crash();
            self.inner.machine.reboot();
            process.kill().await;
            self.resume();
        }
    }

    /// Kills the process, like `kill -9`. The machine keeps its power, so unsynced writes are kept.
    /// Does nothing if the host is down.
    pub async fn kill(&self) {
        let process = lock(&self.inner.process).take();
        if let Some(process) = process {
            self.inner.fabric.crash(self.ip());
            self.inner.machine.disk().close_files();
            process.kill().await;
            self.resume();
        }
    }

    /// Kills the host's process and removes its program.
    pub(super) async fn end(&self) {
        *lock(&self.inner.program) = None;
        let process = lock(&self.inner.process).take();
        if let Some(process) = process {
            self.inner.fabric.crash(self.ip());
            process.kill().await;
        }
    }

    /// Crashes the host if it is up, then starts its program again, if it has one.
    pub async fn restart(&self) {
        self.crash().await;
        let program = lock(&self.inner.program).clone();
        if let Some(program) = program {
            self.spawn_boxed(program(self.clone()));
        }
    }

    /// Freezes the host, like a virtual machine migration or a long operating system pause. Time
    /// continues to pass.
    pub fn pause(&self) {
        self.inner.is_paused.store(true, Ordering::Relaxed);
        self.inner.machine.set_paused(true);
        self.inner.fabric.set_paused(self.ip(), true);
    }

    /// Resumes a paused host.
    pub fn resume(&self) {
        self.inner.is_paused.store(false, Ordering::Relaxed);
        self.inner.fabric.set_paused(self.ip(), false);
        self.inner.machine.set_paused(false);
    }

    /// Returns how many connections this host has dialed or accepted since the world began.
    pub fn handshakes(&self) -> u64 {
        self.inner.fabric.work(self.ip()).handshakes
    }

    /// Returns how many packets this host has sent or received since the world began, without keep-alives.
    #[doc(hidden)]
    pub fn __packets(&self) -> u64 {
        self.inner.fabric.work(self.ip()).packets
    }

    /// Returns how often a task of this host has woken since the world began.
    #[doc(hidden)]
    pub fn __wake_ups(&self) -> u64 {
        self.inner.machine.total_polls()
    }

    /// Whether the host is up and not paused.
    pub(super) fn is_runnable(&self) -> bool {
        self.is_up() && !self.inner.is_paused.load(Ordering::Relaxed)
    }

    pub(super) fn machine(&self) -> &Machine {
        &self.inner.machine
    }

    /// Sets the wall clock `ahead` milliseconds ahead of the world's clock, or behind if negative.
    /// Monotonic clocks are not affected.
    pub fn set_clock(&self, ahead: i64) {
        self.inner.machine.set_skew(ahead);
    }

    /// Sets the protocol number of the nodes that start on this host from now on. `None` stands for the number of
    /// this build. For the tests of mosaik only.
    #[doc(hidden)]
    pub fn __set_protocol(&self, number: Option<u16>) {
        let number = number.unwrap_or(PROTOCOL);
        self.inner.machine.set_protocol(number);
    }

    /// Returns a handle for injecting disk faults.
    pub fn disk(&self) -> Disk {
        Disk { host: self.clone() }
    }

    /// Compares the host's replicas with their peers. Does nothing if the host is down.
    pub(super) async fn compare_replicas(&self) {
        if self.is_up() {
            let comparisons = join_all(self.inner.machine.replicas().comparisons());
            // A host that crashes has nothing left to compare.
            drop(self.run(comparisons).await);
        }
    }

    /// The first difference that a replica on this host has reported.
    pub(super) fn difference(&self) -> Option<String> {
        self.inner.machine.replicas().difference()
    }

    fn socket(&self) -> SocketAddr {
        SocketAddr::new(self.ip(), PORT)
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("name", &self.name())
            .field("ip", &self.ip())
            .field("up", &self.is_up())
            .finish_non_exhaustive()
    }
}

/// Injects faults into the disk of a [`Host`].
///
/// The disk holds the data directories of the host's nodes. Unsynced writes may survive a crash
/// completely, partly or not at all. Writes whose sync failed never survive.
#[derive(Clone, Debug)]
pub struct Disk {
    host: Host,
}

/// A snapshot of the synced contents of a [`Disk`].
#[derive(Clone, Debug)]
pub struct DiskImage(rt::disk::Image);

impl Disk {
    /// Makes every write and sync fail with `error`. `None` clears the fault.
    pub fn fail_writes(&self, error: Option<io::ErrorKind>) {
        self.disk().set_faults(|faults| faults.write_error = error);
    }

    /// Makes every sync of a file fail with `error`, while writes succeed. `None` clears the fault.
    ///
    /// As on Linux, the writes of a failed sync stay readable, but never reach the disk.
    pub fn fail_syncs(&self, error: Option<io::ErrorKind>) {
        self.disk().set_faults(|faults| faults.sync_error = error);
    }

    /// Returns the paths of all files.
    pub fn files(&self) -> Vec<PathBuf> {
        self.disk().files()
    }

    /// Returns the content of the file at `path`, as a program on the host would read it.
    pub fn read(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        self.disk().content(path.as_ref())
    }

    /// Damages the file at `path`. Returns whether the file exists.
    pub fn damage(&self, path: impl AsRef<Path>, damage: Damage) -> bool {
        self.disk().damage(path.as_ref(), damage)
    }

    /// Rolls the file at `path` back to `image`. Returns whether the disk and the image have the file.
    pub fn restore_file(&self, image: &DiskImage, path: impl AsRef<Path>) -> bool {
        self.disk().restore_file(&image.0, path.as_ref())
    }

    /// Makes every read fail with `error`. `None` clears the fault.
    pub fn fail_reads(&self, error: Option<io::ErrorKind>) {
        self.disk().set_faults(|faults| faults.read_error = error);
    }

    /// Makes every attempt to open or create a file, or to list a directory, fail as in a process without free file
    /// descriptors (`EMFILE`). Open files keep working. `false` clears the fault.
    pub fn fail_opens(&self, fails: bool) {
        self.disk()
            .set_faults(|faults| faults.opens_left = fails.then_some(0));
    }

    /// Allows `opens` more opens of files and directories, then [fails](Self::fail_opens) all further opens.
    pub fn fail_opens_after(&self, opens: u64) {
        self.disk()
            .set_faults(|faults| faults.opens_left = Some(opens));
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.disk().set_faults(|faults| faults.capacity = bytes);
    }

    /// Blocks all I/O for `duration`.
    pub fn stall(&self, duration: Duration) {
        let until = rt::now() + duration;
        let stall = |faults: &mut rt::disk::Faults| faults.stalled_until = Some(until);
        self.disk().set_faults(stall);
    }

    /// Sets the duration of each sync. Default: 1 ms.
    pub fn set_sync_latency(&self, latency: Duration) {
        self.disk()
            .set_faults(|faults| faults.sync_latency = latency);
    }

    /// Cuts the power after `changes` more changes (writes, syncs, file creations and renames). All
    /// I/O then fails until you [crash](Host::crash) the host.
    pub fn cut_power_after(&self, changes: u64) {
        self.disk()
            .set_faults(|faults| faults.cut_after = Some(changes));
    }

    /// Allows `changes` more changes, then fails all writes until the disk is
    /// [repaired](Self::repair).
    pub fn fail_writes_after(&self, changes: u64, error: io::ErrorKind) {
        let fault = Some((changes, error));
        self.disk().set_faults(|faults| faults.fail_after = fault);
    }

    /// Clears all faults.
    pub fn repair(&self) {
        self.disk()
            .set_faults(|faults| *faults = Default::default());
    }

    /// Takes a snapshot of the synced contents, which can be [restored](Self::restore) on any disk.
    pub fn image(&self) -> DiskImage {
        DiskImage(self.disk().image())
    }

    /// Replaces all contents with `image`, like restoring a backup. Open file handles become
    /// invalid.
    pub fn restore(&self, image: &DiskImage) {
        self.disk().restore(&image.0);
    }

    /// Erases all contents.
    pub fn wipe(&self) {
        self.disk().wipe();
    }

    fn disk(&self) -> &rt::disk::Disk {
        self.host.inner.machine.disk()
    }
}
