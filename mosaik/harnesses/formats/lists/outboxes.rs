//! The pinned formats of outboxes, inboxes and `once` tables, which lie inside users' states.
//!
//! A `u32` stands for the user's message or answer, and a `String` for the user's key.

use mosaik_base::fuzz::formats::{fingerprint, pin_layouts, pin_types};

use super::{
    Compared, EffectKey, Envelope, Inbox, Inquiry, KeyRecord, KeyedOutbox, Outbox, OutboxMark,
    Positions, Receipt, Seen, Undelivered,
    message::{Failure, LastError, Listing, Order, Page, Read},
    state::{failures::Failures, final_ends::FinalEnds, position::Position},
};

type OnceTable = Seen<String, Compared<u16, u32>>;

pin_types! {
    "outboxes/outbox": Outbox<u32>,
    "outboxes/keyed outbox": KeyedOutbox<String, u32>,
    "outboxes/inbox": Inbox,
    "outboxes/once table": OnceTable,
    "outboxes/failed tries": Failures,
    "outboxes/delivery": (Envelope, Vec<u32>),
    "outboxes/receipt": Receipt,
    "outboxes/outputs of effects": (String, Vec<(Position, u32)>),
    "outboxes/order": Order,
    "outboxes/failure": (String, Failure),
    "outboxes/last error": LastError,
    "outboxes/listing": Listing,
    "outboxes/request for messages": Read,
    "outboxes/page of messages": Page,
    "outboxes/inquiry": Inquiry,
    "outboxes/positions of lanes": Positions,
    "outboxes/record of a key": Option<KeyRecord>,
    "outboxes/final ends": FinalEnds,
    "outboxes/undelivered messages": Undelivered,
    "outboxes/mark": OutboxMark,
    "outboxes/key of an effect": EffectKey,
}

pin_layouts! {
    "outboxes/fingerprint of the fields":
        fingerprint::<(Outbox<u32>, KeyedOutbox<String, u32>, Inbox, OnceTable)>,
    "outboxes/fingerprint of the failure": fingerprint::<(String, Failure)>,
    "outboxes/fingerprint of the last error": fingerprint::<(LastError,)>,
}
