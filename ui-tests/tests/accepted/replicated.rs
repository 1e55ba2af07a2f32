//! Forms that `#[mosaik::replicated]` accepts.

mod exchange;
mod from_macro;
mod generics;
mod inside_fn;
mod names;
mod newtype;
mod options;
mod own_methods;
mod public;
