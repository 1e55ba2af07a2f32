//! Opens a store on a solo group, which has no node.

use super::{
    declared::{DeclaredStore, Entered, Several, handles},
    replica::{Alone, EXPIRE},
    state::ttl::Expiry,
    store::Store,
    store_layout::Stored,
};
use crate::groups::{GroupError, number, solo::SoloGroups};

pub(crate) fn declared<D: DeclaredStore>(groups: &SoloGroups) -> Entered<D> {
    let (store, readers) =
        handles::<D::Collections, Several<D>>(&groups.open(D::declaration().name, false));
    Entered { store, readers }
}

pub(crate) fn collection<C: Stored>(groups: &SoloGroups, name: &str) -> (Store, C::Writer) {
    let (store, (reader, ())) = handles::<(C, ()), Alone<C::State>>(&groups.open(name, false));
    (store, C::writer(reader))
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
