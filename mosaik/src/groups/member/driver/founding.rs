//! Keeps the timers of the [founding protocol](crate::groups::proto::founding), and the peers that it
//! waits for.

use std::time::Duration;

use super::{host::Host, memory, types::base::BaseSchema};
use crate::{
    compact::VecMap,
    discovery::Catalog,
    groups::{
        common::{
            error::Refusal,
            status::{GroupStatus, PeerRefusal, Phase},
        },
        proto::{
            fencing,
            founding::{
                charter::CharterId,
                message::{Awaited, Input, Timer},
            },
        },
    },
    id::PeerId,
    rt::{self, Instant},
};

/// The driver's state for founding or joining a charter.
#[derive(Default)]
pub(super) struct Founding {
    timers: VecMap<(Instant, u64), Timer>,
    timers_set: u64,
    /// The peers whose answers founding waits for.
    awaited: Vec<Awaited>,
    /// A writer that holds a charter, and the option that keeps this member from joining it.
    holder: Option<(PeerId, Refusal)>,
}

impl Founding {
    pub(super) fn new(awaited: Vec<Awaited>) -> Self {
        Self {
            awaited,
            ..Self::default()
        }
    }

    pub(super) fn set_timer(&mut self, delay: Duration, timer: Timer) {
        self.timers_set += 1;
        let key = (rt::now() + delay, self.timers_set);
        self.timers.insert(key, timer);
    }

    pub(super) fn clear_timers(&mut self) {
        self.timers.clear();
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|(at, _)| at.0)
    }

    pub(super) fn fire_timers(&mut self, host: &Host) {
        let now = rt::now();
        while let Some(((due, _), _)) = self.timers.first_key_value()
            && *due <= now
            && let Some((_, timer)) = self.timers.pop_first()
        {
            if timer == Timer::Forget && memory::followed(host).is_some() {
                continue;
            }
            let charter_id = new_charter_id(host.resolved().durable, 0);
            let timing = host.member().timing();
            host.member().send(Input::TimerFired {
                timer,
                charter_id,
                timing,
            });
        }
    }

    pub(super) fn describe(&self, host: &Host, status: &mut GroupStatus) {
        status.namesake = namesake(host, &status.refusals);
        if let (Phase::Founding(text), Some((peer, why))) = (&mut status.phase, &self.holder) {
            *text = format!("the group exists on {}, but {why}", peer.short());
        }
    }

    pub(super) fn awaits_peers(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Tells the founding protocol whether it may found, and which peers and lookups it no longer needs to
    /// wait for.
    pub(super) fn update(&mut self, host: &Host, base: &BaseSchema) {
        self.holder = None;
        if host.running().is_some() && self.awaited.is_empty() {
            return;
        }
        let (peer_table, local_member) = (host.peer_table(), host.member());
        let catalog = peer_table.catalog();
        let mut refused = local_member.refusals();
        // A running replica ties the member to its charter anyway.
        if host.running().is_none() {
            self.holder = closed_holder(host, &catalog, &refused);
            let may_found = host.may_found() && !base.forbids_founding() && self.holder.is_none();
            local_member.set_may_found(may_found);
        }
        // Only the catalog shows whether a peer that denies access holds a charter.
        refused.retain(|(peer, why)| denied_access(why).is_none() || catalog.get(peer).is_some());
        refused.retain(|(peer, _)| !base.is_examining(host, peer));
        let answered = |awaited: &Awaited| match awaited {
            Awaited::Peer(peer) => {
                // A writer that `founded_by` leaves out sends no founding message until it holds a charter.
                let has_no_part = catalog.get(peer).is_some_and(|entry| {
                    let listed = entry.group(local_member.group());
                    listed.is_none_or(|it| it.charter.is_none() && local_member.is_unnamed(peer))
                });
                has_no_part
                    || local_member.has_sent_founding_message(peer)
                    || refused.iter().any(|(other, _)| other == peer)
            }
            Awaited::Rendezvous(_) => peer_table.has_looked_up(),
        };
        self.awaited.retain(|awaited| {
            let done = answered(awaited);
            if done {
                local_member.send(Input::Answered(awaited.clone()));
            }
            !done
        });
    }
}

/// Finds a holder of a charter that this member cannot join with its options. A founding beside it would serve an empty state.
fn closed_holder(
    host: &Host,
    catalog: &Catalog,
    refused: &[(PeerId, PeerRefusal)],
) -> Option<(PeerId, Refusal)> {
    // A directory knows whether its key has been founded.
    if host.shared().seat().is_some() {
        return None;
    }
    refused.iter().find_map(|(peer, refusal)| {
        let why = denied_access(refusal)?;
        // Released programs found an open group beside a group with a key. Health reports that.
        if *why == Refusal::Key && host.resolved().options.key.is_none() {
            return None;
        }
        let entry = catalog.get(peer)?;
        let charter = entry.group(host.group()).filter(|it| it.writer)?.charter?;
        (!host.has_forgotten(CharterId::from_bytes(charter))).then(|| (*peer, why.clone()))
    })
}

/// Finds a writer that holds another charter under another key. Such a writer has no session, and so is no rival.
fn namesake(host: &Host, refused: &[(PeerId, PeerRefusal)]) -> Option<PeerId> {
    let own = host.running()?.charter().charter_id;
    refused.iter().find_map(|(peer, refusal)| {
        denied_access(refusal).filter(|why| **why == Refusal::Key)?;
        let entry = host.peer_table().catalog().get(peer)?;
        let charter = entry.group(host.group()).filter(|it| it.writer)?.charter?;
        (charter != *own.as_bytes()).then_some(*peer)
    })
}

/// The reason, if it concerns an option. Between members, `BadOptions` stands for an omitted ticket class.
/// A version before 0.1.4 refuses each edited option.
fn denied_access(refusal: &PeerRefusal) -> Option<&Refusal> {
    let (PeerRefusal::Sent(why) | PeerRefusal::Received(why)) = refusal;
    matches!(
        why,
        Refusal::Key
            | Refusal::Ticket { .. }
            | Refusal::BadOptions(_)
            | Refusal::Options
            | Refusal::Timing
    )
    .then_some(why)
}

/// Generates the id of a charter that is founded now.
pub(super) fn new_charter_id(durable: bool, least_epoch: u64) -> CharterId {
    let charter_id = fencing::charter_id(rt::unix_millis().max(least_epoch), rt::random_bytes());
    if durable {
        charter_id
    } else {
        charter_id.in_memory()
    }
}
