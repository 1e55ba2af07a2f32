//! A node that hosts keys. Each key has a task, which carries out its [duties](super::proto::duty).

mod balancer;
mod cleaner;
mod mover;
mod reconciler;
mod records;
mod shared;
mod supervisor;

pub(super) use shared::Kind;
pub(super) use supervisor::start;
