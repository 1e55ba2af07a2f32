//! Lets the check of a value look inside each `Json<T>`, and each field that travels as JSON. Replicas never do that.

use std::cell::Cell;

use crate::{error_text::ErrorText, rt};

thread_local! {
    /// A deserializer can pass nothing to the types that it reads.
    static DEMAND: Cell<Demand> = const { Cell::new(Demand::Nothing) };
    /// The last unknown field. An error wouldn't do, because postcard drops its text and an `untagged` enum hides it.
    static UNKNOWN: Cell<Option<ErrorText>> = const { Cell::new(None) };
}

/// What a leaf demands of its text.
#[derive(Clone, Copy)]
pub(super) enum Demand {
    Nothing,
    /// The type knows each field that has a value.
    Known,
    /// The type keeps each field and each number.
    Exact,
}

/// While `decode` runs, a leaf takes only a text that its type keeps exactly.
pub fn strictly(decode: &mut dyn FnMut() -> Result<(), ErrorText>) -> Result<(), ErrorText> {
    let decoded = demanding(Demand::Exact, || rt::caught(decode));
    decoded.unwrap_or_else(|_| Err("the type has panicked".into()))
}

/// Runs `decode`, and fails if the type of a leaf ignores a field that has a value.
pub fn denying_unknown<T>(decode: impl FnOnce() -> Result<T, ErrorText>) -> Result<T, ErrorText> {
    UNKNOWN.set(None);
    let decoded = demanding(Demand::Known, decode)?;
    UNKNOWN.take().map_or(Ok(decoded), Err)
}

/// Suspends the checks of nested leaves.
pub(super) fn leniently<T>(decode: impl FnOnce() -> T) -> T {
    demanding(Demand::Nothing, decode)
}

pub(super) fn demand() -> Demand {
    DEMAND.get()
}

/// Makes the enclosing [`denying_unknown`] fail.
pub(super) fn report_unknown(why: ErrorText) {
    UNKNOWN.set(Some(why));
}

fn demanding<T>(demand: Demand, decode: impl FnOnce() -> T) -> T {
    /// Restores the former demand, also after a panic.
    struct Restore(Demand);

    impl Drop for Restore {
        fn drop(&mut self) {
            DEMAND.set(self.0);
        }
    }

    let _restore = Restore(DEMAND.replace(demand));
    decode()
}
