//! The W3C trace context that calls and commands carry.
//!
//! The type exists in all builds, so nodes with and without the feature `otel` decode the same messages.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

/// The longest `tracestate`, in bytes. The W3C recommendation asks to propagate at least 512.
pub(crate) const MAX_STATE: usize = 512;

/// The span of a caller, sampled or not. It is boxed, because most calls have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceContext(pub Box<Headers>);

/// The parts of `traceparent`, and `tracestate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headers {
    pub(crate) trace_id: [u8; 16],
    pub(crate) span_id: [u8; 8],
    pub(crate) flags: u8,
    #[serde(deserialize_with = "short_state")]
    pub state: String,
}

impl TraceContext {
    /// Reads the two HTTP headers. As the recommendation asks, an invalid parent counts as none, and a long state is dropped.
    pub fn parse(parent: &str, state: &str) -> Option<Self> {
        fn next<const N: usize>(parts: &mut std::str::Split<'_, char>) -> Option<[u8; N]> {
            let bytes = HEXLOWER.decode(parts.next()?.as_bytes()).ok()?;
            bytes.try_into().ok()
        }
        let mut parts = parent.trim().split('-');
        let [version] = next(&mut parts)?;
        let trace_id = next(&mut parts).filter(|id| *id != [0; 16])?;
        let span_id = next(&mut parts).filter(|id| *id != [0; 8])?;
        let [flags] = next(&mut parts)?;
        // A later version may append parts.
        if version == u8::MAX || (version == 0 && parts.next().is_some()) {
            return None;
        }
        let state = if state.len() <= MAX_STATE { state } else { "" };
        Some(Self(Box::new(Headers {
            trace_id,
            span_id,
            flags,
            state: state.into(),
        })))
    }

    /// The approximate size, in bytes.
    pub fn size(&self) -> usize {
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
    fn only_valid_parent_is_read() {
        let ids = format!("{}-{}", "0a".repeat(16), "0b".repeat(8));
        let read = TraceContext::parse(&format!("00-{ids}-01"), "a=1")
            .unwrap()
            .0;
        assert_eq!((read.trace_id, read.span_id), ([10; 16], [11; 8]));
        assert_eq!((read.flags, &*read.state), (1, "a=1"));
        assert!(TraceContext::parse(&format!("01-{ids}-01-more"), "").is_some());
        let zero = format!("00-{}-{}-01", "00".repeat(16), "0b".repeat(8));
        for parent in [
            format!("00-{ids}-01-more"),
            format!("ff-{ids}-01"),
            ids,
            zero,
        ] {
            assert_eq!(TraceContext::parse(&parent, ""), None, "{parent}");
        }
    }

    #[test]
    fn long_state_from_peer_is_malformed() {
        for (len, is_valid) in [(MAX_STATE, true), (MAX_STATE + 1, false)] {
            let bytes = postcard::to_stdvec(&([1u8; 16], [2u8; 8], 1u8, "x".repeat(len))).unwrap();
            let decoded = postcard::from_bytes::<TraceContext>(&bytes);
            assert_eq!(decoded.is_ok(), is_valid);
        }
    }
}
