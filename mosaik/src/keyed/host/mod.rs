//! A node that hosts keys. Each key has a task, which carries out its [duties](super::proto::duty).

mod balancer;
mod cleaner;
mod keeper;
mod records;
mod shared;
mod steward;
mod supervisor;

pub(super) use shared::Kind;
pub(super) use supervisor::start;
