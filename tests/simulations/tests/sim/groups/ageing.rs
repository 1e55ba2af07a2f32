//! Deleted data leaves the disks, and old events share one budget.

use std::time::Duration;

use mosaik::{
    Ctx, Network,
    groups::{Followed, Version},
    sim::Host,
};
use mosaik_tests::{Fleet, Simulation, simulate, within};

const SECRET: &str = "one-time code";

#[mosaik::group(name = "locker")]
#[derive(Default)]
struct Locker {
    text: String,
}

#[mosaik::group]
impl Locker {
    #[command]
    fn set(&mut self, text: String) {
        self.text = text;
    }

    #[query]
    fn text(&self) -> String {
        self.text.clone()
    }
}

fn contents(host: &Host) -> Vec<Vec<u8>> {
    let files = host.disk().files();
    Vec::from_iter(files.iter().map(|file| host.disk().read(file).unwrap()))
}

fn has_secret(host: &Host) -> bool {
    contents(host)
        .iter()
        .any(|bytes| String::from_utf8_lossy(bytes).contains(SECRET))
}

fn size(host: &Host) -> usize {
    contents(host).iter().map(Vec::len).sum()
}

#[test]
#[ignore = "long"]
fn deleted_value_leaves_the_disk_within_hours() {
    Simulation::lasting(4 * 3600).run(async |world| {
        let mut fleet = Fleet::new(world, 1, |host, hosts| {
            host.builder("locker", hosts).data_dir("/data")
        });
        fleet.start_all().await;
        let host = &fleet.hosts[0];
        let locker = Locker::join(&fleet.nodes[0]);
        for _ in 0..8 {
            locker.set(SECRET.repeat(50_000)).await.unwrap();
        }
        locker.set("kept".into()).await.unwrap();
        assert!(has_secret(host));
        let full = size(host);
        world.sleep(Duration::from_secs(3 * 3600)).await;
        assert!(!has_secret(host));
        assert!(size(host) < full / 4, "{} of {full}", size(host));
        let node = fleet.restart(0).await;
        assert_eq!(Locker::join(&node).text().await.unwrap(), "kept");
    });
}

#[test]
#[ignore = "long"]
fn compaction_is_complete_only_with_all_members() {
    simulate(1, 4, async |fleet| {
        let join = |node: &Network| Locker::group_builder(node).founders(3).join();
        let _members = [0, 1, 2].map(|at| join(&fleet.nodes[at]));
        let observer = Locker::observe(&fleet.nodes[3]);
        within(observer.when().online()).await;
        observer.set(SECRET.into()).await.unwrap();
        fleet.world.sleep(Duration::from_secs(1)).await;
        assert!(fleet.hosts[..3].iter().all(has_secret));
        fleet.hosts[2].crash().await;
        observer.set("kept".into()).await.unwrap();

        let compact = async || {
            fleet.nodes[0]
                .groups()
                .compact("locker", None)
                .await
                .unwrap()
        };
        assert!(!compact().await.is_complete());
        assert!(fleet.hosts[..3].iter().all(has_secret));

        let node = fleet.restart(2).await;
        let returned = join(&node);
        within(returned.when().online()).await;
        let address = node.local().ticket().to_string();
        let args = [
            "group",
            "compact",
            "locker",
            "--network",
            "fleet",
            "--offline",
            "--bootstrap",
            &address,
        ];
        mosaik::cli::simulate(&fleet.world.host("operator"), &args)
            .await
            .unwrap();
        assert!(!fleet.hosts.iter().any(has_secret));
        assert_eq!(returned.read(Locker::text).await.unwrap(), "kept");
    });
}

#[mosaik::group(name = "chatty ticker", per = u32, event = String)]
#[derive(Default)]
struct Ticker {
    count: u64,
}

#[mosaik::group]
impl Ticker {
    #[command]
    fn report(&mut self, ctx: &Ctx) {
        self.count += 1;
        ctx.emit("x".repeat(10_000));
    }
}

#[test]
fn keys_with_the_most_events_lose_their_oldest() {
    Simulation::DEFAULT.run(async |world| {
        let mut fleet = Fleet::new(world, 1, |host, hosts| {
            host.builder("tickers", hosts)
                .data_dir("/data")
                .event_memory(100_000)
        });
        fleet.start_all().await;
        let _hosting = Ticker::group_builder(&fleet.nodes[0]).host_keys();
        let tickers = Ticker::keyed(&fleet.nodes[0]);
        let is_reset = async |key| {
            let first = tickers.get(key).follow(Version::ZERO).recv().await;
            matches!(first.unwrap(), Followed::Reset(_))
        };
        for (key, count) in [(0, 8), (1, 3)] {
            tickers.create(key).await.unwrap();
            for _ in 0..count {
                tickers.get(key).report().await.unwrap();
            }
            assert!(!is_reset(key).await);
        }
        assert!(is_reset(0).await);
    });
}
