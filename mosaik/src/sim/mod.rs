//! Deterministic simulation: whole networks in one test, with faults and in virtual time.
//! **Requires the `sim` feature.**
//!
//! A [`World`] runs the production code. Only sockets, files, clocks and randomness are simulated.
//! Connections are in memory, so QUIC, TCP and relays do not run, nor does discovery by DHT or LAN.
//! A test is an ordinary `#[test]`, and a minute of an idle network takes a fraction of a second.
//! Every failure is reproducible, because a seed determines the whole run.
//!
//! # A first world
//!
//! ```
//! use mosaik::{sim::World, *};
//!
//! /// A price tick.
//! #[mosaik::stream]
//! struct Price { cents: u64 }
//!
//! let world = World::new(7);
//! world.run(async {
//!     let a = world.host("a");
//!     let b = world.host("b");
//!     // `builder` gives a node its host's key and address, and peers to start from.
//!     let one = a.run(a.builder("test", [&b]).build()).await.unwrap().unwrap();
//!     let other = b.run(b.builder("test", [&a]).build()).await.unwrap().unwrap();
//!
//!     let producer = Price::producer(&one);
//!     let mut prices = Price::consumer(&other);
//!     producer.when().online().await;
//!     producer.send(Price { cents: 1 }).await.unwrap();
//!     assert_eq!(prices.next().await.unwrap().cents, 1);
//!
//!     // Nothing passes for 30 minutes. It takes no time.
//!     world.cut(&a, &b);
//!     world.sleep(std::time::Duration::from_secs(3600 / 2)).await;
//!     world.heal(&a, &b);
//!     producer.when().online().await;
//!     producer.send(Price { cents: 2 }).await.unwrap();
//!     assert_eq!(prices.next().await.unwrap().cents, 2);
//! });
//! ```
//!
//! The future given to [`World::run`] is the *scenario*, which observes and controls the world. To
//! run code *on a host*, use [`Host::run`], [`Host::spawn`] or [`Host::start`]. Such code stops
//! while the host is paused and is dropped when the host crashes. [`Host::restart`] runs the
//! program given to `start` again. The scenario can use a program's handles until its host crashes.
//! After that, requests through these handles get no answer.
//!
//! [`Host::try_start`] runs an application's `main`, and an [`External`] stands in for its database.
//!
//! # What can go wrong
//!
//! | | |
//! |---|---|
//! | links | latency, jitter, loss, reordering, bandwidth ([`Conditions`]), for all or for one way; cuts in one direction or both; partitions |
//! | hosts | [crash](Host::crash) and restart, where synced data survives and unsynced data survives at random; [pause](Host::pause) |
//! | disks | [stalls](Disk::stall), errors of reads and of writes, full disks, slow syncs, a [power cut](Disk::cut_power_after) between any two changes, torn writes at a crash, loss of everything, an [older image](Disk::restore) in its place, [failed syncs](Disk::fail_syncs), [failed opens](Disk::fail_opens), [damaged files](Disk::damage) |
//! | clocks | wall clocks that are [wrong, and jump](Host::set_clock) |
//!
//! Connections behave like QUIC. Lost data is retransmitted and arrives later. Each stream stays in
//! order, but streams can overtake each other. A connection times out after four seconds of
//! silence, and a close notification can be lost. Two things are more regular than over UDP:
//!
//! - A simulated connection times out exactly four seconds after the link breaks. A real timeout
//!   starts at the last packet received, or at the first packet sent after that. So a real
//!   connection times out three to five seconds after the link breaks.
//! - An unresponsive peer is dialed five times per second. Over UDP the back-off grows to two
//!   seconds, so reconnecting can take that long after the link recovers.
//!
//! # Many seeds
//!
//! A [`Nemesis`] generates a [`Schedule`] of faults from a seed, and a [`Campaign`] runs a scenario
//! with many seeds. When a seed fails, the campaign removes faults as long as the run still fails.
//! The campaign then prints the remaining faults and the command that reproduces the run:
//!
//! ```
//! use mosaik::sim::{Campaign, Schedule, World};
//!
//! # let seeds = 2;
//! Campaign::new(3).seeds(0..seeds).run(|world: &World, schedule: &Schedule| {
//!     world.run(async {
//!         for host in world.hosts() {
//!             let everybody = world.hosts();
//!             host.start(move |host| {
//!                 let builder = host.builder("test", &everybody);
//!                 async move {
//!                     let network = builder.build().await.expect("a node");
//!                     std::future::pending::<()>().await;
//!                     drop(network);
//!                 }
//!             });
//!         }
//!         schedule.carry_out(world).await;
//!         // Here: wait until all is well again, and panic if it never is.
//!     });
//! });
//! ```
//!
//! To write a schedule by hand, use [`Schedule::with`].
//!
//! # Histories
//!
//! [`history`] records client requests and answers. Its checks verify linearizability: every
//! operation takes effect once, at one instant, as if on a single copy of the state. They also
//! detect stale reads, and acknowledged operations that were lost or duplicated.
//!
//! # What a seed decides
//!
//! The seed decides everything, provided that the scenario and the programs are deterministic.
//! [`World::digest`] distinguishes runs, and a campaign compares digests for every tenth seed. A
//! test must not:
//!
//! - read the clock of the operating system, or draw random numbers elsewhere than from
//!   [`World::random`];
//! - leave the thread, with `std::thread` or `spawn_blocking`;
//! - use `tokio::select!` without `biased`, or `tokio::sync::watch` with several receivers: both
//!   use unseeded randomness;
//! - iterate a `HashMap` with the default hasher where the order matters;
//! - use `tokio::spawn` for a task that must end with its host: such a task belongs to the
//!   scenario.
//!
//! Virtual time has a resolution of one millisecond, that of tokio's timers.

mod campaign;
mod disk_nemesis;
mod external;
pub mod history;
mod host;
mod nemesis;
mod processor;
mod schedule;
mod world;

pub use campaign::Campaign;
pub use disk_nemesis::DiskNemesis;
pub use external::{External, NoAnswer};
pub use host::{Crashed, Disk, DiskImage, Host};
pub use nemesis::Nemesis;
pub use processor::Processor;
pub use schedule::{Fault, Schedule, Step};
pub use world::{DEFAULT_LIMIT, World};

pub use mosaik_base::rt::disk::Damage;
pub use mosaik_net::transport::memory::Conditions;
