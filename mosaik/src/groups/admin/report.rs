//! Status reports from the members of a group, for operators and their tools.

use std::{collections::BTreeSet, fmt};

use data_encoding::HEXLOWER;
use mosaik_base::{
    id::{GroupId, PeerId, PeerNames},
    status::{suggest, text::escaped},
};
use serde::{Deserialize, Serialize};

use super::ask::Unanswered;

/// The status of a group as its members report it, returned by
/// [`Groups::report`](crate::Groups::report).
///
/// The `Display` format may change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupReport {
    /// The group's name.
    pub name: String,
    /// The group's id, which is derived from its name.
    pub id: GroupId,
    /// The nodes that take part, sorted by peer id.
    pub parts: Vec<Part>,
}

/// A node that takes part in a group, with its report.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// The node's peer id.
    pub peer: PeerId,
    /// Whether the node may vote, according to the catalog. Otherwise it only observes.
    pub writer: bool,
    /// The node's report, or the reason why it is missing.
    pub answer: Result<MemberReport, Unanswered>,
}

/// One member's view of a group. The view may be stale if the member is cut off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The reporting member.
    pub peer: PeerId,
    /// The member's incarnation. A member that lost its log gets a new incarnation.
    pub boot: u64,
    /// The member's current role.
    pub role: MemberRole,
    /// Whether the member can apply commands and answer queries.
    pub online: bool,
    /// The leader, if the member knows it.
    pub leader: Option<PeerId>,
    /// The current term, if the member runs Raft.
    pub term: Option<u64>,
    /// The id of the charter whose log the member holds, if any. Members with different charter ids
    /// do not share a log.
    pub charter: Option<[u8; 16]>,
    /// The index of the last entry that the member has applied.
    pub version: Option<u64>,
    /// The number of entries that the member knows to be committed but has not applied.
    pub behind: u64,
    /// Whether the member's log is on disk rather than in memory.
    pub durable: bool,
    /// Whether the group is in development mode, in which one founder is enough.
    pub development: bool,
    /// Whether the group is quiesced because it is idle.
    pub resting: bool,
    /// The voters and learners that the member knows; at most 64.
    pub members: Vec<Place>,
    /// Human-readable notes on faults, waits and other notable facts; at most 32.
    pub notes: Vec<String>,
    pub(crate) conditions: Conditions,
}

/// The states of a member that code decides on. The member's notes show them too, but are only for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Conditions {
    pub(crate) awaits_restore: bool,
    pub(crate) repaired: Option<String>,
    pub(crate) changed_by_restart: Option<String>,
    pub(crate) incomplete: Option<String>,
    pub(crate) sickness: Option<String>,
}

impl MemberReport {
    /// Whether the member is offline only because it [awaits a restore](crate::Builder::await_restore).
    pub fn awaits_restore(&self) -> bool {
        self.conditions.awaits_restore
    }

    /// Whether the member is online, or lacks only a restore.
    pub(super) fn works(&self) -> bool {
        self.online || self.awaits_restore()
    }

    /// If this member has replaced a wrong state since its start, returns the note that says why.
    pub fn repaired(&self) -> Option<&str> {
        self.conditions.repaired.as_deref()
    }

    /// If this member cannot reproduce an entry, as after a restart with an edited command, and no peer has given it a
    /// copy of the state, returns the note that says so.
    pub fn changed_by_restart(&self) -> Option<&str> {
        self.conditions.changed_by_restart.as_deref()
    }

    /// If this member of a durable topic is online but may lack segments, returns the note that says so.
    pub fn incomplete(&self) -> Option<&str> {
        self.conditions.incomplete.as_deref()
    }

    /// If the member's process lives but its replica does not run, returns the reason. The reason begins
    /// with `disk full`, `storage failed` or `stopped`.
    pub fn sickness(&self) -> Option<&str> {
        self.conditions.sickness.as_deref()
    }
}

/// One entry in a reported membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Place {
    /// The member's peer id.
    pub peer: PeerId,
    /// The member's incarnation.
    pub boot: u64,
    /// Whether the member is a voter rather than a learner.
    pub voter: bool,
    /// The number of committed entries that the member is not known to have. Only the leader
    /// reports this.
    pub behind: Option<u64>,
}

/// A member's role in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberRole {
    /// The member is opening its log.
    Opening,
    /// The member knows no charter yet.
    Founding,
    /// An observer: the node copies another member's log from outside the membership.
    Follower,
    /// The member receives the log and votes.
    Voter,
    /// The member receives the log but does not vote.
    Learner,
    /// The member's disk was rolled back to an older image. The member waits to be admitted again.
    RolledBack,
    /// Another charter has superseded the member's charter. The state can still be read.
    Superseded,
    /// The node no longer takes part in the group.
    Ended,
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Opening => "opening",
            Self::Founding => "founding",
            Self::Follower => "follower",
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::RolledBack => "rolled back",
            Self::Superseded => "superseded",
            Self::Ended => "ended",
        })
    }
}

/// Why there is no report of a group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReportError {
    /// No node of the group is known. Check the name, or wait until discovery has found the group's
    /// nodes.
    #[error("no node that takes part in group `{name}` is known")]
    NotFound {
        /// The group's name.
        name: String,
    },
}

impl MemberReport {
    /// Whether the member reports itself as the leader.
    pub fn leads(&self) -> bool {
        self.leader == Some(self.peer)
    }

    /// Escapes terminal control characters in all texts.
    pub(super) fn printable(mut self) -> Self {
        for text in self.notes.iter_mut().chain(self.conditions.texts()) {
            *text = escaped(text);
        }
        self
    }
}

impl Conditions {
    pub(super) fn texts(&mut self) -> impl Iterator<Item = &mut String> {
        let texts = [
            &mut self.repaired,
            &mut self.changed_by_restart,
            &mut self.incomplete,
            &mut self.sickness,
        ];
        texts.into_iter().flatten()
    }
}

impl GroupReport {
    /// The reports of the nodes that answered.
    pub fn answers(&self) -> impl Iterator<Item = &MemberReport> {
        self.parts
            .iter()
            .filter_map(|part| part.answer.as_ref().ok())
    }

    /// The most authoritative report. Prefers the leader of the latest term, then an online member,
    /// then the highest applied index.
    pub fn best(&self) -> Option<&MemberReport> {
        let weight = |report: &&MemberReport| {
            let term = report.term.filter(|_| report.leads());
            (term, report.online, report.version)
        };
        self.answers().max_by_key(weight)
    }

    /// The number of committed entries that a node is not known to have. Uses the leader's figure
    /// if there is one, otherwise the node's own.
    pub fn behind(&self, peer: &PeerId) -> Option<u64> {
        let leader = self.best().filter(|best| best.leads());
        let place = leader.and_then(|leader| leader.members.iter().find(|p| p.peer == *peer));
        let view = self.answers().find(|report| report.peer == *peer);
        let own = view.map(|report| report.behind);
        place.and_then(|place| place.behind).or(own)
    }

    /// Whether a leader is online, and a majority of its voters has answered with its charter.
    ///
    /// The leader's word is not enough, because it notices the loss of its quorum only after a while.
    pub(crate) fn has_leader_with_quorum(&self) -> bool {
        self.has_quorum_of(&|_| true)
    }

    /// Whether the only charter's leader and a majority of its voters know that `peer` is no member.
    ///
    /// The leader's word is not enough, because its membership may be uncommitted.
    pub(crate) fn confirms_removal(&self, peer: PeerId) -> bool {
        let omits = |view: &MemberReport| {
            !view.members.is_empty() && view.members.iter().all(|listed| listed.peer != peer)
        };
        self.charters().len() <= 1 && self.has_quorum_of(&omits)
    }

    /// Whether the answers that `counts` accepts include an online leader and a majority of its voters.
    fn has_quorum_of(&self, counts: &dyn Fn(&MemberReport) -> bool) -> bool {
        let views = || self.answers().filter(|answer| counts(answer));
        let has_quorum = |leader: &MemberReport| {
            let voters = || leader.members.iter().filter(|place| place.voter);
            let present = voters().filter(|voter| {
                let expected = (voter.peer, voter.boot, leader.charter);
                views().any(|view| (view.peer, view.boot, view.charter) == expected)
            });
            present.count() > voters().count() / 2
        };
        views().any(|view| view.leads() && view.works() && has_quorum(view))
    }

    /// Whether no member is online, and too few voters for a quorum are known to exist. A durable voter
    /// that is sick still has its files.
    fn lacks_voters(&self) -> bool {
        let Some(view) = self
            .answers()
            .max_by_key(|answer| (!answer.members.is_empty(), answer.version))
        else {
            return false;
        };
        let voters = || view.members.iter().filter(|place| place.voter);
        let exists = |voter: &&Place| {
            let part = self.parts.iter().find(|part| part.peer == voter.peer);
            part.is_some_and(|part| match &part.answer {
                Ok(report) => match report.sickness() {
                    Some(_) => report.durable,
                    None => report.boot == voter.boot,
                },
                Err(_) => true,
            })
        };
        self.answers().all(|report| !report.works())
            && voters().count() > 0
            && voters().filter(exists).count() <= voters().count() / 2
    }

    /// The voters and learners that two majorities confirm.
    ///
    /// A node confirms a member if it has the same charter and lists that member. One majority is
    /// of the nodes that hold a live charter. The other is of the voters that the member itself
    /// lists.
    pub(super) fn agreed(&self) -> impl Iterator<Item = &MemberReport> {
        let living = |view: &&MemberReport| {
            let role = view.role;
            // A writer without a replica only remembers its charter.
            view.charter.is_some()
                && !matches!(
                    role,
                    MemberRole::Superseded | MemberRole::Ended | MemberRole::Founding
                )
        };
        let is_agreed = move |member: &&MemberReport| {
            let knows = |view: &MemberReport| {
                let mut places = view.members.iter();
                view.charter == member.charter
                    && places.any(|at| (at.peer, at.boot) == (member.peer, member.boot))
            };
            let all = self.answers().filter(living).count();
            let knowing = self.answers().filter(living).filter(|view| knows(view));
            let voters: BTreeSet<PeerId> = member
                .members
                .iter()
                .filter(|place| place.voter)
                .map(|place| place.peer)
                .collect();
            let knowing: BTreeSet<PeerId> = knowing.map(|view| view.peer).collect();
            let of_voters = knowing.intersection(&voters).count();
            knowing.len() > all / 2 && of_voters > voters.len() / 2
        };
        let members = self
            .answers()
            .filter(living)
            .filter(|view| matches!(view.role, MemberRole::Voter | MemberRole::Learner));
        members.filter(is_agreed)
    }

    /// The ids of the charters whose logs the members hold. More than one id means that the members
    /// disagree.
    pub fn charters(&self) -> BTreeSet<[u8; 16]> {
        let lives = |report: &&MemberReport| report.role != MemberRole::Superseded;
        let living = self.answers().filter(lives);
        living.filter_map(|report| report.charter).collect()
    }

    /// Formats a member's charter id if the group has several charters. Operators name a charter by
    /// this text.
    pub(crate) fn charter_of(&self, member: &MemberReport) -> Option<String> {
        let held: BTreeSet<_> = self.answers().filter_map(|view| view.charter).collect();
        let charter = member.charter.filter(|_| held.len() > 1)?;
        Some(HEXLOWER.encode(&charter))
    }
}

impl fmt::Display for GroupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &PeerNames::default())
    }
}

impl GroupReport {
    /// Writes the report for an operator. Scripts read the line with a member's id, so its name gets a line of its own.
    pub(crate) fn write(&self, f: &mut dyn fmt::Write, names: &PeerNames) -> fmt::Result {
        let name_line = |peer: PeerId| match names.get(peer) {
            Some(name) => format!("\n    name: {name}"),
            None => String::new(),
        };
        let best = self.best();
        let state = match best {
            Some(best) if best.online => "online",
            Some(_) => "not online",
            None => "nobody answers",
        };
        let name = escaped(&self.name);
        write!(f, "group {name} ({}): {state}", self.id.short())?;
        if let Some(version) = best.and_then(|best| best.version) {
            write!(f, ", version {version}")?;
        }
        if let Some(best) = best {
            best.group(f)?;
        }
        let end = suggest("group end --charter ID {}", &[&self.name]);
        if self.charters().len() > 1 {
            write!(
                f,
                "\n  the members hold logs of different charters; {end} ends one"
            )?;
        }
        for part in &self.parts {
            write!(f, "\n  {} ", part.peer)?;
            match &part.answer {
                Ok(report) => {
                    report.member(f, self.behind(&part.peer))?;
                    f.write_str(&name_line(part.peer))?;
                    for note in &report.notes {
                        write!(f, "\n    {}", names.append_to(note))?;
                    }
                    if let Some(charter) = self.charter_of(report) {
                        write!(f, "\n    charter {charter}")?;
                    }
                }
                Err(why) => write!(f, "does not answer: {why}{}", name_line(part.peer))?,
            }
        }
        let best = best.map(|best| best.members.as_slice()).unwrap_or_default();
        for place in best {
            if !self.parts.iter().any(|part| part.peer == place.peer) {
                let role = if place.voter { "voter" } else { "learner" };
                write!(f, "\n  {} {role}, not in the catalog", place.peer)?;
                f.write_str(&name_line(place.peer))?;
            }
        }
        if self.lacks_voters() {
            let recover = suggest("group recover --at PEER {}", &[&self.name]);
            write!(
                f,
                "\n  too few voters answer with their state; start the others. If they are lost for good, \
                 {recover} continues without them, and {end} discards the state"
            )?;
        }
        Ok(())
    }
}

impl MemberReport {
    /// Writes the part of the report that describes the group.
    fn group(&self, f: &mut dyn fmt::Write) -> fmt::Result {
        if let Some(leader) = self.leader {
            write!(f, "\n  leader: {}", leader.short())?;
            if let Some(term) = self.term {
                write!(f, ", term {term}")?;
            }
        }
        if let Some(charter) = self.charter {
            write!(f, "\n  charter: {}", HEXLOWER.encode(&charter))?;
        }
        let mode = if self.durable { "durable" } else { "volatile" };
        write!(f, "\n  mode: {mode}")?;
        if self.development {
            write!(f, ", development: one founder is enough")?;
        }
        if self.resting {
            write!(f, "\n  rests: nothing to do")?;
        }
        Ok(())
    }

    /// Writes the rest of the line that begins with the member's id.
    fn member(&self, f: &mut dyn fmt::Write, behind: Option<u64>) -> fmt::Result {
        write!(f, "{}", self.role)?;
        if self.leads() {
            write!(f, ", leads")?;
        }
        if !self.online {
            write!(f, ", not online")?;
        }
        if let Some(version) = self.version {
            write!(f, ", version {version}")?;
        }
        if let Some(behind) = behind.filter(|behind| *behind > 0) {
            write!(f, ", {behind} entries behind")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const C: [u8; 16] = [1; 16];
    const D: [u8; 16] = [2; 16];

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    /// The report of a node that lists these voters.
    fn report_of(n: u8, role: MemberRole, charter: [u8; 16], voters: &[u8]) -> MemberReport {
        let place = |n: &u8| Place {
            peer: peer(*n),
            boot: 7,
            voter: true,
            behind: None,
        };
        MemberReport {
            peer: peer(n),
            boot: 7,
            role,
            online: true,
            leader: None,
            term: None,
            charter: Some(charter),
            version: Some(u64::from(n)),
            behind: 0,
            durable: false,
            development: false,
            resting: false,
            members: voters.iter().map(place).collect(),
            notes: Vec::new(),
            conditions: Conditions::default(),
        }
    }

    fn group_report(view: Vec<MemberReport>, silent: &[u8]) -> GroupReport {
        let answers = view.into_iter().map(|view| (view.peer, Ok(view)));
        let silent = silent.iter();
        let silent = silent.map(|n| (peer(*n), Err(Unanswered::TimedOut)));
        let parts = answers.chain(silent).map(|(peer, answer)| Part {
            peer,
            writer: true,
            answer,
        });
        GroupReport {
            name: "g".into(),
            id: GroupId::from_name("g"),
            parts: parts.collect(),
        }
    }

    fn agreed(view: Vec<MemberReport>, silent: &[u8]) -> Vec<PeerId> {
        let report = group_report(view, silent);
        report.agreed().map(|view| view.peer).collect()
    }

    #[test]
    fn header_escapes_controls_and_keeps_quotes() {
        let mut report = group_report(Vec::new(), &[]);
        report.name = "O'Neil \"2\"\u{202e}".into();
        let text = report.to_string();
        assert!(text.starts_with(r#"group O'Neil "2"\u{202e} ("#), "{text}");
    }

    #[test]
    fn removal_needs_leader_and_majority_of_one_charter() {
        let voter = |n, voters: &[u8]| MemberReport {
            leader: Some(peer(1)),
            ..report_of(n, MemberRole::Voter, C, voters)
        };
        let old = |n| voter(n, &[1, 2, 3, 4]);
        let new = |n| voter(n, &[1, 2, 4]);
        let rival = report_of(3, MemberRole::Voter, D, &[3]);
        for (views, is_confirmed) in [
            (vec![new(1), new(2), old(3), old(4)], true),
            (vec![new(1), old(2), old(4)], false),
            (vec![old(1), new(2), new(4)], false),
            (vec![new(1), voter(2, &[])], false),
            (vec![new(1), new(2), rival], false),
        ] {
            let report = group_report(views, &[]);
            assert_eq!(report.confirms_removal(peer(3)), is_confirmed, "{report:?}");
        }
    }

    #[test]
    fn agreed_members_need_a_majority() {
        use MemberRole::{Follower, Superseded, Voter};
        let voter = |n| report_of(n, Voter, C, &[1, 2, 3]);
        let all = [1, 2, 3].map(peer);
        assert_eq!(agreed(vec![voter(1), voter(2), voter(3)], &[]), all);
        assert_eq!(agreed(vec![voter(1), voter(2)], &[3]), all[..2]);
        // The quorum is lost.
        assert_eq!(agreed(vec![voter(1)], &[2, 3]), []);
        // An observer confirms members, but is not a member itself.
        let follower = report_of(4, Follower, C, &[1, 2, 3]);
        assert_eq!(agreed(vec![voter(1), voter(2), follower], &[3]), all[..2]);
        // A node with a wrong view: alone, in another charter, with another incarnation, or not
        // listed by the others.
        for odd in [
            report_of(9, Voter, D, &[9]),
            report_of(9, Voter, C, &[9]),
            report_of(9, Voter, C, &[1, 2, 3, 9]),
            report_of(9, Voter, D, &[1, 2, 3, 9]),
        ] {
            assert_eq!(agreed(vec![voter(1), voter(2), odd], &[3]), all[..2]);
        }
        let mut boot = voter(2);
        boot.boot = 8;
        assert_eq!(
            agreed(vec![voter(1), boot, voter(3)], &[]),
            [peer(1), peer(3)]
        );
        // A group of one, then the same group with a second node that also claims to be the only
        // voter.
        let alone = report_of(1, Voter, C, &[1]);
        assert_eq!(agreed(vec![alone.clone()], &[]), all[..1]);
        assert_eq!(
            agreed(vec![alone.clone(), report_of(9, Voter, D, &[9])], &[]),
            []
        );
        // A superseded member does not count.
        let lost = report_of(9, Superseded, D, &[9]);
        assert_eq!(agreed(vec![alone, lost], &[]), all[..1]);
    }

    #[test]
    fn report_escapes_control_characters() {
        let mut bad = report_of(1, MemberRole::Voter, [9; 16], &[1]);
        bad.notes = vec!["\u{1b}[2Jgone\nleader: me".into()];
        bad.conditions.sickness = Some("stopped\n".into());
        let shown = bad.printable();
        assert_eq!(shown.notes, [r"\u{1b}[2Jgone\nleader: me"]);
        assert_eq!(shown.sickness(), Some(r"stopped\n"));
    }
}
