//! Lets a topic's type judge the messages that were encoded without that type.

use std::any::Any;

use bytes::Bytes;
use mosaik_base::{error_text::ErrorText, schema::leaf};
use serde::{Deserialize, Serialize, Serializer, ser::SerializeTuple as _};

use super::rules::KeyOf;

/// A message whose type is erased, or the reason why the type rejects it.
pub type AnyMessage = Result<Box<dyn Any>, ErrorText>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Verdict {
    /// The key of each message before the first rejected message.
    pub keys: Vec<Option<String>>,
    /// Empty if all messages are accepted.
    pub rejection: String,
}

impl Verdict {
    pub fn of(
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
pub struct EncodedMessage {
    pub key: Option<String>,
    pub payload: Bytes,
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
