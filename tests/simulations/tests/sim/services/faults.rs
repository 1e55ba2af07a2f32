//! Servers that restart, die, pause, are cut off, fail fast or join late.

use std::{cell::Cell, collections::BTreeSet};

use super::*;

#[test]
fn rolling_restart_under_load_fails_no_call() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::start(world, 3).await;
        let (client, log, ids, is_done) = (
            venues.client.clone(),
            venues.log.clone(),
            Cell::new(0),
            Cell::new(false),
        );
        let load = join_all((0..16).map(async |worker| {
            while !is_done.get() {
                let id = ids.replace(ids.get() + 1);
                let client = if worker % 2 == 0 {
                    client.clone()
                } else {
                    client.by_key(id)
                };
                client.buy(id, 30).await.unwrap();
                assert_eq!(log.runs(id), 1);
            }
        }));
        let roll = async {
            for number in 0..3 {
                sleep(MS * 200).await;
                venues.shut_down(number).await;
                venues.serve(number).await;
                client.when().at_least(3).await;
            }
            is_done.set(true);
        };
        tokio::join!(biased; load, roll);
        assert!(ids.get() > 200, "{} calls", ids.get());
    });
}

#[test]
fn lost_server_moves_only_idempotent_call() {
    for fault in ["killed", "paused", "deaf", "mute"] {
        Simulation::DEFAULT.run(async |world| {
            let venues = Venues::start(world, 2).await;
            let (owned, caller) = (venues.client.by_key("key"), &venues.hosts[2]);
            let owner = owned.quote(0, 0).await.unwrap();
            let strike = async {
                join_all([1, 2].map(|id| venues.begun(id))).await;
                let host = &venues.hosts[owner];
                match fault {
                    "killed" => host.kill().await,
                    "paused" => host.pause(),
                    "deaf" => world.cut_one_way(caller, host),
                    _ => world.cut_one_way(host, caller),
                }
            };
            let (bought, quoted, ()) =
                tokio::join!(biased; owned.buy(1, 9000), owned.quote(2, 9000), strike);
            check(bought, Outcome::MayHaveRun, Cause::Disconnected);
            assert_eq!((venues.log.runs(1), quoted), (1, Ok(1 - owner)), "{fault}");
        });
    }
}

#[test]
fn hedge_hides_paused_server() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 2).await;
        venues.hosts[0].pause();
        let began = Instant::now();
        let answers = join_all((0..20).map(|id| venues.client.hedged(id, 1))).await;
        assert!(answers.iter().all(|it| *it == Ok(1)), "{answers:?}");
        assert!(
            (MS * 20..MS * 50).contains(&began.elapsed()),
            "{:?}",
            began.elapsed()
        );
    });
}

#[test]
fn server_that_fails_fast_attracts_few_calls() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 3).await;
        for number in 0..3 {
            venues.serve_with(number, number == 0, |it| it).await;
        }
        venues.client.when().at_least(3).await;
        let quotes = stream::iter(0..1000).map(|id| venues.client.quote(id, 50));
        let quotes: Vec<_> = quotes.buffer_unordered(10).collect().await;
        assert!(quotes.iter().all(Result::is_ok));
        assert!(
            (1..30).contains(&venues.log.runs_on(0)),
            "{}",
            venues.log.runs_on(0)
        );
        let text = check(
            venues.at(0).buy(1000, 0).await,
            Outcome::MayHaveRun,
            Cause::Panicked,
        );
        assert!(
            text.contains("`venue.buy`") && text.ends_with("broken"),
            "{text}"
        );
    });
}

#[test]
fn late_server_gets_its_share_and_takes_keys_only_for_itself() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 3).await;
        let early = tokio::spawn(venues.client.buy(0, 0));
        venues.serve(0).await;
        assert_eq!(early.await.unwrap(), Ok(0));
        venues.serve(1).await;
        let client = venues.client.clone();
        client.when().at_least(2).await;
        let owners = async |client: &VenueClient| {
            join_all((0..90).map(|key| client.by_key(key).quote(0, 0))).await
        };
        let before = owners(&client).await;

        venues.serve(2).await;
        client.when().at_least(3).await;
        stream::iter(1..=600)
            .for_each_concurrent(12, async |id| assert!(client.buy(id, 20).await.is_ok()))
            .await;
        assert!(venues.log.runs_on(2) > 150, "{}", venues.log.runs_on(2));
        let after = owners(&client).await;
        let moved: Vec<_> = before.iter().zip(&after).filter(|(a, b)| a != b).collect();
        assert!(
            (15..45).contains(&moved.len()) && moved.iter().all(|it| *it.1 == Ok(2)),
            "{moved:?}"
        );
        // A client that is still connecting chooses the same owners.
        assert_eq!(owners(&Venue::client(&venues.node)).await, after);
    });
}

#[test]
fn all_yields_one_result_for_each_server() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 3).await;
        venues.hosts[1].kill().await;
        let replies: Vec<_> = Venue::client(&venues.node).all().buy(1, 0).collect().await;
        let results: BTreeSet<_> = replies
            .iter()
            .map(|(peer, it)| (*peer, it.clone().ok()))
            .collect();
        let expected = [Some(0), None, Some(2)]
            .into_iter()
            .enumerate()
            .map(|(n, it)| (venues.peer(n), it));
        assert_eq!((replies.len(), results), (3, expected.collect()));
        assert_eq!(
            venues.at(2).all().buy(2, 0).collect::<Vec<_>>().await,
            [(venues.peer(2), Ok(2))]
        );
    });
}

#[test]
fn all_without_server_yields_an_error() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::empty(world, 1).await;
        let mut replies: Vec<_> = venues.client.all().buy(1, 0).collect().await;
        assert_eq!(replies.len(), 1);
        check(replies.remove(0).1, Outcome::DidNotRun, Cause::NoServer);
    });
}

#[test]
fn all_on_a_new_node_calls_each_server() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::start(world, 3).await;
        venues.shut_down(2).await;
        // The new node knows its own server at once, and the other two only later.
        venues.serve(2).await;
        let client = Venue::client(&venues.servers[2].as_ref().unwrap().0);
        // Discovery takes longer than this.
        let client = client.with_timeout(SECOND / 5);
        let replies: Vec<_> = client.all().buy(1, 0).collect().await;
        assert_eq!(venues.log.runs(1), 3, "{replies:?}");
    });
}

#[test]
fn call_without_server_names_the_cause() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 2).await;
        let _other = simulated(world, &venues.hosts[1]).await;
        let text = check(
            venues.client.buy(1, 0).await,
            Outcome::DidNotRun,
            Cause::NoServer,
        );
        assert!(text.contains("no node serves `venue`"), "{text}");
        assert!(
            venues
                .node
                .explain()
                .to_string()
                .contains("no node serves `venue`")
        );

        let (impatient, began) = (
            VenueClient::builder(&venues.node).fail_fast(true).build(),
            Instant::now(),
        );
        check(
            impatient.buy(1, 0).await,
            Outcome::DidNotRun,
            Cause::NoServer,
        );
        assert_eq!(began.elapsed(), Duration::ZERO);

        venues.serve(0).await;
        venues.client.when().online().await;
        let text = check(
            venues.at(1).buy(1, 0).await,
            Outcome::DidNotRun,
            Cause::NoServer,
        );
        assert!(
            text.contains("does not serve `venue`") && venues.log.runs(1) == 0,
            "{text}"
        );
    });
}

#[test]
fn clocks_an_hour_apart_change_no_deadline() {
    for ahead in [3_600_000, -3_600_000] {
        Simulation::DEFAULT.run(async |world| {
            let venues = Venues::start(world, 1).await;
            venues.hosts[0].set_clock(ahead);
            let client = venues.client.with_timeout(SECOND);
            assert_eq!(client.quote(1, 900).await, Ok(0));
            check(
                client.quote(2, 1100).await,
                Outcome::MayHaveRun,
                Cause::TimedOut,
            );
        });
    }
}

#[test]
fn client_with_repeated_pauses_calls_again_at_once() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 1).await;
        let caller = &venues.hosts[1];
        for id in 0..7 {
            caller.pause();
            sleep(MS * 4500).await;
            caller.resume();
            let resumed = Instant::now();
            venues.client.quote(id, 0).await.unwrap();
            let delay = resumed.elapsed();
            assert!(delay < MS * 500, "pause {id}: {delay:?}");
            sleep(SECOND).await;
        }
    });
}
