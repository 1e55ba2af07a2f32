//! Outboxes, inboxes and keys against repetition, under faults and across deployments.

mod banks;
mod campaign;
mod deployments;
mod effects;
mod keys;
mod lanes;
mod last_calls;
mod limits;
mod links;
mod outages;
mod removals;
mod restores;
pub(crate) mod site;
