//! The time limits of simulations with many groups, and the conditions that they wait for.

use std::fmt::Debug;

use mosaik_tests::{Simulation, Wait};

pub(crate) const SIMULATION: Simulation = Simulation::lasting(3 * 3600);
pub(crate) const WAIT: Wait = Wait::secs(90).every_millis(1).backing_off();

pub(crate) fn require(holds: bool, state: impl Debug) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| format!("{state:?}"))
}
