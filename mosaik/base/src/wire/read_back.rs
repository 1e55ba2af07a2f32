//! A round-trip check of encoded values, for types that [`Rules`] alone cannot be shown to cover.

use serde::{Serialize, de::DeserializeOwned};

use super::{
    DecodeError, decode,
    encoder::{Encodable, Remarks, Written, write_erased, write_released},
    rules::{Field, Rules, Unwritable},
};

/// Fails if the bytes do not decode to the value that was encoded.
pub type ReadBack = fn(Sent<'_>, &Rules) -> Result<(), Unwritable>;

/// A value that was written.
#[derive(Clone, Copy)]
pub struct Sent<'a> {
    pub bytes: &'a [u8],
    /// See [`Remarks::units`].
    pub units: u32,
    /// `None` if the samples have proved the type, so that only the units need a check.
    pub original: Option<WriteOriginal<'a>>,
}

/// Writes the sender's value once more.
pub type WriteOriginal<'a> = &'a dyn Fn(&Rules, &mut Vec<u8>) -> Result<Remarks, Unwritable>;

/// Number of times a value is re-encoded to detect a non-deterministic encoding.
const TIMES: usize = 8;

/// Reads a value of type `T`, writes it again, and compares the bytes.
///
/// # Errors
/// Fails if readers would decode a different value, or could not decode it.
pub fn read_back<T: Serialize + DeserializeOwned>(
    sent: Sent<'_>,
    rules: &Rules,
) -> Result<(), Unwritable> {
    check(decode_boxed::<T>, sent, rules)
}

type Decode<'t> = fn(&[u8]) -> Result<Box<dyn Encodable + 't>, DecodeError>;

fn decode_boxed<'t, T: Serialize + DeserializeOwned + 't>(
    bytes: &[u8],
) -> Result<Box<dyn Encodable + 't>, DecodeError> {
    match decode::<T>(bytes) {
        Ok(value) => Ok(Box::new(value)),
        Err(error) => Err(error),
    }
}

fn check(decode: Decode<'_>, sent: Sent<'_>, rules: &Rules) -> Result<(), Unwritable> {
    let written = sent.bytes;
    let write_again = |read: &dyn Encodable| {
        let mut again = Vec::new();
        write_erased(read, rules, &mut again).map(|_| again)
    };
    let read = decode(written)
        .map_err(|error| rules.misread(&format!("readers cannot decode the value: {error}")))?;
    let mut again = Vec::new();
    let remarks = write_erased(&*read, rules, &mut again)?;
    check_units(sent.units, remarks)?;
    let Some(original) = sent.original else {
        return Ok(());
    };
    if written == again || is_reordered(decode, written, &*read, &again) {
        if remarks.differs && rules.has_open_enums() {
            return check_variants(&*read, original);
        }
        return Ok(());
    }
    fail_if_steady(rules, || write_again(&*read).as_ref() == Ok(&again))
}

/// Fails if the value that was read has fewer units than were `sent`.
///
/// If readers take later bytes for a unit's field, their value has the same bytes, but lacks that unit.
pub fn check_units(sent: u32, read: Remarks) -> Result<(), Unwritable> {
    let why = "a field writes nothing for this value, and readers expect it: remove its `with`";
    match read.units < sent {
        true => Err(Unwritable::new(why)),
        false => Ok(()),
    }
}

/// Fails for a value that was read as another value. `repeats` says whether a further encoding of the read value is the same.
pub fn fail_if_steady(rules: &Rules, repeats: impl Fn() -> bool) -> Result<(), Unwritable> {
    // A value that encodes differently each time, such as an elapsed time, cannot be checked.
    if (0..TIMES).any(|_| !repeats()) {
        return Ok(());
    }
    Err(rules.misread(
        "readers would get another value: look for attributes of serde that skip a variant or a field, or that read the \
         type as another one than it is written as",
    ))
}

/// A variant that readers skip may have got the same index as a later variant. Only the indices of `Serialize` tell
/// the two apart.
fn check_variants(read: &dyn Encodable, original: WriteOriginal<'_>) -> Result<(), Unwritable> {
    let write_original = || {
        let mut bytes = Vec::new();
        original(&Rules::none(), &mut bytes).map(|_| bytes)
    };
    let sent = write_original()?;
    let mut received = Vec::new();
    write_released(read, &mut received)?;
    if sent == received || sorted(&sent) == sorted(&received) || sent != write_original()? {
        return Ok(());
    }
    Err(Unwritable::new(
        "readers would get another variant: remove `skip_deserializing` from the variant that is sent",
    ))
}

/// Whether two encodings differ only in the order of entries, as two equal `HashMap`s do.
fn is_reordered(decode: Decode<'_>, written: &[u8], read: &dyn Encodable, again: &[u8]) -> bool {
    if sorted(written) != sorted(again) {
        return false;
    }
    // Swapped fields also only reorder bytes, but they swap again on every round trip.
    let reread = decode(again).ok();
    let reread = reread.and_then(|reread| fields(&*reread));
    reread.is_some() && reread == fields(read)
}

fn sorted(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes.sort_unstable();
    bytes
}

/// All fields of a value with their contents, sorted so that comparisons ignore order.
fn fields(value: &dyn Encodable) -> Option<Vec<(Field, Vec<u8>)>> {
    let parts = Written::new(value).ok()?.parts;
    let values = parts.values.iter().map(|value| sorted(value));
    let mut fields: Vec<_> = parts.fields.iter().copied().zip(values).collect();
    fields.sort_unstable();
    Some(fields)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde::Deserialize;

    use super::*;
    use crate::wire::write;

    /// Deserializes its fields in a different order than it serializes them.
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(from = "Raw")]
    struct Order {
        price: u64,
        size: u64,
        fees: HashMap<u8, u8>,
    }

    #[derive(Deserialize)]
    struct Raw {
        size: u64,
        price: u64,
        fees: HashMap<u8, u8>,
    }

    impl From<Raw> for Order {
        fn from(Raw { size, price, fees }: Raw) -> Self {
            Self { price, size, fees }
        }
    }

    fn check<T: Serialize + DeserializeOwned>(value: &T) -> bool {
        let mut bytes = Vec::new();
        let rules = Rules::default();
        let remarks = write(value, &rules, &mut bytes).unwrap();
        let sent = Sent {
            bytes: &bytes,
            units: remarks.units,
            original: Some(&|rules, out| write(value, rules, out)),
        };
        read_back::<T>(sent, &rules).is_ok()
    }

    #[test]
    fn swapped_fields_beside_a_hash_map_are_noticed() {
        let fees: HashMap<u8, u8> = (0..50).map(|n| (n, n + 100)).collect();
        assert!(check(&fees));
        let order = |size| Order {
            price: 5,
            size,
            fees: fees.clone(),
        };
        assert!(!check(&order(7)));
        assert!(check(&order(5)));
    }
}
