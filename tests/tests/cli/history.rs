//! `mosaik sub` with history, keys and a saved position.

use mosaik_tests::node;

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
