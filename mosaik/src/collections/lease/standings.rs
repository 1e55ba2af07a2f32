//! Tells a holder at once that a lock has passed to its lease, or that its lease has ended.
//!
//! A node with a replica watches that replica. A client sends the standings that it knows as a query, which a member
//! holds until one of them changes.

use mosaik_base::rt::{self, watch};

use super::table::Leases;
use crate::{
    collections::state::leased::{LeaseId, Standing},
    groups::{layer::MAX_WAIT, number},
};

/// The number of the query. No method can have this name.
pub(crate) const STANDINGS: u64 = number("mosaik::standings");

/// The query's arguments: leases with the standings that their holder has seen.
pub(crate) type Known = Vec<(LeaseId, Standing)>;

/// Returns the standings of the `known` leases, once one of them differs or [`MAX_WAIT`] has passed.
pub(crate) async fn changed(mut leases: watch::Receiver<Leases>, known: &Known) -> Vec<Standing> {
    let deadline = rt::now() + MAX_WAIT;
    loop {
        // The clone keeps the lookups from delaying the next publication.
        let table = Leases::clone(&leases.borrow_and_update());
        let has_news = known.iter().any(|(id, seen)| table.standing(*id) != *seen);
        if has_news || rt::now() >= deadline {
            return known.iter().map(|(id, _)| table.standing(*id)).collect();
        }
        if let Ok(Err(_)) = rt::timeout_at(deadline, leases.changed()).await {
            // The replica is gone, and an early answer would make the holder ask again at once.
            rt::sleep_until(deadline).await;
        }
    }
}
