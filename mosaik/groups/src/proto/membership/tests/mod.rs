//! Membership tests: tables of cases, properties of random views, and an exhaustive model.

mod disks;
mod failure_detector;
mod model;
mod placement;
mod properties;
mod recovery;
mod steer;
mod table;

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::id::{MemberId, PeerId};

use super::*;

/// The first incarnation of a peer.
pub(crate) fn n(peer: u8) -> MemberId {
    boot(peer, 1)
}

fn boot(peer: u8, boot: u64) -> MemberId {
    let peer = PeerId::from_bytes([peer; 32]);
    MemberId { peer, boot }
}

/// Formats `text` with member ids abbreviated, as in `n4`.
fn short(text: &impl ToString) -> String {
    let name = |text: String, peer| text.replace(&n(peer).to_string(), &format!("n{peer}"));
    (0..16).fold(text.to_string(), name)
}

/// The first incarnations of `peers`.
fn set(peers: &[u8]) -> BTreeSet<MemberId> {
    peers.iter().copied().map(n).collect()
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// The commit index in test views.
const COMMIT: u64 = 10_000;

/// The facts of a live writer that holds the whole log.
fn live() -> Facts {
    Facts {
        role: Role::Writer,
        durable: false,
        matched: Some(COMMIT),
        silent_for: Duration::ZERO,
        superseded: false,
        departed: false,
        leaving: false,
        preference: Preference::Neutral,
        program: Program::Current,
        reach: Reach::Equal,
        is_unfit: false,
        site: None,
        is_steady: true,
        is_complete: true,
    }
}

fn membership(voters: BTreeSet<MemberId>, learners: BTreeSet<MemberId>) -> Membership {
    Membership {
        log_id: LogId { term: 3, index: 7 },
        committed: true,
        leaving: None,
        voters,
        learners,
    }
}

/// A volatile group of live members that hold the whole log, led by the first voter.
fn view(voters: &[u8], learners: &[u8]) -> View {
    let membership = membership(set(voters), set(learners));
    let facts = membership.members().into_iter().map(|m| (m, live()));
    View {
        now: 1_000_000,
        leader: n(voters[0]),
        confirmed: true,
        commit: COMMIT,
        facts: facts.collect(),
        membership,
        last_eviction: None,
        last_hand_over: None,
        is_pinned: false,
        options: Options::default(),
    }
}

fn begin_swap(membership: &mut Membership, promote: MemberId, demote: MemberId) {
    membership.leaving = Some(membership.voters.clone());
    assert!(membership.learners.remove(&promote) && membership.voters.remove(&demote));
    membership.voters.insert(promote);
}

fn begin_move(membership: &mut Membership, voters: &BTreeSet<MemberId>) {
    membership.leaving = Some(std::mem::replace(&mut membership.voters, voters.clone()));
    membership.learners = &membership.learners - voters;
}

fn finish_swap(membership: &mut Membership) {
    membership.learners = &membership.members() - &membership.voters;
    membership.leaving = None;
}

/// Whether a move leaves the group as many working voters, both now and after the loss of the worst zone.
fn keeps_tolerance(view: &View, change: &Change) -> bool {
    let tolerance = |of: &View| {
        let voters = &of.membership.voters;
        let working = voters
            .iter()
            .filter(|voter| view.answers(voter) && view.caught_up(voter));
        let zones: Vec<_> = working
            .map(|voter| view.site(voter)?.zone.clone())
            .collect();
        let size = |zone: &Option<_>| {
            zones
                .iter()
                .filter(|other| other.is_some() && *other == zone)
                .count()
        };
        let spare = zones.len() as i64 - majority(voters.len()) as i64;
        (
            spare,
            spare - zones.iter().map(size).fold(1, usize::max) as i64,
        )
    };
    let before = tolerance(view);
    let after = tolerance(&view.apply(change));
    !matches!(change.step, Step::Swap { .. } | Step::MoveLead(_))
        || (after.0 >= before.0 && after.1 >= before.1)
}

impl View {
    /// Gives peer `n` the `n`-th letter as its zone, where `-` is no zone. A later peer has a better rank.
    fn zones(mut self, zones: &str) -> Self {
        for (member, facts) in &mut self.facts {
            let peer = member.peer.as_bytes()[0];
            facts.site = zones.chars().nth(usize::from(peer) - 1).map(|zone| Site {
                zone: (zone != '-').then(|| zone.to_string().into()),
                rank: (u8::MAX - peer).into(),
            });
        }
        self
    }

    /// Modifies a member's facts.
    fn with(mut self, member: MemberId, change: impl FnOnce(&mut Facts)) -> Self {
        change(self.facts.entry(member).or_insert_with(live));
        self
    }

    /// Makes members silent for some seconds.
    fn silent(self, peers: &[u8], seconds: u64) -> Self {
        let silent = |view: Self, &peer: &u8| view.with(n(peer), |f| f.silent_for = secs(seconds));
        peers.iter().fold(self, silent)
    }

    /// Adds live writers outside the membership.
    fn outside(self, peers: &[u8]) -> Self {
        peers
            .iter()
            .fold(self, |view, &peer| view.with(n(peer), |_| ()))
    }

    /// Makes the charter, and every member of it, durable.
    fn durable(mut self) -> Self {
        self.options.durable = true;
        self.facts.values_mut().for_each(|f| f.durable = true);
        self
    }

    /// Gives members a data directory.
    fn disks(self, peers: &[u8]) -> Self {
        let give = |view: Self, &peer: &u8| view.with(n(peer), |f| f.durable = true);
        peers.iter().fold(self, give).note_durability()
    }

    /// Makes the group durable if all voters have disks, as their declarations do.
    fn note_durability(mut self) -> Self {
        let is_durable = (self.membership.configs().flatten()).all(|voter| self.has_disk(voter));
        self.options.durable |= is_durable;
        self
    }

    fn founders(mut self, founders: usize) -> Self {
        self.options.founders = founders;
        self
    }

    /// The view once a change is committed.
    fn apply(&self, change: &Change) -> Self {
        let mut next = self.clone();
        let membership = &mut next.membership;
        assert_eq!(change.based_on, membership.log_id);
        membership.log_id.index += 1;
        match &change.step {
            Step::FinishJoint => membership.leaving = None,
            Step::FinishSwap => finish_swap(membership),
            Step::Swap { promote, demote } => {
                begin_swap(membership, *promote, *demote);
                finish_swap(membership);
            }
            Step::MoveToDisks(voters) => begin_move(membership, voters),
            Step::HandOver(to) | Step::MoveLead(to) => {
                next.leader = *to;
                next.last_eviction = None;
                next.last_hand_over = None;
            }
            Step::Voters {
                promote, remove, ..
            } => {
                membership.voters = &(&membership.voters | promote) - remove;
                membership.learners = &membership.learners - promote;
            }
            Step::DropLearners(gone) => membership.learners = &membership.learners - gone,
            Step::AddLearners(more) => membership.learners = &membership.learners | more,
        }
        if change.evicts() {
            next.last_eviction = Some(next.now);
        }
        next.note_durability()
    }
}
