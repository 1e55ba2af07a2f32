//! Callers that go away, servers that close, and networks that stop.

use mosaik::services::Method;

use super::*;

#[test]
fn departed_caller_stops_only_idempotent_handler() {
    for is_killed in [false, true] {
        Simulation::DEFAULT.run(async |world| {
            let venues = Venues::start(world, 1).await;
            let (buy, quote) = (venues.client.buy(1, 8000), venues.client.quote(2, 8000));
            let calls = tokio::spawn(async { tokio::join!(biased; buy, quote) });
            join_all([1, 2].map(|id| venues.begun(id))).await;
            match is_killed {
                true => venues.hosts[1].kill().await,
                false => calls.abort(),
            }
            world.sleep(SECOND * 30).await;
            assert_eq!(
                venues.log.steps(1),
                [Step::Began, Step::Ended, Step::SawCancel]
            );
            assert_eq!(venues.log.steps(2), [Step::Began]);
        });
    }
}

#[test]
fn only_idempotent_handler_passes_its_deadline_on() {
    const LEFT: Method<(), Option<Duration>> = Method::new("left");
    const ORDINARY: Method<(), Option<Duration>> = Method::new("ordinary");
    const IDEMPOTENT: Method<(), Option<Duration>> = Method::new("idempotent").idempotent();
    Simulation::DEFAULT.run(async |world| {
        let node = simulated(world, &world.host("a")).await;
        let client = node
            .services()
            .client_builder("relay")
            .call(LEFT)
            .call(ORDINARY)
            .call(IDEMPOTENT)
            .build();
        let inner = client.clone();
        let relay = move |_, ()| {
            let call = inner.call(LEFT, ());
            async { call.await.unwrap() }
        };
        let server = node
            .services()
            .server_builder("relay")
            .call(LEFT, async |caller, ()| caller.time_left());
        let _serving = server
            .call(ORDINARY, relay.clone())
            .call(IDEMPOTENT, relay)
            .serve();
        client.when().online().await;
        let client = client.with_timeout(SECOND);
        assert_eq!(client.call(IDEMPOTENT, ()).await, Ok(Some(SECOND)));
        assert_eq!(client.call(ORDINARY, ()).await, Ok(Some(SECOND * 10)));
    });
}

#[test]
fn shutdown_answers_calls_and_breaks_open_streams() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::start(world, 1).await;
        let mut unread = venues.client.depth(1, 100_000);
        unread.recv().await.unwrap();
        let bought = tokio::spawn(venues.client.buy(2, 1000));
        venues.begun(2).await;
        let began = Instant::now();
        venues.shut_down(0).await;
        assert_eq!(began.elapsed().as_secs(), 5);
        assert_eq!(bought.await.unwrap(), Ok(0));
        let mut rest: Vec<_> = unread.collect().await;
        check(rest.pop().unwrap(), Outcome::Ran, Cause::Closing);
        assert!(rest.iter().all(Result::is_ok) && !venues.client.is_online());
    });
}

#[test]
fn close_ends_after_grace_and_handler_continues() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 1).await;
        let bought = tokio::spawn(venues.client.buy(1, 9000));
        venues.begun(1).await;
        let ((network, serving), began) = (venues.servers[0].as_ref().unwrap(), Instant::now());
        let venue = Venue {
            number: 7,
            log: venues.log.clone(),
            is_broken: false,
        };
        let rival = venue.clone().serve(network);
        assert!(
            rival
                .explain()
                .cause()
                .unwrap()
                .contains("serves it already")
                && !rival.is_online()
        );
        serving.close().await;
        assert_eq!(began.elapsed(), SECOND * 5);
        check(
            bought.await.unwrap(),
            Outcome::MayHaveRun,
            Cause::Disconnected,
        );
        let _next = venue.serve(network);
        assert_eq!(venues.client.buy(2, 5000).await, Ok(7));
        assert_eq!(
            venues.log.steps(1),
            [Step::Began, Step::Ended, Step::SawCancel]
        );
    });
}

#[test]
fn no_call_outlives_its_own_network() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 1).await;
        let running = tokio::spawn(venues.client.buy(1, 15_000));
        let waiting = tokio::spawn(venues.at(1).buy(2, 0));
        venues.begun(1).await;
        venues.node.shutdown().await;
        assert_eq!(
            running.await.unwrap().unwrap_err().outcome(),
            Outcome::MayHaveRun
        );
        check(waiting.await.unwrap(), Outcome::DidNotRun, Cause::ShutDown);
        for client in [venues.client.clone(), Venue::client(&venues.node)] {
            check(client.buy(3, 0).await, Outcome::DidNotRun, Cause::ShutDown);
            assert!(!client.is_online());
        }
    });
}

#[test]
fn unmet_requirement_excludes_peer() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 2).await;
        venues
            .serve_with(0, false, |it| it.require(|peer| peer.has_tag("trader")))
            .await;
        let text = check(
            venues.client.buy(1, 0).await,
            Outcome::DidNotRun,
            Cause::NoServer,
        );
        assert!(
            text.contains("does not meet a `require` of the service"),
            "{text}"
        );
        venues.node.discovery().add_tags(["trader"]).unwrap();
        let mut levels = venues.client.depth(2, 100_000);
        levels.recv().await.unwrap();
        let bought = tokio::spawn(venues.client.buy(3, 3000));
        venues.begun(3).await;
        venues.node.discovery().remove_tags(["trader"]);
        assert_eq!(bought.await.unwrap(), Ok(0));
        check(
            levels.collect::<Vec<_>>().await.pop().unwrap(),
            Outcome::Ran,
            Cause::Closing,
        );
        assert!(!venues.client.is_online());

        venues.serve(1).await;
        venues.client.when().online().await;
        let chosen = venues.peer(1);
        let picky = VenueClient::builder(&venues.node)
            .require(move |it| it.peer() == chosen)
            .build();
        assert_eq!(
            picky.all().buy(4, 0).collect::<Vec<_>>().await,
            [(chosen, Ok(1))]
        );
    });
}

#[test]
#[ignore = "long"]
fn close_during_opening_of_session_fails_no_call() {
    // The session opens within a few round trips of 2 to 4 ms.
    for delay in 0..16 {
        Simulation::DEFAULT.run(async |world| {
            let venues = Venues::start(world, 2).await;
            let key = (0..).map(|key| venues.client.by_key(key).quote(0, 0));
            let key = stream::iter(key)
                .then(|it| it)
                .take_while(|it| std::future::ready(*it != Ok(0)))
                .count()
                .await;
            let bought = tokio::spawn(Venue::client(&venues.node).by_key(key).buy(1, 0));
            sleep(MS * delay).await;
            venues.servers[0].as_ref().unwrap().1.close().await;
            assert!(bought.await.unwrap().is_ok(), "after {delay} ms");
        });
    }
}

#[test]
fn ordinary_method_that_returns_stream_runs_to_its_end() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 1).await;
        let mut fills = venues.client.with_timeout(SECOND).buy_and_watch(1, 2000);
        check(fills.recv().await, Outcome::MayHaveRun, Cause::TimedOut);
        world.sleep(SECOND * 5).await;
        assert_eq!(venues.log.steps(1), [Step::Began, Step::Ended]);
    });
}

#[test]
fn queued_calls_of_closing_server_move_to_another() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 2).await;
        venues.serve_with(0, false, |it| it.max_concurrent(1)).await;
        let calls: Vec<_> = (0..8)
            .map(|id| tokio::spawn(venues.client.buy(id, 4000)))
            .collect();
        venues.begun(0).await;
        venues.serve(1).await;
        venues.shut_down(0).await;
        let servers: Vec<_> = join_all(calls)
            .await
            .into_iter()
            .map(|it| it.unwrap().unwrap())
            .collect();
        assert_eq!(servers, [0, 1, 1, 1, 1, 1, 1, 1]);
    });
}

#[test]
fn handler_in_shutdown_waits_only_for_own_node() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::start(world, 1).await;
        let network = &venues.servers[0].as_ref().unwrap().0;
        let (venue, absent) = (
            Venue::client(network),
            network.services().client::<(), ()>("absent"),
        );
        let _front = network.services().serve("front", move |()| {
            let (debit, credit, absent) = (venue.buy(1, 300), venue.buy(2, 300), absent.call(()));
            async {
                (
                    debit.await.is_ok(),
                    credit.await.is_ok(),
                    absent.await.unwrap_err().cause(),
                )
            }
        });
        let front = venues
            .node
            .services()
            .client::<(), (bool, bool, Cause)>("front");
        let paid = tokio::spawn(front.call(()));
        venues.begun(1).await;
        venues.shut_down(0).await;
        assert_eq!(paid.await.unwrap(), Ok((true, true, Cause::ShutDown)));
    });
}

#[test]
fn short_grace_starts_after_other_handlers() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 1).await;
        venues
            .serve_with(0, false, |it| it.grace(SECOND * 60))
            .await;
        let services = venues.servers[0].as_ref().unwrap().0.services().clone();
        let _short = services.serve("short", |()| sleep(MS * 300));
        let short = services.client::<(), ()>("short");
        let looping = tokio::spawn(async move {
            loop {
                short.call(()).await?;
            }
        });
        let bought = tokio::spawn(venues.client.buy(1, 10_000));
        venues.begun(1).await;
        venues.shut_down(0).await;
        assert_eq!(bought.await.unwrap(), Ok(0));
        let ended: Result<(), CallError> = looping.await.unwrap();
        assert_eq!(ended.unwrap_err().outcome(), Outcome::DidNotRun);
    });
}
