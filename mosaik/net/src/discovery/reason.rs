//! One-sentence diagnoses of why this node has not found peers, shared by errors, warnings and
//! `explain()`.

use std::time::Duration;

use mosaik_base::{
    id::{PeerId, Sentence},
    rt,
};

use super::{
    Discovery, Entry, Refusal, RendezvousStatus,
    error::{DialError, Rejection},
    status::{DiscoveryStatus, RefusalStatus},
};
use crate::transport::{CloseCode, ConnectError};

/// How long a refusal is reported as a cause. A refused peer retries within this time.
const RECENT: Duration = Duration::from_secs(60);

/// What a node with only a network name says at its start, and while it waits for a peer.
pub const LOCAL_HINT: &str = "this node stays on its machine, because its network has only a name; to add \
    machines, run `export MOSAIK_SHARED_SECRET=$(openssl rand -hex 32)` and start all nodes with that value (or give it \
    to `shared_secret`), which keeps the network's id and data; if one machine is meant, `one_machine()` silences this hint";

impl Discovery {
    /// Describes a misconfiguration that separates this node from a peer, such as different shared
    /// secrets. Only considers peers that match `concerns` and are not in the catalog.
    #[doc(hidden)]
    pub fn fault(&self, concerns: impl Fn(&PeerId) -> bool) -> Option<String> {
        let catalog = self.catalog();
        let is_apart = |peer: &PeerId| concerns(peer) && !catalog.contains(peer);
        self.status().fault(is_apart)
    }

    /// Why peers refuse this node, if it knows no other node. A stranger that this node refuses does not count.
    #[doc(hidden)]
    pub fn exclusion(&self) -> Option<String> {
        if !self.catalog().is_empty() {
            return None;
        }
        self.status()
            .refused_dial(|_| true)
            .map(|refusal| refusal.text)
    }

    /// Why peers or bootstrap hosts refuse this node, unless a bootstrap peer has admitted it. If another node has,
    /// only the refusal of a bootstrap peer counts. A command proves nothing, since it may have the same wrong secret.
    #[doc(hidden)]
    pub fn rejection(&self) -> Option<Rejection> {
        let status = self.status();
        let catalog = self.catalog();
        let is_given =
            |peer: &PeerId| self.source(peer) == Some(super::proto::candidates::Source::Bootstrap);
        if catalog.iter().any(|entry| is_given(&entry.peer())) {
            return None;
        }
        let given = status.refused_dial(is_given);
        let given = given.or_else(|| status.rejection_by_protocol(is_given));
        if given.is_some() || catalog.iter().any(|entry| !entry.is_command()) {
            return given;
        }
        if let Some(rejection) = status.rejection_by_protocol(|_| true) {
            return Some(rejection);
        }
        let mut errors = status
            .sources
            .iter()
            .filter_map(|source| source.last_error.clone());
        let dial = status.refused_by_stranger(|peer| !catalog.contains(peer));
        dial.or_else(|| errors.find(|error| error.suspects_secret))
    }

    /// The live peers whose secret key a second node has used here within the last minute.
    #[doc(hidden)]
    pub fn copied_peers(&self) -> Vec<PeerId> {
        let catalog = self.catalog();
        let status = self.shared.status();
        let copies = status
            .recent_refusals()
            .filter(|refusal| refusal.is_of_copy());
        let peers = copies.map(|refusal| refusal.peer);
        peers.filter(|peer| catalog.contains(peer)).collect()
    }

    /// Why no other node is known; `None` if one is.
    #[doc(hidden)]
    pub fn alone(&self) -> Option<String> {
        let is_alone = self.catalog().is_empty();
        is_alone.then(|| self.with_local_hint(self.status().alone()).text)
    }

    /// Ends the cause of a wait for a peer with the hint on how to add machines, if this node stays on its own.
    #[doc(hidden)]
    pub fn with_local_hint(&self, cause: impl Into<Sentence>) -> Sentence {
        let cause = cause.into();
        match self.local_hint() {
            Some(hint) => cause.then("; ").then(hint),
            None => cause,
        }
    }

    /// How to add machines, if this node stays on its own and its program has not silenced the hint.
    #[doc(hidden)]
    pub fn local_hint(&self) -> Option<&'static str> {
        self.shared.status().hints_at_machines.then_some(LOCAL_HINT)
    }

    /// Returns the first node, including this node, for whose entry `find` yields a value, together
    /// with that value.
    #[doc(hidden)]
    pub fn find<T>(&self, find: impl Fn(&Entry) -> Option<T>) -> Option<(PeerId, T)> {
        let catalog = self.catalog();
        let mut entries = catalog.iter().chain([self.me()]);
        entries.find_map(|entry| Some((entry.peer(), find(&entry)?)))
    }
}

impl DiscoveryStatus {
    /// Describes a misconfiguration that separates this node from a peer. Only considers refusals
    /// from the last minute whose peer matches `is_apart`.
    pub fn fault(&self, is_apart: impl Fn(&PeerId) -> bool) -> Option<String> {
        if let Some(rival) = self.rival.as_ref().filter(|rival| rival.yields) {
            return Some(rival.text.clone());
        }
        if let RendezvousStatus::Taken(rival) = &self.rendezvous {
            return Some(rival.clone());
        }
        let mut others = self.other_protocol.iter();
        if let Some(other) = others.find(|other| is_apart(&other.peer)) {
            return Some(other.to_string());
        }
        let recent = self.recent_refusals();
        let mut of_others = recent.filter(|refusal| is_apart(&refusal.peer));
        Some(of_others.find_map(lasting_refusal)?.text)
    }

    /// Tells the user of the CLI that a peer which matches `concerns` speaks another protocol number.
    fn rejection_by_protocol(&self, concerns: impl Fn(&PeerId) -> bool) -> Option<Rejection> {
        let mut others = self.other_protocol.iter();
        let cause = others.find(|other| concerns(&other.peer))?.cause().text;
        let text = format!("{cause}; upgrade that node, or use the CLI of its release");
        Some(Rejection::other(&text))
    }

    fn refused_dial(&self, concerns: impl Fn(&PeerId) -> bool) -> Option<Rejection> {
        self.recent_refusals()
            .filter(|refusal| matches!(refusal.reason, Refusal::Dial(_)) && concerns(&refusal.peer))
            .find_map(lasting_refusal)
    }

    /// A refusal while no bootstrap peer has answered. The peer that refuses may be the one with the wrong secret.
    fn refused_by_stranger(&self, is_apart: impl Fn(&PeerId) -> bool) -> Option<Rejection> {
        let mut rejection = self.refused_dial(is_apart)?;
        if let Some((peer, _)) = self
            .bootstrap
            .iter()
            .find(|(_, attempts)| !attempts.myself && !attempts.connected)
        {
            let silence = format!("the bootstrap peer {} has not answered, and ", peer.short());
            rejection.text.insert_str(0, &silence);
        }
        Some(rejection)
    }

    /// The refusals of the last minute, the latest first.
    fn recent_refusals(&self) -> impl Iterator<Item = &RefusalStatus> {
        let now = rt::now();
        let latest = self.refusals.iter().rev();
        latest.take_while(move |refusal| now < refusal.at + RECENT)
    }

    /// Why no other node is known.
    fn alone(&self) -> String {
        if let Some(fault) = self.fault(|_| true) {
            return fault;
        }
        let given = self.bootstrap.iter();
        let given = given.filter_map(|(peer, known)| Some((peer, known.last_error.as_ref()?)));
        let found = self
            .unreached
            .iter()
            .map(|found| (&found.peer, &found.error));
        let unreached = given.chain(found).next().map(|(peer, error)| {
            let peer = peer.short();
            format!("{peer} cannot be reached: {error}")
        });
        let cause = unreached.or_else(|| match &self.rendezvous {
            RendezvousStatus::Failed(reason) => Some(format!(
                "the rendezvous on this machine does not work: {reason}"
            )),
            _ => None,
        });
        match cause {
            Some(cause) => format!("no other node of this network was found: {cause}"),
            None => "no other node of this network was found: start one, give this one a peer to \
                     `bootstrap` from, or check that both have the same network name"
                .into(),
        }
    }
}

/// Describes the refusal if it will persist until a node is reconfigured.
fn lasting_refusal(refusal: &RefusalStatus) -> Option<Rejection> {
    let peer = refusal.peer.short();
    let (subject, error) = match &refusal.reason {
        Refusal::Dial(DialError::Connect(error)) => (format!("{peer} refused this node"), error),
        Refusal::Incoming(DialError::Connect(error)) => (format!("{peer} was refused"), error),
        _ => return None,
    };
    match error {
        ConnectError::Refused {
            code:
                code @ (CloseCode::NetworkMismatch
                | CloseCode::NotAdmitted
                | CloseCode::VersionMismatch
                | CloseCode::IdentityInUse),
            reason,
        } => Some(Rejection {
            text: format!("{subject}: {reason}"),
            suspects_secret: *code == CloseCode::NotAdmitted,
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::rendezvous::Unreached;

    fn refused(code: CloseCode, reason: &str) -> Refusal {
        let reason = reason.into();
        Refusal::Dial(ConnectError::Refused { code, reason }.into())
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_refusal_is_reported_for_a_minute() {
        let mut status = DiscoveryStatus::default();
        let peer = PeerId::from_bytes([1; 32]);
        assert!(status.alone().contains("start one"));
        status.refuse(peer, refused(CloseCode::NotAdmitted, "the secrets differ"));
        // Closing a duplicate connection is normal.
        status.refuse(peer, refused(CloseCode::Duplicate, "another stands"));
        let expected = format!("{} refused this node: the secrets differ", peer.short());
        assert_eq!(status.fault(|_| true).as_ref(), Some(&expected));
        assert_eq!(status.alone(), expected);
        assert_eq!(status.fault(|apart| *apart != peer), None);
        rt::sleep(RECENT).await;
        assert_eq!(status.fault(|_| true), None);
        assert!(status.alone().contains("start one"));
        // A repeated refusal is reported again.
        status.refuse(peer, refused(CloseCode::NotAdmitted, "the secrets differ"));
        assert_eq!(status.alone(), expected);
    }

    #[tokio::test]
    async fn refusal_by_stranger_names_the_silent_bootstrap_peer() {
        let mut status = DiscoveryStatus::default();
        let stranger = PeerId::from_bytes([1; 32]);
        status.refuse(
            stranger,
            refused(CloseCode::NotAdmitted, "the secrets differ"),
        );
        let refusal = status.refused_by_stranger(|_| true).unwrap().text;
        assert!(refusal.starts_with(&stranger.short()), "{refusal}");
        let given = PeerId::from_bytes([2; 32]);
        status.bootstrap.entry(given).or_default();
        assert_eq!(
            status.refused_by_stranger(|_| true).unwrap().text,
            format!(
                "the bootstrap peer {} has not answered, and {refusal}",
                given.short()
            )
        );
    }

    #[test]
    fn unreachable_bootstrap_peer_is_reported() {
        let mut status = DiscoveryStatus::default();
        let peer = PeerId::from_bytes([1; 32]);
        status.bootstrap.entry(peer).or_default().last_error = Some("no answer".into());
        let text = status.alone();
        assert!(
            text.contains(&peer.short()) && text.contains("no answer"),
            "{text}"
        );
    }

    #[test]
    fn unreachable_candidate_is_reported() {
        let mut status = DiscoveryStatus::default();
        let peer = PeerId::from_bytes([1; 32]);
        let error = "no relay".into();
        status.unreached.push(Unreached { peer, error });
        let text = status.alone();
        assert!(
            text.contains(&peer.short()) && text.contains("no relay"),
            "{text}"
        );
    }
}
