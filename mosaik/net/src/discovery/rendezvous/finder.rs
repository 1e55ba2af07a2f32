//! Collects the peers that sources find, and tracks the status of each source.

use std::{
    fmt::{self, Display},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt::{self, Instant, lock, watch},
};
use tokio::sync::Notify;

use crate::discovery::{
    error::Rejection,
    proto::{
        Time,
        candidates::{Candidates, Source},
    },
    shared::DiscoveryInner,
};

/// How long a group with one founder waits for the first lookup of every source: 5 s.
pub(in crate::discovery) const FIRST_LOOKUP: Duration = Duration::from_secs(5);
/// How long after the start a founding waits for an address or a peer that does not answer: 10 s.
pub(in crate::discovery) const SEARCH: Duration = Duration::from_secs(10);
/// Maximum number of unreachable candidates in the status.
const MAX_UNREACHED: usize = 3;

/// The handle through which a source reports its results. Clones share the same state.
#[derive(Clone, Debug)]
#[allow(dead_code, reason = "which sources there are depends on the features")]
pub(in crate::discovery) struct Finder {
    shared: Arc<DiscoveryInner>,
    source: Source,
}

#[allow(dead_code, reason = "which sources there are depends on the features")]
impl Finder {
    /// Registers a source. From now on, a group with one founder waits for the source's first
    /// lookup.
    pub(in crate::discovery) fn new(shared: Arc<DiscoveryInner>, source: Source) -> Self {
        let since = rt::now();
        let state = SourceState {
            since,
            has_looked: false,
            expects_more: false,
            last_error: None,
        };
        shared.rendezvous.state().sources.insert(source, state);
        Self { shared, source }
    }

    /// Reports an unverified address. The peer is dialed soon unless the catalog lists it.
    ///
    /// Report a peer each time it is found, because candidates expire after 15 minutes.
    pub(in crate::discovery) fn found(&self, addr: PeerAddr) {
        let is_known = self.shared.snapshots.borrow().contains(&addr.peer);
        let now = self.shared.time();
        let rendezvous = &self.shared.rendezvous;
        let candidates = &mut rendezvous.state().candidates;
        candidates.found(now, self.source, addr, is_known);
        rendezvous.changed.notify_one();
    }

    /// Reports a failed lookup. `explain()` shows the error until a lookup succeeds.
    ///
    /// A failure counts as a finished lookup, so groups do not wait for a failing source.
    pub(in crate::discovery) fn failed(&self, error: impl Display) {
        self.rejected(Rejection::other(&error));
    }

    pub(super) fn rejected(&self, why: Rejection) {
        tracing::debug!(source = %self.source, error = %why.text, "looking for peers failed");
        self.update(Some(why));
    }

    /// Reports a successful lookup. Call after each lookup, even if it found no peers.
    pub(in crate::discovery) fn looked(&self) {
        self.update(None);
    }

    /// Reports whether the source knows of addresses or peers that have not answered. A founding waits for them.
    pub(super) fn expect_more(&self, expects_more: bool) {
        if let Some(state) = self.shared.rendezvous.state().sources.get_mut(&self.source) {
            state.expects_more = expects_more;
        }
    }

    /// Whether a lookup has finished, so that groups no longer wait for this source.
    pub(super) fn has_looked(&self) -> bool {
        self.shared.rendezvous.state().sources[&self.source].has_looked
    }

    fn update(&self, error: Option<Rejection>) {
        if let Some(state) = self.shared.rendezvous.state().sources.get_mut(&self.source) {
            state.has_looked = true;
            state.last_error = error;
        }
    }
}

/// The sources of a node, and the peers that they have found.
#[derive(Debug)]
pub(in crate::discovery) struct Rendezvous {
    state: Mutex<State>,
    /// Wakes the dialer when the candidates change.
    pub(super) changed: Notify,
    /// When a group started to wait for the first lookup of every source.
    awaited: watch::Sender<Option<Instant>>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) candidates: Candidates,
    sources: VecMap<Source, SourceState>,
}

#[derive(Debug)]
struct SourceState {
    since: Instant,
    has_looked: bool,
    expects_more: bool,
    last_error: Option<Rejection>,
}

impl Rendezvous {
    pub(in crate::discovery) fn new(me: PeerId) -> Self {
        let state = State {
            candidates: Candidates::new(me),
            sources: VecMap::new(),
        };
        Self {
            state: Mutex::new(state),
            changed: Notify::new(),
            awaited: watch::Sender::new(None),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Briefly suppresses dials of a departed peer, which sources may still list.
    pub(in crate::discovery) fn left(&self, now: Time, peer: PeerId) {
        self.state().candidates.left(now, peer);
    }

    /// Whether every source has finished a lookup and the peers found were dialed. Always true from
    /// 5 s after the first call. `is_known` matches the peers in the catalog.
    pub(in crate::discovery) fn has_looked(&self, is_known: impl Fn(&PeerId) -> bool) -> bool {
        let has_looked = {
            let state = self.state();
            let mut sources = state.sources.values();
            sources.all(|state| state.has_looked) && state.candidates.are_tried(is_known)
        };
        if has_looked {
            return true;
        }
        let now = rt::now();
        let asked = *self.awaited.borrow();
        if asked.is_none() {
            self.awaited.send_replace(Some(now));
        }
        now >= asked.unwrap_or(now) + FIRST_LOOKUP
    }

    /// Names a source or a found peer that has not answered yet. Starts the lookups that are postponed.
    pub(in crate::discovery) fn unanswered(
        &self,
        is_known: impl Fn(&PeerId) -> bool,
    ) -> Option<String> {
        let state = self.state();
        let looks =
            |source: &SourceState| !source.has_looked && source.since.elapsed() < FIRST_LOOKUP;
        if state.sources.values().any(looks) {
            self.awaited
                .send_if_modified(|since| since.is_none() && since.replace(rt::now()).is_none());
        }
        let source = state
            .sources
            .iter()
            .find(|(_, source)| looks(source) || source.expects_more);
        let peer = || {
            Some(format!(
                "peer {}",
                state.candidates.unanswered(is_known)?.short()
            ))
        };
        source
            .map(|(source, _)| format!("the source `{source}`"))
            .or_else(peer)
    }

    /// When a caller started to wait for the first lookups. A source that has postponed its lookup
    /// must then start it.
    #[cfg(feature = "dht")]
    pub(super) fn awaited(&self) -> watch::Receiver<Option<Instant>> {
        self.awaited.subscribe()
    }

    /// The source that discovered a peer, or `None` if another peer introduced it.
    pub(in crate::discovery) fn source(&self, peer: &PeerId) -> Option<Source> {
        self.state().candidates.source(peer)
    }

    pub(in crate::discovery) fn sources(&self) -> Vec<SourceStatus> {
        let now = rt::now();
        let state = self.state();
        let sources = state.sources.iter().map(|(source, known)| SourceStatus {
            source: *source,
            since: now.duration_since(known.since),
            found: state.candidates.count(*source),
            has_looked: known.has_looked,
            last_error: known.last_error.clone(),
        });
        sources.collect()
    }

    /// Returns a few unreachable candidates. `is_known` excludes peers that have since entered the
    /// catalog.
    pub(in crate::discovery) fn unreached(
        &self,
        is_known: impl Fn(&PeerId) -> bool,
    ) -> Vec<Unreached> {
        let state = self.state();
        let unreached = state.candidates.unreached();
        let unreached = unreached.filter(|(peer, _)| !is_known(peer));
        let unreached = unreached.map(|(peer, error)| Unreached {
            peer,
            error: error.into(),
        });
        unreached.take(MAX_UNREACHED).collect()
    }
}

#[derive(Clone, Debug)]
pub struct SourceStatus {
    pub source: Source,
    /// How long the source has been running.
    pub since: Duration,
    /// Number of peers that the source has found recently.
    pub found: usize,
    /// Whether the first lookup has finished.
    pub(crate) has_looked: bool,
    /// Why the last lookup failed.
    pub last_error: Option<Rejection>,
}

impl Display for SourceStatus {
    /// Prints one line with the number of peers found, the running time and the last error.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = self.source;
        let found = self.found;
        let since = self.since.as_secs();
        write!(f, "{source}: {found} peer(s) found in {since} s")?;
        match &self.last_error {
            Some(error) => write!(f, "; the last lookup failed: {}", error.text),
            None if !self.has_looked => write!(f, "; the first lookup is still running"),
            None => Ok(()),
        }
    }
}

/// A peer that was found and cannot be reached.
#[derive(Clone, Debug)]
pub struct Unreached {
    pub peer: PeerId,
    /// Why the last dial failed.
    pub error: String,
}
