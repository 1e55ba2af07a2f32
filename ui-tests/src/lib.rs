//! Tests of the attribute macros: accepted forms and diagnostics.
//!
//! `tests/accepted/` has a module for each accepted form. `fail/` has a program for each
//! diagnostic, next to the expected output.
//! `TRYBUILD=overwrite cargo test -p mosaik-ui-tests -- --ignored` regenerates that output; review
//! it before you commit. The other tests are separate binaries. The crates `edition-2021` and
//! `strict` check the expansions under that edition and under strict lints.
