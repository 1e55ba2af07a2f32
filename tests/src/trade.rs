//! A value with the kinds of fields that applications have, for the tests of schema evolution.
//!
//! Integers and strings take the simplest path through mosaik. A `Uuid` has a fixed length, which makes members
//! exchange their whole schemas before they admit each other. A decimal and a date reject most strings.

use std::num::ParseIntError;

use chrono::{Days, NaiveDate};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A trade whose fields all follow from one number, so that a reader can check them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trade {
    id: Uuid,
    hash: [u8; 32],
    price: Decimal,
    settles_on: NaiveDate,
}

impl Trade {
    /// Creates the trade with this number.
    pub fn new(number: u64) -> Self {
        Self {
            id: Uuid::from_u64_pair(0, number),
            hash: [number as u8; 32],
            price: Decimal { cents: number },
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

/// A price that is written as text, such as `12.50`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
struct Decimal {
    cents: u64,
}

impl From<Decimal> for String {
    fn from(price: Decimal) -> Self {
        format!("{}.{:02}", price.cents / 100, price.cents % 100)
    }
}

impl TryFrom<String> for Decimal {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<Self, ParseIntError> {
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        let cents = format!("{whole}{fraction:0<2.2}").parse()?;
        Ok(Self { cents })
    }
}
