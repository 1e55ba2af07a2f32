//! An empty crate that hosts `tests/sim`.
