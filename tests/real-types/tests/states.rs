//! A state holds transactions, of which postcard carries only some.

use alloy_consensus::{TxEip1559, TxLegacy};
use mosaik::ProgramSchemas;
use serde::{Deserialize, Serialize};

macro_rules! version {
    ($module:ident { $($field:tt)* }) => {
        mod $module {
            use super::*;

            #[derive(Clone, Serialize, Deserialize)]
            struct Order { $($field)* }

            #[mosaik::group(name = "desk")]
            #[derive(Default)]
            pub struct Desk {
                last: TxEip1559,
                legacy: Vec<TxLegacy>,
                orders: Vec<Order>,
            }

            #[mosaik::group]
            impl Desk {
                #[command]
                fn place(&mut self, transaction: TxEip1559, order: Order) {
                    self.last = transaction;
                    self.orders.push(order);
                }
            }
        }
    };
}

version!(old { id: u64 });
version!(optional { id: u64, memo: Option<u8> });
version!(required { id: u64, memo: u8 });

#[test]
fn neighbours_of_transactions_gain_fields() {
    let empty = ProgramSchemas::default;
    let old = empty().with_group::<old::Desk>().unwrap();
    let diff = old.diff(&empty().with_group::<optional::Desk>().unwrap());
    assert!(diff.fits(), "{diff}");
    assert!(
        !old.diff(&empty().with_group::<required::Desk>().unwrap())
            .fits()
    );
}
