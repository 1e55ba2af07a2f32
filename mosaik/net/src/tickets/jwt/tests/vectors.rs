//! RFC test vectors. All signatures are verified, and deterministic signatures are also reproduced.

use data_encoding::{BASE64URL_NOPAD, HEXUPPER};

use super::*;

/// The claims of the tokens in RFC 7515, in the token and as text.
const CLAIMS: &str = concat!(
    "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFt",
    "cGxlLmNvbS9pc19yb290Ijp0cnVlfQ",
);
const TEXT: &str =
    "{\"iss\":\"joe\",\r\n \"exp\":1300819380,\r\n \"http://example.com/is_root\":true}";

/// Checks that the key accepts this signature of the message, and no other.
#[track_caller]
fn check_signature(key: &VerifyingKey, message: &[u8], signature: &[u8]) {
    assert!(key.verify(message, signature));
    assert!(!key.verify(&message[1..], signature));
    assert!(!key.verify(message, &signature[1..]));
    assert!(!key.verify(message, b""));
    let mut other = signature.to_vec();
    other[0] ^= 1;
    assert!(!key.verify(message, &other));
}

/// Verifies an RFC token. If `signer` is given, it must produce the same signature.
#[track_caller]
fn check_token(signer: Option<&SigningKey>, key: &VerifyingKey, token: &str, claims: &str) {
    let opened = Unverified::parse(token.as_bytes())
        .unwrap()
        .open(&[key])
        .unwrap();
    assert_eq!(String::from_utf8(opened).unwrap(), claims);
    let (message, signature) = token.rsplit_once('.').unwrap();
    let signature = BASE64URL_NOPAD.decode(signature.as_bytes()).unwrap();
    check_signature(key, message.as_bytes(), &signature);
    if let Some(signer) = signer {
        assert_eq!(signer.sign(message.as_bytes()), Some(signature));
    }
}

/// RFC 7515, appendix A.1.
#[test]
fn hs256_matches_rfc_vector() {
    let secret = concat!(
        "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T",
        "-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow",
    );
    let secret = BASE64URL_NOPAD.decode(secret.as_bytes()).unwrap();
    let signer = SigningKey::secret(Algorithm::Hs256, &secret).unwrap();
    let key = VerifyingKey::secret(Algorithm::Hs256, &secret).unwrap();
    let header = "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9";
    let signature = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    let token = format!("{header}.{CLAIMS}.{signature}");
    check_token(Some(&signer), &key, &token, TEXT);
}

/// RFC 7515, appendix A.2.
#[test]
fn rs256_matches_rfc_vector() {
    let private = include_bytes!("../keys/rfc7515-a2.pem");
    let public = include_bytes!("../keys/rfc7515-a2.pub.pem");
    let signer = SigningKey::from_pem(Algorithm::Rs256, private).unwrap();
    let key = VerifyingKey::from_pem(Algorithm::Rs256, public).unwrap();
    let signature = concat!(
        "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7",
        "AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4",
        "BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K",
        "0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqv",
        "hJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrB",
        "p0igcN_IoypGlUPQGe77Rw",
    );
    let token = format!("eyJhbGciOiJSUzI1NiJ9.{CLAIMS}.{signature}");
    check_token(Some(&signer), &key, &token, TEXT);
}

/// RFC 7515, appendix A.3. The signature is randomized, so it can only be verified.
#[test]
fn es256_verifies_rfc_vector() {
    let public = include_bytes!("../keys/rfc7515-a3.pub.pem");
    let key = VerifyingKey::from_pem(Algorithm::Es256, public).unwrap();
    let signature = concat!(
        "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSA",
        "pmWQxfKTUJqPP3-Kg6NU1Q",
    );
    let token = format!("eyJhbGciOiJFUzI1NiJ9.{CLAIMS}.{signature}");
    check_token(None, &key, &token, TEXT);
}

/// RFC 8037, appendix A.4, with the key of appendix A.1.
#[test]
fn eddsa_matches_rfc_vector() {
    let private = include_bytes!("../keys/rfc8037-a1.pem");
    let public = include_bytes!("../keys/rfc8037-a1.pub.pem");
    let signer = SigningKey::from_pem(Algorithm::EdDsa, private).unwrap();
    let key = VerifyingKey::from_pem(Algorithm::EdDsa, public).unwrap();
    let token = concat!(
        "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc.",
        "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5B",
        "hVsPt9g7sVvpAr_MuM0KAg",
    );
    check_token(Some(&signer), &key, token, "Example of Ed25519 signing");
}

/// RFC 6979, appendix A.2.6: deterministic ECDSA on P-384 with SHA-384. RFC 7515 has no such token.
#[test]
fn es384_matches_rfc_vector() {
    let signature = concat!(
        "94EDBB92A5ECB8AAD4736E56C691916B3F88140666CE9FA73D64C4EA95AD133C",
        "81A648152E44ACF96E36DD1E80FABE46",
        "99EF4AEB15F178CEA1FE40DB2603138F130E740A19624526203B6351D0A3A94F",
        "A329C145786E679E7B82C71A38628AC8",
    );
    let signature = HEXUPPER.decode(signature.as_bytes()).unwrap();
    let signer = SigningKey::from_pem(Algorithm::Es384, P384[0].as_bytes()).unwrap();
    let key = VerifyingKey::from_pem(Algorithm::Es384, P384[1].as_bytes()).unwrap();
    assert_eq!(signer.sign(b"sample"), Some(signature.clone()));
    check_signature(&key, b"sample", &signature);
}
