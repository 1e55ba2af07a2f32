//! The shell reads stores, calls methods and follows groups.

use std::{
    collections::BTreeMap,
    num::NonZeroU8,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{Stream, future::join_all, stream};
use mosaik::{
    Ctx, Network,
    collections::{
        self, Cell, Counter, End, Limit, Lock, Map, Once, PriorityQueue, Set, SortedMap,
    },
    services::{Caller, Method},
    tickets::{Algorithm, Jwt, JwtIssuer},
};
use mosaik_tests::{loopback, machines, secret_file, within};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    site::{Start as _, machine, node},
    terminal::{Mosaik, World, run, simulate},
    value,
};

/// Runs commands against the node of a test.
struct Shell {
    world: World,
    ticket: String,
}

/// A command line without spaces in its arguments, an exit code, and words from its output or notes.
type Case<'a> = (&'a str, i32, &'a str);

impl Shell {
    async fn new(name: &str) -> (Self, Network) {
        let world = World::new(name);
        let network = node(&world.network, &[]).await;
        (Self::of(world, &network), network)
    }

    fn of(world: World, network: &Network) -> Self {
        let ticket = network.local().ticket().to_string();
        Self { world, ticket }
    }

    fn start(&self, line: &str) -> Mosaik {
        let args = line.split(' ').chain(["--bootstrap", &self.ticket]);
        self.world.start(&args.collect::<Vec<_>>())
    }

    /// A command that succeeds must print exactly the words, unless it is `schema`.
    async fn check(&self, cases: &[Case<'_>]) {
        for cases in cases.chunks(4) {
            let ends = join_all(cases.iter().map(|(line, ..)| run(self.start(line)))).await;
            for ((line, expected, words), (out, code, notes)) in cases.iter().zip(ends) {
                let (out, notes) = (out.join("\n"), notes.join("\n"));
                let fits = match code == 0 && !line.starts_with("schema") {
                    true => out == *words,
                    false => format!("{out}\n{notes}").contains(words),
                };
                assert!(
                    code == *expected && fits,
                    "`{line}` gave {code}:\n{out}\n{notes}"
                );
            }
        }
    }
}

async fn next(command: &mut Mosaik) -> Value {
    match command.out.line().await {
        Some(line) => value(&line),
        None => panic!("no further line: {:#?}", command.err.rest().await),
    }
}

async fn next_few(command: &mut Mosaik, count: usize) -> Vec<Value> {
    let mut values = Vec::new();
    for _ in 0..count {
        values.push(next(command).await);
    }
    values
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Order {
    size: u8,
    cents: u128,
    memo: Option<String>,
}

#[mosaik::replicated(name = "eu.shop")]
struct Shop {
    stock: Map<String, u64>,
    orders: SortedMap<(u8, i8), Order>,
    tags: Set<String>,
    log: collections::Vec<i64>,
    motto: Cell<String>,
    founded: Once<u16>,
    jobs: PriorityQueue<u8, String, bool>,
    visits: Counter,
    nightly: Lock,
}

#[test]
fn get_prints_every_kind_of_collection() {
    simulate(async {
        let (shell, network) = Shell::new("get").await;
        let shop = Shop::builder(&network).writer();
        within(shop.stock.insert("42".into(), u64::MAX))
            .await
            .unwrap();
        shop.orders.insert((1, -1), Order::default()).await.unwrap();
        shop.tags.insert("new".into()).await.unwrap();
        shop.log.extend([5, -6]).await.unwrap();
        shop.motto.set("a\u{1b}[2J\u{9b}\n".into()).await.unwrap();
        shop.jobs.insert(3, "sweep".into(), true).await.unwrap();
        shop.visits.add(7).await.unwrap();
        let guard = shop
            .nightly
            .acquire(Duration::from_secs(600))
            .await
            .unwrap();
        let token = guard.token().to_string();
        let holder = json!({ "holder": network.local().id().to_string(), "token": token });
        let order = json!({ "size": 0, "cents": "0", "memo": null });
        let all = [
            (
                "stock",
                json!({ "key": "42", "value": u64::MAX.to_string() }),
            ),
            ("orders", json!({ "key": [1, -1], "value": order })),
            ("tags", json!("new")),
            ("log", json!("5")),
            ("log", json!("-6")),
            ("motto", json!("a\u{1b}[2J\u{9b}\n")),
            ("founded", json!(null)),
            (
                "jobs",
                json!({ "priority": 3, "key": "sweep", "value": true }),
            ),
            ("visits", json!("7")),
            ("nightly", holder.clone()),
        ];
        let (lines, code, notes) = run(shell.start("get eu.shop")).await;
        let printed: Vec<_> = lines.iter().map(|line| value(line)).collect();
        let expected = all.map(|(field, item)| json!({ "field": field, "item": item }));
        assert_eq!((&printed[..], code), (&expected[..], 0), "{notes:#?}");
        shell
            .check(&[
                ("get eu.shop.stock 42", 0, r#""18446744073709551615""#),
                ("get eu.shop.stock pears", 1, "has no item `pears`"),
                ("get eu.shop.orders [1,-1] --json", 0, &order.to_string()),
                ("get eu.shop.orders [1,200]", 1, "`key[1]` must be"),
                ("get eu.shop.tags old", 0, "false"),
                ("get eu.shop.log 1", 0, r#""-6""#),
                ("get eu.shop.motto", 0, r#""a\u001b[2J\u009b\n""#),
                ("get eu.shop.nightly", 0, &holder.to_string()),
                ("get eu.shop.visits 1", 1, "a `Counter` has no keys"),
                ("get eu.shop.stok", 1, "its fields are `founded`, `jobs`"),
                (
                    "schema eu.shop",
                    0,
                    "orders: SortedMap<(u8, i8), Order>\ntags: Set<str>\nlog: Vec<i64>",
                ),
                ("follow eu.shop", 1, "use `mosaik get --watch eu.shop`"),
            ])
            .await;
    });
}

#[test]
fn pages_show_one_moment_while_the_store_changes() {
    simulate(async {
        const LEN: u64 = 30_000;
        let (shell, network) = Shell::new("pages").await;
        let map = Map::<u64, u64>::builder(&network, "a.b")
            .key("sesame")
            .writer();
        within(map.extend((0..LEN).map(|n| (n, n)))).await.unwrap();
        let with_key = format!("get a.b --group-key-file {}", secret_file("sesame"));
        let mut get = shell.start(&with_key);
        let mut items = vec![next(&mut get).await];
        get.host.pause();
        items.extend(get.out.so_far().iter().map(|line| value(line)));
        assert!(
            items.len() < LEN as usize / 2,
            "most pages must follow the clearing"
        );
        map.clear().await.unwrap();
        get.host.resume();
        let (lines, code, notes) = run(get).await;
        assert_eq!(code, 0, "{notes:#?}");
        items.extend(lines.iter().map(|line| value(line)));
        items.sort_by_key(|item| item["key"].as_str().unwrap().parse::<u64>().unwrap());
        let expected = (0..LEN).map(|n| json!({ "key": n.to_string(), "value": n.to_string() }));
        assert!(items.into_iter().eq(expected));
        shell
            .check(&[("get a.b", 1, "keys differ"), (with_key.as_str(), 0, "")])
            .await;
    });
}

#[test]
fn watch_prints_each_change_and_outlives_its_member() {
    simulate(async {
        let (shell, first) = Shell::new("watch").await;
        let second = node(&shell.world.network, &[&first]).await;
        let third = node(&shell.world.network, &[&first]).await;
        let mut members = Vec::from([first, second, third].map(|network| {
            let map = Map::<String, u8>::builder(&network, "stock").founders(3);
            (map.writer(), network)
        }));
        let map = members[0].0.clone();
        within(map.insert("a".into(), 1)).await.unwrap();
        let set = |key, n: u8| json!({ "change": "set", "key": key, "value": n });
        let bare = |change| json!({ "change": change });
        let mut watchers = ["get stock --watch", "get stock a --watch"].map(|it| shell.start(it));
        for watcher in &mut watchers {
            let start = next_few(watcher, 3).await;
            assert_eq!(start, [bare("reset"), set("a", 1), bare("listed")]);
        }
        map.insert("b".into(), 2).await.unwrap();
        map.insert("a".into(), 3).await.unwrap();
        map.remove("a".to_owned()).await.unwrap();
        let removed = json!({ "change": "removed", "key": "a" });
        let [all, one] = &mut watchers;
        assert_eq!(
            next_few(all, 3).await,
            [set("b", 2), set("a", 3), removed.clone()]
        );
        assert_eq!(next_few(one, 2).await, [set("a", 3), removed]);

        let leader = members.iter().position(|(map, _)| map.is_leader());
        members.swap_remove(leader.unwrap_or(0)).1.shutdown().await;
        within(members[0].0.insert("c".into(), 4)).await.unwrap();
        while next(all).await != set("c", 4) {}
        all.interrupt();
        assert_eq!(all.code().await, 130);
    });
}

#[test]
fn watch_of_some_keys_resumes_after_a_printed_cursor() {
    simulate(async {
        let (shell, network) = Shell::new("resume").await;
        let map = SortedMap::<String, u8>::writer(&network, "flags");
        within(map.insert("eu/a".into(), 1)).await.unwrap();
        let mut first = shell.start("get flags --watch --prefix eu/ --after start");
        let start = next_few(&mut first, 3).await;
        let item = json!({ "change": "set", "key": "eu/a", "value": 1, "cursor": "start" });
        assert_eq!(start[1], item);

        for key in ["us/a", "eu/b"] {
            map.insert(key.into(), 2).await.unwrap();
        }
        let live = next(&mut first).await;
        assert_eq!(live["key"], "eu/b");
        let cursor = start[2]["cursor"].as_str().unwrap();
        let again = format!("get flags --watch --from eu/ --to eu0 --after {cursor}");
        assert_eq!(next(&mut shell.start(&again)).await["key"], "eu/b");
        let other = format!("get flags --watch --prefix us/ --after {cursor}");
        assert_eq!(next(&mut shell.start(&other)).await["change"], "reset");
        shell
            .check(&[("get flags --watch --after 12", 1, "neither `start` nor")])
            .await;
    });
}

#[test]
#[ignore = "long"]
fn put_and_remove_write_every_kind() {
    simulate(async {
        let (shell, network) = Shell::new("put").await;
        let shop = Shop::builder(&network).writer();
        let alone = Cell::<u8>::writer(&network, "alone");
        within(shop.when().online()).await;
        within(alone.when().online()).await;
        shell
            .check(&[
                ("put eu.shop.stock 42 3", 0, ""),
                (r#"put eu.shop.orders [1,-1] {"size":1,"cents":2}"#, 0, ""),
                ("put eu.shop.tags new", 0, ""),
                ("put eu.shop.log -5", 0, ""),
                ("put eu.shop.motto hello", 0, ""),
                ("put eu.shop.founded 1999", 0, ""),
                ("put eu.shop.jobs sweep true 3", 0, ""),
                ("put eu.shop.visits -7", 0, ""),
                ("put alone 9", 0, ""),
                ("put eu.shop.stock figs", 1, "takes a key and a value"),
                ("put eu.shop.stock figs x", 1, "`value` must be"),
                ("put eu.shop.nightly 1", 1, "held by a program"),
            ])
            .await;
        let limit = Limit {
            len: 1,
            evict: End::Min,
        };
        within(shop.jobs.set_limit(Some(limit))).await.unwrap();
        shell
            .check(&[
                ("put eu.shop.log 0 6", 0, ""),
                ("put eu.shop.log 1 6", 1, "beyond the end"),
                ("put eu.shop.founded 2000", 1, "has a value already"),
                ("put eu.shop.jobs dust true 1", 1, "evicted the new item"),
            ])
            .await;
        assert_eq!(shop.stock.get(&"42".into()), Some(3));
        assert_eq!(shop.log.get(0), Some(6));
        assert_eq!((shop.visits.get(), alone.get()), (-7, Some(9)));
        shell
            .check(&[
                ("remove eu.shop.stock 42", 0, "true"),
                ("remove eu.shop.stock figs", 0, "false"),
                ("remove eu.shop.orders [1,-1]", 0, "true"),
                ("remove eu.shop.tags new", 0, "true"),
                ("remove eu.shop.log 0", 0, "true"),
                ("remove eu.shop.motto", 0, "true"),
                ("remove eu.shop.jobs sweep", 0, "true"),
                ("remove eu.shop.stock", 1, "needs the key"),
            ])
            .await;
        assert!(shop.stock.is_empty() && shop.jobs.is_empty());
    });
}

#[test]
fn pub_sends_json_up_to_a_rejected_line() {
    simulate(async {
        let (shell, network) = Shell::new("typed").await;
        let mut sizes = network.streams().topic::<NonZeroU8>("sizes").consume();
        let mut publish = shell.start("pub sizes");
        publish.feed("1\n\n2\n\n0\n3\n");
        let (_, code, notes) = run(publish).await;
        let says = notes
            .join("\n")
            .contains("line 5: the declared type rejects");
        assert!(code == 1 && says, "{code}: {notes:#?}");
        for expected in [1, 2] {
            assert_eq!(within(sizes.recv()).await.unwrap().get(), expected);
        }
        assert!(sizes.try_recv().is_err());
    });
}

#[mosaik::group(name = "bank", event = (String, u64))]
#[derive(Debug, Default)]
struct Bank {
    accounts: BTreeMap<String, u64>,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn deposit(&mut self, ctx: &Ctx, account: String, cents: u64) -> Result<u64, String> {
        let balance = self.accounts.entry(account.clone()).or_default();
        *balance = balance.checked_add(cents).ok_or("too rich")?;
        ctx.emit((account, cents));
        Ok(*balance)
    }

    #[query]
    fn balance(&self, account: &str) -> Option<u64> {
        self.accounts.get(account).copied()
    }
}

#[test]
fn group_is_called_and_followed() {
    simulate(async {
        let (shell, network) = Shell::new("bank").await;
        let bank = Bank::join(&network);
        let counter = network.groups().join::<machines::Counter>("counter");
        within(bank.deposit("ada".into(), 1))
            .await
            .unwrap()
            .unwrap();
        within(counter.when().online()).await;
        let mut with_state = shell.start("follow bank --state --count 1");
        let mut plain = shell.start("follow bank --count 1");
        let mut ahead = shell.start("follow bank --after 99999 --count 1");
        let state = next(&mut with_state).await;
        assert_eq!(state["state"], json!({ "accounts": { "ada": "1" } }));
        plain.err.expect("following `bank`").await;
        assert_eq!(next(&mut ahead).await["gap"], json!({ "after": 99999 }));
        assert_eq!(next(&mut ahead).await["event"], json!(["ada", "1"]));
        shell
            .check(&[
                (
                    r#"call bank deposit "ada" 9007199254740992 --write"#,
                    0,
                    r#"{"Ok":"9007199254740993"}"#,
                ),
                (
                    r#"call bank deposit "ada" 18446744073709551615 --write"#,
                    1,
                    r#"{"Err":"too rich"}"#,
                ),
                (r#"call bank deposit "ada" 5"#, 1, "add `--write`"),
                (
                    r#"call bank deposit "ada" -5 --write"#,
                    1,
                    "`argument 2` must be an integer from 0",
                ),
                (r#"call bank balance "ada""#, 0, r#""9007199254740993""#),
                (
                    "call bank audit --metadata a=b",
                    1,
                    "only a service takes metadata",
                ),
                ("call bank audit", 1, "its queries are `balance`"),
                ("call counter command 4 --write", 0, r#""4""#),
                ("follow counter", 1, "declares no events"),
                (
                    "schema bank",
                    0,
                    "// what the query `balance` returns\nOption<u64>\n\n// the event\n(str, u64)",
                ),
                ("get bank", 1, "no store"),
            ])
            .await;
        for mut follower in [with_state, plain] {
            let event = next(&mut follower).await;
            assert_eq!(event["event"], json!(["ada", "9007199254740992"]));
            assert!(event["version"].as_u64() > state["version"].as_u64());
            assert_eq!(follower.code().await, 0);
        }
    });
}

struct Venue {
    calls: Arc<AtomicU64>,
}

#[mosaik::service(name = "venue")]
impl Venue {
    #[call]
    async fn place(&self, order: Order, urgent: bool) -> Result<u128, String> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        urgent.then_some(order.cents).ok_or("later".into())
    }

    #[call]
    fn depth(&self, levels: u8) -> impl Stream<Item = u8> {
        stream::iter(0..levels)
    }

    #[call]
    fn tokens(&self, caller: &Caller) -> Result<impl Stream<Item = String>, u8> {
        let token = caller.metadata().get("token").ok_or(7)?;
        Ok(stream::iter([token.to_owned()]))
    }

    #[call]
    async fn hang(&self) {
        std::future::pending().await
    }
}

#[test]
fn service_gets_only_calls_that_fit() {
    simulate(async {
        let (shell, network) = Shell::new("venue").await;
        let calls = Arc::new(AtomicU64::new(0));
        let _serving = Venue {
            calls: calls.clone(),
        }
        .serve(&network);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "filed\n").unwrap();
        let from_file = format!(
            "call venue tokens --metadata-file token={}",
            file.path().display()
        );
        let (largest, quoted) = (u128::MAX, format!(r#"{{"Ok":"{}"}}"#, u128::MAX));
        shell
            .check(&[
                (
                    &format!(r#"call venue place {{"size":1,"cents":{largest}}} true"#),
                    0,
                    &quoted,
                ),
                (
                    r#"call venue place {"order":{"size":1,"cents":2},"urgent":false}"#,
                    1,
                    r#"{"Err":"later"}"#,
                ),
                (
                    r#"call venue place {"size":256,"cents":2} true"#,
                    1,
                    "`order.size` must be an integer from 0 to 255",
                ),
                (
                    r#"call venue place {"size":1} true"#,
                    1,
                    "`order.cents` is missing",
                ),
                (
                    r#"call venue place {"size":1,"cents":2,"meno":""} true"#,
                    1,
                    "`order.meno` is unknown",
                ),
                (
                    r#"call venue place {"size":1,"size":1,"cents":2} true"#,
                    1,
                    "`order.size` is given twice",
                ),
                ("call venue depth 3", 0, "0\n1\n2"),
                (
                    "call venue tokens --metadata a=b --metadata token=x=",
                    0,
                    r#"{"Ok":"x="}"#,
                ),
                (&from_file, 0, r#"{"Ok":"filed"}"#),
                ("call venue tokens", 1, r#"{"Err":7}"#),
                ("call venue tokens --metadata token", 2, "a key and `=`"),
                ("call venue depth 0", 0, ""),
                ("call venue depth", 1, "`levels` is missing"),
                ("call venue hang --timeout 3s", 1, "the outcome is unknown"),
                (
                    "schema venue",
                    0,
                    "// what the streaming method `depth` takes",
                ),
                ("call venu depth 1", 1, "no live peer has"),
            ])
            .await;
        assert_eq!(calls.load(Ordering::SeqCst), 2);
    });
}

#[test]
fn reading_and_calling_need_tickets() {
    simulate(async {
        let world = World::new("guarded data");
        let secret = "a secret that is long enough for HS256";
        let issuer = JwtIssuer::secret(Algorithm::Hs256, secret).unwrap();
        let key = machine().key();
        let ticket = issuer.issue(key.peer(), Duration::from_secs(3600)).unwrap();
        let network = loopback(&world.network)
            .access_ticket(ticket)
            .secret_key(key);
        let network = network.start().await;
        let jwt = || Jwt::secret(Algorithm::Hs256, secret).unwrap();
        let cell = Cell::<u8>::builder(&network, "secret")
            .ticket(jwt())
            .writer();
        within(cell.set(1)).await.unwrap();
        let echo = network.services().server_builder("echo").ticket(jwt());
        let _serving = echo.call(Method::DEFAULT, async |_, n: u8| n).serve();
        let cases = [
            ("get secret", 1, "ticket"),
            ("call echo call 1", 1, "ticket"),
        ];
        Shell::of(world, &network).check(&cases).await;
    });
}
