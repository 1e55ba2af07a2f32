//! Types and functions with the serde attributes that applications use.

use std::{collections::HashMap, fmt, str::FromStr};

use alloy_primitives::{B256, U256};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_repr::{Deserialize_repr, Serialize_repr};
use serde_with::{DeserializeFromStr, SerializeDisplay};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Tagged {
    A { x: u8 },
    B,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
pub(crate) enum Adjacent {
    A { x: u8 },
    B(u8),
    C,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
pub(crate) enum AdjacentNewtypes {
    A(u64),
    B(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) struct TaggedStruct {
    pub(crate) a: String,
    pub(crate) b: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Untagged {
    A(u8),
    B(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Inner {
    pub(crate) x: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Flat {
    #[serde(flatten)]
    pub(crate) inner: Inner,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Camel {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_fee: Option<U256>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tx_hashes: Vec<B256>,
    #[serde(rename = "type")]
    pub(crate) kind: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all(serialize = "camelCase", deserialize = "snake_case"))]
pub(crate) struct TwoNames {
    pub(crate) a_b: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Prost {
    pub(crate) id: u64,
    pub(crate) side: i32,
    pub(crate) price: Option<Inner>,
    pub(crate) tags: HashMap<String, String>,
    pub(crate) raw: bytes::Bytes,
    pub(crate) kind: Option<OneOf>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum OneOf {
    Inner(Inner),
    Number(i64),
    Nested(Box<Prost>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Pair(pub(crate) String);

impl TryFrom<String> for Pair {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.contains('/') && !text.contains(':') {
            true => Ok(Self(text)),
            false => Err("want BASE/QUOTE"),
        }
    }
}

impl From<Pair> for String {
    fn from(pair: Pair) -> Self {
        pair.0
    }
}

#[derive(Clone, Debug, PartialEq, SerializeDisplay, DeserializeFromStr)]
pub(crate) enum Side {
    Buy,
    Sell,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Buy { "buy" } else { "sell" })
    }
}

impl FromStr for Side {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "buy" => Ok(Self::Buy),
            "sell" => Ok(Self::Sell),
            _ => Err("no side"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize_repr, Deserialize_repr)]
#[repr(u64)]
pub(crate) enum Chain {
    Optimism = 10,
    Base = 8453,
}

#[derive(Clone, Debug, PartialEq, Serialize_repr, Deserialize_repr)]
#[repr(u8)]
pub(crate) enum FixSide {
    Buy = 1,
    Sell = 2,
}

bitflags::bitflags! {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub(crate) struct Flags: u8 {
        const A = 1;
        const B = 2;
    }
}

pub(crate) fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(
    from: D,
) -> Result<T, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}

pub(crate) fn scaled<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Ok(u64::deserialize(from)?.saturating_mul(1000))
}

pub(crate) fn or_empty<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u64>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
