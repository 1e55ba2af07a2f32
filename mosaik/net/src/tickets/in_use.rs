//! The validators of a node whose keys expire, for the node's health.

use std::{
    sync::{Arc, Mutex, Weak},
    time::{Duration, SystemTime},
};

use mosaik_base::{
    compact::VecMap,
    rt::{self, lock},
};

use super::{RequiredTickets, TicketValidator, until};

/// How long before their expiry keys are reported.
const WARNING: Duration = Duration::from_secs(2 * 24 * 3600);

/// The validators by their address. Clones share the table, which keeps no validator alive.
#[derive(Clone, Debug, Default)]
pub struct ValidatorsInUse(Arc<Mutex<VecMap<usize, Weak<dyn TicketValidator>>>>);

impl ValidatorsInUse {
    pub fn note(&self, required: &RequiredTickets) {
        for validator in required
            .0
            .iter()
            .filter(|validator| expiry(validator).is_some())
        {
            let mut known = lock(&self.0);
            let address = Arc::as_ptr(validator).addr();
            if known.insert(address, Arc::downgrade(validator)).is_none() {
                known.retain(|_, validator| validator.strong_count() > 0);
            }
        }
    }

    /// Lists each class whose keys expire soon, and whether they have expired.
    pub fn expiring(&self) -> VecMap<String, bool> {
        let validators: Vec<_> = lock(&self.0).values().filter_map(Weak::upgrade).collect();
        let mut classes = VecMap::<String, bool>::new();
        for validator in validators {
            if let Some(left) = expiry(&validator)
                .map(until)
                .filter(|left| *left <= WARNING)
            {
                *classes.entry(validator.class().into()).or_default() |= left.is_zero();
            }
        }
        classes
    }
}

/// A panic counts as no expiry, so that it ends no task of the node.
fn expiry(validator: &Arc<dyn TicketValidator>) -> Option<SystemTime> {
    rt::caught(|| validator.keys_expiry()).unwrap_or(None)
}
