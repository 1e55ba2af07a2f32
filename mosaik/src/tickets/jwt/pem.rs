//! Extracts the key from a PEM file: PKCS#1, PKCS#8, a public key, or a certificate.

use p256::pkcs8::{
    ObjectIdentifier,
    der::{self, Decode as _, Reader as _, SliceReader, Tag, Tagged as _, asn1::AnyRef},
};
use zeroize::Zeroizing;

use super::algorithm::Family;

/// The object identifiers by which a file names the algorithm of its key.
const ALGORITHMS: [(ObjectIdentifier, Family); 3] = [
    (p256::elliptic_curve::ALGORITHM_OID, Family::Ec),
    (ed25519_dalek::pkcs8::ALGORITHM_OID, Family::Ed),
    (rsa::pkcs1::ALGORITHM_OID, Family::Rsa),
];

/// Why a key cannot be used. Users see the texts in rejections and in [`JwtError`](super::JwtError).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadKey {
    /// The input is not PEM, or holds a key of another algorithm family.
    #[error("InvalidKeyFormat")]
    Format,
    /// The key is not valid for the ECDSA algorithm's curve.
    #[error("InvalidEcdsaKey")]
    Ecdsa,
    /// The key is not a valid Ed25519 key.
    #[error("InvalidEddsaKey")]
    Eddsa,
    /// The key cannot sign, because it is a public RSA key, damaged, or too small.
    #[error("Signing failed: signature error")]
    Signing,
}

/// The requested half of a key pair.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Half {
    Private,
    Public,
}

/// Extracts the key from `file` in the format that the algorithm expects.
///
/// The format is PKCS#8 for elliptic-curve private keys, the bare point for their public keys, and
/// PKCS#1 for RSA. Private and public RSA keys are not distinguished here, so the wrong half fails
/// only on use.
pub(super) fn find(file: &[u8], family: Family, half: Half) -> Result<Zeroizing<Vec<u8>>, BadKey> {
    let file = ::pem::parse(file).map_err(|_| BadKey::Format)?;
    let label = file.tag().to_owned();
    let bytes = Zeroizing::new(file.into_contents());
    let elements = elements(&bytes).map_err(|_| BadKey::Format)?;
    let held = match label.as_str() {
        // PKCS#1 names no algorithm: it is RSA.
        "RSA PRIVATE KEY" | "RSA PUBLIC KEY" if family == Family::Rsa && !elements.is_empty() => {
            return Ok(bytes.clone());
        }
        "PRIVATE KEY" => Half::Private,
        "PUBLIC KEY" | "CERTIFICATE" => Half::Public,
        _ => return Err(BadKey::Format),
    };
    if elements.iter().find_map(algorithm) != Some(family) {
        return Err(BadKey::Format);
    }
    if family != Family::Rsa {
        if held != half {
            return Err(BadKey::Format);
        }
        if held == Half::Private {
            return Ok(bytes.clone());
        }
    }
    let key = elements.iter().find_map(content).ok_or(BadKey::Ecdsa)?;
    Ok(Zeroizing::new(key.to_vec()))
}

/// The DER elements in order, with sequences flattened. Sets and tagged elements stay whole.
fn elements(bytes: &[u8]) -> der::Result<Vec<AnyRef<'_>>> {
    let mut found = Vec::new();
    collect(&mut SliceReader::new(bytes)?, &mut found)?;
    Ok(found)
}

/// Appends the remaining elements of `reader`. The reader limits nesting, which prevents a stack
/// overflow.
fn collect<'a>(reader: &mut SliceReader<'a>, found: &mut Vec<AnyRef<'a>>) -> der::Result<()> {
    while !reader.is_finished() {
        if Tag::peek(reader)? == Tag::Sequence {
            reader.sequence(|inner| collect(inner, found))?;
        } else {
            found.push(AnyRef::decode(reader)?);
        }
    }
    Ok(())
}

/// The algorithm family, if the element is a known object identifier.
fn algorithm(element: &AnyRef<'_>) -> Option<Family> {
    if element.tag() != Tag::ObjectIdentifier {
        return None;
    }
    let mut known = ALGORITHMS.iter();
    let named = known.find(|(oid, _)| oid.as_bytes() == element.value());
    named.map(|(_, family)| *family)
}

/// The contents of a bit string or octet string. The first such element in a file is the key.
fn content<'a>(element: &AnyRef<'a>) -> Option<&'a [u8]> {
    match element.tag() {
        Tag::OctetString => Some(element.value()),
        // The first byte is the number of unused bits in the last byte.
        Tag::BitString => Some(element.value().get(1..).unwrap_or_default()),
        _ => None,
    }
}
