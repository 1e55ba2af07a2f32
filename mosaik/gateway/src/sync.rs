//! A lock that outlasts a panic.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Each change under a lock of the gateway leaves its value whole, so the panic of one request need not fail the others.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
