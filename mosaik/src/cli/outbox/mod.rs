//! `mosaik outbox`: lists the outboxes of a network (`list`), and shows and mends one of them (`mend`).

mod command;
mod list;
mod mend;

pub(super) use command::{Command, EXAMPLES};
