//! The messages of a deletion, and the decision whether it may begin.

use std::{collections::BTreeSet, path::PathBuf};

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::{PeerId, TOPIC_PREFIX, keyed},
    status::suggest,
};
use serde::{Deserialize, Serialize};

use crate::groups::layer::{StoredLog, Unfinished};

/// Marks the name of a plain group, if a durable topic or a keyed group has the same name.
const PLAIN_PREFIX: &str = "group:";

/// The extent of a [deletion](crate::Network::delete).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deletion {
    /// Each history that goes: the name of its group, and the id of its charter.
    pub charters: Vec<(String, [u8; 16])>,
    /// The nodes that erase data.
    pub nodes: Vec<PeerId>,
    /// The files and folders that stay, because they may be the only copy of acknowledged data.
    pub kept: Vec<(PeerId, PathBuf)>,
    /// The nodes that were left out or gave no answer. Their disks stay as they are.
    pub skipped: Vec<PeerId>,
    /// The stored groups that may have messages for the name, but that no node runs. Such messages stay in their outboxes.
    pub stopped_senders: Vec<String>,
    /// The nodes whose programs still have a client of the name. Backups wait for the group while such a handle exists.
    pub clients: Vec<PeerId>,
    /// For a durable topic, the number of jobs that its queues have not finished.
    pub open_jobs: u64,
    /// For a durable topic, the number of delayed messages that still wait.
    pub delayed: u64,
}

/// Why a [deletion](crate::Network::delete) has failed. Only after [`Unfinished`](Self::Unfinished) has anything changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DeleteError {
    /// The name is wrong, or its deletion is complete.
    #[error("no node that answers has data with this name; the name is wrong, or deleted already")]
    NotFound,
    /// Several things have the name. Each of these names stands for one of them.
    #[error("several things have this name; give one of `{}`", .0.join("`, `"))]
    Ambiguous(Vec<String>),
    /// The name is that of one key of this keyed group.
    #[error("this is one key of a keyed group; {} deletes all its keys", suggest("delete {}", &[.0.as_str()]))]
    Key(String),
    /// The program of this node still joins or observes the group.
    #[error("node {} still runs it; first deploy a program that does not", .0.short())]
    Runs(PeerId),
    /// This node has data, but no [operator's secret](crate::Builder::operator_secret).
    #[error("node {} has no operator's secret, so it erases nothing; restart it with one", .0.short())]
    NoSecret(PeerId),
    /// An outbox of this group has messages for the name.
    #[error("`{}` still has messages for it, which must be delivered or skipped; {} shows them", .0, suggest("outbox list {}", &[.0.as_str()]))]
    Messages(String),
    /// This group has outboxes, and no leader has reported on them. Try again.
    #[error("`{0}` may have messages for it; try again once that group has a leader")]
    UnknownMessages(String),
    /// These nodes must answer but do not, each for the given reason.
    #[error("each member must answer, unless its disk is declared gone for good; {}", reasons(.0))]
    Unanswered(Vec<(PeerId, String)>),
    /// These nodes have not confirmed their erasure, each for the given reason. Repeat the deletion.
    #[error("some data may remain, so repeat the deletion; {}", reasons(.0))]
    Unfinished(Vec<(PeerId, String)>),
}

fn reasons(nodes: &[(PeerId, String)]) -> String {
    let lines = nodes
        .iter()
        .map(|(peer, why)| format!("node {}: {why}", peer.short()));
    Vec::from_iter(lines).join("; ")
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Asks for the holding of this group.
    Inspect(String),
    /// Erases the holding of this group, if it still consists of these logs.
    Erase(String, Vec<StoredLog>),
}

/// The node's holding after the request, or the reason for its failure.
pub(super) type Answer = Result<Holding, ErrorText>;

/// One node's part in a group. A directory stands for its keys too.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Holding {
    pub(super) runs: bool,
    pub(super) has_client: bool,
    pub(super) has_secret: bool,
    /// Whether the node remembers a member, and so expects the group in backups.
    pub(super) has_seen: bool,
    /// The keyed group, if the group is one of its keys.
    pub(super) key_of: Option<String>,
    pub(super) logs: Vec<StoredLog>,
    /// The names of the segments or records that go.
    pub(super) files: Vec<PathBuf>,
    pub(super) kept: Vec<String>,
    pub(super) unfinished: Unfinished,
    /// The names of the members, which may be dead.
    pub(super) names: Vec<(PeerId, String)>,
    /// The node's groups with links.
    pub(super) senders: Vec<(String, Backlog)>,
}

/// A node's knowledge of one sender's messages for the name. Among the answers of all nodes, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Backlog {
    /// The node has the sender's log, but no member.
    Stopped,
    /// The member does not lead, or its report is old.
    Unreported,
    Empty,
    Queued,
}

impl Holding {
    pub(super) fn has_data(&self) -> bool {
        !self.files.is_empty() || !self.logs.is_empty()
    }
}

/// The answers of all nodes about one group.
#[derive(Debug, Default)]
pub(super) struct Poll {
    pub(super) group: String,
    pub(super) holdings: VecMap<PeerId, Holding>,
    pub(super) silent: VecMap<PeerId, String>,
    /// The silent nodes that may have data or links, even if no log names them.
    pub(super) needed: BTreeSet<PeerId>,
}

/// The groups for which a name may stand.
pub(super) fn candidates(name: &str) -> Vec<String> {
    match name.strip_prefix(PLAIN_PREFIX) {
        Some(group) => vec![group.into()],
        None => vec![
            name.into(),
            format!("{TOPIC_PREFIX}{name}"),
            keyed::directory_name(name),
        ],
    }
}

/// Picks the only candidate that exists.
pub(super) fn choose(
    name: &str,
    polls: Vec<Poll>,
    without: &[PeerId],
) -> Result<Poll, DeleteError> {
    let mut found = Vec::new();
    let mut absence = Ok(());
    for poll in polls {
        let knows = |holding: &Holding| holding.runs || holding.has_seen || holding.has_data();
        if poll.holdings.values().any(knows) {
            found.push(poll);
        } else if absence.is_ok() {
            absence = poll.require(poll.silent.keys().copied().collect(), without);
        }
    }
    if found.len() > 1 {
        let exact = found.into_iter().map(|poll| match poll.group == name {
            true => format!("{PLAIN_PREFIX}{name}"),
            false => poll.group,
        });
        return Err(DeleteError::Ambiguous(exact.collect()));
    }
    // A silent node may be the only node with the data.
    found
        .pop()
        .ok_or(absence.err().unwrap_or(DeleteError::NotFound))
}

impl Poll {
    /// Decides whether the erasure may begin.
    pub(super) fn judge(&self, without: &[PeerId]) -> Result<Deletion, DeleteError> {
        let mut deletion = Deletion::default();
        // The log of a removed member names nodes that may be long gone, so the longest log of each history decides.
        let mut longest = VecMap::new();
        for (peer, holding) in &self.holdings {
            if holding.runs {
                return Err(DeleteError::Runs(*peer));
            }
            if let Some(family) = &holding.key_of {
                return Err(DeleteError::Key(family.clone()));
            }
            if holding.has_data() && !holding.has_secret {
                return Err(DeleteError::NoSecret(*peer));
            }
            deletion.clients.extend(holding.has_client.then_some(*peer));
            deletion.nodes.extend(holding.has_data().then_some(*peer));
            deletion
                .kept
                .extend(holding.kept.iter().map(|path| (*peer, PathBuf::from(path))));
            for log in &holding.logs {
                let known = longest.entry((&log.name, log.charter)).or_insert(log);
                if log.last > known.last {
                    *known = log;
                }
            }
        }
        let latest = self
            .holdings
            .values()
            .max_by_key(|holding| holding.logs.first().map(|log| log.last));
        if let Some(holding) = latest {
            deletion.open_jobs = holding.unfinished.jobs;
            deletion.delayed = holding.unfinished.delayed;
        }
        let mut needed = self.needed.clone();
        for log in longest.values() {
            needed.extend(&log.members);
            deletion
                .charters
                .extend(log.charter.map(|id| (log.name.clone(), *id.as_bytes())));
        }
        needed.retain(|peer| !self.holdings.contains_key(peer));
        self.require(needed.clone(), without)?;
        deletion.stopped_senders = self.check_links()?;
        needed.extend(self.silent.keys());
        deletion.skipped.extend(needed);
        Ok(deletion)
    }

    /// Fails unless the operator does without all these nodes.
    fn require(&self, absent: BTreeSet<PeerId>, without: &[PeerId]) -> Result<(), DeleteError> {
        let mut missing = Vec::new();
        for peer in absent.into_iter().filter(|peer| !without.contains(peer)) {
            let why = self
                .silent
                .get(&peer)
                .map_or("it does not run", String::as_str);
            missing.push((peer, why.to_owned()));
        }
        match missing.is_empty() {
            true => Ok(()),
            false => Err(DeleteError::Unanswered(missing)),
        }
    }

    /// Returns the senders that no node runs.
    fn check_links(&self) -> Result<Vec<String>, DeleteError> {
        let mut senders = VecMap::<&String, Backlog>::new();
        for (group, backlog) in self.holdings.values().flat_map(|holding| &holding.senders) {
            let known = senders.entry(group).or_insert(*backlog);
            *known = (*known).max(*backlog);
        }
        let mut stopped = Vec::new();
        for (group, backlog) in senders {
            match backlog {
                // The erasure takes none of its messages. With a refusal, two dropped senders would keep each other for good.
                Backlog::Stopped => stopped.push(group.clone()),
                Backlog::Unreported => return Err(DeleteError::UnknownMessages(group.clone())),
                Backlog::Empty => {}
                Backlog::Queued => return Err(DeleteError::Messages(group.clone())),
            }
        }
        Ok(stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(group: &str, reports: &[Backlog]) -> Poll {
        let holdings = reports.iter().zip(1..).map(|(report, number)| {
            let holding = Holding {
                has_seen: true,
                senders: vec![("shop".into(), *report)],
                ..Holding::default()
            };
            (PeerId::from_bytes([number; 32]), holding)
        });
        Poll {
            group: group.into(),
            holdings: holdings.collect(),
            ..Poll::default()
        }
    }

    #[test]
    fn sender_needs_a_leader_without_messages() {
        for (reports, error) in [
            (
                [Backlog::Unreported, Backlog::Stopped],
                Some(DeleteError::UnknownMessages("shop".into())),
            ),
            (
                [Backlog::Queued, Backlog::Empty],
                Some(DeleteError::Messages("shop".into())),
            ),
            ([Backlog::Empty, Backlog::Unreported], None),
        ] {
            assert_eq!(poll("old", &reports).judge(&[]).err(), error);
        }
    }

    #[test]
    fn shared_name_is_refused_with_exact_names() {
        let polls = Vec::from_iter(
            candidates("old")
                .iter()
                .map(|group| poll(group, &[Backlog::Empty])),
        );
        let exact = ["group:old", "topic:old", "keys:old"].map(String::from);
        let error = choose("old", polls, &[]).unwrap_err();
        assert_eq!(error, DeleteError::Ambiguous(exact.into()));
        assert_eq!(candidates("group:old"), ["old"]);
    }
}
