//! `mosaik group log` and `mosaik group record`, and the replay of their recordings.

use std::{
    assert_matches,
    fs::{self, File},
    time::{Duration, UNIX_EPOCH},
};

use mosaik::{
    Ctx,
    collections::Map,
    groups::Application,
    sim::Conditions,
    testing::{Compared, Replay, ReplayError},
};
use mosaik_tests::{Wait, secret_file, within};
use serde_json::{Value, json};

use crate::{
    site::Site,
    terminal::{Mosaik, World, run, simulate, simulation},
    value,
};

/// Declares one release of the till. `$fee` computes the fee of a sale.
macro_rules! release {
    ($module:ident, [$($options:tt)*], $cents:ty, $fee:expr) => {
        mod $module {
            use mosaik::Ctx;

            #[mosaik::group(name = "till", event = u64, $($options)*)]
            #[derive(Default)]
            pub(super) struct Till {
                pub(super) fees: u64,
                pub(super) notes: Vec<String>,
            }

            #[mosaik::group]
            impl Till {
                #[command]
                pub(super) fn charge(&mut self, ctx: &Ctx, customer: String, cents: $cents) -> u64 {
                    let fee: fn(&Ctx, u64) -> u64 = $fee;
                    let fee = fee(ctx, cents.into());
                    self.fees += fee;
                    self.notes.push(customer);
                    ctx.emit(fee);
                    fee
                }

                #[command]
                pub(super) fn jam(&mut self) {
                    self.fees += 1_000_000;
                    panic!("the drawer\nis stuck");
                }
            }
        }
    };
}

release!(deployed, [], u32, |_, cents| cents / 50);
release!(changed, [], u32, |_, cents| (cents / 50).min(100));
release!(revised, [revision = 1..=2], u32, |ctx, cents| {
    match ctx.revision() {
        1 => cents / 50,
        _ => (cents / 50).min(100),
    }
});
release!(panicking, [], u32, |_, cents| {
    assert!(cents < 5000, "too large");
    cents / 50
});
release!(narrowed, [], u16, |_, cents| cents / 50);
release!(retired, [revision = 2], u32, |_, cents| cents / 50);

/// A till that returns the same fees, but stores and emits others.
mod sloppy {
    use mosaik::Ctx;

    #[mosaik::group(name = "till", event = u64)]
    #[derive(Default)]
    pub(super) struct Till {
        fees: u64,
        notes: Vec<String>,
    }

    #[mosaik::group]
    impl Till {
        #[command]
        fn charge(&mut self, ctx: &Ctx, customer: String, cents: u32) -> u64 {
            let fee = u64::from(cents) / 50;
            self.fees += fee;
            self.notes.push(customer.replace("forgotten", ""));
            ctx.emit(if customer == "unheard" { 0 } else { fee });
            fee
        }
    }
}

/// Declares one release of a sequencer, whose timer passes a block to an effect. `$order` sorts the block's transactions.
macro_rules! sequencer {
    ($module:ident, $order:expr) => {
        mod $module {
            use std::time::Duration;

            use mosaik::{
                Ctx,
                outbox::{EffectKey, Outbox},
            };

            #[mosaik::group(name = "sequencer")]
            #[derive(Default)]
            pub(super) struct Sequencer {
                pub(super) pool: Vec<u32>,
                #[outbox(run = publish)]
                pub(super) blocks: Outbox<Vec<u32>>,
            }

            async fn publish(_key: EffectKey, _block: Vec<u32>) -> anyhow::Result<()> {
                Ok(())
            }

            #[mosaik::group]
            impl Sequencer {
                #[command]
                pub(super) fn submit(&mut self, ctx: &Ctx, transactions: Vec<u32>) {
                    self.pool.extend(transactions);
                    Self::timers(ctx).seal().after(Duration::from_millis(200));
                }

                #[timer]
                fn seal(&mut self, ctx: &Ctx) {
                    let order: fn(&mut [u32]) = $order;
                    let mut block = std::mem::take(&mut self.pool);
                    order(&mut block);
                    self.blocks.send(ctx, block);
                }
            }
        }
    };
}

sequencer!(in_order, |_| {});
sequencer!(reversed, <[u32]>::reverse);

/// A member of the deployed till, and the path of its recording.
struct Shop {
    site: Site,
    till: deployed::TillGroup,
    file: String,
}

impl Shop {
    async fn open() -> Self {
        let mut site = Site::new(World::new("recording"));
        let till = deployed::Till::join(&site.add_node(site.durable()).await);
        within(till.when().online()).await;
        let file = site.path("till.recording");
        Self { site, till, file }
    }

    async fn charge(&self, customer: &str, cents: u32) {
        within(self.till.charge(customer.into(), cents))
            .await
            .unwrap();
    }

    /// Lets the member digest its state, and then records. Returns the standard error.
    async fn record(&self) -> String {
        within(self.site.nodes[0].groups().verify("till", None))
            .await
            .unwrap();
        succeed(self.site.command(&["group", "record", "till", &self.file]))
            .await
            .1
    }

    fn replay<M: Application>(&self) -> Replay<M> {
        Replay::open(&self.file).unwrap()
    }

    fn transcript<M: Application>(&self) -> Vec<Value> {
        let path = self.site.path("transcript");
        let mut replay = self.replay::<M>();
        replay.transcribe(File::create(&path).unwrap()).unwrap();
        // The transcript must be complete whether or not the results differ.
        drop(replay.run());
        fs::read_to_string(path)
            .unwrap()
            .lines()
            .map(value)
            .collect()
    }
}

/// Returns the output of a command that must succeed.
async fn succeed(command: Mosaik) -> (Vec<String>, String) {
    let (out, code, err) = run(command).await;
    assert_eq!(code, 0, "{err:#?}");
    (out, err.join("\n"))
}

async fn check_failure(command: Mosaik, words: &str) {
    let (_, code, err) = run(command).await;
    assert!(
        code == 1 && err.concat().contains(words),
        "{code}: {err:#?}"
    );
}

/// Returns the calls of a recording, and the warnings.
async fn calls_in(file: &str) -> (Vec<Value>, String) {
    let (out, err) = succeed(Mosaik::start(&["group", "log", "--file", file, "--json"])).await;
    (out.iter().map(|line| value(line)).collect(), err)
}

fn index(call: &Value) -> u64 {
    call["index"].as_u64().unwrap()
}

#[test]
fn log_names_time_caller_and_arguments() {
    simulate(async {
        let mut shop = Shop::open().await;
        let client = shop.site.add_node(shop.site.builder()).await;
        shop.charge("ann", 100).await;
        let hostile = "\u{1b}[2J\u{9b}\nbob";
        let remote = deployed::Till::connect(&client);
        within(remote.charge(hostile.into(), 250)).await.unwrap();

        let log = |args: &[&str]| {
            shop.site
                .command(&[&["group", "log", "till"], args].concat())
        };
        let (lines, _) = succeed(log(&["--json"])).await;
        let calls = Vec::from_iter(lines.iter().map(|line| value(line)));
        assert_eq!(calls.len(), 2, "{calls:?}");
        assert_eq!(
            calls[0]["caller"],
            shop.site.nodes[0].local().id().to_string()
        );
        assert_eq!(calls[1]["caller"], client.local().id().to_string());
        assert_eq!(calls[1]["method"], "charge");
        assert_eq!(
            calls[1]["arguments"],
            json!({ "customer": hostile, "cents": 250 })
        );

        let [first, second] = [0, 1].map(|at| index(&calls[at]).to_string());
        let (text, _) = succeed(log(&["--from", &second])).await;
        assert_eq!(text.len(), 1, "{text:?}");
        let fields = Vec::from_iter(text[0].split("  "));
        assert_eq!(fields[0], second);
        assert_eq!(
            fields[3],
            r#"charge {"customer":"\u001b[2J\u009b\nbob","cents":250}"#
        );
        let time: chrono::DateTime<chrono::Utc> = fields[1].parse().unwrap();
        assert_eq!(calls[1]["time_ms"], time.timestamp_millis());
        let (text, _) = succeed(log(&["--to", &first, "--follow"])).await;
        assert_eq!(text.len(), 1, "{text:?}");
        check_failure(log(&["--group-key-file", secret_file("wrong")]), "key").await;
        check_failure(log(&["--from", "9", "--to", "8"]), "is after").await;
    });
}

#[mosaik::group(name = "recorded auction")]
#[derive(Default)]
struct Auction {
    rung: u32,
}

#[mosaik::group]
impl Auction {
    #[command]
    fn plan(&mut self, ctx: &Ctx) {
        Self::timers(ctx).close(-7).after(Duration::from_secs(1));
        Self::timers(ctx).gong().after(Duration::from_secs(1));
        let name = "€".repeat(1000);
        Self::timers(ctx).remind(name).after(Duration::from_secs(5));
    }

    #[timer]
    fn close(&mut self, _lot: i32) {
        self.rung += 1;
    }

    #[timer]
    fn gong(&mut self) {
        self.rung += 1;
    }

    #[timer]
    fn remind(&mut self, _name: String) {
        self.rung += 1;
    }
}

#[test]
fn log_names_fired_timers_and_selects_methods() {
    simulate(async {
        let mut site = Site::new(World::new("recorded timers"));
        let auction = Auction::join(&site.add_node(site.durable()).await);
        within(auction.plan()).await.unwrap();
        Wait::DEFAULT
            .until_async(async || auction.read(|auction| auction.rung == 3).await.unwrap())
            .await;
        let check = async |methods: &[&str], expected: &[&str]| {
            let mut args = vec!["group", "log", "recorded auction"];
            args.extend(methods.iter().flat_map(|method| ["--method", *method]));
            let (lines, _) = succeed(site.command(&args)).await;
            let calls = lines.iter().map(|line| line.split("  ").nth(3).unwrap());
            assert_eq!(Vec::from_iter(calls), expected, "{methods:?}");
        };
        let first = r#"(timers) [{"close":-7},{"gong":null}]"#;
        let second = &format!(r#"(timers) [{{"remind":"{}…"}}]"#, "€".repeat(42));
        check(&["gong"], &[first]).await;
        check(&["(timers)"], &[first, second]).await;
        check(&["plan", "remind"], &["plan {}", second]).await;

        let misspelled = ["group", "log", "recorded auction", "--method", "plna"];
        let (_, notes) = succeed(site.command(&misspelled)).await;
        assert!(notes.contains("a method named `plna`"), "{notes}");
    });
}

#[test]
fn log_continues_after_its_reader_has_stalled() {
    simulate(async {
        let shop = Shop::open().await;
        let customer = "x".repeat(250_000);
        for cents in 0..14 {
            shop.charge(&customer, cents).await;
        }
        // Without a limit, the reader would take a whole window of entries at once.
        simulation().set_conditions(Conditions {
            bandwidth: Some(1_000_000),
            ..Conditions::lan()
        });
        let mut log = shop.site.command(&["group", "log", "till"]);
        let mut lines = Vec::from_iter(log.out.line().await);
        log.host.pause();
        lines.extend(log.out.so_far());
        // The rest of the log must exceed the stream's window of 2 MiB, or it would arrive during the stall.
        assert!(lines.len() <= 2, "{} lines before the stall", lines.len());
        simulation().sleep(Duration::from_secs(40)).await;
        log.host.resume();

        lines.extend(succeed(log).await.0);
        let ends = lines.iter().map(|line| line.rsplit(':').next().unwrap());
        let expected = Vec::from_iter((0..14).map(|cents| format!("{cents}}}")));
        assert_eq!(Vec::from_iter(ends), expected);
    });
}

#[test]
fn follower_waits_for_a_group_that_is_not_founded() {
    simulate(async {
        let mut site = Site::new(World::new("early recording"));
        let node = site.add_node(site.durable()).await;
        let file = site.path("till.recording");
        let record = ["group", "record", "till", &file];
        check_failure(site.command(&record), "no member is known").await;

        let mut recorder = site.command(&["group", "record", "till", &file, "--follow"]);
        recorder.err.expect("trying again").await;
        let _till = deployed::Till::join(&node);
        recorder.err.expect("begins at entry").await;
    });
}

/// Each entry needs a minute on the link, and the member waits as long for room for the second entry.
#[test]
#[ignore = "long"]
fn log_of_large_entries_crosses_link_of_256_kbit() {
    simulate(async {
        let shop = Shop::open().await;
        let customer = "x".repeat(2_000_000);
        for cents in 0..2 {
            shop.charge(&customer, cents).await;
        }
        simulation().set_conditions(Conditions {
            bandwidth: Some(32_000),
            ..Conditions::lan()
        });
        let mut log = shop.site.command(&["group", "log", "till"]);
        let deadline = simulation().elapsed() + Duration::from_secs(140);
        let mut lines = Vec::new();
        while lines.len() < 2 {
            assert!(simulation().elapsed() < deadline, "{:#?}", log.err.so_far());
            simulation().sleep(Duration::from_secs(1)).await;
            lines.extend(log.out.so_far());
        }
        succeed(log).await;
    });
}

#[test]
fn followed_panic_is_marked_and_skipped_in_replay() {
    simulate(async {
        let shop = Shop::open().await;
        let mut log = shop.site.command(&["group", "log", "till", "--follow"]);
        let mut recorder = shop
            .site
            .command(&["group", "record", "till", &shop.file, "--follow"]);
        recorder.err.expect("begins at entry 0").await;
        shop.charge("ann", 100).await;
        log.out.expect("ann").await;
        let second = shop.site.command(&["group", "record", "till", &shop.file]);
        check_failure(second, "another process").await;

        within(shop.till.jam()).await.unwrap_err();
        log.out
            .expect(r"jam {}  panicked: the drawer\nis stuck")
            .await;
        // The followers must ask again meanwhile, which must neither repeat nor lose a call.
        simulation().sleep(Duration::from_secs(150)).await;
        shop.charge("bob", 200).await;
        assert!(log.out.line().await.unwrap().contains("bob"));
        recorder.interrupt();
        assert_eq!(recorder.code().await, 130);

        shop.record().await;
        let mut replay = shop.replay::<deployed::Till>();
        let report = replay.run().unwrap();
        assert!(
            report.unchecked.is_empty() && report.gaps.is_empty(),
            "{report}"
        );
        assert_eq!(replay.read(|till| till.fees), Ok(6));
    });
}

#[test]
fn changed_fee_fails_rehearsal_until_it_is_revised() {
    simulate(async {
        let shop = Shop::open().await;
        for cents in [100, 9000, 200] {
            shop.charge("ann", cents).await;
        }
        shop.record().await;
        let large_sale = index(&calls_in(&shop.file).await.0[1]);

        let mut replay = shop.replay::<changed::Till>();
        let differs = ReplayError::Differs {
            what: Compared::Results,
            entries: large_sale..=large_sale,
        };
        assert_eq!(replay.run(), Err(differs.clone()));
        assert_eq!(replay.read(|till| till.fees), Ok(102));
        assert_eq!(replay.export(), Err(differs));

        let old = shop.transcript::<deployed::Till>();
        let new = shop.transcript::<changed::Till>();
        assert_eq!([old.len(), new.len()], [3, 2]);
        assert_eq!(old[0], new[0]);
        assert_eq!(old[1]["arguments"]["cents"], 9000);
        assert_eq!([&old[1]["result"], &new[1]["result"]], ["180", "100"]);
        assert_eq!(new[1]["events"], json!(["100"]));

        let report = shop.replay::<revised::Till>().run().unwrap();
        assert!(
            report.entries > 3 && report.unchecked.is_empty(),
            "{report}"
        );

        let panicked = ReplayError::Panicked {
            index: large_sale,
            message: "too large".into(),
        };
        let mut replay = shop.replay::<panicking::Till>();
        assert_eq!(replay.run(), Err(panicked.clone()));
        assert_eq!(replay.read(|till| till.fees), Err(panicked));

        for (refusal, words) in [
            (
                Replay::<narrowed::Till>::open(&shop.file).unwrap_err(),
                "`charge`",
            ),
            (
                Replay::<retired::Till>::open(&shop.file).unwrap_err(),
                "revision",
            ),
        ] {
            assert!(
                matches!(&refusal, ReplayError::Unfit(why) if why.contains(words)),
                "{refusal}"
            );
        }
    });
}

#[test]
fn changed_events_and_state_are_found() {
    for (customer, expected) in [
        ("unheard", Compared::Events),
        ("forgotten", Compared::States),
    ] {
        simulate(async {
            let shop = Shop::open().await;
            shop.charge(customer, 100).await;
            shop.record().await;
            let found = shop.replay::<sloppy::Till>().run();
            assert_matches!(found, Err(ReplayError::Differs { what, .. }) if what == expected);
        });
    }
}

#[test]
fn changed_outbox_message_is_found_and_transcribed() {
    simulate(async {
        let mut site = Site::new(World::new("recording"));
        let sequencer = in_order::Sequencer::join(&site.add_node(site.durable()).await);
        within(sequencer.submit(vec![1, 2, 3])).await.unwrap();
        // Neither a result nor the final state shows the block.
        let is_done =
            |state: &in_order::Sequencer| state.pool.is_empty() && state.blocks.is_empty();
        Wait::DEFAULT
            .until_async(async || sequencer.read(is_done).await.unwrap())
            .await;
        let (file, transcript) = (site.path("recording"), site.path("transcript"));
        succeed(site.command(&["group", "record", "sequencer", &file])).await;

        let report = Replay::<in_order::Sequencer>::open(&file).unwrap().run();
        assert!(report.unwrap().covers(Compared::Messages));
        let mut replay = Replay::<reversed::Sequencer>::open(&file).unwrap();
        replay
            .transcribe(File::create(&transcript).unwrap())
            .unwrap();
        assert_matches!(
            replay.run(),
            Err(ReplayError::Differs {
                what: Compared::Messages,
                ..
            })
        );
        let transcript = fs::read_to_string(transcript).unwrap();
        let seal = value(transcript.lines().last().unwrap());
        assert_eq!(seal["messages"][0]["message"], json!([3, 2, 1]), "{seal}");
    });
}

#[test]
fn transcript_gives_each_call_its_own_events() {
    simulate(async {
        let shop = Shop::open().await;
        let sales = (1..=200).map(|sale| shop.charge("ann", sale * 50));
        futures::future::join_all(sales).await;
        shop.record().await;
        let calls = shop.transcript::<deployed::Till>();
        assert_eq!(calls.len(), 200);
        assert!(
            calls
                .windows(2)
                .any(|pair| index(&pair[0]) == index(&pair[1]))
        );
        for call in calls {
            let fee = (call["arguments"]["cents"].as_u64().unwrap() / 50).to_string();
            assert_eq!(
                [&call["result"], &call["events"]],
                [&json!(fee), &json!([fee])]
            );
        }
    });
}

#[test]
fn export_before_mistake_takes_the_group_back() {
    simulate(async {
        let shop = Shop::open().await;
        for customer in ["ann", "mistake", "bob"] {
            shop.charge(customer, 100).await;
            simulation().sleep(Duration::from_secs(1)).await;
        }
        shop.record().await;
        let mistake = calls_in(&shop.file).await.0.remove(1);
        let time = UNIX_EPOCH + Duration::from_millis(mistake["time_ms"].as_u64().unwrap());

        let mut replay = shop.replay::<deployed::Till>();
        let report = replay.stop_before(index(&mistake)).unwrap();
        assert!(report.covers(Compared::Results), "{report}");
        let export = replay.export().unwrap();
        let mut by_time = shop.replay::<deployed::Till>();
        by_time.stop_before_time(time).unwrap();
        assert_eq!(by_time.export().unwrap(), export);
        assert_eq!(replay.step(), Ok(Some(index(&mistake))));
        for stopped in [
            replay.stop_before(index(&mistake)),
            replay.stop_before_time(time),
            replay.stop_before(1_000_000),
            replay.stop_before_time(time + Duration::from_secs(3600)),
        ] {
            assert_matches!(stopped, Err(ReplayError::OutOfReach(_)));
        }
        assert_eq!(replay.step(), Ok(None));

        let path = shop.site.path("till.export");
        export.write(File::create(&path).unwrap()).unwrap();
        let import = ["group", "import", "till", &path, "--replace", "--no-save"];
        succeed(shop.site.command(&import)).await;
        shop.record().await;
        let imported = calls_in(&shop.file).await.0.pop().unwrap();
        assert_eq!(imported["method"], "(import)");
        let mut replay = shop.replay::<deployed::Till>();
        let report = replay.run().unwrap();
        // The seals cover the state up to the import, and the imported state too.
        assert!(report.covers(Compared::States), "{report}");
        assert_eq!(replay.read(|till| till.notes.clone()).unwrap(), ["ann"]);
    });
}

#[test]
fn stop_after_rotation_searches_the_open_file() {
    simulate(async {
        let shop = Shop::open().await;
        // The entries fill several pages, so the replay has to read on after the search.
        let customer = "ann".repeat(30_000);
        for _ in 0..10 {
            shop.charge(&customer, 100).await;
        }
        shop.record().await;
        let (calls, _) = calls_in(&shop.file).await;
        let mut replay = shop.replay::<deployed::Till>();
        fs::rename(&shop.file, shop.site.path("rotated.recording")).unwrap();
        fs::write(&shop.file, "another file").unwrap();

        replay.stop_before(index(calls.last().unwrap())).unwrap();
        assert_eq!(replay.read(|till| till.fees), Ok(18));
        replay.run().unwrap();
        assert_eq!(replay.read(|till| till.fees), Ok(20));
    });
}

#[test]
fn stop_behind_damage_names_the_damage() {
    simulate(async {
        let shop = Shop::open().await;
        // Opening a replay reads the first page of entries, so the damage must lie in a later one.
        let customer = "ann".repeat(30_000);
        for _ in 0..10 {
            shop.charge(&customer, 100).await;
        }
        shop.record().await;
        let (calls, _) = calls_in(&shop.file).await;
        let mut bytes = fs::read(&shop.file).unwrap();
        let late = bytes.len() - 2 * customer.len();
        bytes[late] ^= 1;
        fs::write(&shop.file, bytes).unwrap();

        let mut replay = shop.replay::<deployed::Till>();
        let behind = index(calls.last().unwrap()) + 1;
        let error = replay.stop_before(behind).unwrap_err();
        assert!(error.to_string().contains("fails its checksum"), "{error}");
        replay.stop_before(index(&calls[1])).unwrap();
    });
}

#[test]
fn index_that_repeats_after_restore_needs_its_charter() {
    simulate(async {
        let lost = Shop::open().await;
        for _ in 0..20 {
            lost.charge("ann", 100).await;
        }
        lost.record().await;
        let export = lost.site.path("till.export");
        succeed(lost.site.command(&["group", "export", "till", &export])).await;
        let outage = Duration::from_secs(10);
        simulation().sleep(outage).await;

        let mut shop = Shop::open().await;
        shop.file.clone_from(&lost.file);
        succeed(shop.site.command(&["group", "import", "till", &export])).await;
        shop.charge("bob", 5000).await;
        shop.charge("mistake", 100).await;
        assert!(shop.record().await.contains("another charter"));
        let (calls, _) = calls_in(&shop.file).await;
        let mistake = calls.last().unwrap();
        let at = index(mistake);
        let [old, new] = [&calls[0], mistake].map(|call| call["charter"].as_str().unwrap());

        let mut replay = shop.replay::<deployed::Till>();
        assert_matches!(replay.stop_before(at), Err(ReplayError::Ambiguous(_)));
        replay.stop_before_in(old, index(&calls[10])).unwrap();
        assert_eq!(replay.read(|till| till.fees), Ok(20));
        replay.stop_before_in(&new[..16], at).unwrap();
        assert_eq!(replay.read(|till| till.fees), Ok(140));
        assert_matches!(
            replay.stop_before_in(old, at),
            Err(ReplayError::OutOfReach(_))
        );

        // Between the clusters, the group did not have the empty state with which the second one begins.
        let last_sale = Duration::from_millis(calls[19]["time_ms"].as_u64().unwrap());
        let mut replay = shop.replay::<deployed::Till>();
        assert_matches!(
            replay.stop_before_time(UNIX_EPOCH + last_sale + outage),
            Err(ReplayError::OutOfReach(_))
        );

        let from = at.to_string();
        let log = |args: &[&str]| {
            let range = ["group", "log", "--file", &shop.file, "--from", &from];
            Mosaik::start(&[&range, args].concat())
        };
        check_failure(log(&[]), "need `--charter`").await;
        check_failure(log(&["--charter", "00000000"]), "no charter has").await;
        let (lines, _) = succeed(log(&["--charter", new])).await;
        let place = format!("  in charter {}", &new[..16]);
        assert_matches!(&lines[..], [line] if line.contains("mistake") && line.ends_with(&place));
    });
}

#[test]
fn continued_file_replaces_torn_end_and_marks_gap() {
    simulate(async {
        let shop = Shop::open().await;
        // An empty file with the default permissions must become private too.
        File::create(&shop.file).unwrap();
        // The later snapshot takes several chunks.
        shop.charge(&"x".repeat(600_000), 100).await;
        shop.record().await;
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt as _;
            assert_eq!(
                fs::metadata(&shop.file).unwrap().permissions().mode() & 0o777,
                0o600
            );
        }
        let whole = fs::read(&shop.file).unwrap();
        fs::write(&shop.file, &whole[..whole.len() - 1000]).unwrap();
        assert!(calls_in(&shop.file).await.1.contains("incomplete record"));
        assert!(shop.replay::<deployed::Till>().run().unwrap().is_torn);
        assert!(!shop.record().await.contains("gap"));

        shop.charge("lost", 100).await;
        shop.charge("also lost", 100).await;
        within(shop.site.nodes[0].groups().compact("till", None))
            .await
            .unwrap();
        shop.charge("bob", 100).await;
        assert!(shop.record().await.contains("has a gap"));
        let (calls, warnings) = calls_in(&shop.file).await;
        assert!(
            calls.len() == 2 && warnings.contains("has a gap"),
            "{warnings}"
        );
        assert_eq!(
            calls[1]["caller"],
            shop.site.nodes[0].local().id().to_string()
        );
        let mut replay = shop.replay::<deployed::Till>();
        let report = replay.run().unwrap();
        assert!(report.gaps.len() == 1 && !report.is_torn, "{report}");
        assert!(
            report.covers(Compared::States) && report.covers(Compared::Events),
            "{report}"
        );
        assert_eq!(replay.read(|till| till.fees), Ok(8));
        let within_gap = shop
            .replay::<deployed::Till>()
            .stop_before(report.gaps[0].begins_at + 1);
        assert!(
            report.gaps[0].resumes_at > report.gaps[0].begins_at + 1,
            "{report}"
        );
        assert_matches!(within_gap, Err(ReplayError::OutOfReach(_)));
    });
}

#[test]
fn foreign_or_damaged_file_is_refused_and_kept() {
    simulate(async {
        let shop = Shop::open().await;
        shop.charge("ann", 100).await;
        shop.record().await;
        let sound = fs::read(&shop.file).unwrap();
        let mut damaged = sound.clone();
        damaged[100] ^= 1;
        for (group, bytes, words) in [
            ("other", &sound[..], r#"it records the group "till""#),
            ("till", &damaged[..], "fails its checksum"),
            ("till", &b"notes of the operator"[..], "not a recording"),
            ("till", &b"mosaik-r\x02\x00"[..], "format 2"),
        ] {
            fs::write(&shop.file, bytes).unwrap();
            check_failure(
                shop.site.command(&["group", "record", group, &shop.file]),
                words,
            )
            .await;
            assert_eq!(fs::read(&shop.file).unwrap(), bytes);
            if group == "till" {
                check_failure(
                    Mosaik::start(&["group", "log", "--file", &shop.file]),
                    words,
                )
                .await;
                let error = Replay::<deployed::Till>::open(&shop.file).unwrap_err();
                assert!(error.to_string().contains(words), "{error}");
            }
        }
    });
}

#[test]
fn replay_of_directory_names_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let error = Replay::<deployed::Till>::open(dir.path()).unwrap_err();
    let path = dir.path().display().to_string();
    assert!(error.to_string().contains(&path), "{error}");
}

#[mosaik::replicated(name = "recorded stock")]
struct Stock {
    items: Map<String, u32>,
    prices: Map<String, u32>,
}

#[test]
fn store_lists_its_writes_and_goes_back() {
    simulate(async {
        let mut site = Site::new(World::new("recorded store"));
        let stock = Stock::writer(&site.add_node(site.durable()).await);
        within(stock.items.insert("tea".into(), 5)).await.unwrap();
        let sale = stock.transaction(|stock| {
            let count = stock.items.get(&"tea".to_owned())?;
            stock.items.insert("tea".into(), count - 1);
            stock.prices.insert("tea".into(), 300);
            Some(())
        });
        within(sale).await.unwrap();
        let file = site.path("stock.recording");
        succeed(site.command(&["group", "record", "recorded stock", &file])).await;
        let (calls, _) = calls_in(&file).await;
        assert_eq!(calls[0]["method"], "items.write");
        assert_eq!(calls[0]["arguments"], json!({ "Insert": ["tea", 5] }));
        let writes = json!([
            { "items.write": { "Insert": ["tea", 4] } },
            { "prices.write": { "Insert": ["tea", 300] } },
        ]);
        assert_eq!(calls[1]["arguments"], writes);

        let mut replay = Replay::<Stock>::open_store(&file).unwrap();
        replay.stop_before(index(&calls[1])).unwrap();
        let path = site.path("stock.export");
        replay
            .export()
            .unwrap()
            .write(File::create(&path).unwrap())
            .unwrap();
        assert!(replay.run().unwrap().covers(Compared::Results));
        let import = [
            "group",
            "import",
            "recorded stock",
            &path,
            "--replace",
            "--no-save",
        ];
        succeed(site.command(&import)).await;
        assert_eq!(stock.items.get(&"tea".to_owned()), Some(5));
        assert!(stock.prices.is_empty());
    });
}

#[mosaik::group(name = "recorded table", per = u32, founders = 1)]
#[derive(Default)]
struct Table {
    rolls: u64,
}

#[mosaik::group]
impl Table {
    #[command]
    fn roll(&mut self, ctx: &Ctx) -> u32 {
        self.rolls += 1;
        Self::key_of(ctx)
    }
}

#[test]
fn key_is_recorded_alone_and_knows_itself() {
    simulate(async {
        let mut site = Site::new(World::new("recorded key"));
        let node = site.add_node(site.durable()).await;
        let tables = Table::group_builder(&node).host_keys();
        within(tables.create(7)).await.unwrap();
        assert_eq!(within(tables.get(7).roll()).await.unwrap(), 7);
        let file = site.path("table.recording");
        let record = |name| site.command(&["group", "record", name, &file]);
        check_failure(record("recorded table"), "name one key").await;
        assert!(!fs::exists(&file).unwrap());
        succeed(record("recorded table/7")).await;
        let mut replay = Replay::<Table>::open(&file).unwrap();
        assert!(replay.run().unwrap().covers(Compared::Results));
        assert_eq!(replay.read(|table| table.rolls), Ok(1));
    });
}

#[mosaik::stream(name = "recorded ticks", retain = "1h", join = tag("recorded ticks"))]
struct Tick(u64);

#[test]
fn durable_topic_refuses_clearly() {
    simulate(async {
        let mut site = Site::new(World::new("no recording"));
        let node = site.add_node(site.durable().tags(["recorded ticks"])).await;
        within(Tick::producer(&node).send(Tick(1))).await.unwrap();
        let topic = site.command(&["group", "log", "topic:recorded ticks"]);
        check_failure(topic, "a durable topic has no recording").await;
    });
}
