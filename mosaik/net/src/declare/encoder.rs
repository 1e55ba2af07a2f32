//! Encodes the values of users, so that their receivers decode the same value that was sent.

use std::{
    any::{Any, TypeId},
    fmt, io,
    sync::{Arc, LazyLock},
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt,
    schema::{
        Effort, Read, ReadError, Reader, Schema, SchemaError, Source, Writable,
        leaf::{self, Rewrite, Text},
    },
    wire::{self, Encodable, EncodeError, ReadBack, Remarks, Rules, Sent, Unwritable, Written},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    comparison::Comparison,
    once::{TypeCache, once},
    rules::KeyOf,
};

const USE_JSON: &str = "declare `codec = json` on both sides, or call the builder's `codec(Codec::Json)`; \
     a durable topic that has messages then needs a new name";

/// The encoding rules for one type. The default is plain postcard.
#[derive(Clone, Debug, Default)]
pub struct MessageEncoder {
    rules: Rules,
    /// Verifies a message by decoding it. `None` for JSON, and for an encoder without a type.
    read_back: Option<ReadBack>,
    /// Whether each message is verified, because the trace of the type was incomplete.
    is_partial: bool,
    /// Rules for a message that the usual rules refuse. Only `==` can show that readers get such a message.
    looser: Option<Rules>,
    key: Option<KeyOf>,
    is_json: bool,
    /// `None` for an encoder without a type.
    rewrite: Option<Rewrite>,
    /// Only set for a declared message.
    comparer: Option<Comparer>,
}

/// A comparison, and the functions that read its second value.
#[derive(Clone, Debug)]
struct Comparer {
    comparison: &'static Comparison,
    read_json: Read<Box<dyn ErasedMessage>>,
    decode: fn(&[u8]) -> Option<Box<dyn ErasedMessage>>,
}

impl MessageEncoder {
    /// Returns the encoder for `T`, computed once per type. A type with a stated schema is traced
    /// with only a few samples.
    ///
    /// # Errors
    /// Fails if the wire format does not support `T`.
    pub fn of<T>(schema: Option<&Schema>) -> Result<Arc<Self>, SchemaError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        Self::of_writable(
            TypeId::of::<T>(),
            Writable::of::<T>(),
            leaf::rewrite::<T>,
            schema,
        )
    }

    fn of_writable(
        id: TypeId,
        ty: Writable<'_>,
        rewrite: Rewrite,
        schema: Option<&Schema>,
    ) -> Result<Arc<Self>, SchemaError> {
        static FOUND: LazyLock<TypeCache<Result<Arc<MessageEncoder>, SchemaError>>> =
            LazyLock::new(TypeCache::default);
        let plain = Self {
            is_json: schema.is_some_and(Schema::is_json),
            rewrite: Some(rewrite),
            ..Self::default()
        };
        if plain.is_json {
            return Ok(Arc::new(plain));
        }
        let is_stated = schema.is_some_and(Schema::is_stated);
        once(&FOUND, id, || {
            let (schema, rules) = Schema::of_writable(ty, Effort::new(is_stated));
            if let Err(error) = schema
                && error.forbids_carrying()
            {
                return Err(error.or_with_json(USE_JSON));
            }
            Ok(Arc::new(Self {
                read_back: Some(ty.read_back),
                is_partial: rules.is_partial(),
                looser: rules.without_doubts(),
                rules,
                ..plain
            }))
        })
    }

    /// Like [`of`](Self::of), for the messages of a topic, whose type may have a declaration.
    pub fn of_message<T>(schema: Option<&Schema>) -> Result<Arc<Self>, SchemaError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let encoder = Self::of::<T>(schema)?;
        Ok(encoder.comparing(TypeId::of::<T>(), read_boxed::<T>, decode_boxed::<T>))
    }

    fn comparing(
        self: Arc<Self>,
        id: TypeId,
        read_json: Read<Box<dyn ErasedMessage>>,
        decode: fn(&[u8]) -> Option<Box<dyn ErasedMessage>>,
    ) -> Arc<Self> {
        let Some(comparison) = Comparison::of(id) else {
            return self;
        };
        let comparer = Comparer {
            comparison,
            read_json,
            decode,
        };
        Arc::new(Self {
            comparer: Some(comparer),
            ..Self::clone(&self)
        })
    }

    pub fn is_json(&self) -> bool {
        self.is_json
    }

    /// See [`Schema::check_exact`].
    pub fn check_exact(&self, bytes: &[u8]) -> Result<(), ErrorText> {
        match self.rewrite {
            Some(rewrite) if self.is_json => leaf::check_exact_message(bytes, rewrite),
            _ => Ok(()),
        }
    }

    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    pub fn key_of(&self) -> Option<&KeyOf> {
        self.key.as_ref()
    }

    pub fn with_key(self: Arc<Self>, key: Option<KeyOf>) -> Arc<Self> {
        match key {
            None => self,
            key => Arc::new(Self {
                key,
                ..Self::clone(&self)
            }),
        }
    }

    /// Writes the text of the message's key to `key`. Returns `None` if the topic has no keys.
    #[inline]
    pub fn key<K: fmt::Write>(
        &self,
        message: &dyn Any,
        mut key: K,
    ) -> Result<Option<K>, EncodeError> {
        let Some(key_of) = &self.key else {
            return Ok(None);
        };
        key_of
            .write(message, &mut key)
            .map_err(|_| Unwritable::new("its key cannot be displayed"))?;
        Ok(Some(key))
    }

    /// Appends a message to `out`.
    ///
    /// # Errors
    /// Fails if consumers would not decode the same value. `out` may then end with a partial message.
    #[inline]
    pub fn write<T: Serialize + 'static>(
        &self,
        message: &T,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        if self.is_json || self.is_partial {
            return self.write_verified(message, out);
        }
        let start = out.len();
        match wire::write(message, &self.rules, out) {
            Ok(remarks) if remarks.units == 0 => Ok(()),
            written => self.finish(written, message, out, start),
        }
    }

    fn write_verified(
        &self,
        message: &dyn ErasedMessage,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        // JSON has its own check.
        if self.is_json {
            return self.write_json(message, out);
        }
        let start = out.len();
        let written = wire::write_erased(message, &self.rules, out);
        self.finish(written, message, out, start)
    }

    /// Verifies a message whose encoding begins at `start`.
    fn finish(
        &self,
        written: Result<Remarks, Unwritable>,
        message: &dyn ErasedMessage,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Result<(), EncodeError> {
        written
            .and_then(|remarks| self.verify(&self.rules, message, &out[start..], remarks.units))
            .or_else(|error| self.write_refused(error, message, out, start))
    }

    fn verify(
        &self,
        rules: &Rules,
        message: &dyn ErasedMessage,
        bytes: &[u8],
        units: u32,
    ) -> Result<(), Unwritable> {
        if !self.is_partial && units == 0 {
            return Ok(());
        }
        let Some(read_back) = self.read_back else {
            return Ok(());
        };
        let write = |rules: &Rules, out: &mut Vec<u8>| wire::write_erased(message, rules, out);
        let sent = Sent {
            bytes,
            units,
            original: self.is_partial.then_some(&write),
        };
        read_back(sent, rules)
    }

    /// Tries the looser rules on a message whose partial encoding begins at `start`.
    #[cold]
    fn write_refused(
        &self,
        error: Unwritable,
        message: &dyn ErasedMessage,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Result<(), EncodeError> {
        let Some(looser) = &self.looser else {
            return Err(self.with_remedy(error, message));
        };
        out.truncate(start);
        wire::write_erased(message, looser, out)
            .and_then(|remarks| self.verify(looser, message, &out[start..], remarks.units))
            .map_err(|error| self.with_remedy(error, message))?;
        if !self.is_equal(message, &out[start..]) {
            // JSON is no remedy, because it omits the same values.
            return Err(error.into());
        }
        Ok(())
    }

    fn is_equal(&self, message: &dyn ErasedMessage, bytes: &[u8]) -> bool {
        self.comparer.as_ref().is_some_and(|comparer| {
            let read = (comparer.decode)(bytes);
            read.is_some_and(|read| (comparer.comparison.are_equal)(message, &*read))
        })
    }

    fn write_json(
        &self,
        message: &dyn ErasedMessage,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let text = self
            .json_of(message)
            .map_err(|why| Unwritable::new(format!("it travels as JSON: {why}")))?;
        wire::write(&text, &self.rules, out)?;
        Ok(())
    }

    fn json_of(&self, message: &dyn ErasedMessage) -> Result<String, ErrorText> {
        let rewrite = self.rewrite.ok_or("the handle has no type")?;
        let text = message.to_text()?;
        match &self.comparer {
            Some(comparer) => {
                leaf::verified_with(text, &|source| comparer.rewrite(message, source))
            }
            None => leaf::verified(text, rewrite),
        }
    }

    /// Names the codec JSON, if that codec would carry the message.
    fn with_remedy(&self, error: Unwritable, message: &dyn ErasedMessage) -> EncodeError {
        // JSON omits the same values, and its readers take each for the default.
        if self.omits_ambiguous_field(message) {
            return error.into();
        }
        // A type that has only met binary formats may panic in another format.
        match rt::caught(|| self.json_of(message)) {
            Ok(Ok(_)) => {
                Unwritable::new(format!("{error}; JSON can carry this value: {USE_JSON}")).into()
            }
            _ => error.into(),
        }
    }

    fn omits_ambiguous_field(&self, message: &dyn ErasedMessage) -> bool {
        Written::new(message).is_ok_and(|Written { parts, .. }| {
            let mut fields = parts.fields.iter().enumerate();
            fields.any(|(position, field)| {
                parts.is_left_out(position) && self.rules.is_ambiguous(field)
            })
        })
    }

    /// Encodes a message of at most `limit` bytes. Returns `None`, after little work, for a longer message or an error.
    pub fn write_short<T: Serialize + 'static>(
        &self,
        message: &T,
        limit: usize,
    ) -> Option<Vec<u8>> {
        // The length of JSON is known only after all the work.
        if self.is_json {
            return None;
        }
        let mut out = Capped {
            bytes: Vec::with_capacity(64),
            limit,
        };
        let remarks = wire::write_to(message, &self.rules, &mut out).ok()?;
        self.verify(&self.rules, message, &out.bytes, remarks.units)
            .ok()?;
        Some(out.bytes)
    }
}

impl Comparer {
    /// Reads the JSON of `sent`, and writes it again.
    fn rewrite(
        &self,
        sent: &dyn ErasedMessage,
        source: &mut dyn Source<'_>,
    ) -> Result<Text, ErrorText> {
        let read = (self.read_json)(source).map_err(ReadError::into_text)?;
        match (self.comparison.changed_field)(sent, &*read) {
            Some(field) => Err(error_text!(
                "the field `{field}` would arrive as another variant: add a tag to an `untagged` enum, and omit only \
                 the default"
            )),
            None => read.to_text(),
        }
    }
}

/// A message whose type is erased, for either codec.
trait ErasedMessage: Encodable + Any {
    fn to_text(&self) -> Result<Text, ErrorText>;
}

impl<T: Serialize + 'static> ErasedMessage for T {
    fn to_text(&self) -> Result<Text, ErrorText> {
        leaf::to_text(self)
    }
}

fn read_boxed<T: Serialize + DeserializeOwned + 'static>(
    source: &mut dyn Source<'_>,
) -> Result<Box<dyn ErasedMessage>, ReadError> {
    match Reader::read::<T>(source) {
        Ok(message) => Ok(Box::new(message)),
        Err(error) => Err(error),
    }
}

fn decode_boxed<T: Serialize + DeserializeOwned + 'static>(
    bytes: &[u8],
) -> Option<Box<dyn ErasedMessage>> {
    match wire::decode::<T>(bytes) {
        Ok(message) => Some(Box::new(message)),
        Err(_) => None,
    }
}

/// A buffer with a limit on its length.
struct Capped {
    bytes: Vec<u8>,
    limit: usize,
}

impl io::Write for Capped {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes.len() + bytes.len() > self.limit {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use mosaik_base::schema::Readable;
    use serde::Deserialize;

    use super::*;

    /// Rejects every sample value, so its schema cannot be traced.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Code(String);

    impl TryFrom<String> for Code {
        type Error = &'static str;

        fn try_from(text: String) -> Result<Self, &'static str> {
            (text == "XNAS").then_some(Self(text)).ok_or("no exchange")
        }
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Side {
        Buy,
        #[serde(skip)]
        Internal,
        Sell,
        Cancel,
    }

    #[test]
    fn untraced_type_is_read_back() {
        type Message = (Code, Side, HashMap<u8, u8>);
        let writing = MessageEncoder::of::<Message>(None).unwrap();
        let write = |side| {
            let fees = (0..50).map(|n| (n, n + 100));
            let message: Message = (Code("XNAS".into()), side, fees.collect());
            let mut out = vec![1, 2, 3];
            writing.write(&message, &mut out).map(|()| {
                let read = wire::decode::<Message>(&out[3..]);
                assert_eq!(read, Ok(message));
            })
        };
        assert_eq!(write(Side::Buy), Ok(()));
        for side in [Side::Internal, Side::Sell, Side::Cancel] {
            let error = write(side).unwrap_err();
            assert!(matches!(error, EncodeError::Unwritable(_)), "{error}");
        }
    }

    #[test]
    fn traced_type_is_not_read_back() {
        let writing = MessageEncoder::of::<Side>(None).unwrap();
        assert!(!writing.is_partial);
        let mut out = Vec::new();
        writing.write(&Side::Cancel, &mut out).unwrap();
        assert_eq!(wire::decode(&out), Ok(Side::Cancel));
    }

    #[test]
    fn stated_schema_tolerates_sample_panics() {
        /// Panics when serializing zero. `Port` below panics when deserializing most strings.
        #[derive(Debug, PartialEq)]
        struct Level(u8);

        impl Serialize for Level {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                assert_ne!(self.0, 0, "no level");
                to.serialize_u8(self.0)
            }
        }

        impl<'de> Deserialize<'de> for Level {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                u8::deserialize(from).map(Self)
            }
        }

        #[derive(Debug, PartialEq, Serialize)]
        struct Port(String);

        impl<'de> Deserialize<'de> for Port {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = String::deserialize(from)?;
                Ok(Self(text.parse::<u16>().unwrap().to_string()))
            }
        }

        fn check<T: Serialize + DeserializeOwned + PartialEq + fmt::Debug + 'static>(message: T) {
            Schema::check_stated(Readable::of::<T>()).unwrap();
            let mut out = Vec::new();
            let writing = MessageEncoder::of::<T>(Some(&Schema::stated("datum", "v1"))).unwrap();
            writing.write(&message, &mut out).unwrap();
            assert_eq!(wire::decode(&out), Ok(message));
        }
        check((Level(3), Side::Cancel));
        check((Port("80".into()), Side::Buy));
    }
}
