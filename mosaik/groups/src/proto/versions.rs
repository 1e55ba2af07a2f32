//! Mixed-version groups: which commands each member supports, and which commands a leader may
//! propose.
//!
//! A member [announces](Announced) its program's commands, each as a wire number and a
//! digest of its types. A number keeps the signature that it has in the group's base schema. Members
//! with different signatures for one number refuse each other.
//!
//! A command is proposed only if every voter has announced it, so no voter finds an unknown command
//! in its log. For an unreachable voter, its [last announcement](MemberVersions) counts. [`Gaps`]
//! lists the blocked commands.
//!
//! If this member has no announcement from a voter, it assumes that the voter supports exactly the
//! commands used so far. This is safe for two reasons. A learner is promoted only if it has
//! announced all used commands, whatever it supported when it was added. And no command is used
//! unless all voters support it. So a leader can proceed without an unreachable voter, as usual.

use std::{collections::BTreeSet, fmt, sync::Arc};

use mosaik_base::{compact::VecMap, id::MemberId};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Maximum number of commands in a program, and of queries. A presence message holds 256 of each.
pub(crate) const MAX_METHODS: usize = 256;

/// Maximum number of announcements kept while the membership is unknown. Afterwards, the
/// announcements of all members are kept.
const MAX_ANNOUNCEMENTS: usize = 1024;

/// A digest of the argument and return types of a command or query.
pub(crate) type Signature = [u8; 16];

/// The commands and queries of a program, as announced to other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announced {
    pub commands: Methods,
    pub queries: Methods,
}

impl Announced {
    /// Returns the number of a command or query that has different signatures in the two programs.
    pub(crate) fn contradicts(&self, other: &Self) -> Option<u64> {
        let commands = self.commands.contradicts(&other.commands);
        commands.or_else(|| self.queries.contradicts(&other.queries))
    }
}

/// Commands or queries by number, at most [`MAX_METHODS`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Methods {
    /// In ascending order. Shared with `MemberVersions`.
    numbers: Arc<[u64]>,
    /// Parallel to `numbers`.
    signatures: Box<[Signature]>,
}

impl Methods {
    /// Returns `None` if there are more than `MAX_METHODS` methods.
    pub(crate) fn new(methods: &VecMap<u64, Signature>) -> Option<Self> {
        (methods.len() <= MAX_METHODS).then(|| Self {
            numbers: methods.keys().copied().collect(),
            signatures: methods.values().copied().collect(),
        })
    }

    /// The method numbers, in ascending order.
    pub fn numbers(&self) -> &Arc<[u64]> {
        &self.numbers
    }

    fn iter(&self) -> impl Iterator<Item = (u64, Signature)> {
        let numbers = self.numbers.iter().copied();
        numbers.zip(self.signatures.iter().copied())
    }

    fn contradicts(&self, other: &Self) -> Option<u64> {
        let differs = |(number, signature): &(u64, Signature)| {
            let at = other.numbers.binary_search(number).ok();
            at.is_some_and(|at| other.signatures[at] != *signature)
        };
        self.iter().find(differs).map(|(number, _)| number)
    }
}

impl Serialize for Methods {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let methods: Vec<_> = self.iter().collect();
        methods.serialize(serializer)
    }
}

/// Rejects lists that are too long, unsorted or contain duplicates.
impl<'de> Deserialize<'de> for Methods {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Ascending;
        impl<'de> de::Visitor<'de> for Ascending {
            type Value = Methods;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "at most {MAX_METHODS} methods in ascending order")
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Methods, A::Error> {
                let mut numbers = Vec::new();
                let mut signatures = Vec::new();
                while let Some((number, signature)) = seq.next_element::<(u64, Signature)>()? {
                    if numbers.len() == MAX_METHODS {
                        return Err(de::Error::invalid_length(MAX_METHODS + 1, &self));
                    }
                    if numbers.last().is_some_and(|last| *last >= number) {
                        return Err(de::Error::custom("methods are not in ascending order"));
                    }
                    numbers.push(number);
                    signatures.push(signature);
                }
                Ok(Methods {
                    numbers: numbers.into(),
                    signatures: signatures.into(),
                })
            }
        }
        deserializer.deserialize_seq(Ascending)
    }
}

/// The commands that each member last announced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberVersions {
    members: VecMap<MemberId, Arc<[u64]>>,
}

impl MemberVersions {
    /// Records the announcements of connected members. Announcements from outside `members`, new or
    /// old, are dropped.
    pub(crate) fn record_members<'a>(
        &mut self,
        announcements: impl IntoIterator<Item = (MemberId, &'a Announced)>,
        members: &BTreeSet<MemberId>,
    ) {
        self.members.retain(|member, _| members.contains(member));
        for (member, announced) in announcements {
            if members.contains(&member) {
                self.record(member, announced);
            }
        }
    }

    /// Records up to [`MAX_ANNOUNCEMENTS`] announcements while the membership is unknown. At the
    /// limit, connected members replace disconnected ones.
    pub(crate) fn record_any<'a>(
        &mut self,
        announcements: impl IntoIterator<Item = (MemberId, &'a Announced)>,
    ) {
        let announcements: VecMap<_, _> = announcements.into_iter().collect();
        let new = announcements
            .keys()
            .filter(|one| !self.members.contains_key(one));
        let over = (self.members.len() + new.count()).saturating_sub(MAX_ANNOUNCEMENTS);
        let gone = self
            .members
            .keys()
            .filter(|one| !announcements.contains_key(one));
        let gone: Vec<MemberId> = gone.take(over).copied().collect();
        for member in gone {
            self.members.remove(&member);
        }
        for (member, announced) in announcements {
            if self.members.len() < MAX_ANNOUNCEMENTS || self.members.contains_key(&member) {
                self.record(member, announced);
            }
        }
    }

    fn record(&mut self, member: MemberId, announced: &Announced) {
        let numbers = announced.commands.numbers().clone();
        self.members.insert(member, numbers);
    }

    /// The command numbers that a member last announced, in ascending order.
    pub(crate) fn commands(&self, member: &MemberId) -> Option<&Arc<[u64]>> {
        self.members.get(member)
    }

    /// The members with a recorded announcement.
    pub(crate) fn members(&self) -> impl Iterator<Item = &MemberId> {
        self.members.keys()
    }

    /// Converts to the stored form, which must be small because it is written with each change of a
    /// log. Most members support the same commands, so they are grouped.
    pub(crate) fn kept(&self) -> StoredVersions {
        let mut kept: VecMap<&[u64], Vec<MemberId>> = VecMap::new();
        for (member, numbers) in &self.members {
            kept.entry(numbers).or_default().push(*member);
        }
        let kept = kept.into_iter();
        StoredVersions(
            kept.map(|(numbers, members)| (numbers.into(), members))
                .collect(),
        )
    }
}

/// The form of `MemberVersions` that is stored with the log: members grouped by their command
/// lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredVersions(Vec<(Vec<u64>, Vec<MemberId>)>);

impl From<StoredVersions> for MemberVersions {
    fn from(kept: StoredVersions) -> Self {
        let mut versions = Self::default();
        for (mut numbers, members) in kept.0 {
            numbers.sort_unstable();
            let numbers: Arc<[u64]> = numbers.into();
            let members = members.into_iter();
            versions
                .members
                .extend(members.map(|member| (member, numbers.clone())));
        }
        versions
    }
}

/// The local program's commands that some voter lacks, each with one such voter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps {
    lacking: VecMap<u64, MemberId>,
}

impl Gaps {
    /// Finds the commands in `own` that some voter lacks. `used` returns whether a command was used
    /// before.
    pub(crate) fn find<'a>(
        own: &[u64],
        voters: impl IntoIterator<Item = &'a MemberId>,
        versions: &MemberVersions,
        used: impl Fn(u64) -> bool,
    ) -> Self {
        let mut lacking = VecMap::new();
        for voter in voters {
            let known = versions.members.get(voter);
            if known.is_some_and(|known| known[..] == *own) {
                continue;
            }
            for number in own {
                let knows = match known {
                    Some(known) => known.binary_search(number).is_ok(),
                    None => used(*number),
                };
                if !knows {
                    lacking.entry(*number).or_insert(*voter);
                }
            }
        }
        Self { lacking }
    }

    /// Blocks a command, unless a voter blocks it already.
    pub fn block(&mut self, command: u64, member: MemberId) {
        self.lacking.entry(command).or_insert(member);
    }

    /// Whether all voters support all commands.
    pub fn is_empty(&self) -> bool {
        self.lacking.is_empty()
    }

    /// Returns a voter that does not support `command`.
    pub(crate) fn voter_lacking(&self, command: u64) -> Option<MemberId> {
        self.lacking.get(&command).copied()
    }

    /// Iterates over the blocked commands, each with a voter that lacks it.
    pub fn iter(&self) -> impl Iterator<Item = (u64, MemberId)> {
        self.lacking
            .iter()
            .map(|(command, member)| (*command, *member))
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::{id::PeerId, wire};
    use proptest::prelude::*;

    use super::*;

    fn member(n: u8) -> MemberId {
        MemberId {
            peer: PeerId::from_bytes([n; 32]),
            boot: u64::from(n),
        }
    }

    fn methods(of: impl IntoIterator<Item = (u64, u8)>) -> Methods {
        let of = of.into_iter().map(|(number, tag)| (number, [tag; 16]));
        Methods::new(&of.collect()).unwrap()
    }

    fn knows(commands: &[u64]) -> Announced {
        Announced {
            commands: methods(commands.iter().map(|number| (*number, 0))),
            queries: Methods::default(),
        }
    }

    fn versions(of: &[(u8, &[u64])]) -> MemberVersions {
        let mut versions = MemberVersions::default();
        for (n, commands) in of {
            versions.record(member(*n), &knows(commands));
        }
        versions
    }

    #[test]
    fn command_needs_support_of_every_voter() {
        let check = |own: &[u64], voters: &[u8], of: &[(u8, &[u64])], expected: &[(u64, u8)]| {
            let voters: BTreeSet<MemberId> = voters.iter().copied().map(member).collect();
            // Earlier use is irrelevant for voters with an announcement.
            let used = |number| number == 9;
            let gaps = Gaps::find(own, &voters, &versions(of), used);
            let expected: Vec<_> = expected.iter().map(|(c, n)| (*c, member(*n))).collect();
            assert_eq!(gaps.iter().collect::<Vec<_>>(), expected);
            assert_eq!(gaps.is_empty(), expected.is_empty());
            for command in own {
                let unknown = expected.iter().find(|(c, _)| c == command);
                assert_eq!(
                    gaps.voter_lacking(*command),
                    unknown.map(|(_, member)| *member)
                );
            }
        };
        // No other voters, or no commands.
        check(&[1, 2], &[], &[], &[]);
        check(&[], &[2, 3], &[], &[]);
        // Voters with the same commands, or with more.
        check(&[1, 2], &[2, 3], &[(2, &[1, 2]), (3, &[1, 2])], &[]);
        check(&[1], &[2, 3], &[(2, &[1, 2]), (3, &[0, 1])], &[]);
        // One or two voters lack commands. The first voter that lacks a command is reported.
        check(&[1, 2], &[2, 3], &[(2, &[1, 2]), (3, &[1])], &[(2, 3)]);
        check(&[1, 2], &[2, 3], &[(2, &[2]), (3, &[1])], &[(1, 2), (2, 3)]);
        check(&[1, 2], &[2, 3], &[(2, &[1]), (3, &[1])], &[(2, 2)]);
        check(&[1, 9], &[2], &[(2, &[1])], &[(9, 2)]);
        // A voter without an announcement supports the used commands. Non-voters do not count.
        check(&[1, 9], &[2, 3], &[(2, &[1, 9])], &[(1, 3)]);
        check(&[1], &[2], &[(2, &[1]), (3, &[])], &[]);
    }

    #[test]
    fn latest_announcement_wins_and_persists() {
        let mut kept = versions(&[(1, &[1, 2]), (2, &[1]), (3, &[1, 2])]);
        kept.record(member(2), &knows(&[1, 2, 3]));
        let bytes = wire::encode(&kept.kept()).unwrap();
        let read: StoredVersions = wire::decode(&bytes).unwrap();
        assert_eq!(MemberVersions::from(read), kept);
        // Connected members announce again. Disconnected members keep their last announcement.
        let news = knows(&[4]);
        let members = BTreeSet::from([member(2), member(3), member(4)]);
        let here = [(member(3), &news), (member(4), &news), (member(5), &news)];
        kept.record_members(here, &members);
        assert!(kept.members().eq(&members));
        assert_eq!(kept.commands(&member(2)).unwrap()[..], [1, 2, 3]);
        assert_eq!(kept.commands(&member(3)).unwrap()[..], [4]);
    }

    #[test]
    fn announcement_limit_prefers_connected_members() {
        let old = knows(&[1]);
        let new = knows(&[1, 2]);
        let numbered = |n: usize| MemberId {
            peer: PeerId::from_bytes([7; 32]),
            boot: n as u64,
        };
        let crowd = |from: usize, to: usize, knows| (from..to).map(move |n| (numbered(n), knows));
        let says = |versions: &MemberVersions, n: usize| {
            versions.commands(&numbered(n)).map(|known| known.len())
        };
        let mut versions = MemberVersions::default();
        versions.record_any(crowd(0, MAX_ANNOUNCEMENTS + 100, &old));
        assert_eq!(versions.members.len(), MAX_ANNOUNCEMENTS);
        assert_eq!(says(&versions, MAX_ANNOUNCEMENTS), None);
        // Recorded members are updated, and new ones are added once there is room.
        versions.record_any(crowd(50, MAX_ANNOUNCEMENTS + 100, &new));
        assert_eq!(versions.members.len(), MAX_ANNOUNCEMENTS);
        assert_eq!(says(&versions, 0), None);
        assert_eq!(says(&versions, 50), Some(2));
        assert_eq!(says(&versions, MAX_ANNOUNCEMENTS + 49), Some(2));
        // Members of the membership are always recorded, however late they arrive.
        let all = crowd(0, MAX_ANNOUNCEMENTS + 100, &old);
        let last: BTreeSet<_> = (MAX_ANNOUNCEMENTS + 90..MAX_ANNOUNCEMENTS + 100)
            .map(numbered)
            .collect();
        versions.record_members(all, &last);
        assert!(versions.members().eq(&last));
        assert_eq!(says(&versions, MAX_ANNOUNCEMENTS + 99), Some(1));
    }

    #[test]
    fn one_number_has_one_signature() {
        let ours = Announced {
            commands: methods([(1, 1), (2, 1)]),
            queries: methods([(2, 7), (3, 7)]),
        };
        let check = |commands: &[(u64, u8)], queries: &[(u64, u8)], expected| {
            let theirs = Announced {
                commands: methods(commands.iter().copied()),
                queries: methods(queries.iter().copied()),
            };
            assert_eq!(ours.contradicts(&theirs), expected);
            assert_eq!(theirs.contradicts(&ours), expected);
        };
        check(&[(1, 1), (2, 1)], &[(2, 7), (3, 7)], None);
        check(&[], &[], None);
        // Extra methods, missing methods, and a command with the same number as a query.
        check(&[(1, 1), (3, 9), (9, 9)], &[(1, 9)], None);
        check(&[(1, 1), (2, 2)], &[], Some(2));
        check(&[(1, 1)], &[(3, 8)], Some(3));
    }

    #[test]
    fn methods_are_bounded_and_in_order() {
        let most: VecMap<u64, Signature> = (0..MAX_METHODS as u64).map(|n| (n, [0; 16])).collect();
        let encoded = wire::encode(&most.iter().collect::<Vec<_>>()).unwrap();
        assert_eq!(wire::decode(&encoded), Ok(Methods::new(&most).unwrap()));
        let more: VecMap<u64, Signature> = (0..=MAX_METHODS as u64).map(|n| (n, [0; 16])).collect();
        assert_eq!(Methods::new(&more), None);
        let refused = [
            more.into_iter().collect(),
            vec![(2, [0; 16]), (1, [0; 16])],
            vec![(1, [0; 16]), (1, [1; 16])],
        ];
        for methods in refused {
            let bytes = wire::encode(&methods).unwrap();
            let decoded = wire::decode::<Methods>(&bytes);
            assert!(decoded.is_err(), "{decoded:?}");
        }
    }

    proptest! {
        #[test]
        fn methods_round_trip_and_decoding_never_panics(
            of in proptest::collection::btree_map(any::<u64>(), any::<[u8; 16]>(), 0..=MAX_METHODS),
            bytes: Vec<u8>,
        ) {
            let methods = Methods::new(&VecMap::from_iter(of)).unwrap();
            let encoded = wire::encode(&methods).unwrap();
            prop_assert_eq!(wire::decode(&encoded), Ok(methods));
            drop(wire::decode::<Announced>(&bytes));
            drop(wire::decode::<StoredVersions>(&bytes));
        }
    }
}
