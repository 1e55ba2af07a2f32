//! The set of commands that this member may propose, as last updated by its driver.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use mosaik_base::{
    id::PeerId,
    rt::{self, lock},
    wire,
};

use super::permit::Permit;
use crate::{
    machine::{CheckError, Item, Machine},
    message::result::{Declined, SubmitError},
    proto::{seal::Mark, versions::Gaps},
};

/// The commands that this member may propose: all commands that it knows, except for the [`Gaps`].
///
/// The driver updates the set when it learns of a new membership or of a member's commands, and
/// before it promotes a voter. Items that were admitted earlier may still be queued. If the set has
/// changed, the proposer checks these items again, so every proposal respects the latest set.
///
/// A new leader may propose before its driver has seen the current membership. This cannot corrupt
/// any state, because a replica never skips an unknown command. The replica stops with an error
/// that explains the cause, and continues once its program is updated.
#[derive(Debug)]
pub struct SupportedCommands {
    me: PeerId,
    /// Used to decode commands.
    machine: Arc<Machine>,
    /// Whether the state can lack room for a command.
    has_layer: bool,
    has_gaps: AtomicBool,
    gaps: Mutex<Arc<Gaps>>,
    is_paused: AtomicBool,
    is_barred: AtomicBool,
    changes: AtomicU64,
}

/// Refuses all commands as [`SubmitError::Busy`] until it is dropped. The callers retry.
#[derive(Debug)]
pub struct Pause<'a>(&'a SupportedCommands);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.is_paused.store(false, Ordering::Release);
    }
}

/// An item that passed the check for supported commands.
#[derive(Debug)]
pub struct Admitted {
    pub item: Item,
    /// Set for the commands of a leader task, and for a firing of timers.
    pub permit: Option<Arc<Permit>>,
    /// The mark that the item's entry is to carry.
    pub(crate) mark: Option<Mark>,
    /// The value of the change counter before the check.
    change: u64,
}

impl SupportedCommands {
    /// Initially admits all commands that `machine`, the program of `me`, knows.
    pub(crate) fn new(me: PeerId, machine: Arc<Machine>) -> Self {
        Self {
            me,
            has_layer: machine.layer().is_some(),
            machine,
            has_gaps: AtomicBool::new(false),
            gaps: Mutex::default(),
            is_paused: AtomicBool::new(false),
            is_barred: AtomicBool::new(false),
            changes: AtomicU64::new(0),
        }
    }

    pub fn set(&self, gaps: Gaps) {
        let has_gaps = !gaps.is_empty();
        let mut held = lock(&self.gaps);
        if **held == gaps {
            return;
        }
        *held = Arc::new(gaps);
        self.has_gaps.store(has_gaps, Ordering::Release);
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Keeps further commands out of the log, also those that are admitted and still queued.
    pub fn pause(&self) -> Pause<'_> {
        self.is_paused.store(true, Ordering::Release);
        self.changes.fetch_add(1, Ordering::AcqRel);
        Pause(self)
    }

    /// While set, refuses commands and timers as a pause does.
    pub(crate) fn set_barred(&self, is_barred: bool) {
        if self.is_barred.swap(is_barred, Ordering::AcqRel) != is_barred {
            self.changes.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Admits an item if this member and all voters know its commands.
    pub fn admit(&self, item: Item) -> Result<Admitted, SubmitError> {
        // Read the counter before the check, so that a concurrent change causes another check.
        let change = self.change();
        self.check(&item)?;
        self.check_room(&item)?;
        Ok(Admitted {
            item,
            permit: None,
            mark: None,
            change,
        })
    }

    /// Like `admit`, for an item whose commands this member knows. If the leader may propose all
    /// of them, and none needs a probe, skips the check.
    pub(crate) fn admit_known(&self, item: Item) -> Result<Admitted, SubmitError> {
        let change = self.change();
        if self.has_gaps.load(Ordering::Acquire) || self.is_closed() || self.machine.has_probe() {
            self.check(&item)?;
        }
        self.check_room(&item)?;
        Ok(Admitted {
            item,
            permit: None,
            mark: None,
            change,
        })
    }

    /// Checks that an item that was admitted earlier may still be proposed.
    pub(crate) fn check_again(&self, admitted: &Admitted) -> Result<(), SubmitError> {
        match admitted.change == self.change() {
            true => Ok(()),
            false => self.check(&admitted.item),
        }
    }

    /// Whether commands and timers are refused for now.
    pub fn is_closed(&self) -> bool {
        self.is_paused.load(Ordering::Acquire) || self.is_barred.load(Ordering::Acquire)
    }

    fn change(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    fn check(&self, item: &Item) -> Result<(), SubmitError> {
        let runs_methods = item.batch().is_some() || item.is_firing();
        if runs_methods && self.is_closed() {
            return Err(SubmitError::Busy);
        }
        let Some(batch) = item.batch() else {
            return Ok(());
        };
        loop {
            let schema = self.machine.schema();
            if batch.schema.number > schema.number {
                // This leader has not applied the switch yet.
                return Err(SubmitError::Busy);
            }
            if batch.schema != schema {
                // The log decides whether an earlier attempt was applied.
                return Ok(());
            }
            let checked = wire::sharing(batch.commands, || {
                self.check_commands(batch.count, batch.commands)
            });
            if self.machine.schema() == schema {
                return checked;
            }
        }
    }

    fn check_room(&self, item: &Item) -> Result<(), SubmitError> {
        if self.has_layer
            && let Some(batch) = item.batch()
            && batch.schema == self.machine.schema()
            && self
                .machine
                .lacks_room(batch.count, batch.commands, &rt::unix_millis)
        {
            return Err(Declined::NoRoom.into());
        }
        Ok(())
    }

    fn check_commands(&self, count: u32, commands: &[u8]) -> Result<(), SubmitError> {
        let gaps = self.gaps();
        let mut lacking = None;
        let checked = self.machine.admit(count, commands, &mut |number| {
            let gap = || Some((number, gaps.as_ref()?.voter_lacking(number)?.peer));
            lacking = lacking.or_else(gap);
        });
        let unknown = match checked {
            Ok(()) => None,
            Err(CheckError::Unknown(why)) => {
                let number = why.unknown_number().ok_or(SubmitError::Malformed)?;
                Some((number, self.me))
            }
            Err(CheckError::Probe { message }) => return Err(Declined::Panics { message }.into()),
            Err(_) => return Err(SubmitError::Malformed),
        };
        match lacking.or(unknown) {
            Some((command, peer)) => Err(Declined::Unsupported { command, peer }.into()),
            None => Ok(()),
        }
    }

    /// The commands that some voter does not know. If there are none, returns `None` without
    /// locking.
    fn gaps(&self) -> Option<Arc<Gaps>> {
        let has_gaps = self.has_gaps.load(Ordering::Acquire);
        has_gaps.then(|| lock(&self.gaps).clone())
    }
}
