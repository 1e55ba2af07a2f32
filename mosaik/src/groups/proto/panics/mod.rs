//! Makes a panic a result that no later build changes.
//!
//! A corrected program would replay a failed command with success. So the members store where a command has
//! panicked, and skip the command there. A replica answers nothing from a new panic onwards, until these
//! two rounds have *settled* the panic:
//!
//! 1. The member asks the other members. A majority of the voters must have the same panic.
//! 2. The member sends its record. A majority of the voters must store it.
//!
//! A success needs no round, so a member with a corrected build may have acknowledged the command already.
//! Its success *overrules* an unsettled panic, and the other members copy its state.
//! So the first round also needs the result of each other build that may have answered, even if its members are away.
//! That includes a member's own earlier build, because a new build can bring a panic as well as fix one.
//!
//! A version before 0.1.4 takes no questions, so its digests show its result. The first round waits for those digests while the
//! member is connected. If it is away, no result can ever arrive, and an unchanged program must not stop at its old panics.
//! The log is then kept for a rollback.
//!
//! A member that was away gets the records before any entry, and so never runs the failed command.
//!
//! # Limits
//! The model in `tests` checks that callers get one result for each command, with three voters and either one restart or two
//! panics. It also has two counterexamples, in which a corrected build answers a success although the panic is settled. Both
//! need a member that starts with that build, and reaches no member with the record:
//!
//! - The member starts after the first round has asked, and the second round does not reach it.
//! - The member comes online through a peer that has dropped the record in a repair.
//!
//! The model is too small to show a third such case. Runs are announced only over direct connections, and passed on only in
//! replies. So the first round can miss a corrected member that has answered a success, if that member and all its contacts
//! are cut off before they reply.
//!
//! A voter that abstains also counts towards the majority of the second round, although it has stored no record.

mod builds;
mod records;
#[cfg(test)]
mod tests;
mod verdict;

pub(crate) use builds::{Announced, Build, End, Run, Runs};
pub(crate) use records::{Lacking, Overruled, Panic, Panics, Place, Question};
pub(crate) use verdict::{Answer, Reply, Round, Verdict};
