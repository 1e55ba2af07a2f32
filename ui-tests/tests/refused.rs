//! Programs that the attribute macros reject. Each program in `fail/` lies next to its expected diagnostics.
//!
//! `TRYBUILD=overwrite` writes the diagnostics again. `tests/accepted/` has a module for each accepted form, and the crates
//! `edition-2021` and `strict` check the expansions under that edition and under strict lints.

#[test]
#[ignore = "long"]
fn programs_that_are_wrong() {
    // Without a passing case, trybuild checks all programs in one run of cargo. With one, it builds each separately.
    trybuild::TestCases::new().compile_fail("fail/*/*.rs");
}
