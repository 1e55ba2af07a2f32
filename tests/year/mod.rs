//! A year in the life of one application, from a single node in memory to five durable nodes.
//!
//! An operator deploys the `releases` of a `shop`, one node at a time and under `load`, and rolls some of them back. Once the
//! nodes are durable, each release and each rollback is followed by three drills: a replaced disk, a restart of all nodes,
//! and a backup that is restored elsewhere.
//!
//! - Each node and each restored backup has every acknowledged write, once, and with its acknowledged result.
//! - The status is green after each deployment and each drill. While a first key is added, it may call the groups open.
//! - A long job runs once during a deployment. A postponed job keeps waiting through all drills.
//! - At the end of the year, a new client and a new observer read every sale.
//! - A call fails only if a node is killed, or if all nodes stop.
//!
//! The simulation `year::campaign` and the program `year` of the trials include this folder, and each supplies the [`Machines`].
//! To cover another kind of edit, add a row in `releases.rs`.

mod books;
mod load;
mod releases;
mod scenario;
mod shop;
mod site;

pub(crate) use scenario::live;
pub(crate) use shop::{Launch, serve};
pub(crate) use site::Machines;
