//! `mosaik group end` and `mosaik group resume`: two charters of one group.

use std::time::Duration;

use mosaik::{groups::GroupError, *};
use mosaik_tests::{loopback, machines::Counter, node, within};

use crate::{
    operating::run,
    terminal::{Mosaik, World},
};

/// Starts a node that founds a durable group alone and counts to 1.
async fn founded(world: &World, name: &str) -> (Network, Group<Counter>) {
    let dir = world.runtime.path().join(name);
    let network = loopback(&world.network).data_dir(dir).build();
    let network = network.await.expect("a node on loopback");
    let group = network.groups().builder("counts").key("sesame").join();
    within(group.execute(1)).await.unwrap();
    (network, group)
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_ends_and_resumes_charter() {
    let world = World::new("charters");
    let (one, first) = founded(&world, "one").await;
    let (two, second) = founded(&world, "two").await;
    let between = node(&world.network, &[&one, &two]).await;
    let report = within(async {
        loop {
            match between.groups().report("counts").await {
                Ok(report) if report.charters().len() == 2 => return report,
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await;
    let met = async {
        for group in [&first, &second] {
            while !group.explain().to_string().contains("it has a quorum") {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    };
    within(met).await;
    // Both charters keep serving.
    for group in [&first, &second] {
        assert_eq!(within(group.execute(1)).await.unwrap(), 2);
    }
    let mut answers = report.answers();
    let said = answers.find(|said| said.peer == two.local().id());
    let charter = said.and_then(|said| said.charter).unwrap();
    let charter: String = charter.iter().map(|byte| format!("{byte:02x}")).collect();
    let ticket = between.local().ticket().to_string();
    let (listed, _, _) = run(world.start(&["groups", "--bootstrap", &ticket])).await;
    assert!(
        format!("{listed:?}").contains("logs of different charters"),
        "{listed:#?}"
    );
    let start = |args: &[&str]| -> Mosaik {
        let order = ["--charter", &charter[..24], "--bootstrap", &ticket];
        world.start(&[&["group"], args, &order].concat())
    };
    let (_, code, notes) = run(start(&["end", "counts", "--key", "sesame"])).await;
    assert_eq!(code, 1, "{notes:#?}");
    let (_, code, notes) = run(start(&["end", "counts", "--yes"])).await;
    assert!(
        code == 1
            && notes
                .iter()
                .any(|note| note.contains("the group keys differ")),
        "{notes:#?}"
    );
    assert_eq!(within(second.execute(1)).await.unwrap(), 3);
    let (_, code, notes) = run(start(&["end", "counts", "--key", "sesame", "--yes"])).await;
    assert_eq!(code, 0, "{notes:#?}");
    let ended = within(second.execute(1)).await;
    assert!(matches!(ended, Err(GroupError::Superseded)), "{ended:?}");
    assert_eq!(within(first.execute(1)).await.unwrap(), 3);
    let (_, code, notes) = run(start(&["resume", "counts", "--key", "sesame"])).await;
    assert_eq!(code, 0, "{notes:#?}");
    within(second.when().online()).await;
    assert_eq!(within(second.execute(1)).await.unwrap(), 4);
}
