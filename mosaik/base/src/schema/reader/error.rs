//! The errors of a trace, and their form for `Deserialize`.

use std::{cell::RefCell, fmt};

use serde::de::{self, Expected, Unexpected};

use crate::{compact::VecMap, error_text::ErrorText};

/// The error of a reader. Generic code moves and drops it often, so it is one pointer.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.cause)]
pub struct ReadError(Box<Failure>);

#[derive(Debug)]
struct Failure {
    cause: TraceError,
    /// The type's own message, if `cause` lacks it.
    message: Option<String>,
    wanted: Option<Wanted>,
}

/// A member that the type has asked for.
#[derive(Clone, Copy, Debug)]
pub enum Wanted {
    Field(&'static str),
    Variant(&'static [&'static str]),
}

/// The errors that a type has made. serde's buffer hides the deserializer from a field, but still makes our errors.
#[derive(Clone, Default)]
pub(crate) struct Rejections {
    /// The text of each error, in order.
    pub(crate) all: Vec<String>,
    /// The types that were expected in place of a newtype, in serde's words.
    pub(crate) expected: Vec<String>,
    /// The members that the errors ask for, by their index in `all`.
    pub(crate) wanted: VecMap<usize, Wanted>,
}

thread_local! {
    static REJECTIONS: RefCell<Option<Rejections>> = const { RefCell::new(None) };
}

impl Rejections {
    pub(crate) fn during<T>(read: impl FnOnce() -> T) -> (T, Self) {
        /// Also ends the record if the type panics.
        struct Recording;

        impl Drop for Recording {
            fn drop(&mut self) {
                REJECTIONS.set(None);
            }
        }

        let _recording = Recording;
        REJECTIONS.set(Some(Self::default()));
        let result = read();
        (result, REJECTIONS.take().unwrap_or_default())
    }

    fn note(change: impl FnOnce(&mut Self)) {
        REJECTIONS.with_borrow_mut(|recorded| {
            if let Some(rejections) = recorded {
                change(rejections);
            }
        });
    }
}

impl ReadError {
    pub fn cause(&self) -> &TraceError {
        &self.0.cause
    }

    pub(crate) fn into_cause(self) -> TraceError {
        self.0.cause
    }

    pub fn into_text(self) -> ErrorText {
        let Failure { cause, message, .. } = *self.0;
        message.unwrap_or_else(|| cause.to_string()).into()
    }

    pub fn wanted(&self) -> Option<Wanted> {
        self.0.wanted
    }

    fn wanting(wanted: Wanted, error: de::value::Error) -> Self {
        let mut error = Self::from(error);
        error.0.wanted = Some(wanted);
        Rejections::note(|rejections| {
            rejections.wanted.insert(rejections.all.len() - 1, wanted);
        });
        error
    }

    fn refused(message: &dyn fmt::Display) -> Self {
        TraceError::Refused(message.to_string()).into()
    }
}

impl From<TraceError> for ReadError {
    fn from(cause: TraceError) -> Self {
        Rejections::note(|rejections| rejections.all.push(cause.to_string()));
        Self(Box::new(Failure {
            cause,
            message: None,
            wanted: None,
        }))
    }
}

impl From<de::value::Error> for ReadError {
    #[cold]
    fn from(error: de::value::Error) -> Self {
        Self::refused(&error)
    }
}

impl de::Error for ReadError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::refused(&message)
    }

    fn missing_field(field: &'static str) -> Self {
        Self::wanting(Wanted::Field(field), de::Error::missing_field(field))
    }

    fn unknown_variant(variant: &str, known: &'static [&'static str]) -> Self {
        Self::wanting(
            Wanted::Variant(known),
            de::Error::unknown_variant(variant, known),
        )
    }

    fn invalid_type(unexpected: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let message = format!("invalid type: {unexpected}, expected {expected}");
        if unexpected == Unexpected::NewtypeStruct {
            let expected = expected.to_string();
            Rejections::note(|rejections| rejections.expected.push(expected));
        }
        match unexpected {
            // The type rejects this kind of value regardless of content, and postcard cannot offer
            // another kind. For example, `serde_json::value::RawValue` asks for a newtype but
            // accepts only a map.
            Unexpected::NewtypeStruct | Unexpected::Seq | Unexpected::Map | Unexpected::Enum => {
                let mut error = Self::from(TraceError::SelfDescribing);
                error.0.message = Some(message);
                error
            }
            _ => TraceError::Refused(message).into(),
        }
    }
}

/// The reason why a type cannot be read.
#[derive(Debug)]
pub enum TraceError {
    /// The type needs a self-describing format, for example because it calls `deserialize_any`.
    SelfDescribing,
    /// Like `SelfDescribing`, with the field and the remedy in words.
    Uncarried { reason: String, is_searched: bool },
    /// The type returned an error.
    Refused(String),
    /// The type exceeds a limit of the tracer.
    Limit(String),
    /// The type writes different fields than it reads.
    Mismatched(String),
}

impl fmt::Display for TraceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SelfDescribing => f.write_str("it needs a self-describing format"),
            Self::Refused(reason)
            | Self::Limit(reason)
            | Self::Mismatched(reason)
            | Self::Uncarried { reason, .. } => f.write_str(reason),
        }
    }
}
