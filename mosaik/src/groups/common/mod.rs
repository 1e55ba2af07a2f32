//! The public types that all parts of a group use: its options, status, events and errors.

pub(crate) mod assignment;
pub(crate) mod error;
pub(crate) mod event;
pub(crate) mod explanation;
pub(crate) mod guard;
pub(crate) mod hooks;
pub(crate) mod keys;
pub(crate) mod options;
pub(crate) mod orders;
pub(crate) mod outside_calls;
pub(crate) mod pending;
pub(crate) mod principal;
pub(crate) mod problem;
pub(crate) mod right;
pub(crate) mod status;
pub(crate) mod task_failures;
pub(crate) mod task_state;
pub(crate) mod wishes;
