//! The operator's secret, and its proof on one connection.
//!
//! A proof is a MAC over the connection's keying material and the sender's side, so it is useless on any other connection.
//! A node sends its proof before its first request. The receiver answers with its own proof only if the first proof is valid.

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mosaik_net::transport::{Connection, Halves, Link, LinkError, within};
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::order_log::OrderLog;
use crate::message::peer::{Header, MAX_HEADER};

/// Time limit for the exchange of proofs.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The text of `Builder::operator_secret`.
#[derive(Clone)]
pub struct OperatorSecret(pub Arc<str>);

/// The state of the proofs on one connection.
pub struct OperatorProof {
    connection: Connection,
    /// `None` if this node has no secret.
    proofs: Option<Proofs>,
    is_proved: AtomicBool,
    /// Whether the peer refuses this node as an operator, once the peer has answered.
    is_refused: OnceLock<bool>,
    /// Whether the peer has shown that it has no secret.
    is_unguarded: AtomicBool,
    pub log: OrderLog,
}

/// How a peer's secret departs from the secret of this node.
#[derive(Clone, Copy, Debug)]
pub enum SecretMismatch {
    Absent,
    Different,
}

/// Hashes are compared in constant time.
struct Proofs {
    own: blake3::Hash,
    expected: blake3::Hash,
}

/// The answer to [`Header::Operator`].
#[derive(Serialize, Deserialize)]
enum Verdict {
    /// The receiver has no secret.
    NotNeeded,
    /// Holds the receiver's proof.
    Accepted([u8; 32]),
    Refused,
}

impl OperatorProof {
    pub(super) fn new(
        secret: Option<&OperatorSecret>,
        connection: Connection,
        session: &[u8; 32],
    ) -> Self {
        Self {
            proofs: secret.map(|secret| Proofs {
                own: secret.proof(session, connection.dialed()),
                expected: secret.proof(session, !connection.dialed()),
            }),
            log: OrderLog::new(connection.peer()),
            connection,
            is_proved: AtomicBool::new(false),
            is_refused: OnceLock::new(),
            is_unguarded: AtomicBool::new(false),
        }
    }

    /// Whether the peer has proved this node's secret.
    pub fn is_proved(&self) -> bool {
        self.is_proved.load(Ordering::Acquire)
    }

    /// Whether this node has a secret that the peer has not proved.
    pub fn is_missing(&self) -> bool {
        self.proofs.is_some() && !self.is_proved()
    }

    /// The result of [`present`](Self::present) with a peer that has not proved the secret. `None` until the peer answers.
    pub(super) fn mismatch(&self) -> Option<SecretMismatch> {
        match self.is_refused.get() {
            Some(true) => Some(SecretMismatch::Different),
            _ => self
                .is_unguarded
                .load(Ordering::Acquire)
                .then_some(SecretMismatch::Absent),
        }
    }

    /// Proves this node's secret, if it has one. A refusal concerns only the requests that need the secret, and they report it.
    pub(crate) async fn present(&self) {
        if self.proofs.is_some() {
            Box::pin(self.is_refused()).await;
        }
    }

    /// Exchanges the proofs, and returns whether the peer requires a secret that this node lacks.
    pub async fn is_refused(&self) -> bool {
        if let Some(is_refused) = self.is_refused.get() {
            return *is_refused;
        }
        let proof = self.proofs.as_ref().map(|proofs| *proofs.own.as_bytes());
        let header = Header::Operator { proof };
        let verdict = within(TIMEOUT, header.ask(&self.connection)).await;
        let is_refused = match verdict {
            Ok(Verdict::NotNeeded) => {
                self.is_unguarded.store(true, Ordering::Release);
                false
            }
            Ok(Verdict::Accepted(proof)) => !self.check(proof),
            Ok(Verdict::Refused) => true,
            Err(error) => {
                debug!(%error, "a peer does not answer the proof of the operator's secret");
                return false;
            }
        };
        *self.is_refused.get_or_init(|| is_refused)
    }

    /// Answers the peer's [`Header::Operator`].
    pub(super) async fn serve(
        &self,
        proof: Option<[u8; 32]>,
        halves: Halves,
    ) -> Result<(), LinkError> {
        let verdict = match &self.proofs {
            None => Verdict::NotNeeded,
            Some(proofs) if proof.is_some_and(|proof| self.check(proof)) => {
                Verdict::Accepted(*proofs.own.as_bytes())
            }
            Some(_) => {
                self.log.lacks_secret("", "compare the secrets");
                Verdict::Refused
            }
        };
        let link = Link::<Verdict, ()>::resume(halves, MAX_HEADER);
        within(TIMEOUT, link.tx.reply(&verdict)).await
    }

    fn check(&self, proof: [u8; 32]) -> bool {
        let is_valid = self
            .proofs
            .as_ref()
            .is_some_and(|proofs| proofs.expected == proof);
        self.is_proved.fetch_or(is_valid, Ordering::AcqRel);
        is_valid
    }
}

impl OperatorSecret {
    fn proof(&self, session: &[u8; 32], is_dialer: bool) -> blake3::Hash {
        let key = blake3::derive_key("mosaik/operator/secret/1", self.0.as_bytes());
        let mut hasher = blake3::Hasher::new_keyed(&key);
        hasher
            .update(session)
            .update(&[is_dialer.into()])
            .finalize()
    }
}

impl fmt::Debug for OperatorSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OperatorSecret").finish_non_exhaustive()
    }
}

impl fmt::Debug for OperatorProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OperatorProof")
            .field("is_proved", &self.is_proved)
            .finish_non_exhaustive()
    }
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("groups/verdict on an operator": Verdict);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_binds_secret_session_and_side() {
        let proof =
            |text: &str, session, side| OperatorSecret(text.into()).proof(&[session; 32], side);
        for other in [
            proof("b", 1, true),
            proof("a", 2, true),
            proof("a", 1, false),
        ] {
            assert_ne!(proof("a", 1, true), other);
        }
    }
}
