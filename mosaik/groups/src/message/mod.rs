//! The messages between the nodes of a group. Raft has its own, and so have operators.
//!
//! The encodings are fixed: a variant may be added at the end, and only sent to a peer that knows it.

pub mod client;
pub mod peer;
pub(crate) mod request;
pub mod result;
pub(crate) mod traces;
