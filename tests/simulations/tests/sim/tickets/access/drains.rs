//! The readiness of a node after a drain, and the reversal of a drain.

use mosaik_tests::{machines::Counter, within};

use super::site::*;

#[test]
fn gateway_stays_ready_unless_drain_proves_its_key() {
    SIMULATION.run(async |world| {
        let (nodes, _members) = voters(world, &[""], |it| counts(it).key(KEY)).await;
        let (gateway, groups) = (node(world, "").await, nodes[0].groups());
        let (client, id) = (counts(&gateway).key(KEY).connect(), gateway.local().id());
        client.execute(1).await.unwrap();
        let _open = groups.join::<Counter>("open");
        for observes in [false, true] {
            if observes {
                within(gateway.groups().observe::<Counter>("open").when().online()).await;
            }
            meet(&nodes[0], &gateway).await;
            for keys in [&[][..], &[""], &["wrong"]] {
                groups.drain_at(id, keys).await.unwrap();
                assert!(gateway.health().is_ready);
            }
            groups.drain_at(id, &["wrong", KEY]).await.unwrap();
            check_refused(groups.undrain_at(id, &["wrong"]).await, "key");
            assert!(!gateway.health().is_ready);
            groups.undrain_at(id, &["wrong", KEY]).await.unwrap();
            assert!(gateway.health().is_ready);
        }
        gateway.drain().await.unwrap();
        check_refused(groups.undrain_at(id, &[]).await, "key");
        assert!(!gateway.health().is_ready);
    });
}

#[test]
#[ignore = "long"]
fn unproved_drain_takes_only_votes_of_open_groups() {
    SIMULATION.run(async |world| {
        let (nodes, members) = voters(world, &[""; 3], counts).await;
        let (groups, id) = (nodes[0].groups(), nodes[2].local().id());
        groups.drain_at(id, &[]).await.unwrap();
        assert!(members[0].members().iter().all(|it| it.peer != id));
        WAIT.until(|| nodes[2].health().is_ready).await;
        groups.undrain_at(id, &[]).await.unwrap();
        within(members[0].when().voters(3)).await;
        // The drain ends in the open group, and the key of the other group still counts.
        let locked = nodes[2]
            .groups()
            .builder::<Counter>("locked")
            .key(KEY)
            .observe();
        WAIT.until(|| nodes[2].discovery().me().group(locked.id()).is_some())
            .await;
        meet(&nodes[0], &nodes[2]).await;
        groups.drain_at(id, &[KEY]).await.unwrap();
        assert!(nodes[2].health().to_string().contains("finished draining"));
    });
}

#[test]
#[ignore = "long"]
fn undone_drain_returns_votes_and_keeps_commands() {
    for (words, rounds) in [("user member", 1), ("user member disk storage", 2)] {
        SIMULATION.run(async |world| {
            let (nodes, members) = voters(world, &[words; 3], guarded).await;
            let (groups, id) = (nodes[1].groups(), nodes[0].local().id());
            let later = groups.join::<Counter>("later");
            within(later.when().online()).await;
            for round in 1..=rounds {
                groups.drain_at(id, &[KEY]).await.unwrap();
                within(nodes[0].groups().join::<Counter>("later").when().online()).await;
                assert_eq!(later.members().len(), 1);
                check_refused(groups.undrain_at(id, &[]).await, "key");
                let (undone, count) =
                    tokio::join!(groups.undrain_at(id, &[KEY]), members[0].execute(1));
                assert_eq!((undone, count.unwrap()), (Ok(()), round));
                within(members[1].when().voters(3)).await;
                WAIT.until(|| later.members().len() == 2 && nodes[0].health().is_ready)
                    .await;
            }
            world.hosts()[1].crash().await;
            assert_eq!(members[0].execute(1).await.unwrap(), rounds + 1);
        });
    }
}

#[test]
#[ignore = "long"]
fn undo_keeps_the_copy_of_an_offline_group() {
    SIMULATION.run(async |world| {
        let (nodes, members) = voters(world, &["disk"; 3], counts).await;
        members[2].execute(7).await.unwrap();
        nodes[2].drain().await.unwrap();
        let hosts = world.hosts();
        world.partition(&hosts[..2], &hosts[2..]);
        WAIT.until(|| !members[2].is_online()).await;
        check_refused(nodes[2].undrain().await, "keeps its copy");
        world.heal_all();
        nodes[2].undrain().await.unwrap();
        assert_eq!(members[2].query(()).await.unwrap(), 7);
    });
}

#[test]
fn unproved_drain_covers_later_open_groups() {
    SIMULATION.run(async |world| {
        let (nodes, _members) = voters(world, &[""; 2], counts).await;
        let (groups, id) = (nodes[0].groups(), nodes[1].local().id());
        let later = groups.join::<Counter>("later");
        within(later.when().online()).await;
        groups.drain_at(id, &[]).await.unwrap();
        within(nodes[1].groups().join::<Counter>("later").when().online()).await;
        let entry = || nodes[1].discovery().me();
        WAIT.until(|| entry().group(later.id()).is_some()).await;
        assert!(!entry().group(later.id()).unwrap().writer);
        let locked = nodes[1].groups().builder::<Counter>("locked").key(KEY);
        locked.join().execute(1).await.unwrap();
        WAIT.until(|| nodes[1].health().is_ready).await;
        nodes[1].undrain().await.unwrap();
        WAIT.until(|| later.members().len() == 2).await;
    });
}

#[test]
fn refused_drain_does_not_guard_a_later_undo() {
    SIMULATION.run(async |world| {
        let (nodes, _members) = voters(world, &[""], counts).await;
        check_refused(nodes[0].drain().await, "only voter");
        let (other, id) = (node(world, "").await, nodes[0].local().id());
        let member = counts(&other).join();
        within(member.when().voters(2)).await;
        other.groups().drain_at(id, &[]).await.unwrap();
        other.groups().undrain_at(id, &[]).await.unwrap();
        within(member.when().voters(2)).await;
    });
}
