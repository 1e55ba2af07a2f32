//! The deletion of groups, durable topics and keyed groups that the program has dropped.

use std::{assert_matches, path::PathBuf};

use mosaik::{
    Ctx, Group, Network, PeerId,
    collections::Map,
    insight::{DeleteError, Deletion},
    outbox::{self, Inbox, Outbox},
    sim::Damage,
    streams::Job,
    topics::{self, ReadError},
};
use mosaik_tests::{Fleet, Simulation, Wait, build_on, machines::Counter, secret_file, until};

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

    #[query]
    fn sum(&self) -> u64 {
        self.sum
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

fn segments(fleet: &Fleet) -> Vec<PathBuf> {
    let mut files = fleet.hosts[0].disk().files();
    files.retain(|file| file.starts_with("/data/topics"));
    files
}

/// Stores the topic on the first node, and adds several segments.
async fn fill(fleet: &Fleet) {
    let node = &fleet.nodes[0];
    Note::topic_builder(node).retain_bytes(1 << 20).join();
    let producer = Note::producer(node);
    let wanted = segments(fleet).len() + 4;
    while segments(fleet).len() < wanted {
        let text = "x".repeat(10_000);
        producer.send(Note { text }).await.unwrap();
    }
}

/// Kills the nodes, deletes the topic, and returns the paths that stay.
async fn delete_notes(fleet: &mut Fleet) -> Vec<PathBuf> {
    drop_all(fleet, 1).await;
    let deletion = delete(fleet, "dropped notes", &[]).await.unwrap();
    deletion.kept.into_iter().map(|(_, path)| path).collect()
}

async fn until_sum(node: &Network, sum: u64) {
    let receiver = Receiver::join(node);
    Wait::DEFAULT
        .until_async(async || receiver.sum().await.unwrap() == sum)
        .await;
}

#[test]
#[ignore = "long"]
fn deletion_needs_all_members_and_frees_only_its_name() {
    with_fleet(3, async |fleet| {
        assert_eq!(
            [count(fleet, "old").await, count(fleet, "other").await],
            [3, 3]
        );
        assert_matches!(delete(fleet, "old", &[]).await, Err(DeleteError::Runs(_)));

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
fn deletion_with_stopped_client_succeeds() {
    with_fleet(2, async |fleet| {
        let member = join(&fleet.nodes[0], "sums", 1);
        member.execute(1).await.unwrap();
        drop(member);
        drop_all(fleet, 2).await;
        fleet.hosts[1].kill().await;
        assert_eq!(fleet.nodes[0].discovery().catalog().len(), 1);
        delete(fleet, "sums", &[]).await.unwrap();
    });
}

#[test]
#[ignore = "long"]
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

        drop_all(fleet, 1).await;
        let deletion = delete(fleet, NAME, &[]).await.unwrap();
        assert_eq!(deletion.stopped_senders, ["sender to dropped"]);
        Sender::join(&fleet.nodes[0]);
        until_sum(&fleet.nodes[0], 1).await;
    });
}

#[test]
#[ignore = "long"]
fn deleted_topic_leaves_no_file_and_starts_empty() {
    with_fleet(1, async |fleet| {
        fill(fleet).await;
        // The stop takes a snapshot.
        fleet.nodes[0].shutdown().await;
        assert!(has_file(fleet, ".snapshot"));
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
#[ignore = "long"]
fn topic_log_is_kept_only_with_dead_letters() {
    for (has_snapshot, is_discarded) in [(false, false), (true, false), (false, true)] {
        with_fleet(1, async |fleet| {
            fill(fleet).await;
            let node = &fleet.nodes[0];
            let mut worker = Note::consumer_builder(node).share("all").build();
            Job::control(&worker.recv().await.unwrap()).never_retry("too hard");
            let operator = topics::operator::Operator::new(node.groups());
            let letters = async || {
                operator
                    .letters("dropped notes", "all", 0, 1)
                    .await
                    .unwrap()
            };
            Wait::DEFAULT
                .until_async(async || !letters().await.is_empty())
                .await;
            if is_discarded {
                operator
                    .discard("dropped notes", "all", None)
                    .await
                    .unwrap();
            }
            if has_snapshot {
                node.shutdown().await;
            }
            assert_eq!(has_file(fleet, ".snapshot"), has_snapshot);
            assert_eq!(delete_notes(fleet).await.is_empty(), is_discarded);
            assert_eq!(has_file(fleet, "/kept/"), !is_discarded);
            assert!(segments(fleet).is_empty());
        });
    }
}

#[test]
#[ignore = "long"]
fn pinned_damaged_and_foreign_segments_stay() {
    with_fleet(1, async |fleet| {
        fill(fleet).await;
        // The backup waits for this segment, and holds its pin meanwhile.
        fleet.hosts[0]
            .disk()
            .damage(&segments(fleet)[0], Damage::Cut);
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("copy");
        let ticket = fleet.nodes[0].local().ticket();
        let options = format!("--network fleet --offline --bootstrap {ticket}");
        let mut args = vec!["backup", copy.to_str().unwrap()];
        args.extend(options.split(' '));
        args.extend(["--operator-secret-file", secret_file("sesame")]);
        let host = fleet.world.host("operator");
        tokio::select! {
            biased;
            ended = mosaik::cli::simulate(&host, &args) => panic!("{ended:?}"),
            () = until(|| has_file(fleet, ".damaged")) => host.kill().await,
        }
        let pinned = segments(fleet);
        assert!(delete_notes(fleet).await.starts_with(&pinned));
        assert_eq!(segments(fleet), pinned);
        assert!(has_file(fleet, "/kept/"));

        // Those files are foreign to the next topic of this name.
        fill(fleet).await;
        let own = segments(fleet)
            .into_iter()
            .find(|file| !pinned.contains(file))
            .unwrap();
        // A segment in the tail would just be written again.
        let verify = async || {
            let operator = topics::operator::Operator::new(fleet.nodes[0].groups());
            // Only a task of the host sees its disk.
            let verified =
                fleet.hosts[0].run(async move { operator.verify("dropped notes").await });
            let mut members = verified.await.unwrap().unwrap();
            members.remove(0).answer.unwrap()
        };
        Wait::DEFAULT
            .until_async(async || verify().await.sound > 0)
            .await;
        fleet.hosts[0].disk().damage(&own, Damage::Cut);
        assert_eq!(verify().await.bad.len(), 1);
        // The next file makes the new name durable.
        fill(fleet).await;
        let mut spared = [pinned, vec![own.with_added_extension("damaged")]].concat();
        spared.sort();
        let mut kept = delete_notes(fleet).await;
        kept.retain(|path| path.starts_with("/data/topics"));
        assert_eq!(kept, spared);
        assert_eq!(segments(fleet), spared);
    });
}

#[test]
fn deleted_store_starts_empty_with_other_types() {
    with_fleet(1, async |fleet| {
        let old = Map::<u64, u64>::builder(&fleet.nodes[0], "prices").writer();
        old.insert(1, 2).await.unwrap();
        drop_all(fleet, 1).await;
        delete(fleet, "prices", &[]).await.unwrap();
        let new = Map::<u64, bool>::builder(&fleet.nodes[0], "prices").writer();
        new.insert(2, true).await.unwrap();
        assert_eq!([new.get(&1), new.get(&2)], [None, Some(true)]);
    });
}

#[test]
#[ignore = "long"]
fn marker_spares_a_log_that_has_grown() {
    const MARKER: &str = "/data/groups/groups.deleting";
    with_fleet(1, async |fleet| {
        count(fleet, "old").await;
        let disk = fleet.hosts[0].disk();
        for changes in 0.. {
            drop_all(fleet, 1).await;
            fleet.nodes[0].plan_deletion("old", &[]).await.unwrap();
            disk.cut_power_after(changes);
            delete(fleet, "old", &[]).await.unwrap_err();
            fleet.hosts[0].crash().await;
            if disk.read(MARKER).is_some() {
                break;
            }
        }
        // Like an earlier version, a node cannot act on a damaged marker.
        let image = disk.image();
        disk.damage(MARKER, Damage::FlipBit);
        drop_all(fleet, 1).await;
        assert_eq!(count(fleet, "old").await, 2);
        assert!(disk.restore_file(&image, MARKER));
        drop_all(fleet, 1).await;
        assert_eq!(disk.read(MARKER), None);
        assert_eq!(count(fleet, "old").await, 3);
    });
}

#[test]
#[ignore = "long"]
fn learner_must_answer_and_absent_observer_follows_the_new_group() {
    let start = |fleet: &Fleet, at: usize| {
        let builder = fleet.nodes[at].groups().builder::<Counter>("old").voters(1);
        if at < 2 {
            builder.join()
        } else {
            builder.observe()
        }
    };
    with_fleet(3, async |fleet| {
        for at in 0..3 {
            start(fleet, at).execute(100).await.unwrap();
        }
        drop_all(fleet, 1).await;
        let absent = vec![(fleet.hosts[1].peer(), "it does not run".into())];
        assert_eq!(
            delete(fleet, "old", &[]).await,
            Err(DeleteError::Unanswered(absent))
        );
        drop_all(fleet, 2).await;
        delete(fleet, "old", &[]).await.unwrap();
        // A founder first waits for its absent bootstrap peer.
        let founder = start(fleet, 0);
        founder.when().online().await;
        assert_eq!(founder.execute(1).await.unwrap(), 1);
        fleet.nodes.push(fleet.restart(2).await);
        let observer = start(fleet, 2);
        observer.when().online().await;
        assert_eq!(observer.execute(0).await.unwrap(), 1);
    });
}

#[test]
#[ignore = "long"]
fn running_users_do_not_mistake_a_reused_name() {
    const SENDER: &str = "sender to dropped";
    with_fleet(2, async |fleet| {
        let user = fleet.nodes[1].clone();
        fill(fleet).await;
        let mut consumer = Note::consumer_builder(&user).name("audit").build();
        Note::producer(&user)
            .send(Note {
                text: "last".into(),
            })
            .await
            .unwrap();
        let position = loop {
            let (note, position) = consumer.recv().await.unwrap();
            if note.text == "last" {
                break position;
            }
        };
        join(&fleet.nodes[0], "old", 1);
        let client = user.groups().connect::<Counter>("old");
        client.execute(100).await.unwrap();
        let sender = Sender::join(&user);
        sender.give().await.unwrap();
        until_sum(&fleet.nodes[0], 1).await;
        let operator = outbox::operator::Operator::new(user.groups());
        until(|| {
            user.status()
                .groups
                .iter()
                .flat_map(|group| &group.outboxes)
                .any(|link| link.sent == 1 && link.backlog == 0)
        })
        .await;

        fleet.nodes[0] = fleet.restart(0).await;
        until(|| !fleet.nodes[0].discovery().catalog().is_empty()).await;
        let plan = fleet.nodes[0].plan_deletion("old", &[]).await.unwrap();
        assert_eq!(plan.clients, [fleet.hosts[1].peer()]);
        for name in ["old", "dropped notes", "dropped receiver"] {
            delete(fleet, name, &[]).await.unwrap();
        }
        join(&fleet.nodes[0], "old", 1);
        Receiver::join(&fleet.nodes[0]);
        fill(fleet).await;

        assert_eq!(consumer.recv().await.err(), Some(ReadError::Replaced));
        consumer.commit(position).await.unwrap_err();
        assert_eq!(client.execute(1).await.unwrap(), 1);
        sender.give().await.unwrap();
        until(|| user.health().to_string().contains("has gone back")).await;
        operator.resume(SENDER, "amounts", 2).await.unwrap();
        until_sum(&fleet.nodes[0], 1).await;
    });
}
