//! The pinned messages and records of streams.

use std::assert_matches;

use bytes::BytesMut;
use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    wire::EncodeError,
};

use crate::{
    Position,
    proto::{
        record::{self, Control, Front},
        subscription::{ConsumerMessage, ProducerMessage},
    },
    session::check::Judged,
};

pin_types! {
    "streams/message of a consumer": ConsumerMessage,
    "streams/message of a producer": ProducerMessage,
    "streams/control": Control,
    "streams/verdict on messages": Judged,
    "streams/saved position": Position,
}

pin_layouts! {
    "streams/records": records,
}

/// The record of a message, and then a control record.
fn records() -> Vec<u8> {
    let mut records = Vec::new();
    let write_message = |buffer: &mut Vec<u8>| {
        buffer.extend(b"datum");
        Ok::<_, EncodeError>(())
    };
    record::append(&mut records, write_message).unwrap();
    records.extend(Control::AckNow.to_record().unwrap());

    let mut received = BytesMut::from(&records[..]);
    let message = record::split_front(&mut received);
    assert_matches!(message, Ok(Front::Datums { count: 1, .. }));
    let control = record::split_front(&mut received);
    assert_eq!(control, Ok(Front::Control(Control::AckNow)));
    records
}
