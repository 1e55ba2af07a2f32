//! Servers past their capacity, and small calls beside large transfers.

use mosaik_tests::machines::Counter;

use super::*;

#[test]
fn twice_the_capacity_keeps_answers_in_time() {
    simulate(async |world| {
        // Four handlers of 20 ms answer 200 calls a second, and 400 arrive.
        let mut cluster = Cluster::empty(world, 1).await;
        cluster
            .serve_with(0, false, |it| it.max_concurrent(4))
            .await;
        cluster.client.when().online().await;
        let (client, mut calls) = (cluster.client.with_timeout(MS * 200), Vec::new());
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
    simulate(async |world| {
        let mut cluster = Cluster::empty(world, 1).await;
        cluster
            .serve_with(0, false, |it| it.max_concurrent(1))
            .await;
        let first = tokio::spawn(cluster.client.buy(1, 1000));
        cluster.begun(1).await;
        let expired = cluster.client.with_timeout(MS * 100).buy(2, 0).await;
        assert_eq!(expired.unwrap_err().cause(), Cause::TimedOut);
        assert_eq!(
            (cluster.client.buy(3, 0).await, first.await.unwrap()),
            (Ok(0), Ok(0))
        );
        assert_eq!(cluster.log.runs(2), 0);
    });
}

#[test]
fn busy_server_passes_ordinary_call_on_but_keeps_its_keys() {
    simulate(async |world| {
        let mut cluster = Cluster::empty(world, 2).await;
        for number in 0..2 {
            cluster
                .serve_with(number, false, |it| it.max_concurrent(1).max_queued(0))
                .await;
        }
        cluster.client.when().at_least(2).await;
        let owner = cluster.client.by_key("key").quote(0, 0).await.unwrap();
        // Another client occupies the owner, so that this client sees no load there.
        let _long = tokio::spawn(
            Venue::client(&cluster.node)
                .at(cluster.peer(owner))
                .buy(1, 15_000),
        );
        cluster.begun(1).await;
        for id in 2..10 {
            assert_eq!(cluster.client.buy(id, 100).await, Ok(1 - owner));
        }
        check(
            cluster.client.by_key("key").buy(10, 0).await,
            Outcome::DidNotRun,
            Cause::Busy,
        );
    });
}

#[test]
fn unread_streams_delay_neither_calls_nor_group() {
    simulate(async |world| {
        let cluster = Cluster::start(world, 1).await;
        let nodes = [&cluster.servers[0].as_ref().unwrap().0, &cluster.node];
        let groups = nodes.map(|it| it.groups().builder::<Counter>("counter").founders(2).join());
        groups[1].when().online().await;
        // Together the streams exceed the window of a connection.
        let mut streams: Vec<_> = (0..80)
            .map(|id| cluster.client.depth(id, 100_000))
            .collect();
        join_all(streams.iter_mut().map(async |it| it.recv().await.unwrap())).await;
        for id in 100..200 {
            let both =
                async { tokio::join!(biased; cluster.client.quote(id, 0), groups[1].execute(1)) };
            let (quoted, added) = timeout(MS * 50, both).await.unwrap();
            assert!(quoted.is_ok() && added.is_ok());
        }
        assert_eq!(cluster.log.steps(0).len(), 11, "one window of items");
        let read = streams
            .remove(0)
            .take(100)
            .filter(|it| std::future::ready(it.is_ok()));
        assert_eq!(read.count().await, 100);
    });
}

#[test]
fn large_request_that_times_out_on_its_way_never_runs() {
    simulate(async |world| {
        let cluster = Cluster::start(world, 1).await;
        world.set_conditions(Conditions {
            bandwidth: Some(2_000_000),
            ..Conditions::lan()
        });
        let upload = cluster
            .client
            .with_timeout(SECOND)
            .upload(1, "x".repeat(12_000_000));
        check(upload.await, Outcome::DidNotRun, Cause::TimedOut);
        assert_eq!(
            cluster.client.upload(2, "x".repeat(200_000)).await,
            Ok(200_000)
        );
        world.sleep(SECOND * 20).await;
        assert_eq!(cluster.log.runs(1), 0);
    });
}
