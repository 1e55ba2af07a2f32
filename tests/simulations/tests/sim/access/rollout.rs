//! Steering and health while the operator's secret is introduced or replaced.

use std::time::Duration;

use mosaik::Network;
use mosaik_tests::within;

use super::site::*;

#[test]
fn steering_answers_truly_while_secrets_differ() {
    simulate(async |world| {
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
        until(|| members[0].members().len() == 2).await;
    });
}

#[test]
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
        simulate(async |world| {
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
            until(|| risks(&nodes[0]).is_empty()).await;
        });
    }
}
