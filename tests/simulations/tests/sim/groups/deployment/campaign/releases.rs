//! The releases of a group, a keyed group, a store and a durable topic, each of which keeps a list of orders.
//!
//! One executable holds all releases, so most declare a name of their own, and get their real name from a builder.

use std::sync::Arc;

use anyhow::Result;
use futures::future::BoxFuture;
use mosaik::{
    Ctx, Network,
    collections::Map,
    groups::{Followed, Options},
    outbox::{EffectKey, GivenUp, Inbox, Outbox, Seen},
};
use mosaik_tests::Trade;
use serde::{Deserialize, Serialize};

/// The releases of one declaration, oldest first.
pub(super) struct Family {
    /// The Raft groups of the declaration.
    pub(super) groups: &'static [&'static str],
    pub(super) is_keyed: bool,
    pub(super) needs_disks: bool,
    pub(super) releases: &'static [Release],
}

pub(super) struct Release {
    pub(super) edit: &'static str,
    pub(super) open: Open,
    /// Whether a walk may leave this release out, and so deploy its edit together with the next one.
    pub(super) is_optional: bool,
}

type Open = fn(&Network, Options, Role) -> Arc<dyn Ledger>;

/// Keyed groups and topics have no observers, and stores have no clients. There, the two roles are the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Member,
    Observer,
    Client,
}

/// A handle of any release.
pub(super) trait Ledger: Send + Sync {
    /// Stores an order. The flag lets the call use what the release has added. Returns `false` on a read-only handle.
    fn write(&self, number: u64, has_switched: bool) -> BoxFuture<'_, Result<bool>>;
    fn read(&self) -> BoxFuture<'_, Result<Vec<u64>>>;
}

const fn required(edit: &'static str, open: Open) -> Release {
    Release {
        edit,
        open,
        is_optional: false,
    }
}

const fn optional(edit: &'static str, open: Open) -> Release {
    Release {
        edit,
        open,
        is_optional: true,
    }
}

pub(super) const GROUP: Family = Family {
    groups: &["walked"],
    is_keyed: false,
    needs_disks: false,
    releases: &[
        required("the first group", first_group::open),
        optional("add a command", commanded_group::open),
        optional("add a field and a variant", extended_group::open),
        required("reorder, and rename with aliases", aliased_group::open),
        optional("drop the aliases, add a newtype", renamed_group::open),
        required("widen the revisions", revised_group::open),
        optional("narrow the revisions", narrowed_group::open),
        required(
            "add a timer, outboxes, the inbox and `once`",
            timed_group::open,
        ),
        required(
            "rename an outbox, add `otherwise`, change period, window and limits",
            retimed_group::open,
        ),
        required("widen and remove with `previous`", converting_group::open),
        required("drop `previous`", converted_group::open),
    ],
};

pub(super) const KEYED: Family = Family {
    groups: &["walked/1", "keys:walked"],
    is_keyed: true,
    needs_disks: true,
    releases: &[
        required("the first keyed group", first_key::open),
        required("add aliases and a revision", revised_key::open),
        required("drop the aliases and the old revision", narrowed_key::open),
        required("widen and remove with `previous`", converting_key::open),
        required("drop `previous`", converted_key::open),
    ],
};

pub(super) const STORE: Family = Family {
    groups: &["walked"],
    is_keyed: false,
    needs_disks: false,
    releases: &[
        required("the first store", first_store::open),
        required("add aliases and a collection", aliased_store::open),
        optional("drop the aliases, rename a collection", renamed_store::open),
        required("widen a value, retire a collection", retiring_store::open),
        required("drop the retired types", retired_store::open),
    ],
};

/// A topic keeps its aliases for as long as it retains messages with the old names.
pub(super) const TOPIC: Family = Family {
    groups: &["topic:walked"],
    is_keyed: false,
    needs_disks: true,
    releases: &[
        required("the first topic", first_topic::open),
        optional("add a field and a variant", extended_topic::open),
        required("reorder, and rename with aliases", aliased_topic::open),
    ],
};

/// Declares a version of the order. `$trade` names its trade, and `$memo` a field that stays empty until the switch.
macro_rules! order {
    ($module:ident($trade:ident $(, $memo:ident)?) { $($field:tt)* } { $($variant:tt)* }) => {
        pub(super) mod $module {
            use super::*;

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(crate) struct Order { $($field)* }

            #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
            enum Side { $($variant)* }

            impl Order {
                pub(crate) fn new(number: u64, _has_switched: bool) -> Self {
                    Self {
                        $trade: Trade::new(number),
                        $($memo: _has_switched.then(|| number.to_string()),)?
                        ..Self::default()
                    }
                }

                pub(crate) fn number(&self) -> u64 {
                    assert!(self.side == Side::default());
                    self.$trade.number()
                }
            }
        }
    };
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Lots<T>(T);

order!(first(deal) { deal: Trade, size: u32, side: Side } { #[default] Bid });
order!(extended(deal, memo) { memo: Option<String>, deal: Trade, size: u32, side: Side } { Sell, #[default] Bid });
order!(aliased(trade, memo)
    { side: Side, size: u32, #[serde(alias = "deal")] trade: Trade, memo: Option<String> }
    { #[default] #[serde(alias = "Bid")] Buy, Sell });
order!(renamed(trade, memo) { side: Side, size: Lots<u32>, trade: Trade, memo: Option<String> } { #[default] Buy, Sell });
order!(widened(trade, memo) { side: Side, size: Lots<u64>, trade: Trade, memo: Option<String> } { #[default] Buy, Sell });
order!(reduced(trade) { side: Side, size: Lots<u64>, trade: Trade } { #[default] Buy, Sell });

/// Declares a release of the group or the keyed group. `calls` names a second command, which each write uses after the switch.
/// With `sends_early`, writes go through `once` and the outboxes after the switch, and if it is `true`, before it too.
macro_rules! group {
    (
        $handles:ident $module:ident($order:ident, $($option:tt)*)
        $(calls $command:ident)? $(; sends_early $sends:tt)? $(, from $previous:ident($($kept:ident),*))?
        $({ $($field:tt)* } { $($method:tt)* })?
    ) => {
        mod $module {
            use super::{$order::Order, *};

            #[mosaik::group(event = Order, $($option)*)]
            #[derive(Default)]
            pub(super) struct State {
                pub(super) orders: Vec<Order>,
                $($($field)*)?
            }

            #[mosaik::group]
            impl State {
                #[command]
                fn place(&mut self, ctx: &Ctx, order: Order) -> Order {
                    ctx.emit(order.clone());
                    self.orders.push(order.clone());
                    order
                }

                #[query]
                fn orders(&self) -> Vec<Order> {
                    self.orders.clone()
                }

                $(#[command]
                fn $command(&mut self, order: Order) -> u64 {
                    order.number()
                })?

                $($($method)*)?
            }

            $(impl From<$previous::State> for State {
                fn from(old: $previous::State) -> Self {
                    let orders = old.orders.iter().map(|order| Order::new(order.number(), false));
                    Self { orders: orders.collect(), $($kept: old.$kept),* }
                }
            })?

            $handles!($($command)? $(; $sends)?);
        }
    };
}

macro_rules! ledger {
    ($handle:ident $($command:ident)? $(; $sends:tt)?) => {
        impl Ledger for $handle {
            fn write(&self, number: u64, has_switched: bool) -> BoxFuture<'_, Result<bool>> {
                Box::pin(async move {
                    let (_, cursor) = self.with_cursor(self.orders()).await?;
                    let mut follower = self.follow_from(cursor);
                    let order = Order::new(number, has_switched);
                    $(if has_switched {
                        assert_eq!(self.$command(order.clone()).await?, number);
                    })?
                    $(if has_switched || $sends {
                        // Without `once`, the second request would store the order again.
                        let sent = futures::try_join!(self.request(number), self.request(number))?;
                        assert_eq!(sent, (true, true));
                    } else)? {
                        assert_eq!(self.place(order).await?.number(), number);
                    }
                    let Followed::Events { events, .. } = follower.recv().await? else {
                        anyhow::bail!("the event of order {number} is lost");
                    };
                    assert_eq!(Vec::from_iter(events.iter().map(Order::number)), [number]);
                    Ok(true)
                })
            }

            fn read(&self) -> BoxFuture<'_, Result<Vec<u64>>> {
                Box::pin(async { Ok(self.orders().await?.iter().map(Order::number).collect()) })
            }
        }
    };
}

macro_rules! single {
    ($($calls:tt)*) => {
        ledger!(StateGroup $($calls)*);
        ledger!(StateClient $($calls)*);

        pub(super) fn open(node: &Network, options: Options, role: Role) -> Arc<dyn Ledger> {
            let builder = State::group_builder(node).named("walked").options(options);
            match role {
                Role::Member => Arc::new(StateGroup::from(builder.join())),
                Role::Observer => Arc::new(StateGroup::from(builder.observe())),
                Role::Client => Arc::new(StateClient::from(builder.connect())),
            }
        }
    };
}

macro_rules! keyed {
    ($($command:ident)?) => {
        ledger!(StateClient $($command)?);

        pub(super) fn open(node: &Network, options: Options, role: Role) -> Arc<dyn Ledger> {
            let builder = State::group_builder(node).named("walked").options(options);
            match role {
                Role::Member => Arc::new(builder.host_keys().get(1)),
                Role::Observer | Role::Client => Arc::new(builder.keyed().get(1)),
            }
        }
    };
}

/// Declares a release in which a request passes through an effect, a link and the inbox before it becomes an order.
macro_rules! timed_group {
    (
        $module:ident($order:ident, $name:tt, $period:tt, sends_early = $early:tt) calls $command:ident $(, from $previous:ident)?;
        $(#[$alias:meta])? $outbox:ident($($option:tt)*) $($method:item)?
    ) => {
        group!(single $module($order, name = $name, revision = 2 $(, previous = $previous::State)?)
            calls $command; sends_early $early $(, from $previous($outbox, transfers, inbox, requests))? {
            #[outbox(run = report, then = Self::reported, $($option)*)]
            $(#[$alias])?
            pub(super) $outbox: Outbox<u64>,
            // A link finds its receiver by the declared name, and only this release declares the real one.
            #[outbox(to = timed_group::State::receive)]
            pub(super) transfers: Outbox<u64>,
            #[inbox]
            pub(super) inbox: Inbox,
            #[remember($period)]
            pub(super) requests: Seen<u64, bool>,
        } {
            #[timer(every = $period)]
            fn sort(&mut self) {
                self.orders.sort_by_key(Order::number);
            }

            #[command(once = requests[number])]
            fn request(&mut self, ctx: &Ctx, number: u64) -> bool {
                self.$outbox.send(ctx, number)
            }

            fn reported(&mut self, ctx: &Ctx, number: u64, _output: ()) {
                self.transfers.send(ctx, number);
            }

            #[command(inbox)]
            pub(super) fn receive(&mut self, ctx: &Ctx, number: u64) {
                self.place(ctx, Order::new(number, false));
            }

            $($method)?
        });
    };
}

async fn report(_: EffectKey, _: u64) -> Result<()> {
    Ok(())
}

group!(single first_group(first, name = "walk: first"));
group!(single commanded_group(first, name = "walk: commanded") calls audit);
group!(single extended_group(extended, name = "walk: extended") calls audit);
group!(single aliased_group(aliased, name = "walk: aliased") calls audit);
group!(single renamed_group(renamed, name = "walk: renamed") calls audit);
group!(single revised_group(renamed, name = "walk: revised", revision = 1..=2) calls audit);
group!(single narrowed_group(renamed, name = "walk: narrowed", revision = 2) calls audit);
timed_group!(timed_group(renamed, "walked", "1s", sends_early = false) calls audit; reports());
timed_group!(retimed_group(renamed, "walk: retimed", "2s", sends_early = true) calls audit;
    #[serde(alias = "reports")]
    filings(otherwise = Self::unreported, tries = 9, give_up_after = "1h", concurrency = 2,
        timeout = "5s", backoff = "50ms", max_backoff = "1s", limit = 100)
    fn unreported(&mut self, number: u64, why: GivenUp) {
        panic!("order {number} was given up: {why:?}");
    }
);
timed_group!(converting_group(reduced, "walk: converting", "2s", sends_early = true)
    calls review, from retimed_group; filings());
timed_group!(converted_group(reduced, "walk: converted", "2s", sends_early = true) calls review; filings());

group!(keyed first_key(first, name = "walk: first key", per = u32));
group!(keyed revised_key(aliased, name = "walk: revised key", per = u32, revision = 1..=2) calls audit);
group!(keyed narrowed_key(renamed, name = "walk: narrowed key", per = u32, revision = 2) calls audit);
group!(keyed converting_key(reduced, name = "walk: converting key", per = u32, revision = 2, previous = narrowed_key::State),
    from narrowed_key());
group!(keyed converted_key(reduced, name = "walk: converted key", per = u64, revision = 2));

macro_rules! store {
    ($module:ident($order:ident, $name:tt) $orders:ident { $($field:tt)* }) => {
        mod $module {
            use super::{$order::Order, *};

            #[mosaik::replicated(name = $name)]
            struct Book { $($field)* }

            pub(super) fn open(node: &Network, options: Options, role: Role) -> Arc<dyn Ledger> {
                let builder = Book::builder(node).named("walked").options(options);
                match role {
                    Role::Member => Arc::new(builder.writer()),
                    Role::Observer | Role::Client => Arc::new(builder.reader()),
                }
            }

            impl Ledger for BookWriter {
                fn write(&self, number: u64, has_switched: bool) -> BoxFuture<'_, Result<bool>> {
                    Box::pin(async move {
                        self.$orders.insert(number, Order::new(number, has_switched)).await?;
                        Ok(true)
                    })
                }

                store!(read $orders);
            }

            impl Ledger for BookReader {
                fn write(&self, _: u64, _: bool) -> BoxFuture<'_, Result<bool>> {
                    Box::pin(async { Ok(false) })
                }

                store!(read $orders);
            }
        }
    };
    (read $orders:ident) => {
        fn read(&self) -> BoxFuture<'_, Result<Vec<u64>>> {
            Box::pin(async {
                self.refresh().await?;
                Ok(self.view().$orders.values().map(Order::number).collect())
            })
        }
    };
}

store!(first_store(first, "walk: first store") orders { orders: Map<u64, Order> });
store!(aliased_store(aliased, "walk: aliased store") orders { orders: Map<u64, Order>, spare: Map<u64, Trade> });
store!(renamed_store(renamed, "walk: renamed store") placed {
    #[collection(name = "orders")] placed: Map<u64, Order>,
    spare: Map<u64, Trade>,
});
store!(retiring_store(widened, "walk: retiring store") placed {
    #[collection(name = "orders")] placed: Map<u64, Order>,
    #[collection(retired)] spare: Map<u64, Trade>,
});
store!(retired_store(widened, "walk: retired store") placed {
    #[collection(name = "orders")] placed: Map<u64, Order>,
    #[collection(retired)] spare: Map<(), ()>,
});

macro_rules! topic {
    ($module:ident($order:ident, $($option:tt)*)) => {
        mod $module {
            use super::{$order::Order, *};

            #[mosaik::stream(join = tag("walk: no node"), $($option)*)]
            struct Placed(Order);

            struct Topic(Network, Options);

            impl Topic {
                fn builder(&self) -> mosaik::topics::TopicBuilder<Placed> {
                    Placed::topic_builder(&self.0).named("walked").options(self.1.clone())
                }
            }

            pub(super) fn open(node: &Network, options: Options, role: Role) -> Arc<dyn Ledger> {
                let topic = Topic(node.clone(), options);
                if role == Role::Member {
                    let _member = topic.builder().join();
                }
                Arc::new(topic)
            }

            impl Ledger for Topic {
                fn write(&self, number: u64, has_switched: bool) -> BoxFuture<'_, Result<bool>> {
                    Box::pin(async move {
                        self.builder().producer().send(Placed(Order::new(number, has_switched))).await?;
                        Ok(true)
                    })
                }

                fn read(&self) -> BoxFuture<'_, Result<Vec<u64>>> {
                    Box::pin(async {
                        let mut consumer = self.builder().consumer();
                        let mut numbers = Vec::new();
                        while let Some((Placed(order), _)) = consumer.recv_stored().await? {
                            numbers.push(order.number());
                        }
                        Ok(numbers)
                    })
                }
            }
        }
    };
}

topic!(first_topic(
    first,
    name = "walk: first topic",
    retain = "1h",
    retain_bytes = "1MiB",
    lag = drop_oldest
));
topic!(extended_topic(
    extended,
    name = "walk: extended topic",
    retain = "2h",
    retain_bytes = "2MiB",
    lag = block
));
topic!(aliased_topic(
    aliased,
    name = "walk: aliased topic",
    retain = "2h",
    remember = "2h",
    queues = ["clerks"],
    bury_unreadable_after = "1h"
));
