//! Disks that lose acknowledged entries while no running member remembers them.

use std::time::Duration;

use mosaik::{
    Group, Network,
    collections::{Set, SetChange},
    groups::{Cursor, Event, Export},
    sim::{Host, World},
};
use mosaik_tests::{machines::Counter, simulate, within};

use crate::groups::rollback::{count, explained, founded, join, leader, value};

/// Counts to 10 on three members, and to 30 on two of them. One of the two then loses those commands
/// in a power cut. Returns the host that has all commands, that has lost some, and that was away.
/// Each handle after the third is an observer, which receives all commands.
pub(crate) async fn lose_entries(hosts: &[Host], groups: &[Group<Counter>]) -> [Host; 3] {
    let leads = leader(hosts, groups);
    let [full, lossy, away] = [0, 1, 2].map(|n| hosts[(leads + n) % 3].clone());
    count(&full, &groups[leads], 10).await;
    for (host, group) in hosts.iter().zip(groups) {
        assert_eq!(value(host, group).await, 10);
    }
    let image = lossy.disk().image();
    away.crash().await;
    count(&full, &groups[leads], 20).await;
    for observer in &groups[3..] {
        within(observer.when().reaches(groups[leads].version())).await;
    }
    full.crash().await;
    lossy.crash().await;
    lossy.disk().restore(&image);
    [full, lossy, away]
}

#[test]
#[ignore = "long"]
fn voter_that_returns_soon_after_power_cut_saves_entries() {
    for seed in 0..3 {
        let world = World::new(seed);
        world.run(async {
            let hosts = world.make_hosts(3);
            let groups = founded(&world, &hosts).await;
            let [full, lossy, away] = lose_entries(&hosts, &groups).await;
            let early = [join(&world, &lossy).await, join(&world, &away).await];
            world.sleep(Duration::from_secs(3)).await;
            assert!(early.iter().all(|group| group.leader().is_none()));
            explained(&world, &early[0], "after a power cut").await;
            let late = join(&world, &full).await;
            assert_eq!(value(&lossy, &early[0]).await, 30);
            assert_eq!(value(&full, &late).await, 30);
        });
    }
}

async fn loss(group: &Group<Counter>) -> String {
    let mut events = group.events();
    loop {
        if let Event::CommandsLost(said) = within(events.next()).await.unwrap() {
            return said;
        }
    }
}

#[test]
#[ignore = "long"]
fn contradicted_member_saves_its_state_and_rejoins() {
    for seed in 0..3 {
        let world = World::new(seed);
        world.run(async {
            let hosts = world.make_hosts(3);
            let groups = founded(&world, &hosts).await;
            let [full, lossy, away] = lose_entries(&hosts, &groups).await;
            let early = [join(&world, &lossy).await, join(&world, &away).await];
            within(early[0].when().online()).await;
            count(&lossy, &early[0], 1).await;
            let late = join(&world, &full).await;
            // The query waits meanwhile, and never sees the other history.
            let (said, answer) = tokio::join!(loss(&late), value(&full, &late));
            assert!(said.contains("acknowledged commands were lost"), "{said}");
            assert!(said.contains("exports/counter."), "{said}");
            assert_eq!(answer, 11);
            let files = full.disk().files().into_iter();
            let exports = files.filter(|file| file.extension().is_some_and(|it| it == "export"));
            let saved = exports.map(|file| {
                let export = Export::read(&full.disk().read(file).unwrap()[..]).unwrap();
                export.decode::<Counter>().unwrap().value()
            });
            assert_eq!(saved.max(), Some(30));
            within(late.when().voters(3)).await;
            count(&full, &late, 1).await;
            assert_eq!(value(&away, &early[1]).await, 12);
            explained(&world, &late, "were lost").await;
        });
    }
}

#[test]
#[ignore = "long"]
fn contradicted_observer_takes_the_state_of_the_group() {
    let world = World::new(1);
    world.run(async {
        let (hosts, watcher) = (world.make_hosts(3), world.host("observer"));
        let groups = founded(&world, &hosts).await;
        let builder = watcher.builder("rollback", &hosts).data_dir("data");
        let network = watcher.run(builder.build()).await.unwrap().unwrap();
        let options = network.groups().builder::<Counter>("counter").founders(3);
        let observer = watcher.run(async move { options.observe() }).await.unwrap();
        within(observer.when().online()).await;
        let groups = [groups, vec![observer.clone()]].concat();
        let [_, lossy, away] = lose_entries(&hosts, &groups).await;
        let early = [join(&world, &lossy).await, join(&world, &away).await];
        within(early[0].when().online()).await;
        count(&lossy, &early[0], 1).await;
        explained(&world, &observer, "acknowledged commands were lost").await;
        assert_eq!(value(&watcher, &observer).await, 11);
    });
}

#[test]
#[ignore = "long"]
fn observer_that_returns_after_a_purge_notices_the_loss() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let watcher = world.host("observer");
        let groups = founded(&world, &hosts).await;
        let builder = watcher.builder("rollback", &hosts).data_dir("data");
        let network = watcher.run(builder.build()).await.unwrap().unwrap();
        let options = network.groups().builder::<Counter>("counter").founders(3);
        let observer = watcher.run(async move { options.observe() }).await.unwrap();
        within(observer.when().online()).await;
        let groups = [groups, vec![observer.clone()]].concat();
        let [full, lossy, away] = lose_entries(&hosts, &groups).await;
        watcher.pause();
        full.disk().wipe();
        let early = [join(&world, &lossy).await, join(&world, &away).await];
        within(early[0].when().online()).await;
        let _replacement = join(&world, &full).await;
        // The new history passes the observer's last entry.
        count(&lossy, &early[0], 40).await;
        world.sleep(Duration::from_secs(90)).await;
        let operator = world.host("operator");
        let desk = operator.run(operator.builder("rollback", &hosts).build());
        let desk = desk.await.unwrap().unwrap();
        world.sleep(Duration::from_secs(2)).await;
        let compacted = desk.groups().compact("counter", None).await.unwrap();
        let erased = compacted
            .members
            .iter()
            .filter(|(_, result)| result.is_ok());
        assert_eq!(erased.count(), 3, "{compacted:?}");

        watcher.resume();
        explained(&world, &observer, "acknowledged commands were lost").await;
        assert_eq!(value(&watcher, &observer).await, 50);
    });
}

#[test]
#[ignore = "long"]
fn feed_of_lost_entries_resumes_with_reset() {
    simulate(1, 3, async |mut fleet| {
        let open = |node: &Network| Set::<u64>::builder(node, "ids").founders(3).writer();
        let sets: Vec<_> = fleet.nodes.iter().map(open).collect();
        sets[0].when().online().voters(3).await;
        sets[0].insert(0).await.unwrap();
        let images: Vec<_> = fleet.hosts.iter().map(|it| it.disk().image()).collect();
        let mut feed = sets[0].changes_from(Cursor::START);
        feed.next().await.unwrap();
        let mut lost = Vec::new();
        for id in 1..10 {
            sets[0].insert(id).await.unwrap();
            lost.push(feed.next().await.unwrap().0);
        }

        // All disks return to a backup. The group continues under the same charter.
        for (host, image) in fleet.hosts.iter().zip(&images) {
            host.crash().await;
            host.disk().restore(image);
        }
        for at in 0..3 {
            fleet.nodes[at] = fleet.restart(at).await;
        }
        let sets: Vec<_> = fleet.nodes.iter().map(open).collect();
        sets[0].when().online().await;
        let mut feed = sets[0].changes_from(Cursor::START);
        feed.next().await.unwrap();
        sets[0].insert(100).await.unwrap();
        let (kept, _) = feed.next().await.unwrap();
        for id in 101..120 {
            sets[0].insert(id).await.unwrap();
        }
        for cursor in lost {
            let (_, change) = sets[0].changes_from(cursor).next().await.unwrap();
            assert!(matches!(change, SetChange::Reset(_)), "{cursor:?}");
        }
        let (_, change) = sets[0].changes_from(kept).next().await.unwrap();
        assert!(!matches!(change, SetChange::Reset(_)));
    });
}
