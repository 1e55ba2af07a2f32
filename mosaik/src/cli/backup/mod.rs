//! `mosaik backup`, `restore` and `verify`.
//!
//! A backup is a directory with one export for each group, and a `manifest`. The manifest is written last
//! (`directory`), so a backup without it is partial. `create`, `restore` and `verify` are the commands.
//! `search` finds the groups, and `access` finds the members and the key of each group.

mod access;
mod args;
mod command;
mod create;
mod directory;
mod manifest;
mod restore;
mod search;
mod verify;

pub(super) use command::Command;
