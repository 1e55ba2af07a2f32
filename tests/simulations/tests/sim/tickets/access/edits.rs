//! Keys and ticket classes that change in a running group.

use std::time::Duration;

use mosaik::{
    Group, Network,
    groups::{GroupBuilder, Options},
    sim::World,
};
use mosaik_tests::{
    Fleet, Wait,
    machines::{Counter, Ledger},
    within,
};

use super::site::*;

/// The options of one deployment.
type Release<'a> = &'a dyn Fn(GroupBuilder<Counter>) -> GroupBuilder<Counter>;

/// Three durable nodes, which carry all tickets.
async fn fleet(world: &World) -> Fleet {
    let mut fleet = Fleet::new(world, 3, |host, hosts| {
        host.builder("access", hosts)
            .data_dir("/data")
            .founders(3)
            .access_ticket(ticket("user"))
            .access_ticket(ticket("member"))
    });
    fleet.start_all().await;
    fleet
}

async fn restart(fleet: &mut Fleet, at: usize) -> &Network {
    fleet.nodes[at].shutdown().await;
    fleet.nodes[at] = fleet.restart(at).await;
    &fleet.nodes[at]
}

async fn wipe(fleet: &Fleet, at: usize) {
    fleet.nodes[at].shutdown().await;
    fleet.hosts[at].disk().wipe();
}

#[track_caller]
fn check_unready(node: &Network, reason: &str) {
    let health = node.health();
    assert!(
        !health.is_ready && health.to_string().contains(reason),
        "{health}"
    );
}

/// The voters of a counter.
struct Counters {
    fleet: Fleet,
    members: Vec<Group<Counter>>,
    count: u64,
}

impl Counters {
    async fn found(world: &World, release: Release<'_>) -> Self {
        let fleet = fleet(world).await;
        let members = fleet.nodes.iter().map(|node| release(counts(node)).join());
        let mut counters = Self {
            members: members.collect(),
            fleet,
            count: 0,
        };
        counters.check().await;
        counters
    }

    /// Each member takes a call, and has all earlier calls.
    async fn check(&mut self) {
        for member in &self.members {
            self.count += 1;
            assert_eq!(member.execute(1).await.unwrap(), self.count);
        }
    }

    async fn deploy(&mut self, at: usize, release: Release<'_>) {
        let node = restart(&mut self.fleet, at).await;
        self.members[at] = release(counts(node)).join();
    }

    async fn roll(&mut self, release: Release<'_>) {
        for at in 0..3 {
            self.deploy(at, release).await;
            self.check().await;
        }
    }

    async fn deploy_at_once(&mut self, release: Release<'_>) {
        for node in &self.fleet.nodes {
            node.shutdown().await;
        }
        for at in 0..3 {
            self.deploy(at, release).await;
        }
        self.check().await;
    }

    async fn replace_disk(&mut self, release: Release<'_>) {
        wipe(&self.fleet, 1).await;
        self.deploy(1, release).await;
        self.check().await;
        let votes = |member: &Group<Counter>| {
            let members = member.members();
            members.len() == 3 && members.iter().all(|it| it.voter)
        };
        WAIT.until(|| self.members.iter().all(votes)).await;
        let is_healthy = |node: &Network| node.health().problems.is_empty();
        WAIT.until(|| self.fleet.nodes.iter().all(is_healthy)).await;
    }

    async fn meet(&self, operator: &Network) {
        for node in &self.fleet.nodes {
            WAIT.until(|| {
                node.discovery()
                    .me()
                    .groups()
                    .iter()
                    .any(|it| it.charter.is_some())
            })
            .await;
            meet(operator, node).await;
        }
    }

    fn is_called_open(&self) -> bool {
        is_called_open(&self.fleet.nodes[0])
    }
}

fn is_called_open(node: &Network) -> bool {
    let problems = node.health().problems;
    problems
        .iter()
        .any(|it| it.code.to_string() == "group_open")
}

async fn export_and_import(operator: &Network, key: &str) -> anyhow::Result<()> {
    let groups = operator.groups();
    let export = groups.export("counts", None, Some(key)).await?;
    let mut steps = groups
        .import(export.collect().await?, None, Some(key), true)
        .await?;
    while steps.next().await?.is_some() {}
    Ok(())
}

#[test]
#[ignore = "heavy"]
fn key_is_added_changed_and_removed_without_outage() {
    SIMULATION.run(async |world| {
        let mut counters = Counters::found(world, &|it| it).await;
        let outside = node(world, "").await;
        for (old, new) in [("", "first"), ("first", "second"), ("second", "")] {
            let former = counts(&outside).key(old).connect();
            let early = counts(&outside).key(new).also_accept_key(old).connect();
            early.query(()).await.unwrap();
            counters.roll(&|it| it.key(old).also_accept_key(new)).await;
            counters.meet(&outside).await;
            export_and_import(&outside, new).await.unwrap();
            counters.roll(&|it| it.key(new).also_accept_key(old)).await;
            assert_eq!(counters.is_called_open(), [old, new].contains(&""));
            former.query(()).await.unwrap();
            counters.roll(&|it| it.key(new)).await;
            counters.replace_disk(&|it| it.key(new)).await;
            assert!(!counters.is_called_open());
            early.query(()).await.unwrap();
            check_refused(former.query(()).await, "keys differ");
            counters.meet(&outside).await;
            check_refused(export_and_import(&outside, old).await, "keys differ");
        }
    });
}

#[test]
#[ignore = "long"]
fn key_changed_at_once_shuts_out_observer() {
    SIMULATION.run(async |world| {
        let mut counters = Counters::found(world, &|it| it.key("old")).await;
        let outside = node(world, "").await;
        let observer = counts(&outside).founders(3).key("old").observe();
        observer.query(()).await.unwrap();
        counters.deploy_at_once(&|it| it.key("new")).await;
        counters.replace_disk(&|it| it.key("new")).await;
        assert!(observer.query(()).await.is_err());
        let explanation = observer.explain().to_string();
        assert!(explanation.contains("keys differ"), "{explanation}");
    });
}

#[test]
#[ignore = "long"]
fn refused_writer_founds_only_once_holder_is_gone() {
    let edits: [(Release<'_>, &str); 3] = [
        (&|it| it.ticket(Class("user")).key("new"), "keys differ"),
        (&|it| it, "withdraw_ticket"),
        (
            &|it| it.ticket(Class("user")).member_ticket(Class("member")),
            "class `member`",
        ),
    ];

    for (edit, reason) in edits {
        SIMULATION.run(async |world| {
            let (holders, members) =
                voters(world, &["user"], |it| counts(it).ticket(Class("user"))).await;
            members[0].execute(5).await.unwrap();
            let edited = node(world, "user member").await;
            let member = edit(counts(&edited)).join();
            assert!(member.query(()).await.is_err(), "{reason}");
            check_unready(&edited, reason);
            holders[0].shutdown().await;
            within(member.when().online()).await;
        });
    }
}

#[test]
fn open_group_beside_group_with_key_waits_and_says_why() {
    mosaik_tests::simulate(1, 2, async |fleet| {
        let holder = counts(&fleet.nodes[0]).key("secret").join();
        holder.execute(5).await.unwrap();
        let open = counts(&fleet.nodes[1]).join();
        open.execute(1).await.unwrap_err();
        let explanation = open.explain().to_string();
        for words in ["the group exists on", "keys differ"] {
            assert!(explanation.contains(words), "{explanation}");
        }
        assert_eq!(holder.query(()).await.unwrap(), 5);
    });
}

#[test]
#[ignore = "long"]
fn writer_without_key_awaits_restart_of_holder() {
    mosaik_tests::simulate(1, 2, async |fleet| {
        let holder = counts(&fleet.nodes[0]).key("old").join();
        holder.execute(5).await.unwrap();
        let open = counts(&fleet.nodes[1]).join();
        let check_waits = async || {
            open.execute(1).await.unwrap_err();
            check_unready(&fleet.nodes[1], "keys differ");
        };
        check_waits().await;
        fleet.nodes[0].shutdown().await;
        check_waits().await;
        let explanation = open.explain().to_string();
        assert!(explanation.contains("restart this node"), "{explanation}");
        let restarted = fleet.restart(0).await;
        let holder = counts(&restarted).key("old").join();
        assert_eq!(holder.query(()).await.unwrap(), 5);
        check_waits().await;
        restarted.shutdown().await;
        // The holder has given the group up.
        let _without_group = fleet.restart(0).await;
        Wait::at_most(Duration::from_secs(90))
            .every_millis(200)
            .until(|| open.is_online())
            .await;
    });
}

#[test]
fn unfit_types_found_once_holder_is_gone() {
    SIMULATION.run(async |world| {
        let (holders, _members) = voters(world, &[""], counts).await;
        let edited = node(world, "").await;
        let member: Group<Ledger> = edited.groups().join("counts");
        member.query(String::new()).await.unwrap_err();
        check_unready(&edited, "debug and release");
        holders[0].shutdown().await;
        within(member.when().online()).await;
    });
}

#[test]
#[ignore = "long"]
fn unfit_groups_founded_apart_are_a_fault() {
    for (key, reason) in [("new", "keys differ"), ("old", "machines differ")] {
        SIMULATION.run(async |world| {
            world.cut(&world.host("first"), &world.host("second"));
            let mut nodes = Vec::new();
            for host in world.hosts() {
                nodes.push(mosaik_tests::build_on(&host, host.builder("access", [])).await);
            }
            let counter = counts(&nodes[0]).key("old").join();
            let ledger = nodes[1]
                .groups()
                .builder::<Ledger>("counts")
                .key(key)
                .join();
            within(counter.when().online()).await;
            within(ledger.when().online()).await;
            world.heal_all();
            let second = world.host("second").addr();
            nodes[0].discovery().dial(second).await.unwrap();
            for node in &nodes {
                let says = |words| node.health().to_string().contains(words);
                WAIT.until(|| says("another history") && says(reason)).await;
            }
        });
    }
}

#[test]
#[ignore = "long"]
fn voter_that_refuses_key_counts_as_missing() {
    SIMULATION.run(async |world| {
        let swapped: Release<'_> = &|it| it.key("new").also_accept_key("old");
        let mut counters = Counters::found(world, swapped).await;
        counters.deploy(2, &|it| it.key("old")).await;
        let says = |words| counters.members[0].explain().to_string().contains(words);
        WAIT.until(|| says("keys differ")).await;
        counters.fleet.nodes[1].shutdown().await;
        check_refused(counters.members[0].query(()).await, "1 of");
        counters.deploy(2, swapped).await;
        assert_eq!(counters.members[2].query(()).await.unwrap(), counters.count);
    });
}

#[test]
#[ignore = "long"]
fn lax_spare_writer_is_reported_and_gets_no_vote() {
    SIMULATION.run(async |world| {
        let lax: Release<'_> = &|it| it.founders(3).voters(3);
        let strict: Release<'_> = &|it| lax(it).ticket(Class("user"));
        let mut counters = Counters::found(world, lax).await;
        let host = node(world, "user disk").await;
        let spare = lax(counts(&host)).join();
        spare.query(()).await.unwrap();
        counters.roll(strict).await;
        WAIT.until(|| counters.is_called_open()).await;
        counters.fleet.nodes[1].shutdown().await;
        world.sleep(Options::default().evict_after * 2).await;
        assert!(counters.is_called_open());
        host.shutdown().await;
        counters.members[0].execute(1).await.unwrap();
        WAIT.until(|| !counters.is_called_open()).await;
    });
}

#[test]
fn options_left_behind_are_reported() {
    SIMULATION.run(async |world| {
        let (nodes, _members) = voters(world, &["user member"], |it| {
            guarded(it).withdraw_ticket("user")
        })
        .await;
        assert!(is_called_open(&nodes[0]));
        let outside = node(world, "user").await;
        let client = guarded(&outside).also_accept_key("").connect();
        client.query(()).await.unwrap();
        assert!(is_called_open(&outside));
    });
}

async fn await_omission(member: &Group<Counter>) {
    let is_named = || member.explain().to_string().contains("withdraw_ticket");
    WAIT.until(|| !member.is_online() && is_named()).await;
}

#[test]
#[ignore = "heavy"]
fn ticket_class_is_added_and_withdrawn_without_outage() {
    SIMULATION.run(async |world| {
        let mut counters = Counters::found(world, &|it| it).await;
        let outside = node(world, "").await;
        let export = async || {
            outside
                .groups()
                .export("counts", None, None)
                .await
                .map(drop)
        };
        let demands: [(&str, Release<'_>); 2] = [
            ("user", &|it| it.ticket(Class("user"))),
            ("member", &|it| it.member_ticket(Class("member"))),
        ];
        for (class, demand) in demands {
            // An unfinished deployment can be rolled back.
            counters.replace_disk(demand).await;
            counters.deploy(1, &|it| it).await;
            counters.check().await;
            counters.roll(demand).await;
            counters.replace_disk(demand).await;
            counters.meet(&outside).await;
            check_refused(export().await, &format!("class `{class}`"));
            counters.deploy(0, &|it| it).await;
            await_omission(&counters.members[0]).await;
            counters.roll(&|it| it.withdraw_ticket(class)).await;
            counters.replace_disk(&|it| it).await;
            counters.roll(&|it| it).await;
            counters.meet(&outside).await;
            export().await.unwrap();
        }
        for release in [demands[0].1, &|it| it] {
            counters.deploy_at_once(release).await;
            counters.replace_disk(release).await;
        }
    });
}

#[test]
#[ignore = "long"]
fn added_class_ends_lax_observer_and_awaits_spare_writer() {
    SIMULATION.run(async |world| {
        let lax: Release<'_> = &|it| it.founders(3).voters(3);
        let mut counters = Counters::found(world, lax).await;
        let watcher = node(world, "user").await;
        let observer = lax(counts(&watcher)).observe();
        observer.query(()).await.unwrap();
        // The third spare writer is no learner.
        let mut spares = Vec::new();
        for _ in 0..3 {
            let host = node(world, "user disk").await;
            let spare = lax(counts(&host)).join();
            spare.query(()).await.unwrap();
            spares.push((host, spare));
        }
        counters.roll(&|it| lax(it).ticket(Class("user"))).await;
        await_omission(&observer).await;
        let newcomer = node(world, "user disk").await;
        await_omission(&lax(counts(&newcomer)).join()).await;
        for (_, spare) in &spares {
            assert_eq!(spare.query(()).await.unwrap(), counters.count);
        }
        counters.roll(&|it| lax(it).withdraw_ticket("user")).await;
        assert_eq!(observer.query(()).await.unwrap(), counters.count);
    });
}

#[test]
#[ignore = "long"]
fn withdrawn_key_ends_each_handle_of_topic() {
    SIMULATION.run(async |world| {
        let topic = |node: &Network, [key, second]: [&str; 2]| {
            Sale::topic_builder(node).key(key).also_accept_key(second)
        };
        let mut fleet = fleet(world).await;
        for node in &fleet.nodes {
            topic(node, ["old"; 2]).join();
        }
        let partner = node(world, "user").await;
        let mut former = topic(&partner, ["old"; 2])
            .consumer_builder()
            .share("partner")
            .build();
        let staff = node(world, "user").await;
        let both = || topic(&staff, ["new", "old"]);
        let mut worker = both().consumer_builder().share("staff").build();
        let mut consumer = both().consumer();
        let producer = both().producer();
        let mut sent = 0;
        for keys in [["old", "new"], ["new", "old"], ["new"; 2]] {
            within(former.when().online()).await;
            for at in 0..3 {
                let member = topic(restart(&mut fleet, at).await, keys).join();
                within(member.when().online()).await;
                sent += 1;
                producer.send(Sale(sent)).await.unwrap();
                assert_eq!(within(consumer.recv()).await.unwrap().0.0, sent);
                while within(worker.recv()).await.unwrap().ack().0 < sent {}
            }
        }
        while let Ok(job) = within(former.recv()).await {
            assert!(job.ack().0 < sent);
        }
        check_refused(former.recv().await, "keys differ");
        let old = || topic(&partner, ["old"; 2]);
        check_refused(within(old().consumer().recv()).await, "keys differ");
        check_refused(within(old().producer().send(Sale(0))).await, "keys differ");
    });
}

#[mosaik::group(name = "rotating tenant", per = u32, key = "old", also_accept_key = "new", withdraw_ticket = "guest")]
#[derive(Default)]
struct Guest {
    visits: u64,
}

#[mosaik::group]
impl Guest {
    #[command]
    fn visit(&mut self) -> u64 {
        self.visits += 1;
        self.visits
    }
}

#[test]
#[ignore = "heavy"]
fn keyed_group_creates_keys_during_each_edit() {
    SIMULATION.run(async |world| {
        let mut fleet = fleet(world).await;
        for node in &fleet.nodes {
            drop(Guest::group_builder(node).host_keys());
        }
        let client = node(world, "user").await;
        let guests = Guest::keyed(&client);
        guests.create(0_u32).await.unwrap();
        let mut created = 0_u32;
        let releases: [fn(GroupBuilder<Guest>) -> GroupBuilder<Guest>; 2] = [
            |it| it.key("new").also_accept_key("old"),
            |it| it.key("new").ticket(Class("user")),
        ];
        for release in releases {
            for at in 0..3 {
                let node = restart(&mut fleet, at).await;
                drop(release(Guest::group_builder(node)).host_keys());
                WAIT.until(|| node.health().is_ready).await;
                created += 1;
                guests.create(created).await.unwrap();
                assert_eq!(guests.get(created).visit().await.unwrap(), 1);
                assert_eq!(guests.get(0_u32).visit().await.unwrap(), u64::from(created));
            }
        }
        wipe(&fleet, 1).await;
        let node = restart(&mut fleet, 1).await;
        drop(releases[1](Guest::group_builder(node)).host_keys());
        let is_healthy = |node: &Network| node.health().problems.is_empty();
        WAIT.until(|| fleet.nodes.iter().all(is_healthy)).await;
        fleet.nodes[0].shutdown().await;
        assert_eq!(guests.get(1_u32).visit().await.unwrap(), 2);
    });
}

#[test]
#[ignore = "long"]
fn link_and_worker_outlast_edits_of_their_hosts() {
    SIMULATION.run(async |world| {
        let mut fleet = fleet(world).await;
        for node in &fleet.nodes {
            drop(Depot::join(node));
            Sale::topic_builder(node).join();
        }
        let sender = node(world, "user member").await;
        let shop = Shop::join(&sender);
        let producer = Sale::producer(&sender);
        let mut worker = Sale::consumer_builder(&sender).share("all").build();
        within(worker.when().online()).await;
        let mut edited = Options::default();
        edited.key = Some("new".into());
        edited.also_accept_key = Some(KEY.into());
        edited.tickets.require(Class("member"));
        for node in &fleet.nodes {
            node.shutdown().await;
        }
        wipe(&fleet, 1).await;
        let mut depots = Vec::new();
        for at in 0..3 {
            let node = restart(&mut fleet, at).await;
            depots.push(Depot::group_builder(node).options(edited.clone()).join());
            Sale::topic_builder(node).options(edited.clone()).join();
        }
        shop.order(7).await.unwrap();
        within(async { while depots[1].read(|it| it.last).await.unwrap() != 7 {} }).await;
        producer.send(Sale(7)).await.unwrap();
        assert_eq!(within(worker.recv()).await.unwrap().ack().0, 7);
        let is_healthy = |node: &Network| node.health().problems.is_empty();
        WAIT.until(|| fleet.nodes.iter().all(is_healthy)).await;
    });
}
