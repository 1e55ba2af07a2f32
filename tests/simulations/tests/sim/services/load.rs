//! Servers past their capacity, and small calls beside large transfers.

use mosaik_tests::machines::Counter;

use super::*;

#[test]
fn twice_the_capacity_keeps_answers_in_time() {
    Simulation::DEFAULT.run(async |world| {
        // Four handlers of 20 ms answer 200 calls a second, and 400 arrive.
        let mut venues = Venues::empty(world, 1).await;
        venues.serve_with(0, false, |it| it.max_concurrent(4)).await;
        venues.client.when().online().await;
        let (client, mut calls) = (venues.client.with_timeout(MS * 200), Vec::new());
        for id in (0..2000).step_by(2) {
            calls.extend([id, id + 1].map(|id| tokio::spawn(client.buy(id, 20))));
            sleep(MS * 5).await;
        }
        let results = join_all(calls).await.into_iter().map(Result::unwrap);
        let errors: Vec<_> = results.filter_map(Result::err).collect();
        assert!(
            (900..=1100).contains(&errors.len()),
            "{} errors",
            errors.len()
        );
        assert!(
            errors
                .iter()
                .all(|it| (it.outcome(), it.cause()) == (Outcome::DidNotRun, Cause::Busy))
        );
    });
}

#[test]
fn call_that_expires_in_queue_never_starts() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 1).await;
        venues.serve_with(0, false, |it| it.max_concurrent(1)).await;
        let first = tokio::spawn(venues.client.buy(1, 1000));
        venues.begun(1).await;
        let expired = venues.client.with_timeout(MS * 100).buy(2, 0).await;
        assert_eq!(expired.unwrap_err().cause(), Cause::TimedOut);
        assert_eq!(
            (venues.client.buy(3, 0).await, first.await.unwrap()),
            (Ok(0), Ok(0))
        );
        assert_eq!(venues.log.runs(2), 0);
    });
}

#[test]
fn busy_server_passes_ordinary_call_on_but_keeps_its_keys() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 2).await;
        for number in 0..2 {
            venues
                .serve_with(number, false, |it| it.max_concurrent(1).max_queued(0))
                .await;
        }
        venues.client.when().at_least(2).await;
        let owner = venues.client.by_key("key").quote(0, 0).await.unwrap();
        // Another client occupies the owner, so that this client sees no load there.
        let _long = tokio::spawn(
            Venue::client(&venues.node)
                .at(venues.peer(owner))
                .buy(1, 15_000),
        );
        venues.begun(1).await;
        for id in 2..10 {
            assert_eq!(venues.client.buy(id, 100).await, Ok(1 - owner));
        }
        check(
            venues.client.by_key("key").buy(10, 0).await,
            Outcome::DidNotRun,
            Cause::Busy,
        );
    });
}

#[test]
#[ignore = "long"]
fn unread_streams_delay_neither_calls_nor_group() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 1).await;
        let nodes = [&venues.servers[0].as_ref().unwrap().0, &venues.node];
        let groups = nodes.map(|it| it.groups().builder::<Counter>("counter").founders(2).join());
        groups[1].when().online().await;
        // Together the streams exceed the window of a connection.
        let mut streams: Vec<_> = (0..80).map(|id| venues.client.depth(id, 100_000)).collect();
        join_all(streams.iter_mut().map(async |it| it.recv().await.unwrap())).await;
        for id in 100..200 {
            let both =
                async { tokio::join!(biased; venues.client.quote(id, 0), groups[1].execute(1)) };
            let (quoted, added) = timeout(MS * 50, both).await.unwrap();
            assert!(quoted.is_ok() && added.is_ok());
        }
        assert_eq!(venues.log.steps(0).len(), 11, "one window of items");
        let read = streams
            .remove(0)
            .take(100)
            .filter(|it| std::future::ready(it.is_ok()));
        assert_eq!(read.count().await, 100);
    });
}

#[test]
fn large_request_that_times_out_on_its_way_never_runs() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 1).await;
        world.set_conditions(Conditions {
            bandwidth: Some(2_000_000),
            ..Conditions::lan()
        });
        let upload = venues
            .client
            .with_timeout(SECOND)
            .upload(1, "x".repeat(12_000_000));
        check(upload.await, Outcome::DidNotRun, Cause::TimedOut);
        assert_eq!(
            venues.client.upload(2, "x".repeat(200_000)).await,
            Ok(200_000)
        );
        world.sleep(SECOND * 20).await;
        assert_eq!(venues.log.runs(1), 0);
    });
}
