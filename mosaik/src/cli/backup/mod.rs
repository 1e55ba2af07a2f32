//! `mosaik backup`, `restore` and `verify`.
//!
//! A backup is a directory with one export for each group, and a `manifest`. The manifest is written last
//! (`directory`), so a backup without it is partial. `create`, `restore` and `verify` are the commands.
//! `search` finds the groups, and `access` finds the members and the key of each group. `saver` exports one group.
//! `together` saves the groups that outboxes link, in the `sets` that belong together. `links` records their positions, and
//! `release` ends their holds after a restore.
//! `segments` moves the files of durable topics, and `keyed` holds and founds the keys of keyed groups.

mod access;
mod args;
mod command;
mod create;
mod directory;
mod keyed;
mod links;
mod manifest;
mod release;
mod restore;
mod saver;
mod search;
mod segments;
mod sets;
mod together;
mod verify;

pub(super) use command::Command;
