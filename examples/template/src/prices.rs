//! The price list. It has no rules of its own, so a store of ready-made collections is enough.

use mosaik::collections::Map;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

/// The attribute generates the handle `PricesWriter`, which has the same fields.
#[mosaik::replicated(name = "prices", founders = 3, durable = required)]
pub struct Prices {
    pub by_symbol: Map<String, Quote>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quote {
    #[serde(with = "rust_decimal::serde::str")]
    pub price: Decimal,
}
