//! Nodes of version 0.1.4 after the raise: their replicas stop and lose nothing, and their clients keep working.

use std::{slice, time::Duration};

use mosaik::groups::Upgrade;
use mosaik_tests::build_on;

use super::site::{MIXED, NEW, OLD, PATIENCE, RECOVER_AFTER, RECOVERING, with_versions};
use crate::{
    outbox::site::{WAIT, check_words},
    topics::{
        queues::SHARE,
        store::{GROUP, Item, PLAIN, item, receive},
    },
};

#[test]
#[ignore = "long"]
fn old_member_stops_and_keeps_its_log() {
    with_versions([NEW; 3], PLAIN, async |topic| {
        let old = &topic.hosts[2];
        topic.until_raised().await;
        topic.append(1..=6).await;
        topic.until_replicated(6).await;
        old.crash().await;
        topic.restart(old, OLD, PLAIN).await;
        check_words(topic.until_stopped(old).await, "has format 5");
        topic.append(7..=12).await;

        // While the member is cut off, its items can only come from its own log.
        let others = &topic.hosts[..2];
        topic.world.partition(slice::from_ref(old), others);
        topic.restart(old, NEW, PLAIN).await;
        topic
            .until_status(old, "the items of its log", |status| {
                status.last == 6 && status.format.level == NEW
            })
            .await;

        topic.world.heal_all();
        topic
            .until_status(old, "a complete member", |status| {
                status.last == 12 && status.files.is_complete
            })
            .await;
        topic.check_items(12).await;
    });
}

#[test]
#[ignore = "long"]
fn old_writer_joins_only_after_its_upgrade() {
    with_versions([NEW; 3], PLAIN, async |topic| {
        topic.until_raised().await;
        topic.append(1..=6).await;
        // The number of voters stays odd, so one writer alone would not be promoted anyway.
        let writers = topic.world.make_hosts(2);
        for host in &writers {
            topic.restart(host, OLD, PLAIN).await;
        }
        let leader = topic.handle().await;
        for _ in 0..1000 {
            assert_eq!(leader.members().len(), 3);
            topic.world.sleep(Duration::from_millis(10)).await;
        }

        for host in &writers {
            topic.restart(host, NEW, PLAIN).await;
        }
        WAIT.until(|| {
            let members = leader.members();
            members.iter().filter(|member| member.voter).count() == 5
        })
        .await;
        topic.until_raised().await;
    });
}

#[test]
#[ignore = "long"]
fn rollback_of_all_members_loses_no_message() {
    for (has_snapshot, reason) in [(false, "has format 5"), (true, "has format level 5")] {
        with_versions(MIXED, PLAIN, async |topic| {
            topic.append(1..=6).await;
            topic.upgrade(&topic.hosts[2], PLAIN).await;
            topic.insist_on(Upgrade::Now).await;
            topic.append(7..=12).await;
            if has_snapshot {
                let compacted = topic.desk.groups().compact(GROUP, None).await.unwrap();
                assert!(compacted.is_complete(), "{:?}", compacted.members);
            }
            topic.append(13..=18).await;
            topic.until_replicated(18).await;

            topic.restart_all(OLD, PLAIN).await;
            for host in &topic.hosts {
                check_words(topic.until_stopped(host).await, reason);
            }
            // The old replicas know nothing of the later segments, and must not sweep them away.
            topic.pass(PATIENCE).await;

            topic.restart_all(NEW, PLAIN).await;
            topic.until_raised().await;
            topic.append(19..=19).await;
            topic.check_items(19).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn backup_after_the_raise_restores_on_old_members() {
    with_versions([NEW; 3], PLAIN, async |topic| {
        topic.until_raised().await;
        topic.append(1..=6).await;
        let backup = topic.back_up().await;

        topic.crash().await;
        for host in &topic.hosts {
            host.__limit_protocol(OLD);
        }
        topic.begin_empty(PLAIN).await;
        topic.restore(&backup).await;
        topic.check_items(6).await;
        topic.check_level(OLD);
    });
}

#[test]
#[ignore = "long"]
fn recover_after_waits_for_stopped_old_voters() {
    for has_lagged in [false, true] {
        with_versions(MIXED, RECOVERING, async |topic| {
            let survivor = &topic.hosts[2];
            topic.append(1..=3).await;
            topic.upgrade(survivor, RECOVERING).await;
            topic.give_lead(&topic.hosts[0]).await;
            topic.until_replicated(3).await;
            if has_lagged {
                // The member stays connected, so the level may rise, but the raise never reaches its disk.
                survivor.disk().stall(Duration::from_secs(3600));
            }
            topic.insist_on(Upgrade::Now).await;
            if has_lagged {
                survivor.crash().await;
                survivor.disk().repair();
            }
            topic.append(4..=6).await;
            topic.until_replicated(6).await;

            topic.crash().await;
            for host in &topic.hosts[..2] {
                topic.restart(host, OLD, RECOVERING).await;
                check_words(topic.until_stopped(host).await, "has format");
            }
            // The survivor runs the oldest version that can read its log.
            let level = if has_lagged { OLD } else { NEW };
            topic.restart(survivor, level, RECOVERING).await;
            topic.world.sleep(RECOVER_AFTER * 2).await;
            let seat = topic.node(survivor).seat;
            assert!(!seat.status().is_online, "the survivor has recovered");
            check_words(seat.network.explain(), "may hold later commands");
            assert_eq!(topic.format_on(survivor).level, level);

            topic.restart_all(NEW, RECOVERING).await;
            topic.until_raised().await;
            topic.check_items(6).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn forced_recovery_keeps_the_level() {
    with_versions([NEW; 3], PLAIN, async |topic| {
        let survivor = &topic.hosts[2];
        topic.until_raised().await;
        topic.append(1..=6).await;
        topic.until_replicated(6).await;
        for host in &topic.hosts[..2] {
            host.crash().await;
        }
        WAIT.retry("a recovery", async || {
            let recovery = topic.desk.groups().recover_at(GROUP, survivor.peer(), None);
            recovery.await.map_err(|error| error.to_string())
        })
        .await;
        topic.until_online().await;
        topic.check_level(NEW);

        // The log of the descendant has no raise, so its first snapshot must state the level.
        survivor.crash().await;
        topic.restart(survivor, OLD, PLAIN).await;
        check_words(topic.until_stopped(survivor).await, "has format level 5");
        topic.upgrade(survivor, PLAIN).await;
        topic.check_level(NEW);
        topic.check_items(6).await;
    });
}

#[test]
#[ignore = "long"]
fn old_clients_work_through_the_raise() {
    with_versions(MIXED, PLAIN, async |topic| {
        topic.append(1..=1).await;
        topic.upgrade(&topic.hosts[2], PLAIN).await;
        let host = topic.world.host("old client");
        host.__limit_protocol(OLD);
        let client = build_on(&host, host.builder("outboxes", &topic.hosts)).await;
        let producer = Item::producer(&client);
        let mut audit = Item::consumer_builder(&client).name("audit").build();
        let mut worker = Item::consumer_builder(&client).share(SHARE).build();
        receive(&mut audit, 1..=1).await;
        assert_eq!(worker.recv().await.unwrap().ack().number, 1);

        let mut pass_on = async |number: u64| {
            producer.send(item(number)).await.unwrap();
            let position = receive(&mut audit, [number]).await;
            audit.commit(position).await.unwrap();
            assert_eq!(worker.recv().await.unwrap().ack().number, number);
        };
        pass_on(2).await;
        // A client has no replica, so it does not prevent the raise.
        topic.order(Upgrade::Now).await.unwrap();
        topic.until_raised().await;
        pass_on(3).await;

        let mut latecomer = Item::consumer(&client);
        receive(&mut latecomer, 1..=3).await;
    });
}
