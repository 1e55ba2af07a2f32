//! Holds the rule of keys in a random deployment: a key has one owner while no server comes or goes.

use std::{collections::BTreeMap, ops::Range};

use mosaik::services::{CallRefusal, Client, Method};

use super::{choice::nodes, *};

const SERVERS: usize = 4;
/// Each server has the first method, and some of the others. A request says how the handler behaves.
const METHODS: [Method<u64, PeerId>; 3] = [
    Method::new("place"),
    Method::new("cancel").idempotent(),
    Method::new("quote").idempotent().hedge(MS),
];

fn campaign(seeds: Range<u64>) {
    let mut seen = Vec::new();
    for seed in seeds {
        let world = World::new(seed);
        seen.extend(world.run(scenario(&world)));
    }
    for cause in [
        Cause::NoServer,
        Cause::Busy,
        Cause::Panicked,
        Cause::Unavailable,
    ] {
        assert!(seen.contains(&cause), "no call ended in {cause:?}");
    }
}

/// Returns the causes of the failed calls.
async fn scenario(world: &World) -> Vec<Cause> {
    let nodes = nodes(world, SERVERS + 1).await;
    let pick = |count: usize| world.random(0..count as u64) as usize;
    let mut servers: Vec<_> = nodes[..SERVERS].iter().map(|it| serve(world, it)).collect();
    let (clients, mut causes) = (Vec::from_iter(nodes.iter().map(client)), Vec::new());
    for _ in 0..4 {
        // The rule holds once the last change has reached all nodes.
        world.sleep(SECOND * 3).await;
        let calls = (0..150).map(async |_| {
            sleep(world.random_duration(SECOND)).await;
            let (key, caller) = (pick(12), pick(nodes.len()));
            if pick(10) == 0 {
                nodes[pick(SERVERS)].readiness().set("warm", pick(2) == 0);
            }
            let client = if pick(20) == 0 {
                client(&nodes[caller])
            } else {
                clients[caller].clone()
            };
            (
                key,
                client
                    .by_key(key)
                    .call(METHODS[pick(3)], world.random(0..8))
                    .await,
            )
        });
        let mut owners = BTreeMap::new();
        for (key, result) in join_all(calls).await {
            let server = result
                .clone()
                .unwrap_or_else(|it| it.peer().expect("the owner"));
            assert_eq!(
                server,
                *owners.entry(key).or_insert(server),
                "seed {}: {result:?}",
                world.seed()
            );
            causes.extend(result.err().map(|it| it.cause()));
        }
        let number = pick(SERVERS);
        match pick(2) {
            _ if !servers[number].is_online() => assert!(servers[number].resume()),
            0 => servers[number].pause(),
            _ => {
                servers[number].close().await;
                servers[number] = serve(world, &nodes[number]);
            }
        }
    }
    causes
}

fn serve(world: &World, node: &Network) -> Serving {
    let me = node.local().id();
    // Servers differ, so that a call which wrongly moves can end elsewhere.
    let shift = world.random(0..8);
    let handler = move |_caller: Caller, behaviour: u64| async move {
        match behaviour ^ shift {
            0 => std::panic::resume_unwind(Box::new("broken")),
            1 => return Err(CallRefusal::unavailable("cold")),
            _ => sleep(MS * 20).await,
        }
        Ok(me)
    };
    let mut server = node
        .services()
        .server_builder("orders")
        .refusable_call(METHODS[0], handler);
    for method in METHODS[1..].iter().filter(|_| world.random(0..2) == 0) {
        server = server.refusable_call(*method, handler);
    }
    server.max_concurrent(1).max_queued(0).serve()
}

fn client(node: &Network) -> Client {
    let builder = node.services().client_builder("orders");
    METHODS
        .into_iter()
        .fold(builder, |it, method| it.call(method))
        .build()
}

mod campaign {
    use mosaik_tests::campaign_seeds;

    use super::*;

    #[test]
    #[ignore = "long"]
    fn key_has_one_owner_while_servers_stay() {
        campaign(campaign_seeds(0..30));
    }
}
