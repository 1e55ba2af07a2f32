//! The Raft messages between the members of a group, and their validation.
//!
//! Entry payloads follow the head of their frame unencoded, so that neither side copies large
//! payloads. Every incoming message is checked against openraft's assumptions.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mosaik_base::{
    id::MemberId,
    wire::{self, DecodeError, EncodeError, HEADER_LEN, MAX_FRAME},
};
use serde::{Deserialize, Serialize};

use super::contradiction::can_share_log;
use crate::{
    snapshot::format::Header,
    storage::{Kind, LogId, Record, Vote},
};

/// Maximum number of entries per frame.
pub(super) const MAX_ENTRIES: usize = 4096;
/// Maximum payload bytes per frame. A single entry may exceed this limit.
pub(super) const FULL_FRAME: usize = 1024 * 1024;
/// Payloads below this size in bytes are copied into the write buffer.
const COPY_BELOW: usize = 8 * 1024;
/// Maximum number of bytes per stream write.
const STEP: usize = 256 * 1024;
/// Largest frame that answers a request or carries a probe, in bytes.
pub(super) const ANSWER_FRAME: usize = 1024;
/// Largest frame of a call, in bytes.
pub(super) const CALL_FRAME: usize = 1024;
/// Largest frame that offers a snapshot, in bytes. An offer includes a membership.
pub(super) const OFFER_FRAME: usize = 64 * 1024;
/// Largest frame that carries a chunk of a snapshot, in bytes.
pub(super) const CHUNK_FRAME: usize = 512 * 1024;
/// The interval at which a follower reports that a transfer from its leader advances.
pub(super) const RECEIVING: Duration = Duration::from_millis(100);
/// Exclusive limit for received terms and indices, so that a peer cannot cause an overflow.
const MAX_NUMBER: u64 = 1 << 62;

/// An append request: entries and the leader's commit index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Append {
    /// The vote of the leader.
    pub(super) vote: Vote,
    /// The entry that precedes `entries`, or `None` at the start of the log.
    pub(super) prev: Option<LogId>,
    /// The leader's last committed entry.
    pub(super) committed: Option<LogId>,
    /// Allows early commit: the leader has stored the entries, and forms a majority with the
    /// follower. Entries of the leader's term are then committed once the follower stores them.
    pub(super) suffices: bool,
    /// Consecutive entries.
    pub(super) entries: Vec<Record>,
}

/// The head of a frame with entries; their payloads follow it.
#[derive(Serialize, Deserialize)]
struct Head {
    vote: Vote,
    prev: Option<LogId>,
    committed: Option<LogId>,
    suffices: bool,
    entries: Vec<EntryHead>,
}

#[derive(Serialize, Deserialize)]
struct EntryHead {
    term: u64,
    kind: Kind,
    len: usize,
}

/// A follower's answer to an append request. Answers arrive in request order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    /// The entries are stored.
    Done,
    /// The follower's log does not match `prev`. Ends the stream.
    Conflict,
    /// The follower follows or has voted for another leader. Ends the stream.
    Higher(Vote),
    /// A keep-alive: the entries have arrived and are being written. Does not complete a request.
    Working,
    /// A keep-alive: the disk keeps up, and further entries are arriving over a slow link. Does not
    /// complete a request.
    Receiving,
}

/// Asks a follower for its stored vote. The probes of a stream are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Probe {
    pub(super) number: u64,
}

/// The vote that a follower held after the probe with this number had arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProbeAnswer {
    pub(super) number: u64,
    pub(super) vote: Vote,
}

/// A call that is answered once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Asks for a vote.
    Vote {
        /// The candidate's vote.
        vote: Vote,
        /// The last entry of the candidate's log.
        last: Option<LogId>,
        /// Whether the election is part of a leadership transfer.
        transfer: bool,
    },
    /// Asks whether a vote would be given.
    PreVote {
        /// The candidate's vote.
        vote: Vote,
        /// The last entry of the candidate's log.
        last: Option<LogId>,
    },
    /// Announces a leadership transfer.
    Transfer {
        /// The current leader's vote.
        vote: Vote,
        /// The next leader.
        to: MemberId,
        /// The entry that the next leader must have.
        last: Option<LogId>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CallAnswer {
    /// Answers a vote or a pre-vote.
    Vote {
        /// The responder's current vote.
        vote: Vote,
        /// Whether the candidate has the vote, or would have it.
        granted: bool,
        /// The last entry of the responder's log.
        last: Option<LogId>,
    },
    /// The transfer is accepted: the responder campaigns, or allows the next leader to campaign.
    Accepted,
    /// The transfer is refused: the responder already follows another leader.
    VoteChanged(Vote),
    /// The transfer is refused: the responder's log has not caught up.
    Behind(Option<LogId>),
}

/// Offers a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Offer {
    /// The vote of the leader.
    pub(super) vote: Vote,
    pub(super) header: Header,
}

/// A message from the receiver of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum OfferAnswer {
    /// Requests the chunks from this number on.
    From(u64),
    /// The snapshot is being verified and installed.
    Working,
    /// The snapshot was installed, was not needed, or was refused because of a higher vote. Carries
    /// the receiver's vote.
    Done(Vote),
    /// Further bytes have arrived since the last answer.
    Receiving,
}

/// A buffer of frames to be written to a stream.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    chunks: Vec<Bytes>,
    tail: BytesMut,
    len: usize,
}

impl Outgoing {
    /// The number of buffered bytes.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds one frame with as many entries as fit. The remaining entries stay in `append`.
    pub(super) fn append(&mut self, append: &mut Append) -> Result<SentFrame, EncodeError> {
        let count = fits(&append.entries);
        let rest = append.entries.split_off(count);
        let entries = std::mem::replace(&mut append.entries, rest);
        let payloads: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        let head = wire::encode(&Head {
            vote: append.vote,
            prev: append.prev,
            committed: append.committed,
            suffices: append.suffices,
            entries: entries.iter().map(EntryHead::of).collect(),
        })?;
        let len = head.len() + payloads;
        let limit = MAX_FRAME;
        let header = u32::try_from(len).map_err(|_| EncodeError::TooLarge { len, limit })?;
        if len > limit {
            return Err(EncodeError::TooLarge { len, limit });
        }
        self.tail.extend_from_slice(&header.to_le_bytes());
        self.tail.extend_from_slice(&head);
        for entry in &entries {
            self.push(&entry.payload);
        }
        self.len += HEADER_LEN + len;
        let prev = append.prev;
        append.prev = entries.last().map(|entry| entry.id).or(prev);
        Ok(SentFrame {
            prev,
            last: append.prev,
            whole: append.entries.is_empty(),
            bytes: len,
        })
    }

    /// Takes up to `STEP` bytes for the next write. Returns `None` if the buffer is empty.
    pub(super) fn step(&mut self) -> Option<Vec<Bytes>> {
        if !self.tail.is_empty() {
            self.chunks.push(self.tail.split().freeze());
        }
        let mut left = STEP;
        let mut count = 0;
        for chunk in &mut self.chunks {
            if chunk.len() > left {
                break;
            }
            left -= chunk.len();
            count += 1;
        }
        let mut step: Vec<Bytes> = self.chunks.drain(..count).collect();
        if let Some(next) = self.chunks.first_mut()
            && left > 0
        {
            step.push(next.split_to(left));
        }
        self.len -= step.iter().map(Bytes::len).sum::<usize>();
        (!step.is_empty()).then_some(step)
    }

    fn push(&mut self, payload: &Bytes) {
        if payload.len() < COPY_BELOW {
            self.tail.extend_from_slice(payload);
        } else {
            self.chunks.push(self.tail.split().freeze());
            self.chunks.push(payload.clone());
        }
    }
}

/// A frame that awaits its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SentFrame {
    /// The entry that precedes the frame's entries.
    pub(super) prev: Option<LogId>,
    /// The frame's last entry, or `prev` if the frame has no entries.
    pub(super) last: Option<LogId>,
    /// Whether this is the last frame of its request.
    pub(super) whole: bool,
    pub(super) bytes: usize,
}

/// The number of entries that fit in one frame. At least one, unless `entries` is empty.
fn fits(entries: &[Record]) -> usize {
    let mut bytes = 0;
    let full = |entry: &Record| {
        bytes += entry.payload.len();
        bytes > FULL_FRAME
    };
    let fit = entries.iter().take(MAX_ENTRIES).position(full);
    fit.unwrap_or(entries.len().min(MAX_ENTRIES))
        .max(entries.len().min(1))
}

impl EntryHead {
    fn of(entry: &Record) -> Self {
        Self {
            term: entry.id.term,
            kind: entry.kind,
            len: entry.payload.len(),
        }
    }
}

impl Append {
    /// Decodes a frame. The payloads share the frame's memory.
    pub(super) fn decode(frame: &Bytes) -> Result<Self, ProtocolViolation> {
        let (head, payloads) = wire::decode_first::<Head>(frame)?;
        if head.entries.len() > MAX_ENTRIES {
            return Err(ProtocolViolation::TooMany(head.entries.len()));
        }
        let mut at = frame.len() - payloads.len();
        let first = head.prev.map_or(Some(0), |prev| prev.index.checked_add(1));
        let mut index = first.ok_or(ProtocolViolation::Number(u64::MAX))?;
        let mut entries = Vec::with_capacity(head.entries.len());
        for EntryHead { term, kind, len } in head.entries {
            let end = at.checked_add(len).filter(|end| *end <= frame.len());
            let end = end.ok_or(ProtocolViolation::Short)?;
            entries.push(Record {
                id: LogId { term, index },
                kind,
                payload: frame.slice(at..end),
            });
            at = end;
            index = index
                .checked_add(1)
                .ok_or(ProtocolViolation::Number(index))?;
        }
        if at != frame.len() {
            let extra = frame.len() - at;
            return Err(DecodeError::Trailing { extra }.into());
        }
        Ok(Self {
            vote: head.vote,
            prev: head.prev,
            committed: head.committed,
            suffices: head.suffices,
            entries,
        })
    }

    /// Returns the last entry, if storing the entries commits it (early commit).
    pub(super) fn commits(&self) -> Option<LogId> {
        let last = self.entries.last()?.id;
        (self.suffices && last.term == self.vote.term).then_some(last)
    }

    /// Validates a request from `from` against the receiver's term and commit index.
    pub(super) fn check(
        &self,
        from: MemberId,
        held: TermAndCommit,
    ) -> Result<(), ProtocolViolation> {
        check_leader(self.vote, from)?;
        let committed = held.committed_before(self.vote);
        let ids = self.prev.into_iter();
        let ids = ids.chain(self.entries.iter().map(|entry| entry.id));
        let mut term = 0;
        for id in ids.clone() {
            check_id(Some(id))?;
            if id.term < term || id.term > self.vote.term {
                return Err(ProtocolViolation::Term(id));
            }
            term = id.term;
            contradicts(committed, id)?;
        }
        check_id(self.committed)?;
        let Some(upto) = self.committed else {
            return Ok(());
        };
        if upto.term > self.vote.term {
            return Err(ProtocolViolation::Term(upto));
        }
        // A heartbeat may name no other entry.
        contradicts(committed, upto)?;
        for id in ids {
            contradicts(Some(upto), id)?;
        }
        Ok(())
    }
}

impl Call {
    /// Validates a call from `from`.
    pub(super) fn check(&self, from: MemberId) -> Result<(), ProtocolViolation> {
        match self {
            Self::Vote { vote, last, .. } | Self::PreVote { vote, last } => {
                check_vote(*vote)?;
                check_id(*last)?;
                if vote.committed || vote.candidate != from {
                    return Err(ProtocolViolation::Vote(*vote));
                }
                Ok(())
            }
            Self::Transfer { vote, last, .. } => {
                check_leader(*vote, from)?;
                check_id(*last)
            }
        }
    }
}

impl Offer {
    /// Validates an offer from `from` against the receiver's term and commit index.
    pub(super) fn check(
        &self,
        from: MemberId,
        held: TermAndCommit,
    ) -> Result<(), ProtocolViolation> {
        check_leader(self.vote, from)?;
        let last = self.header.last;
        check_id(Some(last))?;
        if last.term > self.vote.term {
            return Err(ProtocolViolation::Term(last));
        }
        if let Some(at) = self.header.membership_at
            && (at > last || at.index > last.index)
        {
            return Err(ProtocolViolation::Term(at));
        }
        contradicts(held.committed_before(self.vote), last)
    }
}

/// A member's term and last committed entry, read at the same moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TermAndCommit {
    pub(super) term: u64,
    pub(super) committed: Option<LogId>,
}

impl TermAndCommit {
    /// Returns the committed entry that the leader's log must agree with. A leader of an earlier
    /// term is exempt, because its vote is rejected anyway.
    pub(super) fn committed_before(&self, leader: Vote) -> Option<LogId> {
        self.committed.filter(|_| leader.term >= self.term)
    }
}

/// Checks the vote of a leader that is also the sender.
fn check_leader(vote: Vote, from: MemberId) -> Result<(), ProtocolViolation> {
    check_vote(vote)?;
    if !vote.committed || vote.candidate != from {
        return Err(ProtocolViolation::Vote(vote));
    }
    Ok(())
}

/// Checks any vote that a peer sends.
pub(super) fn check_vote(vote: Vote) -> Result<(), ProtocolViolation> {
    if vote.term >= MAX_NUMBER {
        return Err(ProtocolViolation::Number(vote.term));
    }
    Ok(())
}

/// Checks any id that a peer sends.
pub(super) fn check_id(id: Option<LogId>) -> Result<(), ProtocolViolation> {
    match id {
        Some(id) if id.term >= MAX_NUMBER => Err(ProtocolViolation::Number(id.term)),
        Some(id) if id.index >= MAX_NUMBER => Err(ProtocolViolation::Number(id.index)),
        _ => Ok(()),
    }
}

/// Checks that `id` and `committed` can be in the same log, where terms never decrease.
fn contradicts(committed: Option<LogId>, id: LogId) -> Result<(), ProtocolViolation> {
    match committed.filter(|committed| !can_share_log(*committed, id)) {
        Some(committed) => Err(ProtocolViolation::Contradicts { id, committed }),
        None => Ok(()),
    }
}

/// A message that no correct member would send.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolViolation {
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    /// There are more entries than a frame may have.
    #[error("{0} entries in one frame are more than {MAX_ENTRIES}")]
    TooMany(usize),
    /// Payloads are longer than their frame.
    #[error("the payloads of a frame are truncated")]
    Short,
    /// A term or index is out of range.
    #[error("term or index {0} is out of range")]
    Number(u64),
    /// A vote that the sender cannot have.
    #[error("the sender may not use the vote of {} in term {}", .0.candidate, .0.term)]
    Vote(Vote),
    /// An entry's term is out of order, or exceeds the leader's term.
    #[error("entry {0} has an impossible term")]
    Term(LogId),
    /// Two entries that cannot be in one log.
    #[error("entry {id} contradicts the committed entry {committed}")]
    Contradicts { id: LogId, committed: LogId },
    #[error("invalid membership: {0}")]
    Membership(String),
    #[error("the message belongs to another group or charter")]
    Foreign,
    #[error("an answer has the wrong kind or matches no request")]
    Answer,
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("raft/head of an append": Head);

#[cfg(test)]
mod tests {
    use mosaik_base::id::PeerId;
    use proptest::prelude::*;

    use super::*;

    const LEADER: MemberId = MemberId {
        peer: PeerId::from_bytes([1; 32]),
        boot: 1,
    };

    fn vote(term: u64) -> Vote {
        Vote {
            term,
            candidate: LEADER,
            committed: true,
        }
    }

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId { term, index })
    }

    fn append(term: u64, prev: Option<LogId>, terms: &[u64], committed: Option<LogId>) -> Append {
        let first = prev.map_or(0, |prev| prev.index + 1);
        let entries = terms.iter().zip(first..).map(|(term, index)| Record {
            id: LogId { term: *term, index },
            kind: Kind::Blank,
            payload: Bytes::new(),
        });
        Append {
            vote: vote(term),
            prev,
            committed,
            suffices: false,
            entries: entries.collect(),
        }
    }

    /// Drains `out` step by step, and splits the bytes into frames.
    fn frames(out: &mut Outgoing) -> Vec<Bytes> {
        let mut bytes = BytesMut::new();
        while let Some(step) = out.step() {
            assert!(step.iter().map(Bytes::len).sum::<usize>() <= STEP);
            step.iter().for_each(|chunk| bytes.extend_from_slice(chunk));
        }
        let mut frames = Vec::new();
        while !bytes.is_empty() {
            let header = bytes.split_to(HEADER_LEN);
            let len = u32::from_le_bytes(header[..].try_into().unwrap());
            frames.push(bytes.split_to(len as usize).freeze());
        }
        frames
    }

    proptest! {
        #[test]
        fn entries_round_trip(
            prev in prop::option::of(0u64..1000),
            sizes in prop::collection::vec(prop_oneof![0usize..100, 7000..9000usize, 300_000..700_000usize], 0..12),
        ) {
            let prev = prev.and_then(|index| id(1, index));
            let mut sent = append(3, prev, &vec![2; sizes.len()], prev);
            for (entry, size) in sent.entries.iter_mut().zip(&sizes) {
                entry.kind = Kind::Commands { format: 1 };
                entry.payload = vec![7; *size].into();
            }
            let whole = sent.clone();
            let mut out = Outgoing::default();
            let mut parts = Vec::new();
            loop {
                parts.push(out.append(&mut sent).unwrap());
                if parts.last().unwrap().whole {
                    break;
                }
            }
            let frames = frames(&mut out);
            prop_assert_eq!(out.len(), 0);
            prop_assert_eq!(frames.len(), parts.len());
            let mut entries = Vec::new();
            let mut last = whole.prev;
            for (frame, part) in frames.iter().zip(&parts) {
                let got = Append::decode(frame).unwrap();
                prop_assert!(got.check(LEADER, TermAndCommit::default()).is_ok());
                prop_assert_eq!(got.prev, last);
                prop_assert_eq!(part.prev, last);
                last = part.last;
                let bytes: usize = got.entries.iter().map(|entry| entry.payload.len()).sum();
                prop_assert!(bytes <= FULL_FRAME || got.entries.len() == 1);
                entries.extend(got.entries);
            }
            prop_assert_eq!(entries.last().map(|entry| entry.id).or(whole.prev), last);
            prop_assert!(entries == whole.entries);
        }
    }

    #[test]
    fn invalid_appends_are_refused() {
        let held = |term, committed| TermAndCommit { term, committed };
        let nothing = TermAndCommit::default();
        let fine: [(Append, TermAndCommit); 9] = [
            (append(0, None, &[0], None), nothing),
            (append(3, None, &[], None), nothing),
            (append(3, id(1, 4), &[1, 2, 3], id(2, 6)), nothing),
            // The commit index is far ahead of the entries, or far behind.
            (append(3, id(1, 4), &[2], id(3, 90)), nothing),
            (append(3, id(1, 4), &[2], id(1, 0)), nothing),
            (append(3, id(1, 4), &[2], None), held(3, id(1, 4))),
            (append(3, id(1, 4), &[2], None), held(3, id(2, 9))),
            (append(3, id(2, 4), &[2], None), held(3, id(1, 2))),
            // A leader of an earlier term may disagree. Its vote is rejected later.
            (append(2, id(2, 4), &[2], None), held(3, id(1, 5))),
        ];
        for (append, held) in fine {
            assert_eq!(append.check(LEADER, held), Ok(()), "{append:?} {held:?}");
        }
        let mut uncommitted = append(3, None, &[], None);
        let mut foreign = append(3, None, &[], None);
        uncommitted.vote.committed = false;
        foreign.vote.candidate.boot = 2;
        let wrong: [(Append, TermAndCommit); 14] = [
            (uncommitted, nothing),
            (foreign, nothing),
            (append(MAX_NUMBER, None, &[], None), nothing),
            (append(3, id(1, MAX_NUMBER), &[], None), nothing),
            (append(3, None, &[], id(1, u64::MAX)), nothing),
            // Terms never fall along a log, nor exceed the leader's.
            (append(3, id(2, 4), &[1], None), nothing),
            (append(3, id(1, 4), &[4], None), nothing),
            (append(3, None, &[], id(4, 9)), nothing),
            // The entries contradict the leader's committed entry.
            (append(3, id(1, 4), &[2], id(1, 5)), nothing),
            (append(3, id(2, 4), &[2], id(3, 2)), nothing),
            // The entries contradict the receiver's committed entry.
            (append(3, id(1, 4), &[2], None), held(3, id(1, 5))),
            (append(3, id(2, 4), &[2], None), held(3, id(1, 4))),
            (append(3, id(1, 4), &[1], None), held(3, id(2, 3))),
            // The leader's committed entry contradicts the receiver's.
            (append(3, None, &[], id(3, 4)), held(2, id(2, 9))),
        ];
        for (append, held) in wrong {
            assert!(append.check(LEADER, held).is_err(), "{append:?} {held:?}");
        }
    }

    #[test]
    fn call_with_foreign_vote_is_refused() {
        let candidate = Vote {
            committed: false,
            ..vote(3)
        };
        let other = MemberId { boot: 2, ..LEADER };
        let last = id(2, 7);
        let call = |vote, last| Call::Vote {
            vote,
            last,
            transfer: false,
        };
        assert_eq!(call(candidate, last).check(LEADER), Ok(()));
        assert!(call(candidate, last).check(other).is_err());
        assert!(call(vote(3), last).check(LEADER).is_err());
        assert!(call(candidate, id(2, u64::MAX)).check(LEADER).is_err());
        let transfer = |vote| Call::Transfer {
            vote,
            to: other,
            last,
        };
        assert_eq!(transfer(vote(3)).check(LEADER), Ok(()));
        assert!(transfer(candidate).check(LEADER).is_err());
        assert!(transfer(vote(3)).check(other).is_err());
    }
}
