//! Applies the commands of leases to a replica: grants, renewals and ends, with their effects on keys and locks.
//!
//! A queued lease and its hold on a lock end together. Whichever way a lock becomes free, the same command passes it to
//! the first lease in its queue.

use std::any::Any;

use mosaik_base::id::PeerId;

use super::table::{MAX_KEYS, Queued};
use crate::collections::{
    any_state::typed_mut,
    lock::state::{Holder, LockChange, LockState},
    slots::Slots,
    state::{
        changes::{Changes, Edit},
        leased::{Ending, Insertion, LeaseId, LeaseWrite, Leased, Mode, Standing, Terms},
        ttl::MAX_EXPIRED,
    },
};

/// A `leased` command that asks for a lock.
pub(crate) struct Acquisition {
    /// The index of the lock in its store.
    pub(crate) lock: usize,
    pub(crate) peer: PeerId,
    pub(crate) millis: u64,
    pub(crate) terms: Terms,
}

/// Advances the lease clock at the start of a command, and ends the leases that are due. Returns their number.
pub(crate) fn begin(slots: &mut Slots) -> usize {
    if slots.leases.is_empty() {
        return 0;
    }
    slots.is_dirty = true;
    slots.leases.advance(slots.stamps.now());
    let mut ended = 0;
    let mut keys = 0;
    while ended + keys < MAX_EXPIRED
        && let Some(id) = slots.leases.due()
    {
        keys += end(slots, id, Ending::Expired);
        ended += 1;
    }
    ended
}

pub(crate) fn write(slots: &mut Slots, write: LeaseWrite) -> Vec<Standing> {
    slots.is_dirty = true;
    match write {
        LeaseWrite::Grant(id, millis) => {
            if !slots.leases.grant(id, millis, None, slots.stamps.now()) {
                return vec![Standing::Ended];
            }
            slots.has_lease_news = true;
            vec![slots.leases.standing(id)]
        }
        LeaseWrite::Renew(ids) => ids.into_iter().map(|id| renew(slots, id)).collect(),
        LeaseWrite::Revoke(id) => {
            let before = slots.leases.standing(id);
            end(slots, id, Ending::Revoked);
            vec![before]
        }
        LeaseWrite::Repaired => {
            slots.reset_feeds();
            Vec::new()
        }
    }
}

/// Prepares an insert under a lease. Returns `None` if the lease is not open.
pub(crate) fn insertion(slots: &mut Slots, terms: Terms) -> Option<Insertion> {
    let mut keys = *slots.leases.most_keys(terms.lease)?;
    // Counting visits each key, so it waits until the lease may be full.
    if keys >= MAX_KEYS {
        keys = (0..slots.count())
            .map(|index| slots.state(index).leased_count(terms.lease))
            .sum();
    }
    *slots.leases.most_keys(terms.lease)? = keys + 1;
    Some(Insertion {
        lease: terms.lease,
        claims: terms.mode == Mode::Claim,
        has_room: keys < MAX_KEYS,
    })
}

pub(crate) fn acquire(slots: &mut Slots, acquisition: Acquisition) -> Leased {
    let Acquisition { lock, terms, .. } = acquisition;
    if lock_at(slots, lock).is_none() {
        return Leased::Unfit;
    }
    if terms.mode == Mode::TryAcquire
        && let Some(holder) = holder_of(slots, lock)
    {
        return Leased::Taken(holder.peer, holder.token);
    }
    let now = slots.stamps.now();
    let wanted = Some((lock, acquisition.peer));
    let millis = acquisition.millis;
    if !slots.leases.grant(terms.lease, millis, wanted, now) {
        return Leased::Full;
    }
    slots.is_dirty = true;
    slots.has_lease_news = true;
    pass_locks(slots);
    // A lease that has got the lock at once needs its full term, in place of a waiter's.
    slots.leases.renew(terms.lease);
    Leased::Granted(slots.leases.standing(terms.lease))
}

/// Ends the lease of each holder that has lost its lock, and gives each free lock to its first waiter.
pub(crate) fn pass_locks(slots: &mut Slots) {
    if slots.leases.is_empty() {
        return;
    }
    for lock in 0..slots.count() {
        while let Some((id, Queued { peer, token, .. })) = slots.leases.first_in_queue(lock) {
            let holder = holder_of(slots, lock).map(|holder| holder.token);
            match (token, holder) {
                (None, None) => {
                    let token = edit_lock(slots, lock, |state, edit| state.give_to(peer, edit));
                    slots.leases.set_token(id, token);
                    slots.has_lease_news = true;
                }
                // A `Release` write has revoked the lock.
                (Some(_), _) if token != holder => {
                    end(slots, id, Ending::Revoked);
                }
                // This lease holds the lock, or waits behind a holder from before format level 6.
                _ => break,
            }
        }
    }
}

/// Adapts the leases of an imported state, whose holders may have renewed them since the export.
pub(crate) fn imported(slots: &mut Slots) {
    slots.leases.restart();
    for lock in 0..slots.count() {
        // The import may have raised the holder's token.
        if let Some((id, queued)) = slots.leases.first_in_queue(lock)
            && queued.token.is_some()
            && let Some(holder) = holder_of(slots, lock)
        {
            slots.leases.set_token(id, holder.token);
        }
    }
    slots.has_lease_news = true;
}

fn renew(slots: &mut Slots, id: LeaseId) -> Standing {
    if let Some(record) = slots.leases.renew(id)
        && let Some(queued) = record.queued
        && queued.token.is_some()
    {
        edit_lock(slots, queued.lock, LockState::note_renewal);
    }
    slots.leases.standing(id)
}

/// Ends a lease, if it is open, and frees its lock. Returns the number of keys that have gone with it.
fn end(slots: &mut Slots, id: LeaseId, ending: Ending) -> usize {
    let Some(record) = slots.leases.remove(id) else {
        return 0;
    };
    slots.has_lease_news = true;
    let mut removed = 0;
    for index in 0..slots.count() {
        let count = slots.state(index).leased_count(id);
        if count > 0 {
            let (state, changes, stamps) = slots.edit(index);
            state.remove_leased(id, ending, stamps, changes);
            removed += count;
        }
    }
    if let Some(queued) = record.queued
        && let Some(token) = queued.token
    {
        edit_lock(slots, queued.lock, |state, edit| {
            state.take_from(token, ending, edit)
        });
    }
    removed
}

/// Returns `None` if the collection at `index` is no lock.
pub(super) fn lock_at(slots: &Slots, index: usize) -> Option<&LockState> {
    let state: &dyn Any = slots.state(index);
    state.downcast_ref()
}

fn holder_of(slots: &Slots, lock: usize) -> Option<Holder> {
    lock_at(slots, lock)?.holder().copied()
}

fn edit_lock<T>(
    slots: &mut Slots,
    lock: usize,
    change: impl FnOnce(&mut LockState, &mut Edit<'_, LockChange>) -> T,
) -> T {
    let (state, changes, stamps) = slots.edit(lock);
    change(typed_mut(state), &mut Changes::of(changes).edit(stamps))
}
