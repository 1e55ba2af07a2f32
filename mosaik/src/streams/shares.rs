//! Connects a producer's shares to its ring and to the clock.
//!
//! Each share has one cursor, which stays at the oldest datum that no member has acknowledged.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use tokio::sync::Notify;
use tracing::warn;

use super::proto::{
    key::RingKeys,
    record::{self, Piece},
    ring::{CursorId, Ring},
    share::{Receipt, Share, Terms},
};
use crate::{
    metrics,
    rt::{self, Instant},
};

/// Maximum number of shares of one producer.
const MAX_SHARES: usize = 64;

/// The shares of one producer. A member is identified by the id of its channel.
#[derive(Debug, Default)]
pub(super) struct Shares {
    shares: BTreeMap<String, Attached>,
    wakers: BTreeMap<CursorId, Arc<Notify>>,
    /// The open jobs of all shares that were given up.
    pub(super) dropped: u64,
}

#[derive(Debug)]
struct Attached {
    share: Share<CursorId>,
    cursor: CursorId,
    /// The sequence number of the share's first datum.
    first: u64,
    /// The origin of the share's clock.
    began: Instant,
    /// When a member last left or was revoked.
    left: Instant,
    /// Whether the share has lacked active members for so long that writers no longer wait for it.
    has_lapsed: bool,
}

impl Attached {
    /// Forgets all jobs, and continues at the ring's end. Returns `false` if the share has no members.
    fn begin_anew(&mut self, ring: &mut Ring) -> bool {
        if !self.share.has_members() {
            return false;
        }
        self.share.clear();
        let attached = ring.attach(None);
        (self.cursor, self.first) = (attached.cursor, attached.first);
        if self.has_lapsed {
            ring.unpin(self.cursor);
        }
        true
    }
}

impl Shares {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    pub(super) fn has_room_for(&self, name: &str) -> bool {
        self.shares.len() < MAX_SHARES || self.shares.contains_key(name)
    }

    /// Whether any share has open jobs.
    pub(super) fn has_work(&self) -> bool {
        self.shares
            .values()
            .any(|one| one.share.oldest_open().is_some())
    }

    pub(super) fn has_work_for(&self, name: &str) -> bool {
        self.shares
            .get(name)
            .is_some_and(|one| one.share.oldest_open().is_some())
    }

    pub(super) fn join(
        &mut self,
        ring: &mut Ring,
        name: &str,
        member: CursorId,
        terms: Terms,
        wake: Arc<Notify>,
    ) {
        let one = self.shares.entry(name.into()).or_insert_with(|| {
            let (attached, now) = (ring.attach(None), rt::now());
            Attached {
                share: Share::new(),
                cursor: attached.cursor,
                first: attached.first,
                began: now,
                left: now,
                has_lapsed: false,
            }
        });
        one.has_lapsed = false;
        ring.pin(one.cursor);
        one.share.join(member, terms);
        self.wakers.insert(member, wake);
    }

    /// Returns whether the channel was a member.
    pub(super) fn leave(&mut self, member: CursorId) -> bool {
        if let Some(one) = self.of(member) {
            one.share.leave(member);
            one.left = rt::now();
        }
        self.wakers.remove(&member).is_some()
    }

    pub(super) fn receive(&mut self, member: CursorId, receipts: &[Receipt]) {
        if let Some(one) = self.of(member) {
            let now = one.began.elapsed();
            for receipt in receipts {
                one.share.receive(member, *receipt, now);
            }
        }
    }

    /// Takes a member's records. Also returns whether its share has open jobs.
    pub(super) fn take(&mut self, member: CursorId) -> Option<(Vec<Piece>, bool)> {
        let share = &mut self.of(member)?.share;
        Some((share.take(member), share.oldest_open().is_some()))
    }

    /// The number of jobs that a channel holds, or `None` if it is no member.
    pub(super) fn held_by(&self, member: CursorId) -> Option<u64> {
        self.shares
            .values()
            .find_map(|one| one.share.held_by(member))
    }

    /// Turns new datums into jobs, dispatches jobs, and frees acknowledged datums.
    pub(super) fn advance(&mut self, ring: &mut Ring, keys: &RingKeys) {
        self.shares.retain(|name, one| {
            while let Some(batch) = ring.read(one.cursor) {
                for (seq, range) in (batch.first..).zip(record::ranges(&batch.records)) {
                    one.share
                        .push(seq, keys.get(seq), batch.records.slice(range));
                }
            }
            let oldest = one.share.oldest_open().unwrap_or(ring.next());
            if oldest < ring.oldest() {
                let dropped = one.share.open_before(ring.next());
                warn!(
                    share = name,
                    dropped, "the buffer is full, so an inactive share loses its jobs"
                );
                metrics::dropped(dropped);
                self.dropped += dropped;
                ring.detach(one.cursor);
                return one.begin_anew(ring);
            }
            ring.ack(one.cursor, oldest);
            if one.has_lapsed && one.share.has_active_members() {
                one.has_lapsed = false;
                ring.pin(one.cursor);
            }
            one.share.dispatch(one.began.elapsed(), |member| {
                self.wakers[&member].notify_one()
            });
            for seq in one.share.take_abandoned() {
                warn!(
                    share = name,
                    seq, "abandoning a datum that failed in every try"
                );
                metrics::abandoned(1);
            }
            true
        });
    }

    /// Handles late members and shares without members.
    pub(super) fn sweep(&mut self, ring: &mut Ring, stall: Duration) {
        for (name, one) in &mut self.shares {
            let members = one.share.expire(one.began.elapsed()).len();
            if members > 0 {
                one.left = rt::now();
                warn!(
                    share = name,
                    members, "revoking the jobs of members that take too long"
                );
            }
            if !one.share.has_active_members() && one.left.elapsed() >= stall {
                one.has_lapsed = true;
                ring.unpin(one.cursor);
            }
        }
    }

    /// The ranges that each share has acknowledged.
    pub(super) fn acknowledged(&self, ring: &Ring) -> impl Iterator<Item = Range<u64>> {
        self.shares
            .values()
            .filter_map(|one| Some(one.first..ring.acked(one.cursor)?))
    }

    /// The number of datums before `seq` that wait in lapsed shares.
    pub(super) fn unattended_before(&self, seq: u64) -> u64 {
        self.shares
            .values()
            .filter(|one| one.has_lapsed)
            .map(|one| one.share.open_before(seq))
            .sum()
    }

    fn of(&mut self, member: CursorId) -> Option<&mut Attached> {
        self.shares
            .values_mut()
            .find(|one| one.share.held_by(member).is_some())
    }
}
