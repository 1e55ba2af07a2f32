//! The one deserializer through which this module reads the types of users.
//!
//! A user's crate compiles `Deserialize` again for each deserializer that a type meets. So traces,
//! trials and plans share one [`Reader`], whose generic methods hold no logic. A [`Source`] makes
//! the decisions, and does not depend on the type.

mod deserializer;
mod erased;
mod error;
mod source;

pub use deserializer::Reader;
pub use erased::{Origin, Read, Readable, Writable};
pub use error::ReadError;
pub(super) use error::{Rejections, TraceError, Wanted};
pub use source::Source;
pub(crate) use source::{
    Container, Empty, Form, Identifier, Layout, Mark, Member, Names, RustType,
};
