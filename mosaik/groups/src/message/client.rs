//! The handshake and other messages between a client and the member that serves it.

use std::sync::Arc;

use bytes::Bytes;
use mosaik_base::id::{GroupId, MemberId, PeerId};
use serde::{Deserialize, Serialize};

use super::result::SubmitError;
use crate::{
    common::error::Refusal,
    machine::Program,
    proto::{
        founding::charter::{CharterId, Digest},
        membership::Membership,
        versions::Announced,
    },
    schema::{GroupSchema, SchemaTag, Selection},
};

/// The first message of a client's stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The client's program.
    pub(crate) version: Version,
    /// Proves that the client knows the group's key, in this session.
    pub(crate) proof: [u8; 32],
}

/// Describes a client's program, for the compatibility check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Whether commands and queries are identified by name.
    pub named: bool,
    /// The commands and queries that the client knows, if they are named.
    pub announced: Arc<Announced>,
    /// The fingerprint of all types. Compared if the commands and queries are not named.
    pub fingerprint: Digest,
}

impl Version {
    pub(crate) fn of(program: &Program, fingerprint: Digest) -> Self {
        Self {
            named: program.is_named(),
            announced: program.announced().clone(),
            fingerprint,
        }
    }

    /// Checks that the client has exactly the types that a member serves, in the base schema. The
    /// state layout does not matter to a client.
    pub fn compare(&self, program: &Program, selection: &Selection) -> Result<(), Refusal> {
        if selection.state.tag != SchemaTag::default() || self.named != program.is_named() {
            return Err(Refusal::Machine);
        }
        // Without names, single methods cannot be compared, so all types must be equal.
        if !self.named {
            let same = selection.translation.is_identity()
                && self.fingerprint.0 == selection.running.schema.fingerprint();
            return same.then_some(()).ok_or(Refusal::Machine);
        }
        let served = Announced {
            commands: selection.announced.commands.clone(),
            queries: selection.running.queries.clone(),
        };
        match served.contradicts(&self.announced) {
            Some(number) => Err(Refusal::Signature {
                method: program.name(number),
            }),
            None => Ok(()),
        }
    }
}

/// A member's response to `Hello`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Welcome {
    /// The member accepts the client, which may now send requests.
    Served {
        /// A session is valid only under the charter in which it was opened.
        charter_id: CharterId,
        member: MemberId,
        standing: Box<GroupStatusUpdate>,
        /// Proves that the member knows the group's key, in this session.
        proof: [u8; 32],
    },
    /// The member has no state yet, or is at its client limit. Try another member.
    NotNow,
    /// The member refuses the client with its current configuration.
    Refused(Refusal),
}

/// The schema in which a member serves a translating client. Follows `Welcome::Served`.
pub(crate) type ServedSchema = (SchemaTag, GroupSchema);

/// The part of the group's status that a member sends to its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupStatusUpdate {
    pub(crate) leader: Option<MemberId>,
    pub(crate) membership: Option<Membership>,
    /// Whether other members may have another leader.
    pub(crate) is_doubtful: bool,
}

/// The result of a query. The outer error calls for a retry; the inner error is final.
pub(crate) type Answered = Result<Result<Answer, Unanswered>, SubmitError>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// A lower bound on the version of the state that answered the query.
    pub version: u64,
    /// The encoded answer.
    pub bytes: Bytes,
}

/// Why this member cannot answer a query, even on a retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unanswered {
    /// The member's version of the program does not know the query.
    Unknown {
        /// The query's number on the wire, if it has one.
        query: Option<u64>,
        peer: PeerId,
    },
    /// The query panicked with this message.
    Panicked(String),
    /// The answer cannot be encoded.
    Encoding(String),
}

/// The role of the side that proves the key, on a stream outside a peer session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Client,
    /// The member that serves a client or an operator.
    Member,
    /// An operator that sends an admin request.
    Operator,
}

/// Makes and checks the proofs of a group's key at one end of a connection.
///
/// A proof is a MAC over the role, the sender's side, the session and the group. So it is not valid for another role, and
/// neither is the proof from a peer session. Both ends have the same session, so only the side keeps a peer without the
/// key from sending our own proof back to us.
#[derive(Clone, Copy)]
pub(crate) struct Prover {
    pub(crate) session: [u8; 32],
    pub(crate) is_dialer: bool,
}

impl Prover {
    pub(crate) fn prove(self, key: &[u8; 32], end: End, group: GroupId) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_keyed(key);
        hasher.update(match end {
            End::Client => b"mosaik/group/client/1",
            End::Member => b"mosaik/group/server/1",
            End::Operator => b"mosaik/group/operator/1",
        });
        hasher.update(&[u8::from(self.is_dialer)]);
        hasher.update(&self.session);
        hasher.update(group.as_bytes());
        *hasher.finalize().as_bytes()
    }

    /// Whether the other end has made `proof` with `key`.
    pub(crate) fn accepts(self, proof: [u8; 32], key: &[u8; 32], end: End, group: GroupId) -> bool {
        let peer = Self {
            is_dialer: !self.is_dialer,
            ..self
        };
        peer.prove(key, end, group) == proof
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prover(session: u8, is_dialer: bool) -> Prover {
        Prover {
            session: [session; 32],
            is_dialer,
        }
    }

    #[test]
    fn proof_binds_role_session_group_and_key() {
        let group = GroupId::from_name("g");
        let dialer = prover(2, true);
        let one = dialer.prove(&[1; 32], End::Client, group);
        for other in [
            dialer.prove(&[1; 32], End::Member, group),
            dialer.prove(&[1; 32], End::Operator, group),
            prover(3, true).prove(&[1; 32], End::Client, group),
            dialer.prove(&[4; 32], End::Client, group),
            dialer.prove(&[1; 32], End::Client, GroupId::from_name("h")),
        ] {
            assert_ne!(one, other);
        }
        assert_eq!(one, dialer.prove(&[1; 32], End::Client, group));
    }

    #[test]
    fn proof_sent_back_to_its_maker_is_rejected() {
        let group = GroupId::from_name("g");
        for end in [End::Client, End::Member, End::Operator] {
            for is_dialer in [true, false] {
                let maker = prover(2, is_dialer);
                let proof = maker.prove(&[1; 32], end, group);
                assert!(prover(2, !is_dialer).accepts(proof, &[1; 32], end, group));
                assert!(!maker.accepts(proof, &[1; 32], end, group));
            }
        }
    }
}
