//! `mosaik group wait`: waiting until the members of a group have caught up.

use mosaik_tests::within;
use tokio::time::Instant;

use crate::{
    operating::counting,
    site::node,
    terminal::{World, run, simulate},
    value,
};

#[test]
#[ignore = "long"]
fn wait_returns_once_members_catch_up() {
    simulate(async {
        let world = World::new("waiting");
        let members = counting(&world, "no key is needed to look").await;
        let (first, group) = &members[0];
        for _ in 0..50 {
            within(group.execute(1)).await.unwrap();
        }
        let ticket = first.local().ticket().to_string();
        let wait = |args: &[&str]| {
            let order = ["group", "wait", "counts", "--bootstrap", &ticket];
            run(world.start(&[&order, args].concat()))
        };
        // A member that joins now is waited for as well.
        let late = node(&world.network, &[first]).await;
        let joined = late
            .groups()
            .builder::<mosaik_tests::machines::Counter>("counts");
        let joined = joined.founders(3).key("no key is needed to look").observe();
        let (json, code, notes) = wait(&["--json", "--timeout", "30s"]).await;
        assert_eq!(code, 0, "{notes:#?}");
        let caught_up = value(&json[0]);
        assert_eq!(caught_up["group"], "counts");
        let version = caught_up["version"].as_u64().unwrap();
        assert!(version >= 50, "{version}");
        for (_, member) in &members {
            assert!(u64::from(member.version()) >= version);
        }
        assert_eq!(within(joined.query(())).await.unwrap(), 50);
        // A missing voter fails the wait and is named in the error.
        let (gone, _) = &members[2];
        let id = gone.local().id().short();
        gone.shutdown().await;
        let (_, code, notes) = wait(&["--timeout", "15s"]).await;
        assert_eq!(code, 1, "{notes:#?}");
        let missed =
            |note: &String| note.contains("not caught up within 15s") && note.contains(&id);
        assert!(notes.iter().any(missed), "{notes:#?}");
    });
}

#[test]
fn wait_timeout_bounds_the_search_for_peers() {
    simulate(async {
        let world = World::new("nobody");
        let began = Instant::now();
        let mut wait = world.start(&["group", "wait", "counts", "--timeout", "200ms"]);
        assert_eq!(wait.code().await, 1);
        let took = began.elapsed();
        wait.err
            .expect("not caught up within 200ms: no node that takes part is known")
            .await;
        // The search ends by itself after 5 s.
        assert!((200..250).contains(&took.as_millis()), "{took:?}");
    });
}
