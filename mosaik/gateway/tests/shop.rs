//! A node with each kind of declaration and each kind of type, for the tests of the gateway.
//!
//! Its arguments are the number of founders, and the release: 1 or 2. The environment configures the node.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use chrono::{DateTime, NaiveDate, Utc};
use futures::{Stream, StreamExt as _, stream};
use mosaik::{
    Ctx, Network, PeerId, Producer, Topic as _,
    collections::{Cell, Counter, Lock, Map, Once, PriorityQueue, Set, SortedMap},
    json::Json,
    outbox::Seen,
    services::Caller,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Shortage {
    missing: u64,
}

/// Declares the types that the second release extends. One program cannot declare a name twice, so the node renames them.
macro_rules! release {
    ($module:ident, $till:tt, $trades:tt, $($added:tt)*) => {
        mod $module {
            use super::*;

            #[derive(Clone, Debug, Serialize, Deserialize)]
            pub(super) struct Order {
                id: Uuid,
                cents: u64,
                placed: DateTime<Utc>,
                $($added)*
            }

            #[mosaik::stream(name = $trades, retain = "1h", join = tag("never"))]
            pub(super) struct Trade {
                #[key]
                market: String,
                cents: u64,
                memo: Option<String>,
                $($added)*
            }

            #[mosaik::group(name = $till, event = u64)]
            #[derive(Default)]
            pub(super) struct Till {
                cents: u64,
                notes: Vec<String>,
                order: Option<Order>,
                #[remember("1h")]
                deposits: Seen<String, u64>,
                #[remember("1h")]
                tips: Seen<u32, u64>,
            }

            #[mosaik::group]
            impl Till {
                #[command(once = deposits[request])]
                fn deposit(&mut self, ctx: &Ctx, request: String, cents: u64) -> u64 {
                    self.cents = self.cents.saturating_add(cents);
                    ctx.emit(self.cents);
                    self.cents
                }

                #[command(once = tips[number])]
                fn tip(&mut self, number: u32) -> u64 {
                    self.cents = self.cents.saturating_add(1);
                    self.cents
                }

                #[command]
                fn withdraw(&mut self, cents: u64) -> Result<u64, Shortage> {
                    let missing = cents.saturating_sub(self.cents);
                    self.cents = self.cents.checked_sub(cents).ok_or(Shortage { missing })?;
                    Ok(self.cents)
                }

                #[command]
                fn note(&mut self, text: String) {
                    self.notes.push(text);
                }

                #[command]
                fn place(&mut self, order: Order) {
                    self.order = Some(order);
                }

                #[command]
                fn crash(&mut self) {
                    panic!("a bug");
                }

                #[query]
                fn balance(&self) -> u64 {
                    self.cents
                }

                #[query]
                fn notes(&self) -> Vec<String> {
                    self.notes.clone()
                }

                #[query]
                fn order(&self) -> Option<Order> {
                    self.order.clone()
                }
            }

            pub(super) fn join(network: &Network, founders: usize) -> Box<dyn std::any::Any> {
                let till = Till::group_builder(network).named("till");
                let trades = Trade::topic_builder(network).named("trades");
                Box::new((till.founders(founders).join(), trades.founders(founders).join()))
            }
        }
    };
}

release!(first, "first till", "first trades",);
release!(second, "second till", "second trades", #[serde(default = "venue")] venue: Uuid,);

fn venue() -> Uuid {
    Uuid::from_u128(7)
}

#[mosaik::group(name = "market", per = u32)]
#[derive(Default)]
struct Market {
    best: u32,
}

#[mosaik::group]
impl Market {
    #[command]
    fn bid(&mut self, price: u32) -> u32 {
        self.best = self.best.max(price);
        self.best
    }
}

#[mosaik::replicated(name = "shop")]
struct Shop {
    stock: Map<String, u64>,
    shelves: SortedMap<(u8, String), Side>,
    members: Set<Uuid>,
    motto: Cell<String>,
    log: mosaik::collections::Vec<u32>,
    opened: Once<NaiveDate>,
    visits: Counter,
    waiting: PriorityQueue<u8, String, i64>,
    door: Lock,
}

#[mosaik::stream(name = "ticks")]
struct Tick {
    number: u64,
}

#[mosaik::stream(name = "prices", history = 1, online_when = 0)]
struct Price {
    #[key]
    symbol: String,
    note: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Side {
    Buy,
    Sell,
}

#[derive(Debug, Serialize, Deserialize)]
enum Term {
    Zero,
    Number(f64),
    Sum(Vec<Term>),
    Pair(i8, char),
    Named { side: Side, label: Label },
}

#[derive(Debug, Serialize, Deserialize)]
struct Label(String);

#[derive(Debug, Serialize, Deserialize)]
struct Kinds {
    flag: bool,
    small: (u8, i16, u32),
    wide: (i64, u128, i128),
    ratio: f32,
    blob: Bytes,
    digest: Option<[u8; 32]>,
    list: Vec<u8>,
    five: [u16; 5],
    by_number: BTreeMap<u64, Option<Side>>,
    term: Term,
    nothing: (),
    #[serde(alias = "address")]
    ip: Option<IpAddr>,
    socket: Option<SocketAddr>,
    peer: Option<PeerId>,
    day: Option<NaiveDate>,
    #[serde(default)]
    count: u32,
}

/// Travels as JSON, because of its `details`.
#[derive(Serialize, Deserialize)]
struct Fill {
    id: u64,
    day: NaiveDate,
    details: serde_json::Value,
}

#[derive(Serialize, Deserialize)]
struct Bar {
    t: u32,
    px: u32,
}

struct Desk {
    shop: ShopWriter,
    prices: Producer<Price>,
}

#[mosaik::service(name = "desk")]
impl Desk {
    #[call(idempotent)]
    fn echo(&self, kinds: Kinds) -> Kinds {
        kinds
    }

    #[call]
    fn echo_json(&self, value: Json<serde_json::Value>) -> Json<serde_json::Value> {
        value
    }

    #[call]
    fn echo_value(&self, value: serde_json::Value) -> serde_json::Value {
        value
    }

    #[call]
    fn try_value(&self, value: serde_json::Value) -> Result<serde_json::Value, String> {
        value.get("inner").cloned().ok_or("no inner value".into())
    }

    #[call]
    fn settle(&self, fill: Fill) -> Fill {
        fill
    }

    #[call]
    fn asks(&self) -> (f32, BTreeMap<u32, u32>) {
        (0.1, [(99, 1), (100, 2)].into())
    }

    /// Returns 15 MB of JSON for one symbol, which no generated request hits.
    #[call(timeout = "60s")]
    fn bars(&self, symbol: String) -> Vec<Bar> {
        let count = if symbol == "all of them" { 600_000 } else { 1 };
        (0..count).map(|t| Bar { t, px: 312_554 }).collect()
    }

    #[call]
    fn metadata(&self, caller: &Caller) -> BTreeMap<String, String> {
        let entries = caller.metadata().iter();
        entries
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    #[call]
    fn process(&self) -> u32 {
        std::process::id()
    }

    /// Sets the motto, so that a test sees that the call has begun.
    #[call]
    async fn nap(&self, millis: u16) -> bool {
        let is_set = self.shop.motto.set("napping".into()).await.is_ok();
        tokio::time::sleep(Duration::from_millis(millis.into())).await;
        is_set
    }

    #[call(timeout = "60s")]
    async fn long_nap(&self, millis: u16) {
        tokio::time::sleep(Duration::from_millis(millis.into())).await;
    }

    /// Gives the stock a row for each number of a range.
    #[call(timeout = "60s")]
    async fn fill(&self, from: u32, to: u32) -> bool {
        let rows = (from..to).map(|number| (number.to_string(), number.into()));
        self.shop.stock.extend(rows).await.is_ok()
    }

    /// Adds five items to each collection that the gateway cannot fill at once.
    #[call]
    async fn arrange(&self) {
        let shop = &self.shop;
        for number in 0..5u8 {
            shop.log.push_back(number.into()).await.unwrap();
            let member = Uuid::from_u128(number.into());
            shop.members.insert(member).await.unwrap();
            let key = number.to_string();
            shop.waiting.insert(number % 2, key, 0).await.unwrap();
        }
    }

    #[call]
    async fn quote(&self, symbol: String, note: String) -> bool {
        self.prices.send(Price { symbol, note }).await.is_ok()
    }

    #[call]
    fn price_subscriptions(&self) -> usize {
        self.prices.consumers().len()
    }

    #[call]
    fn count(&self, to: u8) -> Result<impl Stream<Item = u8>, String> {
        match to {
            0 => Err("count further".into()),
            _ => Ok(stream::iter(1..=to)),
        }
    }

    #[call]
    fn forever(&self) -> impl Stream<Item = u8> {
        stream::iter([1]).chain(stream::pending())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [founders, release] = &arguments[..] else {
        anyhow::bail!("usage: FOUNDERS RELEASE");
    };
    let founders = founders.parse()?;
    let network = Network::builder("shop").offline().env().build().await?;
    let _release = match release.as_str() {
        "1" => first::join(&network, founders),
        _ => second::join(&network, founders),
    };
    let _markets = Market::group_builder(&network)
        .founders(founders)
        .host_keys();
    let shop = Shop::builder(&network).founders(founders).writer();
    let prices = Price::producer(&network);
    let _desk = Desk { shop, prices }.serve(&network);
    // The gateway subscribes passively, and a producer waits for an active consumer.
    tokio::spawn(Tick::consumer(&network).count());
    let ticks = Tick::producer(&network);
    tokio::spawn(async move {
        let mut number = 0;
        while ticks.send(Tick { number }).await.is_ok() {
            number += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    println!("ticket {}", network.local().ticket());
    network.run().await
}
