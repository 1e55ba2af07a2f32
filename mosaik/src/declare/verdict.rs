//! Lets a topic's type judge the messages that were encoded without that type.

use std::any::Any;

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer, ser::SerializeTuple as _};

use super::rules::KeyOf;
use crate::{error_text::ErrorText, schema::leaf};

/// A message whose type is erased, or the reason why the type rejects it.
pub(crate) type AnyMessage = Result<Box<dyn Any>, ErrorText>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Verdict {
    /// The key of each message before the first rejected message.
    pub(crate) keys: Vec<Option<String>>,
    /// Empty if all messages are accepted.
    pub(crate) rejection: String,
}

impl Verdict {
    pub(crate) fn of(
        payloads: &[Bytes],
        key_of: Option<&KeyOf>,
        decode: &dyn Fn(&[u8]) -> AnyMessage,
    ) -> Self {
        let mut keys = Vec::new();
        let mut judge = |payload: &Bytes| -> Result<(), ErrorText> {
            let message = decode(payload)?;
            let mut key: Option<String> = None;
            if let Some(key_of) = key_of {
                let written = key_of.write(&*message, key.insert(String::new()));
                written.map_err(|_| "its key cannot be displayed")?;
            }
            keys.push(key);
            Ok(())
        };
        let judged = leaf::strictly(&mut || payloads.iter().try_for_each(&mut judge));
        let rejection = judged.err().unwrap_or_default();
        Self {
            keys,
            rejection: rejection.into(),
        }
    }
}

/// A message that is encoded already.
pub(crate) struct EncodedMessage {
    pub(crate) key: Option<String>,
    pub(crate) payload: Bytes,
}

/// Writes exactly the payload, because a tuple has no length in postcard.
impl Serialize for EncodedMessage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut tuple = serializer.serialize_tuple(self.payload.len())?;
        for byte in &self.payload {
            tuple.serialize_element(byte)?;
        }
        tuple.end()
    }
}
