//! The trait for hand-written replicated state machines.

use std::ops::RangeInclusive;

use serde::{Serialize, de::DeserializeOwned};

use super::Ctx;

/// A state that all members of a group have, and the commands that change it.
///
/// Every member starts from the [`Default`] state and applies the same commands in the same order.
/// The states stay identical if [`apply`](Self::apply) depends only on the state, the command and
/// the [`Ctx`]. It must not use clocks, randomness, files or `HashMap` iteration order. The leader
/// runs each command twice: first on a hidden copy of the state, whose outcome the log records, and then like any
/// other member. A member that gets another outcome copies the leader's state.
///
/// # Panics
/// If a command panics, it changes nothing, and the caller gets the panic message as an
/// error. The group keeps running, but other calls wait while the leader copies its state
/// again. Reserve panics for bugs, and return a `Result` from a command that may
/// fail. An output that cannot be encoded or exceeds 8 MiB counts as a panic.
///
/// # Example
/// ```
/// use std::collections::BTreeMap;
///
/// use mosaik::groups::{Ctx, StateMachine};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Default)]
/// struct Bank {
///     accounts: BTreeMap<String, u64>,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// enum Command {
///     Deposit { account: String, cents: u64 },
///     Withdraw { account: String, cents: u64 },
/// }
///
/// #[derive(Debug, Serialize, Deserialize)]
/// struct Overdrawn;
///
/// impl StateMachine for Bank {
///     type Command = Command;
///     type Output = Result<u64, Overdrawn>;
///     type Query = String;
///     type Answer = Option<u64>;
///     type Snapshot = BTreeMap<String, u64>;
///
///     fn apply(&mut self, _: &Ctx, command: Command) -> Result<u64, Overdrawn> {
///         match command {
///             Command::Deposit { account, cents } => {
///                 let balance = self.accounts.entry(account).or_default();
///                 *balance += cents;
///                 Ok(*balance)
///             }
///             Command::Withdraw { account, cents } => {
///                 let balance = self.accounts.entry(account).or_default();
///                 *balance = balance.checked_sub(cents).ok_or(Overdrawn)?;
///                 Ok(*balance)
///             }
///         }
///     }
///
///     fn query(&self, account: String) -> Option<u64> {
///         self.accounts.get(&account).copied()
///     }
///
///     fn snapshot(&self) -> BTreeMap<String, u64> {
///         self.accounts.clone()
///     }
///
///     fn restore(accounts: BTreeMap<String, u64>) -> Self {
///         Self { accounts }
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no commands and queries that a group could run",
    label = "not the state of a group",
    note = "put `#[mosaik::group]` on its `impl` block, or implement `mosaik::groups::StateMachine`",
    note = "for a declared group under another name, use `{Self}::group_builder(…).named(…)`; for many, declare `per = …`"
)]
pub trait StateMachine: Default + Send + Sync + 'static {
    /// A request that changes the state.
    ///
    /// All associated types may gain variants, and fields with defaults, member by member. The book's
    /// page on schema evolution has the rules. A member whose types do not fit is refused with
    /// [`Refusal::Machine`](crate::common::error::Refusal::Machine).
    ///
    /// A member that cannot decode a command stops.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command.
    type Output: Serialize + DeserializeOwned + Send + 'static;
    /// A read-only request. Use `()` if there are no queries.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
    /// The whole state, as it is stored and sent to members that lack it.
    type Snapshot: Serialize + DeserializeOwned + Send + 'static;

    /// The revisions that [`apply`](Self::apply) can run; see [`Ctx::revision`]. A group with an empty range,
    /// or with revision 0, is refused.
    const REVISIONS: RangeInclusive<u32> = 1..=1;

    /// Applies a command to the state. Must be deterministic.
    fn apply(&mut self, ctx: &Ctx, command: Self::Command) -> Self::Output;

    /// Answers a query. No command is applied meanwhile, so it should be short.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Captures the current state. The snapshot is encoded later, while further commands are
    /// applied.
    ///
    /// No command is applied until this method returns. A state that is cheap to clone, such as a
    /// persistent map, avoids that pause.
    fn snapshot(&self) -> Self::Snapshot;

    /// Rebuilds the state from a snapshot.
    fn restore(snapshot: Self::Snapshot) -> Self;
}
