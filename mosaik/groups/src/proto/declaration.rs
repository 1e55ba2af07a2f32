//! The options that each member declares, and the values that apply while the voters differ.
//!
//! Only founders need equal options. Afterwards a deployment edits them one node at a time. Each rule here asks all
//! voters, also the absent ones, so the edit of one member never founds a second history.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId, Sentence},
};
use serde::{Deserialize, Serialize};

use super::{membership, timing::Timing};

/// The options of one member that concern the other members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    pub founders: usize,
    pub voters: usize,
    pub evict_after: Duration,
    pub recover_after: Option<Duration>,
    /// `None` means that the timing is measured.
    pub(crate) timing: Option<Timing>,
    pub durable: bool,
    /// The generation of a member with an assignment.
    pub generation: Option<u128>,
    /// The classes of the tickets that members and clients must carry.
    pub tickets: Vec<String>,
    /// The classes of the further tickets of members.
    pub member_tickets: Vec<String>,
    /// The classes that a deployment stops requiring. No digest covers them.
    pub withdrawn_tickets: Vec<String>,
}

impl Declaration {
    /// Whether a peer with the declaration `theirs` may be a member of the same group.
    pub fn admits(&self, theirs: &Self) -> bool {
        theirs.is_valid() && self.generation == theirs.generation
    }

    /// The classes that the member requires of other members.
    pub fn classes(&self) -> impl Iterator<Item = &String> {
        self.tickets.iter().chain(&self.member_tickets)
    }

    /// A class that the member both requires and withdraws. It then admits members that do not check the class.
    pub(crate) fn waived_class(&self) -> Option<&String> {
        self.classes()
            .find(|class| self.withdrawn_tickets.contains(class))
    }

    /// The declaration of a member that has the same digests. No digest covers the durability.
    pub(crate) fn with_durability(self: &Arc<Self>, durable: bool) -> Arc<Self> {
        let mut declaration = self.clone();
        if self.durable != durable {
            Arc::make_mut(&mut declaration).durable = durable;
        }
        declaration
    }

    /// The bytes that the lists of ticket classes take in memory. All other fields have a fixed size.
    pub(crate) fn heap_size(&self) -> usize {
        let classes = self.classes().chain(&self.withdrawn_tickets);
        classes.map(|class| size_of::<String>() + class.len()).sum()
    }

    /// A valid declaration without tickets.
    #[cfg(test)]
    pub(crate) fn example() -> Self {
        Self {
            founders: 3,
            voters: 3,
            evict_after: Duration::from_secs(10),
            recover_after: None,
            timing: None,
            durable: false,
            generation: None,
            tickets: Vec::new(),
            member_tickets: Vec::new(),
            withdrawn_tickets: Vec::new(),
        }
    }

    pub(crate) fn voter_options(&self) -> membership::Options {
        membership::Options {
            voters: self.voters,
            founders: self.founders,
            durable: self.durable,
            evict_after: self.evict_after,
            ..membership::Options::default()
        }
    }

    pub fn is_valid(&self) -> bool {
        self.voter_options().check().is_ok()
            && self.timing.is_none_or(|timing| timing.check().is_ok())
    }

    /// The name of each option, and its value as text.
    fn values(&self) -> Vec<(&'static str, String)> {
        let time = |time: Option<Duration>| time.map_or("unset".into(), |time| format!("{time:?}"));
        let elections = self.timing.map_or("unset".into(), |timing| {
            format!("{:?} to {:?}", timing.election_min, timing.election_max)
        });
        vec![
            ("founders", self.founders.to_string()),
            ("voters", self.voters.to_string()),
            ("evict_after", time(Some(self.evict_after))),
            ("recover_after", time(self.recover_after)),
            (
                "heartbeat",
                time(self.timing.map(|timing| timing.heartbeat)),
            ),
            ("election_timeout", elections),
            ("ticket", format!("{:?}", self.tickets)),
            ("member_ticket", format!("{:?}", self.member_tickets)),
        ]
    }
}

/// The last declaration of each voter. `None` stands for the charter's options, of which only digests are known.
pub(crate) type Voters = VecMap<MemberId, Option<Arc<Declaration>>>;

/// One member's knowledge of the declarations that count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declarations {
    pub own: Arc<Declaration>,
    /// Empty until the member knows a membership.
    pub voters: Voters,
}

impl Declarations {
    /// Whether the liberties of `founders = 1` apply.
    pub(crate) fn is_development(&self) -> bool {
        self.all(|declaration| declaration.founders == 1)
    }

    pub(crate) fn has_durable_voter(&self) -> bool {
        self.voters
            .values()
            .flatten()
            .any(|declaration| declaration.durable)
    }

    pub(crate) fn are_voters_durable(&self) -> bool {
        self.all_voters(|declaration| declaration.durable)
    }

    /// The time without a quorum after which the group is founded again.
    pub(crate) fn recover_after(&self) -> Option<Duration> {
        let is_agreed =
            !self.voters.is_empty() && self.all(|declaration| declaration.recover_after.is_some());
        let longest = self
            .known()
            .filter_map(|declaration| declaration.recover_after)
            .max();
        longest.filter(|_| is_agreed)
    }

    pub fn evict_after(&self) -> Duration {
        let times = self.known().map(|declaration| declaration.evict_after);
        times.fold(Duration::ZERO, Duration::max)
    }

    /// The options with which a leader plans for a group of `size` voters. The size moves only as far as all voters want.
    pub(crate) fn plan_options(&self, size: usize) -> membership::Options {
        let targets = || {
            self.known()
                .map(|declaration| declaration.voter_options().target())
        };
        let mut voters = size | 1;
        if self.voters.values().all(Option::is_some) {
            let least = targets().fold(usize::MAX, usize::min);
            voters = voters.clamp(least, targets().fold(least, usize::max));
        }
        let founders = self
            .known()
            .map(|declaration| declaration.founders)
            .fold(1, usize::max);
        membership::Options {
            voters,
            founders: founders.min(voters),
            // While a voter has no disk, a deployment can still return to memory. A leader without a disk may have just
            // lost its vote, and then doesn't count.
            durable: self.are_voters_durable()
                || self.known().all(|declaration| declaration.durable),
            evict_after: self.evict_after(),
            ..membership::Options::default()
        }
    }

    /// The most patient timing of the voters, or `None` if the timing is measured. `is_measured` says how the founders
    /// came by the timing of the `charter`.
    pub(crate) fn timing(&self, charter: Timing, is_measured: bool) -> Option<Timing> {
        let mut declared = self.voters.values().flatten();
        if is_measured && declared.all(|declaration| declaration.timing.is_none()) {
            return None;
        }
        // Measuring only lowers the charter's timing, so a fast charter returns to the default instead.
        let is_slow = charter > Timing::default() && Timing::default().is_faster_than(&charter);
        if is_slow && self.all_voters(|declaration| declaration.timing.is_none()) {
            return None;
        }
        let undeclared = if is_measured {
            charter
        } else {
            Timing::default()
        };
        let timings = self.voters.values().map(|voter| match voter {
            Some(declaration) => declaration.timing.unwrap_or(undeclared),
            None => charter,
        });
        let patient = timings
            .max_by_key(|timing| (timing.election_max, timing.election_min, timing.heartbeat));
        patient.or(Some(charter))
    }

    /// A ticket class that all voters require, and that a member with the declaration `theirs` neither checks nor withdraws.
    pub(crate) fn omitted_class(&self, theirs: &Declaration) -> Option<&String> {
        // A newcomer may be the first member to require a class.
        if self.voters.is_empty() {
            return None;
        }
        self.own.classes().find(|class| {
            let of_clients = |declaration: &Declaration| declaration.tickets.contains(class);
            let of_members =
                |declaration: &Declaration| declaration.classes().any(|known| known == *class);
            let withdraws =
                |declaration: &Declaration| declaration.withdrawn_tickets.contains(class);
            let is_omitted = (!of_clients(theirs) && self.all(of_clients))
                || (!of_members(theirs) && self.all(of_members));
            is_omitted && !withdraws(theirs) && !withdraws(&self.own)
        })
    }

    /// Whether this member and all voters are known to meet a condition.
    pub fn all(&self, condition: impl Fn(&Declaration) -> bool) -> bool {
        self.voters.values().all(Option::is_some) && self.known().all(condition)
    }

    /// Whether there are voters, and all are known to meet a condition.
    fn all_voters(&self, condition: fn(&Declaration) -> bool) -> bool {
        let mut voters = self.voters.values();
        !self.voters.is_empty()
            && voters.all(|declaration| declaration.as_deref().is_some_and(condition))
    }

    /// The declarations of this member and of the voters, as far as they are known.
    pub fn known(&self) -> impl Iterator<Item = &Declaration> {
        let voters = self.voters.values().flatten();
        voters.chain([&self.own]).map(|declaration| &**declaration)
    }
}

/// An option that has several values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub(crate) option: &'static str,
    /// Each value as text, and the nodes that declare it.
    values: VecMap<String, Vec<PeerId>>,
}

impl Difference {
    pub fn describe(&self) -> Sentence {
        let mut sentence = Sentence::from(format!("the writers differ in `{}`", self.option));
        for (value, peers) in &self.values {
            sentence = sentence.then(format!("; it is {value} on"));
            for (place, peer) in peers.iter().enumerate() {
                let gap = if place == 0 { " " } else { ", " };
                sentence = sentence.then(Sentence::about(gap, *peer, ""));
            }
        }
        sentence
    }
}

/// The options on which the given nodes differ.
pub(crate) fn differences(nodes: &VecMap<PeerId, Arc<Declaration>>) -> Vec<Difference> {
    let first = nodes.values().next();
    if nodes.values().all(|declaration| Some(declaration) == first) {
        return Vec::new();
    }
    let mut options: VecMap<_, VecMap<_, Vec<_>>> = VecMap::new();
    for (peer, declaration) in nodes {
        for (option, value) in declaration.values() {
            let values = options.entry(option).or_default();
            values.entry(value).or_default().push(*peer);
        }
    }
    let differing = options.into_iter().filter(|(_, values)| values.len() > 1);
    differing
        .map(|(option, values)| Difference { option, values })
        .collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    pub(crate) fn declaration(options: &membership::Options) -> Declaration {
        Declaration {
            founders: options.founders,
            voters: options.voters,
            evict_after: options.evict_after,
            recover_after: None,
            timing: None,
            durable: options.durable,
            generation: None,
            tickets: Vec::new(),
            member_tickets: Vec::new(),
            withdrawn_tickets: Vec::new(),
        }
    }

    /// The knowledge of the first voter. `set` gives each known voter its value.
    fn group<T: Copy>(values: &[Option<T>], set: fn(&mut Declaration, T)) -> Declarations {
        let declare = |value| {
            let mut declaration = declaration(&membership::Options::default());
            set(&mut declaration, value);
            Arc::new(declaration)
        };
        let voters = (0..).zip(values).map(|(number, value)| {
            let peer = PeerId::from_bytes([number; 32]);
            (MemberId { peer, boot: 1 }, value.map(declare))
        });
        Declarations {
            own: declare(values[0].unwrap()),
            voters: voters.collect(),
        }
    }

    #[test]
    fn liberties_need_all_voters() {
        for (other, expected) in [(Some(1), true), (Some(3), false), (None, false)] {
            let group = group(&[Some(1), other], |declaration, count| {
                declaration.founders = count
            });
            assert_eq!(group.is_development(), expected);
        }
        let longer = Some(MINUTE * 2);
        for (other, expected) in [(Some(longer), longer), (Some(None), None), (None, None)] {
            let group = group(&[Some(Some(MINUTE)), other], |declaration, time| {
                declaration.recover_after = time
            });
            assert_eq!(group.recover_after(), expected);
        }
    }

    #[test]
    fn class_binds_once_all_voters_require_it() {
        let set: fn(&mut Declaration, &'static str) = |declaration, option| match option {
            "ticket" => declaration.tickets.push("staff".into()),
            "member" => declaration.member_tickets.push("staff".into()),
            "withdraw" => declaration.withdrawn_tickets.push("staff".into()),
            _ => {}
        };
        for (own, voter, peer, is_omitted) in [
            ("ticket", Some("ticket"), "none", true),
            ("ticket", Some("ticket"), "member", true),
            ("ticket", Some("member"), "none", true),
            ("ticket", Some("member"), "member", false),
            ("member", Some("member"), "ticket", false),
            ("ticket", Some("ticket"), "withdraw", false),
            ("ticket", Some("none"), "none", false),
            ("ticket", None, "none", false),
        ] {
            let theirs = group(&[Some(peer)], set).own;
            let known = group(&[Some(own), voter], set);
            assert_eq!(
                known.omitted_class(&theirs).is_some(),
                is_omitted,
                "{own} {voter:?} {peer}"
            );
        }
    }

    #[test]
    fn size_moves_as_far_as_all_want() {
        for (own, other, size, expected) in [
            (3, Some(3), 5, 3),
            (3, Some(5), 5, 5),
            (5, Some(3), 3, 3),
            (7, Some(5), 3, 5),
            (1, None, 3, 3),
        ] {
            let group = group(&[Some(own), other], |declaration, count| {
                declaration.voters = count
            });
            assert_eq!(group.plan_options(size).target(), expected, "{group:?}");
        }
    }

    #[test]
    fn timing_is_the_most_patient() {
        let [charter, slower] =
            [1, 2].map(|seconds| Timing::measured([Duration::from_secs(seconds)]));
        let fast = Timing::default();
        for (other, is_measured, expected) in [
            (Some(None), true, None),
            (Some(None), false, None),
            (None, false, Some(charter)),
            (Some(Some(fast)), true, Some(charter)),
            (Some(Some(slower)), true, Some(slower)),
        ] {
            let group = group(&[Some(None), other], |declaration, timing| {
                declaration.timing = timing
            });
            assert_eq!(group.timing(charter, is_measured), expected, "{group:?}");
        }
        let hasty = Timing {
            heartbeat: fast.heartbeat / 2,
            ..fast
        };
        let undeclared = group(&[Some(None)], |declaration, timing| {
            declaration.timing = timing
        });
        assert_eq!(undeclared.timing(hasty, false), Some(fast));
    }
}
