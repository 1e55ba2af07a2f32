//! Deletes a group, store, durable topic or keyed group that no program runs any more.
//!
//! The [`operator`] asks each node for its holding, and [`proto`] judges the answers. Each node's [`deleter`] then erases
//! the logs that it has reported, and no others. No member runs, so no log orders these steps, and each is safe to repeat.

pub(super) mod deleter;
#[cfg(any(test, fuzzing))]
#[path = "../../../harnesses/deletion.rs"]
mod fuzz;
pub(super) mod operator;
pub(super) mod proto;
