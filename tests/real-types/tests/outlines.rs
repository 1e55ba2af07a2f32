//! A real crate's type makes a message travel as JSON, and the fields beside it are still compared.

use alloy_consensus::{Receipt, TxEnvelope};
use mosaik::{ProgramSchemas, SchemaDiff, collections::Value};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Old<T> {
    part: T,
    qty: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Renamed<T> {
    part: T,
    size: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Extended<T> {
    memo: Option<String>,
    qty: u64,
    part: T,
}

fn diff<Deployed: Value, Next: Value>() -> SchemaDiff {
    let deployed = ProgramSchemas::default().with_topic::<Deployed>("fills");
    let next = ProgramSchemas::default().with_topic::<Next>("fills");
    deployed.unwrap().diff(&next.unwrap())
}

#[track_caller]
fn check<T: Value>() {
    for fitting in [diff::<Old<T>, Old<T>>(), diff::<Old<T>, Extended<T>>()] {
        assert!(fitting.fits(), "{fitting}");
    }
    let renamed = diff::<Old<T>, Renamed<T>>();
    assert!(!renamed.fits(), "{renamed}");
    assert!(renamed.to_string().contains("`Renamed.size`"), "{renamed}");
}

#[test]
fn renamed_neighbour_of_a_self_describing_type_is_found() {
    check::<Decimal>();
    check::<Vec<(Decimal, Decimal)>>();
    check::<serde_json::Value>();
    check::<Receipt>();
    check::<TxEnvelope>();
}
