//! Types whose serde attributes make serialization asymmetric, and groups that hold them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The side of an order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Side {
    /// A buy order.
    Buy,
    /// A variant that is never serialized.
    #[serde(skip)]
    Internal,
    /// A sell order.
    Sell,
    /// A cancellation.
    Cancel,
}

/// The client that placed an order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Client {
    /// The key under which the client's last order is stored.
    pub id: u8,
    /// The client's desk. Not serialized if `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub desk: Option<u8>,
    /// The client's fee. Not serialized if it is 7.
    #[serde(skip_serializing_if = "is_seven")]
    pub fee: u8,
}

fn is_seven(fee: &u8) -> bool {
    *fee == 7
}

impl Client {
    /// A client without a desk.
    pub fn new(id: u8, fee: u8) -> Self {
        let desk = None;
        Self { id, desk, fee }
    }
}

/// The last order of each client.
#[mosaik::group(name = "desk")]
#[derive(Debug, Default, PartialEq)]
pub struct Desk {
    orders: BTreeMap<u8, (Side, Client)>,
}

#[mosaik::group]
impl Desk {
    /// Stores an order and returns the side of the client's previous order.
    #[command]
    pub fn order(&mut self, side: Side, client: Client) -> Option<Side> {
        let last = self.orders.insert(client.id, (side, client));
        last.map(|(side, _)| side)
    }

    /// The last order of a client.
    #[query]
    pub fn last(&self, client: u8) -> Option<(Side, Client)> {
        self.orders.get(&client).cloned()
    }
}

/// A state that the wire format cannot carry, although its schema is stated.
#[mosaik::group(name = "dynamic", schema = "v1")]
#[derive(Debug, Default)]
pub struct Dynamic {
    last: serde_json::Value,
}

#[mosaik::group]
impl Dynamic {
    /// Replaces the stored value.
    #[command]
    pub fn put(&mut self, value: String) {
        self.last = value.into();
    }
}
