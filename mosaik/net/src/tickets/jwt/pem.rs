//! Extracts the key from a PEM file: PKCS#1, PKCS#8, SEC1, a public key (SPKI), or a certificate.
//!
//! The structure of a block decides its format, because some tools write the label of another
//! format.

use p256::pkcs8::{
    AssociatedOid as _, ObjectIdentifier,
    der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _, asn1::AnyRef},
};
use zeroize::Zeroizing;

use super::{
    algorithm::KeyType,
    error::{BadKey, damaged},
};

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
/// The marks of an encrypted key, in PKCS#8 and in the older format of OpenSSL.
const ENCRYPTED: [&[u8]; 2] = [b"ENCRYPTED PRIVATE KEY", b"DEK-Info:"];
const LABELS: [&str; 6] = [
    "PRIVATE KEY",
    "RSA PRIVATE KEY",
    "EC PRIVATE KEY",
    "PUBLIC KEY",
    "RSA PUBLIC KEY",
    "CERTIFICATE",
];
/// `id-RSASSA-PSS` of RFC 4055.
const RSA_PSS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");

/// A half of a key pair.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Half {
    Private,
    Public,
}

/// A key without its envelope.
pub(super) struct RawKey {
    pub(super) key_type: KeyType,
    /// PKCS#1 for RSA, and the point for other public keys. SEC1 for a private ECDSA key, and
    /// PKCS#8 for a private Ed25519 key.
    pub(super) bytes: Zeroizing<Vec<u8>>,
}

/// Extracts the first key of this half from `file`.
///
/// Only parameters and keys of the other half are skipped. If a damaged certificate were skipped,
/// the key of the next certificate in its chain would be trusted.
pub(super) fn find(file: &[u8], half: Half) -> Result<RawKey, BadKey> {
    let file = narrow(file);
    let mut missing = BadKey::NoPem;
    for start in (0..file.len()).filter(|at| file[*at..].starts_with(BEGIN)) {
        if is_encrypted(&file[start..]) {
            if half == Half::Private {
                return Err(BadKey::Encrypted);
            }
            missing = BadKey::Private;
            continue;
        }
        let block = ::pem::parse(&file[start..]).map_err(damaged)?;
        let label = block.tag().to_owned();
        let der = Zeroizing::new(block.into_contents());
        if label == "EC PARAMETERS" {
            continue;
        }
        if !LABELS.contains(&label.as_str()) {
            // In a damaged file, the label can extend into the key.
            let label = label
                .chars()
                .take_while(|c| *c == ' ' || c.is_alphanumeric());
            return Err(BadKey::Label(label.take(24).collect()));
        }
        missing = match read(&der)? {
            (held, key) if held == half => return Ok(key),
            (Half::Private, _) => BadKey::Private,
            (Half::Public, _) => BadKey::Public,
        };
    }
    Err(missing)
}

/// Whether the block at the start of `text` is encrypted.
fn is_encrypted(text: &[u8]) -> bool {
    let rests = (0..text.len()).map(|at| &text[at..]);
    let mut rests = rests.take_while(|rest| !rest.starts_with(END));
    rests.any(|rest| ENCRYPTED.iter().any(|mark| rest.starts_with(mark)))
}

/// Converts UTF-16, which Windows PowerShell writes, to ASCII. Other files stay as they are.
fn narrow(file: &[u8]) -> Zeroizing<Vec<u8>> {
    let mut text = Zeroizing::new(file.to_vec());
    if matches!(file, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        text.retain(|byte| *byte != 0);
    }
    text
}

/// Recognizes the format of a block by the types of its fields.
fn read(der: &[u8]) -> Result<(Half, RawKey), BadKey> {
    use Tag::{BitString, Integer, OctetString, Sequence};

    let fields = elements(first(der)?.value())?;
    let tags: Vec<Tag> = fields.iter().map(|field| field.tag()).collect();
    let (half, key_type, bytes) = match tags[..] {
        // PKCS#1.
        [Integer, Integer] => (Half::Public, KeyType::Rsa, der),
        [Integer, Integer, Integer, ..] => (Half::Private, KeyType::Rsa, der),
        // SEC1. The curve is wrapped in the third field.
        [Integer, OctetString, ..] => {
            let named = fields.get(2).and_then(|field| first(field.value()).ok());
            (Half::Private, curve(named.as_ref())?, der)
        }
        // PKCS#8.
        [Integer, Sequence, OctetString, ..] => match key_type(&fields[1])? {
            KeyType::Ed25519 => (Half::Private, KeyType::Ed25519, der),
            key_type => (Half::Private, key_type, fields[2].value()),
        },
        [Sequence, BitString] => return Ok((Half::Public, public_key(&fields)?)),
        [Sequence, Sequence, BitString] => return Ok((Half::Public, subject_key(&fields[0])?)),
        _ => return Err(BadKey::Damaged),
    };
    let bytes = Zeroizing::new(bytes.to_vec());
    Ok((half, RawKey { key_type, bytes }))
}

/// The key in the signed part of a certificate (RFC 5280, section 4.1). The signature and the
/// dates of the certificate are not checked.
fn subject_key(signed: &AnyRef<'_>) -> Result<RawKey, BadKey> {
    let fields = elements(signed.value())?;
    // The key follows the signature algorithm, the issuer, the dates and the subject.
    let mut sequences = fields.iter().filter(|field| field.tag() == Tag::Sequence);
    let info = sequences.nth(4).ok_or(BadKey::Damaged)?;
    public_key(&elements(info.value())?)
}

/// Reads the fields of a `SubjectPublicKeyInfo`.
fn public_key(fields: &[AnyRef<'_>]) -> Result<RawKey, BadKey> {
    let [algorithm, bits] = fields else {
        return Err(BadKey::Damaged);
    };
    // The first byte is the number of unused bits in the last byte.
    let bytes = bits.value().get(1..).ok_or(BadKey::Damaged)?;
    Ok(RawKey {
        key_type: key_type(algorithm)?,
        bytes: Zeroizing::new(bytes.to_vec()),
    })
}

/// Reads an `AlgorithmIdentifier`.
fn key_type(identifier: &AnyRef<'_>) -> Result<KeyType, BadKey> {
    let fields = elements(identifier.value())?;
    let name = fields.first().ok_or(BadKey::Damaged)?;
    if name.value() == p256::elliptic_curve::ALGORITHM_OID.as_bytes() {
        return curve(fields.get(1));
    }
    let known = [
        (rsa::pkcs1::ALGORITHM_OID, KeyType::Rsa),
        (RSA_PSS, KeyType::RsaPss),
        (ed25519_dalek::pkcs8::ALGORITHM_OID, KeyType::Ed25519),
    ];
    Ok(look_up(&known, name).unwrap_or(KeyType::Other))
}

/// Reads the parameters of an elliptic-curve key.
fn curve(parameters: Option<&AnyRef<'_>>) -> Result<KeyType, BadKey> {
    let name = parameters.filter(|name| name.tag() == Tag::ObjectIdentifier);
    let known = [
        (p256::NistP256::OID, KeyType::P256),
        (p384::NistP384::OID, KeyType::P384),
        (k256::Secp256k1::OID, KeyType::Secp256k1),
        (
            const { ObjectIdentifier::new_unwrap("1.3.132.0.35") },
            KeyType::P521,
        ),
    ];
    Ok(look_up(&known, name.ok_or(BadKey::UnnamedCurve)?).unwrap_or(KeyType::OtherCurve))
}

fn look_up(known: &[(ObjectIdentifier, KeyType)], name: &AnyRef<'_>) -> Option<KeyType> {
    let found = known.iter().find(|(oid, _)| oid.as_bytes() == name.value());
    found.map(|(_, key_type)| *key_type)
}

fn first(der: &[u8]) -> Result<AnyRef<'_>, BadKey> {
    AnyRef::decode(&mut SliceReader::new(der).map_err(damaged)?).map_err(damaged)
}

/// Splits `der` into its elements, without descending into them.
fn elements(der: &[u8]) -> Result<Vec<AnyRef<'_>>, BadKey> {
    let mut reader = SliceReader::new(der).map_err(damaged)?;
    let mut found = Vec::new();
    while !reader.is_finished() {
        found.push(AnyRef::decode(&mut reader).map_err(damaged)?);
    }
    Ok(found)
}
