//! Renewals never fill the entry, and interrupt nothing.

use mosaik::tickets::AccessTicket;
use mosaik_tests::{Fleet, machines::Counter, simulate};

use super::{HOUR, SECOND, give, issuer, opaque, validator};

fn carried(fleet: &Fleet) -> Vec<AccessTicket> {
    fleet.nodes[0].discovery().me().tickets().to_vec()
}

#[test]
#[ignore = "long"]
fn renewals_by_either_call_keep_a_client_online() {
    simulate(1, 2, async |fleet| {
        give(&fleet, 0, issuer(), SECOND * 9);
        give(&fleet, 1, issuer(), HOUR);
        let group = |at: usize| {
            fleet.nodes[at]
                .groups()
                .builder::<Counter>("renewed")
                .ticket(validator())
        };
        let (_member, client) = (group(1).join(), group(0).connect());
        client.when().online().await;
        let renewed = async {
            for serial in 0..80 {
                give(&fleet, 0, issuer().claim("serial", serial), SECOND);
                assert!(carried(&fleet).len() < 16);
                fleet.world.sleep(SECOND / 2).await;
            }
            for _ in 0..80 {
                let peer = fleet.hosts[0].peer();
                let next = [issuer().issue(peer, SECOND).unwrap()];
                fleet.nodes[0]
                    .discovery()
                    .replace_tickets(next.clone())
                    .unwrap();
                assert_eq!(carried(&fleet), next);
                fleet.world.sleep(SECOND / 2).await;
            }
        };
        tokio::select! {
            biased;
            _ = client.when().offline() => panic!("a renewal has interrupted the client"),
            () = renewed => {}
        }
    });
}

#[test]
fn expired_token_leaves_unless_it_is_the_last() {
    simulate(1, 1, async |fleet| {
        let last = give(&fleet, 0, issuer().class("other"), SECOND);
        let in_leeway = give(&fleet, 0, issuer().claim("role", "clerk"), SECOND);
        give(&fleet, 0, issuer(), SECOND);
        fleet.world.sleep(SECOND * 2).await;
        let next = give(&fleet, 0, issuer(), HOUR);
        assert_eq!(carried(&fleet), [last.clone(), in_leeway, next.clone()]);
        fleet.world.sleep(SECOND * 30).await;
        assert_eq!(carried(&fleet), [last, next]);
    });
}

#[test]
fn early_renewals_displace_only_their_predecessors() {
    simulate(1, 1, async |fleet| {
        let other_role = give(&fleet, 0, issuer().claim("role", "clerk"), HOUR);
        for id in 0..70 {
            give(&fleet, 0, issuer().claim("jti", id), HOUR);
        }
        assert_eq!(carried(&fleet)[0], other_role);
    });
}

#[test]
fn entry_full_of_needed_tokens_refuses_another() {
    simulate(1, 1, async |fleet| {
        let node = &fleet.nodes[0];
        let add = |role| {
            let ticket = issuer().claim("role", role).issue(node.local().id(), HOUR);
            node.discovery().add_ticket(ticket.unwrap())
        };
        for door in ["front", "back", "vault"] {
            node.discovery().add_ticket(opaque("badge", door)).unwrap();
        }
        (3..64).try_for_each(add).unwrap();
        let before = carried(&fleet);
        assert!(add(64).unwrap_err().to_string().contains("65 tickets"));
        assert_eq!(carried(&fleet), before);
    });
}

#[test]
#[ignore = "long"]
fn custom_tickets_of_any_size_renew_for_ever() {
    for size in [1, 5000] {
        simulate(1, 1, async |fleet| {
            let discovery = fleet.nodes[0].discovery();
            let quote = |serial: u8| opaque("quote", vec![serial; size]);
            discovery.add_ticket(opaque("badge", "b")).unwrap();
            (0..70)
                .try_for_each(|it| discovery.add_ticket(quote(it)))
                .unwrap();
            let before = carried(&fleet);
            assert!(before.ends_with(&[quote(68), quote(69)]));

            let huge = opaque("quote", vec![0; 70_000]);
            discovery.add_ticket(huge.clone()).unwrap_err();
            discovery.replace_tickets([huge]).unwrap_err();
            assert_eq!(carried(&fleet), before);

            discovery.replace_tickets([quote(1), quote(2)]).unwrap();
            assert_eq!(carried(&fleet), [opaque("badge", "b"), quote(1), quote(2)]);
        });
    }
}
