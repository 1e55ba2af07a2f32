//! A value with the kinds of fields that applications have, for the tests of schema evolution.
//!
//! Integers and strings take the simplest path through mosaik. A `Uuid` has a fixed length, which makes members
//! exchange their whole schemas before they admit each other. A decimal and a date reject most strings.

use chrono::{Days, NaiveDate};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A trade whose fields all follow from one number, so that a reader can check them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trade {
    id: Uuid,
    hash: [u8; 32],
    #[serde(with = "rust_decimal::serde::str")]
    price: Decimal,
    settles_on: NaiveDate,
}

impl Trade {
    /// Creates the trade with this number.
    pub fn new(number: u64) -> Self {
        Self {
            id: Uuid::from_u64_pair(0, number),
            hash: [number as u8; 32],
            price: Decimal::from_i128_with_scale(number.into(), 2),
            settles_on: NaiveDate::default() + Days::new(number % 30_000),
        }
    }

    /// Returns the trade's number.
    ///
    /// # Panics
    /// Panics if a field has changed since [`Trade::new`].
    pub fn number(&self) -> u64 {
        let (_, number) = self.id.as_u64_pair();
        assert_eq!(*self, Self::new(number));
        number
    }
}
