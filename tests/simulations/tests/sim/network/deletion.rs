//! The deletion of groups, durable topics and keyed groups that the program has dropped.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mosaik::{
    Ctx, Group, Network, PeerId,
    insight::{DeleteError, Deletion},
    outbox::{Inbox, Outbox},
};
use mosaik_tests::{Fleet, Simulation, Wait, build_on, machines::Counter, until};

#[mosaik::stream(name = "dropped notes", retain = "1d", join = tag("dropped notes"))]
struct Note {
    text: String,
}

#[mosaik::group(name = "dropped tenants", per = u32)]
#[derive(Default)]
struct Tenant {
    visits: u64,
}

#[mosaik::group]
impl Tenant {
    #[command]
    fn visit(&mut self) -> u64 {
        self.visits += 1;
        self.visits
    }
}

#[mosaik::group(name = "sender to dropped")]
#[derive(Default)]
struct Sender {
    #[outbox(to = Receiver::take)]
    amounts: Outbox<u64>,
}

#[mosaik::group]
impl Sender {
    #[command]
    fn give(&mut self, ctx: &Ctx) {
        self.amounts.send(ctx, 1);
    }
}

#[mosaik::group(name = "dropped receiver")]
#[derive(Default)]
struct Receiver {
    #[inbox]
    inbox: Inbox,
    sum: u64,
}

#[mosaik::group]
impl Receiver {
    #[command(inbox)]
    fn take(&mut self, amount: u64) {
        self.sum += amount;
    }
}

/// Stands for the code of a build.
static FEE: AtomicU64 = AtomicU64::new(1);

#[mosaik::group(name = "dropped till")]
#[derive(Default)]
struct Till {
    fees: u64,
}

#[mosaik::group]
impl Till {
    #[command]
    fn charge(&mut self) -> u64 {
        self.fees += FEE.load(Ordering::Relaxed);
        self.fees
    }
}

fn with_fleet(count: usize, test: impl AsyncFn(&mut Fleet)) {
    Simulation::lasting(3000).run_each(0..1, async |world| {
        let mut fleet = Fleet::new(world, count, |host, hosts| {
            host.builder("fleet", hosts)
                .data_dir("/data")
                .operator_secret("sesame")
        });
        fleet.start_all().await;
        test(&mut fleet).await;
    });
}

/// Stops all nodes, and starts the first `count` of them without any member.
async fn drop_all(fleet: &mut Fleet, count: usize) {
    for host in &fleet.hosts {
        host.kill().await;
    }
    fleet.nodes.clear();
    for at in 0..count {
        fleet.nodes.push(fleet.restart(at).await);
    }
    until(|| fleet.nodes[0].discovery().catalog().len() == count - 1).await;
}

fn join(node: &Network, name: &str, founders: usize) -> Group<Counter> {
    node.groups().builder(name).founders(founders).join()
}

/// Adds 1 through each node, and returns the sum.
async fn count(fleet: &Fleet, name: &str) -> u64 {
    let members = Vec::from_iter(
        fleet
            .nodes
            .iter()
            .map(|node| join(node, name, fleet.nodes.len())),
    );
    let mut sum = 0;
    for member in members {
        sum = member.execute(1).await.unwrap();
    }
    sum
}

async fn delete(fleet: &Fleet, name: &str, without: &[PeerId]) -> Result<Deletion, DeleteError> {
    fleet.nodes[0].delete(name, without).await
}

fn has_file(fleet: &Fleet, part: &str) -> bool {
    let mut files = fleet.hosts.iter().flat_map(|host| host.disk().files());
    files.any(|file| file.to_string_lossy().contains(part))
}

#[test]
#[ignore = "long"]
fn deletion_needs_all_members_and_frees_only_its_name() {
    with_fleet(3, async |fleet| {
        assert_eq!(
            [count(fleet, "old").await, count(fleet, "other").await],
            [3, 3]
        );
        assert!(matches!(
            delete(fleet, "old", &[]).await,
            Err(DeleteError::Runs(_))
        ));

        drop_all(fleet, 2).await;
        let gone = fleet.hosts[2].peer();
        let absent = vec![(gone, "it does not run".into())];
        assert_eq!(
            delete(fleet, "old", &[]).await,
            Err(DeleteError::Unanswered(absent))
        );
        let plan = fleet.nodes[0].plan_deletion("old", &[gone]).await.unwrap();
        assert_eq!((plan.charters.len(), plan.nodes.len()), (1, 2));
        assert_eq!((&plan.kept, &plan.skipped), (&vec![], &vec![gone]));
        assert_eq!(delete(fleet, "old", &[gone]).await, Ok(plan));

        // The disk returns after all.
        drop_all(fleet, 3).await;
        assert_eq!(delete(fleet, "old", &[]).await.unwrap().nodes, [gone]);
        assert_eq!(delete(fleet, "old", &[]).await, Err(DeleteError::NotFound));
        assert_eq!(
            [count(fleet, "old").await, count(fleet, "other").await],
            [3, 6]
        );
    });
}

#[test]
#[ignore = "long"]
fn deletion_needs_the_secret_on_both_sides() {
    for (secret, cause) in [
        (None, "has no operator's secret"),
        (Some("other"), "operator's secret"),
    ] {
        with_fleet(2, async |fleet| {
            count(fleet, "old").await;
            drop_all(fleet, 1).await;
            let host = &fleet.hosts[1];
            let mut builder = host.builder("fleet", &fleet.hosts).data_dir("/data");
            if let Some(secret) = secret {
                builder = builder.operator_secret(secret);
            }
            host.restart().await;
            fleet.nodes.push(build_on(host, builder).await);
            for node in &fleet.nodes {
                until(|| !node.discovery().catalog().is_empty()).await;
                let error = node.delete("old", &[]).await.unwrap_err().to_string();
                assert!(error.contains(cause), "{error}");
            }
            assert_eq!(count(fleet, "old").await, 4);
        });
    }
}

#[test]
fn queued_message_prevents_the_deletion() {
    const NAME: &str = "dropped receiver";
    with_fleet(1, async |fleet| {
        Receiver::join(&fleet.nodes[0]).when().online().await;
        drop_all(fleet, 1).await;
        let node = &fleet.nodes[0];
        let sender = Sender::join(node);
        let unknown = DeleteError::UnknownMessages("sender to dropped".into());
        assert_eq!(delete(fleet, NAME, &[]).await, Err(unknown));
        Wait::DEFAULT
            .until_async(async || node.plan_deletion(NAME, &[]).await.is_ok())
            .await;
        sender.give().await.unwrap();
        let queued = DeleteError::Messages("sender to dropped".into());
        assert_eq!(delete(fleet, NAME, &[]).await, Err(queued));
    });
}

#[test]
#[ignore = "long"]
fn deleted_topic_leaves_no_file_and_starts_empty() {
    with_fleet(1, async |fleet| {
        Note::topic_builder(&fleet.nodes[0])
            .retain_bytes(16 << 20)
            .join();
        let producer = Note::producer(&fleet.nodes[0]);
        while !has_file(fleet, "/topics/") {
            producer
                .send(Note {
                    text: "x".repeat(200_000),
                })
                .await
                .unwrap();
        }
        drop_all(fleet, 1).await;
        assert_eq!(delete(fleet, "dropped notes", &[]).await.unwrap().kept, []);
        assert!(!has_file(fleet, "/topics/") && !has_file(fleet, "/snapshots/"));

        let node = &fleet.nodes[0];
        Note::topic_builder(node).join();
        Note::producer(node)
            .send(Note { text: "new".into() })
            .await
            .unwrap();
        let mut worker = Note::consumer_builder(node).share("all").build();
        assert_eq!(worker.recv().await.unwrap().text, "new");
    });
}

#[test]
#[ignore = "heavy"]
fn power_cut_at_each_step_leaves_all_keys_or_none() {
    const NAME: &str = "dropped tenants";
    let visit = async |node: &Network| {
        Tenant::group_builder(node).host_keys();
        let tenants = Tenant::keyed(node);
        let mut visits = Vec::new();
        for key in [1, 2] {
            tenants.create(key).await.unwrap();
            visits.push(tenants.get(key).visit().await.unwrap());
        }
        visits
    };
    with_fleet(1, async |fleet| {
        visit(&fleet.nodes[0]).await;
        let tenants = Tenant::keyed(&fleet.nodes[0]);
        tenants.create(3).await.unwrap();
        tenants.get(3).visit().await.unwrap();
        tenants.delete(3).await.unwrap();
        until(|| has_file(fleet, ".export")).await;
        count(fleet, "dropped tenants/plain").await;
        drop_all(fleet, 1).await;
        let one_key = delete(fleet, "dropped tenants/1", &[]).await;
        assert_eq!(one_key, Err(DeleteError::Key(NAME.into())));

        let disk = fleet.hosts[0].disk();
        let image = disk.image();
        let mut resumed = 0;
        for changes in 0.. {
            fleet.hosts[0].crash().await;
            disk.restore(&image);
            drop_all(fleet, 1).await;
            let plan = fleet.nodes[0].plan_deletion(NAME, &[]).await.unwrap();
            disk.cut_power_after(changes);
            let is_done = delete(fleet, NAME, &[]).await.is_ok();
            fleet.hosts[0].crash().await;
            let is_marked = has_file(fleet, "groups.deleting");
            drop_all(fleet, 1).await;
            let is_erased = !has_file(fleet, "/keyed/");
            assert!(is_erased || !is_done, "after {changes} changes");
            resumed += u32::from(is_marked && is_erased);
            let expected = if is_erased { [1, 1] } else { [2, 2] };
            assert_eq!(
                visit(&fleet.nodes[0]).await,
                expected,
                "after {changes} changes"
            );
            assert!(disk.read(&plan.kept[0].1).is_some());
            if is_done {
                break;
            }
        }
        assert!(resumed > 5, "{resumed}");
        assert_eq!(count(fleet, "dropped tenants/plain").await, 2);
    });
}

#[test]
fn contradicted_log_is_kept() {
    /// A member stores its digests within this time.
    const DIGESTS: Duration = Duration::from_secs(30);
    with_fleet(1, async |fleet| {
        Till::join(&fleet.nodes[0]).charge().await.unwrap();
        fleet.world.sleep(DIGESTS).await;
        drop_all(fleet, 1).await;
        FEE.fetch_add(1, Ordering::Relaxed);
        Till::join(&fleet.nodes[0]);
        until(|| fleet.nodes[0].status().groups[0].differs).await;
        fleet.nodes[0].shutdown().await;
        drop_all(fleet, 1).await;
        let kept = delete(fleet, "dropped till", &[]).await.unwrap().kept;
        assert!(
            fleet.hosts[0]
                .disk()
                .files()
                .contains(&kept[0].1.join("groups.redb"))
        );
    });
}
