//! The messages that ask a host for its peer id. Only members of the network can create or read
//! them.

use mosaik_base::id::{NetworkId, PeerId};

use crate::discovery::rendezvous::cipher::{Cipher, MAC, NONCE, Secret};

const ID: usize = 32;

/// A nonce, and a MAC that proves membership.
pub(super) type Question = [u8; NONCE + MAC];
/// A nonce, the encrypted peer id, and a MAC that proves membership and binds the answer to the
/// question.
pub(super) type Answer = [u8; NONCE + ID + MAC];

/// Domain separation for the keyed hashes.
const ASKING: &[u8] = &[0];
const COVERING: &[u8] = &[1];
const ANSWERING: &[u8] = &[2];

/// The shared key for questions and answers.
#[derive(Clone, Debug)]
pub struct Key(Secret);

impl Key {
    pub fn new(network: NetworkId, secret: Option<&str>) -> Self {
        Self(Secret::new("mosaik/hosts/1", network, secret))
    }

    /// Creates a question, which is a sealed message without content. The `nonce` must be unique.
    pub(super) fn ask(&self, nonce: [u8; NONCE]) -> Question {
        let sealed = self.cipher(ASKING, &[]).seal(nonce, &[]);
        std::array::from_fn(|at| sealed[at])
    }

    /// Creates an answer that names `peer`, or `None` if the question is not from a member. The
    /// `nonce` must be unique.
    pub(super) fn answer(
        &self,
        question: &Question,
        peer: PeerId,
        nonce: [u8; NONCE],
    ) -> Option<Answer> {
        self.cipher(ASKING, &[]).open(question)?;
        let cipher = self.cipher(ANSWERING, question);
        cipher.seal(nonce, peer.as_bytes()).try_into().ok()
    }

    /// Returns the peer id in an answer to `question`, or `None` if the answer is not from a
    /// member.
    pub(super) fn read(&self, question: &Question, answer: &Answer) -> Option<PeerId> {
        let id = self.cipher(ANSWERING, question).open(answer)?;
        id.try_into().ok().map(PeerId::from_bytes)
    }

    fn cipher(&self, purpose: &[u8], question: &[u8]) -> Cipher {
        Cipher {
            encryption: self.0.hasher(&[COVERING, question]),
            authentication: self.0.hasher(&[purpose, question]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_ask_and_answer() {
        let key = |name: &str, secret| Key::new(NetworkId::from_name(name), secret);
        let own = key("n", Some("s"));
        let peer = PeerId::from_bytes([7; 32]);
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

    /// Nodes with different protocol numbers must find each other, so these bytes never change.
    #[test]
    fn bytes_match_released_version() {
        let key = Key::new(NetworkId::from_bytes([9; 32]), Some("s"));
        let question = key.ask([1; NONCE]);
        let answer = key.answer(&question, PeerId::from_bytes([7; 32]), [2; NONCE]);
        let digest = blake3::hash(&[&question[..], &answer.unwrap()].concat());
        let released = "7b6ba199816a2828ebbe0090ef1b6df5d185036ac812bc7859aff0d5db6fce6f";
        assert_eq!(digest.to_string(), released);
    }
}
