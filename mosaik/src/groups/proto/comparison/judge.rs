//! Compares the local digests with the stored digests and with the reports of other members.

use std::{collections::BTreeSet, ops::Range};

use serde::{Deserialize, Serialize};

use super::report::{Aspect, Point, Report, Reports, Stability};
use crate::{
    compact::{Order as _, VecMap},
    groups::proto::membership::{Membership, quorum},
    id::MemberId,
};

/// Maximum number of points in a report.
const MAX_POINTS: usize = 24;
/// The number of points with a state that stay in a report regardless of their age. A large state
/// has few such points.
const KEPT_STATES: usize = 4;

/// The local member's digests, and its standing among the members.
#[derive(Clone, Debug)]
pub(crate) struct Judge {
    me: MemberId,
    report: Report,
    memory: Memory,
    /// The stored points that the replay has yet to reach.
    expected: Vec<StoredPoint>,
    /// The stored points that the replay has contradicted.
    contradicted: Vec<(StoredPoint, Aspect)>,
    /// One past the last stored point whose replies the replay has repeated.
    repeated: u64,
    /// The last entry that contradicts the state, where no stored point shows that.
    stray: Option<u64>,
    /// Whether this member has computed its state from the first entry on, without a snapshot.
    is_own_work: bool,
    /// The [`Memory::interim`] of the last run, until the replay reaches it.
    interim: Option<Point>,
    /// The index of that point, if the replay has contradicted it.
    undone: Option<u64>,
}

/// The values that a member stores beside its log. The encoding is part of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memory {
    /// Whether the state is a copy or a late replay that no other member has confirmed yet.
    pub(crate) is_copy: bool,
    /// The last point with a state that a majority has confirmed.
    confirmed_state: Option<Point>,
    /// The last point that a majority has confirmed.
    confirmed: Option<Point>,
    latest: Option<Point>,
    /// The last point of a build that has contradicted the points above.
    interim: Option<Point>,
}

#[derive(Clone, Copy, Debug)]
struct StoredPoint {
    point: Point,
    is_confirmed: bool,
}

/// The result of a [review](Judge::review).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Whether states mismatch, and the local [`Stability`] must be checked before any alarm.
    pub(crate) needs_stability: bool,
    /// A difference from other members.
    pub(crate) difference: Option<Difference>,
    /// A difference from the member's own stored digests. It names no peers.
    pub(crate) contradiction: Option<Difference>,
}

/// A difference that arose in the entries from `first` to `last`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) aspect: Aspect,
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The members that differ from the local member.
    pub(crate) peers: BTreeSet<MemberId>,
    /// Whether `peers` agree with each other, and are a majority of the voters.
    pub(crate) is_outvoted: bool,
}

impl Memory {
    /// The memory of a member without digests.
    pub(crate) fn new(is_copy: bool) -> Self {
        Self {
            is_copy,
            ..Self::default()
        }
    }

    /// Whether the last run has contradicted the stored digests or the log.
    pub(crate) fn is_contradicted(&self) -> bool {
        self.interim.is_some()
    }

    /// One past the last entry whose results a majority has confirmed.
    pub(crate) fn confirmed_end(&self) -> u64 {
        self.confirmed.map_or(0, |point| point.index + 1)
    }
}

impl Judge {
    /// Creates the judge of a replica that replays its log from the entry at `first`.
    pub(crate) fn new(me: MemberId, memory: Memory, first: u64) -> Self {
        let stored = [
            (memory.confirmed_state, true),
            (memory.confirmed, true),
            (memory.latest, false),
        ];
        let expected = stored.into_iter().filter_map(|(point, is_confirmed)| {
            Some(StoredPoint {
                point: point.filter(|point| point.index >= first)?,
                is_confirmed,
            })
        });
        Self {
            me,
            report: Report::default(),
            expected: expected.collect(),
            contradicted: Vec::new(),
            repeated: 0,
            stray: None,
            is_own_work: first == 0,
            interim: memory.interim.filter(|point| point.index >= first),
            undone: None,
            memory,
        }
    }

    /// The stored points that the replay must repeat.
    pub(crate) fn expected(&self) -> impl Iterator<Item = &Point> {
        let stored = self.expected.iter().map(|stored| &stored.point);
        stored.chain(&self.interim)
    }

    /// If the last run had a build that contradicted the stored digests, and this build gives other results
    /// than that build, returns the last entry that was compared.
    pub(crate) fn undone(&self) -> Option<u64> {
        self.undone
    }

    /// The report, without the fields that the caller knows.
    pub(crate) fn report(&self) -> Report {
        Report {
            has_voice: self.has_voice(),
            ..self.report.clone()
        }
    }

    pub(crate) fn memory(&self) -> &Memory {
        &self.memory
    }

    pub(crate) fn stability(&self) -> Stability {
        self.report.stability
    }

    /// Whether the replay has repeated all stored points, and fits all logged completions. Until then, the log must
    /// be kept for an earlier build.
    pub(crate) fn has_passed(&self) -> bool {
        self.expected.is_empty() && self.contradicted.is_empty() && self.stray.is_none()
    }

    /// The entries whose replies may differ from those of the last run. All earlier replies are repeated, and later
    /// replies have left no evidence.
    pub(crate) fn disputed(&self) -> Range<u64> {
        let changed = self
            .contradicted
            .iter()
            .filter(|(_, aspect)| *aspect == Aspect::Replies);
        let points = changed.map(|(stored, _)| stored).chain(&self.expected);
        // Replies that no majority has shared may come from a command that is not deterministic.
        let confirmed = points.filter(|stored| stored.is_confirmed);
        let last = confirmed.map(|stored| stored.point.index).max();
        self.repeated..last.max(self.stray).map_or(0, |last| last + 1)
    }

    /// Records that the state contradicts the entry at `index`. Call this before any later point is added.
    pub(crate) fn add_stray(&mut self, index: u64) {
        self.stray = Some(index);
    }

    /// Whether the state contradicts an entry, even if a stored point may still clear the state.
    pub(crate) fn has_stray(&self) -> bool {
        self.stray.is_some()
    }

    /// The last entry that the state contradicts, once no stored point can clear the state.
    pub(crate) fn stray(&self) -> Option<u64> {
        self.stray.filter(|_| self.expected.is_empty())
    }

    /// Adds the digests after an entry. A point replaces an earlier point with the same index.
    pub(crate) fn add(&mut self, point: Point) {
        let index = point.index;
        // An unstable state gets another digest each time, so only the replies can contradict the last run.
        let aspects: &[Aspect] = match self.stability() {
            Stability::Unstable => &[Aspect::Replies],
            Stability::Unchecked | Stability::Stable => &[Aspect::Replies, Aspect::State],
        };
        for stored in (self.expected).extract_if(.., |stored| stored.point.index <= index) {
            let differs = |aspect: &Aspect| aspect.is_equal(&stored.point, &point) == Some(false);
            let aspect = aspects.iter().copied().find(differs);
            let aspect = aspect.filter(|_| stored.point.index == index);
            self.contradicted
                .extend(aspect.map(|aspect| (stored, aspect)));
            if stored.point.index == index && stored.point.replies == point.replies {
                self.repeated = index + 1;
            }
            // The last run had the same state, and had accepted it.
            let is_repeated = stored.point.index == index
                && Aspect::State.is_equal(&stored.point, &point) == Some(true);
            self.stray.take_if(|stray| is_repeated && *stray <= index);
        }
        if let Some(interim) = self.interim.take_if(|interim| interim.index <= index) {
            let differs = |aspect: Aspect| aspect.is_equal(&interim, &point) == Some(false);
            let differs = differs(Aspect::Replies) || differs(Aspect::State);
            self.undone = (differs && interim.index == index).then_some(index);
        }
        let points = &mut self.report.points;
        let state = point.state.or_else(|| {
            let same = points.iter().find(|held| held.index == index);
            same?.state
        });
        points.retain(|held| held.index != index);
        points.push(Point { state, ..point });
        points.order_by_key(|held| held.index);
        if points.len() > MAX_POINTS {
            let states = points.iter().filter(|held| held.state.is_some()).count();
            let is_spare = |held: &Point| held.state.is_none() || states > KEPT_STATES;
            let spare = points.iter().position(is_spare);
            points.remove(spare.unwrap_or(0));
        }
        debug_assert!(points.len() <= MAX_POINTS);
        debug_assert!(points.is_sorted_by(|earlier, later| earlier.index < later.index));
    }

    /// Records that the state was replaced by another member's snapshot.
    pub(crate) fn copied(&mut self) {
        *self = Self::new(self.me, Memory::new(true), 0);
        self.is_own_work = false;
    }

    /// Drops the contradictions before an import, which has replaced the whole state.
    pub(crate) fn imported(&mut self, index: u64) {
        self.stray.take_if(|stray| *stray <= index);
        self.contradicted
            .retain(|(stored, _)| stored.point.index >= index);
    }

    /// Gives the member a voice, whatever its past is.
    pub(crate) fn accept(&mut self) {
        self.memory = Memory::new(false);
        self.interim = None;
        self.undone = None;
        self.expected.clear();
        self.stray = None;
        self.contradicted.clear();
    }

    pub(crate) fn set_stability(&mut self, stability: Stability) {
        self.report.stability = stability;
        if stability == Stability::Unstable {
            self.contradicted
                .retain(|(_, aspect)| *aspect != Aspect::State);
        }
    }

    /// Compares the digests, and updates the member's voice and its memory.
    pub(crate) fn review(&mut self, peers: &Reports, membership: &Membership) -> Verdict {
        let is_comparable = |report: &Report| report.stability != Stability::Unstable;
        let has_states = is_comparable(&self.report) && peers.values().all(is_comparable);
        // A contradiction is reported once, even if the peers clear it at once.
        let contradiction = self.contradiction();
        let confirmed = self.memory.confirmed;
        self.confirm(peers, membership, has_states);
        debug_assert!(
            self.has_passed() || self.memory.confirmed == confirmed,
            "a replay that has not passed must not replace the digests of acknowledged results"
        );

        let mismatches = |report| self.mismatch(report, Aspect::State).is_some();
        let mut contradicted = self.contradicted.iter();
        let is_suspect = has_states && peers.values().any(mismatches)
            || contradicted.any(|(_, aspect)| *aspect == Aspect::State);
        if !is_suspect && self.stability() == Stability::Stable {
            // A later state may have parts that this state lacks.
            self.report.stability = Stability::Unchecked;
        }
        let differences = Aspect::ALL
            .into_iter()
            .filter(|aspect| *aspect != Aspect::State || has_states)
            .filter_map(|aspect| self.difference(aspect, peers, membership));
        // A difference that outvotes this member goes first, because it calls for a repair.
        let difference = differences.min_by_key(|difference| !difference.is_outvoted);
        if let Some(difference) = &difference
            && difference.is_outvoted
        {
            debug_assert!(
                membership
                    .is_quorum(|voter| difference.peers.contains(voter) && peers[voter].has_voice),
                "only a majority of voices outvotes a member"
            );
        }
        Verdict {
            needs_stability: is_suspect && self.stability() == Stability::Unchecked,
            difference,
            contradiction,
        }
    }

    fn has_voice(&self) -> bool {
        !self.memory.is_copy && self.has_passed()
    }

    /// Returns the first contradiction.
    fn contradiction(&self) -> Option<Difference> {
        let is_stable = self.stability() == Stability::Stable;
        let mut contradicted = self.contradicted.iter();
        let (stored, aspect) =
            *contradicted.find(|(_, aspect)| *aspect != Aspect::State || is_stable)?;
        Some(Difference {
            aspect,
            first: 0,
            last: stored.point.index,
            peers: BTreeSet::new(),
            is_outvoted: false,
        })
    }

    /// Finds the last points that a majority shares. Such a point with a state gives the member a voice.
    fn confirm(&mut self, peers: &Reports, membership: &Membership, has_states: bool) {
        if !self.expected.is_empty() {
            return;
        }
        let support = |point: &Point, aspect| self.support(point, aspect, peers, membership);
        let last = |aspect| {
            let mut points = self.report.points.iter().rev();
            points.find_map(|point| Some((*point, support(point, aspect)?)))
        };
        let replies = last(Aspect::Replies);
        let state = has_states.then(|| last(Aspect::State)).flatten();
        if let Some((point, support)) = if has_states { state } else { replies } {
            self.memory.is_copy = false;
            // Without a majority for a stored point, the last run may have been the odd one.
            let has_witness = peers
                .iter()
                .any(|(member, report)| report.has_voice && membership.votes(member));
            let is_overruled = |(stored, _): &(StoredPoint, _)| {
                (support == Support::Voices || has_witness && !stored.is_confirmed)
                    && stored.point.index <= point.index
            };
            self.contradicted.retain(|one| !is_overruled(one));
        }
        let latest = self.report.points.last().copied();
        if self.interim.is_none() {
            self.memory.interim = latest.filter(|_| !self.has_passed());
        }
        if self.has_passed() {
            let memory = &mut self.memory;
            let replies = replies.map(|(point, _)| Point {
                state: None,
                ..point
            });
            memory.confirmed = replies.or(memory.confirmed);
            memory.confirmed_state = state.map(|(point, _)| point).or(memory.confirmed_state);
            memory.latest = latest.or(memory.latest);
        }
    }

    /// Returns which members share the replies and the `aspect` of a local point, if they suffice.
    fn support(
        &self,
        point: &Point,
        aspect: Aspect,
        peers: &Reports,
        membership: &Membership,
    ) -> Option<Support> {
        aspect.of(point)?;
        let mut all = BTreeSet::from([self.me]);
        let mut voices: BTreeSet<_> = self.has_voice().then_some(self.me).into_iter().collect();
        for (member, report) in peers {
            let is_shared = report.at(point.index).is_some_and(|theirs| {
                theirs.replies == point.replies && aspect.is_equal(point, theirs) == Some(true)
            });
            if is_shared {
                all.insert(*member);
                voices.extend(report.has_voice.then_some(*member));
            }
        }
        if quorum(membership, &voices).reached() {
            return Some(Support::Voices);
        }
        // One odd founder must not keep all later voters from getting a voice.
        voices.retain(|member| membership.voters.contains(member));
        let completes = self.is_own_work && voices.len() > 1 && voices.insert(self.me);
        let is_supported =
            completes && quorum(membership, &voices).reached() || membership.voters.is_subset(&all);
        is_supported.then_some(Support::FewVoices)
    }

    /// Returns the first and the last entry in which a lasting mismatch with a peer may have arisen.
    fn mismatch(&self, peer: &Report, aspect: Aspect) -> Option<(u64, u64)> {
        let mut first = 0;
        let mut mismatch = None;
        for point in &self.report.points {
            let theirs = peer.at(point.index);
            match theirs.and_then(|theirs| aspect.is_equal(point, theirs)) {
                // Later equal events say nothing about earlier events.
                Some(true) if aspect == Aspect::Events && mismatch.is_some() => break,
                Some(true) => {
                    first = point.index + 1;
                    mismatch = None;
                }
                Some(false) => mismatch = mismatch.or(Some((first, point.index))),
                None => {}
            }
        }
        mismatch
    }

    fn difference(
        &self,
        aspect: Aspect,
        peers: &Reports,
        membership: &Membership,
    ) -> Option<Difference> {
        // Equal states can have different digests, so a mismatch counts only between states that are known to
        // be stable.
        let counts =
            |report: &Report| aspect != Aspect::State || report.stability == Stability::Stable;
        let differing: VecMap<_, _> = peers
            .iter()
            .filter(|(_, report)| counts(&self.report) && counts(report))
            .filter_map(|(member, report)| {
                Some((*member, (report, self.mismatch(report, aspect)?)))
            })
            .collect();
        let ranges = differing.values().map(|(_, range)| *range);
        let (first, last) = ranges.min_by_key(|(first, last)| (*last, last - first))?;
        let majority = self.report.points.iter().rev().find_map(|point| {
            let mut groups = VecMap::<_, BTreeSet<_>>::new();
            for (member, (report, _)) in &differing {
                if report.has_voice
                    && let Some(theirs) = report.at(point.index)
                    && aspect.is_equal(point, theirs) == Some(false)
                {
                    groups.entry(aspect.of(theirs)).or_default().insert(*member);
                }
            }
            let mut groups = groups.into_values();
            // A single voter is no witness: a program that stores a clock value would lose all readers.
            groups.find(|agreeing| agreeing.len() > 1 && quorum(membership, agreeing).reached())
        });
        // A new build may emit other events, and a snapshot would not change that.
        let majority = majority.filter(|_| aspect != Aspect::Events);
        Some(Difference {
            aspect,
            first,
            last,
            is_outvoted: majority.is_some(),
            peers: majority.unwrap_or_else(|| differing.into_keys().collect()),
        })
    }
}

/// The members that confirm a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Support {
    /// A majority of the voters, each with a voice.
    Voices,
    /// All voters. Or a majority of at least two voices and this member's own replay of the whole log.
    FewVoices,
}
