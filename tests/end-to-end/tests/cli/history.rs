//! `mosaik sub` with history, keys and a saved position.

use mosaik_tests::{node, within};

use crate::terminal::World;

#[tokio::test(flavor = "multi_thread")]
async fn sub_selects_history_and_resumes() {
    let world = World::new("history");
    let network = node(&world.network, &[]).await;
    let topic = network.streams().topic::<(u8, u8)>("pairs");
    let producer = topic
        .key(|pair| &pair.0)
        .history(10)
        .online_when(0)
        .produce();
    for pair in [(1, 1), (2, 2), (1, 3), (2, 4)] {
        producer.send(pair).await.unwrap();
    }
    let ticket = network.local().ticket().to_string();
    let sub = |args: &[&str]| {
        let mut sub = world.start(
            &[
                &["sub", "pairs", "--count", "2", "--bootstrap", &ticket],
                args,
            ]
            .concat(),
        );
        let lines = sub.out.rest();
        assert_eq!(sub.code(), 0, "{:?}", sub.err.rest());
        lines
    };
    assert_eq!(sub(&["--key", "2"]), ["[2,2]", "[2,4]"]);
    assert_eq!(sub(&["--history", "1"]), ["[1,3]", "[2,4]"]);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("position");
    let state = ["--state", file.to_str().unwrap()];
    assert_eq!(sub(&state), ["[1,1]", "[2,2]"]);
    assert_eq!(sub(&state), ["[1,3]", "[2,4]"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn passive_sub_prints_but_does_not_count() {
    let world = World::new("passive");
    let network = node(&world.network, &[]).await;
    let topic = network
        .streams()
        .topic::<u8>("numbers")
        .history(1)
        .online_when(0);
    let (producer, ticket) = (topic.produce(), network.local().ticket().to_string());
    producer.send(7).await.unwrap();
    let mut sub = world.start(&["sub", "numbers", "--passive", "--bootstrap", &ticket]);
    assert_eq!(sub.out.line().as_deref(), Some("7"));
    assert_eq!(producer.consumers().len(), 1);
    assert!(!producer.when().subscribed().holds());
}

#[tokio::test(flavor = "multi_thread")]
async fn sub_on_full_disk_fails_and_keeps_last_position() {
    let world = World::new("full");
    let network = node(&world.network, &[]).await;
    let topic = network.streams().topic::<u8>("numbers");
    let producer = topic.history(10).online_when(0).produce();
    let ticket = network.local().ticket().to_string();
    let dir = tempfile::tempdir().unwrap();
    let (file, partial) = (dir.path().join("position"), dir.path().join("position.new"));
    let start = |count| {
        let state = file.to_str().unwrap();
        world.start(&[
            "sub",
            "numbers",
            "--count",
            count,
            "--state",
            state,
            "--bootstrap",
            &ticket,
        ])
    };
    producer.send(1).await.unwrap();
    assert_eq!(start("1").code(), 0);
    within(producer.when().unsubscribed()).await;

    let mut running = start("9");
    within(producer.when().subscribed()).await;
    // Each write to this device fails as on a full disk.
    std::os::unix::fs::symlink("/dev/full", &partial).unwrap();
    producer.send(2).await.unwrap();
    let mut starting = start("9");
    for (sub, printed) in [(&mut running, &["2"][..]), (&mut starting, &[])] {
        assert_eq!(sub.out.rest(), printed);
        assert_eq!(sub.code(), 1);
        let error = sub.err.expect("cannot write");
        assert!(error.contains("No space left"), "{error}");
    }

    std::fs::remove_file(&partial).unwrap();
    assert_eq!(
        start("1").out.rest(),
        ["2"],
        "the unsaved datum is repeated"
    );
}
