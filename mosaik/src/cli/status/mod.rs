//! `mosaik status`, `mosaik top` and `mosaik explain`: views of the statuses of all nodes.

mod command;
#[cfg(any(test, fuzzing))]
#[path = "../../../harnesses/status.rs"]
mod fuzz;
mod once;
mod tables;
#[cfg(test)]
mod tests;
mod top;

pub(super) use command::Command;
