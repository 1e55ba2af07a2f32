//! Commands that store a new field or variant before the switch.

use futures::FutureExt as _;
use mosaik::{Ctx, collections::Vec as Sequence, sim::Conditions};
use mosaik_tests::{Observed, Trade};

use super::{
    programs::{Orders, Reply, StoreReader, store_reader},
    *,
};
use crate::log::capture;

macro_rules! desks {
    ($($handle:ty),+) => {$(
        impl Desk for $handle {
            fn place(&self, id: u64, _: Option<&str>) -> Reply<u64> {
                let desk = self.clone();
                async move { desk.place(id).await }.boxed()
            }

            fn orders(&self) -> Reply<Orders> {
                let desk = self.clone();
                async move { desk.orders().await }.boxed()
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

/// Declares a desk whose command stores `$stored` for the order `$id`, and a store of such orders.
macro_rules! version {
    ($module:ident, $name:literal, {$($field:tt)*}, {$($variant:ident),+}, |$id:ident| $stored:expr) => {
        mod $module {
            use super::*;

            #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
            enum Status { $($variant),+ }

            #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
            struct Order { id: u64, status: Status, $($field)* }

            fn order($id: u64) -> Order {
                $stored
            }

            #[mosaik::group(name = $name, founders = 3, voters = 3)]
            #[derive(Debug, Default)]
            struct State {
                orders: Vec<Order>,
                last: Trade,
                /// The book advises such a collection for large states.
                by_id: imbl::OrdMap<u64, Status>,
            }

            #[mosaik::group]
            impl State {
                #[command]
                fn place(&mut self, id: u64) -> u64 {
                    self.orders.push(order(id));
                    self.last = Trade::new(id);
                    self.by_id.insert(id, Status::Open);
                    id
                }

                #[command]
                fn has_member(&mut self, ctx: &Ctx, path: String) -> bool {
                    ctx.schema_has(&path)
                }

                /// An order with a value in its new field counts as having a memo.
                #[query]
                fn orders(&self) -> Orders {
                    let parts = |one: &Order| (one.id, format!("{one:?}").contains("Some").then(String::new));
                    self.orders.iter().map(parts).collect()
                }

                /// A state that is encoded and decoded gets another address.
                #[query]
                fn address(&self) -> u64 {
                    self.orders.as_ptr() as u64
                }
            }

            desks!(StateGroup, StateClient);

            impl Desk for mosaik::collections::VecWriter<Order> {
                fn place(&self, id: u64, _: Option<&str>) -> Reply<u64> {
                    let book = self.clone();
                    async move { book.push_back(order(id)).await.map(|_| id) }.boxed()
                }

                fn orders(&self) -> Reply<Orders> {
                    let book = self.clone();
                    store_reader!(book, book.iter().map(|one| (one.id, None))).orders()
                }

                fn readers(&self) -> Vec<Program> {
                    vec![|node| {
                        let book = Sequence::<Order>::builder(node, "desk").reader();
                        store_reader!(book, book.iter().map(|one| (one.id, None)))
                    }]
                }
            }

            #[allow(dead_code, reason = "the tests observe only one version")]
            pub(super) const OBSERVER: Program = |network| Arc::new(StateGroup::from(desk(network).observe()));

            /// The place of the orders in the memory of a member.
            #[allow(dead_code, reason = "the tests ask only one version")]
            pub(super) async fn address(network: &Network) -> u64 {
                let member = StateGroup::from(desk(network).upgrade_after(Duration::ZERO).join());
                member.address().await.unwrap()
            }

            /// Asks in the log whether the group has switched to the field `at`.
            #[allow(dead_code, reason = "not every version has that field")]
            pub(super) fn has_field(network: &Network) -> Reply<bool> {
                let member = StateGroup::from(desk(network).upgrade_after(Duration::ZERO).join());
                async move { member.has_member("Order.at".into()).await }.boxed()
            }

            /// Forces a new cluster on a member, and returns whether that has succeeded.
            #[allow(dead_code, reason = "the tests recover only one version")]
            pub(super) async fn recover(network: &Network) -> bool {
                let member = desk::<State>(network).upgrade_after(Duration::ZERO).join();
                member.recover().await.is_ok()
            }

            /// The program with the group, the program with the store, and the group without a delay.
            pub(super) const PROGRAMS: [Program; 3] = [
                |network| Arc::new(StateGroup::from(desk(network).join())),
                |network| Arc::new(Sequence::<Order>::builder(network, "desk").founders(3).voters(3).writer()),
                |network| Arc::new(StateGroup::from(desk(network).upgrade_after(Duration::ZERO).join())),
            ];
        }
    };
}

version!(old, "early 1", {}, { Open, Closed }, |id| Order { id, status: Status::Open });
version!(field, "early 2", { at: Option<u64> }, { Open, Closed }, |id| Order {
    id,
    status: Status::Open,
    at: Some(id),
});
// The same types as `field`, from a program that leaves the field alone.
version!(quiet, "early 3", { at: Option<u64> }, { Open, Closed }, |id| Order { id, status: Status::Open, at: None });
// The same types again, from a program that fills the field from the second order on.
version!(late, "early 6", { at: Option<u64> }, { Open, Closed }, |id| Order {
    id,
    status: Status::Open,
    at: (id > 1).then_some(id),
});
version!(middle, "early 4", {}, { Open, Held, Closed }, |id| Order { id, status: Status::Held });
version!(last, "early 5", {}, { Open, Closed, Held }, |id| Order { id, status: Status::Held });
version!(priced, "early 7", { price: Price }, { Open, Closed }, |id| Order {
    id,
    status: Status::Open,
    price: Price::Text("1.5".into()),
});
version!(priced_field, "early 8", { price: Price, at: Option<u64> }, { Open, Closed }, |id| Order {
    id,
    status: Status::Open,
    price: Price::Text(if id == MISREAD { "1.5 " } else { "1.5" }.into()),
    at: Some(id),
});

/// The id of an order whose price is decoded as another price.
const MISREAD: u64 = 999;

/// One sample cannot be written, so each snapshot of a state with a price is compared with that state.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
enum Price {
    Text(#[serde(deserialize_with = "trim")] String),
    #[serde(skip_serializing)]
    Legacy,
}

fn trim<'de, D: serde::Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let text: String = serde::Deserialize::deserialize(input)?;
    Ok(text.trim().into())
}

impl Deployment {
    /// Ends the hold of the switch, and places an order on the leader: before that end, or this many milliseconds after it.
    /// Returns whether the order precedes the switch in the log.
    async fn place_around_release(
        &self,
        delay: Option<u64>,
        has_field: fn(&Network) -> Reply<bool>,
    ) -> bool {
        // The leader's count then takes 20 ms, and misses an order that arrives meanwhile.
        self.world.set_conditions(Conditions {
            latency: Duration::from_millis(10),
            ..Conditions::default()
        });
        let at = self.leading_host().await;
        let Some(delay) = delay else {
            self.place(at).await;
            self.upgrade(at, Upgrade::Release).await.unwrap();
            return true;
        };
        self.upgrade(at, Upgrade::Release).await.unwrap();
        self.world.sleep(Duration::from_millis(delay)).await;
        let asked = self.on(at, |(network, _)| has_field(&network));
        let ((), has_switched) = futures::join!(self.place(at), asked);
        !has_switched.unwrap()
    }

    pub(super) async fn leading_host(&self) -> usize {
        let report = self.on(0, async |(network, _)| {
            network.groups().report("desk").await
        });
        let leader = report.await.unwrap().best().unwrap().leader;
        let mut hosts = self.hosts.iter();
        hosts.position(|host| Some(host.peer()) == leader).unwrap()
    }

    /// Replaces each member with `program`, which has no delay, while the switch is held. Places no order.
    async fn start_held(&self, program: Program) {
        self.upgrade(0, Upgrade::Hold).await.unwrap();
        for at in 0..3 {
            self.start(at, program).await;
            self.until_all_vote(at).await;
        }
    }

    /// Checks that the switch does not come, and that each member explains the reason with `words`.
    async fn check_held(&self, words: &str) {
        self.world.sleep(Duration::from_secs(11 * 60)).await;
        assert_eq!(self.schema(0).await.number, 0);
        for at in 0..3 {
            check_words(&self.node(at).0.explain().to_string(), words);
        }
    }
}

#[test]
#[ignore = "heavy"]
fn early_field_on_one_member_holds_switch_until_order() {
    capture(|log| {
        with_deployment(7, true, [old::PROGRAMS[0]; 3], async |deployment| {
            deployment.deploy(quiet::PROGRAMS[0]).await;
            // A member that has just restarted follows. Only this member fills the field.
            deployment.start(2, field::PROGRAMS[0]).await;
            for _ in 0..5 {
                deployment.place(2).await;
            }
            let peer = deployment.hosts[2].peer();
            let values = format!("5 early values of `Order.at` on {}", peer.short());
            deployment.check_held(&values).await;
            assert_eq!(deployment.memos(2).await, 5);
            check_words(&deployment.schema(0).await.to_string(), &values);
            let warnings = log.warnings("`Order.at`");
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            check_words(&warnings[0], "Ctx::schema_has");

            assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
            assert_eq!(deployment.memos(2).await, 0);
            assert_eq!(log.warnings(&format!("has reset {values}")).len(), 1);
            assert_eq!(
                log.warnings("has reset the early values of `Order.at`")
                    .len(),
                1
            );
        });
    });
}

#[test]
#[ignore = "heavy"]
fn early_variant_holds_switch_until_program_is_corrected() {
    for program in [middle::PROGRAMS[0], last::PROGRAMS[0]] {
        with_deployment(8, true, [old::PROGRAMS[0]; 3], async |deployment| {
            // After a restart of all members, an appended variant otherwise switches at once.
            // A kill leaves no snapshot, so the replay stores the first early value.
            for host in &deployment.hosts[..3] {
                host.kill().await;
            }
            for at in 0..3 {
                deployment.start(at, program).await;
            }
            deployment.place(0).await;
            deployment
                .check_held("2 early values of `Status::Held`")
                .await;

            deployment.deploy(quiet::PROGRAMS[0]).await;
            deployment.world.sleep(Duration::from_secs(11 * 60)).await;
            assert_eq!(deployment.schema(0).await.number, 1);
            assert_eq!(deployment.memos(0).await, 0);
        });
    }
}

#[test]
#[ignore = "long"]
fn early_value_just_before_the_switch_is_kept() {
    let outcomes = [None, Some(0), Some(10), Some(30), Some(1000)].map(|delay| {
        let mut outcome = (false, 0);
        with_deployment(10, false, [old::PROGRAMS[0]; 3], async |deployment| {
            deployment.start_held(late::PROGRAMS[2]).await;
            let is_early = deployment
                .place_around_release(delay, late::has_field)
                .await;
            let is_decided = async || {
                let schema = deployment.schema(0).await;
                schema.number == 1 || schema.to_string().contains("early value")
            };
            deployment.until_async("switched or held", is_decided).await;
            for at in 0..3 {
                assert_eq!(deployment.memos(at).await, 1, "after {delay:?} ms");
            }
            outcome = (is_early, deployment.schema(0).await.number);
        });
        outcome
    });
    // The orders must lie before the count, between the count and the switch, and after the switch.
    assert_matches!(outcomes, [(true, 0), (true, 1), .., (false, 1)]);
}

#[test]
#[ignore = "long"]
fn recovery_that_replays_the_switch_keeps_early_value() {
    let schemas = [3, 9].map(|delay| {
        let mut schema = 0;
        Simulation::DEFAULT.seed(10).hosts(3).run(async |world| {
            let deployment = Deployment::found(world, true, [old::PROGRAMS[0]; 3]).await;
            deployment.start_held(late::PROGRAMS[2]).await;
            let leader = deployment.leading_host().await;
            let placed = deployment.place_around_release(Some(0), late::has_field);
            assert!(placed.await);

            // A snapshot follows each committed switch, so the followers must die before they acknowledge this one. The
            // leader proposes it about when the order is committed, and would have their answers 20 ms later.
            world.sleep(Duration::from_millis(delay)).await;
            let followers = [1, 2].map(|step| &deployment.hosts[(leader + step) % 3]);
            join_all(followers.map(Host::kill)).await;
            let recover = async |(network, _): Node| late::recover(&network).await;
            let is_recovered = async || deployment.on(leader, recover).await;
            deployment.until_async("recovered", is_recovered).await;

            assert_eq!(deployment.memos(leader).await, 1, "after {delay} ms");
            schema = deployment.schema(leader).await.number;
        });
        schema
    });
    // The early value holds a new switch back, so only the replayed one can have changed the schema.
    assert!(schemas.contains(&1), "no recovery has replayed the switch");
}

#[test]
#[ignore = "long"]
fn switch_without_early_values_does_not_rebuild_the_state() {
    for order in [Upgrade::Release, Upgrade::Now] {
        with_deployment(12, true, [old::PROGRAMS[0]; 3], async |deployment| {
            deployment.upgrade(0, Upgrade::Hold).await.unwrap();
            deployment.deploy(quiet::PROGRAMS[2]).await;
            let addresses = || {
                join_all((0..3).map(|at| {
                    deployment.on(at, async |(network, _)| quiet::address(&network).await)
                }))
            };
            let before = addresses().await;
            deployment.upgrade(0, order).await.unwrap();
            let is_switched = async || deployment.schema(0).await.number == 1;
            deployment.until_async("switched", is_switched).await;
            assert_eq!(addresses().await, before, "{order:?}");
        });
    }
}

#[test]
#[ignore = "long"]
fn early_field_on_an_observer_is_reset_by_the_switch() {
    with_deployment(13, true, [old::PROGRAMS[0]; 3], async |deployment| {
        deployment.world.require_equal_replicas();
        deployment.upgrade(0, Upgrade::Hold).await.unwrap();
        deployment.deploy(quiet::PROGRAMS[2]).await;
        deployment.start(3, field::OBSERVER).await;
        deployment.place(3).await;
        assert!(deployment.memos(3).await > 0);
        let is_counted = async || !deployment.schema(0).await.early.is_empty();
        deployment.until_async("counted", is_counted).await;

        deployment.upgrade(0, Upgrade::Release).await.unwrap();
        let is_reset = async || deployment.memos(3).await == 0;
        deployment.until_async("reset", is_reset).await;
    });
}

#[test]
#[ignore = "long"]
fn early_field_after_count_is_repaired() {
    // A steady leader notices the release up to 250 ms late, and only then counts. The seed repeats that moment in each
    // run, so a bisection finds a delay that puts the order between the count and the switch.
    let mut delays = 0..512;
    while !delays.is_empty() {
        let delay = u64::midpoint(delays.start, delays.end);
        match check_field_on_follower(delay) {
            Arrival::BeforeCount => delays.start = delay + 1,
            Arrival::BeforeSwitch => return,
            Arrival::AfterSwitch => delays.end = delay,
        }
    }
    panic!("no order has arrived between the count and the switch");
}

/// The place of an order among the steps of a switch.
enum Arrival {
    BeforeCount,
    BeforeSwitch,
    AfterSwitch,
}

/// Places an order `delay` milliseconds after the release of the switch, while only one follower fills the new field.
/// If the order precedes the switch, checks that the switch is held back, or that the follower is repaired.
fn check_field_on_follower(delay: u64) -> Arrival {
    println!("delay: {delay} ms");
    let mut arrival = Arrival::AfterSwitch;
    with_deployment(14, true, [old::PROGRAMS[0]; 3], async |deployment| {
        // No seal has a digest of so many orders.
        join_all((0..1200).map(|_| deployment.place(0))).await;
        deployment.upgrade(0, Upgrade::Hold).await.unwrap();
        deployment.deploy(quiet::PROGRAMS[2]).await;
        // A member that has just restarted follows. Only this member fills the field.
        deployment.start(2, field::PROGRAMS[2]).await;
        deployment.until_all_vote(2).await;
        let leader = deployment.leading_host().await;
        let placed = deployment.place_around_release(Some(delay), quiet::has_field);
        if !placed.await {
            return;
        }

        let explained = |at: usize| deployment.node(at).0.explain().to_string();
        let is_found = || explained(2).contains("the states differ");
        let is_held = || explained(leader).contains("held back by 1 early value");
        let is_decided = async || is_found() || is_held();
        deployment.until_async("found or held", is_decided).await;
        if is_found() {
            assert_eq!(deployment.schema(0).await.number, 1);
            assert_eq!(deployment.memos(2).await, 0);
            arrival = Arrival::BeforeSwitch;
        } else {
            assert_eq!(deployment.schema(0).await.number, 0);
            assert_eq!(deployment.memos(2).await, 1);
            arrival = Arrival::BeforeCount;
        }
    });
    arrival
}

#[test]
#[ignore = "long"]
fn export_with_early_value_is_compared() {
    with_deployment(11, false, [priced::PROGRAMS[0]; 3], async |deployment| {
        deployment.upgrade(0, Upgrade::Hold).await.unwrap();
        deployment.start(2, priced_field::PROGRAMS[0]).await;
        deployment.until_all_vote(2).await;
        let export = async |(node, _): Node| {
            let exporting = node.groups().export("desk", Some(node.local().id()), None);
            exporting.await?.collect().await.map(drop)
        };
        deployment.place(2).await;
        assert!(deployment.memos(2).await > 0);
        deployment.on(2, export).await.unwrap();

        // With two programs, the next order would make the replicas differ.
        for at in 0..2 {
            deployment.start(at, priced_field::PROGRAMS[0]).await;
            deployment.until_all_vote(at).await;
        }
        let placed = deployment.on(2, |(_, desk)| desk.place(MISREAD, None));
        placed.await.unwrap();
        let refused = deployment.on(2, export).await.unwrap_err();
        check_words(&refused.to_string(), "another value");
    });
}

#[test]
#[ignore = "long"]
fn store_refuses_early_field_and_variant() {
    with_deployment(9, true, [old::PROGRAMS[1]; 3], async |deployment| {
        for (program, words) in [
            (field::PROGRAMS[1], "`Order.at` has a value"),
            (last::PROGRAMS[1], "lacks `Status::Held`"),
        ] {
            deployment.start(2, program).await;
            deployment.until_all_vote(2).await;
            let refused = deployment.on(2, |(_, desk)| desk.place(9, None)).await;
            check_words(&refused.unwrap_err().to_string(), words);
        }
    });
}
