//! Tracks the validity and expiry of peers' tickets, and the keys that peers have proved.
//!
//! An authorization belongs to a connection. When the authorization ends, the connection is closed,
//! which ends all streams in both directions. The peers reconnect immediately for their other
//! groups, without the group that required the ticket.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex},
    time::SystemTime,
};

use mosaik_base::{
    compact::VecMap,
    id::{GroupId, PeerId},
    rt::lock,
};
use mosaik_net::{
    discovery::Catalog,
    mesh::Mesh,
    tickets::{Authorization, Denial, NotAdmitted, RequiredTickets},
};
use tokio::sync::Notify;

use crate::common::{error::Refusal, keys::GroupKeys};

/// The authorizations of the peer on one connection.
pub struct Admissions {
    peer: PeerId,
    mesh: Mesh,
    news: Arc<Notify>,
    /// By group and number of tickets, so that a member which is also a client keeps its stricter authorization.
    held: Mutex<VecMap<(GroupId, usize), Authorization>>,
    /// The group keys that the peer has proved. Only this node's own keys can be proved, which limits their number.
    proved: Mutex<Vec<[u8; 32]>>,
    /// The local groups in which the peer's member has refused this node's key.
    refusing: Mutex<BTreeSet<GroupId>>,
}

impl Admissions {
    /// Creates an empty set. `news` is notified of each new authorization.
    pub(super) fn new(peer: PeerId, mesh: Mesh, news: Arc<Notify>) -> Self {
        Self {
            peer,
            mesh,
            news,
            held: Mutex::default(),
            proved: Mutex::default(),
            refusing: Mutex::default(),
        }
    }

    pub(super) fn record_proof(&self, key: [u8; 32]) {
        let mut proved = lock(&self.proved);
        if !proved.contains(&key) {
            proved.push(key);
        }
    }

    pub(super) fn has_proved(&self, keys: &GroupKeys) -> bool {
        let proved = lock(&self.proved);
        keys.find(|key| proved.contains(key)).is_some()
    }

    pub(crate) fn record_key_refusal(&self, group: GroupId) {
        lock(&self.refusing).insert(group);
    }

    pub(crate) fn forget_key_refusal(&self, group: &GroupId) {
        lock(&self.refusing).remove(group);
    }

    pub(crate) fn refuses_key(&self, group: &GroupId) -> bool {
        lock(&self.refusing).contains(group)
    }

    /// Checks the peer's tickets for a group. On success, the authorization is monitored from then
    /// on.
    pub fn admit(&self, group: GroupId, required: &RequiredTickets) -> Result<(), NotAdmitted> {
        if required.is_empty() {
            return Ok(());
        }
        self.hold(group, required, self.mesh.authorize(&self.peer, required)?);
        Ok(())
    }

    /// Like `admit`, but waits briefly for the peer's tickets to appear in the catalog.
    pub async fn admit_soon(
        &self,
        group: GroupId,
        required: &RequiredTickets,
    ) -> Result<(), NotAdmitted> {
        if !required.is_empty() {
            let authorization = self.mesh.authorize_soon(&self.peer, required).await?;
            self.hold(group, required, authorization);
        }
        Ok(())
    }

    fn hold(&self, group: GroupId, required: &RequiredTickets, authorization: Authorization) {
        lock(&self.held).insert((group, required.classes().count()), authorization);
        self.news.notify_one();
    }

    /// The charter that the peer announces as a writer of `group`.
    pub(crate) fn written_charter(&self, group: GroupId) -> Option<[u8; 16]> {
        self.mesh
            .entry(&self.peer)?
            .group(group)
            .filter(|info| info.writer)?
            .charter
    }

    /// Whether the members of a charter that was founded in memory have got disks.
    pub(crate) fn is_on_disk(&self, charter: [u8; 16]) -> bool {
        self.mesh.discovery.is_on_disk(charter)
    }

    /// Wakes the task that reviews tickets, because a refusal may end at a known time.
    pub(crate) fn schedule_review(&self) {
        self.news.notify_one();
    }

    /// Drops the authorization after this node or the peer has left the group.
    pub fn forget(&self, group: &GroupId) {
        lock(&self.held).retain(|(of, _), _| of != group);
        self.forget_key_refusal(group);
    }

    /// Rechecks authorizations that have expired or whose catalog entry has changed. Returns the
    /// next expiry, or the denial if an authorization is lost.
    pub(super) fn review(&self, catalog: &Catalog) -> Result<Option<SystemTime>, Denial> {
        let mut held = lock(&self.held);
        // If the peer is gone, its connection detects that.
        let entry = catalog.get(&self.peer);
        let mut denied = None;
        held.retain(
            |_, authorization| match authorization.review(entry.as_ref()) {
                Ok(()) => true,
                Err(denial) => {
                    denied = Some(denial);
                    false
                }
            },
        );
        match denied {
            Some(denial) => Err(denial),
            None => Ok(held.values().filter_map(Authorization::until).min()),
        }
    }
}

impl fmt::Debug for Admissions {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admissions")
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Self {
        let Denial { class, why, .. } = denial;
        Self::Ticket { class, why }
    }
}
