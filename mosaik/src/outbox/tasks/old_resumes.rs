//! Notices that the command of mosaik 0.1.3 has resumed a link of an imported sender at message 1.
//!
//! That command leaves an [unnamed start](Position::UNNAMED_START), which fits no imported sender, because it may be meant for an
//! earlier state. If the receiver moves there while both ends keep their imports, the operator has meant the present state.

use std::{collections::BTreeMap, sync::Mutex};

use crate::{
    outbox::state::{gaps::was_moved_to_unnamed_start, inbox::Progress, position::Position},
    rt::lock,
};

/// The last report of each link that an operator might resume, by the name of its outbox or lane.
#[derive(Default)]
pub(super) struct Reports(Mutex<BTreeMap<String, Report>>);

pub(super) struct Report {
    /// The sender's last import.
    pub(super) import: u64,
    /// Changes when the catalog shows another history of the receiver.
    pub(super) receiver_version: Option<u64>,
    pub(super) progress: Progress,
}

impl Reports {
    /// Returns the receiver's earlier position, if an operator has moved the receiver to an unnamed start since the last report.
    pub(super) fn moved_from(&self, link: &str, now: &Report) -> Option<Position> {
        let reports = lock(&self.0);
        let before = reports.get(link)?;
        let is_moved = before.import == now.import
            && before.receiver_version == now.receiver_version
            && was_moved_to_unnamed_start(&before.progress, &now.progress);
        is_moved.then_some(before.progress.position)
    }

    pub(super) fn keep(&self, link: &str, report: Report) {
        lock(&self.0).insert(link.into(), report);
    }

    pub(super) fn forget(&self, link: &str) {
        lock(&self.0).remove(link);
    }
}
