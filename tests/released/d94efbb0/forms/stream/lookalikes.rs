//! Valid forms that resemble the mistakes which the macros look for.

#![forbid(deprecated)]

use std::marker::PhantomData;

#[mosaik::stream(name = "transparent id")]
#[serde(transparent)]
struct Id(u64, PhantomData<()>);

#[mosaik::stream(name = "fields named like lints")]
struct Report {
    warnings: u32,
}

#[test]
fn checks_leave_the_encoding_alone() {
    let json = serde_json::to_string(&(Id(7, PhantomData), Report { warnings: 1 }));
    assert_eq!(json.unwrap(), r#"[7,{"warnings":1}]"#);
}
