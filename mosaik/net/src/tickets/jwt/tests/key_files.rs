//! Key files as OpenSSL 3.0 writes them, and as editors change them.

use super::{Algorithm::*, *};

macro_rules! pem {
    ($name:literal) => {
        include_str!(concat!("../keys/", $name, ".pem"))
    };
}

/// The file with other line ends, encodings and surroundings.
fn variants(pem: &str) -> Vec<Vec<u8>> {
    let marked = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    vec![
        pem.into(),
        pem.trim_end().into(),
        format!("Bag Attributes\n\n{pem}\nA comment.\n").into(),
        pem.replace('\n', "\n    ").into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.into(),
    ]
}

#[track_caller]
fn check_refused<T: fmt::Debug>(loaded: Result<T, JwtError>, why: &str) {
    let is_refused = matches!(&loaded, Err(JwtError::Key(said)) if said.contains(why));
    assert!(is_refused, "{why}: {loaded:?}");
}

#[test]
fn key_in_every_format_signs_and_verifies() {
    let bundle = [pem!("ec.params"), pem!("ec.crt"), pem!("rsa.crt")].concat();
    let public_first = [EC[1], EC[0], "-----BEGIN DAMAGED-----\n"].concat();
    let mislabeled = RSA[1].replace("PUBLIC", "RSA PUBLIC");
    for (algorithm, private, public) in [
        (Es256, pem!("ec.sec1"), pem!("ec.compressed.pub")),
        (Es256, pem!("ec.params"), EC[1]),
        (Es256, public_first.as_str(), bundle.as_str()),
        (Es384, pem!("p384.sec1"), P384[1]),
        (Es256K, pem!("k256.params"), K256[1]),
        (EdDsa, ED[0], pem!("ed.by-rsa.crt")),
        (Rs256, pem!("rsa.pkcs1"), pem!("rsa.pkcs1.pub")),
        (Rs256, RSA[0], mislabeled.as_str()),
        (Ps256, RSA[0], pem!("rsa.crt")),
        (Ps384, pem!("rsa-pss"), pem!("rsa-pss.pub")),
    ] {
        let issuers = variants(private).into_iter();
        let issuers: Vec<_> = issuers
            .map(|pem| JwtIssuer::private_key(algorithm, pem).unwrap())
            .collect();
        let ticket = issuers[0].issue(key().peer(), MINUTE).unwrap();
        for pem in variants(public) {
            let jwt = Jwt::public_key(algorithm, pem).unwrap();
            assert!(check(&jwt, &ticket).is_ok(), "{public}");
        }
    }
}

#[test]
fn key_of_other_type_or_half_is_refused() {
    let pairs = [
        (Es256, EC),
        (Es384, P384),
        (Es256K, K256),
        (EdDsa, ED),
        (Rs256, RSA),
    ];
    for (algorithm, [private, public]) in pairs {
        check_refused(Jwt::public_key(algorithm, private), "it is a private key");
        check_refused(
            JwtIssuer::private_key(algorithm, public),
            "it is a public key",
        );
        for (other, _) in pairs.iter().filter(|(other, _)| *other != algorithm) {
            let why = format!("it is {}, but {other:?} takes", algorithm.key_type());
            check_refused(Jwt::public_key(*other, public), &why);
            check_refused(JwtIssuer::private_key(*other, private), &why);
        }
    }
}

#[test]
fn unusable_public_key_is_refused_with_reason() {
    let block = |data| format!("-----BEGIN PUBLIC KEY-----\n{data}\n-----END PUBLIC KEY-----\n");
    let short = block("MA0wBQYDK2VwAwQAAQID");
    let neutral = block("MCowBQYDK2VwAyEAAQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=");
    let damaged_chain = [block("AAAA").as_str(), pem!("ec.crt")].concat();
    let other_chain = [pem!("rsa.crt"), pem!("ec.crt")].concat();
    let request = pem!("ec.crt").replace("CERTIFICATE", "CERTIFICATE REQUEST");
    for (algorithm, pem, why) in [
        (Es256, "", "no key in PEM"),
        (Es256, &request, "`CERTIFICATE REQUEST` is not supported"),
        (Es256, &damaged_chain, "damaged"),
        (Es256, &other_chain, "it is an RSA key"),
        (Es256, pem!("p521.pub"), "unsupported curve"),
        (Es256, pem!("ec.params"), "it is a private key"),
        (Es256, pem!("ec.encrypted"), "it is a private key"),
        (Es256K, pem!("ec.compressed.pub"), "it is a P-256 key"),
        (EdDsa, pem!("x25519.pub"), "unsupported type"),
        (EdDsa, &short, "damaged"),
        (EdDsa, &neutral, "damaged"),
        (Rs256, pem!("rsa.pkcs1"), "it is a private key"),
        (Rs256, pem!("rsa-pss.pub"), "it is an RSA-PSS key"),
    ] {
        check_refused(Jwt::public_key(algorithm, pem), why);
    }
}

#[test]
fn unusable_private_key_is_refused_with_reason() {
    for (algorithm, pem, why) in [
        (Es256, pem!("ec.encrypted"), "it is encrypted"),
        (Es256, pem!("ec.sec1.encrypted"), "it is encrypted"),
        (Es256, pem!("ec.explicit"), "does not name its curve"),
        (Es256, pem!("ec.crt"), "give the private key"),
        (Es256, pem!("k256.params"), "it is a secp256k1 key"),
        (Es384, pem!("ec.sec1"), "it is a P-256 key"),
        (Rs256, pem!("rsa.pkcs1.pub"), "give the private key"),
    ] {
        for pem in variants(pem) {
            check_refused(JwtIssuer::private_key(algorithm, pem), why);
        }
    }
}

#[test]
fn weak_key_is_refused() {
    for (algorithm, bytes) in [(Hs256, 32), (Hs384, 48), (Hs512, 64)] {
        let secret = vec![7; bytes];
        Jwt::secret(algorithm, &secret).unwrap();
        JwtIssuer::secret(algorithm, &secret).unwrap();
        let why = format!("takes at least {bytes}");
        check_refused(Jwt::secret(algorithm, &secret[1..]), &why);
        check_refused(JwtIssuer::secret(algorithm, &secret[1..]), &why);
    }
    for algorithm in [Rs256, Ps512] {
        let why = format!("1024 bits, but {algorithm:?} takes 2048");
        check_refused(Jwt::public_key(algorithm, pem!("rsa1024.pub")), &why);
        check_refused(JwtIssuer::private_key(algorithm, pem!("rsa1024")), &why);
    }
}
