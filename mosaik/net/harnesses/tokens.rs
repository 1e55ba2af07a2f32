//! Harnesses for JWTs, and for their keys in PEM and JWK.

use std::{
    sync::LazyLock,
    time::{Duration, UNIX_EPOCH},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use hmac::{Hmac, KeyInit as _, Mac as _};
use mosaik_base::fuzz::harness;

use crate::{
    discovery::{Entry, fuzz::entry},
    tickets::{AccessTicket, Algorithm, Jwt, JwtIssuer, JwtKeySet, TicketValidator as _},
};

macro_rules! key_file {
    ($name:literal) => {
        include_str!(concat!("../src/tickets/jwt/keys/", $name))
    };
}

/// One algorithm for each type of key, with files that hold such a key.
const KEYS: [(Algorithm, &[&str]); 6] = [
    (
        Algorithm::EdDsa,
        &[key_file!("ed.pem"), key_file!("ed.pub.pem")],
    ),
    (
        Algorithm::Es256,
        &[key_file!("ec.sec1.pem"), key_file!("ec.crt.pem")],
    ),
    (Algorithm::Es256K, &[key_file!("k256.pem")]),
    (Algorithm::Es384, &[key_file!("rfc6979-p384.pub.pem")]),
    (Algorithm::Ps256, &[key_file!("rsa.pub.pem")]),
    (
        Algorithm::Rs256,
        &[key_file!("rsa.pem"), key_file!("rsa.pkcs1.pub.pem")],
    ),
];

static HOLDER: LazyLock<Entry> = LazyLock::new(entry);

harness!("tokens", token, || vec![sign(&unsigned()).unwrap()]);

fn token(bytes: &[u8]) -> Option<()> {
    static JWT: LazyLock<Jwt> = LazyLock::new(|| {
        let keys = JwtKeySet::from_json(key_file!("set.json")).unwrap();
        Jwt::key_set(keys).issuer("i").audience("a").claim("c", 1)
    });
    let ticket = AccessTicket {
        class: "jwt".into(),
        data: bytes.to_vec().into(),
    };
    let now = UNIX_EPOCH + Duration::from_secs(1000);
    let validity = JWT.validate(&ticket, &HOLDER, now);
    validity.map_err(|why| why.to_string()).ok().map(drop)
}

harness!("tokens", signed_token, || vec![unsigned()]);

fn signed_token(bytes: &[u8]) -> Option<()> {
    token(&sign(bytes)?)
}

/// A header and claims, on two lines.
fn unsigned() -> Vec<u8> {
    let header = r#"{"alg":"HS256","kid":"oct","crit":["b64"],"b64":true}"#;
    let claims = r#""iss":"i","aud":["a"],"c":1,"nbf":1e1,"exp":2.5e10"#;
    format!("{header}\n{{\"sub\":\"{}\",{claims}}}", HOLDER.peer()).into()
}

/// Signs two lines with the secret in `set.json`.
fn sign(lines: &[u8]) -> Option<Vec<u8>> {
    let (header, claims) = lines.split_at(lines.iter().position(|byte| *byte == b'\n')?);
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(&claims[1..]));
    let mac = Hmac::<sha2::Sha256>::new_from_slice(&b"0123456789abcdef".repeat(4)).unwrap();
    let signature = mac.chain_update(&message).finalize().into_bytes();
    Some(format!("{message}.{}", BASE64.encode(signature)).into())
}

harness!("tokens", key_set, || {
    let keys = key_file!("set.json").lines();
    let keys = keys.filter(|line| line.contains("kty"));
    let set = |key: &str| format!("{{\"keys\":[{}]}}", key.trim_matches([' ', ','])).into();
    keys.map(set).collect()
});

fn key_set(bytes: &[u8]) -> Option<()> {
    JwtKeySet::from_json(bytes).ok().map(drop)
}

harness!("tokens", pem_key, || key_seeds(|file| file.into()));

/// The first byte selects the algorithm.
fn pem_key(bytes: &[u8]) -> Option<()> {
    let (selector, file) = bytes.split_first()?;
    let (algorithm, _) = KEYS[usize::from(*selector) % KEYS.len()];
    let is_public = Jwt::public_key(algorithm, file).is_ok();
    let is_private = JwtIssuer::private_key(algorithm, file).is_ok();
    (is_public || is_private).then_some(())
}

harness!("tokens", der_key, || {
    key_seeds(|file| pem::parse(file).unwrap().into_contents())
});

/// Wraps DER in PEM. The label does not decide how a key is read.
fn der_key(bytes: &[u8]) -> Option<()> {
    let (selector, der) = bytes.split_at_checked(1)?;
    let file = pem::encode(&pem::Pem::new("PUBLIC KEY", der));
    pem_key(&[selector, file.as_bytes()].concat())
}

fn key_seeds(convert: fn(&str) -> Vec<u8>) -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (selector, (_, files)) in (0..).zip(KEYS) {
        seeds.extend(
            files
                .iter()
                .map(|file| [vec![selector], convert(file)].concat()),
        );
    }
    seeds
}
