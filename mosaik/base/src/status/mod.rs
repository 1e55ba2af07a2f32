//! The data that a node reports about itself. Each subsystem fills its own part, and `insight` publishes the types.
//!
//! A status travels as JSON. A new field needs a default, because nodes of other versions do not send it.
//!
//! Later versions add fields. Most structs say so with a hidden field `non_exhaustive`, because the attribute of that
//! name would also keep the other crates of mosaik from making them.

mod calls;
mod code;
mod health;
mod keyed;
mod latency;
mod layers;
mod node;
mod outbox;
mod outcome;
pub mod peer_text;
mod stall;
pub mod suggestion;
pub mod text;
mod topic;

pub use calls::{Counts, Tally, Timing, Verdict};
pub use code::Code;
pub use health::{Alert, Health, Kind, Problem, Severity, Subject};
pub use keyed::{KeyedNames, line_name};
pub use latency::Latency;
pub use latency::Stopwatch;
pub use layers::LayerStatus;
pub use node::{
    Calls, Channel, Client, CommandPanic, Consumer, Disk, Group, KeyCounts, Link, Missing,
    NamedPeer, Obstacle, Producer, Recent, Role, Route, Server, Share, Status, Voter,
};
pub use outbox::{OutboxFlow, OutboxStatus};
pub use outcome::{Outcome, WriteError};
pub use stall::{STALL_AFTER, Stall};
pub use suggestion::suggest;
pub use topic::{Attendance, QueueAbsence};
pub use topic::{TopicFiles, TopicReader, TopicStatus};

/// The longest name of a zone, in bytes.
pub const MAX_ZONE: usize = 256;
