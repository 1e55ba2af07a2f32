//! A cache of results by type: tracing a type takes time.

use std::{
    any::TypeId,
    collections::HashMap,
    sync::{LazyLock, Mutex},
};

use mosaik_base::{
    rt::lock,
    schema::{Effort, Readable, Schema, SchemaError, sample_count},
};
use serde::de::DeserializeOwned;

/// Each result follows the number of samples with which it was found.
pub type TypeCache<V> = Mutex<HashMap<TypeId, (usize, V)>>;

/// Returns the result for a type from the cache. `find` computes it the first time.
pub fn once<V: Clone>(known: &TypeCache<V>, ty: TypeId, find: impl FnOnce() -> V) -> V {
    let samples = sample_count();
    // If a builder has added samples since, a refused type may be traceable now.
    let current = |cache: &HashMap<TypeId, (usize, V)>| match cache.get(&ty) {
        Some((tried, found)) if *tried >= samples => Some(found.clone()),
        _ => None,
    };
    if let Some(found) = current(&lock(known)) {
        return found;
    }
    let found = find();
    let mut cache = lock(known);
    if let Some(earlier) = current(&cache) {
        return earlier;
    }
    cache.insert(ty, (samples, found.clone()));
    found
}

/// Traces each type once.
pub fn traced<T: DeserializeOwned + 'static>() -> Result<Schema, SchemaError> {
    trace_once(TypeId::of::<T>(), Readable::of::<T>())
}

fn trace_once(id: TypeId, ty: Readable) -> Result<Schema, SchemaError> {
    static TRACED: LazyLock<TypeCache<Result<Schema, SchemaError>>> =
        LazyLock::new(TypeCache::default);
    once(&TRACED, id, || Schema::of_readable(ty, Effort::Search))
}

/// Checks, once per type, that the wire format supports a type with a stated schema.
pub fn checked<T: DeserializeOwned + 'static>() -> Result<(), SchemaError> {
    check_once(TypeId::of::<T>(), Readable::of::<T>())
}

fn check_once(id: TypeId, ty: Readable) -> Result<(), SchemaError> {
    static CHECKED: LazyLock<TypeCache<Result<(), SchemaError>>> =
        LazyLock::new(TypeCache::default);
    once(&CHECKED, id, || Schema::check_stated(ty))
}
