//! Groups under faults: their founding, leaders, disks, deployments and recovery.

mod charters;
mod clocks;
pub(crate) mod deployment;
pub(crate) mod differences;
mod distance;
mod elections;
mod export;
mod faults;
mod follow;
mod forgotten;
mod healing;
mod health;
mod import;
pub(crate) mod lost_entries;
mod one_group;
mod one_way_partition;
mod online;
mod placement;
mod quiesce;
mod quiesce_absent;
mod recover;
mod restore;
pub(crate) mod rollback;
mod slow;
mod three_voters;
mod timers;
