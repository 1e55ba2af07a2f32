//! Keeps the timers of the [founding protocol](crate::groups::proto::founding), and the peers that it
//! waits for.

use std::time::Duration;

use super::{host::Host, memory, types::base::BaseSchema};
use crate::{
    compact::VecMap,
    groups::proto::{
        fencing,
        founding::{
            charter::CharterId,
            message::{Awaited, Input, Timer},
        },
    },
    rt::{self, Instant},
};

/// The driver's state for founding or joining a charter.
#[derive(Default)]
pub(super) struct Founding {
    timers: VecMap<(Instant, u64), Timer>,
    timers_set: u64,
    /// The peers whose answers founding waits for.
    awaited: Vec<Awaited>,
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

    pub(super) fn awaits_peers(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Tells the founding protocol whether it may found, and which peers and lookups it no longer needs to
    /// wait for.
    pub(super) fn update(&mut self, host: &Host, base: &BaseSchema) {
        // A running replica ties the member to its charter anyway.
        if host.running().is_none() {
            let may_found = host.may_found() && !base.forbids_founding();
            host.member().set_may_found(may_found);
        }
        if self.awaited.is_empty() {
            return;
        }
        let (peer_table, local_member) = (host.peer_table(), host.member());
        let catalog = peer_table.catalog();
        let mut refused = local_member.refusals();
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

/// Generates the id of a charter that is founded now.
pub(super) fn new_charter_id(durable: bool, least_epoch: u64) -> CharterId {
    let charter_id = fencing::charter_id(rt::unix_millis().max(least_epoch), rt::random_bytes());
    if durable {
        charter_id
    } else {
        charter_id.in_memory()
    }
}
