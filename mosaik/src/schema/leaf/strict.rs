//! Lets the check of a value that was made without its type look inside each `Json<T>`. Replicas never do that.

use std::cell::Cell;

use crate::rt;

thread_local! {
    /// A deserializer can pass nothing to the types that it reads.
    static IS_STRICT: Cell<bool> = const { Cell::new(false) };
}

/// While `decode` runs, a leaf takes only a text that its type keeps exactly.
pub(crate) fn strictly(decode: &mut dyn FnMut() -> Result<(), String>) -> Result<(), String> {
    let before = IS_STRICT.replace(true);
    let decoded = rt::caught(decode);
    IS_STRICT.set(before);
    decoded.unwrap_or_else(|_| Err("the type has panicked".into()))
}

/// Suspends the checks of nested leaves. After a panic, the enclosing [`strictly`] restores the mode.
pub(super) fn leniently<T>(decode: impl FnOnce() -> T) -> T {
    let before = IS_STRICT.replace(false);
    let decoded = decode();
    IS_STRICT.set(before);
    decoded
}

pub(crate) fn is_strict() -> bool {
    IS_STRICT.get()
}
