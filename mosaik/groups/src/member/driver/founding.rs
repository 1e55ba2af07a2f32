//! Keeps the timers of the [founding protocol](crate::proto::founding), and the peers that it
//! waits for.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant},
};
use mosaik_net::discovery::Entry;

use super::{host::Host, memory, types::base::BaseSchema};
use crate::{
    common::{
        error::Refusal,
        problem::GroupProblem,
        status::{GroupStatus, PeerRefusal, Phase},
    },
    member::local_member::FOUNDING_TIMEOUT,
    proto::{
        fencing,
        founding::{
            charter::CharterId,
            message::{Awaited, Input, Timer},
            status::Status,
            verdict::KEEPS_CHARTER,
        },
    },
};

/// A bootstrap peer that is up and reachable has answered within this time.
const PROMPT: Duration = Duration::from_secs(1);
/// The time for the entries of a network to arrive. They come one after another, and nothing marks the last of them.
const CATALOG_SYNC: Duration = Duration::from_secs(2);

/// The driver's state for founding or joining a charter.
pub(super) struct Founding {
    timers: VecMap<(Instant, u64), Timer>,
    timers_set: u64,
    /// The peers whose answers founding waits for.
    awaited: Vec<Awaited>,
    /// The writer that keeps this member from founding.
    holder: Option<Holder>,
    began: Instant,
    /// When the bootstrap peers were last found silent, unless they have answered promptly.
    last_silence: Option<Instant>,
}

/// A writer that holds a history of the group, which this member cannot join. A founding beside it would serve an empty state.
struct Holder {
    peer: PeerId,
    why: Closed,
    /// `None` if the writer has values, but serves no replica now.
    charter: Option<CharterId>,
    is_on_disk: bool,
    /// Whether the writer has stopped showing the group.
    has_gone: bool,
    /// When this member stops waiting, if the writer's node runs without the group.
    expires: Option<Instant>,
}

/// Why this member cannot join a holder.
enum Closed {
    Refused(Refusal),
    /// The holder's replica does not run, for this reason.
    Sick(String),
}

impl Founding {
    pub(super) fn new(awaited: Vec<Awaited>) -> Self {
        Self {
            timers: VecMap::new(),
            timers_set: 0,
            awaited,
            holder: None,
            began: rt::now(),
            last_silence: None,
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
        let timer = self.timers.first_key_value().map(|(at, _)| at.0);
        let expiry = self.holder.as_ref().and_then(|holder| holder.expires);
        timer.into_iter().chain(expiry).min()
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

    pub(super) fn describe(&self, host: &Host, base: &BaseSchema, status: &mut GroupStatus) {
        // Such a writer has no session, and so is no rival.
        let namesake = host.running().and_then(|running| {
            let own = running.charter().charter_id;
            let mut holders = refused_holders(host, base, &status.refusals).into_iter();
            holders.find_map(|holder| match (holder.charter, holder.why) {
                (Some(id), Closed::Refused(why)) if id != own => Some(GroupProblem::Namesake {
                    peer: holder.peer,
                    why,
                }),
                _ => None,
            })
        });
        status.problems.extend(namesake);
        if let (Phase::Founding(text), Some(holder)) = (&mut status.phase, &self.holder) {
            let peer = holder.peer.short();
            *text = match &holder.why {
                Closed::Refused(why) => format!("the group exists on {peer}, but {why}"),
                Closed::Sick(why) => format!(
                    "the group exists on {peer}, whose member does not run ({why}); mend that node"
                ),
            };
            if holder.has_gone {
                text.push_str("; that member has gone, so start it again, or restart this node to give its data up");
            }
        } else if let Phase::Founding(text) = &mut status.phase
            && status.founding.held.is_none()
            && let Some(other) = host.other_protocol()
        {
            *text = other.to_string();
            status.founding.awaits_other_protocol = true;
        } else if let Phase::Founding(text) = &mut status.phase
            && !status.founding.is_held_elsewhere
            && wants_to_found(host)
            && let Some(peers) = host.silent_bootstrap()
        {
            *text = format!(
                "no bootstrap peer has admitted this node yet ({peers}), and the group may exist there, so this node \
                 founds nothing; start or reach one of them, or list none on a node that is to start alone"
            );
        }
    }

    pub(super) fn awaits_peers(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Tells the founding protocol whether it may found, and which peers and lookups it no longer needs to
    /// wait for.
    pub(super) fn update(&mut self, host: &Host, base: &BaseSchema) {
        let former = self.holder.take();
        if host.running().is_some() && self.awaited.is_empty() {
            return;
        }
        let peer_table = host.peer_table();
        let local_member = host.member();
        let catalog = peer_table.catalog();
        let mut refused = local_member.refusals();
        // A lookup that ends after `may_found` was decided could have found a reason not to found.
        let is_lookup = |awaited: &Awaited| matches!(awaited, Awaited::Rendezvous(_));
        let has_looked_up = self.awaited.iter().any(is_lookup) && peer_table.has_looked_up();
        // A running replica ties the member to its charter anyway.
        if host.running().is_none() {
            let mut holders = refused_holders(host, base, &refused);
            holders.extend(sick_holders(host));
            let former = former.filter(|holder| !base.will_yield(&holder.peer));
            self.holder = next_holder(host, holders, former);
            let may_found = !self.is_meeting_members(host)
                && host.may_found()
                && self.holder.is_none()
                && !base.needs_snapshot(host);
            local_member.set_may_found(may_found);
        }
        // Only the catalog shows whether a refused peer holds a charter.
        refused.retain(|(peer, _)| catalog.get(peer).is_some());
        refused.retain(|(peer, _)| !base.is_examining(host, peer));
        let answered = |awaited: &Awaited| match awaited {
            Awaited::Peer(peer) => {
                // A writer that `founded_by` leaves out sends no founding message until it holds a charter.
                let has_no_part = catalog.get(peer).is_some_and(|entry| {
                    let listed = entry.group(local_member.group());
                    listed
                        .is_none_or(|info| info.charter.is_none() && local_member.is_unnamed(peer))
                });
                has_no_part
                    || local_member.with_roster(|roster| roster.has_sent_founding_message(peer))
                    || refused.iter().any(|(other, _)| other == peer)
            }
            Awaited::Rendezvous(_) => has_looked_up,
        };
        self.awaited.retain(|awaited| {
            let done = answered(awaited);
            if done {
                local_member.send(Input::Answered(awaited.clone()));
            }
            !done
        });
    }

    /// Whether the node was admitted only just now, and the group may yet turn out to exist. The protocol waits for
    /// answers only at its start, so after a late admission it would found before the members could be dialed.
    fn is_meeting_members(&mut self, host: &Host) -> bool {
        // A directory knows whether its key has been founded.
        if host.shared().assignment().is_some() {
            return false;
        }
        if self.began.elapsed() > PROMPT && host.silent_bootstrap().is_some() {
            self.last_silence = Some(rt::now());
        }
        let Some(admitted_for) = self.last_silence.map(|silence| silence.elapsed()) else {
            return false;
        };
        let holds = |entry: Entry| {
            let listed = entry.group(host.group());
            listed.is_some_and(|listed| listed.charter.is_some())
        };
        admitted_for < CATALOG_SYNC
            || (admitted_for < FOUNDING_TIMEOUT && host.peer_table().catalog().iter().any(holds))
    }
}

/// Whether this writer knows no charter, and would found one by its own decision.
fn wants_to_found(host: &Host) -> bool {
    matches!(host.member().status(), Some(Status::Gathering { .. }))
        && host.shared().assignment().is_none()
        && !host.is_banned()
}

/// Lists the holders whose key, tickets, options or types do not fit this member.
fn refused_holders(
    host: &Host,
    base: &BaseSchema,
    refused: &[(PeerId, PeerRefusal)],
) -> Vec<Holder> {
    // A directory knows whether its key has been founded.
    if host.shared().assignment().is_some() {
        return Vec::new();
    }
    let refused = refused.iter().map(|(peer, refusal)| {
        let (PeerRefusal::Sent(why) | PeerRefusal::Received(why)) = refusal;
        (*peer, why.clone())
    });
    // Types with equal digests can differ too, and cause no refusal.
    let misfits = base.misfits().map(|peer| (peer, Refusal::Machine));
    let peer_table = host.peer_table();
    let holders = refused.chain(misfits).filter_map(|(peer, why)| {
        let entry = peer_table.catalog().get(&peer)?;
        let listed = entry.group(host.group()).filter(|listed| listed.writer)?;
        let charter = listed.charter.map(CharterId::from_bytes);
        let has_history = match charter {
            Some(id) => !host.has_forgotten(id) && !base.will_yield(&peer),
            None => base.has_values(&peer),
        };
        has_history.then(|| Holder {
            peer,
            why: Closed::Refused(why),
            charter,
            is_on_disk: charter.is_none_or(|id| !peer_table.is_in_memory(host.group(), id)),
            has_gone: false,
            expires: None,
        })
    });
    holders.collect()
}

/// Lists the connected writers that have values on their disks, and whose replicas do not run.
fn sick_holders(host: &Host) -> Vec<Holder> {
    // A directory knows whether its key has been founded.
    if host.shared().assignment().is_some() {
        return Vec::new();
    }
    let sick = host.peer_table().sick_peers(&host.group()).into_iter();
    let holders = sick.filter(|(_, sickness)| sickness.has_values);
    let holders = holders.map(|(peer, sickness)| Holder {
        peer,
        why: Closed::Sick(sickness.why),
        charter: None,
        is_on_disk: true,
        has_gone: false,
        expires: None,
    });
    holders.collect()
}

/// Chooses the holder to wait for. A charter on a disk exists also while its `former` holder is away.
fn next_holder(host: &Host, present: Vec<Holder>, former: Option<Holder>) -> Option<Holder> {
    let former = former.filter(|holder| holder.is_on_disk);
    if let Some(mut holder) = present.into_iter().max_by_key(|holder| holder.is_on_disk) {
        holder.is_on_disk |= former.is_some();
        return Some(holder);
    }
    let mut former = former?;
    let peer = former.peer;
    if matches!(former.why, Closed::Sick(_)) && host.member().has_session_with(&peer) {
        // The member runs again, and so tells the founding protocol what it holds.
        return None;
    }
    former.has_gone = true;
    if host.peer_table().catalog().get(&peer).is_none() {
        // Silence doesn't prove that the disk is lost.
        former.expires = None;
        return Some(former);
    }
    let now = rt::now();
    let expires = *former.expires.get_or_insert(now + KEEPS_CHARTER);
    (now < expires).then_some(former)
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
