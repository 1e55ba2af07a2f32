//! A set of keys that validators share, and that the program can replace.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, lock};
use tokio::sync::Notify;

use super::{
    error::JwtError,
    jwk::{self, Jwk},
};

/// The least time between two reports of an unknown key, so that bad tokens cannot flood the identity provider.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A JSON Web Key Set ([RFC 7517](https://www.rfc-editor.org/rfc/rfc7517#section-5)), as an
/// identity provider publishes it. Clones share the keys, so [`replace`](Self::replace) affects
/// every validator that [`Jwt::key_set`](super::Jwt::key_set) has made of a clone.
///
/// A token with a `kid` is checked against the keys with that `kid`. A token without a `kid` is
/// checked against all keys that fit its algorithm.
///
/// ```
/// use mosaik::tickets::{Jwt, JwtKeySet};
///
/// let keys = JwtKeySet::from_json(r#"{"keys": [{
///     "kid": "2026", "kty": "OKP", "crv": "Ed25519",
///     "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"
/// }]}"#)?;
/// let validator = Jwt::key_set(keys.clone()).audience("desk");
///
/// // After a failed download, the validator keeps its keys.
/// assert!(keys.replace("502 Bad Gateway").is_err());
/// # Ok::<(), mosaik::tickets::JwtError>(())
/// ```
#[derive(Clone)]
pub struct JwtKeySet {
    current: Arc<Mutex<Current>>,
    has_unknown: Arc<Notify>,
}

struct Current {
    keys: Arc<[Jwk]>,
    /// The number of replacements.
    revision: u64,
    /// The latest unknown `kid` that is not reported yet.
    unknown: Option<String>,
    next_report: Option<Instant>,
}

impl Current {
    /// Takes the unknown `kid`, unless a replacement has added its key.
    fn take_unknown(&mut self) -> Option<String> {
        let id = self.unknown.take()?;
        if self.keys.iter().any(|key| key.id.as_ref() == Some(&id)) {
            return None;
        }
        self.next_report = Some(rt::now() + REPORT_INTERVAL);
        Some(id)
    }
}

impl JwtKeySet {
    /// Reads a document of the form `{"keys": […]}`, with keys of the types `RSA`, `EC`, `OKP` and
    /// `oct`. A key with `alg` verifies only that algorithm.
    ///
    /// A key is skipped if `use` or `key_ops` rules out verification, or if its type, curve or
    /// algorithm is not supported. A damaged, private, weak or P-521 key is skipped with a warning.
    /// A key is weak if [`Jwt::secret`](super::Jwt::secret) or [`Jwt::public_key`](super::Jwt::public_key) would refuse its size.
    /// SPIFFE's `use` of `jwt-svid` counts as `sig`.
    ///
    /// # Errors
    /// Fails if the document is not a key set, has more than 256 keys, or has no usable key.
    pub fn from_json(json: impl AsRef<[u8]>) -> Result<Self, JwtError> {
        let keys = jwk::read_set(json.as_ref())?.into();
        let current = Current {
            keys,
            revision: 0,
            unknown: None,
            next_report: None,
        };
        Ok(Self {
            current: Arc::new(Mutex::new(current)),
            has_unknown: Arc::default(),
        })
    }

    /// Replaces all keys with the keys of this document.
    ///
    /// Every later check uses the new keys. Admitted peers are checked again within a second, and
    /// are disconnected if no key verifies their tickets. Refused peers are admitted without a
    /// restart if a new key verifies their tickets.
    ///
    /// # Errors
    /// Fails like [`from_json`](Self::from_json). The set then keeps its keys.
    pub fn replace(&self, json: impl AsRef<[u8]>) -> Result<(), JwtError> {
        let keys = jwk::read_set(json.as_ref())?.into();
        let mut current = lock(&self.current);
        current.keys = keys;
        current.revision += 1;
        Ok(())
    }

    /// Waits until a token names a key that the set lacks, and returns that `kid`. Fetch the set again then, and call
    /// [`replace`](Self::replace).
    ///
    /// Only a token that meets the validator's other requirements counts, also if it came before this call. Among all
    /// clones, at most one call returns in ten seconds. The `kid` is a peer's unverified text. Cancel-safe.
    pub async fn unknown_key(&self) -> String {
        loop {
            let reported = self.has_unknown.notified();
            let pause = {
                let mut current = lock(&self.current);
                let pause = current.next_report.filter(|at| *at > rt::now());
                if pause.is_none()
                    && let Some(id) = current.take_unknown()
                {
                    return id;
                }
                pause
            };
            match pause {
                Some(until) => rt::sleep_until(until).await,
                None => reported.await,
            }
        }
    }

    pub(super) fn report_unknown(&self, id: &str) {
        lock(&self.current).unknown = Some(id.into());
        self.has_unknown.notify_waiters();
    }

    pub(super) fn keys(&self) -> Arc<[Jwk]> {
        lock(&self.current).keys.clone()
    }

    pub(super) fn revision(&self) -> u64 {
        lock(&self.current).revision
    }
}

impl fmt::Debug for JwtKeySet {
    /// Shows only the ids of the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.keys();
        let ids: Vec<_> = keys.iter().map(|key| &key.id).collect();
        f.debug_struct("JwtKeySet")
            .field("ids", &ids)
            .finish_non_exhaustive()
    }
}
