//! Keeps a program from serving if it retires a collection that has items.
//!
//! The program cannot see those items, so it would give wrong answers, and write over them elsewhere.
//! Only a current replica can tell, so calls wait until the node is about to come online.

use mosaik_base::error_text::ErrorText;

use super::super::host::Host;

/// The check before a node first comes online.
#[derive(Default)]
pub(crate) struct RetirementCheck {
    /// Later items only fail the switch, because one write must not stop all new nodes.
    has_passed: bool,
}

impl RetirementCheck {
    /// Holds back this node's calls while the check is outstanding.
    pub(crate) fn update(&self, host: &Host) {
        let is_due = !self.has_passed && host.schemas().get().awaits_retirement();
        host.shared().set_awaits_check(is_due);
    }

    /// Judges a current replica. The error says why the node must stop.
    pub(crate) fn judge(&mut self, host: &Host) -> Result<(), ErrorText> {
        if !self.has_passed {
            check_empty(host)?;
            self.has_passed = true;
            self.update(host);
        }
        Ok(())
    }
}

/// Checks that the collections which the next switch retires are empty on this replica.
pub(super) fn check_empty(host: &Host) -> Result<(), ErrorText> {
    let now = host.schemas().get();
    match host.replica().filter(|_| now.awaits_retirement()) {
        Some(replica) => now
            .running
            .schema
            .check_retired(&replica.filled_slots()?, false),
        None => Ok(()),
    }
}
