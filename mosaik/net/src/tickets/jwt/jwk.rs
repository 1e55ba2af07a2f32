//! Reads JSON Web Keys and their sets ([RFC 7517](https://www.rfc-editor.org/rfc/rfc7517)).

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use serde_json::Value;
use tracing::{debug, warn};
use zeroize::Zeroizing;

use super::{
    algorithm::{Algorithm, KeyType, Name},
    error::{BadKey, JwtError},
    key::VerifyingKey,
};

/// The most keys in a set. A token without `kid` can cost one verification for each key.
const MAX_KEYS: usize = 256;

/// A usable key of a set.
pub(super) struct Jwk {
    pub(super) id: Option<String>,
    /// The key, once for each algorithm that it allows.
    pub(super) keys: Vec<VerifyingKey>,
}

/// Why a key of a set is skipped.
#[derive(Debug, thiserror::Error)]
enum Skip {
    #[error("it is not for verifying signatures (`{0}`)")]
    Purpose(&'static str),
    #[error("its `{0}` is not supported")]
    Unsupported(&'static str),
    #[error("its `crv` is not supported (P-521, for ES512)")]
    Es512,
    #[error("its `{0}` is missing or malformed")]
    Malformed(&'static str),
    #[error("it is a private key; remove `d` and the other private members")]
    Private,
    #[error(transparent)]
    Key(#[from] BadKey),
}

/// Returns the usable keys of a set. Other keys are skipped, as RFC 7517, section 5, advises.
pub(super) fn read_set(json: &[u8]) -> Result<Vec<Jwk>, JwtError> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let set: Value = serde_json::from_slice(json)
        .map_err(|error| JwtError::KeySet(format!("it is not JSON: {error}")))?;
    let Some(members) = set["keys"].as_array() else {
        return Err(JwtError::KeySet("it has no array `keys`".into()));
    };
    if members.len() > MAX_KEYS {
        let why = format!("it has more than {MAX_KEYS} keys");
        return Err(JwtError::KeySet(why));
    }
    let mut usable = Vec::new();
    let mut none_left = "it has no usable key".to_owned();
    for (index, member) in members.iter().enumerate() {
        match read(member) {
            Ok(jwk) => usable.push(jwk),
            Err(why) => {
                let kid = member["kid"].as_str();
                // Sets often hold keys for other uses, so those keys deserve no warning.
                if matches!(why, Skip::Purpose(_) | Skip::Unsupported(_)) {
                    debug!(index, kid, %why, "a key of a key set is skipped");
                } else {
                    warn!(index, kid, %why, "a key of a key set is skipped");
                }
                none_left += &format!("; keys[{index}]: {why}");
            }
        }
    }
    if usable.is_empty() {
        return Err(JwtError::KeySet(none_left));
    }
    Ok(usable)
}

fn read(jwk: &Value) -> Result<Jwk, Skip> {
    check_purpose(jwk)?;
    let key_type = key_type(jwk)?;
    if !jwk["d"].is_null() {
        return Err(Skip::Private);
    }
    let id = text(jwk, "kid")?.map(str::to_owned);
    let mut keys = Vec::new();
    for algorithm in algorithms(jwk, key_type)? {
        match key(jwk, algorithm) {
            Ok(key) => keys.push(key),
            // The first algorithm needs the smallest key. A key may be too small for later ones.
            Err(why) if keys.is_empty() => return Err(why),
            Err(_) => {}
        }
    }
    Ok(Jwk { id, keys })
}

fn check_purpose(jwk: &Value) -> Result<(), Skip> {
    // A SPIFFE bundle marks the keys for tokens with `jwt-svid`. Its `x509-svid` keys sign only certificates.
    if !matches!(text(jwk, "use")?, None | Some("sig" | "jwt-svid")) {
        return Err(Skip::Purpose("use"));
    }
    match &jwk["key_ops"] {
        Value::Null => Ok(()),
        Value::Array(operations) if operations.contains(&"verify".into()) => Ok(()),
        Value::Array(_) => Err(Skip::Purpose("key_ops")),
        _ => Err(Skip::Malformed("key_ops")),
    }
}

fn key_type(jwk: &Value) -> Result<KeyType, Skip> {
    let kty = text(jwk, "kty")?.ok_or(Skip::Malformed("kty"))?;
    match (kty, text(jwk, "crv")?) {
        ("oct", _) => Ok(KeyType::Secret),
        ("RSA", _) => Ok(KeyType::Rsa),
        ("EC", Some("P-256")) => Ok(KeyType::P256),
        ("EC", Some("P-384")) => Ok(KeyType::P384),
        ("EC", Some("secp256k1")) => Ok(KeyType::Secp256k1),
        ("OKP", Some("Ed25519")) => Ok(KeyType::Ed25519),
        ("EC", Some("P-521")) => Err(Skip::Es512),
        ("EC" | "OKP", Some(_)) => Err(Skip::Unsupported("crv")),
        ("EC" | "OKP", None) => Err(Skip::Malformed("crv")),
        _ => Err(Skip::Unsupported("kty")),
    }
}

/// The algorithm that the key names, or else all algorithms that fit its type.
fn algorithms(jwk: &Value, found: KeyType) -> Result<Vec<Algorithm>, Skip> {
    if text(jwk, "alg")?.is_none() {
        let all = Algorithm::ALL.into_iter();
        return Ok(all.filter(|algorithm| algorithm.fits(found)).collect());
    }
    let algorithm = Name::deserialize(&jwk["alg"]).map_err(|_| Skip::Unsupported("alg"))?;
    if !algorithm.fits(found) {
        return Err(BadKey::Mismatch { found, algorithm }.into());
    }
    Ok(vec![algorithm])
}

fn key(jwk: &Value, algorithm: Algorithm) -> Result<VerifyingKey, Skip> {
    let key = match algorithm.key_type() {
        KeyType::Secret => VerifyingKey::from_bytes(algorithm, &bytes(jwk, "k")?),
        KeyType::Ed25519 => VerifyingKey::from_bytes(algorithm, &bytes(jwk, "x")?),
        KeyType::Rsa => VerifyingKey::rsa(algorithm, &bytes(jwk, "n")?, &bytes(jwk, "e")?),
        KeyType::P384 => VerifyingKey::from_bytes(algorithm, &point(jwk, 48)?),
        _ => VerifyingKey::from_bytes(algorithm, &point(jwk, 32)?),
    };
    Ok(key?)
}

/// The uncompressed SEC1 point, with coordinates of `size` bytes. Some issuers omit leading zeros.
fn point(jwk: &Value, size: usize) -> Result<Vec<u8>, Skip> {
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = bytes(jwk, name)?;
        let zeros = size.checked_sub(coordinate.len());
        point.resize(point.len() + zeros.ok_or(Skip::Malformed(name))?, 0);
        point.extend_from_slice(&coordinate);
    }
    Ok(point)
}

/// Decodes a required member. Some issuers add padding, or use the standard base64 alphabet.
fn bytes(jwk: &Value, name: &'static str) -> Result<Zeroizing<Vec<u8>>, Skip> {
    let text = text(jwk, name)?.ok_or(Skip::Malformed(name))?;
    let text = text.trim_end_matches('=').replace('+', "-");
    let bytes = BASE64.decode(text.replace('/', "_"));
    bytes.map(Zeroizing::new).map_err(|_| Skip::Malformed(name))
}

/// An optional member that must be a string.
fn text<'a>(jwk: &'a Value, name: &'static str) -> Result<Option<&'a str>, Skip> {
    match &jwk[name] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        _ => Err(Skip::Malformed(name)),
    }
}
