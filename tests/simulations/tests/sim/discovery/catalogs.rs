//! Discovery under faults: catalogs converge once the faults end, and a peer that left never
//! reappears.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Network, PeerId,
    discovery::{DepartReason, Event},
    sim::{Campaign, Host, Nemesis, Schedule, World},
};
use mosaik_tests::report_seeds;

/// The time allowed for catalogs to converge after the last fault.
const RECOVERY_LIMIT: Duration = Duration::from_secs(90);

/// The observations of a host's current incarnation.
#[derive(Default)]
struct View {
    network: Option<Network>,
    /// Peer incarnations that are known to have left.
    left: BTreeSet<(PeerId, u64)>,
    boots: BTreeMap<PeerId, u64>,
    wrong: Vec<String>,
}

type Views = Arc<Mutex<BTreeMap<String, View>>>;

fn view<T>(views: &Views, host: &Host, act: impl FnOnce(&mut View) -> T) -> T {
    act(views.lock().unwrap().entry(host.name().into()).or_default())
}

impl View {
    fn note(&mut self, event: Event) {
        match event {
            Event::Discovered(entry) | Event::Updated(entry) => {
                let (peer, boot) = (entry.peer(), entry.boot());
                if self.left.contains(&(peer, boot)) {
                    self.wrong
                        .push(format!("{} reappeared after leaving", peer.short()));
                }
                self.boots.insert(peer, boot);
            }
            Event::Departed { peer, reason } => {
                let boot = self.boots.remove(&peer);
                if let (DepartReason::Left, Some(boot)) = (reason, boot) {
                    self.left.insert((peer, boot));
                }
            }
            _ => {}
        }
    }
}

/// Runs a node that changes its tags at random intervals. All nodes but the first two get a new
/// address on each start.
async fn run_node(world: World, host: Host, views: Views) {
    let hosts = world.hosts();
    let builder = if hosts[..2].iter().any(|known| known.name() == host.name()) {
        host.builder("sim", &hosts)
    } else {
        let known = hosts[..2].iter().map(Host::addr);
        Network::builder("sim")
            .secret_key(host.key())
            .bootstrap(known)
    };
    let network = builder.build().await.unwrap();
    let mut events = network.discovery().events();
    view(&views, &host, |view| {
        *view = View {
            wrong: std::mem::take(&mut view.wrong),
            network: Some(network.clone()),
            ..View::default()
        };
    });
    let (noting, noted_by) = (views.clone(), host.clone());
    host.spawn(async move {
        while let Some(event) = events.next().await {
            view(&noting, &noted_by, |view| view.note(event));
        }
    });
    for n in 0_u64.. {
        let pause = world.random_duration(Duration::from_millis(10_000));
        world.sleep(pause).await;
        let tag = world.random(0..u64::MAX).to_string();
        if network.discovery().add_tags([tag]).is_err() {
            // The node has shut down.
            return;
        }
        if n % 8 == 7 {
            let tags: Vec<_> = network.discovery().me().tags().map(String::from).collect();
            network.discovery().remove_tags(tags);
        }
    }
}

/// Checks that each running node lists exactly the other running nodes, with current entries.
fn agree(views: &Views, gone: &Host) -> Result<(), String> {
    let views = views.lock().unwrap();
    let networks = views.iter().filter(|(host, _)| *host != gone.name());
    let networks: Vec<_> = networks
        .filter_map(|(_, view)| view.network.as_ref())
        .collect();
    for one in &networks {
        let catalog = one.discovery().catalog();
        for other in networks
            .iter()
            .filter(|other| other.local().id() != one.local().id())
        {
            let (me, other) = (one.local().id().short(), other.discovery().me());
            let Some(entry) = catalog.get(&other.peer()) else {
                return Err(format!("{me} does not know {}", other.peer().short()));
            };
            if entry.boot() != other.boot() || !entry.tags().eq(other.tags()) {
                return Err(format!("{me} has an old entry of {}", other.peer().short()));
            }
        }
        if catalog.len() != networks.len() - 1 {
            return Err(format!(
                "{} knows {} peers",
                one.local().id().short(),
                catalog.len()
            ));
        }
    }
    Ok(())
}

fn scenario(world: &World, schedule: &Schedule) {
    let views = Views::default();
    let hosts = world.hosts();
    world.run(async {
        for host in &hosts {
            let (world, views) = (world.clone(), views.clone());
            host.start(move |host| run_node(world.clone(), host, views.clone()));
        }
        // One node leaves halfway through. Its host may be down then and restart later, so the host
        // gets an empty program.
        let leaver = hosts[hosts.len() - 1].clone();
        let leave = async {
            world.sleep(schedule.ends() / 2).await;
            let network = view(&views, &leaver, |view| view.network.clone());
            leaver.start(|_| async {});
            if let Some(network) = network {
                network.shutdown().await;
            }
        };
        tokio::join!(schedule.carry_out(world), leave);
        let agreed = async {
            while agree(&views, &leaver).is_err() {
                world.sleep(Duration::from_millis(100)).await;
            }
        };
        let agreed = tokio::time::timeout(RECOVERY_LIMIT, agreed).await;
        assert!(agreed.is_ok(), "no agreement: {:?}", agree(&views, &leaver));
    });
    for (host, view) in &mut *views.lock().unwrap() {
        view.network = None;
        assert!(view.wrong.is_empty(), "{host}: {:?}", view.wrong);
    }
}

/// Runs a campaign in which `crash` is the weight of crash faults.
fn campaign(seeds: Range<u64>, crash: u32) {
    let nemesis = Nemesis {
        crash,
        ..Nemesis::default()
    };
    let campaign = Campaign::new(5).seeds(seeds).nemesis(nemesis);
    report_seeds("catalogs", campaign.run(scenario));
}

#[test]
#[ignore = "long"]
fn catalogs_agree_with_a_few_seeds() {
    campaign(1..3, 0);
    campaign(1001..1003, 8);
}

#[test]
#[ignore = "heavy"]
fn many_nodes_converge_and_detect_crashes() {
    const COUNT: usize = 40;
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(COUNT);
        let mut networks = Vec::new();
        for host in &hosts {
            // The first host is the only bootstrap peer.
            let built = host.run(host.builder("many", &hosts[..1]).build()).await;
            networks.push(built.unwrap().unwrap());
        }
        let all_know = async |networks: &[Network], count| {
            for network in networks {
                let mut catalogs = network.discovery().watch();
                while catalogs.next().await.unwrap().len() != count {}
            }
        };
        let began = world.elapsed();
        let limit = Duration::from_secs(5);
        let met = tokio::time::timeout(limit, all_know(&networks, COUNT - 1)).await;
        assert!(met.is_ok(), "not all had met after {limit:?}");
        println!("all {COUNT} had met after {:?}", world.elapsed() - began);
        // A tenth of the nodes crash at once.
        let (dead, alive) = (COUNT / 10, COUNT - COUNT / 10);
        for host in &hosts[alive..] {
            host.crash().await;
        }
        let began = world.elapsed();
        let limit = Duration::from_secs(15);
        let missed = tokio::time::timeout(limit, all_know(&networks[..alive], alive - 1)).await;
        assert!(
            missed.is_ok(),
            "{dead} crashes were not detected by all nodes after {limit:?}"
        );
        println!(
            "{dead} crashes were detected after {:?}",
            world.elapsed() - began
        );
    });
}

mod campaign {
    use mosaik_tests::campaign_seeds;

    use super::*;

    #[test]
    #[ignore = "long"]
    fn catalogs_agree_after_link_faults_and_pauses() {
        campaign(campaign_seeds(0..40), 0);
    }

    #[test]
    #[ignore = "long"]
    fn catalogs_agree_after_crashes() {
        campaign(campaign_seeds(1000..1040), 8);
    }
}
