//! Notices that the command of mosaik 0.1.3 has resumed a link of an imported sender at message 1.
//!
//! That command leaves an [unnamed start](Position::UNNAMED_START), which fits no imported sender, because it may be meant for an
//! earlier state. If the receiver moves there while both ends keep their imports, the operator has meant the present state.

use std::{collections::BTreeMap, sync::Mutex};

use crate::{groups::layer::CharterId, outbox::state::position::Position, rt::lock};

/// The last report of each link that waits or has yet to deliver, by the name of its outbox or lane.
#[derive(Default)]
pub(super) struct Reports(Mutex<BTreeMap<String, Report>>);

#[derive(Clone, Copy)]
pub(super) struct Report {
    /// The sender's last import.
    pub(super) import: u64,
    /// The receiver's charter and its last import.
    pub(super) history: (CharterId, u64),
    pub(super) position: Position,
}

impl Reports {
    /// Returns the receiver's earlier position, if an operator has moved the receiver to an unnamed start since the last report.
    pub(super) fn moved_from(&self, link: &str, now: &Report) -> Option<Position> {
        let before = *lock(&self.0).get(link)?;
        let is_moved = now.position == Position::UNNAMED_START && before.position != now.position;
        let has_same_ends = before.import == now.import && before.history == now.history;
        (is_moved && has_same_ends).then_some(before.position)
    }

    pub(super) fn keep(&self, link: &str, report: Report) {
        lock(&self.0).insert(link.into(), report);
    }

    pub(super) fn forget(&self, link: &str) {
        lock(&self.0).remove(link);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_between_the_same_ends_is_a_resume() {
        let report = |import, charter, receiver_import, position| Report {
            import,
            history: (CharterId::from_bytes([charter; 16]), receiver_import),
            position,
        };
        let misfit = Position {
            number: 3,
            stamp: 7,
        };
        let unnamed = Position::UNNAMED_START;
        let reports = Reports::default();
        assert_eq!(reports.moved_from("a", &report(1, 1, 0, unnamed)), None);
        for (before, now, expected) in [
            (misfit, report(1, 1, 0, unnamed), Some(misfit)),
            (misfit, report(1, 1, 0, misfit), None),
            (unnamed, report(1, 1, 0, unnamed), None),
            (misfit, report(2, 1, 0, unnamed), None),
            (misfit, report(1, 2, 0, unnamed), None),
            (misfit, report(1, 1, 5, unnamed), None),
        ] {
            reports.keep("a", report(1, 1, 0, before));
            assert_eq!(reports.moved_from("a", &now), expected);
        }
    }
}
