//! Key sets: reading them, selecting a key, and replacing the keys.

use std::panic::{RefUnwindSafe, UnwindSafe};

use serde_json::json;

use super::{Algorithm::*, *};
use crate::tickets::{Authorization, RequiredTickets, until};

/// The public keys of the PEM files, and a secret, as Node.js exports them.
const SET: &str = include_str!("../keys/set.json");
/// Tokens that Node.js has signed with those keys. The ES256K tokens have a low and a high `s`.
const TOKENS: &str = include_str!("../keys/set.tokens");

/// A key of `SET`, with some members changed.
fn jwk(id: &str, changes: Value) -> Value {
    let set: Value = serde_json::from_str(SET).unwrap();
    let mut keys = set["keys"].as_array().unwrap().iter();
    let mut jwk = keys.find(|jwk| jwk["kid"] == id).unwrap().clone();
    for (name, value) in changes.as_object().unwrap() {
        jwk[name] = value.clone();
    }
    jwk
}

fn document(keys: &[Value]) -> String {
    json!({ "keys": keys }).to_string()
}

fn only(id: &str) -> String {
    document(&[jwk(id, json!({}))])
}

fn validator(json: &str) -> Jwt {
    Jwt::key_set(JwtKeySet::from_json(json).unwrap())
}

fn signed(algorithm: Algorithm, [private, _]: [&str; 2], id: Option<&str>) -> AccessTicket {
    let issuer = JwtIssuer::private_key(algorithm, private).unwrap();
    let issuer = id.into_iter().fold(issuer, JwtIssuer::key_id);
    issuer.issue(key().peer(), MINUTE).unwrap()
}

#[test]
fn tokens_of_another_library_are_verified() {
    let jwt = validator(&format!("\u{feff}{SET}"));
    assert_eq!(TOKENS.lines().count(), 15);
    for token in TOKENS.lines() {
        let open = |token: &str| jwt.open(&Unverified::parse(token.as_bytes()).unwrap());
        assert_eq!(open(token).unwrap(), b"{}", "{token}");
        let forged = open(&token.replace(".e30.", ".W10."));
        assert!(matches!(forged, Err(Fault::Signature)), "{token}");
    }
}

#[test]
fn key_id_selects_the_key() {
    let other = json!({ "kid": "other", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" });
    let jwt = validator(&document(&[
        jwk("ed", other),
        jwk("p256", json!({ "kid": "ed" })),
        jwk("ed", json!({})),
        jwk("k256", json!({ "kid": null })),
    ]));
    for ticket in [
        signed(EdDsa, ED, Some("ed")),
        signed(EdDsa, ED, None),
        signed(Es256, EC, Some("ed")),
        signed(Es256K, K256, None),
    ] {
        assert!(check(&jwt, &ticket).is_ok(), "{ticket:?}");
    }
    let unknown = "its key id (`kid`) is not in the key set";
    for (ticket, why) in [
        (
            signed(EdDsa, ED, Some("other")),
            "it is not signed with the key",
        ),
        (signed(EdDsa, ED, Some("gone")), unknown),
        (signed(Es256K, K256, Some("k256")), unknown),
        (
            signed(Es384, P384, None),
            "it is signed by another algorithm",
        ),
    ] {
        assert_eq!(invalid(&jwt, &ticket), why);
    }
    // A key outside a set has no id, and verifies tokens with any id.
    let both = jwt.or_key_of(Jwt::public_key(EdDsa, ED[1]).unwrap());
    assert!(check(&both, &signed(EdDsa, ED, Some("gone"))).is_ok());
}

#[test]
fn token_cannot_choose_the_algorithm_of_a_key() {
    let rsa = jwk(
        "rsa",
        json!({ "alg": "PS256", "use": "sig", "key_ops": ["verify"] }),
    );
    let jwt = validator(&document(&[rsa]));
    assert!(check(&jwt, &signed(Ps256, RSA, Some("rsa"))).is_ok());
    let why = "it is signed by another algorithm";
    assert_eq!(invalid(&jwt, &signed(Rs256, RSA, Some("rsa"))), why);
    let public = jwk("ed", json!({}))["x"].as_str().unwrap().to_owned();
    let public = BASE64URL_NOPAD.decode(public.as_bytes()).unwrap();
    let forger = JwtIssuer::secret(Hs256, public).unwrap().key_id("ed");
    let forged = forger.issue(key().peer(), MINUTE).unwrap();
    assert_eq!(invalid(&validator(SET), &forged), why);
}

#[test]
fn spiffe_bundle_verifies_only_with_its_token_keys() {
    let jwt = validator(&document(&[
        jwk("p256", json!({ "use": "jwt-svid" })),
        jwk("ed", json!({ "use": "x509-svid" })),
    ]));
    assert!(check(&jwt, &signed(Es256, EC, Some("p256"))).is_ok());
    assert!(check(&jwt, &signed(EdDsa, ED, Some("ed"))).is_err());
}

#[test]
fn unusable_key_is_skipped() {
    let good = signed(EdDsa, ED, None);
    let bad = signed(Es256, EC, None);
    for (id, changes, why) in [
        ("p256", json!({ "use": "enc" }), "(`use`)"),
        ("p256", json!({ "key_ops": ["sign"] }), "(`key_ops`)"),
        (
            "p256",
            json!({ "key_ops": "verify" }),
            "`key_ops` is missing or",
        ),
        ("p256", json!({ "kty": "AKP" }), "`kty` is not supported"),
        ("p256", json!({ "crv": "P-521" }), "`crv` is not supported"),
        ("p256", json!({ "crv": "secp256k1" }), "damaged"),
        (
            "p256",
            json!({ "alg": "ECDH-ES" }),
            "`alg` is not supported",
        ),
        (
            "p256",
            json!({ "alg": "HS256", "k": "AAAA" }),
            "Hs256 takes a secret",
        ),
        ("p256", json!({ "d": "AAAA" }), "private key"),
        ("p256", json!({ "kid": 1 }), "`kid` is missing or"),
        ("p256", json!({ "y": null }), "`y` is missing or"),
        ("p384", json!({ "crv": "P-256" }), "`x` is missing or"),
        ("rsa", json!({ "n": "AQAB" }), "17 bits"),
        ("rsa", json!({ "e": "" }), "damaged"),
        ("oct", json!({ "k": "" }), "the secret has 0 bytes"),
        ("oct", json!({ "k": "AAAA" }), "the secret has 3 bytes"),
    ] {
        let keys = [jwk(id, changes), json!(1), jwk("ed", json!({}))];
        let refused = JwtKeySet::from_json(document(&keys[..1])).unwrap_err();
        assert!(refused.to_string().contains(why), "{why}: {refused}");
        let jwt = validator(&document(&keys));
        assert!(
            check(&jwt, &good).is_ok() && check(&jwt, &bad).is_err(),
            "{why}"
        );
    }
}

#[test]
fn secret_in_a_set_verifies_only_what_it_is_long_for() {
    let secret = [0; 32];
    let short = jwk("oct", json!({ "k": BASE64URL_NOPAD.encode(&secret) }));
    let jwt = validator(&document(&[short]));
    let signed_by = |algorithm, secret: &[u8]| {
        let issuer = JwtIssuer::secret(algorithm, secret).unwrap();
        issuer.issue(key().peer(), MINUTE).unwrap()
    };
    assert!(check(&jwt, &signed_by(Hs256, &secret)).is_ok());
    // HMAC pads its key with zeros, so this is the same key.
    let longer_hash = signed_by(Hs512, &[0; 64]);
    assert_eq!(
        invalid(&jwt, &longer_hash),
        "it is signed by another algorithm"
    );
}

#[test]
fn padded_modulus_in_standard_base64_is_read() {
    let modulus = jwk("rsa", json!({}))["n"].as_str().unwrap().to_owned();
    let modulus = [vec![0], BASE64URL_NOPAD.decode(modulus.as_bytes()).unwrap()].concat();
    let rsa = jwk(
        "rsa",
        json!({ "n": data_encoding::BASE64.encode(&modulus) }),
    );
    assert!(check(&validator(&document(&[rsa])), &signed(Rs256, RSA, None)).is_ok());
}

#[test]
fn bad_replacement_keeps_the_keys() {
    let keys = JwtKeySet::from_json(only("ed")).unwrap();
    let jwt = Jwt::key_set(keys.clone());
    let many = document(&vec![jwk("oct", json!({})); 257]);
    for json in [
        "",
        "<html>",
        "[]",
        "{}",
        r#"{"keys":[]}"#,
        r#"{"keys":[{}]}"#,
        &many,
    ] {
        assert!(
            matches!(keys.replace(json), Err(JwtError::KeySet(_))),
            "{json}"
        );
        assert!(check(&jwt, &signed(EdDsa, ED, Some("ed"))).is_ok());
        assert_eq!(jwt.keys_revision(), Some(0));
    }
}

#[test]
fn replacement_changes_verdicts_at_next_review() {
    let keys = JwtKeySet::from_json(only("ed")).unwrap();
    let mut required = RequiredTickets::new();
    required.require(checker().or_key_of(Jwt::key_set(keys.clone())));
    let old = Entry::carrying(vec![signed(EdDsa, ED, Some("ed"))], &key());
    let new = Entry::carrying(vec![signed(Es256, EC, Some("p256"))], &key());
    let is_soon = |time: Option<_>| time.is_some_and(|time| until(time) < MINUTE / 2);

    let mut admitted = Authorization::check(old.clone(), &required).unwrap();
    let denial = required.check_now(&new).unwrap_err();
    assert!(is_soon(admitted.until()) && is_soon(denial.again));
    // A repeated denial is no news for the peer.
    assert_eq!(required.check(&new, UNIX_EPOCH), Err(denial));

    keys.replace(SET).unwrap();
    assert_eq!(admitted.review(None), Ok(()));
    assert!(required.check_now(&new).is_ok());

    keys.replace(only("p256")).unwrap();
    assert!(admitted.review(None).is_err());
    assert!(required.check_now(&old).is_err());
    // Members compare the classes, so a replacement does not split a group.
    assert!(required.classes().eq(["jwt"]));
}

#[test]
fn fixed_keys_are_not_polled() {
    let mut required = RequiredTickets::new();
    required.require(checker().unlimited());
    let endless = token(&json!({ "sub": key().peer().to_string() }));
    let admitted = Authorization::check(Entry::carrying(vec![endless], &key()), &required);
    assert_eq!(admitted.unwrap().until(), None);
    let refused = required.check_now(&Entry::carrying(vec![ticket("x")], &key()));
    assert_eq!(refused.unwrap_err().again, None);
}

#[test]
fn debug_output_shows_only_key_ids() {
    // Programs rely on these traits, which depend on the private fields.
    fn show(value: impl fmt::Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe) -> String {
        format!("{value:?}")
    }
    let keys = JwtKeySet::from_json(only("oct")).unwrap();
    assert_eq!(
        show(keys.clone()),
        r#"JwtKeySet { ids: [Some("oct")], .. }"#
    );
    assert!(!show((Jwt::key_set(keys), issuer())).contains("key"));
}
