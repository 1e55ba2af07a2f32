//! Whether nodes may stop during the deployment of a release that adds groups.

use std::time::Duration;

use mosaik::collections::Cell;
use mosaik_tests::{Fleet, Wait, machines::Counter, simulate, within};

struct Echo;

#[mosaik::service(name = "added group echo")]
impl Echo {
    #[call]
    fn ping(&self) {}
}

#[mosaik::stream(name = "added fills", retain = "1h", join = tag("added fills"), founders = 3)]
struct Fill(u64);

#[mosaik::group(name = "added markets", per = u32, founders = 3)]
#[derive(Default)]
struct Market(u64);

#[mosaik::group]
impl Market {
    #[command]
    fn trade(&mut self) {
        self.0 += 1;
    }
}

async fn reasons(fleet: &Fleet, at: usize) -> Vec<String> {
    let survey = fleet.nodes[at].survey(Duration::from_secs(2)).await;
    survey.needed_for(fleet.hosts[at].peer())
}

async fn until_may_stop(fleet: &Fleet, at: usize) {
    let ask = async || match &reasons(fleet, at).await[..] {
        [] => Ok(()),
        reasons => Err(reasons.join("; ")),
    };
    Wait::secs(30)
        .every_millis(500)
        .retry("permission to stop", ask)
        .await;
}

#[test]
fn unfounded_groups_allow_deployment_and_rollback() {
    simulate(1, 3, async |mut fleet| {
        let first_release = |node: &mosaik::Network| {
            Echo.serve(node).detach();
            node.groups()
                .builder::<Counter>("orders")
                .founders(3)
                .join()
        };
        let orders: Vec<_> = fleet.nodes.iter().map(first_release).collect();
        within(orders[0].execute(1)).await.unwrap();

        let mut handles = Vec::new();
        for at in 0..3 {
            until_may_stop(&fleet, at).await;
            fleet.nodes[at].shutdown().await;
            fleet.nodes[at] = fleet.restart(at).await;
            let node = &fleet.nodes[at];
            let audit = Cell::<bool>::builder(node, "audit").founders(3).writer();
            handles.push((
                audit,
                Fill::topic_builder(node).join(),
                Fill::producer(node),
                Market::group_builder(node).host_keys(),
            ));
            within(first_release(node).when().online()).await;
            // A rollback would stop the same node again.
            until_may_stop(&fleet, at).await;

            // Any other cause still keeps the node from counting.
            node.readiness().set("warm", false);
            assert!(!reasons(&fleet, (at + 1) % 3).await.is_empty());
            node.readiness().set("warm", true);
        }
        within(handles[0].0.set(true)).await.unwrap();
    });
}
