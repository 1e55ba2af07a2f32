//! The messages that ask a host for its peer id. Only members of the network can create or read
//! them.

use std::fmt;

use crate::id::{NetworkId, PeerId};

const NONCE: usize = 24;
const ID: usize = 32;
const MAC: usize = blake3::OUT_LEN;

/// A nonce, and a MAC that proves membership.
pub(super) type Question = [u8; NONCE + MAC];
/// A nonce, the encrypted peer id, and a MAC that proves membership and binds the answer to the
/// question.
pub(super) type Answer = [u8; NONCE + ID + MAC];

/// Domain separation for the keyed hashes.
#[derive(Clone, Copy)]
enum Purpose {
    Asking,
    Covering,
    Answering,
}

/// The shared key for questions and answers.
#[derive(Clone)]
pub(crate) struct Key([u8; 32]);

impl Key {
    pub(crate) fn new(network: NetworkId, secret: Option<&str>) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("mosaik/hosts/1");
        hasher.update(network.as_bytes());
        hasher.update(secret.unwrap_or_default().as_bytes());
        Self(*hasher.finalize().as_bytes())
    }

    /// Creates a question. The `nonce` must be unique.
    pub(super) fn ask(&self, nonce: [u8; NONCE]) -> Question {
        let mac = self.hash(Purpose::Asking, &[&nonce]);
        join(&[&nonce, mac.as_bytes()])
    }

    /// Creates an answer that names `peer`, or `None` if the question is not from a member. The
    /// `nonce` must be unique.
    pub(super) fn answer(
        &self,
        question: &Question,
        peer: PeerId,
        nonce: [u8; NONCE],
    ) -> Option<Answer> {
        let (asked, mac) = question.split_last_chunk::<MAC>()?;
        // The comparison runs in constant time.
        if self.hash(Purpose::Asking, &[asked]) != *mac {
            return None;
        }
        let covered = self.apply_keystream(question, &nonce, peer.as_bytes());
        let mac = self.hash(Purpose::Answering, &[question, &nonce, &covered]);
        Some(join(&[&nonce, &covered, mac.as_bytes()]))
    }

    /// Returns the peer id in an answer to `question`, or `None` if the answer is not from a
    /// member.
    pub(super) fn read(&self, question: &Question, answer: &Answer) -> Option<PeerId> {
        let (said, mac) = answer.split_last_chunk::<MAC>()?;
        if self.hash(Purpose::Answering, &[question, said]) != *mac {
            return None;
        }
        let (nonce, covered) = said.split_first_chunk::<NONCE>()?;
        let covered = covered.first_chunk::<ID>()?;
        Some(PeerId::from_bytes(
            self.apply_keystream(question, nonce, covered),
        ))
    }

    /// Encrypts or decrypts an id by XOR with the key stream.
    fn apply_keystream(&self, question: &Question, nonce: &[u8; NONCE], id: &[u8; ID]) -> [u8; ID] {
        let stream = self.hash(Purpose::Covering, &[question, nonce]);
        std::array::from_fn(|i| id[i] ^ stream.as_bytes()[i])
    }

    fn hash(&self, purpose: Purpose, parts: &[&[u8]]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&[purpose as u8]);
        for part in parts {
            hasher.update(part);
        }
        hasher.finalize()
    }
}

/// Concatenates parts whose lengths add up to `N`.
fn join<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut bytes = parts.iter().flat_map(|part| part.iter().copied());
    std::array::from_fn(|_| bytes.next().unwrap_or_default())
}

impl fmt::Debug for Key {
    /// Omits the key material.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_ask_and_answer() {
        let key = |name: &str, secret| Key::new(NetworkId::from_name(name), secret);
        let (own, peer) = (key("n", Some("s")), PeerId::from_bytes([7; 32]));
        let question = own.ask([1; NONCE]);
        let answer = own.answer(&question, peer, [2; NONCE]).unwrap();
        assert_eq!(own.read(&question, &answer), Some(peer));
        assert_eq!(own.read(&own.ask([3; NONCE]), &answer), None, "a replay");
        for other in [key("n", None), key("n", Some("t")), key("m", Some("s"))] {
            assert_eq!(other.answer(&question, peer, [2; NONCE]), None);
            assert_eq!(other.read(&question, &answer), None);
        }
        for at in 0..answer.len() {
            let mut changed = answer;
            changed[at] ^= 1;
            assert_eq!(own.read(&question, &changed), None, "byte {at}");
        }
        for at in 0..question.len() {
            let mut changed = question;
            changed[at] ^= 1;
            assert_eq!(own.answer(&changed, peer, [2; NONCE]), None, "byte {at}");
        }
        let shown = answer.windows(ID).any(|bytes| bytes == peer.as_bytes());
        assert!(!shown, "the id must be encrypted");
    }
}
