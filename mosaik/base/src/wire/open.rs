//! A struct on the wire that later versions can extend.
//!
//! postcard stores neither the names of a struct's fields nor their number, so a plain struct
//! cannot gain a field: an old reader would take the new field for whatever follows the struct.
//! [`Open`] writes the struct's length first, which tells each reader where the struct ends.

use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned, DeserializeSeed, SeqAccess, Visitor},
    ser,
};

/// A struct with named fields, to which a later version may append further fields.
///
/// Give each appended field `#[serde(default)]`. A reader then fills in the defaults of the last
/// fields that an older writer has left out, and skips the last fields that a newer writer has
/// added. Existing fields still keep their order and their types, and a nested struct can only
/// grow if it is wrapped too.
///
/// Use this for statuses and reports, where a reader can do without a field. Never use it for
/// stored data, commands or their results, because replicas of different versions would skip
/// different fields, and diverge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Open<T>(pub T);

impl<T: Serialize> Serialize for Open<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = super::encode(&self.0).map_err(ser::Error::custom)?;
        serializer.serialize_bytes(&fields)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Open<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Bytes::deserialize(deserializer)?;
        let value = T::deserialize(Fields { unread: &fields });
        value.map(Self).map_err(de::Error::custom)
    }
}

/// Reads the fields of a struct until either the struct or the bytes end.
struct Fields<'de> {
    unread: &'de [u8],
}

impl<'de> Deserializer<'de> for Fields<'de> {
    type Error = postcard::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        visitor.visit_seq(self)
    }

    /// Rejects all other types, because only a struct has last fields.
    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Self::Error> {
        Err(postcard::Error::WontImplement)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de> SeqAccess<'de> for Fields<'de> {
    type Error = postcard::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Self::Error> {
        let mut deserializer = postcard::Deserializer::from_bytes(self.unread);
        let field = match seed.deserialize(&mut deserializer) {
            Ok(field) => field,
            // The writer does not know this field, so serde takes its default.
            Err(postcard::Error::DeserializeUnexpectedEnd) if self.unread.is_empty() => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        self.unread = deserializer.finalize()?;
        Ok(Some(field))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::{decode, encode};

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        name: String,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        name: String,
        #[serde(default)]
        lag: Option<u64>,
        #[serde(default)]
        zones: Vec<String>,
    }

    #[test]
    fn bytes_are_the_length_and_the_fields() {
        let old = Open(Old { name: "ab".into() });
        assert_eq!(encode(&old).unwrap(), [3, 2, b'a', b'b']);
    }

    #[test]
    fn last_field_without_bytes_needs_no_default() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Marked {
            marker: (),
        }
        let marked = Open(Marked { marker: () });
        assert_eq!(decode(&encode(&marked).unwrap()), Ok(marked));
    }

    #[test]
    fn damaged_struct_is_rejected() {
        for (damage, bytes) in [
            ("a field without a default is missing", &[0][..]),
            ("the length exceeds the input", &[4, 2, b'a', b'b']),
            ("a first field is cut", &[2, 2, b'a']),
            ("an appended field is cut", &[3, 1, b'a', 1]),
        ] {
            assert!(decode::<Open<New>>(bytes).is_err(), "{damage}");
        }
    }

    #[test]
    fn other_type_than_a_struct_is_rejected() {
        let bytes = encode(&Open(7_u64)).unwrap();
        assert!(decode::<Open<u64>>(&bytes).is_err());
    }

    proptest! {
        /// The number after the struct shows that each reader finds the struct's end.
        #[test]
        fn versions_read_each_other(name: String, lag: Option<u64>, zones: Vec<String>, next: u64) {
            let old = Old { name: name.clone() };
            let new = New { name: name.clone(), lag, zones };
            let defaulted = New { name, lag: None, zones: Vec::new() };
            let from_old = encode(&(Open(&old), next)).unwrap();
            let from_new = encode(&(Open(&new), next)).unwrap();
            prop_assert_eq!(decode(&from_new), Ok((Open(new), next)));
            prop_assert_eq!(decode(&from_new), Ok((Open(old), next)));
            prop_assert_eq!(decode(&from_old), Ok((Open(defaulted), next)));
        }
    }
}
