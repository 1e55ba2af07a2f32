//! The page shows a real network.

mod browser;

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    time::Duration,
};

use browser::Browser;
use futures::future::select_all;
use mosaik::*;
use mosaik_tests::{DEADLINE, loopback, within};
use serde_json::json;
use tokio::runtime::{self, Runtime};

use crate::terminal::{Mosaik, World};

/// A topic's name with all that HTML, DOT and Mermaid treat specially.
const MARKUP: &str = r#"<img src=x>"];\N&lt;`%%"#;

#[mosaik::group(name = "tally", founders = 3)]
#[derive(Default)]
struct Tally {
    count: u64,
    #[outbox(topic)]
    counts: Outbox<Count>,
}

#[mosaik::group]
impl Tally {
    #[command]
    fn add(&mut self, ctx: &Ctx) {
        self.count += 1;
        self.counts.send(ctx, Count(self.count));
    }
}

#[mosaik::stream(name = "counts", retain = "1h", retain_bytes = "1MiB", founders = 3, join = tag("tally"))]
struct Count(u64);

/// A node on a runtime of its own, so that it can die without a farewell.
struct Host {
    network: Network,
    runtime: Runtime,
}

impl Host {
    fn start(world: &World, name: &str, first: Option<&Host>) -> Self {
        Self::build(loopback(&world.network).name(name), first)
    }

    fn build(builder: Builder, first: Option<&Host>) -> Self {
        let mut runtime = runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let builder = builder.bootstrap(first.map(|host| host.network.local().addr()));
        let network = runtime.block_on(within(builder.build())).unwrap();
        Self { network, runtime }
    }

    /// Sends up to a hundred messages a second.
    fn produce(&self, topic: &str) {
        let _entered = self.runtime.enter();
        let topic = self.network.streams().topic::<Vec<u8>>(topic);
        let producer = topic.capacity(16).stall(10 * DEADLINE).produce();
        self.runtime.spawn(async move {
            while producer.send(vec![0; 1024]).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }

    /// Returns a consumer that reads nothing.
    fn subscribe(&self, topic: &str) -> Consumer<Vec<u8>> {
        let _entered = self.runtime.enter();
        let topic = self.network.streams().topic::<Vec<u8>>(topic);
        topic.consumer_builder().window(4096).build()
    }

    fn consume(&self, topic: &str) {
        let mut consumer = self.subscribe(topic);
        self.runtime.block_on(within(consumer.recv())).unwrap();
        (self.runtime).spawn(async move { while consumer.recv().await.is_ok() {} });
    }

    /// Runs a command that bootstraps from this node.
    fn command(&self, world: &World, args: &[&str]) -> Mosaik {
        let ticket = self.network.local().ticket().to_string();
        world.start(&[args, &["--bootstrap", &ticket]].concat())
    }
}

#[test]
fn page_answers_only_reads_for_loopback_names() {
    let world = World::new("page server");
    let mut ui = world.start(&["ui", "--json"]);
    let printed = crate::value(&ui.out.line().expect("an address"));
    let url = printed["url"].as_str().unwrap();
    let addr = url.trim_start_matches("http://").trim_end_matches('/');
    assert!(addr.starts_with("127.0.0.1:"), "{url}");
    let check = |request: &str, host: &str, status: u16| {
        let mut stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let request = format!("{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{request}{response}"
        );
        response
    };
    let page = check("GET /", addr, 200);
    assert!(
        page.contains("content-security-policy: default-src 'none';"),
        "{page}"
    );
    for host in ["localhost:7700", "LOCALHOST", "[::1]:80"] {
        check("GET /view.json", host, 200);
    }
    for host in [
        "site.example",
        "localhost.site.example",
        "127.0.0.1.site.example:80",
        "",
    ] {
        check("GET /view.json", host, 403);
    }
    check("GET /../Cargo.toml", addr, 404);
    check("POST /view.json", addr, 405);
    ui.signal("-INT");
    assert_eq!(ui.code(), 0);
}

#[test]
fn page_on_taken_port_fails() {
    let world = World::new("taken port");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let mut ui = world.start(&["ui", "--port", &port]);
    assert_eq!(ui.code(), 1);
    ui.err.expect(&format!("cannot listen on 127.0.0.1:{port}"));
}

/// Lists the pairs of boxes and labels that overlap, and the boxes that an edge crosses.
const COLLISIONS: &str = "
    const parts = [...document.querySelectorAll('.frame, .edge rect')].map(it => [it, it.getBoundingClientRect()]);
    const meet = (a, b) => a.left + 1 < b.right && b.left + 1 < a.right && a.top < b.bottom && b.top < a.bottom;
    const points = [...document.querySelectorAll('.wire')].flatMap(wire => Array.from({ length: 100 }, (_, n) =>
        DOMRect.fromRect(DOMPoint.fromPoint(wire.getPointAtLength(wire.getTotalLength() * n / 100))
            .matrixTransform(wire.getScreenCTM()))));
    return parts.filter(([it, a]) => parts.some(([other, b]) => other !== it && meet(a, b))
        || it.matches('.frame') && points.some(point => meet(a, point))).map(([it]) => it.parentNode.textContent);";

#[track_caller]
fn select(page: &mut Browser, selector: &str, text: &str) {
    page.focus(selector, text);
    page.press_space();
    page.expect("[aria-pressed=true]:focus", &[text]);
}

#[test]
#[ignore = "needs Chromium"]
fn open_page_shows_faults_as_they_happen() {
    let world = World::new("page");
    let feed = Host::start(&world, "feed", None);
    let disks = tempfile::tempdir().unwrap();
    let mut members = Vec::from([1, 2, 3].map(|n| {
        let name = format!("member-{n}");
        let builder = loopback(&world.network).name(&name).tags(["tally"]);
        let host = Host::build(builder.data_dir(disks.path().join(&name)), Some(&feed));
        let tally = host.runtime.block_on(async { Tally::join(&host.network) });
        (name, tally, host)
    }));
    let reader = Host::start(&world, "<b id=bold>\"", Some(&feed));
    for topic in ["prices", MARKUP] {
        feed.produce(topic);
        reader.consume(topic);
    }
    let meter = Host::start(&world, "meter", Some(&feed));
    meter.produce("readings");
    reader.consume("readings");
    feed.runtime.block_on(within(async {
        members[0].1.when().online().voters(3).await
    }));

    feed.runtime
        .block_on(within(async { members[0].1.add().await }))
        .unwrap();

    let mut ui = feed.command(&world, &["ui"]);
    let mut page = Browser::open(&ui.out.line().expect("an address"));
    page.expect(".box.node", &["member", "3 nodes"]);
    page.expect(".box.group", &["tally", "3/3 voters"]);
    page.expect(".edge text", &["/s"]);
    page.expect("#verdict", &["No problems"]);
    page.expect("#nodes th", &["<b id=bold>\""]);
    page.expect(".box.topic", &[MARKUP]);
    page.expect("#stored tr", &["counts", "ok"]);
    page.expect("#outboxes tr", &["tally.counts", "ok"]);
    select(&mut page, "#stored button", "counts");
    page.expect("#details", &["Leader", "Durable topic", "on disk"]);
    select(&mut page, ".box.topic", MARKUP);
    page.expect("#details", &[MARKUP, "feed", "produces"]);
    select(&mut page, "#nodes button", "<b id=bold>");
    page.expect("#details", &["<b id=bold>\"", "Uptime", MARKUP]);
    assert_eq!(
        page.run("return document.querySelectorAll('main img, aside img, #bold').length"),
        0
    );

    // The nodes that join and leave from here on move the selected box or row.
    select(&mut page, ".box.node", "3 nodes");
    let desk = Host::start(&world, "desk", Some(&feed));
    let _mistyped = desk.subscribe("prizes");
    page.expect("#timeline li", &["joined"]);
    page.expect(".edge.missing", &["similar name", "prizes"]);
    page.expect(".problem", &["prizes", "prices"]);

    let archiver = Host::start(&world, "archiver", Some(&feed));
    let _lagging = archiver.subscribe("prices");
    page.expect(".edge.risk", &["archiver", "lag", "holds back"]);
    page.expect(".problem", &["topic prices", "archiver"]);

    page.expect(".box.chosen:focus", &["member", "3 nodes"]);
    page.expect("#details", &["member-1", "member-2", "member-3"]);

    select(&mut page, "#nodes button", "meter");
    archiver
        .runtime
        .block_on(within(archiver.network.shutdown()));
    page.expect("#timeline li", &["archiver left"]);
    page.expect("#nodes [aria-pressed=true]:focus", &["meter"]);
    select(&mut page, "#nodes button", "tally");

    page.expect("#nodes tr", &["member-", "leader", "yes"]);
    let leader = |members: &[(String, TallyGroup, Host)]| {
        let leads = members.iter().map(|(_, tally, host)| {
            Box::pin(async { tally.when().leader_is(host.network.local().id()).await })
        });
        feed.runtime.block_on(within(select_all(leads))).1
    };
    let (killed, _tally, host) = members.remove(leader(&members));
    drop(host.runtime);
    drop(meter.runtime);
    page.expect("#timeline li.fault", &[&killed]);
    page.expect(".box.group.risk", &["2/3 voters"]);
    page.expect("#nodes tr", &["leader", "needs this node for its quorum"]);
    let (successor, ..) = &members[leader(&members)];
    page.expect("#timeline li", &[&format!("{successor} leads group tally")]);
    page.expect("#details dl div", &["Leader", successor]);
    page.expect("#details dl div", &["Voters", &killed, successor]);
    page.expect("#details", &["Lag", "tally.counts"]);
    assert_eq!(page.run(COLLISIONS), json!([]));

    page.expect(
        ".problem.fault",
        &["node meter", "vanished", "last answer at"],
    );
    page.expect("#nodes tr", &["meter", "gone", "last answer at"]);
    page.expect(".box.topic.fault", &["readings", "producers silent"]);
    page.expect("#totals", &["7 nodes", "2 down"]);

    page.focus("#problems button", "more");
    page.press_space();

    let _entered = desk.runtime.enter();
    let _serving = desk
        .network
        .services()
        .serve("stuck", |(): ()| std::future::pending::<()>());
    let stuck = reader
        .network
        .services()
        .client::<(), ()>("stuck")
        .with_timeout(Duration::from_millis(200));
    reader.runtime.spawn(async move {
        for _ in 0..200 {
            stuck.call(()).await.unwrap_err();
        }
    });
    page.expect("#methods tr", &["stuck.call", "desk", "fault", "timed out"]);
    page.expect(".problem.fault", &["service stuck", "at server desk"]);
    select(&mut page, "#methods button", "stuck.call");
    page.expect("#details", &["stuck.call", "timed out", "calls it"]);

    page.resize(400);
    page.expect("#zoom:not([hidden])", &["Fit"]);
    let label = page.run("return 11 * document.querySelector('.edge text').getScreenCTM().a");
    assert!(label.as_f64().unwrap() >= 10.0, "{label} pixels");
    assert_eq!(
        page.run("return document.documentElement.scrollWidth <= innerWidth"),
        true
    );

    ui.kill();
    page.expect("#gone:not([hidden])", &["does not answer"]);
}
