//! The files in which a data directory records the wait for a restore, and its lift.

use std::{collections::BTreeSet, io, path::Path};

use data_encoding::HEXLOWER;
use mosaik_base::{id::GroupId, rt::fs};

/// The file that lists the ids of the waiting groups, one a line, or else holds `ALL`.
pub(super) const AWAITED: &str = "restore-awaited";
const ALL: &[u8] = b"all";
/// The file whose existence records the lift.
pub(super) const LIFTED: &str = "restore-lifted";

/// A node's memory of its earlier runs.
#[derive(Clone, Debug, Default)]
pub struct RestoreRecord {
    pub(super) is_lifted: bool,
    /// Whether the node has had the mode.
    pub(super) has_mode: bool,
    pub(super) waiting: BTreeSet<GroupId>,
}

impl RestoreRecord {
    pub fn read(dir: &Path) -> io::Result<Self> {
        let is_lifted = fs::exists(&dir.join(LIFTED))?;
        let path = dir.join(AWAITED);
        let text = match !is_lifted && fs::exists(&path)? {
            true => fs::read(&path)?,
            false => Vec::new(),
        };
        let has_mode = text.trim_ascii() == ALL;
        let parse = |line| {
            Some(GroupId::from_bytes(
                HEXLOWER.decode(line).ok()?.try_into().ok()?,
            ))
        };
        let lines = text
            .split(u8::is_ascii_whitespace)
            .filter(|line| !has_mode && !line.is_empty());
        let waiting = lines.map(parse).collect::<Option<_>>().ok_or_else(|| {
            let why = format!("`{AWAITED}` is damaged; remove it, and start with `await_restore`");
            io::Error::new(io::ErrorKind::InvalidData, why)
        })?;
        Ok(Self {
            is_lifted,
            has_mode,
            waiting,
        })
    }
}

pub(super) fn store_waiting(dir: &Path, groups: &BTreeSet<GroupId>) -> io::Result<()> {
    let lines: String = groups.iter().map(|group| format!("{group}\n")).collect();
    fs::store(dir, &dir.join(AWAITED), lines.as_bytes())
}

pub(super) fn store_mode(dir: &Path) -> io::Result<()> {
    fs::store(dir, &dir.join(AWAITED), ALL)
}

pub(super) fn store_lift(dir: &Path) -> io::Result<()> {
    fs::store(dir, &dir.join(LIFTED), b"This network awaits no restore.\n")
}
