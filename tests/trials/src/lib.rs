//! Helpers shared by the trials.

pub mod namespaces;
