//! Checks of the user's types, which turn one mistake into one message.
//!
//! An expansion writes `Checked<T, { encodable::<T>() }>` for `T`. If the bound of the function does not hold, the
//! constant has no value. The compiler then reports nothing more about the code that uses this type.

use std::marker::PhantomData;

use serde::{Serialize, de::DeserializeOwned};

#[cfg(feature = "groups")]
use super::Stored;
#[cfg(feature = "groups")]
use crate::collections::Collection;

/// `T`, provided that `CHECK` compiles.
pub type Checked<T, const CHECK: bool> = <T as Identity<CHECK>>::Same;

/// Makes a type depend on a constant.
pub trait Identity<const CHECK: bool> {
    /// `Self`.
    type Same: ?Sized;
}

impl<T: ?Sized, const CHECK: bool> Identity<CHECK> for T {
    type Same = T;
}

/// Defines traits that have the same implementors, and differ in their advice.
macro_rules! encodable {
    ($($Trait:ident $(, $advice:literal)?;)*) => {$(
        /// A type that serde encodes and decodes.
        #[diagnostic::on_unimplemented(
            message = "`{Self}` cannot be sent to other nodes",
            label = "this type, or a type in it, lacks `Serialize` or `Deserialize`",
            $(note = $advice,)?
            note = "put `#[derive(Clone, serde::Serialize, serde::Deserialize)]` on a type of yours; for a type of \
                    another crate, enable that crate's `serde` feature"
        )]
        pub trait $Trait {}

        #[diagnostic::do_not_recommend]
        impl<T: Serialize + DeserializeOwned> $Trait for T {}
    )*};
}

encodable! {
    Encodable;
    EncodableTime,
        "a clock's `Instant` has no meaning on another machine: use a `SystemTime` or a `Duration`";
    EncodableArray,
        "serde supports arrays of up to 32 elements: use a `Vec`, or a newtype whose field has `#[serde(with = \"…\")]`";
    EncodableResult,
        "an error is sent too: in place of `anyhow::Error`, `io::Error` or `dyn Error`, use `String` or an enum of yours";
    EncodableMap,
        "a key also needs `Ord`, or `Eq` and `Hash` if it is hashed: in place of a float, use an integer, such as cents";
    EncodableOwned,
        "the receiver needs an owned, concrete type: use `String` for `&str`, `Vec<T>` for `&[T]`, an enum for `dyn Trait`";
}

/// Compiles if `T` is [`Encodable`].
pub const fn encodable<T: Encodable + ?Sized>() -> bool {
    true
}

/// Compiles if `T` is [`EncodableTime`].
pub const fn time<T: EncodableTime + ?Sized>() -> bool {
    true
}

/// Compiles if `T` is [`EncodableArray`].
pub const fn array<T: EncodableArray + ?Sized>() -> bool {
    true
}

/// Compiles if `T` is [`EncodableResult`].
pub const fn result<T: EncodableResult + ?Sized>() -> bool {
    true
}

/// Compiles if `T` is [`EncodableMap`].
pub const fn map<T: EncodableMap + ?Sized>() -> bool {
    true
}

/// Compiles if `T` is [`EncodableOwned`].
pub const fn owned<T: EncodableOwned + ?Sized>() -> bool {
    true
}

/// Has the implementors of [`Encodable`], and is required of a type that names a replicated collection.
#[diagnostic::on_unimplemented(
    message = "`{Self}` belongs in a `#[mosaik::replicated]` struct",
    label = "a collection of a store holds no data itself",
    note = "a group replicates its whole state, and a stream sends whole messages: use plain types, such as `BTreeMap`, \
            `BTreeSet` and `Vec` of std"
)]
pub trait Plain {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Plain for T {}

/// Compiles if `T` is [`Plain`].
pub const fn plain<T: Plain + ?Sized>() -> bool {
    true
}

/// The type of a field. Any type will do if its owner is `Send` and `Sync`, which an `unsafe impl` can state.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be shared between the threads of a node",
    label = "this type, or a type in it, lacks `Send` or `Sync`",
    note = "in place of a `Cell` or a `RefCell`, use the plain value, or a `Mutex` in a service; in place of `Rc`, use `Arc`"
)]
pub trait Shared<const OWNER_IS_SHARED: bool> {}

#[diagnostic::do_not_recommend]
impl<T: ?Sized> Shared<true> for T {}

#[diagnostic::do_not_recommend]
impl<T: Send + Sync + ?Sized> Shared<false> for T {}

/// Compiles unless a field of type `T` keeps its owner from being `Send` and `Sync`.
pub const fn shared<T: Shared<OWNER_IS_SHARED> + ?Sized, const OWNER_IS_SHARED: bool>() -> bool {
    true
}

/// Tells whether `T` is `Send` and `Sync`.
#[derive(Debug)]
pub struct Owner<T: ?Sized>(PhantomData<T>);

impl<T: Send + Sync + ?Sized> Owner<T> {
    /// Hides the constant of [`Unshared`].
    pub const IS_SHARED: bool = true;
}

/// The answer of [`Owner`] for all other types.
pub trait Unshared {
    /// Applies if the inherent constant does not.
    const IS_SHARED: bool = false;
}

impl<T: ?Sized> Unshared for Owner<T> {}

/// Compiles if `T` is a replicated collection.
#[cfg(feature = "groups")]
pub const fn collection<T: Collection>() -> bool {
    true
}

/// Compiles if the keys and values of `T` can be replicated.
#[cfg(feature = "groups")]
pub const fn stored<T: Stored>() -> bool {
    true
}

/// Two `#[group]` blocks in different modules both implement this trait, and the compiler's error shows its name.
pub trait OneImplBlockPerGroupSoMergeTheBlocks {}

/// No type implements this trait. Its message answers the call of a method that a group's handle lacks.
#[diagnostic::on_unimplemented(
    message = "`{Self}` lacks this method, because the method has no `#[command]` or `#[query]`",
    label = "not a command or a query",
    note = "put `#[command]` on the method if it takes `&mut self`, or `#[query]` if it takes `&self`"
)]
pub trait MarkedAsCommandOrQuery {}

/// No type implements this trait. Its message answers the call of a method that a service's client lacks.
#[diagnostic::on_unimplemented(
    message = "`{Self}` lacks this method, because the method has no `#[call]`",
    label = "not a call",
    note = "put `#[call]` on the method of the service"
)]
pub trait MarkedAsCall {}

/// No type implements this trait. Its message answers `join`, `observe` and `connect` on a service.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is a service, and only a group has this function",
    label = "not a function of a service",
    note = "start a server with `value.serve(&network)`, or create a client with `{Self}::client(&network)`"
)]
pub trait IsGroup {}

/// No type implements this trait. Its message answers `join` and `observe` on a store.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is a store, and only a group has this function",
    label = "not a function of a store",
    note = "open the store with `{Self}::writer(&network)`, or with `{Self}::reader(&network)` if this node only reads"
)]
pub trait IsNoStore {}

/// A state whose commands may emit an `E`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not declare this event",
    label = "emits an undeclared event",
    note = "name the event's type on the state, with `#[mosaik::group(event = …)]`"
)]
pub trait MayEmit<E> {}

/// Returns `event`, and compiles if `State` may emit it.
pub const fn declared_event<State: MayEmit<E>, E>(event: E) -> E {
    event
}

/// Whether a constant has 1 to `max` bytes, no ASCII control character, and no space at either end.
pub const fn is_name(name: &str, max: usize) -> bool {
    let mut bytes = name.as_bytes();
    while let [first, rest @ ..] = bytes {
        if first.is_ascii_control() {
            return false;
        }
        bytes = rest;
    }
    !name.is_empty() && name.len() <= max && name.trim_ascii().len() == name.len()
}
