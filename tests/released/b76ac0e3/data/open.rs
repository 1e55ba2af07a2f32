//! Opens the data folders, the backup and the recordings of version 0.1.5, checks their whole content, and continues their work.

mod types;

use std::{assert_matches, fs, path::Path, time::UNIX_EPOCH};

use anyhow::{Context as _, Result};
use futures::future::join_all;
use mosaik::{
    Network, ProgramSchemas,
    outbox::GivenUp,
    testing::{Compared, Replay},
    topics::{DelayedId, operator::JobState},
};
use mosaik_released::harness::{Tarball, mosaik};
use serde_json::{Value, json};
use types::*;

const TARBALL: Tarball = Tarball {
    path: "b76ac0e3/data/folders.tar.gz",
    deadline: DEADLINE,
};

/// The writer has left this topic at format level 4, under an operator's hold.
#[mosaik::stream(
    name = "invoices",
    retain = "7d",
    queues = ["payers"],
    join = always,
    command_timeout = "5m",
)]
struct Invoice(u64);

/// The next release of the writer's group. It no longer panics at an amount of zero.
#[mosaik::group(name = "tariff", join = always, command_timeout = "5m")]
#[derive(Default)]
struct Tariff {
    charges: Vec<u64>,
}

#[mosaik::group]
impl Tariff {
    #[command]
    fn charge(&mut self, cents: u64) {
        self.charges.push(cents);
    }
}

/// Differs from the writer's type in a field that only the outline describes.
mod edited {
    #[mosaik::stream(name = "webhooks", retain = "7d", join = tag("webhooks"))]
    pub(crate) struct Webhook {
        id: Vec<u64>,
        body: serde_json::Value,
    }
}

#[test]
fn logs_open_after_a_crash_and_work_continues() -> Result<()> {
    check_folder("logged")
}

#[test]
fn snapshots_open_after_a_crash_and_work_continues() -> Result<()> {
    check_folder("snapshots")
}

#[test]
fn folders_open_after_a_shutdown_and_work_continues() -> Result<()> {
    check_folder("stopped")
}

#[test]
fn verified_backup_restores_and_work_continues() -> Result<()> {
    TARBALL.with(&["backup", "logged/saved.json"], async |root| {
        let backup = root.join("backup");
        run(mosaik()?.arg("verify").arg(&backup))?;
        let node = builder(root, "restored", 0).await_restore().build().await?;
        let mut restore = mosaik()?;
        run_at(&node, "restored", restore.arg("restore").arg(&backup))?;
        check_nodes(vec![node], &read_saved(root, "logged")?).await?;
        check_restart(root, "restored").await
    })
}

#[test]
fn recording_of_a_group_replays_with_its_digests() -> Result<()> {
    TARBALL.unpack(&["till.recording"], |root| {
        let mut replay = Replay::<Till>::open(root.join("till.recording"))?;
        let report = replay.run()?;
        for what in [Compared::Results, Compared::States] {
            assert!(report.covers(what), "{report}");
        }
        assert!(report.gaps.is_empty() && !report.is_torn, "{report}");
        replay.read(check_till_state)?;
        Ok(())
    })
}

#[test]
fn recording_of_a_store_replays_with_its_digests() -> Result<()> {
    TARBALL.unpack(&["depot.recording"], |root| {
        let report = Replay::<Depot>::open_store(root.join("depot.recording"))?.run()?;
        for what in [Compared::Results, Compared::States] {
            assert!(report.covers(what), "{report}");
        }
        Ok(())
    })
}

#[test]
fn recording_lists_its_calls_and_its_panic() -> Result<()> {
    TARBALL.unpack(&["till.recording"], |root| {
        let mut log = mosaik()?;
        log.args(["group", "log", "--json", "--file", "till.recording"]);
        let mut sales = Vec::new();
        for line in run(log.current_dir(root))?.lines() {
            let call: Value = serde_json::from_str(line)?;
            assert!(YEAR_2020.contains(&call["time_ms"].as_u64().context("no time")?));
            if call["method"] == "sell" {
                sales.push((call["arguments"].clone(), call["panic"].is_string()));
            }
        }
        let expected = [
            (json!({ "id": "1", "cents": "100" }), false),
            (json!({ "id": "2", "cents": "0" }), true),
            (json!({ "id": "3", "cents": "250" }), false),
        ];
        assert_eq!(sales, expected);
        Ok(())
    })
}

#[test]
fn saved_declarations_keep_their_types_and_outlines() -> Result<()> {
    TARBALL.unpack(&["program.schemas"], |root| {
        let saved = ProgramSchemas::decode(&fs::read(root.join("program.schemas"))?)?;
        let unchanged = saved.diff(&program()?);
        assert!(unchanged.fits(), "{unchanged}");

        let edited = ProgramSchemas::default()
            .with_durable_topic::<Reminder>()?
            .with_durable_topic::<edited::Webhook>()?
            .with_store::<Depot>()?
            .with_group::<Till>()?;
        let edited = saved.diff(&edited);
        assert!(!edited.fits(), "{edited}");
        Ok(())
    })
}

fn read_saved(root: &Path, folder: &str) -> Result<Saved> {
    let bytes = fs::read(root.join(folder).join("saved.json"))?;
    Ok(serde_json::from_slice(&bytes)?)
}

fn check_folder(folder: &str) -> Result<()> {
    TARBALL.with(&[folder], async |root| {
        let nodes = start(root, folder).await?;
        check_nodes(nodes, &read_saved(root, folder)?).await?;
        check_restart(root, folder).await
    })
}

/// Runs all checks, and stops the nodes.
async fn check_nodes(nodes: Vec<Network>, saved: &Saved) -> Result<()> {
    let first = &nodes[0];
    let invoices = async {
        for node in &nodes {
            check_invoices(node, saved).await?;
        }
        continue_invoices(first, saved).await
    };
    let reminders = async {
        check_delayed_reminders(first, saved).await?;
        check_paused_queue(first).await
    };
    let groups = async {
        for node in &nodes {
            check_charges(node).await?;
            Till::join(node).read(check_till_state).await?;
            check_sessions(node, saved).await?;
        }
        repeat_sales(first).await?;
        check_locks(first, saved).await
    };
    tokio::try_join!(Box::pin(invoices), Box::pin(reminders), Box::pin(groups))?;
    join_all(nodes.iter().map(Network::shutdown)).await;
    Ok(())
}

async fn check_invoices(node: &Network, saved: &Saved) -> Result<()> {
    let mut consumer = Invoice::consumer(node);
    for id in 1..=INVOICES {
        let (invoice, position) = consumer.recv().await?;
        assert_eq!(invoice.0, id);
        assert_eq!(position, saved.invoices[id as usize - 1]);
    }
    assert!(consumer.recv_stored().await?.is_none());
    Ok(())
}

/// Checks that the held topic takes an append, and also a delayed message, which needs format level 5.
async fn continue_invoices(node: &Network, saved: &Saved) -> Result<()> {
    let producer = Invoice::producer(node);
    for (id, position) in (1..).zip(&saved.invoices) {
        assert_eq!(producer.send_once(id, Invoice(id)).await?, *position);
    }
    // A stored key has no digest of its request, so it matches any message.
    assert_eq!(producer.send_once(1, Invoice(0)).await?, saved.invoices[0]);
    let next = INVOICES + 1;
    assert_eq!(producer.send(Invoice(next)).await?.offset(), next);
    let delayed = producer.send_after_once("next", AGES, Invoice(next + 1));
    delayed.await?;

    let mut audit = Invoice::consumer_builder(node).name("audit").build();
    assert_eq!(audit.recv().await?.0.0, 2);
    let topic = operator(node).get("invoices").await?;
    let queues = topic.shares.iter();
    let open = Vec::from_iter(queues.map(|queue| (queue.name.as_str(), queue.open)));
    assert_eq!(open, [("payers", next)]);

    // A member that had stayed at level 4 would write a snapshot that it cannot read at its restart.
    let compacted = node.groups().compact("topic:invoices", None).await?;
    assert!(compacted.is_complete(), "{compacted:?}");
    Ok(())
}

/// Starts the nodes once more, and checks that the topic that was held has kept its old and its new messages.
async fn check_restart(root: &Path, folder: &str) -> Result<()> {
    let nodes = start(root, folder).await?;
    let operator = operator(&nodes[0]);
    let delayed = DelayedId::of_key("next");
    assert!(operator.run_delayed("invoices", delayed).await?);
    for node in &nodes {
        let mut consumer = Invoice::consumer(node);
        for id in 1..=INVOICES + 2 {
            assert_eq!(consumer.recv().await?.0.0, id);
        }
    }
    join_all(nodes.iter().map(Network::shutdown)).await;
    // Healing would hide a log that this version cannot read.
    for number in 0..nodes.len() {
        let damaged = root.join(format!("{folder}/{number}/groups/damaged-1"));
        assert!(!damaged.exists());
    }
    Ok(())
}

/// Checks that only the overdue reminder is appended, and that the topic knows each idempotency key.
async fn check_delayed_reminders(node: &Network, saved: &Saved) -> Result<()> {
    let mut consumer = Reminder::consumer(node);
    for id in 1..=OVERDUE {
        let (reminder, position) = consumer.recv().await?;
        assert_eq!((reminder.0, position.offset()), (id, id));
    }

    let producer = Reminder::producer(node);
    let position = producer.send_once("once", Reminder(SENT_ONCE)).await?;
    assert_eq!(position, saved.sent_once);
    for (key, id) in [("early", RUN_EARLY), ("waiting", WAITING)] {
        producer.send_after_once(key, DAY, Reminder(id)).await?;
    }
    assert!(consumer.recv_stored().await?.is_none());

    let operator = operator(node);
    let delayed = operator.delayed("reminders", 10).await?;
    assert_eq!(delayed.len(), 1, "{delayed:?}");
    assert_eq!(delayed[0].id, DelayedId::of_key("waiting"));
    assert_eq!(delayed[0].due_ms, saved.due_ms);
    assert!(YEAR_2020.contains(&(saved.due_ms - u64::try_from(AGES.as_millis())?)));
    assert!(operator.run_delayed("reminders", delayed[0].id).await?);
    assert_eq!(consumer.recv().await?.0.0, WAITING);
    Ok(())
}

/// Checks that a worker of the paused queue gets its first job only after the queue is resumed.
async fn check_paused_queue(node: &Network) -> Result<()> {
    let mut mailer = Reminder::consumer_builder(node).share("mailers").build();
    mailer.when().online().await;
    let mut archiver = Reminder::consumer_builder(node).share("archivers").build();
    let operator = operator(node);
    let topic = operator.get("reminders").await?;
    let queues = Vec::from_iter(
        topic
            .shares
            .iter()
            .map(|queue| (queue.name.as_str(), queue.open, queue.is_paused_by_operator)),
    );
    let expected = [("archivers", WAITING, false), ("mailers", WAITING, true)];
    assert_eq!(queues, expected);

    let first_job = archiver.recv().await?;
    assert_eq!(first_job.0, 1);
    first_job.ack();
    let held = operator.jobs("reminders", "mailers", Some(JobState::Held), 0, 1);
    assert!(held.await?.is_empty());

    operator.resume("reminders", "mailers").await?;
    let first_job = mailer.recv().await?;
    assert_eq!(first_job.0, 1);
    first_job.ack();
    Ok(())
}

/// Checks that the replay has skipped each command that had panicked, also the one whose panic was not settled yet.
async fn check_charges(node: &Network) -> Result<()> {
    let tariff = Tariff::join(node).read(Tariff::clone).await?;
    assert_eq!(tariff.charges, [100, 200, 300, 400]);
    Ok(())
}

fn check_till_state(till: &Till) {
    assert_eq!(till.cents, 350);
    let error = "the card of sale 1 has expired".to_owned();
    assert_eq!(till.given_up, [(1, GivenUp::TooManyTries, Some(error))]);
}

/// Checks that each stored sale returns its first result, and that the sale that has panicked can be made again.
async fn repeat_sales(node: &Network) -> Result<()> {
    let till = Till::join(node);
    assert_eq!(till.sell(1, 100).await?, 100);
    assert_eq!(till.sell(3, 250).await?, 350);
    assert_eq!(till.sell(2, 50).await?, 400);
    // Only the new key has a digest of its request.
    assert_eq!(till.sell(3, 999).await?, 350);
    let reused = till.sell(2, 999).await;
    assert_matches!(reused, Err(mosaik::GroupError::KeyReused { .. }));
    Ok(())
}

async fn check_sessions(node: &Network, saved: &Saved) -> Result<()> {
    let depot = Depot::writer(node);
    depot.refresh().await?;
    let sessions = &depot.sessions;
    // The short session expires once the group's time follows the present clocks.
    until(async || Ok(!sessions.contains_key(&"bob".to_owned()))).await?;
    assert_eq!(sessions.len(), 2);
    for (name, value, expiry) in [("admin", 1, None), ("ann", 2, Some(saved.expiry))] {
        assert_eq!(sessions.get(&name.to_owned()), Some(value));
        assert_eq!(sessions.expires_at(&name.to_owned()), expiry);
    }
    let inserted = (saved.expiry - AGES).duration_since(UNIX_EPOCH)?;
    assert!(YEAR_2020.contains(&u64::try_from(inserted.as_millis())?));
    Ok(())
}

/// Checks that the short lease ends by itself, that the long one lasts, and that the tokens keep growing.
async fn check_locks(node: &Network, saved: &Saved) -> Result<()> {
    let depot = Depot::writer(node);
    let sweep = depot.sweep.acquire(DAY).await?;
    assert!(sweep.token() > saved.sweep_token);

    let refused = depot.settlement.try_acquire(DAY).await?;
    let holder = refused.err().context("the lock was free")?;
    assert_eq!(holder.peer.to_string(), saved.holder);
    assert_eq!(holder.token, saved.settlement_token);
    assert!(depot.settlement.revoke(holder.token).await?);
    let settlement = depot.settlement.acquire(DAY).await?;
    assert!(settlement.token() > saved.settlement_token);

    // A map of that version takes a leased key beside its old deadlines.
    let sessions = &depot.sessions;
    let clerk = "clerk".to_owned();
    assert!(sessions.claim(settlement.lease(), clerk.clone(), 4).await?);
    assert!(settlement.release().await?);
    assert_eq!(sessions.get(&clerk), None);
    assert_eq!(sessions.expires_at(&"ann".to_owned()), Some(saved.expiry));
    Ok(())
}
