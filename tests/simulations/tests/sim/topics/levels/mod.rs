//! The format level of a topic: when it rises, and what becomes of nodes that run version 0.1.4.

mod campaign;
mod old_nodes;
mod raising;
pub(super) mod site;
