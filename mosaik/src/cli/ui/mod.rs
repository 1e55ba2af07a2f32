//! `mosaik ui` and `mosaik graph`: pictures of a network, drawn from one survey each second.
//!
//! - `tracker` remembers the last statuses of each node, and turns their counters into rates.
//! - `flow` folds the nodes into programs, and connects the programs with topics, services and groups.
//! - `notation` prints a flow as DOT or Mermaid, and `layout` places a flow on the page.
//! - `timeline` notes the differences between surveys.
//! - `view` puts these parts into one JSON document. `server` serves that document and the files in `page`.

mod command;
mod flow;
mod layout;
mod notation;
mod server;
mod timeline;
mod tracker;
mod view;

pub(super) use command::Command;
