//! Keeps secrets out of `Debug` output.

use std::{fmt, ops::Deref};

/// Stands in for a secret in a hand-written `Debug`.
pub struct Redacted;

impl fmt::Debug for Redacted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

/// A text that `Debug` does not print, so that its owner can derive `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretText(pub String);

impl Deref for SecretText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Redacted.fmt(f)
    }
}
