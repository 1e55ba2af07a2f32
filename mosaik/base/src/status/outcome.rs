//! Whether a failed call or write has taken effect. Services and groups share these types, and neither may use the other.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Whether a failed call or write has taken effect, and so whether you can safely send it again.
///
/// The errors of services, groups, stores, keyed groups and durable topics return it from their method `outcome`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// The request has had no effect and never will, so it is safe to repeat.
    ///
    /// For a call, either no handler has started or each handler has rejected the call. For a write, the state is unchanged.
    DidNotRun,
    /// The request may have taken effect, or may still do so. Repeat it only if it is idempotent.
    ///
    /// The handler of a call may also have run in part.
    MayHaveRun,
    /// The handler has produced a response, or the first items of a stream.
    Ran,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DidNotRun => "did not run",
            Self::MayHaveRun => "may have run",
            Self::Ran => "ran",
        })
    }
}

/// A failed write, in a form that a service's handler can return to its caller.
///
/// Errors such as `GroupError` cannot be serialized, and their text alone doesn't tell a program whether it may retry.
/// This type keeps both the text and the [`Outcome`]. The operator `?` makes it from a `GroupError`, a `KeyError`, an
/// `AppendError`, a `CommitError` or a `CallError`.
///
/// The outcome describes only the write that failed. If a handler makes several writes, the earlier ones stay applied.
/// A durable producer's `send_all` and `flush` count as several writes, so don't repeat them because of the outcome.
/// Converting a `GroupError::Timeout` stops the retries of its command, which may still be applied once.
///
/// # Examples
///
/// ```
/// use mosaik::{collections::MapWriter, services::{Outcome, WriteError}};
///
/// struct Desk(MapWriter<String, u64>);
///
/// #[mosaik::service(name = "limit desk")]
/// impl Desk {
///     #[call]
///     async fn set_limit(&self, account: String, cents: u64) -> Result<(), WriteError> {
///         self.0.insert(account, cents).await?;
///         Ok(())
///     }
/// }
///
/// async fn raise_limit(desk: &DeskClient) {
///     // The call can fail, and so can the write. One error type covers both.
///     let response = desk.set_limit("ada".into(), 500).await;
///     match response.unwrap_or_else(|error| Err(error.into())) {
///         Ok(()) => println!("stored"),
///         Err(error) if error.outcome() == Outcome::DidNotRun => println!("not stored: {error}"),
///         Err(error) => println!("check before you retry: {error}"),
///     }
/// }
/// # fn main() {}
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct WriteError {
    outcome: Outcome,
    reason: String,
}

impl WriteError {
    /// Creates an error with an outcome of your choice, for example `MayHaveRun` if only the second of two writes has failed.
    pub fn new(outcome: Outcome, reason: impl fmt::Display) -> Self {
        let reason = reason.to_string();
        Self { outcome, reason }
    }

    /// Whether the write was applied, as the original error reported it.
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }
}
