//! Declarations in function bodies, with the same type name in several scopes.

use mosaik::declare::Declared;

fn first() -> &'static str {
    #[mosaik::stream(name = "first")]
    struct Local {
        _cents: u64,
    }
    Local::declaration().name
}

fn second() -> &'static str {
    #[mosaik::stream(name = "second")]
    struct Local;
    Local::declaration().name
}

#[test]
fn runs() {
    assert_eq!((first(), second()), ("first", "second"));
    let names: Vec<_> = here!().iter().map(|decl| decl.name()).collect();
    assert_eq!(names, ["first", "second"]);
}
