//! Turns the errors of libraries into one line of text.

use std::error::Error;

use super::{CloseCode, Closed};

/// Like `chain`, but sanitized, because the error may contain text from a peer.
pub(super) fn shown(error: &(dyn Error + 'static)) -> String {
    Closed::sanitized(CloseCode::Done, &chain(error)).reason
}

/// An error with all its causes, on one line.
pub(super) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}
