//! Programs that the attribute macros reject, with the expected diagnostics.

#[test]
#[ignore = "long"]
fn programs_that_are_wrong() {
    // Add no passing case here: trybuild would then build each program separately, which takes
    // minutes.
    trybuild::TestCases::new().compile_fail("fail/*/*.rs");
}
