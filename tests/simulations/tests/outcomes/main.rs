//! A new build replays the log, and must not change what an earlier build has acknowledged.

mod absent_fix;
mod behaviour;
mod builds;
mod campaign;
mod office;
mod panics;
