//! `mosaik group verify`, `repair` and `wait` on members whose builds behave differently.

use mosaik::{
    Group, Network,
    groups::{Ctx, StateMachine},
};
use mosaik_tests::{secret_file, within};

use crate::{
    site::node,
    terminal::{World, run, simulate},
};

/// Adds the build's `SKEW` to each amount. No result shows the sum.
#[derive(Debug, Default)]
struct Sum<const SKEW: u64>(u64);

impl<const SKEW: u64> StateMachine for Sum<SKEW> {
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, _: &Ctx, amount: u64) {
        self.0 += amount + SKEW;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(sum: u64) -> Self {
        Self(sum)
    }
}

fn join<const SKEW: u64>(network: &Network, name: &str) -> Group<Sum<SKEW>> {
    network.groups().builder(name).founders(3).join()
}

#[test]
#[ignore = "long"]
fn members_of_differing_builds_pass_verify_and_wait() {
    simulate(async {
        let world = World::new("differences");
        let a = node(&world.network, &[]).await;
        let (b, c) = (
            node(&world.network, &[&a]).await,
            node(&world.network, &[&a]).await,
        );
        let split = (
            join::<0>(&a, "split"),
            join::<1>(&b, "split"),
            join::<2>(&c, "split"),
        );
        let odd = (
            join::<0>(&a, "odd"),
            join::<0>(&b, "odd"),
            join::<1>(&c, "odd"),
        );
        within(split.1.when().online()).await;
        within(split.2.when().online()).await;
        within(odd.1.when().online()).await;
        within(odd.2.when().online()).await;
        within(split.0.execute(10)).await.unwrap();
        within(odd.0.execute(10)).await.unwrap();
        let ticket = a.local().ticket().to_string();
        let group = |args: &[&str]| {
            run(world.start(&[&["group"], args, &["--bootstrap", &ticket]].concat()))
        };

        let (one_odd, waited, verified) = tokio::join!(
            group(&["wait", "odd"]),
            group(&["wait", "split"]),
            group(&["verify", "split"]),
        );
        assert_eq!(one_odd.1, 0, "{one_odd:#?}");
        assert_eq!(waited.1, 0, "{waited:#?}");
        assert_eq!((verified.0.len(), verified.1), (3, 0), "{verified:#?}");

        // Each member has the leader's sum, so a repair changes nothing.
        let sum = within(split.1.query(())).await.unwrap();
        let repaired = group(&["repair", "split", "--from", &b.local().id().to_string()]).await;
        assert_eq!(repaired.1, 0, "{repaired:#?}");
        assert_eq!(within(split.0.query(())).await.unwrap(), sum);
        assert_eq!(within(split.2.query(())).await.unwrap(), sum);
        let (verified, refused) = tokio::join!(
            group(&["verify", "split"]),
            group(&["wait", "split", "--group-key-file", secret_file("wrong")]),
        );
        assert_eq!(verified.1, 0, "{verified:#?}");
        assert_eq!(refused.1, 1, "{refused:#?}");
    });
}

#[test]
fn wait_passes_while_another_build_follows_by_copies() {
    simulate(async {
        let world = World::new("differences");
        let a = node(&world.network, &[]).await;
        let b = node(&world.network, &[&a]).await;
        let c = node(&world.network, &[&a]).await;
        let old = [join::<0>(&a, "sums"), join::<0>(&b, "sums")];
        let new = join::<1>(&c, "sums");
        within(new.when().online()).await;
        let load = async {
            loop {
                within(old[0].execute(10)).await.unwrap();
            }
        };
        let ticket = a.local().ticket().to_string();
        let waiting = run(world.start(&["group", "wait", "sums", "--bootstrap", &ticket]));
        let (_, code, notes) = tokio::select! {
            waited = waiting => waited,
            never = load => never,
        };
        assert_eq!(code, 0, "{notes:#?}");
        assert!(notes.concat().contains("follows by copies"), "{notes:#?}");
    });
}
