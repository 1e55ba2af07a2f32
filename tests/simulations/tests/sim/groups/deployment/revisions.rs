//! Groups whose commands change their behaviour. From revision 2, an order gets its revision as its memo.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik::{
    Ctx, Group, Network, ProgramSchemas,
    groups::{Application, Export, GroupBuilder, GroupClient, ImportError, StateMachine, Upgrade},
};
use mosaik_tests::{Observed as _, Trade};

use super::{
    Deployment, Program, check_words, desk,
    programs::{Desk, Orders, PATIENCE, Reply},
    with_deployment, with_hosts, with_idle_hosts,
};

const UPGRADE_AFTER: Duration = Duration::from_secs(20);

fn memo(ctx: &Ctx) -> Option<String> {
    (ctx.revision() >= 2).then(|| ctx.revision().to_string())
}

macro_rules! version {
    ($module:ident($($option:tt)*) { $($field:tt)* }) => {
        version!($module($($option)*) { $($field)* } StateGroup StateClient: vec![
            |node| Arc::new(StateGroup::from(trio(desk(node)).observe())),
            |node| Arc::new(StateClient::from(desk(node).connect())),
        ]);
    };
    (keyed $module:ident($($option:tt)*)) => {
        version!($module(per = u32, $($option)*) {} StateClient: vec![
            |node| Arc::new(desk::<State>(node).keyed().get(7)),
        ]);
    };
    ($module:ident($($option:tt)*) { $($field:tt)* } $($handle:ident)*: $readers:expr) => {
        mod $module {
            use super::*;

            #[mosaik::group($($option)*)]
            #[derive(Default)]
            pub(super) struct State {
                pub(super) orders: Orders,
                pub(super) last: Trade,
                $($field)*
            }

            #[mosaik::group]
            impl State {
                #[command]
                fn place(&mut self, ctx: &Ctx, id: u64) -> u64 {
                    self.orders.push((id, memo(ctx)));
                    self.last = Trade::new(id);
                    id
                }

                #[query]
                fn orders(&self) -> Orders {
                    self.orders.clone()
                }
            }

            $(impl Desk for $handle {
                fn place(&self, id: u64, _: Option<&str>) -> Reply<u64> {
                    let desk = self.clone();
                    async move { desk.place(id).await }.boxed()
                }

                fn orders(&self) -> Reply<Orders> {
                    let desk = self.clone();
                    async move { desk.orders().await }.boxed()
                }

                fn readers(&self) -> Vec<Program> {
                    $readers
                }
            })*
        }
    };
}

version!(one(name = "revision 1") {});
version!(both(name = "revisions 1 and 2", revision = 1..=2) {});
version!(two(name = "revision 2", revision = 2) {});
version!(wider(name = "revised types", revision = 1..=3) { note: Option<u8> });
version!(converted(name = "revised conversion", revision = 3, previous = both::State) { pub(super) count: u8 });
version!(reread(name = "revised bytes", revision = 1..=2) { nothing: () });
version!(keyed keyed_one(name = "keyed revision 1"));
version!(keyed keyed_both(name = "keyed revisions", revision = 1..=2));

impl From<both::State> for converted::State {
    fn from(old: both::State) -> Self {
        Self {
            orders: old.orders,
            last: old.last,
            count: 0,
        }
    }
}

#[derive(Default)]
struct Plain<const NEWEST: u32>(Orders);

impl<const NEWEST: u32> StateMachine for Plain<NEWEST> {
    type Command = u64;
    type Output = u64;
    type Query = ();
    type Answer = Orders;
    type Snapshot = Orders;

    const REVISIONS: RangeInclusive<u32> = 1..=NEWEST;

    fn apply(&mut self, ctx: &Ctx, id: u64) -> u64 {
        self.0.push((id, memo(ctx)));
        id
    }

    fn query(&self, (): ()) -> Orders {
        self.0.clone()
    }

    fn snapshot(&self) -> Orders {
        self.0.clone()
    }

    fn restore(orders: Orders) -> Self {
        Self(orders)
    }
}

macro_rules! plain_desks {
    ($($handle:ident)*) => {$(
        impl<const NEWEST: u32> Desk for $handle<Plain<NEWEST>> {
            fn place(&self, id: u64, _: Option<&str>) -> Reply<u64> {
                let desk = self.clone();
                async move { desk.execute(id).await }.boxed()
            }

            fn orders(&self) -> Reply<Orders> {
                let desk = self.clone();
                async move { desk.query(()).await }.boxed()
            }

            fn readers(&self) -> Vec<Program> {
                vec![
                    |node| Arc::new(plain::<NEWEST>(node).observe()),
                    |node| Arc::new(plain::<NEWEST>(node).connect()),
                ]
            }
        }
    )*};
}

plain_desks!(Group GroupClient);

fn trio<M: Application>(builder: GroupBuilder<M>) -> GroupBuilder<M> {
    builder.founders(3).voters(3).upgrade_after(UPGRADE_AFTER)
}

fn plain<const NEWEST: u32>(network: &Network) -> GroupBuilder<Plain<NEWEST>> {
    trio(network.groups().builder("desk").command_timeout(PATIENCE))
}

const ONE: Program = |node| Arc::new(one::StateGroup::from(trio(desk(node)).join()));
const BOTH: Program = |node| Arc::new(both::StateGroup::from(trio(desk(node)).join()));
const TWO: Program = |node| Arc::new(two::StateGroup::from(trio(desk(node)).join()));
const WIDER: Program = |node| Arc::new(wider::StateGroup::from(trio(desk(node)).join()));
const CONVERTED: Program = |node| Arc::new(converted::StateGroup::from(trio(desk(node)).join()));
const LONE_ONE: Program = |node| Arc::new(one::StateGroup::from(desk(node).founders(1).join()));
const LONE_BOTH: Program = |node| Arc::new(both::StateGroup::from(desk(node).founders(1).join()));
const LONE_TWO: Program = |node| Arc::new(two::StateGroup::from(desk(node).founders(1).join()));

impl Deployment {
    /// Places an order, and checks the revisions of all orders.
    async fn check_next(&self, at: usize, expected: &str) {
        self.place(at).await;
        assert_eq!(self.revisions(at).await.as_deref(), Ok(expected));
    }

    /// One digit for each order.
    async fn revisions(&self, at: usize) -> Result<String, String> {
        let orders = self.on(at, |(_, desk)| desk.orders()).await;
        let orders = orders.map_err(|error| error.to_string())?;
        Ok(orders
            .iter()
            .map(|(_, memo)| memo.as_deref().unwrap_or("1"))
            .collect())
    }

    async fn restart_all(&self, program: Program) {
        for host in &self.hosts[..3] {
            host.kill().await;
        }
        for at in 0..3 {
            self.start(at, program).await;
        }
    }

    async fn start_empty(&self, at: usize, program: Program) {
        self.stop(at).await;
        self.hosts[at].disk().wipe();
        self.start(at, program).await;
    }

    async fn until_explained(&self, at: usize, words: &str) {
        let (network, _) = self.node(at);
        self.until(words, || network.explain().to_string().contains(words))
            .await;
    }

    async fn export_desk(&self) -> Export {
        self.on(0, async |(network, _)| {
            let exporting = network.groups().export("desk", None, None).await;
            exporting.unwrap().collect().await.unwrap()
        })
        .await
    }

    async fn import_desk(&self, export: Export) -> Result<(), ImportError> {
        self.on(0, async move |(network, _)| {
            let mut importing = network.groups().import(export, None, None, true).await?;
            while importing.next().await?.is_some() {}
            Ok(())
        })
        .await
    }
}

#[test]
#[ignore = "long"]
fn revision_after_restart_of_all_waits_for_delay_and_hold() {
    with_deployment(1, true, [ONE; 3], async |deployment| {
        deployment.restart_all(BOTH).await;
        deployment.world.sleep(UPGRADE_AFTER / 2).await;
        deployment.check_next(0, "11").await;
        deployment.upgrade(0, Upgrade::Hold).await.unwrap();
        deployment.world.sleep(UPGRADE_AFTER).await;
        deployment.start(1, ONE).await;
        deployment.check_next(1, "111").await;
        deployment.start(1, BOTH).await;
        deployment.until_all_vote(0).await;
        deployment.upgrade(0, Upgrade::Release).await.unwrap();
        let has_risen = async || deployment.schema(0).await.revision == 2;
        deployment.until_async("revision 2", has_risen).await;
        check_words(&deployment.schema(0).await.to_string(), ", revision 2");
        deployment.check_next(2, "1112").await;
        deployment.start(2, ONE).await;
        check_words(&deployment.refusal(2).await, "a revision only rises");
        deployment.restart_all(TWO).await;
        deployment.check_next(2, "11122").await;
        deployment.start_empty(1, TWO).await;
        deployment.check_next(1, "111222").await;
    });
}

#[test]
#[ignore = "long"]
fn other_revision_stops_replicas_but_no_client() {
    let reader: Program = |node| Arc::new(one::StateGroup::from(trio(desk(node)).observe()));
    let old_client: Program = |node| Arc::new(one::StateClient::from(desk(node).connect()));
    let new_client: Program = |node| Arc::new(two::StateClient::from(desk(node).connect()));
    with_deployment(2, false, [BOTH, ONE, BOTH], async |deployment| {
        deployment.start(4, TWO).await;
        deployment
            .until_explained(4, "declare `revision = 1..=2`")
            .await;
        deployment.start(4, new_client).await;
        deployment.check_next(4, "11").await;
        deployment.start(3, reader).await;
        deployment.start(1, BOTH).await;
        deployment.until_all_vote(0).await;
        assert_eq!(deployment.revisions(3).await.unwrap(), "11");
        let blocked = deployment.upgrade(0, Upgrade::Now).await.unwrap_err();
        check_words(
            &blocked.to_string(),
            &deployment.hosts[3].peer().short().to_string(),
        );
        deployment.start(3, old_client).await;
        deployment.check_next(3, "111").await;
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.check_next(3, "1112").await;
        deployment.check_next(4, "11122").await;
        deployment.start(3, reader).await;
        let refusal = deployment.revisions(3).await.unwrap_err();
        check_words(&refusal, "a revision only rises");
    });
}

#[test]
#[ignore = "long"]
fn revision_rises_with_new_types() {
    for program in [WIDER, CONVERTED] {
        with_deployment(3, true, [ONE; 3], async |deployment| {
            deployment.deploy(program).await;
            assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
            deployment.check_next(1, "11113").await;
        });
    }
}

#[test]
#[ignore = "long"]
fn hand_written_founders_begin_in_their_common_revision() {
    let second: Program = |node| Arc::new(plain::<2>(node).join());
    let third: Program = |node| Arc::new(plain::<3>(node).join());
    with_deployment(4, true, [third, second, third], async |deployment| {
        deployment
            .start(3, |node| Arc::new(plain::<1>(node).connect()))
            .await;
        deployment.upgrade(0, Upgrade::Now).await.unwrap_err();
        deployment.check_next(3, "22").await;
        deployment.start(1, third).await;
        deployment.until_all_vote(0).await;
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.check_next(3, "223").await;
    });
}

#[test]
fn key_keeps_its_revision_until_its_switch() {
    with_hosts(async |deployment| {
        let old = |node: &Network| desk::<keyed_one::State>(node).founders(1).host_keys();
        deployment
            .start(0, |node| {
                Arc::new(
                    desk::<keyed_one::State>(node)
                        .founders(1)
                        .host_keys()
                        .get(7),
                )
            })
            .await;
        let created = deployment.on(0, async move |(node, _)| old(&node).create(7).await);
        created.await.unwrap();
        deployment.check_next(0, "1").await;
        let deployed = ProgramSchemas::of(&deployment.node(0).0);
        deployment
            .start(0, |node| {
                Arc::new(
                    desk::<keyed_both::State>(node)
                        .founders(1)
                        .host_keys()
                        .get(7),
                )
            })
            .await;
        let diff = deployed.diff(&ProgramSchemas::of(&deployment.node(0).0));
        check_words(&diff.to_string(), "begins revision 2");
        deployment.check_next(0, "11").await;
        let switched = deployment.on(0, async |(node, _)| {
            node.groups().upgrade("desk/7", Upgrade::Now, None).await
        });
        assert_eq!(switched.await, Ok(1));
        deployment.check_next(0, "112").await;
    });
}

#[test]
#[ignore = "long"]
fn newcomer_without_the_revision_waits_and_never_founds() {
    with_hosts(async |deployment| {
        deployment.start(0, LONE_ONE).await;
        deployment.place(0).await;
        deployment.start(0, LONE_BOTH).await;
        deployment.check_next(0, "11").await;
        deployment.start(1, LONE_TWO).await;
        deployment.revisions(1).await.unwrap_err();
        deployment.until_explained(1, "`revision = 1..=2`").await;
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.check_next(1, "112").await;
    });
}

#[test]
fn ignored_types_keep_the_stored_revision() {
    with_hosts(async |deployment| {
        deployment.start(0, LONE_ONE).await;
        deployment.place(0).await;
        deployment
            .start(0, |node| {
                let builder = desk(node).founders(1).ignore_stored_types(true);
                Arc::new(two::StateGroup::from(builder.join()))
            })
            .await;
        let refusal = deployment.refusal(0).await;
        check_words(&refusal, "declare `revision = 1..=2`");
        assert!(!refusal.contains("ignore_stored_types"), "{refusal}");
        deployment
            .start(0, |node| {
                Arc::new(reread::StateGroup::from(desk(node).founders(1).join()))
            })
            .await;
        check_words(&deployment.refusal(0).await, "ignore_stored_types");
        deployment
            .start(0, |node| {
                let builder = desk(node).founders(1).ignore_stored_types(true);
                Arc::new(reread::StateGroup::from(builder.join()))
            })
            .await;
        deployment.check_next(0, "11").await;
    });
}

/// The power fails at each step between the switch and its snapshot.
#[test]
#[ignore = "long"]
fn log_of_dropped_revision_is_never_replayed() {
    with_hosts(async |deployment| {
        let host = &deployment.hosts[0];
        deployment.start(0, LONE_ONE).await;
        deployment.place(0).await;
        deployment.stop(0).await;
        let image = host.disk().image();
        for changes in 0.. {
            deployment.start(0, LONE_BOTH).await;
            assert_eq!(deployment.revisions(0).await.unwrap(), "1");
            host.disk().cut_power_after(changes);
            let switched = deployment.upgrade(0, Upgrade::Now).await;
            deployment.world.sleep(Duration::from_secs(1)).await;
            host.crash().await;
            deployment.start(0, LONE_TWO).await;
            let read = deployment.revisions(0).await;
            println!("after {changes} changes: {switched:?}, {read:?}");
            let Err(refusal) = read else {
                assert!(changes > 0);
                return assert_eq!(read.unwrap(), "1");
            };
            check_words(&refusal, "declare `revision = 1..=2`");
            deployment.start(0, LONE_BOTH).await;
            assert_eq!(deployment.revisions(0).await.unwrap(), "1");
            // A read may succeed just before the status names the leader.
            let is_ready = || deployment.node(0).0.health().is_ready;
            deployment.until("online", is_ready).await;
            assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
            deployment.start(0, LONE_TWO).await;
            assert_eq!(deployment.revisions(0).await.unwrap(), "1");
            host.crash().await;
            host.disk().restore(&image);
        }
    });
}

#[test]
#[ignore = "long"]
fn export_fits_its_own_and_later_revisions() {
    with_hosts(async |deployment| {
        deployment.start(0, LONE_BOTH).await;
        deployment.check_next(0, "2").await;
        let later = deployment.export_desk().await;
        deployment.start_empty(0, LONE_ONE).await;
        deployment.check_next(0, "1").await;
        let earlier = deployment.export_desk().await;
        deployment.start(0, LONE_BOTH).await;
        deployment.check_next(0, "11").await;
        let refused = deployment.import_desk(later.clone()).await.unwrap_err();
        check_words(&refused.to_string(), "it is from revision 2");
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.import_desk(later).await.unwrap();
        deployment.check_next(0, "22").await;
        deployment.start_empty(0, LONE_TWO).await;
        deployment.import_desk(earlier).await.unwrap();
        deployment.check_next(0, "12").await;
    });
}

#[test]
fn diff_refuses_revision_outside_range() {
    with_idle_hosts(async |deployment| {
        let saved = async |program: Program| {
            deployment.start(0, program).await;
            let file = ProgramSchemas::of(&deployment.node(0).0).encode();
            ProgramSchemas::decode(&file).unwrap()
        };
        for (deployed, next, fits, words) in [
            (ONE, BOTH, true, "which begins revision 2\n"),
            (BOTH, BOTH, true, "needs no switch\n"),
            (TWO, BOTH, true, "needs no switch\n"),
            (BOTH, TWO, true, "must have reached revision 2 first"),
            (BOTH, WIDER, true, "translated until the switch, which"),
            (ONE, CONVERTED, true, "which begins revision 3\n"),
            (ONE, TWO, false, "declare `revision = 1..=2`"),
            (TWO, ONE, false, "a revision only rises"),
        ] {
            let diff = saved(deployed).await.diff(&saved(next).await);
            check_words(&diff.to_string(), words);
            assert_eq!(diff.fits(), fits, "{diff}");
        }
    });
}

#[test]
fn held_group_without_commands_keeps_its_revision() {
    with_hosts(async |deployment| {
        deployment.start(0, LONE_ONE).await;
        let hold = async || deployment.upgrade(0, Upgrade::Hold).await.is_ok();
        deployment.until_async("the hold", hold).await;
        deployment.start(0, LONE_BOTH).await;
        deployment.check_next(0, "1").await;
        deployment.start(0, LONE_ONE).await;
        deployment.check_next(0, "11").await;
    });
}

#[test]
#[ignore = "long"]
fn member_away_over_switch_and_cleanup_returns() {
    with_deployment(5, true, [ONE; 3], async |deployment| {
        deployment.restart_all(BOTH).await;
        deployment.until_all_vote(0).await;
        deployment.stop(2).await;
        deployment.place(0).await;
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.check_next(1, "112").await;
        for (at, program) in [TWO, TWO, BOTH].into_iter().enumerate() {
            deployment.start(at, program).await;
        }
        deployment.check_next(2, "1122").await;
    });
}

#[test]
#[ignore = "long"]
fn group_ended_after_cleanup_begins_in_current_revision() {
    with_deployment(6, true, [ONE; 3], async |deployment| {
        deployment.restart_all(BOTH).await;
        deployment.until_all_vote(0).await;
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.deploy(TWO).await;
        for host in &deployment.hosts[1..3] {
            host.crash().await;
        }
        let groups = deployment.node(0).0.groups().clone();
        let report = groups.report("desk").await.unwrap();
        let charter = report.charters().pop_first().unwrap();
        for at in 1..3 {
            deployment.start_empty(at, TWO).await;
        }
        let end = async || groups.end_charter("desk", charter, None).await.is_ok();
        deployment.until_async("the end of the group", end).await;
        deployment.until_all_vote(0).await;
        deployment.check_next(0, "2").await;
    });
}
