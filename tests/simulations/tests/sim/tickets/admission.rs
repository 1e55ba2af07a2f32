//! A new ticket or tag works within half a second, however long its node has been refused.

use std::time::Duration;

use mosaik::{
    Ctx,
    groups::GroupBuilder,
    outbox::{Inbox, Outbox},
    services::Method,
};
use mosaik_tests::{Fleet, machines::Counter, simulate};

use super::{HOUR, SECOND, Trade, give, issuer, validator};

const SEEDS: u64 = 2;
/// Long enough for each back-off to reach its longest delay.
const REFUSED_FOR: Duration = Duration::from_secs(8);
const ECHO: Method<u64, u64> = Method::new("echo");

/// Checks that `served` waits for `grant`, and then completes in time.
async fn check(fleet: &Fleet, grant: impl Future, served: impl Future) {
    let mut served = Box::pin(served);
    let refused_for = REFUSED_FOR + fleet.world.random_duration(SECOND);
    assert!(
        tokio::time::timeout(refused_for, &mut served)
            .await
            .is_err(),
        "served too early"
    );
    grant.await;
    let began = fleet.world.elapsed();
    served.await;
    let took = fleet.world.elapsed() - began;
    assert!(took < SECOND / 2, "served after {took:?}");
}

async fn grant(fleet: &Fleet, at: usize) {
    give(fleet, at, issuer(), HOUR);
}

fn guarded(fleet: &Fleet, at: usize) -> GroupBuilder<Counter> {
    fleet.nodes[at]
        .groups()
        .builder("ticketed")
        .ticket(validator())
}

#[test]
#[ignore = "long"]
fn stream_and_service_admit_either_side() {
    for (late, is_tag) in [(0, false), (1, false), (0, true), (1, true)] {
        simulate(SEEDS, 2, async |fleet| {
            let add = async |at: usize, is_tag| match is_tag {
                true => fleet.nodes[at].discovery().add_tags(["known"]).unwrap(),
                false => grant(&fleet, at).await,
            };
            add(1 - late, true).await;
            add(1 - late, false).await;
            add(late, !is_tag).await;
            let is_known = |peer: &mosaik::Entry| peer.has_tag("known");
            let topic = |at: usize| {
                fleet.nodes[at]
                    .streams()
                    .topic::<u64>("t")
                    .ticket(validator())
                    .require(is_known)
            };
            let (producer, _consumer) = (topic(0).produce(), topic(1).consume());
            let server = fleet.nodes[0]
                .services()
                .server_builder("s")
                .call(ECHO, |_, n| async move { n });
            let _serving = server.ticket(validator()).require(is_known).serve();
            let client = fleet.nodes[1].services().client_builder("s").call(ECHO);
            let client = client.ticket(validator()).require(is_known).build();
            let served = async {
                producer.when().online().await;
                client.when().online().await;
            };
            check(&fleet, add(late, is_tag), served).await;
        });
    }
}

#[test]
fn group_client_is_served_after_a_ticket_on_either_side() {
    simulate(SEEDS, 2, async |fleet| {
        grant(&fleet, 0).await;
        let (_member, client) = (guarded(&fleet, 0).join(), guarded(&fleet, 1).connect());
        check(&fleet, grant(&fleet, 1), client.when().online()).await;
        for at in [0, 1] {
            fleet.nodes[at].discovery().remove_tickets("jwt");
            client.when().offline().await;
            check(&fleet, grant(&fleet, at), client.when().online()).await;
            client.execute(1).await.unwrap();
        }
    });
}

#[test]
fn large_entry_that_has_just_changed_is_admitted() {
    simulate(SEEDS, 2, async |fleet| {
        grant(&fleet, 0).await;
        let (_member, client) = (guarded(&fleet, 0).join(), guarded(&fleet, 1).connect());
        let granted = async {
            give(
                &fleet,
                1,
                issuer().class("other").claim("groups", "g".repeat(5000)),
                HOUR,
            );
            fleet.world.sleep(SECOND / 10).await;
            grant(&fleet, 1).await;
        };
        check(&fleet, granted, client.when().online()).await;
    });
}

#[test]
#[ignore = "heavy"]
fn member_joins_and_returns() {
    simulate(SEEDS, 4, async |fleet| {
        for at in 0..3 {
            grant(&fleet, at).await;
        }
        let members = [0, 1, 2, 3].map(|at| guarded(&fleet, at).founders(3).join());
        check(&fleet, grant(&fleet, 3), members[3].when().online()).await;
        let voter = members.iter().position(|it| !it.is_leader()).unwrap();
        for at in [3, voter] {
            fleet.nodes[at].discovery().remove_tickets("jwt");
            members[at].when().offline().await;
            members[2].execute(1).await.unwrap();
            check(
                &fleet,
                grant(&fleet, at),
                members[at].when().reaches(members[2].version()),
            )
            .await;
        }
    });
}

#[test]
#[ignore = "long"]
fn durable_topic_serves_consumers_and_workers() {
    simulate(SEEDS, 2, async |fleet| {
        grant(&fleet, 0).await;
        let topic = |at: usize| Trade::topic_builder(&fleet.nodes[at]).ticket(validator());
        let _member = topic(0).join();
        topic(0).producer().send(Trade(7)).await.unwrap();
        let (producer, mut plain) = (topic(1).producer(), topic(1).consumer());
        let mut named = topic(1).consumer_builder().name("audit").build();
        let mut worker = topic(1).consumer_builder().share("payers").build();
        let served = async {
            assert_eq!(plain.recv().await.unwrap().0.0, 7);
            assert_eq!(named.recv().await.unwrap().0.0, 7);
            assert_eq!(worker.recv().await.unwrap().ack().0, 7);
            producer.send(Trade(8)).await.unwrap();
        };
        check(&fleet, grant(&fleet, 1), served).await;
    });
}

#[test]
fn consumer_continues_after_a_reported_refusal() {
    simulate(SEEDS, 2, async |fleet| {
        grant(&fleet, 0).await;
        let topic = |at: usize| Trade::topic_builder(&fleet.nodes[at]).ticket(validator());
        let _member = topic(0).join();
        topic(0).producer().send(Trade(7)).await.unwrap();
        let mut named = topic(1).consumer_builder().name("audit").build();
        let refusal = named.recv().await.map(drop).unwrap_err().to_string();
        assert!(refusal.contains("no valid ticket"), "{refusal}");
        grant(&fleet, 1).await;
        tokio::time::timeout(SECOND / 2, named.recv())
            .await
            .unwrap()
            .unwrap();
    });
}

#[mosaik::group(name = "ticketed-sender")]
#[derive(Default)]
struct Sender {
    #[outbox(to = Receiver::take)]
    out: Outbox<u64>,
}

#[mosaik::group]
impl Sender {
    #[command]
    fn post(&mut self, ctx: &Ctx) {
        self.out.send(ctx, 1);
    }
}

#[mosaik::group(name = "ticketed-receiver", ticket = validator())]
#[derive(Default)]
struct Receiver {
    sum: u64,
    #[inbox]
    inbox: Inbox,
}

#[mosaik::group]
impl Receiver {
    #[command(inbox)]
    fn take(&mut self, amount: u64) {
        self.sum += amount;
    }

    #[query]
    fn sum(&self) -> u64 {
        self.sum
    }
}

#[test]
#[ignore = "long"]
fn link_delivers_once_its_node_has_a_ticket() {
    simulate(SEEDS, 2, async |fleet| {
        grant(&fleet, 0).await;
        let (receiver, sender) = (
            Receiver::join(&fleet.nodes[0]),
            Sender::join(&fleet.nodes[1]),
        );
        sender.post().await.unwrap();
        let delivered = async {
            while receiver.sum().await.unwrap() == 0 {
                fleet.world.sleep(SECOND / 20).await;
            }
        };
        check(&fleet, grant(&fleet, 1), delivered).await;
    });
}
