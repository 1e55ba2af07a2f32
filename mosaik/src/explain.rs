//! A human-readable report of why parts of a node are not online.

use std::fmt;

use mosaik_base::id::{NetworkId, PeerAddr, PeerNames, Sentence};
use mosaik_net::discovery::{BootstrapStatus, DiscoveryStatus, LOCAL_HINT, RendezvousStatus};
use mosaik_streams::StreamsExplanation;

use crate::layers::{GroupExplanation, ServiceExplanation};

/// A report on a node's state, returned by [`Network::explain`](crate::Network::explain).
///
/// The `Display` output lists the reasons for waiting, one per line, followed by the state of each
/// subsystem. The format is meant for humans and may change.
#[derive(Clone, Debug)]
pub struct Explanation {
    pub(crate) network: NetworkId,
    pub(crate) local: PeerAddr,
    /// A sentence about each relay that cannot be used.
    pub(crate) relay_faults: Vec<String>,
    pub(crate) stopped: bool,
    pub(crate) discovery: DiscoveryStatus,
    pub(crate) streams: StreamsExplanation,
    pub(crate) groups: Vec<GroupExplanation>,
    /// The lines about keyed groups.
    pub(crate) keyed: Vec<String>,
    pub(crate) services: Vec<ServiceExplanation>,
    pub(crate) names: PeerNames,
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes = self.causes();
        for cause in &causes {
            writeln!(f, "{cause}")?;
        }
        writeln!(f, "network {}", self.network.short())?;
        writeln!(f, "local peer {}", self.local)?;
        if self.stopped {
            return writeln!(f, "shut down: build a new network");
        }
        // A handle that waits for a peer has the hint in its cause.
        if self.discovery.hints_at_machines && self.discovery.peers == 0 && causes.is_empty() {
            writeln!(f, "{LOCAL_HINT}")?;
        }
        if self.local.is_empty() {
            writeln!(f, "no address known yet: nobody can dial this peer")?;
        }
        for fault in &self.relay_faults {
            writeln!(f, "{fault}")?;
        }
        self.discovery(f)?;
        write!(f, "{}", self.streams)?;
        self.keyed
            .iter()
            .try_for_each(|summary| writeln!(f, "{summary}"))?;
        for group in &self.groups {
            write!(f, "{group}")?;
        }
        (self.services.iter()).try_for_each(|service| write!(f, "{service}"))
    }
}

impl Explanation {
    /// The reasons why groups, streams and services are waiting, without duplicates.
    fn causes(&self) -> Vec<String> {
        if self.stopped {
            return Vec::new();
        }
        let mut causes: Vec<String> = Vec::new();
        for other in &self.discovery.other_protocol {
            causes.push(self.names.apply(&other.sentence()));
        }
        let groups = self.groups.iter().filter_map(GroupExplanation::cause);
        let services = self.services.iter().filter_map(ServiceExplanation::cause);
        let streams = self.streams.waits.iter().cloned();
        for cause in groups.chain(streams).chain(services) {
            if !causes.contains(&cause) {
                causes.push(cause);
            }
        }
        if causes.is_empty() && self.discovery.peers == 0 {
            let fault = self.discovery.fault(|_| true);
            causes.extend(fault.map(|text| self.names.apply(&Sentence::decode(&text))));
        }
        causes
    }

    fn discovery(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let discovery = &self.discovery;
        let peers = discovery.peers;
        let neighbours = discovery.neighbours.len();
        writeln!(
            f,
            "discovery: {peers} other live peer(s), {neighbours} gossip neighbour(s)"
        )?;
        if peers == 0 {
            writeln!(
                f,
                "  waiting for a first peer: start another node of this network, or give one \
                 to `bootstrap`"
            )?;
        }
        for (peer, bootstrap) in &discovery.bootstrap {
            let state = describe(bootstrap);
            writeln!(f, "  bootstrap {}: {state}", self.names.label(*peer))?;
        }
        match &discovery.rendezvous {
            RendezvousStatus::Off => writeln!(f, "  host-local rendezvous: off")?,
            RendezvousStatus::Watching(dirs) => {
                let dirs: Vec<_> = dirs.iter().map(|dir| dir.display().to_string()).collect();
                writeln!(
                    f,
                    "  host-local rendezvous: watching {}",
                    dirs.join(" and ")
                )?;
            }
            // These states are printed with the discovery sources below.
            RendezvousStatus::Starting
            | RendezvousStatus::Taken(_)
            | RendezvousStatus::Failed(_) => {}
        }
        for source in &discovery.sources {
            writeln!(f, "  {}", self.names.append_to(&source.to_string()))?;
        }
        for unreached in &discovery.unreached {
            let peer = self.names.label(unreached.peer);
            let error = &unreached.error;
            writeln!(f, "  found {peer}, which cannot be reached: {error}")?;
        }
        if let Some(rival) = &discovery.rival {
            writeln!(f, "  {}", self.names.apply(&Sentence::decode(&rival.text)))?;
        }
        for refusal in &discovery.refusals {
            let peer = self.names.label(refusal.peer);
            let reason = &refusal.reason;
            match refusal.count {
                1 => writeln!(f, "  refused {peer}: {reason}")?,
                count => writeln!(f, "  refused {peer} {count} times: {reason}")?,
            }
        }
        Ok(())
    }
}

fn describe(bootstrap: &BootstrapStatus) -> String {
    let failures = bootstrap.failures;
    match (&bootstrap.last_error, bootstrap.dialing) {
        _ if bootstrap.myself => "this peer itself".into(),
        _ if bootstrap.connected => "connected".into(),
        _ if bootstrap.known => "known, without a connection".into(),
        (Some(error), true) => format!("dialing again after {failures} failed dial(s): {error}"),
        (Some(error), false) => format!("not connected after {failures} dial(s): {error}"),
        (None, true) => "dialing".into(),
        (None, false) => "about to be dialed".into(),
    }
}
