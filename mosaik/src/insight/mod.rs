//! Monitoring: the status, health and metrics of a running network.
//!
//! Each node builds one [`Status`] on demand. Its probes, its labelled metrics, and the commands `status`, `top`, `ui`
//! and `graph` show that status.
//!
//! - [`Network::status`](crate::Network::status) and [`Network::health`](crate::Network::health) describe this node.
//! - [`Network::survey`](crate::Network::survey) fetches the statuses of all nodes. Any node of the network may ask.
//! - [`Readiness`] lets the program decide with the node whether the node is ready.
//! - With the feature `http`, `Builder::http` serves probes and metrics.
//!
//! ```no_run
//! # async fn run(network: mosaik::Network) {
//! for problem in network.health().problems {
//!     eprintln!("{problem}");
//! }
//! # }
//! ```

#[cfg(feature = "groups")]
mod deletion;
mod disk;
mod driver;
mod exchange;
mod facade;
mod facts;
mod families;
#[cfg(feature = "groups")]
mod groups;
#[cfg(feature = "http")]
pub(crate) mod http;
mod inventory;
mod node;
mod problems;
#[cfg(feature = "http")]
mod prometheus;
mod readiness;
pub(crate) mod samples;
mod setup;
mod stopping;
mod survey;
#[cfg(test)]
mod tests;
mod topics;

#[cfg(feature = "groups")]
pub use deletion::proto::{DeleteError, Deletion};
#[cfg(feature = "groups")]
pub(crate) use deletion::{deleter::Deleter, operator::DeletionPlan};
#[cfg(all(feature = "cli", feature = "sim"))]
pub(crate) use driver::keep_inventory;
pub(crate) use driver::start;
pub(crate) use exchange::{description_of, rejection_at, survey};
pub(crate) use facts::Sources;
#[cfg(feature = "groups")]
pub(crate) use groups::{facts::KeyHost, placement::KeyPlacement};
pub use mosaik_base::status::{
    Alert, Calls, Channel, Client, Code, CommandPanic, Consumer, Disk, Group, Health, KeyCounts,
    Kind, Latency, Link, Missing, NamedPeer, Obstacle, OutboxFlow, OutboxStatus, Problem, Producer,
    Recent, Role, Route, Server, Severity, Share, Status, Subject, TopicFiles, TopicReader,
    TopicStatus, Voter,
};
pub(crate) use node::{Insight, default_name};
pub use readiness::Readiness;
pub(crate) use setup::Doubt;
pub use survey::{Finding, Node, Offers, Silence, Survey};
#[cfg(feature = "cli")]
pub(crate) use {
    exchange::{explanation, inventory_of},
    inventory::Inventory,
};
