//! A world: hosts, the network between them, and virtual time.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    ops::Range,
    panic::resume_unwind,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::{LocalBoxFuture, join_all};
use mosaik_base::{
    compact::VecMap,
    rt::{
        self, Instant, lock,
        machine::{Machine, Panic},
    },
};
use mosaik_net::transport::memory::Fabric;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{runtime::Runtime, sync::mpsc};

use super::{Conditions, Host, Processor};

/// The default virtual time after which a run counts as hung: one hour.
pub const DEFAULT_LIMIT: Duration = Duration::from_secs(3600);
/// The maximum number of queued panics. The first panic fails the run.
const MAX_PANICS: usize = 16;
/// The virtual time after which the last comparison stops waiting for a host that is paused or cut off.
const MAX_COMPARISON: Duration = Duration::from_secs(30);
/// The virtual time in which the members judge the digests of the last comparison.
const JUDGING: Duration = Duration::from_secs(1);

/// A simulated world.
///
/// The virtual clock jumps ahead whenever all tasks are idle. All randomness comes from one seed,
/// so the same seed gives the same run. Everything runs on the thread that calls
/// [`run`](Self::run).
///
/// Clones share the world. The world ends when the value returned by [`new`](Self::new) is dropped.
pub struct World {
    inner: Arc<Inner>,
    /// Whether this handle came from `new` rather than `clone`.
    is_first: bool,
}

struct Inner {
    seed: u64,
    fabric: Fabric,
    /// The machine of the scenario, which belongs to no host.
    outside: Machine,
    began: Instant,
    limit: Mutex<Duration>,
    compares_replicas: AtomicBool,
    hosts: Mutex<VecMap<String, Host>>,
    random: Mutex<StdRng>,
    panics: Mutex<mpsc::Receiver<Panic>>,
    panic_sender: mpsc::Sender<Panic>,
    /// `None` once the world has ended.
    runtime: Mutex<Option<Arc<Runtime>>>,
}

impl World {
    /// Creates an empty world with [`Conditions::lan`] on all links.
    ///
    /// # Panics
    /// Panics if the operating system lacks the resources for a runtime, or if called inside a
    /// runtime.
    pub fn new(seed: u64) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime needs nothing but memory");
        let entered = runtime.enter();
        let mut random = StdRng::seed_from_u64(seed);
        let fabric = Fabric::new(random.random());
        fabric.set_conditions(Conditions::lan());
        let (panic_sender, panics) = mpsc::channel(MAX_PANICS);
        let nowhere = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let began = rt::now();
        let outside = Machine::new(
            "outside",
            nowhere,
            random.random(),
            began,
            panic_sender.clone(),
        );
        drop(entered);
        let inner = Inner {
            seed,
            fabric,
            outside,
            began,
            limit: Mutex::new(DEFAULT_LIMIT),
            compares_replicas: AtomicBool::new(false),
            hosts: Mutex::default(),
            random: Mutex::new(random),
            panics: Mutex::new(panics),
            panic_sender,
            runtime: Mutex::new(Some(Arc::new(runtime))),
        };
        Self {
            inner: Arc::new(inner),
            is_first: true,
        }
    }

    /// Runs the world until `scenario` completes. The scenario observes and controls the world and
    /// belongs to no host. If `run` is called again, the hosts' tasks continue.
    ///
    /// # Panics
    /// When anything that runs in the world panics, when the scenario takes longer than the
    /// [limit](Self::set_limit) in virtual time, or when the world has ended. After
    /// [`require_equal_replicas`](Self::require_equal_replicas), also when replicas have differed.
    pub fn run<F: Future>(&self, scenario: F) -> F::Output {
        let scenario = Box::pin(scenario);
        let mut output = None;
        self.run_boxed(Box::pin(async { output = Some(scenario.await) }));
        output.expect("a scenario that has ended has an output")
    }

    fn run_boxed(&self, scenario: LocalBoxFuture<'_, ()>) {
        self.drive(scenario);
        if self.inner.compares_replicas.load(Ordering::Relaxed) {
            self.drive(Box::pin(self.assert_equal_replicas()));
        }
    }

    fn drive(&self, scenario: LocalBoxFuture<'_, ()>) {
        let runtime = self.inner.runtime().expect("the world has ended");
        let _ambient = self.inner.enter();
        let limit = *lock(&self.inner.limit);
        let mut panics = lock(&self.inner.panics);
        runtime.block_on(async {
            let output = tokio::select! {
                biased;
                Some(panic) = panics.recv() => resume_unwind(panic),
                output = rt::timeout(limit, scenario) => output,
            };
            if let Ok(panic) = panics.try_recv() {
                resume_unwind(panic);
            }
            assert!(
                output.is_ok(),
                "the scenario had not ended after {limit:?} of virtual time"
            );
        });
    }

    /// Compares the members of all groups at the end of each [`run`](Self::run), and fails the run if any
    /// members have differed in their states, results or events.
    ///
    /// The last comparison takes about a second of virtual time. It covers the nodes that still run when the
    /// scenario ends, so return their handles from the scenario, or [start](Host::start) them as programs.
    pub fn require_equal_replicas(&self) {
        self.inner.compares_replicas.store(true, Ordering::Relaxed);
    }

    async fn assert_equal_replicas(&self) {
        let hosts = self.hosts();
        let compared = join_all(hosts.iter().map(Host::compare_replicas));
        if rt::timeout(MAX_COMPARISON, compared).await.is_err() {
            tracing::debug!("not all hosts have compared their replicas");
        }
        rt::sleep(JUDGING).await;
        for host in &hosts {
            if let Some(difference) = host.difference() {
                panic!("replicas differ, as {} reports: {difference}", host.name());
            }
        }
    }

    /// The seed from which all randomness in this world derives.
    pub fn seed(&self) -> u64 {
        self.inner.seed
    }

    /// How long one [`run`](Self::run) may take, in virtual time. Default: [`DEFAULT_LIMIT`].
    pub fn set_limit(&self, limit: Duration) {
        *lock(&self.inner.limit) = limit;
    }

    /// The virtual time that has passed since the world began.
    pub fn elapsed(&self) -> Duration {
        let runtime = self.inner.runtime();
        let _entered = runtime.as_deref().map(Runtime::enter);
        rt::now().duration_since(self.inner.began)
    }

    /// Sleeps in virtual time. Use this to pace a scenario; to wait for a condition, await the
    /// condition itself.
    pub async fn sleep(&self, duration: Duration) {
        rt::sleep(duration).await;
    }

    /// Returns a seeded random number in `range`.
    ///
    /// # Panics
    /// When the range is empty.
    pub fn random(&self, range: Range<u64>) -> u64 {
        lock(&self.inner.random).random_range(range)
    }

    /// Returns a seeded random duration from zero to `longest`, in whole milliseconds.
    pub fn random_duration(&self, longest: Duration) -> Duration {
        let millis = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(self.random(0..millis.saturating_add(1)))
    }

    /// Returns a digest of the content, time, sender and receiver of all traffic so far. Two runs
    /// with the same seed have the same digest.
    pub fn digest(&self) -> String {
        let trace = self.inner.fabric.trace();
        data_encoding::HEXLOWER.encode(&trace[..16])
    }

    /// Returns the host with this name, creating it if needed.
    ///
    /// # Panics
    /// When the world has ended.
    pub fn host(&self, name: &str) -> Host {
        let mut hosts = lock(&self.inner.hosts);
        if let Some(host) = hosts.get(name) {
            return host.clone();
        }
        let number = u32::try_from(hosts.len() + 1).unwrap_or(u32::MAX);
        let first = Ipv4Addr::new(192, 0, 2, 0).to_bits();
        let ip = IpAddr::V4(Ipv4Addr::from_bits(first.wrapping_add(number)));
        // A host's random numbers must not depend on the number of hosts.
        let seed = blake3::derive_key("mosaik/sim/host/1", name.as_bytes());
        let seed = u64::from_le_bytes(seed[..8].try_into().unwrap_or_default()) ^ self.inner.seed;
        let runtime = self.inner.runtime().expect("the world has ended");
        let _entered = runtime.enter();
        let machine = Machine::new(
            name,
            ip,
            seed,
            self.inner.began,
            self.inner.panic_sender.clone(),
        );
        let host = Host::new(machine, self.inner.fabric.clone(), seed);
        hosts.insert(name.into(), host.clone());
        host
    }

    /// Returns `count` hosts named `n1`, `n2` and so on, creating them if needed.
    pub fn make_hosts(&self, count: usize) -> Vec<Host> {
        (1..=count).map(|n| self.host(&format!("n{n}"))).collect()
    }

    /// Returns all hosts, sorted by name.
    pub fn hosts(&self) -> Vec<Host> {
        lock(&self.inner.hosts).values().cloned().collect()
    }

    /// Sets the default conditions of all links.
    pub fn set_conditions(&self, conditions: Conditions) {
        self.inner.fabric.set_conditions(conditions);
    }

    /// Overrides the conditions of one direction of a link. `None` restores the default.
    pub fn set_link(&self, from: &Host, to: &Host, conditions: Option<Conditions>) {
        self.inner.fabric.set_route(from.ip(), to.ip(), conditions);
    }

    /// Lets `hosts` compete for one processor from now on, like containers on a crowded machine.
    ///
    /// Other hosts have unlimited processor time. Give each host at most one processor.
    ///
    /// ```
    /// use mosaik::sim::{Processor, World};
    ///
    /// let world = World::new(1);
    /// let hosts = world.make_hosts(60);
    /// world.share_processor(&hosts, Processor::with_cores(0.5));
    /// ```
    ///
    /// # Panics
    /// If the number of cores is not a positive, finite number.
    pub fn share_processor(&self, hosts: &[Host], processor: Processor) {
        assert!(
            processor.cores > 0.0 && processor.cores.is_finite(),
            "the number of cores must be positive and finite"
        );
        self.spawn_outside(processor.schedule(self.inner.fabric.clone(), hosts));
    }

    /// Drops all traffic between two hosts, in both directions.
    pub fn cut(&self, a: &Host, b: &Host) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Drops all traffic from `from` to `to`. The opposite direction is not affected.
    pub fn cut_one_way(&self, from: &Host, to: &Host) {
        self.set_cut(from, to, true);
    }

    /// Restores the link between two hosts, in both directions.
    pub fn heal(&self, a: &Host, b: &Host) {
        self.set_cut(a, b, false);
        self.set_cut(b, a, false);
    }

    /// Runs `future` on no host. A panic fails the run.
    pub(super) fn spawn_outside(&self, future: impl Future<Output = ()> + Send + 'static) {
        drop(self.inner.outside.boot().spawn(future));
    }

    pub(super) fn set_cut(&self, from: &Host, to: &Host, cut: bool) {
        self.inner.fabric.set_cut(from.ip(), to.ip(), cut);
    }

    /// Cuts every link between a host in `one` and a host in `other`.
    pub fn partition(&self, one: &[Host], other: &[Host]) {
        for a in one {
            for b in other {
                self.cut(a, b);
            }
        }
    }

    /// Undoes all cuts.
    pub fn heal_all(&self) {
        let hosts = self.hosts();
        for a in &hosts {
            for b in &hosts {
                self.heal(a, b);
            }
        }
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World")
            .field("seed", &self.inner.seed)
            .finish_non_exhaustive()
    }
}

impl Clone for World {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            is_first: false,
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if self.is_first {
            self.inner.end();
        }
    }
}

impl Inner {
    fn runtime(&self) -> Option<Arc<Runtime>> {
        lock(&self.runtime).clone()
    }

    /// Tears down all hosts explicitly, because their programs may hold clones of the world.
    fn end(&self) {
        let Some(runtime) = lock(&self.runtime).take() else {
            return;
        };
        let _ambient = self.enter();
        let hosts: Vec<_> = lock(&self.hosts).values().cloned().collect();
        runtime.block_on(async {
            // Pause all hosts first, so that none runs during the teardown.
            for host in &hosts {
                host.pause();
            }
            for host in &hosts {
                host.end().await;
            }
        });
        lock(&self.hosts).clear();
    }

    /// Makes this world the thread's current world.
    fn enter(&self) -> Ambient {
        Ambient {
            fabric: Fabric::set_ambient(Some(self.fabric.clone())),
            outside: Machine::set_outside(Some(self.outside.clone())),
        }
    }
}

/// Restores the thread's previous world on drop.
struct Ambient {
    fabric: Option<Fabric>,
    outside: Option<Machine>,
}

impl Drop for Ambient {
    fn drop(&mut self) {
        Fabric::set_ambient(self.fabric.take());
        Machine::set_outside(self.outside.take());
    }
}
