//! The state machine of a lock.
//!
//! A holder's lease and the queue of waiters are in the store's table of leases. Before format level 6, a holder had its
//! own end instead, which the writes `Acquire` and `Renew` set. Stored logs and snapshots still hold both.

use mosaik_base::{id::PeerId, wire::Rules};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::collections::state::{
    State,
    changes::Edit,
    codec::InvalidSnapshot,
    leased::Ending,
    rows::{Row, Rows, Verb, Written},
    stamp::{Stamp, Stamps},
    ttl::Expiry,
};

/// The `until` of a holder that has no end of its own.
const NO_END: u64 = u64::MAX;

/// The replicated state of a lock: its holder and its last token.
#[derive(Clone, Debug, Default)]
pub struct LockState {
    holder: Option<Holder>,
    /// The last fencing token that was issued.
    last: u64,
    /// The version stamp of the last change.
    changed: Stamp,
}

/// The holder of a lock, with its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub(crate) peer: PeerId,
    /// The fencing token, which is greater than all earlier tokens.
    pub(crate) token: u64,
    /// The holder's own end in milliseconds of group uptime, or [`NO_END`].
    pub(crate) until: u64,
}

impl Holder {
    fn row(&self, rules: &Rules) -> Written {
        Row::new(Verb::Set, &(), &(self.peer, self.token), rules)
    }
}

/// A write command for a lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LockWrite {
    /// Takes the lock if it is free. Returns [`LockWrote::Held`] with the resulting holder.
    Acquire {
        /// The requesting peer.
        peer: PeerId,
        /// The lease duration in milliseconds.
        lease: u64,
    },
    /// Restarts the lease if the lock is held with this token. Returns whether the token matched.
    Renew {
        /// The holder's fencing token.
        token: u64,
        /// The lease duration in milliseconds.
        lease: u64,
    },
    /// Releases the lock if it is held with this token. Returns whether the token matched.
    Release {
        /// The holder's fencing token.
        token: u64,
    },
}

/// The result of a write to a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockWrote {
    /// The current holder, and whether this write acquired the lock.
    Held(Holder, bool),
    /// Whether the lock was held with the token.
    Was(bool),
}

/// An applied change to a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockChange {
    /// The lock was acquired.
    Acquired(Holder),
    /// The holder renewed its lease.
    Renewed(Holder),
    /// The lock was released.
    Released(Holder),
    /// The holder's lease expired.
    Expired(Holder),
}

/// A transaction's read set for a lock: the holder's token, if any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRead(Option<Option<u64>>);

impl LockState {
    pub(crate) fn holder(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    /// Returns the holder and records the read in the read set.
    pub(crate) fn read(&self, read: &mut LockRead) -> Option<&Holder> {
        read.0.get_or_insert(self.token());
        self.holder()
    }

    fn token(&self) -> Option<u64> {
        self.holder.map(|holder| holder.token)
    }

    fn acquire(&mut self, peer: PeerId, lease: u64, edit: &mut Edit<'_, LockChange>) -> LockWrote {
        if let Some(holder) = self.holder {
            return LockWrote::Held(holder, false);
        }
        let until = end_of(lease, edit.stamps);
        LockWrote::Held(self.begin_hold(peer, until, edit), true)
    }

    /// Gives the free lock to a peer whose lease is in the store's table. Returns the token.
    pub(crate) fn give_to(&mut self, peer: PeerId, edit: &mut Edit<'_, LockChange>) -> u64 {
        debug_assert!(self.holder.is_none(), "a lock has one holder");
        self.begin_hold(peer, NO_END, edit).token
    }

    /// Tells the feeds that the holder has renewed its lease in the store's table.
    pub(crate) fn note_renewal(&mut self, edit: &mut Edit<'_, LockChange>) {
        if let Some(holder) = self.holder {
            self.put(Some(holder), LockChange::Renewed(holder), edit);
        }
    }

    /// Frees the lock if it is held with this token, and returns whether it was.
    pub(crate) fn take_from(
        &mut self,
        token: u64,
        ending: Ending,
        edit: &mut Edit<'_, LockChange>,
    ) -> bool {
        let Some(holder) = self.held_with(token) else {
            return false;
        };
        let change = match ending {
            Ending::Expired => LockChange::Expired(holder),
            Ending::Revoked => LockChange::Released(holder),
        };
        self.put(None, change, edit);
        true
    }

    fn begin_hold(&mut self, peer: PeerId, until: u64, edit: &mut Edit<'_, LockChange>) -> Holder {
        // A group that was founded again may have forgotten issued tokens, but the clock is ahead
        // of them.
        self.last = edit.stamps.now().clock.max(self.last.saturating_add(1));
        let holder = Holder {
            peer,
            token: self.last,
            until,
        };
        self.put(Some(holder), LockChange::Acquired(holder), edit);
        holder
    }

    fn held_with(&self, token: u64) -> Option<Holder> {
        self.holder.filter(|holder| holder.token == token)
    }

    fn put(&mut self, holder: Option<Holder>, change: LockChange, edit: &mut Edit<'_, LockChange>) {
        self.holder = holder;
        self.changed = edit.stamps.take();
        edit.changes.record(|| change);
    }
}

/// The end of a lease that begins with the current command.
fn end_of(lease: u64, stamps: &Stamps) -> u64 {
    stamps.now().uptime.saturating_add(lease)
}

impl State for LockState {
    type Layout = Lock;
    type Snapshot = (Option<Holder>, u64, Stamp);
    type Keys = Lock;
    type Write = LockWrite;
    type Wrote = LockWrote;
    type Answer = LockWrote;
    type Read = LockRead;
    type Change = LockChange;

    const UNUSED_LEN: usize = 3;

    fn write(&mut self, write: LockWrite, edit: &mut Edit<'_, LockChange>) -> LockWrote {
        match write {
            LockWrite::Acquire { peer, lease } => self.acquire(peer, lease, edit),
            LockWrite::Renew { token, lease } => {
                let held = self.held_with(token);
                if let Some(mut holder) = held {
                    holder.until = end_of(lease, edit.stamps);
                    self.put(Some(holder), LockChange::Renewed(holder), edit);
                }
                LockWrote::Was(held.is_some())
            }
            LockWrite::Release { token } => {
                LockWrote::Was(self.take_from(token, Ending::Revoked, edit))
            }
        }
    }

    fn expire(&mut self, edit: &mut Edit<'_, LockChange>) -> usize {
        let due = self
            .holder
            .filter(|holder| holder.until <= edit.stamps.now().uptime);
        if let Some(holder) = due {
            self.put(None, LockChange::Expired(holder), edit);
        }
        usize::from(due.is_some())
    }

    fn expiry(&self) -> Expiry {
        Expiry {
            clock: None,
            uptime: self
                .holder
                .map(|holder| holder.until)
                .filter(|until| *until != NO_END),
        }
    }

    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64) {
        if let Some(holder) = &mut self.holder {
            holder.until = end(holder.until);
        }
    }

    fn replace(&mut self, current: &Self, clock: u64) {
        if let Some(holder) = &mut self.holder
            && let Some(live) = current.held_with(holder.token)
        {
            // The holder may have renewed its lease since the export, and counts on that lease.
            holder.until = holder.until.max(live.until);
        }
        // The clock is the floor for new tokens, unless issued tokens are ahead of it.
        if current.last > self.last && current.last > clock {
            self.last = current.last.saturating_add(1);
            self.changed = self.changed.max(Stamp::FIRST);
            if let Some(holder) = &mut self.holder {
                holder.token = self.last;
            }
        }
    }

    fn is_filled(&self) -> bool {
        self.holder.is_some()
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        Box::new(self.holder.iter().map(|holder| holder.row(rules)))
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        match change {
            LockChange::Acquired(holder) => Some(holder.row(rules)),
            LockChange::Renewed(_) => None,
            LockChange::Released(_) => Some(Ok(Row::bare(Verb::Cleared))),
            LockChange::Expired(_) => Some(Ok(Row::bare(Verb::Expired))),
        }
    }

    fn reads_still_valid(&self, LockRead(seen): &LockRead) -> bool {
        seen.is_none_or(|seen| seen == self.token())
    }

    fn last_stamp(&self) -> Stamp {
        self.changed
    }
}

/// The type that represents a lock in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct Lock {
    holder: Option<Holder>,
    last: u64,
}

impl Serialize for LockState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.holder, self.last, self.changed).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LockState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (holder, last, changed) = <(Option<Holder>, u64, Stamp)>::deserialize(deserializer)?;
        let is_last = holder.is_none_or(|holder| holder.token == last);
        let has_changed = changed > Stamp::NEVER && changed < Stamp::MAX;
        if !is_last || (last > 0) != has_changed {
            return Err(de::Error::custom(InvalidSnapshot::Token));
        }
        Ok(Self {
            holder,
            last,
            changed,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::collections::state::testing::{self, Replica};

    const PEER: PeerId = PeerId::from_bytes([3; 32]);

    fn writes() -> impl Strategy<Value = Vec<LockWrite>> {
        let write = prop_oneof![
            3 => (0..9u64).prop_map(|lease| LockWrite::Acquire { peer: PEER, lease }),
            2 => (0..6u64, 0..9u64).prop_map(|(token, lease)| LockWrite::Renew { token, lease }),
            2 => (0..6u64).prop_map(|token| LockWrite::Release { token }),
        ];
        prop::collection::vec(write, 0..20)
    }

    /// A reference model of a lock with timed commands.
    #[derive(Default)]
    struct Model {
        held: Option<(u64, u64)>,
        last: u64,
    }

    impl Model {
        fn expect(&mut self, write: &LockWrite, now: u64) -> LockWrote {
            self.held = self.held.filter(|(_, until)| *until > now);
            let token = self.held.map(|(token, _)| token);
            match *write {
                LockWrite::Acquire { lease, .. } => {
                    if token.is_none() {
                        self.last = now.max(self.last + 1);
                        self.held = Some((self.last, now + lease));
                    }
                    let (held, until) = self.held.unwrap();
                    let holder = Holder {
                        peer: PEER,
                        token: held,
                        until,
                    };
                    LockWrote::Held(holder, token.is_none())
                }
                LockWrite::Renew {
                    token: asked,
                    lease,
                } => {
                    if token == Some(asked) {
                        self.held = Some((asked, now + lease));
                    }
                    LockWrote::Was(token == Some(asked))
                }
                LockWrite::Release { token: asked } => {
                    if token == Some(asked) {
                        self.held = None;
                    }
                    LockWrote::Was(token == Some(asked))
                }
            }
        }
    }

    fn follow(followed: &mut Option<Holder>, change: LockChange) {
        let before = *followed;
        *followed = match change {
            LockChange::Acquired(holder) => {
                assert_eq!(before, None);
                Some(holder)
            }
            LockChange::Renewed(holder) => {
                assert_eq!(before.map(|before| before.token), Some(holder.token));
                Some(holder)
            }
            LockChange::Released(holder) | LockChange::Expired(holder) => {
                assert_eq!(before, Some(holder));
                None
            }
        };
    }

    proptest! {
        #[test]
        fn lock_is_held_until_release_or_expiry(
            writes in writes(), pauses in prop::collection::vec(0..4u64, 20),
        ) {
            let mut replica = Replica::<LockState>::default();
            let mut model = Model::default();
            let mut followed = None;
            let mut now = 0;
            for (write, pause) in writes.iter().zip(pauses) {
                now += pause;
                for change in replica.elapse(now) {
                    follow(&mut followed, change);
                }
                let before = model.last;
                let expected = model.expect(write, now);
                let (answer, changes) = replica.write_marked(write);
                prop_assert_eq!(answer, expected);
                for change in changes {
                    follow(&mut followed, change);
                }
                prop_assert_eq!(replica.state.holder().copied(), followed);
                prop_assert_eq!(replica.state.expiry().uptime, model.held.map(|(_, until)| until));
                prop_assert!(replica.state.last >= before);
            }
        }

        #[test]
        fn replicas_agree(writes in writes(), split: Index) {
            testing::check_replicas::<LockState>(&writes, split);
        }

        #[test]
        fn corrupt_snapshot_is_rejected_or_valid(
            writes in writes(), mutations in testing::mutations(), later in writes(),
        ) {
            testing::check_mutated(&writes, &mutations, &later, |state: &LockState| {
                assert!(state.holder().is_none_or(|holder| holder.token <= state.last));
            });
        }

        #[test]
        fn reads_are_valid_while_stamps_match(
            writes in writes(), later in writes(), probes in prop::collection::vec(Just(()), 0..2),
        ) {
            let read = |state: &LockState, (): &(), read: &mut LockRead| {
                let token = state.read(read).map(|holder| holder.token);
                (token, token)
            };
            testing::check_reads(&writes, &later, &probes, read);
        }
    }

    #[test]
    fn token_after_refounding_exceeds_lost_tokens() {
        let mut replica = Replica::<LockState>::default();
        let acquire = LockWrite::Acquire {
            peer: PEER,
            lease: 5,
        };
        let token = |replica: &Replica<LockState>| replica.state.holder().unwrap().token;
        replica.elapse(1000);
        let behind = replica.clone();
        replica.write(&acquire);
        let lost = token(&replica);
        let mut refounded = behind;
        refounded.elapse(1001);
        refounded.write(&acquire);
        assert!(token(&refounded) > lost);
    }
}
