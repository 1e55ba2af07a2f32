//! `mosaik topic`, and `mosaik pub` and `sub` on a durable topic.

use std::{ops::RangeInclusive, path::PathBuf, time::Duration};

use mosaik::{insight::Code, sim::Damage, streams::Job};
use mosaik_tests::{Wait, extends, secret_file, until, within};
use serde_json::{Value, json};

use crate::{
    remedies::{advised, until_green},
    site::{Site, machine},
    terminal::{Mosaik, World, run, simulate, simulation},
    value,
};

/// A segment has 64 KiB.
#[mosaik::stream(name = "trades", retain = "7d", retain_bytes = "1MiB", join = tag("never"))]
struct Trade {
    #[key]
    account: String,
    cents: u64,
}

#[mosaik::stream(name = "newer trades", retain = "7d", join = tag("never"))]
struct NewerTrade {
    #[key]
    account: String,
    cents: u64,
    #[serde(default)]
    note: Option<String>,
}

const KEY: &str = "sesame";

#[test]
#[ignore = "long"]
fn pub_stores_lines_that_sub_replays() {
    simulate(async {
        let site = Trades::new(1).await;
        let publish = "pub trades";
        site.run(publish, &lines(1..=1), 0, "").await;
        site.run("pub trades --key-field cents", "", 2, "leave this flag out")
            .await;
        let wrong = format!(
            "pub trades --key a --group-key-file {}",
            secret_file("wrong")
        );
        site.fails(&wrong, "refuses this node").await;
        site.fails("sub trades --history 1", "do not apply to a durable topic")
            .await;
        let with_blanks = lines(2..=9) + "\n \r\n" + &lines(10..=2000) + "\n";
        site.run(publish, &with_blanks, 0, "").await;
        site.run(publish, "\n\n{\n", 1, "line 3").await;
        let broken = lines(2001..=2002) + "{\"account\":\"a\"}\n" + &lines(7..=7);
        site.run(
            publish,
            &broken,
            1,
            "only the first 2 line(s) are stored: line 3",
        )
        .await;
        assert_eq!(
            site.ok("sub trades --to-end --since 1h").await,
            trades(1..=2002)
        );
        assert_eq!(
            site.ok("sub trades --key a1 --count 2").await,
            trades([1, 3])
        );
        assert_eq!(
            site.ok("sub trades --to-end --since 2999-01-01T00:00:00Z")
                .await,
            trades([])
        );

        let newer = NewerTrade::topic_builder(&site.nodes[0])
            .named("trades")
            .key(KEY)
            .producer();
        within(newer.send(NewerTrade {
            account: "b".into(),
            cents: 0,
            note: None,
        }))
        .await
        .unwrap();
        let noted = |note: Value| json!({ "account": "b", "cents": "0", "note": note });
        site.run("pub trades --key b", &noted("x".into()).to_string(), 0, "")
            .await;
        let placed = site
            .ok("sub trades --after 2000 --count 1 --positions")
            .await;
        let rest = site
            .ok(&format!(
                "sub trades --to-end --after {}",
                placed[0]["position"].as_str().unwrap()
            ))
            .await;
        assert_eq!(
            rest,
            [
                trades([2002]).remove(0),
                noted(Value::Null),
                noted("x".into())
            ]
        );
        assert_eq!(site.ok("topic list").await[0]["datums"], 2004);
    });
}

#[test]
#[ignore = "long"]
fn jobs_and_delayed_datums_can_be_steered() {
    const DAY: Duration = Duration::from_secs(86_400);
    simulate(async {
        let site = Trades::new(1).await;
        let builder = || Trade::topic_builder(&site.nodes[0]).key(KEY);
        let workers = builder().consumer_builder().share("settlers");
        let mut worker = workers.prefetch(1).retry_delay(DAY).build();
        for cents in 1..=4 {
            site.send("a", cents).await;
        }
        Job::control(&within(worker.recv()).await.unwrap()).fail("no \u{1b}funds");
        worker.drain().await.unwrap();
        let lines = site
            .run("topic jobs trades settlers --limit 2", "", 0, "`--from 3`")
            .await;
        assert!(
            lines[0].ends_with(r"after 1 failure(s): no \u{1b}funds"),
            "{lines:?}"
        );
        assert_eq!(lines[1], r#"2  {"account":"a","cents":"2"}  blocked"#);
        let postponed = site
            .ok("topic jobs trades settlers --state postponed")
            .await;
        assert_eq!((postponed.len(), &postponed[0]["offset"]), (1, &json!(1)));
        site.fails("topic jobs trades settlers 5", "no open job")
            .await;

        assert_eq!(site.ok("topic run trades settlers 1").await[0]["due"], 1);
        assert_eq!(
            site.ok("topic cancel trades settlers 1").await[0]["cancelled"],
            1
        );
        site.fails("topic cancel trades settlers 2 --discard", "`--yes`")
            .await;
        let discarded = site
            .ok("topic cancel trades settlers 2 --discard --yes")
            .await;
        assert_eq!(discarded[0]["value"]["cents"], "2");
        assert_eq!(site.ok("topic pause trades settlers").await[0]["held"], 0);
        let share = &site.ok("topic show trades").await[0]["shares"][0];
        assert_eq!(
            (&share["is_paused_by_operator"], &share["dead_letters"]),
            (&json!(true), &json!(1))
        );
        site.ok("topic resume trades settlers").await;
        site.fails("topic purge trades settlers", "(now 2)").await;
        assert_eq!(
            site.ok("topic purge trades settlers --yes").await[0]["purged"],
            2
        );

        let producer = builder().producer();
        let mut ids = Vec::new();
        for cents in [5, 6] {
            let account = "a".into();
            ids.push(
                producer
                    .send_after_once(cents, DAY, Trade { account, cents })
                    .await
                    .unwrap(),
            );
        }
        assert_eq!(
            site.ok("topic delayed trades").await[1]["id"],
            ids[1].to_string()
        );
        let cancel = format!("topic cancel-delayed trades {}", ids[0]);
        site.fails(&cancel, "`--yes`").await;
        assert_eq!(
            site.ok(&format!("{cancel} --yes")).await[0]["value"]["cents"],
            "5"
        );
        site.fails(&format!("{cancel} --yes"), "no delayed message waits")
            .await;
        site.ok("topic run-delayed trades key:6").await;
        assert_eq!(
            site.ok("sub trades --after 4 --count 1").await[0]["cents"],
            "6"
        );
    });
}

#[test]
#[ignore = "long"]
fn pub_after_an_outage_counts_all_lines_in_flight() {
    /// No batch holds more of these lines.
    const BATCH: u64 = 16;
    simulate(async {
        let site = Trades::new(1).await;
        let line = json!({ "account": "a".repeat(4096), "cents": "1" }).to_string() + "\n";
        let mut consumer = Trade::topic_builder(&site.nodes[0]).key(KEY).consumer();
        let mut before = 0;
        let mut most_in_doubt = 0;
        for cut_at in [70, 90, 110] {
            let mut publish = site.start("pub trades --timeout 2s");
            publish.feed(line.repeat(240));
            while within(consumer.recv()).await.unwrap().1.offset() < before + cut_at {}
            // The batches in flight still arrive, but their acknowledgements do not.
            simulation().cut_one_way(&machine(), &publish.host);
            let error = publish.err.expect("line(s) are stored").await;
            assert_eq!(publish.code().await, 1);

            let number = |text: &str| text.split([' ', ':']).next()?.parse::<u64>().ok();
            let counts = Vec::from_iter(error.split("the first ").filter_map(number));
            let certain = counts[0];
            let perhaps = counts[counts.len() - 1];
            let mut groups = site.nodes[0].status().groups.into_iter();
            let last = groups.find_map(|group| group.topic).unwrap().last;
            let stored = last - before;
            assert!((certain..=perhaps).contains(&stored), "{stored}: {error}");
            most_in_doubt = most_in_doubt.max(stored - certain);
            before = last;
        }
        assert!(most_in_doubt > BATCH, "only one batch was in flight");
    });
}

#[test]
#[ignore = "long"]
fn named_sub_continues_and_holds_retention() {
    simulate(async {
        let site = Trades::new(1).await;
        site.send("a1", 1).await;
        site.run("pub trades", &lines(2..=5), 0, "").await;
        assert_eq!(
            site.ok("sub trades --name audit --count 2").await,
            trades(1..=2)
        );
        site.fails("topic seek trades audit --latest", "skip 3 message(s)")
            .await;
        assert_eq!(
            site.ok("sub trades --name audit --to-end").await,
            trades(3..=5)
        );
        site.ok("topic seek trades audit --after 4 --yes").await;
        let mut sub = site.start("sub trades --name audit");
        assert_eq!(value(&sub.out.line().await.unwrap())["cents"], "5");
        sub.interrupt();
        assert_eq!(sub.code().await, 130);
        site.fails(
            "topic limits trades --retain-bytes 64KiB",
            "drops the oldest",
        )
        .await;
        let shown = &site.ok("topic show trades").await[0];
        assert_eq!(shown["consumers"][0]["lag"], 0);
        assert_eq!(shown["limits"]["retain_bytes"], 1 << 20);

        site.ok("topic limits trades --retain-bytes 64KiB --yes")
            .await;
        let mut full = site.start("pub trades");
        full.feed(lines(6..=4000));
        let error = full.err.expect("`audit` still needs offset 6").await;
        assert_eq!(full.code().await, 1);
        let stored = site.ok("sub trades --after 5 --to-end").await.len();
        assert!(
            error.contains(&format!("only the first {stored} ")),
            "{error}"
        );
        site.fails(
            "topic forget trades --consumer audit",
            &format!("its {stored} unread"),
        )
        .await;
        site.ok(&(advised(&site.nodes, Code::TopicFull, "topic forget").await + " --yes"))
            .await;
        until_green(&site.nodes, &[]).await;
        site.run("pub trades", &lines(1..=1000), 0, "").await;
        site.fails("sub trades --after 5", "retention has dropped")
            .await;
    });
}

#[test]
#[ignore = "long"]
fn dead_letters_are_requeued_or_discarded() {
    simulate(async {
        let site = Trades::new(1).await;
        let topic = Trade::topic_builder(&site.nodes[0]).key(KEY);
        let mut worker = topic.consumer_builder().share("settlers").build();
        for cents in 1..=3 {
            site.send("a", cents).await;
            Job::control(&within(worker.recv()).await.unwrap()).never_retry("no funds");
        }
        let letters = async || site.ok("topic letters trades settlers").await;
        assert_eq!(letters().await.len(), 3);
        site.fails(
            "topic discard trades settlers --all",
            "removes 3 dead letter(s)",
        )
        .await;
        let [gone] = &site.ok("topic discard trades settlers 1 --yes").await[..] else {
            panic!("not one letter")
        };
        assert_eq!(gone["value"]["cents"], "1");
        assert!(gone["reason"].to_string().contains("no funds"), "{gone}");
        site.fails(
            "topic requeue trades settlers 1 2",
            "no dead letter with offset 1",
        )
        .await;
        site.fails(
            "topic discard trades settlers 1 2 --yes",
            "not found job 1 unreadable",
        )
        .await;
        assert_eq!(
            site.ok("topic bury trades settlers --all").await[0]["buried"],
            0
        );
        site.ok("topic requeue trades settlers 3").await;
        let job = within(worker.recv()).await.unwrap();
        assert_eq!((job.cents, letters().await.len()), (3, 1));
        site.fails(
            "topic forget trades --share settlers",
            "1 open job(s), 1 dead letter(s)",
        )
        .await;
        job.ack();
        assert_eq!(
            site.ok(&advised(&site.nodes, Code::DeadLetters, "topic letters").await)
                .await
                .len(),
            1
        );
        site.ok(&advised(&site.nodes, Code::DeadLetters, "topic requeue").await)
            .await;
        until_green(&site.nodes, &[]).await;
        Job::control(&within(worker.recv()).await.unwrap()).never_retry("no funds");
        site.ok(&(advised(&site.nodes, Code::DeadLetters, "topic discard").await + " --yes"))
            .await;
        until_green(&site.nodes, &[]).await;
        drop(worker);
        site.send("a", 4).await;
        site.ok(&(advised(&site.nodes, Code::NoWorker, "topic forget").await + " --yes"))
            .await;
        until_green(&site.nodes, &[]).await;
        site.fails("topic letters trades settlers", "has no share")
            .await;
    });
}

#[test]
#[ignore = "long"]
fn loss_is_accepted_only_without_any_copy() {
    simulate(async {
        let site = Trades::new(3).await;
        for cents in 1..=2 {
            site.send(&"a".repeat(70_000), cents).await;
        }
        let is_sound = async || {
            let members = site.ok("topic verify trades").await;
            members.iter().all(|member| member["sound"] == 2)
        };
        Wait::DEFAULT.until_async(is_sound).await;
        let disk = machine().disk();
        let files = [0, 1, 2].map(|node| site.oldest_file(node));
        let original = disk.read(&files[0]).unwrap();
        assert!(disk.damage(&files[0], Damage::Cut));
        assert_eq!(site.start("topic verify trades").code().await, 1);
        site.fails("topic accept-loss trades --yes", "nothing is given up")
            .await;
        until(|| disk.read(&files[0]).as_ref() == Some(&original)).await;

        for file in &files {
            assert!(disk.damage(file, Damage::Remove));
        }
        site.fails("topic verify trades", "damaged or absent").await;
        site.fails("topic accept-loss trades", "offsets 1 to 1 ")
            .await;
        assert_eq!(
            site.ok(
                &(advised(&site.nodes, Code::SegmentsLost, "topic accept-loss").await + " --yes")
            )
            .await,
            [json!({ "lost": [{ "start": 1, "end": 1 }] })]
        );
        site.fails("sub trades --to-end", "through offset 1 are lost")
            .await;
        assert_eq!(
            site.ok("sub trades --to-end --skip-gaps").await[0]["cents"],
            "2"
        );
        site.ok(&advised(&site.nodes, Code::FileDamaged, "topic verify").await)
            .await;
        until_green(&site.nodes, &[Code::FileDamaged]).await;
        within(site.nodes[2].shutdown()).await;
        site.fails(
            "topic accept-loss trades --yes --timeout 3s",
            "may have the files",
        )
        .await;
    });
}

#[test]
#[ignore = "long"]
fn remedies_end_the_lag_and_the_loss_of_a_consumer() {
    simulate(async {
        let site = Trades::new(1).await;
        site.send("a", 0).await;
        site.ok("sub trades --name audit --count 1").await;
        let send = async |count| {
            for cents in 0..count {
                site.send(&"a".repeat(70_000), cents).await;
            }
        };
        for (start, size) in [("topic seek", ""), ("topic limits", "2MiB")] {
            send(9).await;
            let command = advised(&site.nodes, Code::ReaderLags, start).await;
            site.ok(&(command.replace("SIZE", size) + " --yes")).await;
            until_green(&site.nodes, &[]).await;
        }
        site.ok("topic limits trades --retain 1s --yes").await;
        let longer = advised(&site.nodes, Code::ReaderLags, "topic limits --retain TIME").await;
        site.ok(&(longer.replace("TIME", "7d") + " --yes")).await;
        until_green(&site.nodes, &[]).await;
        site.ok("topic limits trades --lag drop-oldest --retain-bytes 256KiB --yes")
            .await;
        let seek = advised(&site.nodes, Code::DatumsMissed, "topic seek").await;
        site.ok(&(seek.replace("OFFSET", "19") + " --yes")).await;
        until_green(&site.nodes, &[]).await;
    });
}

/// The members of the topic.
struct Trades {
    site: Site,
}

extends!(Trades, site: Site);

impl Trades {
    async fn new(count: usize) -> Self {
        let mut site = Site::new(World::new("topics"));
        let mut members = Vec::new();
        for _ in 0..count {
            let network = site.add_node(site.durable()).await;
            members.push(
                Trade::topic_builder(&network)
                    .key(KEY)
                    .founders(count)
                    .join(),
            );
        }
        until(|| {
            members
                .iter()
                .all(|it| it.is_online() && it.members().len() == count)
        })
        .await;
        Self { site }
    }

    async fn send(&self, account: &str, cents: u64) {
        let producer = Trade::topic_builder(&self.nodes[0]).key(KEY).producer();
        within(producer.send(Trade {
            account: account.into(),
            cents,
        }))
        .await
        .unwrap();
    }

    fn oldest_file(&self, node: usize) -> PathBuf {
        let folder = self.path(&format!("data{node}/topics"));
        let files = machine().disk().files().into_iter();
        files
            .filter(|path| path.starts_with(&folder))
            .min()
            .unwrap()
    }

    /// Starts a command, with the topic's key unless the command has another.
    fn start(&self, command: &str) -> Mosaik {
        let mut args = Vec::from_iter(command.split(' '));
        if !args.contains(&"--group-key-file") {
            args.extend(["--group-key-file", secret_file(KEY)]);
        }
        self.command(&args)
    }

    /// Checks the exit code and a part of standard error, and returns the output.
    async fn run(&self, command: &str, input: &str, code: i32, says: &str) -> Vec<String> {
        let mut process = self.start(command);
        process.feed(input);
        let (out, got, err) = run(process).await;
        let err = err.join("\n");
        assert!(
            got == code && err.contains(says),
            "{command}: {got}: {err}\n{out:?}"
        );
        out
    }

    async fn ok(&self, command: &str) -> Vec<Value> {
        self.run(&format!("{command} --json"), "", 0, "")
            .await
            .iter()
            .map(|it| value(it))
            .collect()
    }

    async fn fails(&self, command: &str, says: &str) {
        self.run(command, "", 1, says).await;
    }
}

fn trades(cents: impl IntoIterator<Item = u64>) -> Vec<Value> {
    cents
        .into_iter()
        .map(|cents| json!({ "account": format!("a{}", cents % 2), "cents": cents.to_string() }))
        .collect()
}

fn lines(cents: RangeInclusive<u64>) -> String {
    trades(cents)
        .iter()
        .map(|it| it.to_string() + "\n")
        .collect()
}
