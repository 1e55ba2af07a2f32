//! Encodes the events that commands emit.

use std::{
    any::{TypeId, type_name},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use serde::Serialize;
use tracing::error;

use crate::{
    groups::proto::journal::Journal,
    rt::lock,
    wire::{self, ReadBack, Rules},
};

/// The type that a group declares as `event`.
#[derive(Debug)]
pub(super) struct EventType {
    pub(super) id: TypeId,
    /// The encoded schema.
    pub(super) schema: Bytes,
    pub(super) rules: Rules,
    pub(super) read_back: Option<ReadBack>,
}

/// Writes events of one type to a replica's journal.
#[derive(Debug)]
pub(super) struct Emitter {
    pub(super) of: Arc<EventType>,
    pub(super) journal: Arc<Mutex<Journal>>,
}

impl Emitter {
    /// A failure must not panic, because a member with an older program may not emit the event.
    pub(super) fn emit<E: Serialize + 'static>(&self, event: &E) {
        let mut bytes = Vec::new();
        let written = match TypeId::of::<E>() == self.of.id {
            true => wire::write(event, &self.of.rules, &mut bytes),
            false => Err(wire::Unwritable::new(
                "the group declares another type as `event`".into(),
            )),
        };
        match written.and_then(|()| {
            self.of
                .read_back
                .map_or(Ok(()), |check| check(&bytes, &self.of.rules))
        }) {
            Ok(()) => lock(&self.journal).emit(&self.of.schema, &bytes),
            Err(error) => {
                error!(%error, event = type_name::<E>(), "an event is lost, so followers reset");
                lock(&self.journal).lose();
            }
        }
    }
}
