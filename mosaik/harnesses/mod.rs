//! Runs the fuzzing harnesses and the pinned formats of all layers, which only this crate links together.

mod deployment;
#[cfg(test)]
pub(crate) mod formats;
#[cfg(test)]
mod seeded;
mod tokens;

pub use mosaik_base::fuzz::Target;
