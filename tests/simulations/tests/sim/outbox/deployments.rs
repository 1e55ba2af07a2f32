//! Links whose programs change node by node.

use mosaik::{insight::OutboxFlow, outbox::operator::Condition, sim::World};

use super::{
    banks::{Branch, POISON, V0, V1, V2, V3, durable, pair, v0, v1, v2, v3},
    site::{Hosted, check_words, require},
};

/// Checks that a new client, a new observer and a new member of this version find the books of the leader.
macro_rules! check_newcomers {
    ($branch:ident, $version:ident) => {
        let leader = $branch.leader().await;
        let mut nodes = Vec::new();
        for name in ["new client", "new observer", "new member"] {
            let host = $branch.world.host(name);
            let builder = durable(host.builder("outboxes", &$branch.hosts));
            nodes.push(mosaik_tests::build_on(&host, builder).await);
        }
        let bank = |at: usize| $version::Bank::group_builder(&nodes[at]).named(leader.seat.group);
        let client = $version::BankClient::from(bank(0).connect());
        let (books, _) = leader.handle.look().unwrap();
        assert_eq!(client.books().await.unwrap(), books);
        for replica in [bank(1).observe(), bank(2).join()] {
            let replica = $version::BankGroup::from(replica);
            assert_eq!(replica.books().await.unwrap(), books);
        }
    };
}

#[test]
#[ignore = "heavy"]
fn running_group_gains_the_fields_by_one_deployment() {
    // `pair` would fail, because the new build refuses the old one's orders, and so has to copy the state.
    let world = World::new(1);
    world.run(Box::pin(async {
        let a: Branch = Hosted::found(&world, "a", 3, V0, durable).await;
        let b: Branch = Hosted::found(&world, "b", 1, V1, durable).await;
        assert_eq!(a.order(1).await.unwrap(), 1);
        b.pay([7]).await;
        b.until_flow(OutboxFlow::Down).await;
        let mut orders = 1;
        for (at, host) in a.hosts.iter().enumerate() {
            a.replace(host, V1).await;
            // While the older release leads, a repeated key runs again. The newer one cannot remember the key yet.
            match a.running()[at].handle.order(1, 0).await {
                Ok(count) => {
                    orders += 1;
                    assert_eq!(count, orders);
                }
                Err(refused) => check_words(refused.to_string(), "only from its switch"),
            }
        }
        let handle = a.running()[0].handle.clone();
        let refused = handle.order(1, 0).await.unwrap_err();
        check_words(refused.to_string(), "only from its switch");
        let refused = handle.pay(vec![2], 0).await.unwrap_err();
        assert_eq!(refused.outcome(), mosaik::Outcome::DidNotRun);
        check_words(refused.to_string(), "`transfers` only at its switch");
        drop(handle);
        b.until_fault("to `a` is down").await;
        a.until_received([]).await;
        assert_eq!(a.switch().await, Ok(1));
        for _ in 0..2 {
            assert_eq!(a.order(3).await.unwrap(), orders + 1);
            a.until_received([7]).await;
            b.until_received([3]).await;
            a.crash().await;
            a.start(V1).await;
        }
        b.until_healthy().await;
        check_newcomers!(a, v1);
    }));
}

#[test]
fn deployment_of_the_fields_rolls_back_before_the_switch() {
    pair([1, 1], [V0, V1], async |a, b| {
        a.order(1).await.unwrap();
        a.deploy(V1).await;
        b.pay([7]).await;
        b.until_flow(OutboxFlow::Down).await;
        let holds = b.operator().await.hold(&["a", "b"]).await.unwrap();
        holds.release().await.unwrap();
        let refused = a.order(1).await.unwrap_err();
        check_words(refused.to_string(), "only from its switch");
        a.deploy(V0).await;
        assert_eq!(a.order(1).await.unwrap(), 2);
        check_newcomers!(a, v0);
    });
}

#[test]
#[ignore = "long"]
fn panic_fixed_node_by_node_runs_once_after_retry() {
    pair([1, 3], [V1; 2], async |a, b| {
        a.pay([1, 2, POISON, 4]).await;
        a.until_fault("message 3 has caused a panic").await;
        let operator = a.operator().await;
        let condition = operator.get("a", "transfers").await.unwrap().condition;
        assert_eq!(
            condition,
            Condition::Blocked {
                number: 3,
                panic: "too much money".into()
            }
        );
        let shown = operator.messages("a", "transfers", 3, 1).await.unwrap();
        check_words(&shown[0].json, &POISON.to_string());
        a.crash().await;
        a.start(V1).await;
        for host in &b.hosts {
            b.replace(host, V2).await;
            b.pass(1).await;
            b.until_received([1, 2]).await;
        }
        assert_eq!(a.operator().await.retry("a", "transfers").await.unwrap(), 3);
        b.until_received([1, 2, POISON, 4]).await;
        a.until_healthy().await;
        check_newcomers!(b, v2);
    });
}

#[test]
#[ignore = "long"]
fn member_away_over_a_panic_returns_with_the_fix() {
    pair([1, 3], [V1; 2], async |a, b| {
        b.hosts[2].crash().await;
        a.pay([1, POISON, 3]).await;
        a.until_flow(OutboxFlow::Blocked).await;
        b.start(V2).await;
        b.until_received([1]).await;
        check_newcomers!(b, v2);
    });
}

#[test]
#[ignore = "long"]
fn fix_deployed_before_the_block_leaves_replicas_equal() {
    pair([1, 3], [V1; 2], async |a, b| {
        a.pay([1]).await;
        a.until_backlog(0).await;
        // The sender dies before it learns of the panic.
        let receiver = b.leader().await.seat;
        let before = receiver.status().applied;
        b.hosts
            .iter()
            .for_each(|it| a.world.cut_one_way(it, &a.hosts[0]));
        a.pay([2, POISON, 4]).await;
        b.until_ok("the batch", || {
            require(receiver.status().applied > before, before)
        })
        .await;
        a.crash().await;
        a.world.heal_all();
        for host in &b.hosts {
            b.pass(1).await;
            b.replace(host, V2).await;
            b.until_received([1]).await;
        }
        a.start(V1).await;
        b.until_received([1, 2, POISON, 4]).await;
        check_newcomers!(b, v2);
    });
}

/// Lets `differ` send 2, the poison and 4, while only one of the receiver's members has the fix. All must arrive once.
/// `succeeds` says that this member leads when the poison arrives, or arrives again.
fn check_partial_fix(succeeds: bool, differ: impl AsyncFnOnce(&Branch, &Branch)) {
    // `pair` would fail, because the replicas differ for a moment.
    let world = World::new(1);
    world.run(Box::pin(async {
        let a = Hosted::found(&world, "a", 1, V1, durable).await;
        let b = Hosted::found(&world, "b", 3, V1, durable).await;
        a.pay([1]).await;
        a.until_backlog(0).await;
        b.until_received([1]).await;
        differ(&a, &b).await;
        if !succeeds {
            a.until_flow(OutboxFlow::Blocked).await;
            b.until_received([1, 2]).await;
            b.deploy(V2).await;
            a.operator().await.retry("a", "transfers").await.unwrap();
        }
        b.until_received([1, 2, POISON, 4]).await;
        a.until_backlog(0).await;
    }));
}

/// Kills a receiver's member after a panic. The member returns with the fix, and replays the batch.
fn check_replay(is_leader: bool) {
    check_partial_fix(is_leader, async |a, b| {
        let (leader, mut nodes) = (b.leader().await.host.peer(), b.running());
        nodes.retain(|it| (it.host.peer() == leader) == is_leader);
        let applied = || nodes[0].seat.status().applied;
        let before = applied();
        a.pay([2, POISON, 4]).await;
        b.until_ok("the batch", || require(applied() > before, before))
            .await;
        nodes[0].host.crash().await;
        b.start(V2).await;
    });
}

#[test]
#[ignore = "long"]
fn follower_that_replays_a_panic_skips_it() {
    check_replay(false);
}

#[test]
#[ignore = "long"]
fn leader_that_replays_a_panic_loses_no_message() {
    check_replay(true);
}

#[test]
#[ignore = "long"]
fn leader_that_alone_has_the_fix_loses_no_message() {
    check_partial_fix(true, async |a, b| {
        let fixed = b.leader().await.host;
        fixed.crash().await;
        b.start(V2).await;
        while b.leader().await.host.peer() != fixed.peer() {
            b.replace(&b.leader().await.host, V1).await;
        }
        a.pay([2, POISON, 4]).await;
    });
}

#[test]
#[ignore = "heavy"]
fn new_variant_waits_for_the_receiver() {
    pair([1, 3], [V1; 2], async |a, b| {
        a.pay([1]).await;
        a.deploy(V2).await;
        assert_eq!(a.switch().await, Ok(1));
        // The hold puts the variant in the middle of a batch.
        let holds = a.operator().await.hold(&["a"]).await.unwrap();
        a.pay([2, 3]).await;
        let bank = v2::BankGroup::from(a.leader().await.seat.join());
        bank.give(4).await.unwrap();
        a.pay([5]).await;
        holds.release().await.unwrap();
        check_words(a.until_fault("is down").await, "Gift");
        for host in &b.hosts {
            b.replace(host, V2).await;
            b.until_received(1..=3).await;
        }
        assert_eq!(b.switch().await, Ok(1));
        b.until_received(1..=5).await;
        a.until_healthy().await;
        check_newcomers!(b, v2);
    });
}

#[test]
#[ignore = "long"]
fn renamed_outbox_stays_the_same_link() {
    pair([3, 1], [V1; 2], async |a, b| {
        for (cents, host) in (1..).zip(&a.hosts) {
            a.replace(host, V2).await;
            a.handle().await.order(cents, 1).await.unwrap();
            a.until_received(1..=cents).await;
        }
        b.crash().await;
        a.pay([4]).await;
        assert_eq!(a.switch().await, Ok(1));
        a.handle().await.pay(vec![5], 1).await.unwrap();
        b.start(V1).await;
        b.until_received(1..=5).await;
        a.until_received([1, 2, 3, 5]).await;
        assert_eq!(a.status().await.outboxes[0].name, "transfers");
        check_newcomers!(a, v2);
    });
}

#[test]
fn links_work_before_and_after_a_switch_by_previous() {
    pair([1, 1], [V1; 2], async |a, b| {
        a.pay([0]).await;
        a.deploy(V3).await;
        for cents in 1..=2 {
            a.handle().await.order(cents, 1).await.unwrap();
            a.until_received(1..=cents).await;
            a.until_backlog(0).await;
            assert_eq!(a.switch().await, Ok(1));
        }
        b.until_received([0, 1, 2]).await;
        check_newcomers!(a, v3);
    });
}

#[test]
fn previous_that_would_drop_something_does_not_switch() {
    pair([1, 1], [V1; 2], async |a, b| {
        a.handle().await.order(1, 1).await.unwrap();
        a.until_received([1]).await;
        a.until_backlog(0).await;
        b.crash().await;
        a.deploy(V3).await;
        for (cents, words) in [
            (v3::FORGETS_OUTBOX, "1 message(s) of the outbox `transfers`"),
            (v3::FORGETS_INBOX, "position for `transfers` of `b`"),
            (v3::FORGETS_TABLE, "1 key(s) of `answers`"),
        ] {
            a.pay([cents]).await;
            check_words(a.switch().await.unwrap_err(), words);
        }
        a.pay([2]).await;
        assert_eq!(a.switch().await, Ok(1));
        assert_eq!(a.handle().await.order(1, 1).await.unwrap(), 1);
        b.start(V1).await;
        b.until_received([
            1,
            v3::FORGETS_OUTBOX,
            v3::FORGETS_INBOX,
            v3::FORGETS_TABLE,
            2,
        ])
        .await;
        b.pay([3]).await;
        a.until_received([1, 3]).await;
        check_newcomers!(a, v3);
    });
}

#[test]
fn previous_that_forgets_an_outbox_still_delivers() {
    pair([1, 1], [V1; 2], async |a, b| {
        a.pay([1]).await;
        a.deploy(V3).await;
        a.pay([v3::FORGETS_OUTBOX]).await;
        b.until_received([1, v3::FORGETS_OUTBOX]).await;
        let operator = a.operator().await;
        while operator.get("a", "transfers").await.unwrap().backlog > 0 {
            a.pass(1).await;
        }
        // The empty outbox still has the position of its link.
        check_words(a.switch().await.unwrap_err(), "`From` would drop");
        check_newcomers!(a, v3);
    });
}
