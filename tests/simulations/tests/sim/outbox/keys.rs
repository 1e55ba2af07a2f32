//! Callers that repeat their keys.

use std::{assert_matches, sync::Arc};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use mosaik::{GroupError, outbox::Seen};

use super::{
    banks::{V1, V2, durable, pair},
    site::{Hosted, Program, SIMULATION},
};

#[test]
#[ignore = "long"]
fn key_repeated_after_a_snapshot_gets_the_first_answer() {
    pair([3, 1], [V1; 2], async |a, b| {
        a.hosts[2].crash().await;
        assert_eq!(a.order(10).await.unwrap(), 1);
        assert_eq!(a.order(20).await.unwrap(), 2);
        // A graceful stop replaces the log with a snapshot.
        for host in &a.hosts[..2] {
            a.stop(host).await;
        }
        a.start(V1).await;
        let running = a.running();
        let saved = running
            .iter()
            .filter(|it| it.seat.status().snapshot_bytes > 0);
        assert!(saved.count() >= 2);
        for node in a.running() {
            assert_eq!(node.handle.order(10, 0).await.unwrap(), 1);
            assert_matches!(
                node.handle.order(10, 1).await,
                Err(GroupError::KeyReused { .. })
            );
        }
        assert_eq!(a.order(30).await.unwrap(), 3);
        b.until_received([10, 20, 30]).await;
    });
}

#[test]
#[ignore = "long"]
fn new_window_and_limit_take_effect_at_the_switch() {
    pair([3, 1], [V1; 2], async |a, b| {
        a.order(1).await.unwrap();
        // The new program has a window of 10 s, and a limit of three keys.
        a.pass(11).await;
        for (cents, host) in (2..).zip(&a.hosts) {
            a.replace(host, V2).await;
            for node in a.running() {
                assert_eq!(node.handle.order(1, 0).await.unwrap(), 1);
                assert_eq!(node.handle.order(cents, 0).await.unwrap(), cents);
            }
        }
        assert_eq!(a.switch().await, Ok(1));
        assert_eq!(a.order(4).await.unwrap(), 4);
        a.pass(11).await;
        assert_eq!(a.order(4).await.unwrap(), 5);
        b.until_received([1, 2, 3, 4, 4]).await;
    });
}

#[test]
#[ignore = "long"]
fn full_table_refuses_new_keys_and_evicts_none() {
    pair([2, 1], [V2; 2], async |a, b| {
        for cents in 1..=3 {
            a.order(cents).await.unwrap();
        }
        for node in a.running() {
            let refused = node.handle.order(5, 0).await;
            assert_matches!(refused, Err(GroupError::Busy));
            assert_eq!(node.handle.order(1, 0).await.unwrap(), 1);
        }
        a.until_fault("its table `answers` has 3 keys").await;
        a.pay([4]).await;
        a.until_healthy().await;
        assert_eq!(a.order(5).await.unwrap(), 4);
        b.until_received(1..=5).await;
    });
}

#[test]
#[ignore = "long"]
fn full_table_answers_old_keys_among_batched_new_keys() {
    pair([2, 1], [V2; 2], async |a, _| {
        for cents in 1..=3 {
            a.order(cents).await.unwrap();
        }
        for node in a.running() {
            let keys = || (0..100).map(|it| 1 + it % 4);
            let calls = keys().map(|it| node.handle.order(it, 0));
            for (key, answer) in keys().zip(join_all(calls).await) {
                assert_eq!(answer.ok(), (key < 4).then_some(key));
            }
        }
    });
}

#[test]
fn reused_keys_among_batched_calls_fail_alone() {
    pair([2, 1], [V1; 2], async |a, _| {
        a.order(1).await.unwrap();
        for (node, first) in a.running().iter().zip([100, 200]) {
            let is_reused = |cents| cents % 10 == 0;
            let amounts = first..first + 50;
            let calls = amounts.clone().map(|cents| match is_reused(cents) {
                true => node.handle.order(1, 1),
                false => node.handle.order(cents, 0),
            });
            for (cents, answer) in amounts.zip(join_all(calls).await) {
                let is_refused = matches!(answer, Err(GroupError::KeyReused { command: 0 }));
                assert!(
                    is_refused == is_reused(cents) && is_refused == answer.is_err(),
                    "{cents}: {answer:?}"
                );
            }
        }
        assert_eq!(a.order(2).await.unwrap(), 92);
        // Unlike a panic, a reused key costs the leader no undo.
        assert_eq!(a.network().await.status().panics, []);
    });
}

/// Pays an amount under a key, and returns the number of payments that have run.
type Payer = Arc<dyn Fn(u32, u64) -> BoxFuture<'static, Result<u64, GroupError>> + Send + Sync>;

/// Declares a release of a till. `$call` makes a payment through the handle `$till`.
macro_rules! release {
    ($release:ident, $module:ident, { $($items:tt)* }, |$till:ident, $id:ident, $cents:ident| $call:expr) => {
        const $release: Program<Payer> = $module::PROGRAM;

        mod $module {
            use super::*;

            $($items)*

            pub(super) const PROGRAM: Program<Payer> = |seat| {
                let till = TillGroup::from(seat.join());
                Arc::new(move |$id, $cents| {
                    let $till = till.clone();
                    async move { $call.await }.boxed()
                })
            };
        }
    };
}

release!(
    FIRST,
    first,
    {
        #[derive(Clone, serde::Serialize, serde::Deserialize)]
        pub(super) struct Payment {
            cents: u64,
        }

        #[mosaik::group(name = "first till")]
        #[derive(Default)]
        pub(super) struct Till {
            count: u64,
            #[remember("72h")]
            requests: Seen<u32, u64>,
        }

        #[mosaik::group]
        impl Till {
            #[command(once = requests[id])]
            fn pay(&mut self, id: u32, _payment: Payment) -> u64 {
                self.count += 1;
                self.count
            }
        }
    },
    |till, id, cents| till.pay(id, Payment { cents })
);

// Adds two fields to the argument, and renames the table.
release!(
    SECOND,
    second,
    {
        #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
        pub(super) struct Payment {
            memo: Option<String>,
            pub(super) cents: u64,
            #[serde(default)]
            tip: u64,
        }

        #[mosaik::group(name = "second till")]
        #[derive(Default)]
        pub(super) struct Till {
            pub(super) count: u64,
            #[remember("72h")]
            #[serde(alias = "requests")]
            pub(super) payments: Seen<u32, u64>,
        }

        #[mosaik::group]
        impl Till {
            #[command(once = payments[id])]
            fn pay(&mut self, id: u32, _payment: Payment) -> u64 {
                self.count += 1;
                self.count
            }
        }

        pub(super) fn payment(cents: u64) -> Payment {
            Payment {
                cents,
                ..Payment::default()
            }
        }
    },
    |till, id, cents| till.pay(id, payment(cents))
);

// Adds an optional argument, widens the key, and moves the table with `From`.
release!(
    THIRD,
    third,
    {
        #[mosaik::group(name = "second till", previous = second::Till)]
        #[derive(Default)]
        struct Till {
            count: u64,
            #[remember("72h")]
            moved: Seen<u64, u64>,
        }

        impl From<second::Till> for Till {
            fn from(old: second::Till) -> Self {
                Self {
                    count: old.count,
                    moved: old.payments.map(u64::from, |answer| answer),
                }
            }
        }

        #[mosaik::group]
        impl Till {
            #[command(once = moved[id])]
            fn pay(&mut self, id: u64, _payment: second::Payment, _note: Option<String>) -> u64 {
                self.count += 1;
                self.count
            }
        }
    },
    |till, id, cents| till.pay(id.into(), second::payment(cents), None)
);

/// Makes a payment under the key `last`. Then each member must tell a repetition of each key from another request.
async fn pay_and_check(till: &Hosted<Payer>, last: u32) {
    assert_eq!(till.handle().await(last, 5).await.unwrap(), u64::from(last));
    for node in till.running() {
        for id in 1..=last {
            assert_eq!((node.handle)(id, 5).await.unwrap(), u64::from(id));
            assert_matches!(
                (node.handle)(id, 6).await,
                Err(GroupError::KeyReused { .. })
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn digests_survive_switch_crash_and_import() {
    SIMULATION.run_and_compare(async |world| {
        let till = Hosted::found(world, "till", 2, FIRST, durable).await;
        pay_and_check(&till, 1).await;
        till.replace(&till.hosts[0], SECOND).await;
        pay_and_check(&till, 2).await;
        till.replace(&till.hosts[1], SECOND).await;
        pay_and_check(&till, 3).await;
        assert_eq!(till.switch().await, Ok(1));
        pay_and_check(&till, 4).await;
        till.crash().await;
        till.start(SECOND).await;
        pay_and_check(&till, 5).await;
        till.deploy(THIRD).await;
        assert_eq!(till.switch().await, Ok(2));
        pay_and_check(&till, 6).await;

        // The import undoes the seventh payment, and so frees its key for another request.
        let backup = till.export().await;
        assert_eq!(till.handle().await(7, 6).await.unwrap(), 7);
        till.import(&backup, true).await;
        pay_and_check(&till, 7).await;
        let backup = till.export().await;
        till.begin_empty(THIRD).await;
        till.import(&backup, false).await;
        pay_and_check(&till, 8).await;
        [till]
    });
}
