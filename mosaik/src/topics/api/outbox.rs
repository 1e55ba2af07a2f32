//! Appends the messages of an `#[outbox(topic)]` to their topic.

use std::{any::Any, future::ready, ops::Range, pin::pin, time::Duration};

use futures::FutureExt as _;
use mosaik_base::{error_text::ErrorText, rt};
use mosaik_streams::Key;

use super::builder::{DurableTopic, codec_of, group_builder, options_of};
use crate::{
    groups::{GroupError, Unavailable, layer::Caller},
    outbox::{
        Address, Delivery, DeliveryError, Envelope, Outbox, Queue, Receipt, Receiver, check_size,
        declare::{Access, Declaration},
    },
    topics::{
        client::{codec::Codec, writer::Writer},
        error::AppendError,
        state::{
            append::Append,
            block::{MAX_DATUM, Record},
        },
    },
};

/// The interval at which a delivery is checked for an outage.
const CHECK: Duration = Duration::from_secs(1);

/// Declares an outbox whose receiver is the topic of its messages.
pub fn publish_outbox<M: 'static, T: DurableTopic>(
    all: &mut Declaration<M>,
    field: Access<M, Outbox<T>>,
    limit: usize,
) {
    let receiver = Receiver {
        address: Address::Topic(
            || T::declaration().name,
            |queue, at| {
                let codec =
                    codec_of::<T>().map_err(|why| GroupError::ArgumentEncoding(why.into()))?;
                Ok(encode_message::<T>(&codec, queue, at)?.1)
            },
        ),
        locate: |groups, _, _| {
            let builder = group_builder(groups, T::declaration().name, options_of::<T>(groups));
            (
                builder.name.clone(),
                builder.options.clone(),
                Box::new(|_| builder.connect().caller()),
            )
        },
        check: check::<T>,
        deliver: deliver::<T>,
    };
    all.link_to(field, limit, receiver);
}

fn check<T: DurableTopic>(message: &dyn Any) -> Result<(), ErrorText> {
    let message: &T = message.downcast_ref().expect("the field has this type");
    // A type that no topic can store is a fault of the build, which the link reports. The next release can deliver the message.
    let Ok(codec) = codec_of::<T>() else {
        return Ok(());
    };
    let (_, payload) = codec.encode(message)?;
    check_size(payload.len(), MAX_DATUM)
}

fn deliver<T: DurableTopic>(
    caller: Caller,
    envelope: &Envelope,
    queue: &dyn Queue,
    indices: Range<usize>,
) -> Delivery {
    let encode = |codec: Codec| {
        let mut records = Vec::new();
        let mut stamps = Vec::new();
        let mut before = envelope.after.plain();
        for at in indices {
            let (key, payload) = encode_message::<T>(&codec, queue, at)?;
            Record {
                key,
                payload: &payload,
            }
            .write(&mut records);
            stamps.push(
                std::mem::replace(&mut before, queue.ledger().marks[at].position).stamp as u64,
            );
        }
        Ok((
            codec,
            Append {
                records: records.into(),
                sender: queue.ledger().head.charter,
                delivery: Some((envelope.clone(), stamps)),
                ..Append::default()
            },
        ))
    };
    match codec_of::<T>()
        .map_err(|why| GroupError::ArgumentEncoding(why.into()))
        .and_then(encode)
    {
        Ok((codec, batch)) => append(Writer::new(caller, codec), batch).boxed(),
        Err(error) => ready(Err(DeliveryError::Failed(error))).boxed(),
    }
}

/// Encodes the message at an index.
fn encode_message<T: DurableTopic>(
    codec: &Codec,
    queue: &dyn Queue,
    at: usize,
) -> Result<(Option<Key>, Vec<u8>), GroupError> {
    let outbox: &Outbox<T> = (queue as &dyn Any)
        .downcast_ref()
        .expect("the field has this type");
    let (key, payload) = codec
        .encode(outbox.get(at))
        .map_err(|why| GroupError::ArgumentEncoding(why.into()))?;
    if payload.len() > MAX_DATUM {
        return Err(GroupError::TooLarge {
            len: payload.len(),
            limit: MAX_DATUM,
            unit: "bytes",
        });
    }
    Ok((key, payload))
}

/// The link shows each error as its cause, and asks for the topic's position before it tries again.
async fn append(writer: Writer, batch: Append) -> Result<Receipt, DeliveryError> {
    let mut appended = pin!(writer.append(batch.into()));
    loop {
        let why = match rt::timeout(CHECK, &mut appended).await {
            Ok(Ok(stored)) => return Ok(stored.appended.receipt),
            Ok(Err(error @ (AppendError::Full(_) | AppendError::Refused(_)))) => {
                return Err(DeliveryError::Declined(error.to_string()));
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => writer.outage(),
        };
        if let Some(why) = why {
            let error = GroupError::Unavailable(Unavailable::NoProgress(why));
            return Err(DeliveryError::Failed(error));
        }
    }
}
