//! Keeps the idempotency keys of a gateway's clients apart.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

/// Stands for the name of the client on whose behalf a node sends a request, such as the name of a gateway's token.
///
/// Idempotency keys are global. So a key is stored with the principal of its request, and one client cannot get the result of
/// another by repeating its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Principal(NonZeroU64);

impl Principal {
    pub fn named(name: &str) -> Self {
        let hash = hash("mosaik/principal/1", name.as_bytes());
        Self(NonZeroU64::new(hash).unwrap_or(NonZeroU64::MAX))
    }

    /// Returns one digest for a request to a topic with this content. Without a principal, that is the digest of the content.
    pub fn digest(principal: Option<Self>, content: u64) -> u64 {
        let Some(Self(principal)) = principal else {
            return content;
        };
        // A client chooses the content, so only a cryptographic hash keeps it from reaching another client's digest.
        let both = [principal.get().to_le_bytes(), content.to_le_bytes()];
        hash("mosaik/request/1", both.as_flattened())
    }
}

fn hash(context: &str, bytes: &[u8]) -> u64 {
    let hash = blake3::derive_key(context, bytes);
    u64::from_le_bytes(std::array::from_fn(|at| hash[at]))
}
