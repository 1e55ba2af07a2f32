//! Holds the rule of outcomes under random faults: a call that is not idempotent runs at most once, and a call
//! that "did not run" never runs.

use std::{cell::RefCell, ops::Range};

use super::*;

const SERVERS: usize = 3;

fn campaign(seeds: Range<u64>) {
    let mut seen = Vec::new();
    for seed in seeds {
        let world = World::new(seed);
        seen.extend(world.run(scenario(&world)));
    }
    for outcome in [None, Some(Outcome::DidNotRun), Some(Outcome::MayHaveRun)] {
        assert!(seen.contains(&outcome), "no call ended in {outcome:?}");
    }
}

/// Returns the outcome of each call, or `None` for an answer.
async fn scenario(world: &World) -> Vec<Option<Outcome>> {
    let mut venues = Venues::empty(world, SERVERS).await;
    for number in 0..SERVERS {
        serve(&mut venues, number).await;
    }
    let peers: Vec<_> = (0..SERVERS).map(|it| venues.peer(it)).collect();
    let (client, calls) = (venues.client.clone(), RefCell::new(Vec::new()));
    let load = join_all((0..8).map(async |worker| {
        for id in (worker * 1000..).take(50) {
            let client = match world.random(0..4) {
                0 => client.at(peers[id as usize % SERVERS]),
                1 => client.by_key(id),
                _ => client.clone(),
            };
            let (client, millis) = (
                client.with_timeout(world.random_duration(SECOND * 6)),
                world.random(0..400) as u32,
            );
            let (is_idempotent, result) = match world.random(0..4) {
                0 => (true, client.quote(id, millis).await),
                1 => (true, client.hedged(id, millis).await),
                _ => (false, client.buy(id, millis).await),
            };
            calls.borrow_mut().push((id, is_idempotent, result.err()));
            sleep(world.random_duration(MS * 300)).await;
        }
    }));
    let faults = async {
        for _ in 0..8 {
            strike(&mut venues).await;
        }
    };
    tokio::join!(biased; load, faults);
    // Late requests get their chance to run.
    world.sleep(SECOND * 20).await;
    client.when().at_least(SERVERS).await;
    let check = |(id, is_idempotent, error): (u64, bool, Option<CallError>)| {
        let outcome = error.as_ref().map(CallError::outcome);
        let (runs, most) = (venues.log.runs(id), if is_idempotent { 3 } else { 1 });
        let expected = match outcome {
            Some(Outcome::DidNotRun) => 0..=0,
            Some(Outcome::MayHaveRun) => 0..=most,
            Some(Outcome::Ran) | None => 1..=most,
        };
        assert!(
            expected.contains(&runs),
            "seed {}: call {id} ran {runs} times: {error:?}",
            world.seed()
        );
        outcome
    };
    calls.take().into_iter().map(check).collect()
}

async fn serve(venues: &mut Venues<'_>, number: usize) {
    let is_broken = venues.world.random(0..6) == 0;
    venues
        .serve_with(number, is_broken, |it| {
            it.max_concurrent(2).max_queued(2).grace(MS * 200)
        })
        .await;
}

/// Injects one fault, and mends it after a while.
async fn strike(venues: &mut Venues<'_>) {
    let (world, number) = (
        venues.world,
        venues.world.random(0..SERVERS as u64) as usize,
    );
    let (server, client) = (venues.hosts[number].clone(), venues.hosts[SERVERS].clone());
    let fault = world.random(0..6);
    match fault {
        0 => venues.shut_down(number).await,
        1 => server.kill().await,
        2 => server.pause(),
        3 => world.cut_one_way(&server, &client),
        4 => world.cut_one_way(&client, &server),
        _ => world.set_conditions(Conditions {
            loss: 0.2,
            ..Conditions::wan()
        }),
    }
    world.sleep(world.random_duration(SECOND * 6)).await;
    server.resume();
    world.heal_all();
    world.set_conditions(Conditions::lan());
    if fault < 2 {
        serve(venues, number).await;
    }
    world.sleep(world.random_duration(SECOND)).await;
}

mod campaign {
    use mosaik_tests::campaign_seeds;

    use super::*;

    #[test]
    #[ignore = "long"]
    fn outcomes_are_true_under_faults() {
        campaign(campaign_seeds(0..60));
    }
}
