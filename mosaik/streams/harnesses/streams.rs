//! Harnesses for the messages and records of streams.

#[cfg(feature = "test-support")]
#[path = "formats/lists/streams.rs"]
mod formats;

use bytes::BytesMut;
use mosaik_base::{
    fuzz::{harness, round_trips, samples},
    wire,
};

use super::proto::{
    record::{self, Control, Front},
    subscription::{ConsumerMessage, ProducerMessage},
};

round_trips!("frames": ConsumerMessage, ProducerMessage);

harness!("frames", records, || {
    let after_message = |control: Vec<u8>| {
        let control = wire::decode::<Control>(&control).unwrap();
        [record::of_payload(b"datum"), control.to_record().unwrap()].concat()
    };
    samples::<Control>()
        .into_iter()
        .map(after_message)
        .collect()
});

fn records(bytes: &[u8]) -> Option<()> {
    let mut buffer = BytesMut::from(bytes);
    loop {
        match record::split_front(&mut buffer).ok()? {
            Front::Datums { count, records } => {
                assert_eq!(record::ranges(&records).count() as u64, count);
                assert_eq!(record::ranges(&records).last().unwrap().end, records.len());
            }
            Front::Control(control) => {
                let mut again = BytesMut::from(control.to_record().unwrap());
                assert_eq!(record::split_front(&mut again), Ok(Front::Control(control)));
            }
            Front::Incomplete { missing } => {
                // The receiver reserves this much.
                assert!((1..=wire::MAX_FRAME).contains(&missing));
                return buffer.is_empty().then_some(());
            }
        }
    }
}
