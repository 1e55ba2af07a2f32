//! Extends the timeouts of calls while a founding waits for discovery and for other writers.
//!
//! Programs call right after `join`, and those waits can take as long as the default timeout.

use std::{sync::Mutex, time::Duration};

use mosaik_base::{
    id::GroupId,
    rt::{self, Instant, lock},
};
use mosaik_net::discovery::Catalog;

use crate::proto::{fencing, founding::charter::CharterId};

/// The longest extension.
const MAX_DELAY: Duration = Duration::from_secs(20);

/// The waits of one group's founding.
#[derive(Debug)]
pub(crate) struct FoundingDelay(Mutex<State>);

#[derive(Clone, Copy, Debug)]
enum State {
    /// This node takes no part in the founding, and has opened the group at this instant.
    Unknown(Instant),
    Never,
    Waiting,
    Ended(Instant),
}

impl FoundingDelay {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State::Unknown(rt::now())))
    }

    pub(crate) fn set(&self, is_waiting: bool) {
        let mut state = lock(&self.0);
        *state = match *state {
            _ if is_waiting => State::Waiting,
            State::Waiting => State::Ended(rt::now()),
            State::Unknown(_) => State::Never,
            state => state,
        };
    }

    /// The instant from which the timeout of a call counts, as far as it is known now. On a node that takes no part in the
    /// founding, `guess` returns the end of the waits.
    pub(crate) fn start_of(
        &self,
        began: Instant,
        guess: impl FnOnce() -> Option<Instant>,
    ) -> Instant {
        let state = *lock(&self.0);
        let ended = match state {
            // Writers can stay without a charter for good, and later calls must then fail in time.
            State::Unknown(opened) => guess().map_or(began, |at| at.min(opened + MAX_DELAY)),
            State::Never => began,
            State::Waiting => rt::now(),
            State::Ended(at) => at,
        };
        ended.clamp(began, began + MAX_DELAY)
    }
}

/// If the catalog lists several writers, returns when they have founded the group, or else the present time.
pub(super) fn founded_at(catalog: &Catalog, group: GroupId) -> Option<Instant> {
    let writers = catalog.iter().filter_map(|entry| {
        entry
            .group(group)
            .filter(|info| info.writer)
            .map(|info| info.charter)
    });
    let writers: Vec<_> = writers.collect();
    let dates = writers
        .iter()
        .flatten()
        .map(|id| fencing::epoch_of_id(CharterId::from_bytes(*id)));
    let age = dates
        .min()
        .map_or(0, |date| rt::unix_millis().abs_diff(date));
    rt::now()
        .checked_sub(Duration::from_millis(age))
        .filter(|_| writers.len() > 1)
}
