//! The `mosaik` command: streams, discovery and the operation of groups from a shell.
//!
//! - `mosaik pub` publishes lines of standard input (`input`, `encoding`) and tracks their delivery
//!   (`delivery`).
//! - `mosaik sub` prints a topic, decoded with its producers' schemas.
//! - `mosaik beacon` runs a bootstrap peer.
//! - `mosaik peers` lists the peers of a network.
//! - `mosaik dht` prints the DHT records of a network.
//! - `mosaik groups` lists the groups; `mosaik group` manages one group, and reads its log (`recording`).
//! - `mosaik status`, `top` and `explain` show the statuses of the nodes, and `ui` and `graph` draw them.
//! - `mosaik get`, `put`, `remove`, `call` and `follow` use stores, services and groups by their schemas (`data`).
//! - `mosaik drain` retires a node (`steer`); `backup`, `restore` and `verify` handle backups.
//! - `mosaik outbox` lists and mends outboxes, `mosaik topic` durable topics, and `mosaik keyed` the keys of keyed groups.
//! - `mosaik delete` erases a group that no program runs any more.
//! - `mosaik schema` prints and compares schemas.
//! - `mosaik completions` prints a shell completion script.
//!
//! Results go to standard output, everything else to standard error. Exit codes: 0 for success, 1
//! for a runtime failure, 2 for invalid arguments, 130 for an interruption.

mod admission;
mod args;
mod backlogs;
mod backup;
mod beacon;
mod charter;
mod compact;
mod completions;
#[cfg(feature = "sim")]
mod console;
mod data;
mod delete;
mod delivery;
#[cfg(feature = "dht")]
mod dht;
mod each_member;
mod encoding;
mod export;
mod groups;
mod import;
mod input;
mod keyed;
mod keys;
mod methods;
mod names;
mod networks;
mod node;
mod operator;
mod outbox;
mod output;
mod pause;
mod peers;
mod publish;
mod reach;
mod recording;
mod recover;
mod replace;
mod roster;
mod run;
mod schema;
mod secrets;
mod signal;
#[cfg(feature = "sim")]
mod simulated;
mod state_file;
mod status;
mod steer;
mod stored;
mod subscribe;
#[cfg(all(test, unix))]
mod suggestion_tests;
mod timers;
mod topic;
mod typed;
mod ui;
mod units;
mod variables;
mod verify;
mod wait;
mod waiting;
mod watcher;

pub use run::main;
#[cfg(feature = "sim")]
pub use simulated::simulate;
// These items serve only the tests of mosaik, and may change in any release.
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use {
    console::Console,
    simulated::{keep_inventory, simulate_with},
};
