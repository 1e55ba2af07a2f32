//! The result of a send with an idempotency key.

use super::{error::AppendError, state::once::KeyUse};

/// The result of a send with an idempotency key, which also says whether the topic has already had the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sent<T> {
    /// The position or the id of the message. For a repetition, it is that of the first message.
    pub value: T,
    /// Whether an earlier call has sent an equal message with this key, so that this call has stored nothing.
    pub is_repetition: bool,
}

impl<T> Sent<T> {
    pub(crate) fn new(value: T, key: KeyUse) -> Result<Self, AppendError> {
        match key {
            KeyUse::Reused => Err(AppendError::KeyReused),
            KeyUse::New | KeyUse::Repeated => Ok(Self {
                value,
                is_repetition: key == KeyUse::Repeated,
            }),
        }
    }
}
