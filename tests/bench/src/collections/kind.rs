//! The map types under test, their std counterparts, and the test entries.

use std::{
    collections::{BTreeMap, HashMap},
    future::Future,
    ops::Deref,
};

use anyhow::ensure;
use bytes::Bytes;
use mosaik::{
    Network,
    collections::{Map, MapReader, MapWriter, SortedMap, SortedMapReader, SortedMapWriter, Store},
    groups::GroupError,
};

/// Bytes of a key.
pub(super) const KEY: usize = size_of::<u64>();
/// Bytes of a value.
pub(super) const SIZE: usize = 100;

/// A kind of map.
pub(super) trait Kind: 'static {
    const NAME: &'static str;
    /// The name of the corresponding std map.
    const STD: &'static str;
    /// The corresponding std map.
    type Std: Default + Extend<(u64, Bytes)> + Send + Sync + 'static;
    type Writer: Clone + Send + Sync + Deref<Target = Self::Reader> + 'static;
    type Reader: Clone + Send + Sync + Deref<Target = Store> + 'static;

    /// Joins the store as one of its founders.
    fn writer(network: &Network, founders: usize) -> Self::Writer;
    /// Observes the store without voting.
    fn reader(network: &Network, founders: usize) -> Self::Reader;

    fn insert(
        writer: &Self::Writer,
        key: u64,
        value: Bytes,
    ) -> impl Future<Output = Result<Option<Bytes>, GroupError>> + Send;
    fn extend(
        writer: &Self::Writer,
        entries: Vec<(u64, Bytes)>,
    ) -> impl Future<Output = Result<u64, GroupError>> + Send;
    fn clear(writer: &Self::Writer) -> impl Future<Output = Result<u64, GroupError>> + Send;

    fn len(reader: &Self::Reader) -> usize;
    fn get(reader: &Self::Reader, key: u64) -> Option<Bytes>;
    /// Visits all entries.
    fn each(reader: &Self::Reader, visit_entry: impl FnMut(u64, &Bytes));

    fn std_get(map: &Self::Std, key: u64) -> Option<Bytes>;
    /// Visits all entries of the std map.
    fn std_each(map: &Self::Std, visit_entry: impl FnMut(u64, &Bytes));
}

/// `Map`, compared with `HashMap`.
pub(super) enum Hashed {}

/// `SortedMap`, compared with `BTreeMap`.
pub(super) enum Sorted {}

macro_rules! kind {
    ($Kind:ident, $Map:ident, $Writer:ident, $Reader:ident, $Std:ident) => {
        impl Kind for $Kind {
            const NAME: &'static str = stringify!($Map);
            const STD: &'static str = concat!("std ", stringify!($Std));
            type Std = $Std<u64, Bytes>;
            type Writer = $Writer<u64, Bytes>;
            type Reader = $Reader<u64, Bytes>;

            fn writer(network: &Network, founders: usize) -> Self::Writer {
                let builder = $Map::builder(network, Self::NAME);
                builder.founders(founders).writer()
            }

            fn reader(network: &Network, founders: usize) -> Self::Reader {
                let builder = $Map::builder(network, Self::NAME);
                builder.founders(founders).reader()
            }

            fn insert(
                writer: &Self::Writer,
                key: u64,
                value: Bytes,
            ) -> impl Future<Output = Result<Option<Bytes>, GroupError>> + Send {
                writer.insert(key, value)
            }

            fn extend(
                writer: &Self::Writer,
                entries: Vec<(u64, Bytes)>,
            ) -> impl Future<Output = Result<u64, GroupError>> + Send {
                writer.extend(entries)
            }

            fn clear(
                writer: &Self::Writer,
            ) -> impl Future<Output = Result<u64, GroupError>> + Send {
                writer.clear()
            }

            fn len(reader: &Self::Reader) -> usize {
                reader.len()
            }

            fn get(reader: &Self::Reader, key: u64) -> Option<Bytes> {
                reader.get(&key)
            }

            fn each(reader: &Self::Reader, mut visit_entry: impl FnMut(u64, &Bytes)) {
                for (key, value) in reader.view().iter() {
                    visit_entry(*key, value);
                }
            }

            fn std_get(map: &Self::Std, key: u64) -> Option<Bytes> {
                map.get(&key).cloned()
            }

            fn std_each(map: &Self::Std, mut visit_entry: impl FnMut(u64, &Bytes)) {
                for (key, value) in map {
                    visit_entry(*key, value);
                }
            }
        }
    };
}

kind!(Hashed, Map, MapWriter, MapReader, HashMap);
kind!(
    Sorted,
    SortedMap,
    SortedMapWriter,
    SortedMapReader,
    BTreeMap
);

pub(super) fn entries(keys: impl IntoIterator<Item = u64>) -> Vec<(u64, Bytes)> {
    keys.into_iter().map(|key| (key, value(key))).collect()
}

/// Returns the test value for `key`, which starts with the key's bytes.
pub(super) fn value(key: u64) -> Bytes {
    let mut value = vec![7; SIZE];
    let (number, _) = value.split_at_mut(KEY);
    number.copy_from_slice(&key.to_le_bytes());
    value.into()
}

/// Whether `value` starts with `key`. This is enough to detect a misplaced value.
pub(super) fn belongs(value: &Bytes, key: u64) -> bool {
    value.starts_with(&key.to_le_bytes())
}

/// Checks that a map holds exactly the entries with the keys `0..expected`.
pub(super) fn check<K: Kind>(reader: &K::Reader, expected: u64) -> anyhow::Result<()> {
    let (mut count, mut wrong) = (0, vec![]);
    K::each(reader, |key, held| {
        count += 1;
        if key >= expected || *held != value(key) {
            wrong.push(key);
        }
    });
    ensure!(wrong.is_empty(), "wrong at the keys {wrong:?}");
    ensure!(
        count == expected,
        "{count} entries, {expected} acknowledged"
    );
    Ok(())
}
