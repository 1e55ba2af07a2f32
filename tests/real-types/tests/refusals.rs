//! A refusal names the field of a real crate's type, or the field with a real crate's adapter.

use std::time::Duration;

use alloy_consensus::{TxEip1559, TxLegacy};
use alloy_eips::eip2930::{AccessList, AccessListItem};
use mosaik::{
    ProgramSchemas,
    collections::{Cell, Value},
    testing::{Lab, Now as _},
};
use mosaik_tests::{simulate, within};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

#[track_caller]
fn refuses<T: Value>(value: T, field: &str) {
    let lab = Lab::new();
    let cell = lab.collection::<Cell<T>>("refused");
    let error = cell.set(value).now().unwrap_err().to_string();
    assert!(error.contains(field), "{error}");
}

#[test]
fn transactions_name_their_field() {
    refuses(TxLegacy::default(), "`gasPrice`");
    let transaction = TxEip1559 {
        access_list: AccessList(vec![AccessListItem::default()]),
        ..TxEip1559::default()
    };
    refuses(transaction, "`accessList`");
}

#[test]
fn adapter_that_writes_nothing_is_refused() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Patch {
        #[serde(
            skip_serializing_if = "Option::is_none",
            with = "rust_decimal::serde::str_option"
        )]
        price: Option<Decimal>,
        #[serde(with = "serde_with::rust::unwrap_or_skip")]
        size: Option<u8>,
        #[serde(with = "serde_with::rust::double_option")]
        limit: Option<Option<u8>>,
    }
    let patch = |size, limit| Patch {
        price: None,
        size,
        limit,
    };
    refuses(patch(None, Some(None)), "`size`");
    refuses(patch(Some(1), None), "`limit`");
}

#[derive(Clone, Serialize, Deserialize)]
struct Lenient {
    #[serde(with = "serde_with::As::<serde_with::DefaultOnError>")]
    size: u8,
    fee: u8,
}

#[mosaik::replicated]
struct Latest(Cell<Lenient>);

#[test]
fn hidden_error_names_its_field() {
    let error = ProgramSchemas::default()
        .with_store::<Latest>()
        .unwrap_err();
    assert!(error.to_string().contains("`Lenient.size`"), "{error}");
}

#[mosaik::group(name = "mint", founders = 1)]
#[derive(Default)]
struct Mint {
    made: Vec<TxLegacy>,
}

#[mosaik::group]
impl Mint {
    #[command]
    fn make(&mut self) {
        self.made.push(TxLegacy::default());
    }
}

#[test]
fn failed_export_is_reported() {
    simulate(1, 1, async |fleet| {
        let node = &fleet.nodes[0];
        let mint = Mint::join(node);
        within(mint.make()).await.unwrap();
        assert!(
            within(node.groups().export("mint", None, None))
                .await
                .is_err()
        );
        let reported = async {
            while !mint
                .explain()
                .to_string()
                .contains("no snapshot can be made")
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(5), reported)
            .await
            .unwrap();
    });
}
