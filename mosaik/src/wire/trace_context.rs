//! The W3C trace context that calls and commands carry.
//!
//! The type exists in all builds, so nodes with and without the feature `otel` decode the same messages.

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

/// The longest `tracestate`, in bytes. The W3C recommendation asks to propagate at least 512.
pub(crate) const MAX_STATE: usize = 512;

/// The span of a caller, sampled or not. It is boxed, because most calls have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TraceContext(pub(crate) Box<Headers>);

/// The parts of `traceparent`, and `tracestate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Headers {
    pub(crate) trace_id: [u8; 16],
    pub(crate) span_id: [u8; 8],
    pub(crate) flags: u8,
    #[serde(deserialize_with = "short_state")]
    pub(crate) state: String,
}

impl TraceContext {
    /// The approximate size, in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Headers>() + self.0.state.len()
    }
}

fn short_state<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let state = String::deserialize(deserializer)?;
    match state.len() {
        ..=MAX_STATE => Ok(state),
        _ => Err(D::Error::custom("the trace state is too long")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_state_from_peer_is_malformed() {
        for (len, is_valid) in [(MAX_STATE, true), (MAX_STATE + 1, false)] {
            let bytes = postcard::to_stdvec(&([1u8; 16], [2u8; 8], 1u8, "x".repeat(len))).unwrap();
            let decoded = postcard::from_bytes::<TraceContext>(&bytes);
            assert_eq!(decoded.is_ok(), is_valid);
        }
    }
}
