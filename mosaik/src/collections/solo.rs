//! Opens a store on a solo group, which has no node.

use super::{
    declared::{DeclaredStore, Entered, Several, only_reader, store_of},
    replica::{Alone, EXPIRE},
    state::ttl::Expiry,
    store::Store,
    store_layout::Stored,
};
use crate::groups::{GroupError, number, solo::SoloGroups};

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
    while may_expire()
        && store
            .group()
            .call_encoded::<u64>(number(EXPIRE), &[])
            .await?
            > 0
    {}
    Ok(())
}
