//! When the format level rises: at once, after its countdown, or by an order.

use std::time::Duration;

use mosaik::{
    Group,
    groups::Upgrade,
    sim::{Host, World},
    topics::DurableTopic as _,
};
use mosaik_tests::{
    Fleet,
    bank::{Bank, BankGroup},
    until, within,
};

use super::site::{DELAY, HASTY, MIXED, NEW, OLD, PATIENCE, RECOVERING, Topic, with_versions};
use crate::{
    outbox::site::{Hosted, Program, SIMULATION, WAIT, check_words, require},
    topics::store::{GROUP, Item, PLAIN},
};

#[test]
fn attribute_sets_the_delay() {
    #[mosaik::stream(retain = "1h", upgrade_after = "8s", join = tag("hasty topic"))]
    struct Reading {
        value: u32,
    }

    assert_eq!(Reading::group_options().upgrade_after, DELAY);
}

#[test]
#[ignore = "long"]
fn new_topic_rises_at_once_and_takes_a_restore() {
    with_versions([NEW; 3], PLAIN, async |topic| {
        topic.until_raised().await;
        topic.append(1..=6).await;
        let backup = topic.back_up().await;

        topic.begin_empty(PLAIN).await;
        topic.until_raised().await;
        // Without `--replace`, only a topic that has no commands takes a backup.
        let restore = format!("restore {}/copy", backup.path().display());
        topic.command(&restore).await;
        topic.check_items(6).await;
        topic.check_level(NEW);
    });
}

#[test]
fn new_topic_beside_an_old_node_counts_down() {
    SIMULATION.run(async |world: &World| {
        let mut fleet = Fleet::new(world, 2, |host, hosts| {
            host.builder("levels", hosts).data_dir("/data")
        });
        fleet.hosts[1].__limit_protocol(OLD);
        fleet.start_all().await;
        let node = &fleet.nodes[0];
        until(|| node.discovery().catalog().len() == 1).await;

        let member = Item::topic_builder(node).founders(1).join();
        within(member.when().online()).await;
        world.sleep(Duration::from_secs(PATIENCE)).await;
        let mut groups = node.status().groups.into_iter();
        let format = groups.find_map(|group| group.topic).unwrap().format;
        assert_eq!(format.level, OLD);
        assert!(format.rises_in_ms.is_some(), "{format}");
    });
}

#[test]
#[ignore = "long"]
fn rolled_topic_rises_after_an_unbroken_delay() {
    with_versions([OLD; 3], HASTY, async |topic| {
        let hosts = &topic.hosts;
        topic.append(1..=6).await;
        for host in &hosts[..2] {
            topic.upgrade(host, HASTY).await;
        }
        topic.give_lead(&hosts[0]).await;
        until_waiting_for(topic, &hosts[2]).await;
        topic.pass(PATIENCE).await;
        topic.check_level(OLD);

        // A member that is down may be rolling back, so its absence ends the countdown.
        topic.upgrade(&hosts[2], HASTY).await;
        until_counting(topic).await;
        topic.stop(&hosts[1]).await;
        until_waiting_for(topic, &hosts[1]).await;
        topic.pass(PATIENCE).await;
        topic.check_level(OLD);

        let returned = topic.world.elapsed();
        topic.start(HASTY).await;
        check_rises_after_delay(topic, returned).await;
        assert_eq!(topic.format_on(&hosts[0]).next_level, None);
        topic.check_items(6).await;
    });
}

#[test]
#[ignore = "long"]
fn restart_of_all_members_does_not_skip_the_delay() {
    with_versions([OLD; 3], HASTY, async |topic| {
        topic.append(1..=6).await;
        let restarted = topic.world.elapsed();
        topic.restart_all(NEW, HASTY).await;
        topic.until_online().await;
        check_rises_after_delay(topic, restarted).await;
        topic.check_items(6).await;
    });
}

#[test]
#[ignore = "long"]
fn hold_outlasts_restarts_and_rollback_until_release() {
    with_versions([OLD; 3], HASTY, async |topic| {
        topic.append(1..=1).await;
        topic.order(Upgrade::Hold).await.unwrap();
        for (number, protocol) in (2..).zip([NEW, NEW, OLD, NEW]) {
            topic.restart_all(protocol, HASTY).await;
            topic.until_online().await;
            topic.append(number..=number).await;
            topic.pass(PATIENCE).await;
            topic.check_level(OLD);
        }
        let format = topic.format_on(&topic.hosts[0]);
        assert_eq!(
            format.to_string(),
            "format level 4; the raise to 5 waits for a hold"
        );

        topic.insist_on(Upgrade::Release).await;
        topic.until_raised().await;
        topic.check_items(5).await;
    });
}

#[test]
#[ignore = "long"]
fn order_beside_a_connected_old_member_fails() {
    with_versions(MIXED, PLAIN, async |topic| {
        topic.append(1..=1).await;
        topic.give_lead(&topic.hosts[0]).await;
        let error = topic.order(Upgrade::Now).await.unwrap_err();
        check_words(error, &topic.hosts[2].peer().short());

        // The failed order must not take effect once its obstacle has gone.
        topic.upgrade(&topic.hosts[2], PLAIN).await;
        topic.pass(PATIENCE).await;
        topic.check_level(OLD);
    });
}

#[test]
#[ignore = "long"]
fn order_overrides_absent_member_and_ends_hold() {
    with_versions(MIXED, PLAIN, async |topic| {
        let leader = &topic.hosts[0];
        let absent = &topic.hosts[2];
        topic.append(1..=6).await;
        topic.give_lead(leader).await;
        topic.order(Upgrade::Hold).await.unwrap();
        topic.stop(absent).await;
        topic.pass(2).await;

        topic.order(Upgrade::Now).await.unwrap();
        let format = topic.format_on(leader);
        assert_eq!(format.level, NEW);
        assert!(!format.is_held);

        topic.restart(absent, OLD, PLAIN).await;
        check_words(topic.until_stopped(absent).await, "has format");
        topic.upgrade(absent, PLAIN).await;
        topic.until_raised().await;
        topic.check_items(6).await;
    });
}

#[test]
#[ignore = "long"]
fn order_from_an_old_cli_raises_nothing() {
    with_versions(MIXED, PLAIN, async |topic| {
        topic.append(1..=1).await;
        topic.upgrade(&topic.hosts[2], PLAIN).await;
        until_counting(topic).await;

        topic.world.host("operator").__limit_protocol(OLD);
        topic.command(&format!("group upgrade {GROUP}")).await;
        topic.pass(2).await;
        topic.check_level(OLD);

        topic.order(Upgrade::Now).await.unwrap();
        topic.until_raised().await;
    });
}

#[test]
#[ignore = "long"]
fn order_with_recover_after_needs_all_members() {
    with_versions(MIXED, RECOVERING, async |topic| {
        let absent = &topic.hosts[2];
        topic.append(1..=1).await;
        topic.upgrade(absent, RECOVERING).await;
        topic.give_lead(&topic.hosts[0]).await;
        until_counting(topic).await;
        topic.stop(absent).await;
        until_waiting_for(topic, absent).await;

        let error = topic.order(Upgrade::Now).await.unwrap_err();
        check_words(error, &absent.peer().short());
        topic.check_level(OLD);

        topic.start(RECOVERING).await;
        topic.insist_on(Upgrade::Now).await;
        topic.until_raised().await;
    });
}

#[test]
#[ignore = "long"]
fn users_group_can_roll_back_after_an_order() {
    const BANK: Program<Group<Bank>> = |seat| seat.join();
    SIMULATION.run_and_compare(async |world: &World| {
        let site = Hosted::found(world, "bank", 3, BANK, |builder| builder.data_dir("data")).await;
        let bank = BankGroup::from(site.handle().await);
        bank.deposit("a".into(), 7).await.unwrap();
        assert_eq!(site.switch().await, Ok(0));

        for host in &site.hosts {
            site.stop(host).await;
            host.__limit_protocol(OLD);
            site.start(BANK).await;
        }
        let bank = BankGroup::from(site.handle().await);
        assert_eq!(bank.deposit("a".into(), 1).await.unwrap(), 8);
        site
    });
}

#[test]
#[ignore = "long"]
fn status_table_shows_level_and_obstacles() {
    with_versions(MIXED, PLAIN, async |topic| {
        let old = &topic.hosts[2];
        topic.append(1..=1).await;
        topic.order(Upgrade::Hold).await.unwrap();
        let survey = topic.desk.survey(Duration::from_secs(2)).await;
        let name = survey.name_of(old.peer());
        until_row(topic, &format!("items 4 5 a hold, {name}")).await;

        topic.upgrade(old, PLAIN).await;
        topic.insist_on(Upgrade::Now).await;
        until_row(topic, "items 5 - -").await;
    });
}

/// Waits until the first member names `late` as the only obstacle.
async fn until_waiting_for(topic: &Topic, late: &Host) {
    topic
        .until_status(&topic.hosts[0], "a member as the obstacle", |status| {
            let format = &status.format;
            format.next_level == Some(NEW)
                && format.waits_for == [late.peer()]
                && format.rises_in_ms.is_none()
        })
        .await;
}

/// Waits until all running members count down.
async fn until_counting(topic: &Topic) {
    for node in topic.running() {
        topic
            .until_status(&node.host, "a countdown", |status| {
                status.format.rises_in_ms.is_some()
            })
            .await;
    }
}

/// Checks that the level stays until just before the delay has passed since `began`, and then rises.
async fn check_rises_after_delay(topic: &Topic, began: Duration) {
    let just_before = began + DELAY - Duration::from_millis(1);
    let left = just_before.checked_sub(topic.world.elapsed());
    let left = left.expect("the members come online within the delay");
    topic.world.sleep(left).await;
    topic.check_level(OLD);
    topic.until_raised().await;
}

/// Repeats `mosaik status` until its table of formats has this row, with single spaces between the cells.
async fn until_row(topic: &Topic, expected: &str) {
    WAIT.retry(expected, async || {
        let (_, text) = topic.output_of("status", |note| println!("{note}")).await;
        let row = text
            .lines()
            .skip_while(|line| !line.starts_with("FORMAT OF TOPIC"))
            .nth(1);
        let words = Vec::from_iter(row.unwrap_or_default().split_whitespace());
        require(words.join(" ") == expected, &text)
    })
    .await;
}
