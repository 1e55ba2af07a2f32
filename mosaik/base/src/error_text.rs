//! The error of an operation whose failure is only ever passed on to a person.
//!
//! A schema that doesn't fit can be wrong in a hundred ways, and all that any caller does is to tell the user which one.
//! Such a function returns an [`ErrorText`]. If a caller has to tell two failures apart, give the operation an enum instead.

use std::{error::Error, fmt, ops::Deref};

use serde::{Deserialize, Serialize};

/// Says why something has failed, in lower case and without a final period, so that it fits into a longer message.
///
/// No code may depend on the wording, which can change with any release. It is encoded as a string.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ErrorText(String);

/// Like `format!`, for an [`ErrorText`].
#[doc(hidden)]
#[macro_export]
macro_rules! __error_text {
    ($($arguments:tt)+) => {
        $crate::error_text::ErrorText::from(format!($($arguments)+))
    };
}
pub use __error_text as error_text;

impl ErrorText {
    /// Keeps only the message of an error, as in `.map_err(ErrorText::of)`.
    #[doc(hidden)]
    pub fn of(error: impl fmt::Display) -> Self {
        Self(error.to_string())
    }
}

impl From<String> for ErrorText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for ErrorText {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

/// For the errors and statuses of the public API, which hold a cause as a `String`.
impl From<ErrorText> for String {
    fn from(text: ErrorText) -> Self {
        text.0
    }
}

impl From<&ErrorText> for ErrorText {
    fn from(text: &Self) -> Self {
        text.clone()
    }
}

impl fmt::Display for ErrorText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for ErrorText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for ErrorText {}

impl Deref for ErrorText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

#[cfg(any(test, feature = "test-support"))]
impl PartialEq<&str> for ErrorText {
    fn eq(&self, other: &&str) -> bool {
        self.0 == *other
    }
}

#[cfg(any(test, feature = "test-support"))]
impl PartialEq<String> for ErrorText {
    fn eq(&self, other: &String) -> bool {
        self.0 == *other
    }
}
