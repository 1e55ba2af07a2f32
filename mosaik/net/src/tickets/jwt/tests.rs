//! Tests of token validation and rejection messages.

mod key_files;
mod key_sets;
mod vectors;

use std::assert_matches;

use data_encoding::BASE64URL_NOPAD;
use mosaik_base::id::SecretKey;

use super::*;

const EC: [&str; 2] = [include_str!("keys/ec.pem"), include_str!("keys/ec.pub.pem")];
const P384: [&str; 2] = [
    include_str!("keys/rfc6979-p384.pem"),
    include_str!("keys/rfc6979-p384.pub.pem"),
];
const K256: [&str; 2] = [
    include_str!("keys/k256.pem"),
    include_str!("keys/k256.pub.pem"),
];
const ED: [&str; 2] = [include_str!("keys/ed.pem"), include_str!("keys/ed.pub.pem")];
const RSA: [&str; 2] = [
    include_str!("keys/rsa.pem"),
    include_str!("keys/rsa.pub.pem"),
];
/// Long enough for each HMAC algorithm.
const SECRET: &str = "s3cret-s3cret-s3cret-s3cret-s3cret-s3cret-s3cret-s3cret-s3cret-s3cret";
const MINUTE: Duration = Duration::from_secs(60);

fn checker() -> Jwt {
    Jwt::secret(Algorithm::Hs256, SECRET).unwrap()
}

fn issuer() -> JwtIssuer {
    JwtIssuer::secret(Algorithm::Hs256, SECRET).unwrap()
}

fn key() -> SecretKey {
    SecretKey::from_bytes([1; 32])
}

fn check_at(jwt: &Jwt, ticket: &AccessTicket, now: SystemTime) -> Result<Validity, Rejection> {
    let holder = Entry::carrying(vec![ticket.clone()], &key());
    jwt.validate(ticket, &holder, now)
}

fn check(jwt: &Jwt, ticket: &AccessTicket) -> Result<Validity, Rejection> {
    check_at(
        jwt,
        ticket,
        UNIX_EPOCH + Duration::from_millis(rt::unix_millis()),
    )
}

fn invalid(jwt: &Jwt, ticket: &AccessTicket) -> String {
    match check(jwt, ticket) {
        Err(Rejection::Invalid(why)) => why,
        other => panic!("{other:?}"),
    }
}

/// A token of exactly these claims.
fn token(claims: &Value) -> AccessTicket {
    ticket(token::sign(claims, &issuer().key, "JWT", None).unwrap())
}

fn ticket(token: impl Into<Bytes>) -> AccessTicket {
    AccessTicket {
        class: "jwt".into(),
        data: token.into(),
    }
}

#[test]
fn every_algorithm_signs_and_checks() {
    let pairs = [
        (Algorithm::Es256, EC),
        (Algorithm::Es384, P384),
        (Algorithm::Es256K, K256),
        (Algorithm::EdDsa, ED),
        (Algorithm::Rs256, RSA),
        (Algorithm::Rs384, RSA),
        (Algorithm::Rs512, RSA),
        (Algorithm::Ps256, RSA),
        (Algorithm::Ps384, RSA),
        (Algorithm::Ps512, RSA),
    ];
    let pairs = pairs.map(|(algorithm, [private, public])| {
        let issuer = JwtIssuer::private_key(algorithm, private).unwrap();
        (issuer, Jwt::public_key(algorithm, public).unwrap())
    });
    let secrets = [Algorithm::Hs256, Algorithm::Hs384, Algorithm::Hs512].map(|algorithm| {
        let issuer = JwtIssuer::secret(algorithm, SECRET).unwrap();
        (issuer, Jwt::secret(algorithm, SECRET).unwrap())
    });
    let all: Vec<_> = pairs.into_iter().chain(secrets).collect();
    for (i, (issuer, _)) in all.iter().enumerate() {
        let ticket = issuer.issue(key().peer(), MINUTE).unwrap();
        for (j, (_, jwt)) in all.iter().enumerate() {
            let checked = check(jwt, &ticket);
            assert_eq!(checked.is_ok(), i == j, "{i} {j}: {checked:?}");
        }
    }
}

#[test]
fn wrong_key_kind_is_refused() {
    let kind = |result: Result<Jwt, JwtError>| matches!(result, Err(JwtError::Kind(_)));
    assert!(kind(Jwt::secret(Algorithm::Es256, SECRET)));
    assert!(kind(Jwt::public_key(Algorithm::Hs256, EC[1])));
    for (algorithm, pem) in [
        (Algorithm::Es256, RSA[1]),
        (Algorithm::Rs256, EC[1]),
        (Algorithm::EdDsa, "no key"),
    ] {
        let refused = Jwt::public_key(algorithm, pem);
        assert_matches!(refused, Err(JwtError::Key(_)));
        let refused = JwtIssuer::private_key(algorithm, pem);
        assert_matches!(refused, Err(JwtError::Key(_)));
    }
    let refused = Jwt::secret(Algorithm::Hs256, "").unwrap_err();
    assert_eq!(
        refused.to_string(),
        "the key cannot be used: the secret has 0 bytes, but Hs256 takes at least 32; make one with `openssl rand -hex 32`"
    );
    assert_eq!(
        JwtError::Kind(Algorithm::Es256).to_string(),
        "Es256 takes a key in PEM"
    );
}

#[test]
fn token_is_valid_only_for_its_holder() {
    let ticket = issuer().issue(key().peer(), MINUTE).unwrap();
    assert!(check(&checker(), &ticket).is_ok());
    let other = SecretKey::from_bytes([2; 32]);
    let holder = Entry::carrying(vec![ticket.clone()], &other);
    let stolen = checker().validate(
        &ticket,
        &holder,
        UNIX_EPOCH + Duration::from_millis(rt::unix_millis()),
    );
    let why = "its subject (`sub`) is not the peer that carries it".to_owned();
    assert_eq!(stolen, Err(Rejection::Invalid(why)));
    let nobodys = token(&serde_json::json!({ "exp": 4_000_000_000_u64 }));
    assert_eq!(invalid(&checker(), &nobodys), "it has no claim `sub`");
}

#[test]
fn token_is_valid_between_nbf_and_exp() {
    let exact = checker().leeway(Duration::ZERO);
    let peer = key().peer().to_string();
    let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
    let ticket = token(&serde_json::json!({ "sub": peer, "nbf": 1000, "exp": 2000 }));
    assert_eq!(
        check_at(&exact, &ticket, at(999)),
        Err(Rejection::NotYet(at(1000)))
    );
    for now in [1000, 1999] {
        assert_eq!(
            check_at(&exact, &ticket, at(now)),
            Ok(Validity::Until(at(2000)))
        );
    }
    assert_eq!(
        check_at(&exact, &ticket, at(2000)),
        Err(Rejection::Expired(at(2000)))
    );
    // The default leeway tolerates clock skew.
    assert_eq!(
        check_at(&checker(), &ticket, at(996)),
        Ok(Validity::Until(at(2005)))
    );
    let endless = token(&serde_json::json!({ "sub": peer }));
    assert_eq!(invalid(&exact, &endless), "it has no expiry time (`exp`)");
    let unlimited = checker().unlimited();
    assert_eq!(check(&unlimited, &endless), Ok(Validity::Unlimited));
    assert!(check_at(&unlimited, &ticket, at(2006)).is_err());
    let far = token(&serde_json::json!({ "sub": peer, "exp": 1e300 }));
    assert_eq!(check(&exact, &far), Ok(Validity::Unlimited));
    let never = token(&serde_json::json!({ "sub": peer, "exp": 1e300, "nbf": 1e300 }));
    assert_eq!(invalid(&exact, &never), "its `nbf` is out of range");
    let always = token(&serde_json::json!({ "sub": peer, "exp": 2000, "nbf": -1 }));
    assert!(check_at(&exact, &always, at(1)).is_ok());
    let past = token(&serde_json::json!({ "sub": peer, "exp": -1 }));
    assert!(check_at(&exact, &past, at(1)).is_err());
}

#[test]
fn required_claims_are_enforced() {
    let asked = checker()
        .issuer("ops")
        .audience("desk")
        .claim("role", "trader");
    let good = issuer()
        .issuer("ops")
        .audience("desk")
        .claim("role", "trader");
    let issue = |issuer: &JwtIssuer| issuer.issue(key().peer(), MINUTE).unwrap();
    assert!(check(&asked, &issue(&good)).is_ok());
    for (other, why) in [
        (
            good.clone().issuer("x"),
            "it is from another issuer (`iss`)".to_owned(),
        ),
        (
            good.clone().audience("x"),
            "it is for another audience (`aud`)".into(),
        ),
        (
            good.clone().claim("role", "clerk"),
            "its claim `role` is not \"trader\"".into(),
        ),
        (issuer().audience("desk"), "it has no claim `iss`".into()),
    ] {
        assert_eq!(invalid(&asked, &issue(&other)), why);
    }
    // A token with an audience is valid only for that audience.
    let addressed = issue(&issuer().audience("desk"));
    assert_eq!(
        invalid(&checker(), &addressed),
        "it is for another audience (`aud`)"
    );
    // Custom claims cannot override `sub` and `exp`.
    let forged = issue(&issuer().claim("sub", "x").claim("exp", 1));
    assert!(check(&checker(), &forged).is_ok());
}

#[test]
fn keys_can_be_replaced() {
    let next = Jwt::public_key(Algorithm::Es256, EC[1]).unwrap();
    let both = checker().or_key_of(next);
    let old = issuer().issue(key().peer(), MINUTE).unwrap();
    let new = JwtIssuer::private_key(Algorithm::Es256, EC[0]).unwrap();
    let new = new.issue(key().peer(), MINUTE).unwrap();
    assert!(check(&both, &old).is_ok() && check(&both, &new).is_ok());
    assert_eq!(
        invalid(&checker(), &new),
        "it is signed by another algorithm"
    );
}

#[test]
fn garbage_is_rejected_with_reason() {
    for garbage in [&b""[..], b"a.b.c", b"....", &[0xff; 100], b"e30.e30.e30"] {
        let why = invalid(&checker(), &ticket(garbage));
        assert!(why.starts_with("it "), "{why}");
    }
    let mut cut = issuer().issue(key().peer(), MINUTE).unwrap();
    cut.data.truncate(cut.data.len() - 3);
    invalid(&checker(), &cut);
    // An unsigned token with the algorithm `none`.
    invalid(&checker(), &ticket("eyJhbGciOiJub25lIn0.eyJzdWIiOiJ4In0."));
}

#[test]
fn keys_are_not_printed() {
    let text = format!("{:?} {:?}", checker(), issuer());
    assert!(!text.contains("s3cret"), "{text}");
}

#[test]
fn public_key_as_hmac_secret_is_rejected() {
    let forger = JwtIssuer::secret(Algorithm::Hs256, EC[1]).unwrap();
    let forged = forger.issue(key().peer(), MINUTE).unwrap();
    let jwt = Jwt::public_key(Algorithm::Es256, EC[1]).unwrap();
    assert_eq!(invalid(&jwt, &forged), "it is signed by another algorithm");
    // The forgery also fails if the validator has an HMAC key too.
    let both = jwt.or_key_of(checker());
    assert_eq!(invalid(&both, &forged), "it is not signed with the key");
}

#[test]
fn certificate_in_pem_checks_tokens_of_its_key() {
    let jwt = Jwt::public_key(Algorithm::Es256, include_str!("keys/ec.crt.pem")).unwrap();
    let issuer = JwtIssuer::private_key(Algorithm::Es256, EC[0]).unwrap();
    let ticket = issuer.issue(key().peer(), MINUTE).unwrap();
    assert!(check(&jwt, &ticket).is_ok());
}

#[test]
fn token_with_final_line_end_is_accepted() {
    let good = issuer().issue(key().peer(), MINUTE).unwrap();
    let with = |end: &str| ticket([&good.data, end.as_bytes()].concat());
    for end in ["\n", "\r\n"] {
        assert!(check(&checker(), &with(end)).is_ok(), "{end:?}");
    }
    invalid(&checker(), &with("\nA"));
}

#[test]
fn issued_header_has_key_id_only_if_set() {
    let signer = JwtIssuer::private_key(Algorithm::EdDsa, ED[0]).unwrap();
    for (signer, header) in [
        (signer.clone(), r#"{"typ":"JWT","alg":"EdDSA"}"#),
        (
            signer.key_id("1"),
            r#"{"typ":"JWT","alg":"EdDSA","kid":"1"}"#,
        ),
    ] {
        let token = signer.issue(key().peer(), MINUTE).unwrap().data;
        let start = format!("{}.", BASE64URL_NOPAD.encode(header.as_bytes()));
        assert!(token.starts_with(start.as_bytes()), "{header}");
    }
}

#[test]
fn issuer_rejects_start_time_that_is_no_number() {
    let dated = issuer().claim("nbf", "2030-01-01");
    let error = dated.issue(key().peer(), MINUTE).unwrap_err();
    assert!(error.to_string().contains("`nbf`"), "{error}");
}

#[test]
fn damaged_token_is_refused_without_panic() {
    let good = issuer().issue(key().peer(), MINUTE).unwrap();
    for at in 0..good.data.len() {
        invalid(&checker(), &ticket(good.data.slice(..at)));
        let mut damaged = good.data.to_vec();
        damaged[at] = b'!';
        invalid(&checker(), &ticket(damaged));
    }
}

#[test]
fn damaged_key_does_not_panic() {
    let damage = |pem: &str, at: usize| {
        let mut damaged = pem.as_bytes().to_vec();
        damaged[at] = b'A';
        damaged
    };
    for (algorithm, [private, public]) in [(Algorithm::Es256, EC), (Algorithm::EdDsa, ED)] {
        let issuer = JwtIssuer::private_key(algorithm, private).unwrap();
        let good = issuer.issue(key().peer(), MINUTE).unwrap();
        for at in 0..public.len() {
            // Some corruption is harmless, for example at the end of a line.
            if let Ok(jwt) = Jwt::public_key(algorithm, damage(public, at)) {
                drop(check(&jwt, &good));
            }
        }
    }
    for at in 0..ED[0].len() {
        if let Ok(issuer) = JwtIssuer::private_key(Algorithm::EdDsa, damage(ED[0], at)) {
            drop(issuer.issue(key().peer(), MINUTE));
        }
    }
}

#[test]
fn header_is_checked_against_the_standard() {
    let peer = key().peer().to_string();
    let claims = serde_json::json!({ "sub": peer, "exp": 4_000_000_000_u64 }).to_string();
    let check = |header: &str| {
        let [header, claims] =
            [header, claims.as_str()].map(|part| BASE64URL_NOPAD.encode(part.as_bytes()));
        let message = format!("{header}.{claims}");
        let signature = issuer().key.sign(message.as_bytes()).unwrap();
        let token = format!("{message}.{}", BASE64URL_NOPAD.encode(&signature));
        check(&checker(), &ticket(token)).map_err(|why| why.to_string())
    };
    for header in [
        r#"{"alg":"HS256"}"#,
        r#"{"typ":"at+jwt","alg":"HS256","kid":"1","other":2}"#,
        r#"{"alg":"HS256","crit":["b64"],"b64":true}"#,
    ] {
        assert!(check(header).is_ok(), "{header}: {:?}", check(header));
    }
    for (header, why) in [
        (r#"{"alg":"HS256","b64":false}"#, "InvalidToken"),
        (r#"{"alg":"HS256","crit":[]}"#, "InvalidToken"),
        (r#"{"alg":"HS256","crit":["b64"]}"#, "InvalidToken"),
        (r#"{"alg":"HS256","crit":["exp"],"exp":1}"#, "InvalidToken"),
        (r#"{"alg":"HS256","kid":1}"#, "JSON error: invalid type"),
        (r#"{"alg":"none"}"#, "JSON error: unknown variant `none`"),
        ("{}", "JSON error: missing field `alg`"),
        ("{", "JSON error: EOF"),
    ] {
        let said = check(header).unwrap_err();
        let why = format!("it is not a valid token: {why}");
        assert!(said.starts_with(&why), "{header}: {said}");
    }
}

#[test]
fn issuer_and_audience_in_lists_are_found() {
    let claims = |iss: Value, aud: Value| {
        let peer = key().peer().to_string();
        token(&serde_json::json!({ "sub": peer, "exp": 4_000_000_000_u64, "iss": iss, "aud": aud }))
    };
    let asked = checker().issuer("ops").audience("desk");
    let lists = claims(vec!["ops", "x"].into(), vec!["y", "desk"].into());
    assert!(check(&asked, &lists).is_ok());
    for (iss, aud, why) in [
        (
            vec!["x"].into(),
            "desk".into(),
            "it is from another issuer (`iss`)",
        ),
        (1.into(), "desk".into(), "it has no claim `iss`"),
        ("ops".into(), Value::Null, "it has no claim `aud`"),
        ("ops".into(), vec![1].into(), "it has no claim `aud`"),
    ] {
        assert_eq!(invalid(&asked, &claims(iss, aud)), why);
    }
    // A validator without an audience accepts only tokens without an audience.
    let nobody = "it is for another audience (`aud`)";
    let unknown = "it is not a valid token: Invalid format for claim: aud";
    assert!(check(&checker(), &claims(1.into(), Value::Null)).is_ok());
    for (aud, why) in [(Value::Array(vec![]), nobody), (1.into(), unknown)] {
        assert_eq!(invalid(&checker(), &claims("ops".into(), aud)), why);
    }
}
