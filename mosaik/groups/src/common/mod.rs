//! The public types that all parts of a group use: its options, status, events and errors.

pub mod assignment;
pub mod error;
pub mod event;
pub mod explanation;
pub mod guard;
pub mod hooks;
pub mod keys;
pub mod options;
pub(crate) mod orders;
pub(crate) mod outside_calls;
pub mod pending;
pub mod principal;
pub mod problem;
pub mod right;
pub mod status;
pub mod task_failures;
pub(crate) mod task_state;
pub mod version;
pub(crate) mod wishes;
