//! Signed tokens in their compact form, `header.claims.signature`, each part in base64
//! ([RFC 7515, section 7.1](https://www.rfc-editor.org/rfc/rfc7515#section-7.1)).

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use mosaik_base::compact::VecMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{
    algorithm::{Algorithm, Name},
    error::JwtError,
    key::{SigningKey, VerifyingKey},
};

/// Why a token is rejected. The message is shown to the token's holder.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The header's algorithm differs from the algorithms of the keys.
    #[error("it is signed by another algorithm")]
    Algorithm,
    #[error("it is signed by ES512, which is not supported; use ES256 or ES384")]
    Es512,
    #[error("it begins with `Bearer `; give only the token after that word")]
    Bearer,
    /// The token does not meet a requirement of the validator.
    #[error("{0}")]
    Unmet(String),
    #[error("it is not signed with the key")]
    Signature,
    #[error("its key id (`kid`) is not in the key set")]
    UnknownKey,
    /// The claim is absent, or is neither a string nor an array of strings.
    #[error("it has no claim `{0}`")]
    Missing(&'static str),
    #[error("its subject (`sub`) is not the peer that carries it")]
    Subject,
    #[error("it is from another issuer (`iss`)")]
    Issuer,
    #[error("it is for another audience (`aud`)")]
    Audience,
    /// The audience is neither a string nor an array of strings.
    #[error("it is not a valid token: Invalid format for claim: aud")]
    UnknownAudience,
    /// The token does not have three parts, or its header asks for an extension.
    #[error("it is not a valid token: InvalidToken")]
    Form,
    #[error("it is not a valid token: Base64 error: {0}")]
    Base64(#[from] base64::DecodeError),
    /// The header or the claims failed to deserialize.
    #[error("it is not a valid token: JSON error: {0}")]
    Json(#[from] serde_json::Error),
}

/// The header of a locally issued token.
#[derive(Serialize)]
struct NewHeader<'a> {
    typ: &'a str,
    #[serde(with = "Name")]
    alg: Algorithm,
    #[serde(skip_serializing_if = "Option::is_none")]
    kid: Option<&'a str>,
}

/// The header of a token that was received. All fields must have the types of the standard.
#[derive(Deserialize)]
#[expect(dead_code, reason = "of most fields only the types are checked")]
struct Header {
    typ: Option<String>,
    #[serde(with = "Name")]
    alg: Algorithm,
    cty: Option<String>,
    jku: Option<String>,
    jwk: Option<Map<String, Value>>,
    kid: Option<String>,
    x5u: Option<String>,
    x5c: Option<Vec<String>>,
    x5t: Option<String>,
    #[serde(rename = "x5t#S256")]
    x5t_s256: Option<String>,
    crit: Option<Vec<String>>,
    enc: Option<String>,
    zip: Option<String>,
    url: Option<String>,
    nonce: Option<String>,
    #[serde(flatten)]
    more: VecMap<String, Value>,
}

/// Makes a token of `claims`.
pub(super) fn sign(
    claims: &impl Serialize,
    key: &SigningKey,
    typ: &str,
    kid: Option<&str>,
) -> Result<String, JwtError> {
    let failed = |error: serde_json::Error| JwtError::Signing(error.to_string());
    let header = NewHeader {
        typ,
        alg: key.algorithm(),
        kid,
    };
    let header = BASE64.encode(serde_json::to_vec(&header).map_err(failed)?);
    let claims = BASE64.encode(serde_json::to_vec(claims).map_err(failed)?);
    let message = format!("{header}.{claims}");
    let signature = key.sign(message.as_bytes());
    let signature =
        signature.ok_or_else(|| JwtError::Signing("the key made no signature".into()))?;
    Ok(format!("{message}.{}", BASE64.encode(signature)))
}

/// A received token whose signature is not checked yet.
pub(super) struct Unverified<'a> {
    header: Header,
    message: &'a [u8],
    claims: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Unverified<'a> {
    /// Reads the header. White space after the token, such as the line end of a file, is ignored.
    pub(super) fn parse(token: &'a [u8]) -> Result<Self, Fault> {
        if token
            .get(..7)
            .is_some_and(|prefix| prefix.eq_ignore_ascii_case(b"bearer "))
        {
            return Err(Fault::Bearer);
        }
        let (message, signature) = split(token.trim_ascii_end())?;
        let (header, claims) = split(message)?;
        let header = Header::parse(&BASE64.decode(header)?)?;
        if !header.is_understood() {
            return Err(Fault::Form);
        }
        Ok(Self {
            header,
            message,
            claims,
            signature,
        })
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.header.kid.as_deref()
    }

    /// Compares `typ` as a media type (RFC 7515, section 4.1.9).
    pub(super) fn has_type(&self, required: &str) -> bool {
        let full = |typ: &str| {
            let prefix = if typ.contains('/') {
                ""
            } else {
                "application/"
            };
            format!("{prefix}{typ}").to_ascii_lowercase()
        };
        self.header.typ.as_deref().map(full) == Some(full(required))
    }

    /// The claims, in JSON, if the token is signed with one of the keys.
    pub(super) fn open(&self, keys: &[&VerifyingKey]) -> Result<Vec<u8>, Fault> {
        let fitting = keys.iter().filter(|key| key.algorithm() == self.header.alg);
        let mut fitting = fitting.peekable();
        if fitting.peek().is_none() {
            return Err(Fault::Algorithm);
        }
        let signature = BASE64.decode(self.signature)?;
        if !fitting.any(|key| key.verify(self.message, &signature)) {
            return Err(Fault::Signature);
        }
        self.claims()
    }

    /// The claims, in JSON, without a check of the signature.
    pub(super) fn claims(&self) -> Result<Vec<u8>, Fault> {
        Ok(BASE64.decode(self.claims)?)
    }
}

impl Header {
    fn parse(json: &[u8]) -> Result<Self, Fault> {
        serde_json::from_slice(json).map_err(|error| match serde_json::from_slice::<Value>(json) {
            Ok(header) if header["alg"] == "ES512" => Fault::Es512,
            _ => error.into(),
        })
    }

    /// Whether the token can be read without an extension that is not supported here.
    ///
    /// The only extension that a header may name is `b64` ([RFC 7797](https://www.rfc-editor.org/rfc/rfc7797)), as long
    /// as it changes nothing.
    fn is_understood(&self) -> bool {
        let b64 = self.more.get("b64");
        let critical = self.crit.as_deref();
        b64.is_none_or(|b64| *b64 == Value::Bool(true))
            && critical.is_none_or(|critical| b64.is_some() && critical == ["b64"])
    }
}

/// Splits at the last `.`.
fn split(text: &[u8]) -> Result<(&[u8], &[u8]), Fault> {
    let point = text.iter().rposition(|byte| *byte == b'.');
    let point = point.ok_or(Fault::Form)?;
    Ok((&text[..point], &text[point + 1..]))
}
