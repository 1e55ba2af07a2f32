//! The outline of a type that travels as JSON: its fields, variants and scalars, as far as they can be traced.
//!
//! One `Decimal` makes a whole message travel as JSON, and the schema of such a message is just one leaf. The outline
//! says what is inside that leaf. For `struct Fill { qty: u64, price: Decimal }` it knows that `qty` is a required
//! `u64`, and only `price` is *opaque*, which means that it may be any JSON.
//!
//! An outline lies beside the schema. It enters no fingerprint and no log, and files from before version 0.1.5 have none, so all
//! code must also work without it.
//!
//! [`trace`] finds the outline of a Rust type, and [`compare`] finds the values that another outline cannot read.
//! [`shapes`] adds the little that can be known about opaque parts.

mod compare;
mod model;
mod samples;
mod shapes;
#[cfg(test)]
mod tests;
mod trace;

pub(super) use model::Cursor;
pub use model::Outline;
pub(in crate::schema) use model::Owner;
