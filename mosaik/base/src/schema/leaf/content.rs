//! Tells a trace which type a leaf holds.

use std::cell::Cell;

use super::writer::Text;
use crate::{error_text::ErrorText, schema::reader::Source};

/// [`rewrite`](super::rewrite) for one type.
pub type Rewrite = fn(&mut dyn Source<'_>) -> Result<Text, ErrorText>;

thread_local! {
    /// A type can pass nothing to the deserializer that traces it.
    static CONTENT: Cell<Option<Rewrite>> = const { Cell::new(None) };
}

/// Names the type inside the leaf that this thread is about to read.
pub(crate) fn set_content(rewrite: Rewrite) {
    CONTENT.set(Some(rewrite));
}

/// The type inside the leaf that this thread is reading.
pub(in crate::schema) fn take_content() -> Option<Rewrite> {
    CONTENT.take()
}
