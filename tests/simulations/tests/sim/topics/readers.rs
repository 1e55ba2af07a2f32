//! Readers that stall, declared queues, and names across restarts and recoveries.

use std::{assert_matches, time::Duration};

use mosaik::{
    insight::{Alert, Code, Severity},
    streams::Job,
    topics::{CommitError, ReadError, TopicMember, operator::Place},
};

use super::store::{GROUP, Item, PLAIN, Store, TOPIC, item, member, receive, soon, with_store};
use crate::outbox::site::{Program, check_words, require};

/// An item without its filler, which `Item` cannot read.
#[mosaik::stream(retain = "3s", join = tag("items"), queues = ["mail"], bury_unreadable_after = "20s")]
struct Bare {
    #[key]
    key: u64,
    number: u64,
}

const DECLARING: Program<TopicMember> = |seat| {
    let topic = Bare::topic_builder(&seat.network).named(TOPIC);
    topic.founders(seat.founders).join()
};

impl Store<TopicMember> {
    /// Sends three items, of which the second is unreadable.
    async fn send_unreadable(&self) {
        self.send(1..=1).await;
        let canary = Bare::topic_builder(&self.desk).named(TOPIC).producer();
        canary.send(Bare { key: 2, number: 2 }).await.unwrap();
        self.send(3..=3).await;
    }

    fn stalls(&self) -> Vec<String> {
        let nodes = self.running();
        let problems = nodes
            .iter()
            .flat_map(|node| node.seat.network.health().problems);
        problems
            .filter(|it| (it.severity, it.alert) == (Severity::Fault, Alert::ReaderStalled))
            .map(|it| it.cause)
            .collect()
    }

    async fn check_no_queue(&self) {
        self.pass(2).await;
        let shares = self.orders().get(TOPIC).await.unwrap().shares;
        assert!(shares.is_empty(), "{shares:?}");
    }

    /// Checks all stalls after this time.
    async fn check_stalls(&self, secs: u64, expected: &[&str]) {
        self.pass(secs).await;
        let stalls = self.stalls();
        assert_eq!(stalls.len(), expected.len(), "{stalls:?}");
        for (stall, words) in stalls.into_iter().zip(expected) {
            check_words(stall, words);
        }
    }
}

#[test]
fn unreadable_datum_is_a_fault_at_once() {
    const CAUSE: &str = "consumer `audit` cannot read the message at offset 2";
    with_store(1, PLAIN, async |store| {
        store.send_unreadable().await;
        let blocked = async || {
            let mut audit = store.reader().name("audit").build();
            receive(&mut audit, [1]).await;
            assert_matches!(audit.recv().await, Err(ReadError::Unreadable { .. }));
            audit
        };
        drop(blocked().await);
        store.check_stalls(1, &[CAUSE]).await;
        store.check_stalls(15, &[]).await;

        let mut audit = blocked().await;
        store.check_stalls(1, &[CAUSE]).await;
        let metrics = store.network().await.metrics();
        assert!(metrics.lines().any(
            |line| line.starts_with("mosaik_topic_consumer_is_stalled") && line.ends_with(" 1")
        ));
        store.crash().await;
        store.start(PLAIN).await;
        store
            .until_ok("the fault", || {
                require(store.stalls().len() == 1, store.stalls())
            })
            .await;
        assert!(audit.skip_gap());
        store.check_stalls(1, &[]).await;
    });
}

#[test]
fn unreadable_message_is_a_fault_of_any_consumer() {
    with_store(1, PLAIN, async |store| {
        store.send_unreadable().await;
        let has_fault = || {
            let mut problems = store.desk.health().problems.into_iter();
            problems.any(|problem| {
                (problem.code, problem.severity) == (Code::DatumsUndecodable, Severity::Fault)
            })
        };
        let blocked = async || {
            let mut unnamed = store.reader().build();
            receive(&mut unnamed, [1]).await;
            assert!(!has_fault());
            let received = unnamed.recv().await;
            assert_matches!(received, Err(ReadError::Unreadable { .. }));
            assert!(has_fault());
            unnamed
        };
        drop(blocked().await);

        let mut unnamed = blocked().await;
        assert!(unnamed.skip_gap());
        receive(&mut unnamed, [3]).await;
        store.pass(50).await;
        assert!(has_fault());
        store.pass(20).await;
        assert!(!has_fault());
    });
}

#[test]
fn only_a_consumer_with_due_datums_stalls() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=4).await;
        let [mut hung, mut slow, mut idle, mut gone] =
            ["hung", "slow", "idle", "gone"].map(|name| store.reader().name(name).build());
        receive(&mut hung, [1]).await;
        receive(&mut idle, 1..=4).await;
        receive(&mut gone, [1]).await;
        drop(gone);
        store.check_stalls(50, &[]).await;
        receive(&mut slow, [1]).await;
        store
            .check_stalls(20, &["consumer `hung` is connected"])
            .await;
        store.send(5..=5).await;
        receive(&mut hung, [2]).await;
        store.check_stalls(6, &[]).await;
    });
}

#[test]
#[ignore = "long"]
fn unreadable_job_is_a_fault_until_it_is_buried() {
    const CAUSE: &str = "1 job(s) that no worker can read, the first at offset 2";
    for (program, is_timed) in [(PLAIN, false), (DECLARING, true)] {
        with_store(1, program, async |store| {
            store.send_unreadable().await;
            let mut worker = store.reader().share("mail").build();
            worker.recv().await.unwrap().ack();
            Job::control(&worker.recv().await.unwrap()).retry_after(Duration::from_secs(3600));
            assert!(soon(worker.recv()).await.is_none());
            store.check_stalls(0, &[CAUSE]).await;
            let orders = store.orders();
            let refusal = orders.bury(TOPIC, "mail", Some(&[2, 3])).await;
            check_words(refusal.unwrap_err(), "not found job 3 unreadable");
            store.check_stalls(10, &[CAUSE]).await;
            store.pass(15).await;
            let buried = orders.bury(TOPIC, "mail", None).await.unwrap();
            assert_eq!(buried, u64::from(!is_timed));
            store.check_stalls(0, &[]).await;
            let letters = orders.letters(TOPIC, "mail", 0, 9).await.unwrap();
            assert_eq!(Vec::from_iter(letters.iter().map(|it| it.offset)), [2]);
        });
    }
}

#[test]
#[ignore = "long"]
fn one_burial_frees_a_key_and_spares_readable_jobs() {
    for (program, is_timed) in [(PLAIN, false), (DECLARING, true)] {
        with_store(1, program, async |store| {
            store.send(1..=1).await;
            let canary = Bare::topic_builder(&store.desk).named(TOPIC).producer();
            for number in 2..=23 {
                if [12, 23].contains(&number) {
                    let readable = Item {
                        key: 1,
                        ..item(number)
                    };
                    store.producer.send(readable).await.unwrap();
                } else {
                    canary.send(Bare { key: 1, number }).await.unwrap();
                }
            }
            let mut worker = store.reader().share("mail").build();
            let orders = store.orders();
            let began = store.world.elapsed();
            let work = async {
                for number in [1, 12, 23] {
                    assert_eq!(worker.recv().await.unwrap().ack().number, number);
                }
            };
            let order = async {
                store.check_stalls(5, &["offset 2"]).await;
                if !is_timed {
                    assert_eq!(orders.bury(TOPIC, "mail", None).await.unwrap(), 20);
                }
            };
            tokio::join!(biased; work, order);
            assert!(store.world.elapsed() - began < Duration::from_secs(30));

            // The burial does not extend to a later job.
            canary.send(Bare { key: 1, number: 24 }).await.unwrap();
            assert!(soon(worker.recv()).await.is_none());
            store.check_stalls(0, &["offset 24"]).await;

            canary.send(Bare { key: 1, number: 25 }).await.unwrap();
            worker.drain().await.unwrap();
            store.pass(1).await;
            let partial = orders.bury(TOPIC, "mail", None).await;
            check_words(partial.unwrap_err(), "no worker runs");
            let mut worker = store.reader().share("mail").build();
            assert!(soon(worker.recv()).await.is_none());
            store.check_stalls(0, &["offset 25"]).await;
        });
    }
}

#[test]
fn operator_sees_postponed_jobs() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=3).await;
        let mut worker = store.reader().share("mail").build();
        for secs in [3600, 60, 1] {
            Job::control(&worker.recv().await.unwrap()).retry_after(Duration::from_secs(secs));
        }
        store.pass(5).await;
        let shares = store.orders().postponed(TOPIC).await.unwrap();
        assert_eq!((shares[0].share.as_str(), shares[0].jobs), ("mail", 2));
        assert!((54_000..56_000).contains(&shares[0].due_in_millis));
    });
}

#[test]
#[ignore = "long"]
fn only_a_queue_with_untaken_jobs_stalls() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=2).await;
        let [mut hung, mut busy, mut postponing] =
            ["hung", "busy", "postponing"].map(|name| store.reader().share(name).build());
        for _ in 0..2 {
            Job::control(&postponing.recv().await.unwrap()).retry_after(Duration::from_secs(3600));
        }
        let long = busy.recv().await.unwrap();
        for _ in 0..5 {
            store.check_stalls(10, &[]).await;
            assert!(Job::control(&long).still_working());
        }
        store.check_stalls(15, &["share `hung` is connected"]).await;
        assert_eq!(store.desk.status().groups[0].workers.len(), 3);
        hung.recv().await.unwrap().ack();
        store.check_stalls(2, &[]).await;
    });
}

#[test]
fn failing_key_with_a_backlog_is_a_risk() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=1).await;
        store
            .producer
            .send(Item { key: 1, ..item(2) })
            .await
            .unwrap();
        let mut worker = store.reader().share("mail").build();
        for _ in 0..2 {
            drop(worker.recv().await.unwrap());
        }
        store.pass(1).await;
        check_words(store.network().await.health(), "fail, with 1 job(s) behind");
    });
}

#[test]
#[ignore = "long"]
fn deployment_is_no_problem_of_readers() {
    with_store(3, PLAIN, async |store| {
        store.send(1..=1).await;
        let mut audit = store.reader().name("audit").build();
        receive(&mut audit, [1]).await;
        let worker = || {
            store
                .reader()
                .share("mail")
                .ack_timeout(Duration::from_secs(200))
                .build()
        };
        let mut old = worker();
        let job = old.recv().await.unwrap();
        let deployment = async {
            store.deploy(PLAIN).await;
            job.ack();
            old.drain().await.unwrap();
            store.send(2..=2).await;
            store.pass(3).await;
            worker().recv().await.unwrap().ack();
        };
        let mut deployment = std::pin::pin!(deployment);
        while tokio::time::timeout(Duration::from_millis(50), &mut deployment)
            .await
            .is_err()
        {
            let nodes = store.running().into_iter().map(|node| node.seat.network);
            for node in nodes.chain([store.desk.clone()]) {
                let health = node.health().to_string();
                assert!(
                    !health.contains("`mail`") && !health.contains("`audit`"),
                    "{health}"
                );
            }
        }
    });
}

#[test]
fn declared_queue_keeps_jobs_for_its_first_worker() {
    let built: Program<TopicMember> = |seat| {
        member(seat)
            .retain(Duration::from_secs(3))
            .queues(["mail"])
            .join()
    };
    for program in [DECLARING, built] {
        with_store(1, program, async |store| {
            store.send(1..=1).await;
            store.pass(10).await;
            store.send(2..=2).await;
            let mut worker = store.reader().share("mail").build();
            assert_eq!(worker.recv().await.unwrap().number, 1);
        });
    }
}

#[test]
#[ignore = "long"]
fn forgotten_queue_stays_away_despite_its_declaration() {
    const CAUSE: &str = "queue `mail` does not exist, because an operator has removed it";
    for program in [PLAIN, DECLARING] {
        with_store(1, DECLARING, async |store| {
            store.send(1..=1).await;
            let mut worker = store.reader().share("mail").build();
            worker.recv().await.unwrap().ack();
            worker.drain().await.unwrap();
            store.deploy(program).await;
            store.orders().forget_share(TOPIC, "mail").await.unwrap();
            let backup = store.back_up().await;
            store.deploy(DECLARING).await;
            store.check_no_queue().await;
            store.restore(&backup).await;
            store.check_no_queue().await;
            store.until_fault(CAUSE).await;

            let mut worker = store.reader().latest().share("mail").build();
            worker.when().online().await;
            store.send(2..=2).await;
            assert_eq!(worker.recv().await.unwrap().ack().number, 2);
            store.until_healthy().await;
        });
    }
}

#[test]
fn worker_of_forgotten_queue_needs_a_start() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=1).await;
        let mut worker = store.reader().share("mail").build();
        worker.recv().await.unwrap().ack();
        worker.drain().await.unwrap();
        store.orders().forget_share(TOPIC, "mail").await.unwrap();

        let mut restarted = store.reader().share("mail").build();
        let repeated = restarted.recv().await.map(|job| job.number);
        check_words(repeated.unwrap_err(), "`latest()`");
        store.check_no_queue().await;

        let mut chosen = store.reader().latest().share("mail").build();
        chosen.when().online().await;
        chosen.drain().await.unwrap();
        store.send(2..=2).await;
        let mut plain = store.reader().share("mail").build();
        assert_eq!(plain.recv().await.unwrap().ack().number, 2);
    });
}

#[test]
fn forgotten_queue_needs_no_record_by_a_member() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=1).await;
        let mut worker = store.reader().share("mail").build();
        worker.recv().await.unwrap().ack();
        worker.drain().await.unwrap();
        store.orders().forget_share(TOPIC, "mail").await.unwrap();
        store.deploy(DECLARING).await;
        store.check_no_queue().await;
        store.until_fault("an operator has removed it").await;
    });
}

#[test]
fn refused_forget_lets_the_queue_be_declared() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=1).await;
        let refused = store.orders().forget_share(TOPIC, "mail").await;
        check_words(refused.unwrap_err(), "no share `mail`");
        store.deploy(DECLARING).await;
        store.pass(1).await;
        assert_eq!(store.orders().get(TOPIC).await.unwrap().shares.len(), 1);
    });
}

#[test]
fn queue_that_a_stalled_topic_forgets_stays_away() {
    const WITH_QUEUE: Program<TopicMember> = |seat| member(seat).queues(["mail"]).join();
    with_store(1, PLAIN, async |store| {
        store.hosts[0].disk().set_capacity(Some(200 << 20));
        check_words(store.fill(1).await.1, "of its disk are free");
        store.deploy(WITH_QUEUE).await;
        let mut worker = store.reader().share("mail").build();
        worker.recv().await.unwrap().ack();
        worker.drain().await.unwrap();
        store.orders().forget_share(TOPIC, "mail").await.unwrap();
        store.deploy(WITH_QUEUE).await;
        store.check_no_queue().await;
    });
}

#[test]
#[ignore = "long"]
fn queue_that_only_a_follower_declares_stays_forgotten() {
    with_store(3, PLAIN, async |store| {
        store.send(1..=1).await;
        let mut worker = store.reader().share("mail").build();
        worker.recv().await.unwrap().ack();
        worker.drain().await.unwrap();
        let leader = store.leader().await.host.peer();
        let follower = store.hosts.iter().find(|host| host.peer() != leader);
        store.replace(follower.unwrap(), DECLARING).await;
        store.pass(2).await;
        follower.unwrap().crash().await;
        store.orders().forget_share(TOPIC, "mail").await.unwrap();
        store.start(DECLARING).await;
        store.deploy(DECLARING).await;
        store.check_no_queue().await;
    });
}

#[test]
#[ignore = "long"]
fn declared_queue_without_room_is_a_fault() {
    const CAUSE: &str = "queue `mail` does not exist";
    let crowded: Program<TopicMember> =
        |seat| member(seat).queues((0..64).map(|n| format!("q{n}"))).join();
    with_store(1, crowded, async |store| {
        store.send(1..=1).await;
        store.crash().await;
        store.start(DECLARING).await;
        store.pass(1).await;
        check_words(store.network().await.health(), CAUSE);
        store.orders().forget_share(TOPIC, "q0").await.unwrap();
        store.pass(1).await;
        assert!(!store.network().await.health().to_string().contains(CAUSE));
        let shares = store.orders().get(TOPIC).await.unwrap().shares;
        assert!(shares.iter().any(|share| share.name == "mail"));
    });
}

#[test]
fn exact_start_overrides_the_stored_position() {
    with_store(1, PLAIN, async |store| {
        let first = store.send(1..=1).await;
        let third = store.send(2..=3).await;
        store.send(4..=4).await;
        let named = || store.reader().name("audit");
        for (start, next) in [
            (Some(first), 2),
            (Some(third), 4),
            (Some(first), 2),
            (None, 1),
        ] {
            let mut audit = named().resume_exactly(start).build();
            let position = receive(&mut audit, [next]).await;
            audit.commit(position).await.unwrap();
        }
        store.send(5..=5).await;
        receive(&mut named().resume(first).build(), [5]).await;
    });
}

#[test]
#[ignore = "long"]
fn recovery_fails_only_commits_of_undone_readers() {
    with_store(3, PLAIN, async |store| {
        let kept = store.send(1..=2).await;
        let named = |name| store.reader().name(name).build();
        let mut replaced = named("audit");
        receive(&mut replaced, 1..=2).await;
        let mut audit = named("audit");
        receive(&mut audit, 1..=2).await;
        let mut ahead = named("ahead");
        receive(&mut ahead, 1..=2).await;
        // The pages that the consumers read ahead come back empty.
        store.pass(6).await;
        for host in &store.hosts[..2] {
            store.world.cut(host, &store.hosts[2]);
        }
        store.pass(5).await;
        let undone = store.send(3..=3).await;
        receive(&mut ahead, [3]).await;
        for host in &store.hosts[..2] {
            host.crash().await;
        }
        store.pass(10).await;
        let groups = store.desk.groups();
        groups
            .recover_at(GROUP, store.hosts[2].peer(), None)
            .await
            .unwrap();
        store.producer.when().online().await;
        store.send(13..=13).await;

        assert_eq!(replaced.commit(kept).await, Err(CommitError::Replaced));
        assert_eq!(audit.commit(kept).await, Ok(()));
        let position = receive(&mut audit, [13]).await;
        assert_eq!(audit.commit(position).await, Ok(()));
        for position in [kept, undone] {
            assert_eq!(ahead.commit(position).await, Err(CommitError::Replaced));
        }
        assert_eq!(ahead.recv().await.err(), Some(ReadError::OtherHistory));
        store
            .check_stalls(15, &["`ahead` has a position of another history"])
            .await;
    });
}

/// Each round begins the first commit after the recovery a millisecond later, so that the rival meets each of its steps.
#[test]
#[ignore = "long"]
fn commit_after_recovery_undoes_no_seek_and_no_successor() {
    const ROUNDS: u64 = 40;
    for is_seek in [true, false] {
        with_store(3, PLAIN, async |store| {
            let last = store.send(1..=2).await;
            let named = |round| store.reader().name(format!("audit {round}")).build();
            let mut consumers = Vec::from_iter((0..ROUNDS).map(named));
            for consumer in &mut consumers {
                receive(consumer, 1..=2).await;
            }
            store.pass(1).await;
            for host in &store.hosts[..2] {
                host.crash().await;
            }
            store.pass(10).await;
            let groups = store.desk.groups();
            let recovery = groups.recover_at(GROUP, store.hosts[2].peer(), None);
            recovery.await.unwrap();
            store.send(3..=3).await;

            let orders = store.orders();
            let after = |millis| store.world.sleep(Duration::from_millis(millis));
            let mut accepted = 0;
            for (round, consumer) in (0..).zip(&consumers) {
                let name = format!("audit {round}");
                let commit = async {
                    after(round).await;
                    consumer.commit(last).await
                };
                let rival = async {
                    after(ROUNDS / 2).await;
                    if is_seek {
                        orders.seek(TOPIC, &name, Place::Oldest).await.unwrap();
                        return None;
                    }
                    let successor = named(round);
                    successor.when().online().await;
                    Some(successor)
                };
                let (committed, successor) = tokio::join!(biased; commit, rival);
                accepted += u64::from(committed.is_ok());
                let again = consumer.commit(last).await;
                assert_eq!(again, Err(CommitError::Replaced), "round {round}");
                if let Some(mut successor) = successor {
                    let (_, position) = successor.recv().await.unwrap();
                    assert_eq!(successor.commit(position).await, Ok(()), "round {round}");
                } else {
                    receive(&mut named(round), [1]).await;
                }
            }
            assert!((1..ROUNDS).contains(&accepted), "{accepted}");
        });
    }
}
