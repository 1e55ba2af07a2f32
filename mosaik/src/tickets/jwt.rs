//! JSON Web Tokens ([RFC 7519](https://www.rfc-editor.org/rfc/rfc7519)) as tickets.
//!
//! Signatures use the RustCrypto crates. `jsonwebtoken` would do more of the work, but its crypto
//! backend is process-wide, and that choice belongs to the application.

mod algorithm;
mod error;
mod jwk;
mod key;
mod key_set;
mod pem;
mod token;

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::{algorithm::Algorithm, error::JwtError, key_set::JwtKeySet};
use self::{
    key::{SigningKey, VerifyingKey},
    token::{Fault, Unverified},
};
use super::{AccessTicket, Rejection, TicketValidator, Validity};
use crate::{compact::VecMap, discovery::Entry, id::PeerId, rt};

/// The default ticket class.
const CLASS: &str = "jwt";
/// The default tolerance for clock skew.
const LEEWAY: Duration = Duration::from_secs(5);

/// Checks tickets that are JSON Web Tokens.
///
/// A token must be signed with the key, and its `sub` claim must be the holder's [`PeerId`] in
/// display form. Tokens are visible to the whole network, so this check stops a peer from using
/// another peer's token.
///
/// The `exp` claim is required unless [`unlimited`](Self::unlimited) is set, and `nbf` is enforced
/// if present. Add further requirements with [`issuer`](Self::issuer), [`audience`](Self::audience)
/// and [`claim`](Self::claim).
#[derive(Clone)]
pub struct Jwt {
    class: String,
    keys: Vec<VerifyingKey>,
    key_sets: Vec<JwtKeySet>,
    issuer: Option<String>,
    audience: Option<String>,
    claims: VecMap<String, Value>,
    leeway: Duration,
    unlimited: bool,
}

/// The payload of a token.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Claims {
    #[serde(default)]
    sub: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nbf: Option<f64>,
    #[serde(flatten)]
    more: VecMap<String, Value>,
}

/// The claims that identify the holder, issuer and audience.
#[derive(Deserialize)]
struct Parties {
    sub: Option<String>,
    iss: Option<Value>,
    aud: Option<Value>,
}

impl Jwt {
    /// Checks tokens that are signed with a secret. Logs a warning if the secret is shorter than
    /// the hash: 32, 48 or 64 bytes.
    ///
    /// # Errors
    /// Fails if the secret is empty or the algorithm is not an HMAC.
    pub fn secret(algorithm: Algorithm, secret: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        let key = VerifyingKey::secret(algorithm, secret.as_ref())?;
        Ok(Self::new(vec![key], Vec::new()))
    }

    /// Verifies tokens with the first public key in a PEM file: SPKI, PKCS#1 or a certificate. The
    /// signature and the dates of a certificate are not checked. Logs a warning if an RSA key has
    /// fewer than 2,048 bits.
    ///
    /// # Errors
    /// Fails if the key is damaged or private, or if its type, curve or size does not fit the
    /// algorithm.
    pub fn public_key(algorithm: Algorithm, pem: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        let key = VerifyingKey::from_pem(algorithm, pem.as_ref())?;
        Ok(Self::new(vec![key], Vec::new()))
    }

    /// Verifies tokens with the keys of a set. Keep a clone of the set to
    /// [`replace`](JwtKeySet::replace) the keys later.
    pub fn key_set(keys: JwtKeySet) -> Self {
        Self::new(Vec::new(), vec![keys])
    }

    fn new(keys: Vec<VerifyingKey>, key_sets: Vec<JwtKeySet>) -> Self {
        Self {
            class: CLASS.into(),
            keys,
            key_sets,
            issuer: None,
            audience: None,
            claims: VecMap::new(),
            leeway: LEEWAY,
            unlimited: false,
        }
    }

    /// The class of the tickets. Default `jwt`.
    pub fn class(mut self, class: impl Into<String>) -> Self {
        self.class = class.into();
        self
    }

    /// Also accepts tokens signed with the keys of `other`, for key rotation. All other settings of
    /// `other` are ignored. A key set of `other` stays replaceable.
    pub fn or_key_of(mut self, other: Self) -> Self {
        self.keys.extend(other.keys);
        self.key_sets.extend(other.key_sets);
        self
    }

    /// Requires this issuer in the `iss` claim. Default: any issuer.
    pub fn issuer(mut self, issuer: impl Into<String>) -> Self {
        self.issuer = Some(issuer.into());
        self
    }

    /// Requires this audience in the `aud` claim. Default: only tokens without an audience are
    /// accepted.
    pub fn audience(mut self, audience: impl Into<String>) -> Self {
        self.audience = Some(audience.into());
        self
    }

    /// Adds a required claim and value, such as `("role", "trader")`.
    pub fn claim(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.claims.insert(name.into(), value.into());
        self
    }

    /// Sets the tolerated clock skew between issuer and validators. Default: 5 s.
    pub fn leeway(mut self, leeway: Duration) -> Self {
        self.leeway = leeway;
        self
    }

    /// Accepts tokens without `exp`. By default such tokens are rejected, because they cannot be
    /// revoked.
    pub fn unlimited(mut self) -> Self {
        self.unlimited = true;
        self
    }

    /// Returns the claims if the token is valid for any of the keys.
    fn read(&self, token: &[u8], holder: PeerId) -> Result<Claims, Fault> {
        let text = self.open(&Unverified::parse(token)?)?;
        let claims = serde_json::from_slice(&text)?;
        let parties: Parties = serde_json::from_slice(&text)?;
        parties.check(holder, self.issuer.as_deref(), self.audience.as_deref())?;
        Ok(claims)
    }

    /// Checks the signature. The token's `kid` selects among the keys of sets. Other keys have no
    /// id, and are always tried.
    fn open(&self, token: &Unverified<'_>) -> Result<Vec<u8>, Fault> {
        let sets: Vec<_> = self.key_sets.iter().map(JwtKeySet::keys).collect();
        let mut keys: Vec<_> = (sets.iter().flat_map(|set| set.iter()))
            .filter(|jwk| token.key_id().is_none() || token.key_id() == jwk.id.as_deref())
            .flat_map(|jwk| &jwk.keys)
            .collect();
        let is_unknown = keys.is_empty() && !sets.is_empty();
        keys.extend(&self.keys);
        let opened = token.open(&keys);
        opened.map_err(|fault| if is_unknown { Fault::UnknownKey } else { fault })
    }
}

impl Parties {
    /// Checks that the token belongs to `holder` and has the required issuer and audience.
    fn check(
        &self,
        holder: PeerId,
        issuer: Option<&str>,
        audience: Option<&str>,
    ) -> Result<(), Fault> {
        let subject = self.sub.as_deref().ok_or(Fault::Missing("sub"))?;
        let is_from = claim_matches(self.iss.as_ref(), issuer).ok_or(Fault::Missing("iss"))?;
        let is_for = claim_matches(self.aud.as_ref(), audience).ok_or(Fault::Missing("aud"))?;
        if subject != holder.to_string() {
            return Err(Fault::Subject);
        }
        if !is_from {
            return Err(Fault::Issuer);
        }
        match &self.aud {
            _ if !is_for => Err(Fault::Audience),
            // A token with an audience is valid only for that audience.
            Some(named) if audience.is_none() => match names(named) {
                Some(_) => Err(Fault::Audience),
                None => Err(Fault::UnknownAudience),
            },
            _ => Ok(()),
        }
    }
}

/// Whether the claim contains the required name, if any. `None` if a required claim is missing or
/// malformed.
fn claim_matches(claim: Option<&Value>, asked: Option<&str>) -> Option<bool> {
    match asked {
        Some(asked) => Some(names(claim?)?.contains(&asked)),
        None => Some(true),
    }
}

/// The values of a claim that is a string or an array of strings.
fn names(claim: &Value) -> Option<Vec<&str>> {
    match claim {
        Value::String(name) => Some(vec![name.as_str()]),
        Value::Array(names) => names.iter().map(Value::as_str).collect(),
        _ => None,
    }
}

impl TicketValidator for Jwt {
    fn class(&self) -> &str {
        &self.class
    }

    fn validate(
        &self,
        ticket: &AccessTicket,
        holder: &Entry,
        now: SystemTime,
    ) -> Result<Validity, Rejection> {
        let claims = self.read(&ticket.data, holder.peer());
        let claims = claims.map_err(|fault| Rejection::Invalid(fault.to_string()))?;
        for (name, value) in &self.claims {
            if claims.more.get(name) != Some(value) {
                let why = format!("its claim `{name}` is not {value}");
                return Err(Rejection::Invalid(why));
            }
        }
        if let Some(begin) = claims.nbf {
            let begin = time(begin)
                .ok_or_else(|| Rejection::Invalid("its `nbf` is out of range".into()))?;
            let begin = begin.checked_sub(self.leeway).unwrap_or(UNIX_EPOCH);
            if begin > now {
                return Err(Rejection::NotYet(begin));
            }
        }
        match claims.exp {
            None if self.unlimited => Ok(Validity::Unlimited),
            None => Err(Rejection::Invalid("it has no expiry time (`exp`)".into())),
            // An expiry beyond the range of `SystemTime` counts as unlimited.
            Some(end) => match time(end).and_then(|end| end.checked_add(self.leeway)) {
                None => Ok(Validity::Unlimited),
                Some(end) if end <= now => Err(Rejection::Expired(end)),
                Some(end) => Ok(Validity::Until(end)),
            },
        }
    }

    fn keys_revision(&self) -> Option<u64> {
        let revisions = self.key_sets.iter().map(JwtKeySet::revision);
        revisions.reduce(u64::wrapping_add)
    }
}

impl fmt::Debug for Jwt {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt")
            .field("class", &self.class)
            .field("issuer", &self.issuer)
            .field("audience", &self.audience)
            .field("claims", &self.claims)
            .finish_non_exhaustive()
    }
}

/// Issues tickets that [`Jwt`] accepts. Meant for tools, tests and deployments without another
/// token issuer.
#[derive(Clone)]
pub struct JwtIssuer {
    class: String,
    key: SigningKey,
    key_id: Option<String>,
    claims: VecMap<String, Value>,
}

impl JwtIssuer {
    /// Signs with a secret. Logs a warning if the secret is shorter than the hash: 32, 48 or 64
    /// bytes.
    ///
    /// # Errors
    /// Fails if the secret is empty or the algorithm is not an HMAC.
    pub fn secret(algorithm: Algorithm, secret: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        Ok(Self::new(SigningKey::secret(algorithm, secret.as_ref())?))
    }

    /// Signs with the first private key in a PEM file: PKCS#8, PKCS#1 or SEC1. Logs a warning if an
    /// RSA key has fewer than 2,048 bits.
    ///
    /// # Errors
    /// Fails if the key is damaged, encrypted or public, or if its type, curve or size does not fit
    /// the algorithm.
    pub fn private_key(algorithm: Algorithm, pem: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        Ok(Self::new(SigningKey::from_pem(algorithm, pem.as_ref())?))
    }

    fn new(key: SigningKey) -> Self {
        Self {
            class: CLASS.into(),
            key,
            key_id: None,
            claims: VecMap::new(),
        }
    }

    /// The class of the tickets. Default `jwt`.
    pub fn class(mut self, class: impl Into<String>) -> Self {
        self.class = class.into();
        self
    }

    /// Sets `kid` in the header, by which a [`JwtKeySet`] selects the key. Default: omitted.
    pub fn key_id(mut self, key_id: impl Into<String>) -> Self {
        self.key_id = Some(key_id.into());
        self
    }

    /// Sets the `iss` claim. Default: omitted.
    pub fn issuer(self, issuer: impl Into<String>) -> Self {
        self.claim("iss", issuer.into())
    }

    /// Sets the `aud` claim. Default: omitted.
    pub fn audience(self, audience: impl Into<String>) -> Self {
        self.claim("aud", audience.into())
    }

    /// Adds a claim. The `sub` and `exp` claims are set by `issue` and cannot be overridden.
    pub fn claim(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.claims.insert(name.into(), value.into());
        self
    }

    /// Issues a ticket for `holder` that expires `valid_for` from now.
    ///
    /// # Errors
    /// Fails if the token cannot be signed.
    pub fn issue(&self, holder: PeerId, valid_for: Duration) -> Result<AccessTicket, JwtError> {
        let now = Duration::from_millis(rt::unix_millis());
        let mut more = self.claims.clone();
        more.retain(|name, _| name != "sub" && name != "exp");
        let nbf = more.remove("nbf").and_then(|value| value.as_f64());
        let claims = Claims {
            sub: holder.to_string(),
            exp: Some(now.saturating_add(valid_for).as_secs_f64()),
            nbf,
            more,
        };
        let token = token::sign(&claims, &self.key, self.key_id.as_deref())?;
        Ok(AccessTicket {
            class: self.class.clone(),
            data: Bytes::from(token),
        })
    }
}

impl fmt::Debug for JwtIssuer {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JwtIssuer")
            .field("class", &self.class)
            .field("claims", &self.claims)
            .finish_non_exhaustive()
    }
}

/// Converts Unix seconds, clamping negative values to zero. Returns `None` on overflow.
fn time(seconds: f64) -> Option<SystemTime> {
    let since = Duration::try_from_secs_f64(seconds.max(0.0)).ok()?;
    UNIX_EPOCH.checked_add(since)
}

#[cfg(test)]
mod tests;
