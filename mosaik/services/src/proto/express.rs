//! Lets the items of a light stream take the main lane, where no large message is ahead of them.
//!
//! Such an item is *express*. A stream can change lanes at any item, so the client restores the order. A window for the
//! whole session keeps express items from delaying small calls.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use super::message::{MAX_MESSAGE, Malformed, Part, STREAM_WINDOW, item_cost};

/// The greatest cost of a session's express items whose arrival the client has not reported.
pub(crate) const EXPRESS_WINDOW: u64 = 128 * 1024;
/// The cost of arrived express items at which the client reports them.
pub(crate) const REPORT_STEP: u64 = EXPRESS_WINDOW / 4;
/// The time that a unit of cost takes in a light stream, which so carries 250 kB a second.
const MICROS_PER_COST: u64 = 4;
/// A light stream may be this far ahead of its rate.
const BURST: Duration = Duration::from_millis(250);
/// A heavy stream is light again after a pause of this length.
const MEMORY: Duration = Duration::from_secs(1);

/// Tells a light stream from a heavy stream, by a leaky bucket.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    empty_at: Duration,
}

impl Pace {
    /// Counts an item, and returns whether the stream is light. `now` counts from the start of the stream.
    pub(crate) fn admits(&mut self, cost: u64, now: Duration) -> bool {
        let takes = Duration::from_micros(cost * MICROS_PER_COST);
        self.empty_at = (self.empty_at.max(now) + takes).min(now + MEMORY);
        self.empty_at <= now + BURST
    }
}

/// Restores the order of a stream's parts.
#[derive(Debug, Default)]
pub(crate) struct Reorder {
    next: u64,
    early: BTreeMap<u64, (Part, Bytes)>,
    /// The cost of `early`.
    cost: u64,
}

impl Reorder {
    /// Returns the part if it is due. Further parts may then be due in [`pop`](Self::pop).
    pub(crate) fn push(
        &mut self,
        index: u64,
        part: Part,
        payload: Bytes,
    ) -> Result<Option<(Part, Bytes)>, Malformed> {
        if index == self.next {
            self.next += 1;
            return Ok(Some((part, payload)));
        }
        let is_flood = self.cost > STREAM_WINDOW + item_cost(MAX_MESSAGE);
        if is_flood || index < self.next || self.early.contains_key(&index) {
            return Err(Malformed);
        }
        self.cost += held_cost(&part, &payload);
        // A part that waits must not keep a whole read buffer alive.
        self.early
            .insert(index, (part, Bytes::copy_from_slice(&payload)));
        Ok(None)
    }

    /// The next part, if it has arrived early.
    pub(crate) fn pop(&mut self) -> Option<(Part, Bytes)> {
        let (part, payload) = self.early.remove(&self.next)?;
        self.next += 1;
        self.cost -= held_cost(&part, &payload);
        Some((part, payload))
    }
}

fn held_cost(part: &Part, payload: &Bytes) -> u64 {
    match part {
        Part::Failed(failure) => item_cost(payload.len() + failure.detail.len()),
        _ => item_cost(payload.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavy_stream_is_light_again_after_pause() {
        let mut pace = Pace::default();
        let items = [(60_000, 0), (9_000_000, 1), (100, 500), (100, 1000)];
        let light = items.map(|(cost, millis)| pace.admits(cost, Duration::from_millis(millis)));
        assert_eq!(light, [true, false, false, true]);
    }

    #[test]
    fn repeated_parts_and_floods_are_malformed() {
        for (indices, len) in [([0, 1, 0], 0), ([2, 3, 2], 0), ([1, 2, 3], MAX_MESSAGE)] {
            let mut order = Reorder::default();
            let pushed =
                indices.map(|index| order.push(index, Part::Item, vec![0; len].into()).is_ok());
            assert_eq!(pushed, [true, true, false]);
        }
    }
}
