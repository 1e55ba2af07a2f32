//! JSON Web Tokens ([RFC 7519](https://www.rfc-editor.org/rfc/rfc7519)) as tickets.
//!
//! Signatures use the RustCrypto crates. `jsonwebtoken` would do more of the work, but its crypto
//! backend is process-wide, and that choice belongs to the application.

mod algorithm;
mod error;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../harnesses/tokens.rs"]
mod fuzz;
mod jwk;
mod key;
mod key_set;
mod pem;
mod requirement;
mod token;

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use mosaik_base::{compact::VecMap, id::PeerId, rt};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::{algorithm::Algorithm, error::JwtError, key_set::JwtKeySet};
use self::{
    key::{SigningKey, VerifyingKey},
    requirement::{Listed, elements, find},
    token::{Fault, Unverified},
};
use super::{AccessTicket, Rejection, TicketValidator, Validity};
use crate::discovery::Entry;

/// The default ticket class.
const CLASS: &str = "jwt";
/// The default claim that names the holder.
const SUBJECT: &str = "sub";
/// The default tolerance for clock skew.
const LEEWAY: Duration = Duration::from_secs(5);

/// Checks tickets that are JSON Web Tokens.
///
/// A token must be signed with the key, and its `sub` claim must be the holder's [`PeerId`] in
/// display form. Tokens are visible to the whole network, so this check stops a peer from using
/// another peer's token. If the issuer sets `sub` itself, choose another [`peer_claim`](Self::peer_claim).
///
/// The `exp` claim is required unless [`unlimited`](Self::unlimited) is set, and `nbf` is enforced
/// if present. Add further requirements with [`issuer`](Self::issuer), [`audience`](Self::audience),
/// [`claim`](Self::claim), [`claim_contains`](Self::claim_contains), [`scope`](Self::scope) and
/// [`token_type`](Self::token_type).
///
/// A newline after a token, as from a file, is ignored.
///
/// A nested claim is named by a JSON Pointer, such as `/realm_access/roles`.
#[derive(Clone)]
pub struct Jwt {
    class: String,
    keys: Vec<VerifyingKey>,
    key_sets: Vec<JwtKeySet>,
    issuer: Option<String>,
    audience: Option<String>,
    claims: VecMap<String, Value>,
    listed: Vec<Listed>,
    peer_claim: String,
    token_type: Option<String>,
    leeway: Duration,
    unlimited: bool,
}

/// The payload of a token.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Claims {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    sub: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nbf: Option<f64>,
    #[serde(flatten)]
    more: VecMap<String, Value>,
}

/// The claims that identify the issuer and the audience.
#[derive(Deserialize)]
struct Parties {
    iss: Option<Value>,
    aud: Option<Value>,
}

impl Jwt {
    /// Checks tokens that are signed with a secret. Use random bytes, such as the output of `openssl rand -hex 32`.
    ///
    /// # Errors
    /// Fails if the algorithm is not an HMAC, or if the secret is shorter than its hash: 32, 48 or 64 bytes.
    pub fn secret(algorithm: Algorithm, secret: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        let key = VerifyingKey::secret(algorithm, secret.as_ref())?;
        Ok(Self::new(vec![key], Vec::new()))
    }

    /// Verifies tokens with the first public key in a PEM file: SPKI, PKCS#1 or a certificate. The
    /// signature and the dates of a certificate are not checked.
    ///
    /// # Errors
    /// Fails if the key is damaged or private, or if its type, curve or size does not fit the
    /// algorithm. An RSA key needs at least 2,048 bits.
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
            listed: Vec::new(),
            peer_claim: SUBJECT.into(),
            token_type: None,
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

    /// Requires a claim that is an array with this element, such as `("roles", "trader")`, or that is this value alone.
    /// If you repeat the call, a token needs all the values.
    pub fn claim_contains(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        let claim = name.into();
        let value = value.into();
        self.listed.push(Listed::Element { claim, value });
        self
    }

    /// Requires a scope in the claim `scope` or `scp`, which is a string of words or an array. If you repeat the call
    /// or give several words, a token needs all the scopes.
    pub fn scope(mut self, scope: impl Into<String>) -> Self {
        self.listed.push(Listed::Scope(scope.into()));
        self
    }

    /// Sets the claim that must hold the holder's [`PeerId`], alone or in an array. Default: `sub`.
    pub fn peer_claim(mut self, name: impl Into<String>) -> Self {
        self.peer_claim = name.into();
        self
    }

    /// Requires this `typ` in the header, such as `at+jwt`. Case and the prefix `application/` are ignored. Default: any
    /// type, or none.
    pub fn token_type(mut self, typ: impl Into<String>) -> Self {
        self.token_type = Some(typ.into());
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

    /// Parses the claims in `text`, and checks all requirements except the signature and the times.
    fn read(&self, token: &Unverified<'_>, text: &[u8], holder: PeerId) -> Result<Claims, Fault> {
        if let Some(typ) = self.token_type.as_ref().filter(|typ| !token.has_type(typ)) {
            return Err(Fault::Unmet(format!("its type (`typ`) is not `{typ}`")));
        }
        let claims = serde_json::from_slice(text)?;
        let parties: Parties = serde_json::from_slice(text)?;
        let all: Value = serde_json::from_slice(text)?;
        self.check_holder(&all, holder)?;
        parties.check(self.issuer.as_deref(), self.audience.as_deref())?;
        for (name, value) in &self.claims {
            if find(&all, name) != Some(value) {
                return Err(Fault::Unmet(format!("its claim `{name}` is not {value}")));
            }
        }
        for listed in &self.listed {
            listed.check(&all).map_err(|why| Fault::Unmet(why.into()))?;
        }
        Ok(claims)
    }

    fn check_holder(&self, claims: &Value, holder: PeerId) -> Result<(), Fault> {
        let name = &self.peer_claim;
        match find(claims, name) {
            Some(peers) if elements(peers).contains(&holder.to_string().into()) => Ok(()),
            Some(_) if name == SUBJECT => Err(Fault::Subject),
            Some(_) => Err(Fault::Unmet(format!(
                "its claim `{name}` is not the peer that carries it"
            ))),
            None => Err(Fault::Unmet(format!("it has no claim `{name}`"))),
        }
    }

    fn validity(&self, claims: &Claims, now: SystemTime) -> Result<Validity, Rejection> {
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

    /// Checks the signature, and returns the payload. The token's `kid` selects among the keys of
    /// sets. Other keys have no id, and are always tried.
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
    /// Checks that the token has the required issuer and audience.
    fn check(&self, issuer: Option<&str>, audience: Option<&str>) -> Result<(), Fault> {
        let is_from = claim_matches(self.iss.as_ref(), issuer).ok_or(Fault::Missing("iss"))?;
        let is_for = claim_matches(self.aud.as_ref(), audience).ok_or(Fault::Missing("aud"))?;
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
        let token = Unverified::parse(&ticket.data)?;
        let check = |text: &[u8]| self.validity(&self.read(&token, text, holder.peer())?, now);
        let opened = self.open(&token);
        // Report an unknown key, so that the application can fetch the key set again. That cannot
        // help a token that has expired or is meant for another validator, so check the unverified
        // claims first. The token is rejected either way.
        if let (Err(Fault::UnknownKey), Some(id)) = (&opened, token.key_id())
            && let Ok(Ok(_) | Err(Rejection::NotYet(_))) = token.claims().map(|text| check(&text))
        {
            self.key_sets.iter().for_each(|set| set.report_unknown(id));
        }
        check(&opened?)
    }

    fn keys_revision(&self) -> Option<u64> {
        let revisions = self.key_sets.iter().map(JwtKeySet::revision);
        revisions.reduce(u64::wrapping_add)
    }
}

impl From<Fault> for Rejection {
    fn from(fault: Fault) -> Self {
        Self::Invalid(fault.to_string())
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
            .field("listed", &self.listed)
            .field("peer_claim", &self.peer_claim)
            .field("token_type", &self.token_type)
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
    token_type: String,
    peer_claim: String,
    claims: VecMap<String, Value>,
}

impl JwtIssuer {
    /// Signs with a secret.
    ///
    /// # Errors
    /// Fails if the algorithm is not an HMAC, or if the secret is shorter than its hash: 32, 48 or 64 bytes.
    pub fn secret(algorithm: Algorithm, secret: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        Ok(Self::new(SigningKey::secret(algorithm, secret.as_ref())?))
    }

    /// Signs with the first private key in a PEM file: PKCS#8, PKCS#1 or SEC1.
    ///
    /// # Errors
    /// Fails if the key is damaged, encrypted or public, or if its type, curve or size does not fit
    /// the algorithm. An RSA key needs at least 2,048 bits.
    pub fn private_key(algorithm: Algorithm, pem: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        Ok(Self::new(SigningKey::from_pem(algorithm, pem.as_ref())?))
    }

    fn new(key: SigningKey) -> Self {
        Self {
            class: CLASS.into(),
            key,
            key_id: None,
            token_type: "JWT".into(),
            peer_claim: SUBJECT.into(),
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

    /// Sets `typ` in the header. Default: `JWT`.
    pub fn token_type(mut self, typ: impl Into<String>) -> Self {
        self.token_type = typ.into();
        self
    }

    /// Sets the top-level claim that names the holder. Default: `sub`.
    pub fn peer_claim(mut self, name: impl Into<String>) -> Self {
        self.peer_claim = name.into();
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

    /// Adds a claim. The [`peer_claim`](Self::peer_claim) and `exp` are set by `issue` and cannot be overridden.
    pub fn claim(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.claims.insert(name.into(), value.into());
        self
    }

    /// Issues a ticket for `holder` that expires `valid_for` from now.
    ///
    /// # Errors
    /// Fails if the token cannot be signed, if the claim `sub` is no string, or if the claim `nbf` is no number.
    pub fn issue(&self, holder: PeerId, valid_for: Duration) -> Result<AccessTicket, JwtError> {
        let now = Duration::from_millis(rt::unix_millis());
        let mut more = self.claims.clone();
        more.insert(self.peer_claim.clone(), holder.to_string().into());
        more.remove("exp");
        let sub = match more.remove(SUBJECT) {
            Some(Value::String(sub)) => sub,
            Some(_) => return Err(JwtError::Signing("`sub` must be a string".into())),
            None => String::new(),
        };
        let nbf = match more.remove("nbf") {
            Some(Value::Number(seconds)) => seconds.as_f64(),
            None | Some(Value::Null) => None,
            // Without the claim, the token would be valid at once.
            Some(_) => return Err(JwtError::Signing("`nbf` must be a number".into())),
        };
        let claims = Claims {
            sub,
            exp: Some(now.saturating_add(valid_for).as_secs_f64()),
            nbf,
            more,
        };
        let token = token::sign(&claims, &self.key, &self.token_type, self.key_id.as_deref())?;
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
