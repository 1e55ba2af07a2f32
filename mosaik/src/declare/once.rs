//! A cache of results by type: tracing a type takes time.

use std::{any::TypeId, collections::HashMap, sync::Mutex};

use crate::rt::lock;

pub(crate) type TypeCache<V> = Mutex<HashMap<TypeId, V>>;

/// Returns the result for a type from the cache. `find` computes it the first time.
pub(crate) fn once<V: Clone>(known: &TypeCache<V>, ty: TypeId, find: impl FnOnce() -> V) -> V {
    let found = lock(known).get(&ty).cloned();
    found.unwrap_or_else(|| {
        let found = find();
        lock(known).entry(ty).or_insert(found).clone()
    })
}
