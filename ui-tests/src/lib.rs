//! Tests of the attribute macros: accepted forms and diagnostics.
//!
//! `tests/accepted/` has a module for each accepted form. `fail/` has a program for each
//! diagnostic, next to the expected output.
//! `MOSAIK_OVERWRITE=1 cargo test --workspace --test refused -- --ignored` regenerates that output; review
//! it before you commit. The other tests are separate binaries. The crates `edition-2021` and
//! `strict` check the expansions under that edition and under strict lints.
