//! Holds the book's table of accidents against simulated nodes, whose metrics pass through the book's rules.

use std::io::ErrorKind;

use mosaik::{groups::Upgrade, sim::Damage};

use super::{rules::check_alerts, *};
use crate::groups::{
    deployment::programs::{Desk, fragile, v2, v3},
    differences::Dice,
    lost_entries::lose_entries,
};

const PAGE: &str = include_str!("../../../../../../book/src/accidents.md");

/// The cells of the table that has this heading in its second column.
fn rows(heading: &str) -> Vec<Vec<&'static str>> {
    let start = format!("| accident | {heading} |");
    let lines = PAGE
        .lines()
        .skip_while(|it| !it.starts_with(&start))
        .skip(2);
    let rows: Vec<_> = lines
        .take_while(|it| it.starts_with('|'))
        .map(|it| it.trim_matches('|').split('|').map(str::trim).collect())
        .collect();
    assert!(!rows.is_empty(), "no table has `{heading}`");
    rows
}

#[test]
fn each_accident_has_a_row_with_its_alerts() {
    let signs = rows("problem");
    for row in rows("what to do") {
        let accident = row[0].trim_start_matches('[');
        assert!(
            signs.iter().any(|it| accident.starts_with(it[0])),
            "{accident}"
        );
    }
}

#[test]
#[ignore = "needs promtool"]
fn accidents_show_as_the_book_says() {
    for row in rows("problem") {
        let [accident, problem, ready, alerts] = row[..] else {
            panic!("{row:?}")
        };
        let count = if accident.starts_with("The only") {
            1
        } else {
            3
        };
        let (health, metrics) = with_founders(count, async |site| {
            let at = Box::pin(cause(site, accident)).await;
            // The table shows what remains once the automatic repairs have had their time.
            site.world.sleep(SECOND * 30).await;
            let leads = |node: &&Network| node.status().groups[0].leader == Some(node.local().id());
            let node = at.map_or_else(
                || site.running().find(leads).unwrap(),
                |at| &site.nodes[&at],
            );
            println!("{accident}:\n{}", site.healths());
            (
                node.health(),
                Vec::from_iter(site.running().map(Network::metrics)),
            )
        });
        let is_shown = match problem.split_once(": ") {
            Some((severity, words)) => health.problems.iter().any(|it| {
                it.severity.to_string() == severity && it.cause.contains(words.trim_matches('`'))
            }),
            None => health.problems.is_empty(),
        };
        assert!(
            is_shown && health.is_ready == (ready == "200"),
            "{row:?}: {health}"
        );
        let early = alerts.split("; later").next().unwrap();
        for (minute, alerts) in [(6, early), (35, alerts)] {
            let alerts =
                Vec::from_iter(alerts.split('`').filter_map(|it| it.strip_prefix("Mosaik")));
            check_alerts(&lasting(&metrics), minute, &alerts);
        }
    }
}

#[test]
#[ignore = "needs promtool"]
fn sound_groups_of_one_to_three_raise_no_alert() {
    for count in 1..=3 {
        let metrics = with_founders(count, async |site| {
            site.counters().await;
            Vec::from_iter(site.running().map(Network::metrics))
        });
        check_alerts(&lasting(&metrics), 40, &[]);
    }
}

/// The series of nodes whose metrics keep their values.
pub(super) fn lasting(metrics: &[String]) -> Vec<(String, String)> {
    let mut series = Vec::new();
    for (at, text) in metrics.iter().enumerate() {
        for line in text
            .lines()
            .filter(|it| !it.starts_with('#') && !it.contains("_bucket"))
        {
            let (name, value) = line.rsplit_once(' ').unwrap();
            let name = name.replacen('{', &format!("{{instance=\"{at}\","), 1);
            series.push((name, format!("{value}+0x40")));
        }
    }
    series
}

/// Lets an accident happen. Returns the node concerned, or `None` for the leader.
async fn cause(site: &mut Founders, accident: &str) -> Option<usize> {
    match accident {
        "A command is not deterministic" => {
            let groups = site.found::<Dice>().await;
            within(groups[0].execute(())).await.unwrap();
        }
        "No member can reproduce an entry" => drop(site.restart_with_edit().await),
        "A switch fails on one member" => fail_switch(site).await,
        "Log files are damaged or missing" | "The only member is damaged" => {
            site.counters().await;
            damage(site, "redb").await;
        }
        "A sync fails" => {
            let groups = site.counters().await;
            site.hosts[0].disk().fail_syncs(Some(ErrorKind::Other));
            within(groups[1].execute(1)).await.unwrap();
            site.until_said("wait for its disk").await;
            site.hosts[0].disk().repair();
        }
        "A snapshot is damaged" => {
            site.counters().await;
            // A repair leaves a snapshot.
            let repair = site.nodes[&1]
                .groups()
                .repair("sums", site.hosts[1].peer(), None);
            within(repair).await.unwrap();
            damage(site, "snapshot").await;
        }
        "A group is imported" => {
            site.counters().await;
            let groups = site.nodes[&0].groups();
            let export = within(groups.export("sums", None, None)).await.unwrap();
            let export = within(export.collect()).await.unwrap();
            let mut import = within(groups.import(export, None, None, true))
                .await
                .unwrap();
            while within(import.next()).await.unwrap().is_some() {}
        }
        "A group is recovered on one voter" => {
            let groups = site.counters().await;
            site.hosts[1].crash().await;
            site.hosts[2].crash().await;
            site.until_said("no quorum").await;
            within(groups[0].recover()).await.unwrap();
        }
        "A power cut loses commands" => return Some(lose_commands(site).await),
        "A disk is full" => {
            let groups = site.counters().await;
            site.hosts[0]
                .disk()
                .fail_writes(Some(ErrorKind::StorageFull));
            within(groups[1].execute(1)).await.unwrap();
        }
        "Another voter is down" => {
            site.counters().await;
            site.hosts[1].crash().await;
        }
        "The quorum is lost" => {
            site.counters().await;
            site.hosts[1].crash().await;
            site.hosts[2].crash().await;
        }
        "A leader task fails on all voters" => {
            for group in site.counters().await {
                group
                    .lead(|_| async { anyhow::bail!("no database") })
                    .detach();
            }
            return None;
        }
        "A topic's only producer dies" => {
            let mut consumer = site.start(0).await.streams().consume::<u64>();
            let producer = site.start(1).await.streams().produce::<u64>();
            site.start(2).await;
            within(producer.send(7)).await.unwrap();
            assert_eq!(within(consumer.next()).await, Some(7));
            site.hosts[1].crash().await;
            site.kept.push(Box::new(consumer));
            site.until_said("no live peer").await;
        }
        _ => panic!("no scenario causes `{accident}`"),
    }
    Some(0)
}

/// Restarts the first node after damage to its files with this extension.
async fn damage(site: &mut Founders, extension: &str) {
    site.hosts[0].kill().await;
    let disk = site.hosts[0].disk();
    for file in disk.files() {
        if file.extension().is_some_and(|it| it == extension) {
            disk.damage(file, Damage::Cut);
        }
    }
    site.member::<Counter>(0).await;
}

async fn fail_switch(site: &mut Founders) {
    let mut desks: Vec<Box<dyn Desk>> = Vec::new();
    for at in 0..3 {
        desks.push(Box::new(v2::State::join(&site.start(at).await)));
    }
    site.until_sound().await;
    within(desks[0].place(1, None)).await.unwrap();
    for at in [2, 1, 0] {
        site.nodes[&at].shutdown().await;
        let node = site.start(at).await;
        desks[at] = match at {
            0 => Box::new(fragile::State::join(&node)),
            _ => Box::new(v3::State::join(&node)),
        };
        site.until_sound().await;
    }
    let upgrade = site.nodes[&1]
        .groups()
        .upgrade("desk 2", Upgrade::Now, None);
    assert_eq!(within(upgrade).await, Ok(1));
    site.until("a failed switch", || {
        site.nodes[&0]
            .explain()
            .to_string()
            .contains("cannot reproduce entry")
    })
    .await;
    site.kept.push(Box::new(desks));
}

async fn lose_commands(site: &mut Founders) -> usize {
    let groups = site.found::<Counter>().await;
    let place = |host: Host| {
        site.hosts
            .iter()
            .position(|it| it.peer() == host.peer())
            .unwrap()
    };
    let [full, lossy, away] = lose_entries(&site.hosts, &groups).await.map(place);
    site.member::<Counter>(lossy).await;
    let group = site.member::<Counter>(away).await;
    within(group.when().online()).await;
    within(group.execute(1)).await.unwrap();
    site.member::<Counter>(full).await;
    full
}
