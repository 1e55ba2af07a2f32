//! Ties the commands of a leader task to one lead.
//!
//! The proposer checks each permit in the order of the log. So no command follows the end of its lead,
//! however late the task is cancelled.

use std::sync::{Arc, Mutex};

use mosaik_base::rt::lock;
use tokio_util::sync::CancellationToken;

use crate::machine::Item;

/// The right to propose on one replica, in one term, until the next import or pause.
#[derive(Debug)]
pub struct Permit {
    issuer: Permits,
    pub term: u64,
    pub revoked: CancellationToken,
}

/// Issues and checks the permits of one proposer. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permits(Arc<Mutex<CancellationToken>>);

impl Permits {
    pub(crate) fn issue(&self, term: u64) -> Arc<Permit> {
        Arc::new(Permit {
            issuer: self.clone(),
            term,
            revoked: lock(&self.0).child_token(),
        })
    }

    /// Whether `item` may be the next item of the log in `term`. The last step of an import revokes all
    /// permits, because their tasks have read the state that the import replaces. So does a new floor, which
    /// changes their token, and a pause, which their tasks must wait out.
    pub(super) fn pass(&self, item: &Item, permit: Option<&Permit>, term: u64) -> bool {
        if matches!(item, Item::Import(step) if step.is_finish())
            || matches!(item, Item::Pause(true))
            || item.floor().is_some()
        {
            std::mem::take(&mut *lock(&self.0)).cancel();
        }
        permit.is_none_or(|permit| {
            Arc::ptr_eq(&permit.issuer.0, &self.0)
                && permit.term == term
                && !permit.revoked.is_cancelled()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Step;

    #[test]
    fn permit_ends_with_term_or_import() {
        let permits = Permits::default();
        let item = Item::Resume;
        let permit = permits.issue(3);
        assert!(permits.pass(&item, Some(&permit), 3));
        assert!(!permits.pass(&item, Some(&permit), 4));
        assert!(!Permits::default().pass(&item, Some(&permit), 3));
        let finish = Item::Import(Box::new(Step::Finish { id: [1; 16] }));
        assert!(permits.pass(&finish, None, 3));
        assert!(!permits.pass(&item, Some(&permit), 3));
        assert!(permits.pass(&item, Some(&permits.issue(3)), 3));
    }
}
