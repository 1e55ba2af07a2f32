//! Withholds a replica that is in doubt, and keeps its log.

use super::{Inner, Recorder};
use crate::{groups::proto::comparison::FailedSwitch, rt::lock};

/// The reasons to withhold a replica or to keep its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gates {
    /// A switch that has failed here, until it is known to have failed everywhere.
    pub(crate) failed_switch: Option<FailedSwitch>,
    /// Whether the replica is out of service until it is repaired.
    pub(crate) is_out: bool,
    /// Whether the replica stops to take the state of a peer.
    pub(crate) is_replaced: bool,
    /// Whether a panic has torn the state, and the undo cannot read its snapshot.
    pub(crate) is_torn: bool,
    /// Whether the log is needed to restore results that a replay has changed.
    pub(crate) keeps_log: bool,
    /// Whether the replica has passed a panic without a verdict, or is overruled.
    doubts_panic: bool,
    /// The first entry without a verdict, while the replica runs ahead.
    pub(super) delays_from: Option<u64>,
    /// Whether the log has a panic that a rollback to a version before 0.1.4 may turn into a success.
    has_unaware_panic: bool,
    /// Whether the replay has yet to be compared with the stored digests and the logged completions.
    pub(crate) is_unjudged: bool,
    /// Whether that comparison has failed.
    pub(crate) is_contradicted: bool,
    /// Whether the results or the state differ from those of a peer.
    pub(crate) differs: bool,
    /// The applied index that was not published because the replica is withheld or runs ahead.
    unpublished: Option<u64>,
}

impl Gates {
    /// Whether the replica must answer nothing.
    pub(crate) fn withholds(&self) -> bool {
        self.is_out || self.is_torn || self.failed_switch.is_some() || self.doubts_panic
    }

    /// Whether a snapshot may replace the log.
    pub(crate) fn allows_snapshot(&self) -> bool {
        !self.withholds() && !self.keeps_log && self.delays_from.is_none()
    }

    /// Whether leader tasks and outboxes may act on the state.
    pub(crate) fn is_trusted(&self) -> bool {
        !self.withholds() && !self.is_unjudged && !self.is_contradicted
    }

    /// Whether a snapshot may be taken that the length of the log does not call for.
    pub(crate) fn allows_extra_snapshot(&self) -> bool {
        self.allows_snapshot() && self.is_trusted() && !self.differs && !self.has_unaware_panic
    }
}

impl Recorder {
    pub(crate) fn gates(&self) -> Gates {
        *self.gates.borrow()
    }

    /// Waits until the gates meet a condition.
    pub(crate) async fn until(&self, condition: fn(&Gates) -> bool) {
        // `self` owns the sender, so the channel stays open.
        drop(self.gates.subscribe().wait_for(condition).await);
    }

    /// Changes the gates. If that ends the withholding, returns the applied index to publish.
    pub(crate) fn change_gates(&self, change: impl FnOnce(&mut Gates)) -> Option<u64> {
        let mut unpublished = None;
        self.gates.send_if_modified(|gates| {
            let before = *gates;
            change(gates);
            if !gates.withholds() {
                unpublished = match gates.delays_from {
                    Some(first) => gates.unpublished.min(first.checked_sub(1)),
                    None => gates.unpublished.take(),
                };
            }
            before != *gates
        });
        unpublished
    }

    /// Like `change_gates`, and sets the gates for panics from the current records.
    pub(super) fn reopen_gates(&self, change: impl FnOnce(&mut Gates)) -> Option<u64> {
        self.change_gates(|gates| {
            change(gates);
            gates.doubts_panic = false;
            gates.delays_from = None;
            lock(&self.inner).close(gates);
        })
    }

    /// Closes the gates at once, because the review learns of the cause only later.
    pub(super) fn close_gates(&self) {
        self.change_gates(|gates| lock(&self.inner).close(gates));
    }

    /// Returns the gates. If they hold results back, keeps the applied index for later.
    pub(super) fn note_applied(&self, applied: Option<u64>) -> Gates {
        let mut current = Gates::default();
        self.gates.send_if_modified(|gates| {
            let is_closed = gates.withholds() || gates.delays_from.is_some();
            gates.unpublished = applied.filter(|_| is_closed);
            current = *gates;
            false
        });
        current
    }

    /// Sets [`Gates::is_torn`]. The applier publishes its index after the entry.
    pub(crate) fn set_torn(&self, is_torn: bool) {
        self.change_gates(|gates| gates.is_torn = is_torn);
        self.wake();
    }

    /// Withholds the replica, unless the entry is only applied again after a panic.
    pub(crate) fn switch_failed(&self, failed: FailedSwitch) {
        if self.position().index < Some(failed.index) {
            lock(&self.inner).has_failed_switch = true;
            self.change_gates(|gates| gates.failed_switch = gates.failed_switch.or(Some(failed)));
        }
    }

    /// Records that the log holds a command in the schema with this number, which the replica lacks.
    pub(crate) fn schema_is_used(&self, number: u32) {
        self.change_gates(|gates| {
            if let Some(failed) = &mut gates.failed_switch {
                failed.is_used |= number > failed.schema;
            }
        });
        self.news.notify_one();
    }
}

impl Inner {
    fn close(&self, gates: &mut Gates) {
        gates.doubts_panic |= self.panics.withholds();
        gates.delays_from = gates.delays_from.or(self.panics.delays_from());
        gates.has_unaware_panic = self.panics.has_unaware_panic();
        gates.is_unjudged |= self.stray_completion.is_some();
        gates.keeps_log |= self.stray_completion.is_some();
    }
}
