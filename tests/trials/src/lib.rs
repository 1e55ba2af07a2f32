//! Helpers shared by the trials.

pub mod namespaces;
pub mod processes;
