//! An empty crate that hosts `tests/searches.rs`.
