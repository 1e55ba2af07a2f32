//! Steering and health while the operator's secret is introduced or replaced.

use std::time::Duration;

use mosaik::Network;
use mosaik_tests::within;

use super::site::*;
use crate::log::capture;

#[test]
fn steering_answers_truly_while_secrets_differ() {
    SIMULATION.run(async |world| {
        let (nodes, members) = voters(world, &["operator", "operator", "impostor"], counts).await;
        let [first, _, third] = [0, 1, 2].map(|it| nodes[it].local().id());
        let (old, new) = (node(world, "operator").await, node(world, "impostor").await);
        for member in &nodes {
            meet(&old, member).await;
            meet(&new, member).await;
        }
        let (old, new) = (old.groups(), new.groups());
        for to in [first, third] {
            check_refused(new.transfer("counts", Some(to), None).await, &first.short());
        }
        let moved = old.transfer("counts", Some(third), None).await.unwrap();
        assert_eq!(moved.leader, Some(third));
        assert!(members[2].is_leader());
        let moved = new.transfer("counts", None, None).await.unwrap();
        assert_ne!(moved.leader.unwrap(), third);
        check_refused(old.remove("counts", third, None).await, &third.short());
        assert_eq!(members[0].members().len(), 3);
        assert_eq!(new.remove("counts", third, None).await.unwrap().voters, 2);
        WAIT.until(|| members[0].members().len() == 2).await;
    });
}

#[test]
#[ignore = "long"]
fn health_names_members_without_the_same_secret() {
    let risks = |node: &Network| {
        let causes = node.health().problems.into_iter().map(|it| it.cause);
        Vec::from_iter(causes.filter(|it| it.contains("operator's secret")))
    };
    for (most, odd, words) in [
        ("operator", "impostor", Some("has another")),
        ("operator", "", Some("has no")),
        ("operator", "operator", None),
        ("", "", None),
    ] {
        SIMULATION.run(async |world| {
            let (nodes, _members) = voters(world, &[most, most, odd], counts).await;
            let bystander = node(world, "").await;
            let observer = counts(&bystander).observe();
            within(observer.when().online()).await;
            world.sleep(Duration::from_secs(3)).await;
            for node in &nodes[..2] {
                let found = risks(node);
                assert_eq!(found.len(), usize::from(words.is_some()), "{found:?}");
                for (cause, words) in found.iter().zip(words) {
                    assert!(cause.contains(words), "{cause}");
                    assert!(cause.contains(&nodes[2].local().id().short()), "{cause}");
                }
                assert!(node.health().is_ready);
            }
            nodes[2].shutdown().await;
            WAIT.until(|| risks(&nodes[0]).is_empty()).await;
        });
    }
}

#[test]
fn log_names_accepted_and_refused_orders() {
    capture(|log| {
        SIMULATION.run(async |world| {
            let (nodes, _members) = voters(world, &["operator"], counts).await;
            for (words, verdict) in [("operator", "is accepted"), ("impostor", "is refused")] {
                let caller = node(world, words).await;
                meet(&caller, &nodes[0]).await;
                let exported = caller.groups().export("counts", None, None).await;
                assert_eq!(exported.is_ok(), words == "operator");
                let mut lines = log.lines(&format!("an operator's request {verdict}"));
                lines.retain(|it| it.contains("counts") && it.to_lowercase().contains("export"));
                assert!(
                    lines.len() == 1 && lines[0].contains(&caller.local().id().short()),
                    "{lines:?}"
                );
            }
            assert!(log.lines(OPERATOR).is_empty());
        })
    });
}
