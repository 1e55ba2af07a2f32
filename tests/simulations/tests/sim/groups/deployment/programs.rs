//! Three versions of an order desk, behind one interface.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};
use mosaik::{GroupError, Network};
use mosaik_tests::Trade;

use super::{Program, desk};

pub(super) type Reply<T> = BoxFuture<'static, Result<T, GroupError>>;

/// The id and the memo of each order.
pub(super) type Orders = Vec<(u64, Option<String>)>;

/// A member or a client of any version.
pub(crate) trait Desk: Send + Sync {
    /// Places an order, and returns the id in the output.
    fn place(&self, id: u64, memo: Option<&str>) -> Reply<u64>;
    fn orders(&self) -> Reply<Orders>;
    /// The programs of an observer and a client with the same types, as far as the declaration has such roles.
    fn readers(&self) -> Vec<Program>;
}

/// An observer of a store, as the function that reads its orders.
pub(super) struct StoreReader(pub(super) Box<dyn Fn() -> Reply<Orders> + Send + Sync>);

impl Desk for StoreReader {
    fn place(&self, _: u64, _: Option<&str>) -> Reply<u64> {
        panic!("a reader cannot write")
    }

    fn orders(&self) -> Reply<Orders> {
        self.0()
    }

    fn readers(&self) -> Vec<Program> {
        Vec::new()
    }
}

/// Makes a [`StoreReader`] that refreshes `$store`, and then collects `$orders`.
macro_rules! store_reader {
    ($store:ident, $orders:expr) => {
        Arc::new(StoreReader(Box::new(move || {
            let $store = $store.clone();
            Box::pin(async move {
                $store.refresh().await?;
                Ok($orders.collect())
            })
        })))
    };
}
pub(super) use store_reader;

macro_rules! desks {
    ($($handle:ty),+) => {$(
        impl super::Desk for $handle {
            fn place(&self, id: u64, memo: Option<&str>) -> Reply<u64> {
                let (desk, order) = (self.clone(), Order::new(id, memo));
                async move { Ok(desk.place(order).await?.id) }.boxed()
            }

            fn orders(&self) -> Reply<Orders> {
                let desk = self.clone();
                async move { Ok(desk.orders().await?.iter().map(Order::parts).collect()) }.boxed()
            }

            fn readers(&self) -> Vec<Program> {
                vec![
                    |node| Arc::new(StateGroup::from(desk(node).observe())),
                    |node| Arc::new(StateClient::from(desk(node).connect())),
                ]
            }
        }
    )+};
}

/// Declares a store with every kind of collection.
macro_rules! book {
    ($name:literal) => {
        use mosaik::collections as c;

        #[mosaik::replicated(name = $name, founders = 3, voters = 3)]
        struct Book {
            open: c::Map<u64, Order>,
            queue: c::PriorityQueue<u8, u64, Order>,
            ids: c::Set<u64>,
            count: c::Counter,
            lock: c::Lock,
            first: c::Once<Order>,
            last: c::Cell<Order>,
            log: c::Vec<Order>,
        }

        pub(crate) fn book(network: &Network) -> impl super::Desk + use<> {
            Book::builder(network)
                .named("desk")
                .command_timeout(PATIENCE)
                .writer()
        }

        impl super::Desk for BookWriter {
            fn place(&self, id: u64, memo: Option<&str>) -> Reply<u64> {
                let (book, order) = (self.clone(), Order::new(id, memo));
                async move {
                    book.open.insert(id, order.clone()).await?;
                    book.queue.insert(1, id, order.clone()).await?;
                    book.ids.insert(id).await?;
                    book.count.add(1).await?;
                    book.last.set(order.clone()).await?;
                    drop(book.first.set(order).await?);
                    book.transaction(|book| book.open.get(&id).map(|o| book.log.push_back(o)))
                        .await?;
                    Ok(book.open.remove(id).await?.unwrap().id)
                }
                .boxed()
            }

            fn orders(&self) -> Reply<Orders> {
                let book = self.clone();
                async move {
                    book.refresh().await?;
                    Ok(book.view().log.iter().map(Order::parts).collect())
                }
                .boxed()
            }

            fn readers(&self) -> Vec<Program> {
                vec![|node| {
                    let book = Book::builder(node).named("desk").reader();
                    store_reader!(book, book.view().log.iter().map(Order::parts))
                }]
            }
        }
    };
}

/// Longer than any fault in these tests.
pub(super) const PATIENCE: std::time::Duration = std::time::Duration::from_secs(120);

pub(super) mod v1 {
    use super::*;

    #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
    pub(crate) struct Order {
        id: u64,
        /// Makes the compared form of an output differ from the sent form.
        #[serde(skip_serializing_if = "Option::is_none")]
        limit: Option<u64>,
        trade: Trade,
    }

    impl Order {
        fn new(id: u64, _: Option<&str>) -> Self {
            Self {
                id,
                limit: id.is_multiple_of(2).then_some(id),
                trade: Trade::new(id),
            }
        }

        fn parts(&self) -> (u64, Option<String>) {
            assert_eq!(self.trade.number(), self.id);
            (self.id, None)
        }
    }

    #[mosaik::group(name = "desk 1", founders = 3, voters = 3)]
    #[derive(Debug, Default)]
    pub(crate) struct State {
        orders: Vec<Order>,
    }

    #[mosaik::group]
    impl State {
        #[command]
        pub(crate) fn place(&mut self, order: Order) -> Order {
            self.orders.push(order.clone());
            order
        }

        #[query]
        pub(crate) fn orders(&self) -> Vec<Order> {
            self.orders.clone()
        }
    }

    desks!(StateGroup, StateClient);
    book!("book 1");
}

/// Adds fields and a command.
pub(crate) mod v2 {
    use super::*;

    #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
    pub(crate) struct Order {
        memo: Option<String>,
        limit: Option<u64>,
        trade: Trade,
        pub(super) id: u64,
    }

    impl Order {
        pub(super) fn new(id: u64, memo: Option<&str>) -> Self {
            Self {
                id,
                limit: id.is_multiple_of(2).then_some(id),
                trade: Trade::new(id),
                memo: memo.map(Into::into),
            }
        }

        pub(super) fn parts(&self) -> (u64, Option<String>) {
            assert_eq!(self.trade.number(), self.id);
            (self.id, self.memo.clone())
        }
    }

    #[mosaik::group(name = "desk 2", founders = 3, voters = 3)]
    #[derive(Debug, Default)]
    pub(crate) struct State {
        /// Counts the orders since the switch.
        #[serde(default)]
        counts: u64,
        pub(super) orders: Vec<Order>,
    }

    #[mosaik::group]
    impl State {
        #[command]
        pub(crate) fn place(&mut self, ctx: &mosaik::Ctx, order: Order) -> Order {
            self.counts += u64::from(ctx.schema_has("State.counts"));
            self.orders.push(order.clone());
            order
        }

        #[command]
        pub(crate) fn take_counts(&mut self) -> u64 {
            std::mem::take(&mut self.counts)
        }

        #[query]
        pub(crate) fn counts(&self) -> u64 {
            self.counts
        }

        #[query]
        pub(crate) fn orders(&self) -> Vec<Order> {
            self.orders.clone()
        }
    }

    desks!(StateGroup, StateClient);
    book!("book 2");
}

/// Declares a version that changes the list to a map. Its `From` panics unless all ids exceed `$least`.
macro_rules! with_map {
    ($module:ident, $least:literal) => {
        pub(crate) mod $module {
            use super::{v2::Order, *};

            #[mosaik::group(name = "desk 2", founders = 3, voters = 3, previous = v2::State)]
            #[derive(Debug, Default)]
            pub(crate) struct State {
                orders: std::collections::BTreeMap<u64, Order>,
            }

            impl From<v2::State> for State {
                fn from(old: v2::State) -> Self {
                    assert!(
                        old.orders.iter().all(|order| order.id > $least),
                        "an order has no id"
                    );
                    Self {
                        orders: (0..).zip(old.orders).collect(),
                    }
                }
            }

            #[mosaik::group]
            impl State {
                #[command]
                pub(crate) fn place(&mut self, order: Order) -> Order {
                    self.orders.insert(self.orders.len() as u64, order.clone());
                    order
                }

                #[query]
                pub(crate) fn orders(&self) -> Vec<Order> {
                    self.orders.values().cloned().collect()
                }
            }

            desks!(StateGroup, StateClient);
        }
    };
}

with_map!(v3, 0);
with_map!(fragile, 1);
