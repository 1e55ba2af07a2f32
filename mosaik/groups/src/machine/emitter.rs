//! Encodes the events that commands emit.

use std::{
    any::{TypeId, type_name},
    sync::{Arc, Mutex, OnceLock},
};

use bytes::Bytes;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::{self, lock},
    schema::{Plan, Schema},
    wire::{self, ReadBack, Remarks, Rules, Sent, Unwritable, WriteOriginal},
};
use serde::{Serialize, de::DeserializeOwned};
use tracing::{error, warn};

use super::{event_budget::EventBudget, event_value::Value};
use crate::proto::journal::{Journal, SavedEvents, each_event};

/// The type that a group declares as `event`.
#[derive(Debug)]
pub(super) struct EventType {
    pub(super) id: TypeId,
    /// The encoded schema.
    pub(super) schema: Bytes,
    /// Whether a value has a fixed length, which the encoded schema does not show.
    pub(super) has_lengths: bool,
    pub(super) rules: Rules,
    pub(super) convert: fn(Value, &Rules, &mut Vec<u8>) -> Result<Remarks, ErrorText>,
    pub(super) read_back: ReadBack,
    pub(super) resolve: fn(&Schema, &Schema) -> Result<Plan, ErrorText>,
    pub(super) is_readable: fn(&Plan, &[u8]) -> bool,
}

impl EventType {
    /// Writes a value of another type as an `E`.
    pub(super) fn convert<E: Serialize + DeserializeOwned>(
        value: Value,
        rules: &Rules,
        bytes: &mut Vec<u8>,
    ) -> Result<Remarks, ErrorText> {
        let event = E::deserialize(value).map_err(|error| {
            format!("it cannot be converted to `{}`: {error}", type_name::<E>())
        })?;
        wire::write(&event, rules, bytes).map_err(ErrorText::of)
    }

    /// Reads a written event back, if the samples have not proved that followers get that event.
    fn check(&self, bytes: &[u8], units: u32, write: WriteOriginal<'_>) -> Result<(), ErrorText> {
        let original = self.rules.is_partial().then_some(write);
        if original.is_none() && units == 0 {
            return Ok(());
        }
        let sent = Sent {
            bytes,
            units,
            original,
        };
        (self.read_back)(sent, &self.rules).map_err(ErrorText::of)
    }

    /// Whether a plan decodes an event as an `E`. A panic in the user's `Deserialize` must not stop
    /// the replica.
    pub(super) fn is_readable<E: DeserializeOwned>(plan: &Plan, event: &[u8]) -> bool {
        rt::caught(|| plan.decode::<E>(event).is_ok()).unwrap_or(false)
    }

    /// Drops saved events up to the last event that this type cannot read. An event follower gets a
    /// reset, and not an error that every retry would repeat.
    pub(super) fn drop_unreadable(&self, saved: &mut SavedEvents) {
        let unreadable = saved.runs().rev().find_map(|(schema, entries)| {
            if *schema == self.schema && !self.has_lengths {
                return None;
            }
            let plan = self.plan_for(schema);
            let can_read = |plan, events| {
                each_event(events)
                    .all(|event| event.is_ok_and(|event| (self.is_readable)(plan, event)))
            };
            let mut entries = entries.iter().rev();
            entries.find(|(_, events)| !plan.as_ref().is_some_and(|plan| can_read(plan, events)))
        });
        if let Some(&(index, _)) = unreadable {
            warn!(
                index,
                "saved events have a type that this program cannot read, so event followers reset"
            );
            saved.drop_through(index);
        }
    }

    fn plan_for(&self, written: &[u8]) -> Option<Plan> {
        let own = Schema::decode(&self.schema).ok()?;
        let written = Schema::decode(written).ok()?;
        (self.resolve)(&own, &written).ok()
    }
}

/// Writes events of one type to a replica's journal.
#[derive(Debug)]
pub(crate) struct Emitter {
    pub(super) of: Arc<EventType>,
    pub(super) journal: Arc<Mutex<Journal>>,
    /// Set once a node runs the replica.
    budget: OnceLock<Arc<EventBudget>>,
    /// Set while a replay writes a transcript. The journal doesn't say which call of an entry has emitted an event.
    tapped: OnceLock<Mutex<Vec<Tapped>>>,
}

/// A copy of an event, for a transcript.
#[derive(Debug)]
pub(super) struct Tapped {
    /// The position of the item in its entry, and of the command in that item.
    pub(super) emitted_by: (u32, u32),
    /// The encoded schema.
    pub(super) schema: Bytes,
    pub(super) bytes: Vec<u8>,
}

impl Emitter {
    pub(super) fn new(of: Arc<EventType>, journal: Arc<Mutex<Journal>>) -> Arc<Self> {
        Arc::new(Self {
            of,
            journal,
            budget: OnceLock::new(),
            tapped: OnceLock::new(),
        })
    }

    /// Returns an emitter of the same type that writes to another journal.
    pub(super) fn writing_to(&self, journal: &Arc<Mutex<Journal>>) -> Arc<Self> {
        Self::new(self.of.clone(), journal.clone())
    }

    /// Keeps a copy of each further event, until [`take_tapped`](Self::take_tapped) is called.
    pub(super) fn tap(&self) {
        self.tapped.get_or_init(Mutex::default);
    }

    pub(super) fn take_tapped(&self) -> Vec<Tapped> {
        let tapped = self.tapped.get();
        tapped.map_or_else(Vec::new, |tapped| std::mem::take(&mut *lock(tapped)))
    }

    pub(super) fn set_budget(&self, budget: &Arc<EventBudget>) {
        self.budget
            .get_or_init(|| budget.clone())
            .add(&self.journal);
    }

    /// Charges the journal's new events to the node's budget.
    pub(super) fn charge(&self) {
        let gained = lock(&self.journal).take_gained();
        if let Some(budget) = self.budget.get() {
            budget.spend(gained);
        }
    }

    /// A failure must not panic, because a member with an older program may not emit the event.
    pub(super) fn emit<E: Serialize + 'static>(
        &self,
        event: &E,
        emitted_by: (u32, u32),
    ) -> Result<(), ErrorText> {
        let of = &self.of;
        let mut bytes = Vec::new();
        let write = |rules: &Rules, out: &mut Vec<u8>| match TypeId::of::<E>() == of.id {
            true => wire::write(event, rules, out).map_err(ErrorText::of),
            false => rt::caught(|| {
                let value = Value::of(event).map_err(ErrorText::of)?;
                (of.convert)(value, rules, out)
            })
            .unwrap_or_else(|_| Err("its conversion panicked".into())),
        };
        let checked = write(&of.rules, &mut bytes).and_then(|remarks| {
            let again =
                |rules: &Rules, out: &mut Vec<u8>| write(rules, out).map_err(Unwritable::new);
            of.check(&bytes, remarks.units, &again)
        });
        if let Err(error) = checked {
            let event = type_name::<E>();
            error!(%error, event, "an event is lost, so event followers reset");
            lock(&self.journal).lose();
            return Err(error_text!("its event of type `{event}` is lost: {error}"));
        }
        // The event was just encoded, so it has a digest.
        let digest = wire::digest(event, &[]).unwrap_or_default();
        self.keep(bytes, digest, emitted_by);
        Ok(())
    }

    fn keep(&self, bytes: Vec<u8>, digest: u64, emitted_by: (u32, u32)) {
        let mut journal = lock(&self.journal);
        journal.emit(&self.of.schema, &bytes);
        journal.add_digest(digest);
        if let Some(tapped) = self.tapped.get() {
            lock(tapped).push(Tapped {
                emitted_by,
                schema: self.of.schema.clone(),
                bytes,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::proto::founding::charter::CharterId;

    /// A wider number than the saved `u16`, whose conversion panics on one value.
    #[derive(Deserialize)]
    #[serde(from = "u32")]
    struct Lucky;

    impl From<u32> for Lucky {
        fn from(number: u32) -> Self {
            assert_ne!(number, 1313, "the conversion fails on purpose");
            Self
        }
    }

    #[test]
    fn events_through_last_unreadable_event_are_dropped() {
        let encoded = |schema: Schema| Bytes::from(schema.with_aliases().encode());
        let old = encoded(Schema::trace_written::<u16>(false).0.unwrap());
        let (new, rules) = Schema::trace_written::<u32>(false);
        let event_type = EventType {
            id: TypeId::of::<Lucky>(),
            schema: encoded(new.unwrap()),
            has_lengths: false,
            rules,
            convert: EventType::convert::<u32>,
            read_back: wire::read_back::<u32>,
            resolve: Schema::resolve::<u32>,
            is_readable: EventType::is_readable::<Lucky>,
        };
        let mut journal = Journal::default();
        let charter = CharterId::from_bytes([1; 16]);
        for (index, number) in (1..).zip([1_u16, 1313, 3, 4]) {
            journal.emit(&old, &wire::encode(&number).unwrap());
            journal.commit(charter, index);
        }
        let mut saved = journal.save(charter, 4).unwrap();
        event_type.drop_unreadable(&mut saved);
        let entries = saved.runs().flat_map(|(_, run)| run);
        assert!(entries.map(|entry| entry.0).eq([3, 4]));
    }
}
