//! Code shared by all attribute macros.

pub(crate) mod arguments;
pub(crate) mod checks;
pub(crate) mod declaration;
pub(crate) mod derives;
pub(crate) mod docs;
pub(crate) mod error;
pub(crate) mod features;
pub(crate) mod fields;
pub(crate) mod hints;
pub(crate) mod item;
pub(crate) mod joining;
mod lexer;
pub(crate) mod literal;
pub(crate) mod options;
pub(crate) mod replace_self;
pub(crate) mod samples;
pub(crate) mod serde;
pub(crate) mod source;
mod units;
