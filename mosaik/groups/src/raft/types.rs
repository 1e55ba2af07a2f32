//! openraft's type configuration, and conversions to and from the stored types.
//!
//! An entry carries opaque bytes and their format version. Log ids use openraft's standard mode: a
//! term and an index.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
use mosaik_base::{
    id::{MemberId, PeerId},
    wire,
};
use openraft::{EmptyNode, EntryPayload, Membership, impls};
use serde::{Deserialize, Serialize};

use super::runtime::Runtime;
use crate::{
    machine::ItemReply,
    proto::membership,
    storage::{Kind, LogId, Record, Vote},
};

openraft::declare_raft_types!(
    /// The type configuration for openraft.
    pub(crate) Types:
        D = Proposal,
        R = Reply,
        NodeId = MemberId,
        Node = EmptyNode,
        Term = u64,
        LeaderId = impls::leader_id_std::LeaderId<u64, MemberId>,
        AsyncRuntime = Runtime,
);

pub(super) type RaftLogId = openraft::type_config::alias::LogIdOf<Types>;
pub(super) type RaftVote = openraft::type_config::alias::VoteOf<Types>;
pub(super) type RaftEntry = openraft::type_config::alias::EntryOf<Types>;
pub(crate) type RaftMembership = Membership<MemberId, EmptyNode>;

/// The encoded commands of one proposed entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// The format version of `bytes`.
    pub format: u8,
    pub bytes: Bytes,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of format {}", self.bytes.len(), self.format)
    }
}

/// The result of applying an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reply {
    /// One reply per item, in order. Empty for an entry that is not a proposal.
    pub items: Vec<ItemReply>,
    /// Whether the charter has ended without a command, so that its members move to another
    /// charter.
    pub(crate) moves_on: bool,
}

/// The stored form of a membership.
#[derive(Serialize, Deserialize)]
struct Members {
    /// One voter set, or two during joint consensus.
    voters: Vec<BTreeSet<MemberId>>,
    /// All members, including the voters.
    members: BTreeSet<MemberId>,
}

/// The format of [`Members`].
const MEMBERS_FORMAT: u8 = 1;
/// Maximum number of voter sets, reached during joint consensus.
const MAX_CONFIGS: usize = 2;
/// Bounds the size of a malformed membership. Far above the size of any real group.
const MAX_MEMBERS: usize = 256;

pub(super) fn log_id(id: &RaftLogId) -> LogId {
    LogId {
        term: id.leader_id.term,
        index: id.index,
    }
}

pub(super) fn raft_log_id(id: LogId) -> RaftLogId {
    let leader = openraft::vote::leader_id_std::CommittedLeaderId::new(id.term);
    RaftLogId::new(leader, id.index)
}

pub(super) fn vote(vote: &RaftVote) -> Vote {
    Vote {
        term: vote.leader_id.term,
        candidate: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(super) fn raft_vote(vote: Vote) -> RaftVote {
    if vote.committed {
        RaftVote::new_committed(vote.term, vote.candidate)
    } else {
        RaftVote::new(vote.term, vote.candidate)
    }
}

pub(super) fn record(entry: RaftEntry) -> Result<Record, wire::EncodeError> {
    let (kind, payload) = match entry.payload {
        EntryPayload::Blank => (Kind::Blank, Bytes::new()),
        EntryPayload::Normal(Proposal { format, bytes }) => (Kind::Commands { format }, bytes),
        EntryPayload::Membership(membership) => (Kind::Membership, encode_membership(&membership)?),
    };
    Ok(Record {
        id: log_id(&entry.log_id),
        kind,
        payload,
    })
}

pub(super) fn raft_entry(record: Record) -> Result<RaftEntry, EntryError> {
    let payload = match record.kind {
        Kind::Blank => EntryPayload::Blank,
        Kind::Commands { format } => EntryPayload::Normal(Proposal {
            format,
            bytes: record.payload,
        }),
        Kind::Membership => EntryPayload::Membership(decode_membership(&record.payload)?),
    };
    Ok(RaftEntry {
        log_id: raft_log_id(record.id),
        payload,
    })
}

/// Encodes a membership for a log or a snapshot.
pub(crate) fn encode_membership(membership: &RaftMembership) -> Result<Bytes, wire::EncodeError> {
    let members = Members {
        voters: membership.get_joint_config().clone(),
        members: membership.nodes().map(|(member, _)| *member).collect(),
    };
    let mut payload = vec![MEMBERS_FORMAT];
    payload.extend(wire::encode(&members)?);
    Ok(payload.into())
}

/// Decodes the output of [`encode_membership`]. Requires one or two voter sets.
pub(crate) fn decode_membership(payload: &[u8]) -> Result<RaftMembership, EntryError> {
    let (format, members) = payload.split_first().ok_or(EntryError::Short)?;
    if *format != MEMBERS_FORMAT {
        return Err(EntryError::Format { found: *format });
    }
    let Members { voters, members } = wire::decode(members)?;
    if voters.is_empty() || voters.len() > MAX_CONFIGS {
        return Err(EntryError::Configs(voters.len()));
    }
    if members.len() > MAX_MEMBERS {
        return Err(EntryError::TooMany(members.len()));
    }
    if voters.iter().any(BTreeSet::is_empty) {
        return Err(EntryError::Members("a set of voters is empty".into()));
    }
    let nodes = members.into_iter().map(|member| (member, EmptyNode::new()));
    let nodes: BTreeMap<_, _> = nodes.collect();
    Membership::new(voters, nodes).map_err(|error| EntryError::Members(error.to_string()))
}

/// The nodes of all voters and learners in the output of [`encode_membership`].
pub(crate) fn peers_of_membership(payload: &[u8]) -> Result<BTreeSet<PeerId>, EntryError> {
    let membership = decode_membership(payload)?;
    Ok(membership.nodes().map(|(member, _)| member.peer).collect())
}

/// Encodes a snapshot's membership in which exactly the founders vote.
pub(super) fn founders(founders: &BTreeSet<MemberId>) -> Result<Bytes, wire::EncodeError> {
    let members = Members {
        voters: vec![founders.clone()],
        members: founders.clone(),
    };
    let mut payload = vec![MEMBERS_FORMAT];
    payload.extend(wire::encode(&members)?);
    Ok(payload.into())
}

/// Converts openraft's membership, committed in the entry `at`, to this crate's type.
pub(super) fn committed_membership(
    membership: &RaftMembership,
    at: LogId,
) -> membership::Membership {
    let mut configs = membership.get_joint_config().iter().cloned();
    let first = configs.next().unwrap_or_default();
    let (leaving, voters) = match configs.next_back() {
        Some(last) => (Some(first), last),
        None => (None, first),
    };
    membership::Membership {
        log_id: at,
        committed: true,
        leaving,
        voters,
        learners: membership.non_write_voter_ids().collect(),
    }
}

/// Why a stored entry cannot be converted for openraft.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EntryError {
    #[error("a membership is empty")]
    Short,
    #[error("a membership has format {found}, this version knows {MEMBERS_FORMAT}")]
    Format { found: u8 },
    #[error("a membership cannot be decoded: {0}")]
    Malformed(#[from] wire::DecodeError),
    #[error("a membership has {0} sets of voters")]
    Configs(usize),
    #[error("a membership has {0} members, more than {MAX_MEMBERS}")]
    TooMany(usize),
    #[error("a membership is invalid: {0}")]
    Members(String),
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("raft/members": Members);
