//! Groups and topics that require attested tickets, while tickets, collateral and images change.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mosaik::{
    Network,
    groups::{GroupBuilder, GroupError, Unavailable},
    sim::World,
    tickets::{
        TicketValidator as _,
        tdx::{Attester, Collateral, Images, QuoteSource, Tdx},
    },
};
use mosaik_tests::{loopback, machines::Counter, unique, within};
use tokio::time::timeout;

use super::{
    BEGIN, DAY, WAIT,
    authority::{CURRENT, Edition, GOOD, Machine},
    node,
};

const SECOND: Duration = Duration::from_secs(1);

/// A good machine that counts its quotes, and can fail.
#[derive(Clone, Default)]
struct Source {
    quotes: Arc<AtomicU64>,
    is_down: Arc<AtomicBool>,
}

impl QuoteSource for Source {
    fn quote(&self, report_data: &[u8; 64]) -> io::Result<Vec<u8>> {
        if self.is_down.load(Relaxed) {
            return Err(io::Error::other("the service is down"));
        }
        self.quotes.fetch_add(1, Relaxed);
        GOOD.quote(report_data)
    }
}

fn strict(collateral: &Collateral) -> Tdx {
    Tdx::new(collateral.clone(), Images::new([GOOD.image()]))
}

fn counter(network: &Network) -> GroupBuilder<Counter> {
    network.groups().builder("attested counter")
}

fn reports(network: &Network, words: &str) -> bool {
    network
        .health()
        .problems
        .iter()
        .any(|it| it.cause.contains(words))
}

/// Runs `work`, and fails if `offline` completes first.
async fn without<T>(offline: impl IntoFuture, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        _ = offline => panic!("the client was disconnected"),
        done = work => done,
    }
}

fn check_renewals(count: u64) {
    let (world, source) = (World::new(1), Source::default());
    world.run(async {
        let steady = node(&world, "steady", Some(GOOD.attester())).await;
        let renewing = Attester::new(source.clone()).lifetime(SECOND);
        let renewing = node(&world, "renewing", Some(renewing)).await;
        let _member = counter(&steady)
            .ticket(strict(&CURRENT.collateral()))
            .join();
        let client = counter(&renewing)
            .ticket(strict(&CURRENT.collateral()))
            .connect();
        within(client.when().online()).await;
        let first = source.quotes.load(Relaxed);
        let calls = async {
            for round in 1..=count / 10 {
                WAIT.until(|| source.quotes.load(Relaxed) >= first + round * 10)
                    .await;
                assert_eq!(client.execute(1).await.unwrap(), round);
            }
        };
        without(client.when().offline(), calls).await;
        assert_eq!(renewing.discovery().me().tickets().len(), 1);
        source.is_down.store(true, Relaxed);
        within(client.when().offline()).await;
    });
}

#[test]
#[ignore = "heavy"]
fn thousand_renewals_cause_no_disconnect() {
    check_renewals(1000);
}

#[test]
fn some_renewals_cause_no_disconnect() {
    check_renewals(20);
}

#[test]
#[ignore = "long"]
fn failed_renewal_is_reported_and_retried() {
    let (world, source) = (World::new(1), Source::default());
    world.run(async {
        let guest = node(
            &world,
            "guest",
            Some(Attester::new(source.clone()).lifetime(20 * SECOND)),
        )
        .await;
        let first = guest.discovery().me().tickets().to_vec();
        source.is_down.store(true, Relaxed);
        WAIT.until(|| reports(&guest, "the service is down")).await;
        assert!(!reports(&guest, "has expired"));
        assert_eq!(guest.discovery().me().tickets(), first);
        WAIT.until(|| reports(&guest, "has expired")).await;
        source.is_down.store(false, Relaxed);
        WAIT.until(|| !reports(&guest, "ticket")).await;
        assert_ne!(guest.discovery().me().tickets(), first);
    });
}

/// Real threads let calls, verifications and replacements overlap.
#[tokio::test(flavor = "multi_thread")]
async fn collateral_replaced_under_load_leaves_no_gap() {
    let expires = UNIX_EPOCH.elapsed().unwrap().as_secs() + 30 * DAY;
    let (edition, name) = (Edition { expires, ..CURRENT }, unique("collateral"));
    let collateral = edition.collateral();
    let server = loopback(&name)
        .attest(GOOD.attester())
        .build()
        .await
        .unwrap();
    let caller = loopback(&name).attest(Machine { serial: 11, ..GOOD }.attester());
    let caller = caller
        .bootstrap([server.local().addr()])
        .build()
        .await
        .unwrap();
    let member = counter(&server).ticket(strict(&collateral)).join();
    let client = counter(&caller)
        .ticket(strict(&edition.collateral()))
        .connect();
    within(client.when().online()).await;
    let (tdx, entry, is_done) = (
        strict(&collateral),
        caller.discovery().me(),
        AtomicBool::new(false),
    );
    let replacements = async {
        for day in 1..=5 {
            let expires = expires + day * DAY;
            collateral
                .replace(Edition { expires, ..edition }.json())
                .await
                .unwrap();
        }
        is_done.store(true, Relaxed);
    };
    let calls = async {
        let mut count = 0;
        while !is_done.load(Relaxed) {
            count += 1;
            assert_eq!(client.execute(1).await.unwrap(), count);
            tdx.validate(&entry.tickets()[0], &entry, SystemTime::now())
                .unwrap();
        }
        count
    };
    let (count, ()) = within(futures::future::join(calls, replacements)).await;
    collateral
        .replace(
            Edition {
                revoked_serial: 11,
                ..edition
            }
            .json(),
        )
        .await
        .unwrap();
    WAIT.until(|| client.explain().to_string().contains("Revoked"))
        .await;
    assert_eq!(within(member.execute(1)).await.unwrap(), count + 1);
}

#[test]
#[ignore = "long"]
fn collateral_counts_until_it_expires() {
    let world = World::new(1);
    let lasting = |seconds| Edition {
        expires: BEGIN + seconds,
        ..CURRENT
    };
    let collateral = lasting(2 * DAY + 10).collateral();
    world.run(async {
        let server = node(&world, "server", Some(GOOD.attester())).await;
        let caller = node(&world, "caller", Some(GOOD.attester())).await;
        let _member = counter(&server).ticket(strict(&collateral)).join();
        let client = counter(&caller)
            .ticket(strict(&CURRENT.collateral()))
            .connect();
        within(client.when().online()).await;
        WAIT.until(|| reports(&server, "expire within two days"))
            .await;
        assert_eq!(world.elapsed().as_secs(), 10);
        assert!(!reports(&caller, "collateral"));
        collateral.replace(lasting(20).json()).await.unwrap();
        let calls = async {
            while world.elapsed() < 19 * SECOND {
                client.execute(1).await.unwrap();
                world.sleep(SECOND / 10).await;
            }
        };
        without(client.when().offline(), calls).await;
        timeout(2 * SECOND, client.when().offline()).await.unwrap();
        assert!(reports(&server, "have expired"));
        collateral.replace(CURRENT.json()).await.unwrap();
        within(client.when().online()).await;
        assert!(!reports(&server, "keys or collateral"));
    });
}

#[test]
#[ignore = "long"]
fn image_is_rolled_and_withdrawn() {
    let (world, images) = (World::new(1), Images::new([GOOD.image()]));
    let next = Machine {
        registers: [1, 2, 3, 9, 5],
        ..GOOD
    };
    let guarded =
        |node: &Network| counter(node).ticket(Tdx::new(CURRENT.collateral(), images.clone()));
    world.run(async {
        let (mut nodes, mut members) = (Vec::new(), Vec::new());
        for (name, machine) in [("old", GOOD), ("new 1", next), ("new 2", next)] {
            let node = node(&world, name, Some(machine.attester())).await;
            members.push(guarded(&node).join());
            nodes.push(node);
        }
        let (old, new) = (&members[0], &members[1]);
        within(old.when().online()).await;
        assert_eq!(old.execute(1).await.unwrap(), 1);
        WAIT.until(|| new.explain().to_string().contains("RTMR2 is 0909"))
            .await;

        images.replace([GOOD.image(), next.image()]);
        WAIT.until(|| {
            members
                .iter()
                .all(|it| it.members().iter().filter(|it| it.voter).count() == 3)
        })
        .await;
        assert_eq!(new.execute(1).await.unwrap(), 2);
        assert_eq!(old.execute(1).await.unwrap(), 3);

        images.replace([next.image()]);
        let is_refused = WAIT.until(|| new.explain().to_string().contains("RTMR2 is 0404"));
        timeout(3 * SECOND, is_refused).await.unwrap();
        within(old.when().offline()).await;
        let seen = old.version();
        within(new.when().online()).await;
        assert_eq!(new.execute(1).await.unwrap(), 4);
        old.execute(1).await.unwrap_err();
        assert_eq!(old.version(), seen);
    });
}

#[test]
fn client_without_quote_calls_but_cannot_observe() {
    let world = World::new(1);
    let guarded = |node: &Network| counter(node).member_ticket(strict(&CURRENT.collateral()));
    world.run(async {
        let guest = node(&world, "guest", Some(GOOD.attester())).await;
        let member = guarded(&guest).join();
        within(member.when().online()).await;
        let caller = node(&world, "caller", None).await;
        assert_eq!(guarded(&caller).connect().execute(1).await.unwrap(), 1);

        let plain = node(&world, "plain", None).await;
        let error = guarded(&plain).observe().query(()).await.unwrap_err();
        let lacks_ticket = matches!(&error, GroupError::Unavailable(Unavailable::Ticket { class, .. }) if class == "tdx");
        assert!(lacks_ticket, "{error}");

        // This observer's own validator accepts its image, so the member must refuse it.
        let other = Machine { registers: [7; 5], ..GOOD };
        let lenient = Tdx::new(CURRENT.collateral(), Images::new([GOOD.image(), other.image()]));
        let other = node(&world, "other", Some(other.attester())).await;
        let observer = counter(&other).member_ticket(lenient).observe();
        WAIT.until(|| member.explain().to_string().contains("MRTD is 0707")).await;
        observer.query(()).await.unwrap_err();

        let attested = node(&world, "attested", Some(GOOD.attester())).await;
        let observer = guarded(&attested).observe();
        within(observer.when().online()).await;
    });
}

#[test]
fn attested_producer_fences_its_forerunner() {
    let world = World::new(1);
    let blocks = |node: &Network| {
        node.streams()
            .topic::<u64>("blocks")
            .ticket(strict(&CURRENT.collateral()))
    };
    world.run(async {
        let mut nodes = Vec::new();
        for name in ["consumer", "old", "new"] {
            nodes.push(node(&world, name, Some(GOOD.attester())).await);
        }
        let mut consumer = blocks(&nodes[0]).consume();
        let old = blocks(&nodes[1]).producer_builder().fence(1).build();
        within(old.send(1)).await.unwrap();
        assert_eq!(within(consumer.next()).await, Some(1));
        // Without consumers, only the catalog shows the successor to the old producer.
        drop(consumer);
        within(old.when().offline()).await;
        let _new = blocks(&nodes[2]).producer_builder().fence(2).build();
        let sent = timeout(SECOND, old.send(2)).await.unwrap();
        assert_eq!(sent, Err(mosaik::streams::SendError::Fenced));
    });
}

#[test]
fn idle_producer_warns_of_expiring_collateral() {
    let world = World::new(1);
    let collateral = Edition {
        expires: BEGIN + DAY,
        ..CURRENT
    }
    .collateral();
    world.run(async {
        let alone = node(&world, "alone", None).await;
        let producer = alone
            .streams()
            .topic::<u64>("blocks")
            .ticket(strict(&collateral))
            .produce();
        WAIT.until(|| reports(&alone, "class `tdx` expire within two days"))
            .await;
        drop(producer);
        WAIT.until(|| !reports(&alone, "collateral")).await;
    });
}
