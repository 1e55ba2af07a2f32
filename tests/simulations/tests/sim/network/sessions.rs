//! Sessions end with their clients and members, and a node keeps a client for its next handle.

use std::time::{Duration, SystemTime};

use futures::{StreamExt as _, future::join_all};
use mosaik::{
    Network,
    discovery::Entry,
    groups::Event,
    sim::Conditions,
    tickets::{AccessTicket, Rejection, TicketValidator, Validity},
};
use mosaik_tests::{Fleet, Wait, simulate, until, within};
use tokio::time::timeout;

const LATENCY: Duration = Duration::from_millis(5);
const GATEWAY: usize = 3;

#[mosaik::group(name = "sessions-kiosk", founders = 3)]
#[derive(Default)]
struct Kiosk {
    orders: u64,
}

#[mosaik::group]
impl Kiosk {
    #[command]
    fn order(&mut self) {
        self.orders += 1;
    }
}

/// Runs `test` with three members and a gateway. A client first dials the lowest id, so the highest id leads.
fn with_kiosk(test: impl AsyncFn(&Fleet, &Network)) {
    simulate(1, 4, async |fleet| {
        let conditions = Conditions {
            latency: LATENCY,
            ..Conditions::default()
        };
        fleet.world.set_conditions(conditions);
        let members = Vec::from_iter(fleet.nodes[..GATEWAY].iter().map(Kiosk::join));
        until(|| members.iter().all(|it| it.is_online())).await;
        let last = (0..GATEWAY)
            .max_by_key(|at| fleet.hosts[*at].peer())
            .unwrap();
        if !members[last].is_leader() {
            members[leader(&fleet)]
                .transfer_leadership(fleet.hosts[last].peer())
                .await
                .unwrap();
        }
        until(|| members.iter().all(|it| it.is_online())).await;
        test(&fleet, &fleet.nodes[GATEWAY]).await;
    });
}

fn leader(fleet: &Fleet) -> usize {
    (0..GATEWAY)
        .find(|at| Kiosk::join(&fleet.nodes[*at]).is_leader())
        .unwrap()
}

fn sessions(node: &Network) -> u64 {
    node.status().groups[0].sessions
}

/// Waits until only the member's own session is open. Its command shows that the member has caught up.
async fn until_closed(member: &Network) {
    Kiosk::join(member).order().await.unwrap();
    Wait::secs(5).until(|| sessions(member) == 1).await;
}

/// A client with an event stream closes with its last handle.
fn unkept(node: &Network) -> KioskClient {
    let client = Kiosk::connect(node);
    drop(client.events());
    client
}

#[test]
fn move_to_the_leader_leaves_no_session() {
    with_kiosk(async |fleet, gateway| {
        // With slow disks, the client gives up on the first member, and opens a second session.
        for millis in [0, 0, 0, 700] {
            for host in &fleet.hosts {
                host.disk().stall(Duration::from_millis(millis));
            }
            unkept(gateway).order().await.unwrap();
        }
        until_closed(&fleet.nodes[0]).await;
    });
}

#[test]
fn cancelled_first_call_leaves_no_session() {
    with_kiosk(async |fleet, gateway| {
        for steps in 0..14 {
            drop(timeout(LATENCY * steps, unkept(gateway).order()).await);
        }
        until_closed(&fleet.nodes[0]).await;
    });
}

#[test]
fn session_closes_under_the_next_leader() {
    with_kiosk(async |fleet, gateway| {
        let client = unkept(gateway);
        client.when().online().await;
        client.order().await.unwrap();
        let lost = leader(fleet);
        fleet.hosts[lost].crash().await;
        drop(client);
        until_closed(&fleet.nodes[(lost + 1) % GATEWAY]).await;
    });
}

#[test]
fn shutdown_closes_the_sessions_of_clients() {
    with_kiosk(async |fleet, gateway| {
        let held = Kiosk::connect(gateway);
        held.order().await.unwrap();
        let cancelled = Kiosk::connect(gateway);
        Kiosk::connect(gateway).order().await.unwrap();
        timeout(LATENCY, cancelled.order()).await.unwrap_err();
        gateway.shutdown().await;
        until_closed(&fleet.nodes[0]).await;
    });
}

#[test]
fn shutdown_during_hand_over_closes_the_session() {
    with_kiosk(async |fleet, gateway| {
        Kiosk::connect(gateway).order().await.unwrap();
        let old = leader(fleet);
        tokio::join!(biased; fleet.nodes[old].shutdown(), gateway.shutdown());
        until_closed(&fleet.nodes[(old + 1) % GATEWAY]).await;
    });
}

#[test]
fn member_that_leaves_or_stops_closes_its_session() {
    with_kiosk(async |fleet, gateway| {
        let observer = Kiosk::observe(gateway);
        observer.order().await.unwrap();
        observer.leave().await;
        let old = leader(fleet);
        let node = &fleet.nodes[old];
        Kiosk::join(node).order().await.unwrap();
        Kiosk::connect(node).order().await.unwrap();
        node.shutdown().await;
        until_closed(&fleet.nodes[(old + 1) % GATEWAY]).await;
    });
}

#[test]
#[ignore = "long"]
fn handle_for_each_request_costs_one_entry() {
    with_kiosk(async |fleet, gateway| {
        let node = &fleet.nodes[leader(fleet)];
        let applied = || node.status().groups[0].applied.unwrap();
        for _ in 0..2 {
            Kiosk::connect(gateway).order().await.unwrap();
        }
        let (before, began) = (applied(), fleet.world.elapsed());
        for _ in 0..20 {
            Kiosk::connect(gateway).order().await.unwrap();
        }
        let each = fleet.world.elapsed().saturating_sub(began) / 20;
        assert_eq!(applied() - before, 20);
        assert!(each < LATENCY * 6, "{each:?}");
        until(|| sessions(node) == 0).await;
    });
}

#[test]
#[ignore = "long"]
fn kept_clients_are_bounded() {
    with_kiosk(async |fleet, gateway| {
        join_all((0..270).map(async |_| Kiosk::connect(gateway).order().await.unwrap())).await;
        Wait::secs(5)
            .until(|| sessions(&fleet.nodes[0]) == 256)
            .await;
    });
}

#[test]
fn kept_client_looks_new_to_its_next_handle() {
    with_kiosk(async |_, gateway| {
        let first = Kiosk::connect(gateway);
        let version = first.version();
        first.order().await.unwrap();
        drop(first);
        let other: KioskClient = Kiosk::group_builder(gateway).key("other").connect().into();
        other.order().await.unwrap_err();
        drop(other);

        let next = Kiosk::connect(gateway);
        assert!(next.is_online());
        assert_eq!(next.version(), version);
        assert_eq!(gateway.status().groups[0].commands.outcomes["ok"], 0);
        let events = next.events();
        drop(next);
        let events: Vec<_> = within(events.collect()).await;
        assert!(events.contains(&Event::Online), "{events:?}");

        Kiosk::connect(gateway).order().await.unwrap();
        Kiosk::join(gateway).order().await.unwrap();
    });
}

#[test]
fn kept_client_of_a_lost_group_does_no_harm() {
    with_kiosk(async |fleet, gateway| {
        let held = Kiosk::connect(gateway);
        Kiosk::connect(gateway).order().await.unwrap();
        join_all(fleet.nodes[..GATEWAY].iter().map(Network::shutdown)).await;
        until(|| !held.is_online() && gateway.discovery().catalog().is_empty()).await;
        drop(held);
        assert_eq!(gateway.status().groups, []);
        let problems = gateway.health().problems;
        assert!(
            problems
                .iter()
                .all(|it| it.subject.name != "sessions-kiosk"),
            "{problems:?}"
        );
        timeout(Duration::from_millis(100), gateway.shutdown())
            .await
            .unwrap();
    });
}

/// Accepts the tickets with this text.
struct Badge(&'static str);

impl TicketValidator for Badge {
    fn class(&self) -> &'static str {
        "badge"
    }

    fn validate(
        &self,
        ticket: &AccessTicket,
        _: &Entry,
        _: SystemTime,
    ) -> Result<Validity, Rejection> {
        match ticket.data == self.0 {
            true => Ok(Validity::Unlimited),
            false => Err(Rejection::Invalid("another badge".into())),
        }
    }
}

#[test]
fn kept_client_obeys_the_next_validator() {
    simulate(1, 2, async |fleet| {
        for node in &fleet.nodes {
            let ticket = AccessTicket {
                class: "badge".into(),
                data: "red".into(),
            };
            node.discovery().add_ticket(ticket).unwrap();
        }
        let builder = |at: usize, text| {
            Kiosk::group_builder(&fleet.nodes[at])
                .founders(1)
                .ticket(Badge(text))
        };
        builder(0, "red").join().when().online().await;
        let connect = |text| KioskClient::from(builder(1, text).connect());
        connect("red").when().online().await;
        assert!(connect("red").is_online());
        connect("blue").order().await.unwrap_err();
    });
}
