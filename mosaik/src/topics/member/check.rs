//! Lends a member's type to the producers that have only JSON.

use bytes::Bytes;
use mosaik_net::declare::{AnyMessage, Verdict};
use serde::de::DeserializeOwned;

use crate::topics::{client::codec::Codec, message::Failure, state::block::Layout};

pub(crate) struct Checker {
    codec: Codec,
    decode: fn(&Codec, u64, &[u8]) -> AnyMessage,
}

impl Checker {
    pub(crate) fn of<T: DeserializeOwned + 'static>(codec: Codec) -> Self {
        Self {
            codec,
            decode: |codec, layout, payload| Ok(Box::new(codec.decode::<T>(layout, payload)?)),
        }
    }

    /// Prefers the newest message's layout, because the producers may be newer than this member.
    pub(super) fn layout(&self, newest: Option<Layout>) -> Layout {
        let readable = newest.filter(|layout| self.codec.reading(layout).is_ok());
        readable.unwrap_or_else(|| self.codec.layout.clone())
    }

    pub(super) fn check(&self, layout: &Layout, payloads: &[Bytes]) -> Result<Verdict, Failure> {
        // During a deployment, another member may read this layout.
        let codec = self
            .codec
            .reading(layout)
            .map_err(|why| Failure::Unavailable(why.into()))?;
        let id = layout.id();
        let decode = |payload: &[u8]| {
            codec.check_exact(payload)?;
            (self.decode)(&codec, id, payload)
                .map_err(|error| codec.explain_rejection(layout, payload, error))
        };
        Ok(Verdict::of(payloads, codec.key(), &decode))
    }
}
