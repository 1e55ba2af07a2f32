//! The year on simulated hosts. A seed chooses the rollbacks, the order of the nodes, and the kind of each drill.

use std::{cell::RefCell, collections::BTreeMap, env, path::Path, sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik::{Network, sim::World};
use mosaik_tests::{Simulation, build_on, campaign_seeds, within};
use tokio::sync::{Notify, oneshot};

use super::life::{self, Launch, Machines};

#[test]
#[ignore = "long"]
fn releases_under_load_lose_nothing() {
    let seeds = match env::var("MOSAIK_SIM_SEED") {
        Ok(text) => {
            let seed = text.parse().expect("MOSAIK_SIM_SEED should be a number");
            seed..seed + 1
        }
        Err(_) => campaign_seeds(0..2),
    };
    Simulation::DEFAULT
        .equal_replicas()
        .run_each(seeds, async |world| {
            println!("MOSAIK_SIM_SEED={} repeats this year", world.seed());
            let hosts = Hosts {
                world,
                running: RefCell::default(),
            };
            life::live(&hosts).await;
        });
}

struct Hosts<'a> {
    world: &'a World,
    running: RefCell<BTreeMap<String, Running>>,
}

struct Running {
    stop: Arc<Notify>,
    ended: oneshot::Receiver<()>,
}

impl Machines for Hosts<'_> {
    const PAUSE: Duration = Duration::from_secs(1);

    fn random(&self, limit: u64) -> u64 {
        self.world.random(0..limit)
    }

    async fn front(&self, network: &str) -> Network {
        let host = self.world.host(network);
        build_on(&host, host.builder(network, [])).await
    }

    fn start(&self, launch: &Launch) {
        let host = self.world.host(&launch.name);
        let stop = Arc::new(Notify::new());
        let (end, ended) = oneshot::channel();
        let builder = host.builder(launch.network.as_str(), []);
        let stopped = stop.clone().notified_owned().boxed();
        let serving = life::serve(launch.clone(), builder, Path::new("/data"), stopped).boxed();
        host.spawn(async move {
            serving.await.expect("a program that ends well");
            end.send(()).expect("an operator who has stopped the node");
        });
        let running = Running { stop, ended };
        self.running
            .borrow_mut()
            .insert(launch.name.clone(), running);
    }

    async fn stop(&self, name: &str) {
        let running = self.running.borrow_mut().remove(name).unwrap();
        running.stop.notify_one();
        within(running.ended).await.unwrap();
        self.world.host(name).kill().await;
    }

    async fn kill(&self, name: &str) {
        self.world.host(name).crash().await;
    }

    fn wipe(&self, name: &str) {
        self.world.host(name).disk().wipe();
    }

    async fn command(&self, args: &[&str]) -> anyhow::Result<()> {
        mosaik::cli::simulate(&self.world.host("operator"), args).await
    }
}
