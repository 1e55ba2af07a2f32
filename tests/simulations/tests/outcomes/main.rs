//! The leader's run of a call is its only outcome, whatever the other members and later builds make of that call.

mod builds;
mod campaign;
mod edits;
mod office;
mod panics;
mod random;
mod recoveries;
mod restarts;
