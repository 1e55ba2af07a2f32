//! The credentials of clients, members and operators.

mod drains;
mod edits;
mod feeds;
mod members;
mod rollout;
mod site;
mod table;
