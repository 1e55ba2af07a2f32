//! Callers that repeat their keys.

use std::assert_matches;

use mosaik::GroupError;

use super::banks::{V1, V2, pair};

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
            // The other arguments are not compared.
            assert_eq!(node.handle.order(10, 1).await.unwrap(), 1);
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
            for (key, answer) in keys().zip(futures::future::join_all(calls).await) {
                assert_eq!(answer.ok(), (key < 4).then_some(key));
            }
        }
    });
}
