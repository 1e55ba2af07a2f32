//! Opens a store on a solo group, which has no node.

use super::{
    declared::{DeclaredStore, Entered, Several, only_reader, store_of},
    replica::Alone,
    state::ttl::Expiry,
    store::Store,
    store_layout::Stored,
};
use crate::groups::{GroupError, solo::SoloGroups};

pub(crate) fn declared<D: DeclaredStore>(groups: &SoloGroups) -> Entered<D> {
    Entered::new(store_of::<Several<D>>(
        &groups.open(D::declaration().name, false),
    ))
}

pub(crate) fn collection<C: Stored>(groups: &SoloGroups, name: &str) -> (Store, C::Writer) {
    let store = store_of::<Alone<C::State>>(&groups.open(name, false));
    (store.clone(), C::writer(only_reader::<C>(store)))
}

/// Removes the values and leases that have expired.
pub(crate) async fn expire(store: &Store) -> Result<(), GroupError> {
    let may_expire = || store.published().expiry().borrow().expiry != Expiry::default();
    while may_expire() && store.expire().await? > 0 {}
    Ok(())
}

/// The time at which a leader would next record its uptime for the leases, in milliseconds since 1970.
pub(crate) fn next_recording(store: &Store) -> Option<u64> {
    let next = *store.published().expiry().borrow();
    let (last, _) = next.last?;
    let wait = next.expiry.uptime?.saturating_sub(last.uptime);
    Some(last.clock.saturating_add(wait))
}
