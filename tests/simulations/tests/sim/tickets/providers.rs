//! Tokens in the forms that identity providers issue.

use futures::FutureExt as _;
use mosaik::tickets::{AccessTicket, Algorithm, Jwt, JwtIssuer, JwtKeySet, TicketValidator as _};
use mosaik_tests::{Fleet, simulate};
use serde_json::json;

use super::{HOUR, SECOND, give, issuer, opaque, validator};

fn verdict(fleet: &Fleet, jwt: &Jwt, ticket: &AccessTicket) -> String {
    let holder = fleet.nodes[0].discovery().me();
    let checked = jwt.validate(ticket, &holder, holder.started());
    checked.map_or_else(|why| why.to_string(), |_| "admitted".into())
}

#[track_caller]
fn check(fleet: &Fleet, jwt: &Jwt, issuer: JwtIssuer, expected: &str) {
    let said = verdict(
        fleet,
        jwt,
        &issuer.issue(fleet.hosts[0].peer(), HOUR).unwrap(),
    );
    assert!(said.contains(expected), "{issuer:?}: {said}");
}

#[test]
fn peer_id_may_stand_in_another_claim() {
    simulate(1, 2, async |fleet| {
        let [me, other] = [0, 1].map(|at| fleet.hosts[at].peer().to_string());
        let (jwt, provider) = (validator().peer_claim("peer"), issuer().peer_claim("peer"));
        check(&fleet, &jwt, provider.clone(), "admitted");
        check(&fleet, &jwt, issuer(), "no claim `peer`");
        check(
            &fleet,
            &jwt,
            issuer().claim("peer", &*other),
            "`peer` is not the peer",
        );
        check(
            &fleet,
            &jwt,
            issuer().claim("peer", json!([other, me])),
            "admitted",
        );
        let provider = provider.claim("sub", "account-7");
        check(
            &fleet,
            &validator(),
            provider.clone(),
            "(`sub`) is not the peer",
        );
        check(&fleet, &jwt.claim("sub", "account-7"), provider, "admitted");
        let nested = issuer().claim("ext", json!({ "peer": me }));
        check(
            &fleet,
            &validator().peer_claim("/ext/peer"),
            nested,
            "admitted",
        );
    });
}

#[test]
fn roles_scopes_and_types_match_whole_values() {
    simulate(1, 1, async |fleet| {
        let url = "https://example.org/roles";
        let role = |name| validator().claim_contains(name, "trader");
        let scopes = || validator().scope("read").scope("write");
        for (jwt, name, value, expected) in [
            (
                role("roles"),
                "roles",
                json!(["clerk", "trader"]),
                "admitted",
            ),
            (role("roles"), "roles", json!("trader"), "admitted"),
            (
                role("roles"),
                "roles",
                json!(["traders"]),
                "does not contain",
            ),
            (
                role("roles"),
                "roles",
                json!("former trader"),
                "does not contain",
            ),
            (role("roles"), "role", json!("trader"), "no claim `roles`"),
            (role(url), url, json!(["trader"]), "admitted"),
            (
                role("/realm/roles"),
                "realm",
                json!({ "roles": ["trader"] }),
                "admitted",
            ),
            (
                validator().claim("role", "a"),
                "role",
                json!(["a"]),
                "is not",
            ),
            (scopes(), "scope", json!("write openid read"), "admitted"),
            (scopes(), "scp", json!(["read", "write"]), "admitted"),
            (scopes(), "scope", json!("read write:own"), "scope `write`"),
            (validator().scope("a b"), "scp", json!("b a"), "admitted"),
            (validator().scope(""), "scope", json!(""), "lacks the scope"),
        ] {
            check(&fleet, &jwt, issuer().claim(name, value), expected);
        }
        let jwt = validator().token_type("at+jwt");
        for (typ, expected) in [
            ("at+jwt", "admitted"),
            ("application/AT+JWT", "admitted"),
            ("JWT", "is not `at+jwt`"),
        ] {
            check(&fleet, &jwt, issuer().token_type(typ), expected);
        }
    });
}

#[test]
fn es512_is_refused_by_name() {
    simulate(1, 1, async |fleet| {
        // The header is `{"alg":"ES512"}`.
        let said = verdict(
            &fleet,
            &validator(),
            &opaque("jwt", "eyJhbGciOiJFUzUxMiJ9.e30.AA"),
        );
        assert!(said.contains("ES512, which is not supported"), "{said}");
    });
    let set = JwtKeySet::from_json(r#"{"keys":[{"kty":"EC","crv":"P-521"}]}"#);
    let pem = include_str!("../../../../../mosaik/net/src/tickets/jwt/keys/p521.pub.pem");
    for error in [
        set.unwrap_err(),
        Jwt::public_key(Algorithm::Es384, pem).unwrap_err(),
    ] {
        assert!(error.to_string().contains("ES512"), "{error}");
    }
}

fn key_set(id: &str) -> String {
    json!({ "keys": [{ "kty": "oct", "kid": id, "k": "c2VzYW1l".repeat(6) }] }).to_string()
}

fn signer(id: &str) -> JwtIssuer {
    JwtIssuer::secret(Algorithm::Hs256, "sesame".repeat(6))
        .unwrap()
        .key_id(id)
}

#[test]
fn unknown_key_is_fetched_and_admits_its_holder() {
    simulate(1, 2, async |fleet| {
        let keys = JwtKeySet::from_json(key_set("old")).unwrap();
        let topic = |at: usize| fleet.nodes[at].streams().topic::<u64>("t");
        let producer = topic(0).ticket(Jwt::key_set(keys.clone())).produce();
        let _consumer = topic(1).consume();
        give(&fleet, 1, signer("new"), HOUR);
        assert_eq!(keys.unknown_key().await, "new");
        assert!(!producer.is_online());
        keys.replace(key_set("new")).unwrap();
        tokio::time::timeout(SECOND / 2, producer.when().online())
            .await
            .unwrap();
    });
}

#[test]
fn unknown_keys_cause_few_fetches() {
    simulate(1, 1, async |fleet| {
        let keys = JwtKeySet::from_json(key_set("old")).unwrap();
        let jwt = Jwt::key_set(keys.clone());
        check(&fleet, &jwt, signer("new"), "(`kid`)");
        keys.replace(key_set("new")).unwrap();
        check(
            &fleet,
            &jwt,
            signer("foreign").audience("another"),
            "(`kid`)",
        );
        let ticket = signer("old").issue(fleet.hosts[0].peer(), SECOND).unwrap();
        let holder = fleet.nodes[0].discovery().me();
        let too_late = holder.started() + HOUR;
        jwt.validate(&ticket, &holder, too_late).unwrap_err();
        assert_eq!(keys.unknown_key().now_or_never(), None);

        let began = fleet.world.elapsed();
        for (id, seconds) in [("a", 0), ("b", 10), ("b", 20)] {
            check(&fleet, &jwt, signer(id), "(`kid`)");
            assert_eq!(keys.unknown_key().await, id);
            assert_eq!((fleet.world.elapsed() - began).as_secs(), seconds);
        }
    });
}
