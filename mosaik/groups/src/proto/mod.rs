//! The decision logic of groups, free of tasks, clocks and sockets.

pub(crate) mod absence;
pub(crate) mod blob;
pub(crate) mod clock;
pub(crate) mod compaction;
pub mod cursor;
pub(crate) mod declaration;
pub mod fencing;
pub mod founding;
pub mod group_time;
pub(crate) mod health;
pub mod journal;
pub mod level;
pub(crate) mod links;
pub mod log_id;
pub(crate) mod log_size_index;
pub mod membership;
pub(crate) mod quiesce;
pub(crate) mod rollback;
pub mod seal;
pub mod session;
pub(crate) mod stretch;
pub(crate) mod timer_loop;
pub mod timers;
pub(crate) mod timing;
pub mod upgrade;
pub(crate) mod versions;
