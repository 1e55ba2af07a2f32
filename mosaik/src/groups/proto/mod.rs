//! The decision logic of groups, free of tasks, clocks and sockets.

pub(crate) mod absence;
pub(crate) mod blob;
pub(crate) mod clock;
pub(crate) mod compaction;
pub(crate) mod cursor;
pub(crate) mod declaration;
pub(crate) mod fencing;
pub(crate) mod founding;
pub(crate) mod group_time;
pub(crate) mod health;
pub(crate) mod journal;
pub(crate) mod level;
pub(crate) mod links;
pub(crate) mod log_id;
pub(crate) mod log_size_index;
pub(crate) mod membership;
pub(crate) mod quiesce;
pub(crate) mod rollback;
pub(crate) mod seal;
pub(crate) mod session;
pub(crate) mod stretch;
pub(crate) mod timer_loop;
pub(crate) mod timers;
pub(crate) mod timing;
pub(crate) mod upgrade;
pub(crate) mod versions;
