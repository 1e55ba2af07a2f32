//! A keyed group and a durable topic that begin on one node, and grow to three.

use std::time::Duration;

use mosaik::{Network, insight::Code};
use mosaik_tests::{Fleet, Simulation, Wait, within};

#[mosaik::group(name = "florist", per = u32)]
#[derive(Default)]
struct Florist {
    visits: u64,
}

#[mosaik::group]
impl Florist {
    #[command]
    fn visit(&mut self) -> u64 {
        self.visits += 1;
        self.visits
    }
}

#[mosaik::stream(name = "florist rents", retain = "1h", join = tag("florist rents"))]
struct Rent(u64);

fn serve(node: &Network, founders: usize, evict_after: u64) {
    let time = Duration::from_secs(evict_after);
    let florists = Florist::group_builder(node).founders(founders);
    drop(florists.evict_after(time).host_keys());
    let rents = Rent::topic_builder(node).founders(founders);
    drop(rents.evict_after(time).join());
}

async fn until_problems(fleet: &Fleet, expected: &[Code]) {
    let codes = || {
        let problems = fleet.nodes.iter().flat_map(|it| it.health().problems);
        Vec::from_iter(problems.map(|it| it.code))
    };
    Wait::DEFAULT
        .every_millis(500)
        .until(|| codes() == expected)
        .await;
}

#[test]
#[ignore = "long"]
fn raised_founders_protect_topic_and_new_or_restored_keys() {
    Simulation::lasting(900).run(async |world| {
        let mut fleet = Fleet::new(world, 3, |host, hosts| {
            host.builder("fair", hosts).data_dir("/data")
        });
        fleet.start_all().await;
        serve(&fleet.nodes[0], 1, 30);
        let florists = Florist::keyed(&fleet.nodes[2]);
        florists.create(1_u32).await.unwrap();
        florists.get(1_u32).visit().await.unwrap();
        let producer = Rent::topic_builder(&fleet.nodes[2]).producer();
        producer.send(Rent(7)).await.unwrap();

        fleet.nodes[0] = fleet.restart(0).await;
        for (node, evict_after) in fleet.nodes.iter().zip(30..) {
            serve(node, 3, evict_after);
        }
        until_problems(&fleet, &[Code::TooFewVoters]).await;
        florists.create(2_u32).await.unwrap();
        florists.get(2_u32).visit().await.unwrap();

        // The remedy of that risk.
        let command = async |line: &str| {
            let address = fleet.nodes[2].local().ticket();
            let line = format!("{line} --network fair --offline --bootstrap {address}");
            let args = line.split(' ').collect::<Vec<_>>();
            mosaik::cli::simulate(&world.host("operator"), &args)
                .await
                .unwrap();
        };
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("copy");
        command(&format!("backup {}", copy.display())).await;
        command("keyed delete florist/1").await;
        command(&format!("restore {} florist/1", copy.display())).await;
        until_problems(&fleet, &[]).await;

        fleet.hosts[0].kill().await;
        for key in [1_u32, 2] {
            assert_eq!(florists.get(key).visit().await.unwrap(), 2);
        }
        producer.send(Rent(8)).await.unwrap();
        let rents = Rent::topic_builder(&fleet.nodes[2]).consumer_builder();
        let mut consumer = rents.build();
        assert_eq!(within(consumer.recv()).await.unwrap().0.0, 7);
    });
}
