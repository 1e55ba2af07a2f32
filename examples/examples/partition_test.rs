//! Tests an application under a network partition: `cargo run --example partition_test`.
//!
//! A theatre has one seat left. The simulator cuts the leader off from the other two nodes, and
//! a buyer on each side asks for that seat. With a split brain, both would get it.
//!
//! The nodes run the production code on a simulated network, disk and clock. So timeouts take no
//! real time, and a seed always gives the same run. Pass a number to try another seed.
//!
//! In your project, enable mosaik's feature `sim` under `[dev-dependencies]`, and call the scenario
//! from a `#[test]`. `book/src/simulation.md` shows how to search through random faults too.

use anyhow::{Context as _, Result, bail};
use mosaik::{GroupError, sim::World};

const SEATS: usize = 2;

#[mosaik::group(name = "show", founders = 3)]
#[derive(Default)]
struct Show {
    buyers: Vec<String>,
}

#[mosaik::group]
impl Show {
    /// Returns whether the buyer got a seat.
    #[command]
    fn sell(&mut self, buyer: String) -> bool {
        if self.buyers.len() == SEATS {
            return false;
        }
        self.buyers.push(buyer);
        true
    }

    #[query]
    fn buyers(&self) -> Vec<String> {
        self.buyers.clone()
    }
}

fn main() -> Result<()> {
    let seed = match std::env::args().nth(1) {
        Some(seed) => seed.parse().context("the seed must be a number")?,
        None => 1,
    };
    let world = World::new(seed);
    world.require_equal_replicas();
    world.run(last_seat_is_sold_once(&world))
}

async fn last_seat_is_sold_once(world: &World) -> Result<()> {
    let report = |event: &str| println!("{:5.1} s  {event}", world.elapsed().as_secs_f64());

    let mut hosts = world.make_hosts(3);
    // A node stops when its `Network` is dropped, so keep them all.
    let mut networks = Vec::new();
    for host in &hosts {
        let builder = host.builder("theatre", &hosts).data_dir("/data");
        networks.push(host.run(builder.build()).await??);
    }
    let shows: Vec<ShowGroup> = networks.iter().map(Show::join).collect();
    for show in &shows {
        show.when().online().await;
    }

    let leader = shows.iter().position(|show| show.is_leader());
    let leader = leader.context("an online group has a leader")?;
    let minority = &shows[leader];
    let majority = &shows[(leader + 1) % shows.len()];
    assert!(minority.sell("carol".into()).await?);
    report("carol has bought a seat, and one is left");

    let isolated = hosts.remove(leader);
    world.partition(&[isolated], &hosts);
    report("the leader is cut off");

    // The old leader has not noticed yet. It accepts the command, but cannot commit it alone.
    let alice = match minority.sell("alice".into()).await {
        Err(GroupError::Timeout(pending)) => pending,
        other => bail!("expected a timeout, got {other:?}"),
    };
    report("alice's call to the old leader has timed out, with an unknown outcome");

    assert!(majority.sell("bob".into()).await?);
    report("bob has bought the seat from the new leader");

    assert!(minority.buyers().await.is_err());
    report("the old leader has failed a query instead of calling the seat free");

    world.heal_all();
    // Alice's command is still in flight, and now reaches the new leader.
    assert!(!alice.outcome::<bool>().await?);
    report("the partition has healed, and alice learns that she came too late");

    for show in &shows {
        assert_eq!(show.buyers().await?, ["carol", "bob"]);
    }
    report("all nodes agree that the seat was sold once");
    Ok(())
}
