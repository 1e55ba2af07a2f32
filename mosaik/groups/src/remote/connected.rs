//! Keeps a client connected while any of its handles exists, and for a while afterwards.
//!
//! A program may call `connect` for each request, and drop the handle afterwards. So the node *keeps* an unused client
//! with its session, and lends it to the next `connect` with the same arguments. A client serves the handles of one
//! `connect` at a time. It is reused only if a new client would reach the same group, so the caller sees no difference
//! but the speed.
//!
//! Gain in the simulation `handle_for_each_request_costs_one_entry`: a request takes one log entry with a kept client,
//! and four without.

use std::{
    any::TypeId,
    fmt,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    id::GroupId,
    rt::{self, Instant, Tasks, lock},
};

use super::connector::Dialer;
use crate::{
    client::{
        local_group::{CloseReason, LocalGroup},
        session::ClientSession,
    },
    common::{event::Events, options::Options, status::GroupStatus},
    member::peers::PeerTable,
};

/// How long a node keeps a client after its last handle.
const KEEP: Duration = Duration::from_secs(10);
/// Maximum number of kept clients on a node. The oldest closes first.
const MAX_KEPT: usize = 256;
/// How long a dropped client tries to close its session. That time covers an election, or a restart of the members.
const GOODBYE: Duration = Duration::from_secs(30);

/// Shared by the handles of one `connect`. Dropping it closes the client, unless the node keeps the client.
pub struct Connected {
    client: Arc<Client>,
    kept: Weak<KeptClients>,
    /// Whether the client was already online when these handles got it, and they have not yet called `when` or
    /// `events`. The first event stream may then have to repeat `Online`.
    is_news: AtomicBool,
    /// Whether the handles have subscribed to events. Such a client is not kept, because an event stream ends only when
    /// its client closes.
    has_events: AtomicBool,
    /// While this value lives, the node accepts the client's key as an operator's proof.
    _key: Arc<dyn Send + Sync>,
}

impl Connected {
    pub fn shared(&self) -> &Arc<LocalGroup> {
        &self.client.shared
    }

    pub fn dialer(&self) -> Arc<Dialer> {
        self.client.dialer.clone()
    }

    /// Records that the handles may know the client's present status.
    pub fn mark_seen(&self) {
        self.is_news.store(false, Ordering::Relaxed);
    }

    /// Subscribes to the events. A program may wait for `Online` right after `connect`, so a kept client repeats that event.
    pub fn events(&self) -> Events {
        self.has_events.store(true, Ordering::Relaxed);
        let status = self.shared().status().subscribe();
        // Handles that have seen a version of the state have had a call answered, so they know that they are online.
        match self.is_news.swap(false, Ordering::Relaxed)
            && self.shared().progress().get().is_none()
        {
            true => Events::since(&GroupStatus::default(), status),
            false => Events::new(status),
        }
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        let shared = self.shared();
        shared.as_client.is_unused.store(true, Ordering::Release);
        let is_reusable = self.client.purpose.is_some()
            && !self.has_events.load(Ordering::Relaxed)
            && !shared.as_client.is_internal.load(Ordering::Acquire)
            && shared.is_led();
        if is_reusable && let Some(kept) = self.kept.upgrade() {
            kept.keep(self.client.clone());
        }
    }
}

impl fmt::Debug for Connected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connected")
            .field("group", &self.shared().name())
            .finish_non_exhaustive()
    }
}

/// The arguments of a `connect`. A kept client is reused only for equal arguments.
#[derive(PartialEq)]
pub struct Purpose {
    pub group: GroupId,
    pub program: TypeId,
    pub options: Options,
}

/// A running client. Dropping it closes the session, and then the connection.
pub(crate) struct Client {
    pub shared: Arc<LocalGroup>,
    pub dialer: Arc<Dialer>,
    /// `None` if the client is never kept.
    pub(crate) purpose: Option<Purpose>,
}

impl Client {
    /// Prepares a kept client for new handles. Returns `None` if the client has lost its leader, or if a new client
    /// might reach another cluster or reject the members' tickets.
    fn renew(&self, options: &Options, peer_table: &PeerTable) -> Option<()> {
        let shared = &self.shared;
        let route = shared.routes().borrow().clone().ok()??;
        let leader = shared.status().borrow().leader?;
        let own = peer_table
            .local_member(&shared.id())
            .and_then(|member| member.announced_charter());
        let catalog = peer_table.catalog();
        let others = catalog
            .iter()
            .filter_map(|entry| entry.group(shared.id())?.charter);
        // After a recovery or in a split brain, members announce another charter, which a new client might choose.
        if others
            .chain(own)
            .any(|charter| charter != *route.charter_id().as_bytes())
        {
            return None;
        }
        // Options that compare equal can still have different ticket validators, so check the tickets again. Check both
        // the serving member and the leader, because the client may be about to move to the leader.
        let tickets = options.all_tickets();
        for peer in [route.leader().peer, leader.peer] {
            if !tickets.is_empty() && peer != shared.peer() {
                peer_table.mesh().authorize(&peer, &tickets).ok()?;
            }
        }
        *lock(&self.dialer.tickets) = tickets;
        // Like those of a new client, the new handles have seen no version and have made no calls.
        shared.progress().reset();
        shared.commands.reset();
        shared.queries.reset();
        shared.as_client.is_unused.store(false, Ordering::Release);
        Some(())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let shared = self.shared.clone();
        self.shared.tasks().spawn(async move {
            shared
                .status()
                .send_modify(|status| status.end("left".into()));
            ClientSession::close(&shared, GOODBYE).await;
            shared.end(CloseReason::Closed);
            shared.tasks().cancel();
        });
    }
}

/// The clients of a node that wait for a new handle.
pub(crate) struct KeptClients {
    state: Mutex<State>,
    tasks: Tasks,
}

#[derive(Default)]
struct State {
    /// Each client with the time at which it closes, the earliest first.
    clients: Vec<(Instant, Arc<Client>)>,
    has_sweeper: bool,
}

impl KeptClients {
    pub(crate) fn new(tasks: &Tasks) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            tasks: tasks.clone(),
        })
    }

    /// Returns the guard for the handles of a client.
    pub(crate) fn lend(
        self: &Arc<Self>,
        client: Arc<Client>,
        peer_table: &PeerTable,
    ) -> Arc<Connected> {
        Arc::new(Connected {
            _key: peer_table.own_writers().note_client(client.dialer.keys),
            is_news: AtomicBool::new(client.shared.is_led()),
            has_events: AtomicBool::new(false),
            kept: Arc::downgrade(self),
            client,
        })
    }

    /// Reuses a kept client with this purpose. Takes the one that was used last, so that surplus clients expire. If
    /// that client cannot be renewed, it closes.
    pub(crate) fn take(
        self: &Arc<Self>,
        purpose: &Purpose,
        peer_table: &PeerTable,
    ) -> Option<Arc<Connected>> {
        let (_, client) = {
            let clients = &mut lock(&self.state).clients;
            let at = clients
                .iter()
                .rposition(|(_, client)| client.purpose.as_ref() == Some(purpose))?;
            clients.remove(at)
        };
        client.renew(&purpose.options, peer_table)?;
        Some(self.lend(client, peer_table))
    }

    pub(crate) fn clear(&self) {
        let clients = std::mem::take(&mut lock(&self.state).clients);
        drop(clients);
    }

    fn keep(self: &Arc<Self>, client: Arc<Client>) {
        let mut state = lock(&self.state);
        let oldest = (state.clients.len() == MAX_KEPT).then(|| state.clients.remove(0));
        state.clients.push((rt::now() + KEEP, client));
        let has_sweeper = std::mem::replace(&mut state.has_sweeper, true);
        // A client's validators may own handles, so no client is dropped under the lock.
        drop(state);
        drop(oldest);
        if !has_sweeper {
            let kept = self.clone();
            self.tasks.spawn(async move {
                while let Some(next) = kept.sweep() {
                    rt::sleep_until(next).await;
                }
            });
        }
    }

    /// Closes the clients that have expired, and returns when the next one expires.
    fn sweep(&self) -> Option<Instant> {
        let mut state = lock(&self.state);
        let count = state.clients.partition_point(|(at, _)| *at <= rt::now());
        let due: Vec<_> = state.clients.drain(..count).collect();
        let next = state.clients.first().map(|(at, _)| *at);
        state.has_sweeper = next.is_some();
        drop(state);
        drop(due);
        next
    }
}
