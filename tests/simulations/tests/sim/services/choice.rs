//! The choice among servers that err, wait, are not ready, or pause.

use mosaik::services::{CallRefusal, Method};
use mosaik_tests::Wait;

use super::*;

pub(super) async fn nodes(world: &World, count: usize) -> Vec<Network> {
    world.set_conditions(Conditions::lan());
    join_all(
        world
            .make_hosts(count)
            .iter()
            .map(|it| simulated(world, it)),
    )
    .await
}

pub(super) const WAIT: Wait = Wait::secs(3);

#[test]
#[ignore = "long"]
fn quick_errs_attract_no_calls() {
    const QUOTE: Method<u64, Result<usize, usize>> = Method::new("quote");
    for (method, in_flight, one_in) in [(QUOTE, 1, 1), (QUOTE.schema("v1"), 30, 1), (QUOTE, 30, 2)]
    {
        Simulation::DEFAULT.run(async |world| {
            let nodes = nodes(world, 4).await;
            let _servers = [0, 1, 2].map(|number| {
                let quote = move |_, id: u64| async move {
                    if number == 0 && id < 600 && id.is_multiple_of(one_in) {
                        return Err(number);
                    }
                    sleep(MS * 20).await;
                    Ok(number)
                };
                nodes[number]
                    .services()
                    .server_builder("prices")
                    .call(method, quote)
                    .serve()
            });
            let client = nodes[3]
                .services()
                .client_builder("prices")
                .call(method)
                .build();
            client.when().at_least(3).await;
            for (ids, expected) in [(0..600, 1..230), (600..1200, 130..280)] {
                let calls = stream::iter(ids).map(|id| client.call(method, id));
                let answers: Vec<_> = calls.buffer_unordered(in_flight).collect().await;
                let share = answers
                    .iter()
                    .filter(|it| matches!(it, Ok(Ok(0) | Err(0))))
                    .count();
                assert!(
                    expected.contains(&share),
                    "{share} outside {expected:?}: {in_flight}, {one_in}"
                );
            }
        });
    }
}

#[test]
fn unavailable_server_attracts_few_calls() {
    const QUOTE: Method<(), ()> = Method::new("quote");
    Simulation::DEFAULT.run(async |world| {
        let (nodes, refused) = (nodes(world, 3).await, Arc::new(Mutex::new(0)));
        let [cold, warm] = [0, 1].map(|it| nodes[it].services().server_builder("prices"));
        let count = refused.clone();
        let cold = cold.refusable_call(QUOTE, move |_, ()| {
            *count.lock().unwrap() += 1;
            std::future::ready(Err(CallRefusal::unavailable("cold")))
        });
        let _servers = [
            cold.serve(),
            warm.call(QUOTE, |_, ()| sleep(MS * 20)).serve(),
        ];
        let client = nodes[2]
            .services()
            .client_builder("prices")
            .call(QUOTE)
            .build();
        client.when().at_least(2).await;
        for _ in 0..100 {
            client.call(QUOTE, ()).await.unwrap();
        }
        let refused = *refused.lock().unwrap();
        assert!((1..10).contains(&refused), "{refused}");
    });
}

#[test]
fn long_call_repels_no_call_of_another_method() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 2).await;
        let _poll = tokio::spawn(venues.at(0).buy(0, 15_000));
        sleep(SECOND).await;
        for id in 1..=100 {
            venues.client.quote(id, 20).await.unwrap();
        }
        assert!(venues.log.runs_on(0) > 25, "{}", venues.log.runs_on(0));
    });
}

#[test]
fn unready_node_is_asked_only_without_ready_server() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 2).await;
        let [(first, _), (_, second)] = [0, 1].map(|it| venues.servers[it].as_ref().unwrap());
        let is_unready = || venues.client.explain().to_string().contains("not ready");
        first.readiness().set("warm", false);
        WAIT.until(is_unready).await;
        // A new client on the unready node reaches its own server first.
        for client in [venues.client.clone(), Venue::client(first)] {
            let answers = join_all((0..20).map(|id| client.hedged(id, 100))).await;
            assert_eq!((answers, venues.log.runs_on(0)), (vec![Ok(1); 20], 0));
        }
        first.readiness().set("warm", true);
        WAIT.until(|| !is_unready()).await;
        assert!(
            join_all((0..20).map(|id| venues.client.quote(id, 1)))
                .await
                .contains(&Ok(0))
        );

        let _offline = first
            .groups()
            .builder::<mosaik_tests::machines::Counter>("counter")
            .founders(3)
            .join();
        WAIT.until(is_unready).await;
        second.close().await;
        // The call reaches the node, whose handlers wait for the state of that group.
        let error = venues.client.buy(20, 0).await.unwrap_err();
        assert!(error.reason().contains("`counter`"), "{error}");

        first.readiness().set("warm", false);
        first.readiness().ignore_group("counter");
        assert_eq!(venues.client.buy(20, 0).await, Ok(0));
    });
}

#[test]
fn dynamic_call_prefers_ready_server() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 2).await;
        let far = Conditions {
            latency: MS * 50,
            ..Conditions::default()
        };
        world.set_link(&venues.hosts[1], &venues.hosts[2], Some(far));
        let client = mosaik::dynamic::Client::new(&venues.node);
        // The near server becomes unready first. Once both are, its speed decides again.
        for (unready, expected) in [(0, 1), (1, 0)] {
            let (network, _) = venues.servers[unready].as_ref().unwrap();
            network.readiness().set("warm", false);
            let explained = || venues.client.explain().to_string();
            WAIT.until(|| explained().matches("not ready").count() > unready)
                .await;
            let method = client.method("venue", "quote", None).await.unwrap();
            let arguments = ["0", "0"].map(mosaik::dynamic::Input::json);
            method.call(&arguments, Default::default()).await.unwrap();
            assert_eq!(venues.log.runs_on(expected), 1, "{unready}");
        }
    });
}

#[test]
fn pause_moves_keys_and_fails_no_call() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 2).await;
        for number in 0..2 {
            venues
                .serve_with(number, false, |it| it.max_concurrent(1))
                .await;
        }
        venues.client.when().at_least(2).await;
        let owned = venues.client.by_key("key");
        let owner = owned.buy(0, 0).await.unwrap();
        let (node, serving) = venues.servers[owner].as_ref().unwrap();
        let mut items = owned.depth(1, 100_000);
        items.recv().await.unwrap();
        let pause = async {
            WAIT.until(|| serving.explain().to_string().contains("1 queued"))
                .await;
            serving.pause();
            serving.pause();
            owned.buy(4, 0).await
        };
        let (running, queued, late) =
            tokio::join!(biased; owned.buy(2, 9000), owned.buy(3, 0), pause);
        assert_eq!(
            [running, queued, late],
            [owner, 1 - owner, 1 - owner].map(Ok)
        );
        for _ in 0..30 {
            assert!(items.recv().await.unwrap().is_some());
        }
        serving.when().offline().await;
        assert!(serving.explain().cause().unwrap().ends_with("paused"));
        assert_eq!(node.discovery().me().services().count(), 0);
        assert!(!node.services().serve("venue", async |()| ()).is_online());

        assert!(serving.resume());
        venues.client.when().at_least(2).await;
        assert_eq!(owned.buy(5, 0).await, Ok(owner));
        serving.pause();
        assert!(serving.resume());
        assert_eq!(venues.at(owner).buy(6, 0).await, Ok(owner));

        serving.pause();
        serving.close().await;
        assert!(!serving.resume());
        assert!(items.any(|it| std::future::ready(it.is_err())).await);
    });
}

#[test]
fn lost_server_moves_more_calls_than_the_budget() {
    Simulation::DEFAULT.run(async |world| {
        let venues = Venues::start(world, 2).await;
        let owned = venues.client.by_key("key");
        let owner = owned.quote(0, 0).await.unwrap();
        let kill = async {
            venues.begun(300).await;
            venues.hosts[owner].kill().await;
        };
        let calls = join_all((1..=300).map(|id| owned.quote(id, 1000)));
        let (answers, ()) = tokio::join!(biased; calls, kill);
        assert_eq!(answers, vec![Ok(1 - owner); 300]);
    });
}
