//! The names of dead and live nodes in problems, explanations and commands.

use mosaik::{Group, Network};
use mosaik_tests::{loopback, machines::Counter, until, within};

use crate::{
    site::{Start as _, machine},
    terminal::{World, run, simulate},
};

/// Longer than one part of an announced name, with a character across the border.
const DEAD: &str = "orders-2.matching.production.z-ürich";

async fn start(
    world: &World,
    name: &str,
    dir: &str,
    peers: &[&Network],
) -> (Network, Group<Counter>) {
    let builder = loopback(&world.network)
        .name(name)
        .data_dir(world.runtime.path().join(dir));
    let builder = builder.bootstrap(peers.iter().map(|it| it.local().addr()));
    let node = builder.start().await;
    let group = node.groups().builder("counts").founders(3).join();
    (node, group)
}

async fn check(world: &World, via: &Network, args: &[&str], expected: i32, words: &str) {
    let ticket = via.local().ticket().to_string();
    let (out, code, notes) = run(world.start(&[args, &["--bootstrap", &ticket]].concat())).await;
    let text = [out, notes].concat().join("\n");
    assert!(
        code == expected && text.contains(words),
        "{args:?}: {code}\n{text}"
    );
}

fn stored(world: &World, path: &str) -> String {
    let bytes = machine().disk().read(world.runtime.path().join(path));
    String::from_utf8(bytes.unwrap_or_default()).unwrap()
}

#[test]
fn dead_voter_keeps_its_name_across_a_restart() {
    simulate(async {
        let world = World::new("dead voter's name");
        let (first, _first) = start(&world, "orders-0", "0", &[]).await;
        let (second, _second) = start(&world, "orders-1", "1", &[&first]).await;
        let (dead, group) = start(&world, DEAD, "2", &[&first]).await;
        within(group.execute(1)).await.unwrap();
        until(|| stored(&world, "0/names").contains(DEAD)).await;
        let label = format!("{DEAD}#{}", dead.local().id().short());
        tokio::join!(dead.shutdown(), first.shutdown(), second.shutdown());

        let (first, group) = start(&world, "orders-0", "0", &[]).await;
        let (_second, other) = start(&world, "orders-1", "1", &[&first]).await;
        within(other.execute(1)).await.unwrap();
        until(|| {
            let health = first.health();
            health.is_ready && health.problems.iter().any(|it| it.cause.contains(&label))
        })
        .await;
        assert!(group.explain().to_string().contains(&label));
        assert!(first.explain().to_string().contains(&label));
        tokio::join!(
            check(&world, &first, &["status"], 1, &label),
            check(&world, &first, &["groups"], 0, &label),
            check(&world, &first, &["group", "show", "counts"], 0, DEAD),
            check(&world, &first, &["peers"], 0, "orders-1"),
        );

        let remove = ["group", "remove", "counts", DEAD];
        let namesake = loopback(&world.network)
            .name(DEAD)
            .bootstrap([first.local().addr()]);
        let namesake = namesake.start().await;
        check(&world, &first, &remove, 1, "fits several nodes").await;
        namesake.shutdown().await;
        check(&world, &first, &remove, 0, &label).await;
    });
}

#[test]
fn command_is_not_stored_as_a_peer() {
    simulate(async {
        let world = World::new("stored peers");
        let (node, _group) = start(&world, "orders-0", "0", &[]).await;
        let ticket = node.local().ticket().to_string();
        let _command = world.start(&["peers", "--watch", "--bootstrap", &ticket]);
        until(|| node.discovery().catalog().len() == 1).await;
        let (other, _group) = start(&world, "orders-1", "1", &[&node]).await;
        let ticket = other.local().ticket().to_string();
        until(|| !stored(&world, "0/peers").is_empty()).await;
        assert_eq!(stored(&world, "0/peers").trim(), ticket);
    });
}
