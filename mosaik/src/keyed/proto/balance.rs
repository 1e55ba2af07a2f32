//! Chooses the next key to move, so that zones and counts improve.
//!
//! A move either lowers the number of a key's pairs of hosts that share a zone, or keeps the sizes of the key's zones and lowers
//! the sum of the squared counts. So the moves end, and no move lowers the failures of zones that a key tolerates. The old host
//! leaves only after the new host has caught up, so the same holds for the failures of hosts.
//!
//! Only the keys of this directory count. Other keyed groups can forbid a move, but never cause one, so two directories cannot
//! keep each other busy.

use std::{cmp::Reverse, collections::BTreeSet};

use mosaik_base::id::{PeerId, keyed::MAX_HOSTED};

use super::{
    directory::{Change, Directory, Entry, Generation, KeyPhase, Step},
    placement::Candidate,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) key: String,
    generation: Generation,
    from: PeerId,
    pub(crate) to: Candidate,
}

/// A live host, and the number of this directory's keys on it.
#[derive(Clone, Copy)]
struct Site<'a> {
    host: &'a Candidate,
    count: usize,
}

/// The worth of a move. The fields are in order of importance.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Gain {
    /// The number of the key's hosts with which the moved copy no longer shares a zone.
    neighbours: usize,
    /// The difference between the counts of the two hosts.
    keys: isize,
}

impl Move {
    pub(crate) fn change(self) -> Change {
        let step = Step::Replace(Some(self.from), vec![self.to]);
        Change::Step(self.key, self.generation, step)
    }
}

/// The best move among the live `hosts`. The `skipped` keys stay.
pub(crate) fn next_move(
    directory: &Directory,
    hosts: &[Candidate],
    skipped: &BTreeSet<String>,
) -> Option<Move> {
    if !may_move(directory, hosts) {
        return None;
    }
    let sites = Vec::from_iter(hosts.iter().map(|host| {
        let entries = directory.entries.values();
        let count = entries.filter(|entry| entry.lists(host.peer)).count();
        Site { host, count }
    }));
    let entries = directory.entries.iter();
    let moves = entries
        .filter(|(key, _)| !skipped.contains(*key))
        .filter_map(|(key, entry)| Some((best_move(entry, &sites)?, key, entry)));
    let ((_, from, to), key, entry) = moves.min_by(|a, b| b.0.0.cmp(&a.0.0))?;
    Some(Move {
        key: key.clone(),
        generation: entry.generation,
        from,
        to: to.clone(),
    })
}

/// Whether the balancing is not paused, and no key is moving. A key without a live host cannot end its move, and delays no other key.
pub(crate) fn may_move(directory: &Directory, hosts: &[Candidate]) -> bool {
    let is_moving = |entry: &Entry| {
        entry.phase == KeyPhase::Founded
            && !entry.leaving.is_empty()
            && hosts.iter().any(|host| entry.lists(host.peer))
    };
    directory.is_balancing()
        && directory.check_whole().is_ok()
        && !directory.entries.values().any(is_moving)
}

fn best_move<'a>(entry: &Entry, sites: &[Site<'a>]) -> Option<(Gain, PeerId, &'a Candidate)> {
    let (own, others): (Vec<Site<'a>>, Vec<Site<'a>>) = sites
        .iter()
        .partition(|site| entry.hosts.contains(&site.host.peer));
    // A key that lacks a host is for its own leader to mend.
    let is_whole = own.len() == entry.hosts.len() && own.len() == entry.terms.founders;
    if !is_whole || entry.phase != KeyPhase::Founded || entry.freeze.is_some() {
        return None;
    }
    let targets = others
        .iter()
        .filter(|site| site.host.is_willing && site.load() < MAX_HOSTED);
    let pairs = targets.flat_map(|to| own.iter().map(move |from| (from, to)));
    let moves =
        pairs.filter_map(|(from, to)| Some((gain(&own, from, to)?, from.host.peer, to.host)));
    moves.max_by(|a, b| (&a.0, Reverse(a.2.load)).cmp(&(&b.0, Reverse(b.2.load))))
}

/// Returns `None` if the move would worsen the zones, or improve nothing.
fn gain(own: &[Site<'_>], from: &Site<'_>, to: &Site<'_>) -> Option<Gain> {
    let staying = own.iter().filter(|site| site.host.peer != from.host.peer);
    // A host without a zone is a zone of its own.
    let neighbours = |of: &Site<'_>| {
        let zone = &of.host.zone;
        let shares = |site: &&Site<'_>| zone.is_some() && site.host.zone == *zone;
        staying.clone().filter(shares).count()
    };
    let gain = Gain {
        neighbours: neighbours(from).checked_sub(neighbours(to))?,
        keys: from.count.cast_signed() - to.count.cast_signed(),
    };
    let evens_counts = gain.keys > 1 && from.load() > to.load() + 1;
    (gain.neighbours > 0 || evens_counts).then_some(gain)
}

impl Site<'_> {
    /// The keys of all keyed groups.
    fn load(&self) -> usize {
        self.host.load.saturating_add(self.count)
    }
}

#[cfg(test)]
mod tests;
