//! The seal, with which a log entry records the outcome of the leader's run.
//!
//! Raft makes members agree on the commands, but not on what the commands do. A command can panic, read a clock, or
//! be edited between two builds. So the leader runs each entry on a hidden copy of the state before it proposes the
//! entry, and that run is the entry's only outcome. A replica *shows* an entry, which lets callers see its effects,
//! only if its own run matches the seal. Otherwise it is [behind](Behind), and copies the state from a member that is ahead.
//!
//! The encodings in this file are part of format level 6, and of recordings.

use std::fmt;

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use super::timers::AnyKey;

/// The most bytes of a timer's key that a seal holds. A key has no limit of its own, but an entry has.
const MAX_FIRED_KEY: usize = 128;

/// The digests of the leader's run of an entry, which each replica has to match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seal {
    pub(crate) by: SealedBy,
    /// The calls and timers that have failed. No replica and no later build runs them.
    pub(crate) failures: Vec<Failure>,
    /// `None` for a state whose commands are the library's own, which the leader does not run in advance.
    pub(crate) outcome: Option<Outcome>,
    pub(crate) mark: Option<Mark>,
    /// The timers that have run, in their order. A replica finds them in its state, so this list serves only readers of the log.
    pub(crate) fired: Vec<FiredTimer>,
}

/// A timer that has run in an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FiredTimer {
    /// The position of the firing in its entry.
    pub(crate) item: u32,
    pub(crate) method: String,
    /// A text of more than [`MAX_FIRED_KEY`] bytes is cut, and ends with `…`.
    pub(crate) key: AnyKey,
}

impl FiredTimer {
    pub(crate) fn new(item: u32, method: String, mut key: AnyKey) -> Self {
        if let AnyKey::Text(text) = &key
            && text.len() > MAX_FIRED_KEY
        {
            let start = &text[..text.floor_char_boundary(MAX_FIRED_KEY)];
            key = AnyKey::Text(format!("{start}…").into());
        }
        Self { item, method, key }
    }
}

/// The leader that has sealed an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SealedBy {
    pub(crate) peer: PeerId,
    pub(crate) build: Build,
}

/// Identifies the code of a member's commands. It only decides when replicas look harder for a difference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Build(pub [u8; 8]);

/// A command or a timer that is undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The position of the item in its entry.
    pub item: u32,
    /// The position of the command in its item, or of the timer among those that fire together.
    pub command: u32,
    pub message: String,
    /// The method, if a timer has failed.
    pub(crate) timer: Option<String>,
    /// Whether the command has not panicked, but has reused an idempotency key after earlier commands of its batch had run.
    pub reuses_key: bool,
}

/// The digests of one run of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Covers all replies since the founding.
    pub(crate) results: u64,
    /// Covers the messages that the entry has sent to outboxes, with their positions.
    pub messages: Option<Typed>,
    /// Covers the entry's events, if the group declares any.
    pub events: Option<Typed>,
    /// Covers the whole state and its timers, if the state is small.
    pub state: Option<Typed>,
}

/// Compares a state that is too large to digest for each entry. That takes two entries: `Set` names the place in the log, and a
/// later `Value` brings the leader's digest of the state at that place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mark {
    /// Each replica digests a clone of its state after this entry, in the background.
    Set {
        /// Whether a replica must do so even if it has recently spent much time on clones.
        is_urgent: bool,
    },
    /// The leader's digest at an earlier mark.
    Value { index: u64, state: Typed },
}

/// A digest that is comparable only between programs with the same type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Typed {
    /// A digest of the type's schema.
    pub schema: u64,
    pub digest: u64,
}

/// The digests of a replica after one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub index: u64,
    /// Covers all replies since the founding.
    pub(crate) replies: u64,
    /// Covers the events since the last multiple of 1,024 entries, if the replica has emitted them all.
    pub events: Option<Typed>,
    pub state: Option<Typed>,
}

/// A replica that cannot reproduce an entry, and so applies nothing until it has a copy of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Behind {
    /// The entry that the copy must cover.
    pub index: u64,
    pub cause: Cause,
    /// `None` for an entry without a seal.
    pub(crate) sealer: Option<SealedBy>,
}

/// Why a replica is [`Behind`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The replica's run has produced other values than the seal records.
    Differs(Aspect),
    /// A call has panicked with this message, and no seal records that.
    Panicked(String),
    /// Like `Panicked`, in an entry from before format level 6, when a panic needed a vote of the members.
    PanickedUnsealed(String),
    /// The replica has not run the entry, because the sealing build is known to behave differently.
    OtherBuild,
    /// The switch to new types has failed for this reason, and the entry records no outcome.
    SwitchFailed(String),
    /// The replica has passed the entry, and only then found that its state differs from the group's.
    WrongState,
    /// A forced recovery has changed the outboxes, so that a finished effect could run again.
    StrayEffect,
}

/// One of the digests of an [`Outcome`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aspect {
    Results,
    Messages,
    State,
}

impl Typed {
    /// Returns `None` unless both digests exist, and are of the same type.
    pub(crate) fn are_equal(one: Option<Self>, other: Option<Self>) -> Option<bool> {
        let (one, other) = one.zip(other)?;
        (one.schema == other.schema).then_some(one.digest == other.digest)
    }
}

impl Outcome {
    /// The first digest that keeps a replica with this outcome from showing the entry. Events never do.
    pub fn difference(&self, sealed: &Self) -> Option<Aspect> {
        if self.results != sealed.results {
            Some(Aspect::Results)
        } else if Typed::are_equal(self.messages, sealed.messages) == Some(false) {
            Some(Aspect::Messages)
        } else if Typed::are_equal(self.state, sealed.state) == Some(false) {
            Some(Aspect::State)
        } else {
            None
        }
    }
}

impl Behind {
    /// Whether the state itself is unfit to serve. Otherwise it is the right state of an earlier entry.
    pub fn is_wrong(&self) -> bool {
        matches!(self.cause, Cause::WrongState | Cause::StrayEffect)
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u64::from_be_bytes(self.0) >> 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_digests_of_one_type_differ() {
        let typed = |schema, digest| Some(Typed { schema, digest });
        let sealed = Outcome {
            results: 1,
            messages: typed(1, 1),
            events: typed(1, 1),
            state: typed(1, 1),
        };
        let check = |change: &dyn Fn(&mut Outcome), expected| {
            let mut own = sealed;
            change(&mut own);
            assert_eq!(own.difference(&sealed), expected, "{own:?}");
        };
        check(&|own| own.results = 2, Some(Aspect::Results));
        check(&|own| own.messages = typed(1, 2), Some(Aspect::Messages));
        check(&|own| own.state = typed(1, 2), Some(Aspect::State));
        check(&|own| own.messages = typed(2, 2), None);
        check(&|own| own.state = typed(2, 2), None);
        check(&|own| own.state = None, None);
        check(&|own| own.events = typed(1, 2), None);
    }
}
