//! The messages and decisions of services, without I/O.

pub(super) mod episode;
pub(super) mod express;
pub(super) mod frame;
pub(super) mod gate;
pub(super) mod load;
pub mod message;
pub(super) mod metadata;
pub(super) mod repeat;
pub(super) mod transit;
