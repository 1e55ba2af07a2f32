//! A Raft group, with elections, restarts, a change of voters, early commit and a forced recovery.
//!
//! A campaign, each of its votes and its victory are separate steps, and so are an append and the commit that counts its
//! acknowledgement. Any other steps can come between them. A member may campaign at any time and no lease protects a leader,
//! so the elections include transfers of leadership.

use std::hash::Hasher;

use crate::{Flaw, Scenario, Set, read};

const MEMBERS: usize = 5;
/// The founding has term 1, and each campaign raises the highest term by at most one.
const MAX_TERM: usize = 4;
const MAX_ENTRIES: usize = 5;
/// The largest number of voters for which a leader and one follower are a majority.
pub(crate) const MAX_PAIRED: u32 = 3;

/// How far the change of voters has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    #[default]
    Old,
    Joint,
    New,
}

impl Stage {
    /// The voters, unless the membership is joint.
    pub(crate) fn sole_voters(self, scenario: &Scenario) -> Option<Set> {
        match self {
            Self::Old => Some(scenario.voters),
            Self::Joint => None,
            Self::New => Some(scenario.next_voters),
        }
    }

    pub(crate) fn is_quorum(self, members: Set, scenario: &Scenario) -> bool {
        match self.sole_voters(scenario) {
            Some(voters) => is_majority(members, voters),
            None => {
                is_majority(members, scenario.voters) && is_majority(members, scenario.next_voters)
            }
        }
    }
}

pub(crate) fn is_majority(members: Set, voters: Set) -> bool {
    (members & voters).count_ones() > voters.count_ones() / 2
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Entry {
    term: u8,
    /// The membership that holds from this entry on.
    stage: Stage,
}

/// The entries after the founding, which has term 1 and is committed on all members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Log {
    len: u8,
    entries: [Entry; MAX_ENTRIES],
}

impl Log {
    fn last(self) -> Option<Entry> {
        self.entries[..self.len.into()].last().copied()
    }

    pub(crate) fn last_term(self) -> u8 {
        self.last().map_or(1, |entry| entry.term)
    }

    pub(crate) fn stage(self) -> Stage {
        self.last().map_or(Stage::Old, |entry| entry.stage)
    }

    pub(crate) fn prefix(mut self, len: u8) -> Self {
        self.len = self.len.min(len);
        self.entries[self.len.into()..].fill(Entry::default());
        self
    }

    pub(crate) fn starts_with(self, other: Self) -> bool {
        self.prefix(other.len) == other
    }

    fn push(&mut self, term: u8, stage: Stage) {
        self.entries[usize::from(self.len)] = Entry { term, stage };
        self.len += 1;
    }

    fn is_as_recent_as(self, other: Self) -> bool {
        (self.last_term(), self.len) >= (other.last_term(), other.len)
    }

    fn code(self) -> u64 {
        let append =
            |code, entry: &Entry| code << 5 | u64::from(entry.term) << 2 | entry.stage as u64;
        self.entries.iter().fold(0, append)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Follower,
    /// With the number of its campaign.
    Candidate(u8),
    Leader,
    /// The member has stopped its replica, and has moved to a new cluster.
    Gone,
}

/// A member names no other member, so that members with the same place in the memberships are interchangeable.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Member {
    /// The term of the stored vote. A member votes once in each term.
    pub(crate) term: u8,
    pub(crate) role: Role,
    pub(crate) log: Log,
    /// The number of entries that this leader knows as committed.
    pub(crate) commit_index: u8,
    /// The running campaigns that have this member's vote, with one bit for each.
    grants: u8,
    /// For the leader of each term, the number of entries that this member has acknowledged.
    acknowledged: [u8; MAX_TERM + 1],
    /// Whether this member confirms the pending read.
    pub(crate) confirms: bool,
}

impl Member {
    pub(crate) fn leads_in(&self, term: u8) -> bool {
        self.role == Role::Leader && self.term == term
    }

    /// All fields in one number. Each of the small ones is below 8.
    fn code(&self) -> u64 {
        let role = match self.role {
            Role::Follower => 0,
            Role::Leader => 1,
            Role::Gone => 2,
            Role::Candidate(campaign) => 3 + campaign,
        };
        let small = [
            self.term,
            role,
            self.commit_index,
            self.grants,
            self.confirms.into(),
        ];
        let append = |code, field: &u8| code << 3 | u64::from(*field);
        small
            .iter()
            .chain(&self.acknowledged)
            .fold(self.log.code(), append)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Campaign(usize),
    Grant {
        voter: usize,
        candidate: usize,
    },
    Win(usize),
    Write(usize),
    ChangeVoters(usize, Stage),
    Append {
        leader: usize,
        follower: usize,
    },
    Commit {
        leader: usize,
        len: u8,
    },
    Restart(usize),
    MoveToNewCluster(usize),
    /// A read arrives, which the leader of this term will try to serve.
    Read {
        term: u8,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Group {
    pub(crate) members: [Member; MEMBERS],
    /// The entries that any member has committed, and that a caller may thus have seen before the read arrived.
    pub(crate) committed: Log,
    /// The term of the leader that gets the pending read.
    pub(crate) read: Option<u8>,
    campaigns: u8,
    writes: u8,
}

impl Group {
    pub(crate) fn founded() -> Self {
        let follower = Member {
            term: 1,
            ..Member::default()
        };
        let mut members = [follower; MEMBERS];
        members[0].role = Role::Leader;
        Self {
            members,
            committed: Log::default(),
            read: None,
            campaigns: 0,
            writes: 0,
        }
    }

    pub(crate) fn set_of(&self, is_in: impl Fn(&Member) -> bool) -> Set {
        let numbers = (0..MEMBERS).filter(|number| is_in(&self.members[*number]));
        numbers.map(|number| 1 << number).sum()
    }

    /// Whether a new cluster had a majority of the voters when the read arrived. It may then have acknowledged writes.
    pub(crate) fn is_recovered(&self, scenario: &Scenario) -> bool {
        is_majority(
            self.set_of(|member| member.role == Role::Gone),
            scenario.voters,
        )
    }

    /// Gives the same hash to states that differ only by an exchange of interchangeable members.
    pub(crate) fn hash_symmetric(&self, scenario: &Scenario, hasher: &mut impl Hasher) {
        let mut codes: [u64; MEMBERS] = std::array::from_fn(|number| {
            let is_old = scenario.voters >> number & 1;
            let is_new = scenario.next_voters >> number & 1;
            let place = u8::from(number == 0) << 2 | is_old << 1 | is_new;
            self.members[number].code() << 3 | u64::from(place)
        });
        codes.sort_unstable();
        for code in codes {
            hasher.write_u64(code);
        }
        hasher.write_u64(self.committed.code());
        hasher.write(&[self.read.unwrap_or(0), self.campaigns, self.writes]);
    }

    /// The steps that can come next.
    pub(crate) fn steps(&self, scenario: &Scenario) -> Vec<Step> {
        let mut steps = Vec::new();
        match self.read {
            // Before anything is committed, no read can be stale.
            None if self.committed.len > 0 || self.is_recovered(scenario) => {
                steps.extend((1..=scenario.campaigns + 1).map(|term| Step::Read { term }));
            }
            Some(term) if !self.may_have_leader_in(term, scenario) => return steps,
            Some(_) | None => {}
        }
        for (number, member) in self.present(scenario) {
            match member.role {
                Role::Leader => self.add_leader_steps(number, scenario, &mut steps),
                Role::Candidate(campaign) => {
                    self.add_candidate_steps(number, campaign, scenario, &mut steps);
                }
                Role::Follower | Role::Gone => {}
            }
            // A follower has nothing but its stored vote and log, so its restart changes nothing.
            if member.role != Role::Follower {
                steps.push(Step::Restart(number));
            }
            if member.role != Role::Leader && self.campaigns < scenario.campaigns {
                steps.push(Step::Campaign(number));
            }
            if scenario.has_recovery && self.read.is_none() {
                steps.push(Step::MoveToNewCluster(number));
            }
        }
        steps
    }

    /// The members of the scenario that are still in this cluster.
    fn present(&self, scenario: &Scenario) -> impl Iterator<Item = (usize, &Member)> {
        let all = scenario.voters | scenario.next_voters;
        let members = self.members.iter().enumerate();
        members.filter(move |(number, member)| all >> number & 1 == 1 && member.role != Role::Gone)
    }

    /// Whether a member leads in `term`, or may still come to do so.
    fn may_have_leader_in(&self, term: u8, scenario: &Scenario) -> bool {
        self.present(scenario).any(|(_, member)| {
            let may_campaign = member.term < term && self.campaigns < scenario.campaigns;
            may_campaign || (member.term == term && member.role != Role::Follower)
        })
    }

    fn add_candidate_steps(
        &self,
        candidate: usize,
        campaign: u8,
        scenario: &Scenario,
        steps: &mut Vec<Step>,
    ) {
        let Member { term, log, .. } = self.members[candidate];
        for (voter, member) in self.present(scenario) {
            if member.term < term && log.is_as_recent_as(member.log) {
                steps.push(Step::Grant { voter, candidate });
            }
        }
        let votes = self.set_of(|member| member.grants >> campaign & 1 == 1);
        if log.stage().is_quorum(votes, scenario) {
            steps.push(Step::Win(candidate));
        }
    }

    fn add_leader_steps(&self, leader: usize, scenario: &Scenario, steps: &mut Vec<Step>) {
        let Member {
            term,
            log,
            commit_index,
            ..
        } = self.members[leader];
        if self.writes < scenario.writes {
            steps.push(Step::Write(leader));
        }
        let committed = log.prefix(commit_index);
        let may_change = scenario.voters != scenario.next_voters
            && committed.last_term() == term
            && committed.stage() == log.stage();
        match log.stage() {
            Stage::Old if may_change => steps.push(Step::ChangeVoters(leader, Stage::Joint)),
            Stage::Joint if may_change => steps.push(Step::ChangeVoters(leader, Stage::New)),
            Stage::Old | Stage::Joint | Stage::New => {}
        }
        for (follower, member) in self.present(scenario) {
            if follower != leader && member.term <= term {
                steps.push(Step::Append { leader, follower });
            }
        }
        for len in commit_index + 1..=log.len {
            let stored = self.set_of(|member| member.acknowledged[usize::from(term)] >= len);
            if log.prefix(len).last_term() == term
                && log.stage().is_quorum(stored | 1 << leader, scenario)
            {
                steps.push(Step::Commit { leader, len });
            }
        }
    }

    pub(crate) fn after(mut self, step: Step, scenario: &Scenario) -> Self {
        match step {
            Step::Campaign(candidate) => {
                self.follow(candidate, self.members[candidate].term + 1);
                self.members[candidate].role = Role::Candidate(self.campaigns);
                self.members[candidate].grants |= 1 << self.campaigns;
                self.campaigns += 1;
            }
            Step::Grant { voter, candidate } => {
                let Role::Candidate(campaign) = self.members[candidate].role else {
                    unreachable!("only a candidate asks for votes");
                };
                self.follow(voter, self.members[candidate].term);
                self.members[voter].grants |= 1 << campaign;
            }
            Step::Win(candidate) => {
                self.follow(candidate, self.members[candidate].term);
                let leader = &mut self.members[candidate];
                leader.role = Role::Leader;
                leader.log.push(leader.term, leader.log.stage());
            }
            Step::Write(leader) => {
                let leader = &mut self.members[leader];
                leader.log.push(leader.term, leader.log.stage());
                self.writes += 1;
            }
            Step::ChangeVoters(leader, stage) => {
                let leader = &mut self.members[leader];
                leader.log.push(leader.term, stage);
            }
            Step::Append { leader, follower } => self.append(leader, follower, scenario),
            Step::Commit { leader, len } => {
                self.members[leader].commit_index = len;
                self.note_commit(self.members[leader].log.prefix(len));
            }
            Step::Restart(member) if scenario.flaw == Some(Flaw::ResumedLeader) => {
                self.members[member].commit_index = 0;
            }
            Step::Restart(member) => self.follow(member, self.members[member].term),
            Step::MoveToNewCluster(member) => {
                self.follow(member, self.members[member].term);
                self.members[member].role = Role::Gone;
            }
            Step::Read { term } => {
                self.read = Some(term);
                for member in &mut self.members {
                    member.confirms = read::confirms(member, term, scenario);
                }
            }
        }
        self
    }

    /// Makes a member a follower in `term`. The votes and acknowledgements that it has collected are lost.
    fn follow(&mut self, number: usize, term: u8) {
        let before = self.members[number];
        for member in &mut self.members {
            match before.role {
                Role::Candidate(campaign) => member.grants &= !(1 << campaign),
                Role::Leader => member.acknowledged[usize::from(before.term)] = 0,
                Role::Follower | Role::Gone => {}
            }
        }
        let member = &mut self.members[number];
        member.role = Role::Follower;
        member.term = term;
        member.commit_index = 0;
    }

    fn append(&mut self, leader: usize, follower: usize, scenario: &Scenario) {
        let Member { term, log, .. } = self.members[leader];
        self.follow(follower, term);
        self.members[follower].log = log;
        self.members[follower].acknowledged[usize::from(term)] = log.len;
        let pair = 1 << leader | 1 << follower;
        let is_pair = |voters: Set| voters.count_ones() <= MAX_PAIRED && voters & pair == pair;
        if scenario.commits_early && log.stage().sole_voters(scenario).is_some_and(is_pair) {
            self.note_commit(log);
        }
    }

    fn note_commit(&mut self, log: Log) {
        if self.committed.starts_with(log) {
            return;
        }
        assert!(
            log.starts_with(self.committed),
            "Raft has lost an entry: {self:?}"
        );
        // A read need not see an entry that is committed after its arrival.
        if self.read.is_none() {
            self.committed = log;
        }
    }
}
