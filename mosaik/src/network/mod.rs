//! A network node, which combines transport, discovery, streams and groups.
//!
//! This is the only module that knows all subsystems.

#[cfg(feature = "tdx")]
mod attestation;
mod bootstrap;
mod builder;
mod datadir;
#[cfg(feature = "groups")]
mod delete;
#[cfg(feature = "dynamic")]
mod description;
#[cfg(feature = "groups")]
mod drain;
mod env;
mod handle;
#[cfg(feature = "groups")]
mod joining;
mod keyfile;
#[cfg(feature = "groups")]
mod lead;
mod local_network;
mod run;
#[cfg(all(feature = "groups", feature = "services"))]
mod schemas;
mod sockets;
mod topic;
pub(crate) mod values;
pub(crate) mod variables;

pub use bootstrap::Bootstrap;
#[cfg(feature = "cli")]
pub(crate) use bootstrap::Start;
pub use builder::{BuildError, Builder};
pub use handle::{Local, Network};
#[cfg(feature = "groups")]
pub use joining::{Joining, Nodes};
#[cfg(all(feature = "groups", feature = "services"))]
pub(crate) use schemas::SavedLimits;
#[cfg(all(feature = "groups", feature = "services"))]
pub use schemas::{ProgramSchemas, SchemaDiff};
pub use topic::Topic;
