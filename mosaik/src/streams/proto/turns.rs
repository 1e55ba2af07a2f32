//! Decides which turns a consumer must read from their first datum, and which turns it has missed.
//!
//! Here, a *turn* is the epoch of a fenced producer. A consumer is *owed* each turn that is younger than the
//! consumer. Before it subscribes, the consumer asks the producer's node for a [`Listing`], and then resumes an
//! owed turn at position 0. So no producer waits for a consumer, and no clocks are compared. A delay makes a
//! turn seem younger, which loses nothing.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{compact::VecMap, id::PeerId};

/// Maximum number of epochs that a consumer remembers. The oldest epoch is evicted first.
const MAX_KNOWN: usize = 4096;

/// A node's knowledge of the producers of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listing {
    /// The node's own epochs, the oldest first.
    pub(crate) epochs: Vec<Epoch>,
    /// The latest turns that the node has noticed. A consumer may have seen nothing of these turns.
    pub(crate) noticed: Vec<Turn>,
}

/// A live or closed producer of the listing node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    pub(crate) id: u64,
    pub(crate) token: Option<u64>,
    pub(crate) age: Duration,
    /// The number of datums of a closed producer. For a worker, only the datums before its share began count.
    pub(crate) length: Option<u64>,
    /// Whether a subscription can still ask for these datums.
    pub(crate) is_served: bool,
}

/// A turn on any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Turn {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) token: u64,
    /// The time since the turn was noticed.
    pub(crate) age: Duration,
}

/// One consumer's progress in each turn. All times count from the creation of the consumer.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    known: VecMap<u64, Known>,
    /// Turns that began before this time are not owed. An eviction moves the time forward.
    since: Duration,
}

#[derive(Debug)]
struct Known {
    peer: PeerId,
    token: u64,
    learned: Duration,
    progress: Progress,
    /// Whether the consumer was notified of a gap of unknown size.
    is_reported: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Owed,
    /// Owed only if a later listing has the turn.
    Shelved,
    Reading,
    /// The subscription has stopped before the end of the turn.
    Broken,
    Settled,
}

impl Turns {
    /// Records the listing of the consumer's own node at the creation of the consumer. None of its turns is owed.
    pub(crate) fn begin_after(&mut self, own: PeerId, listing: &Listing) {
        self.learn_listing(own, listing, Duration::ZERO);
        for turn in &listing.noticed {
            self.learn(*turn, Duration::ZERO);
        }
        for known in self.known.values_mut() {
            known.progress = Progress::Settled;
        }
    }

    /// Records a turn, or further evidence of its age.
    pub(crate) fn learn(&mut self, turn: Turn, now: Duration) {
        if self.known.len() >= MAX_KNOWN
            && !self.known.contains_key(&turn.epoch)
            && let Some((learned, oldest)) =
                self.known.iter().map(|(id, it)| (it.learned, *id)).min()
        {
            self.known.remove(&oldest);
            self.since = learned;
        }
        let known = self.known.entry(turn.epoch).or_insert(Known {
            peer: turn.peer,
            token: turn.token,
            learned: now,
            progress: Progress::Owed,
            is_reported: false,
        });
        known.token = known.token.max(turn.token);
        let is_older = turn.age > now.saturating_sub(self.since);
        if is_older && matches!(known.progress, Progress::Owed | Progress::Shelved) {
            known.progress = Progress::Settled;
        }
    }

    /// Records the listing of `peer`. Returns the greatest token of that peer.
    pub(crate) fn learn_listing(&mut self, peer: PeerId, listing: &Listing, now: Duration) -> u64 {
        let mut greatest = 0;
        for &Epoch {
            id: epoch,
            token,
            age,
            ..
        } in &listing.epochs
        {
            let Some(token) = token else { continue };
            self.learn(
                Turn {
                    peer,
                    epoch,
                    token,
                    age,
                },
                now,
            );
            if self.progress(epoch) == Some(Progress::Shelved) {
                self.set(epoch, Progress::Owed);
            }
            greatest = greatest.max(token);
        }
        for turn in &listing.noticed {
            if turn.token < greatest || self.known.contains_key(&turn.epoch) {
                self.learn(*turn, now);
            }
        }
        greatest
    }

    pub(crate) fn is_owed(&self, epoch: u64) -> bool {
        self.progress(epoch) == Some(Progress::Owed)
    }

    /// The peers that must be asked for a turn, or be reported as gone.
    pub(crate) fn owing(&self, is_live: impl Fn(&PeerId) -> bool) -> Vec<PeerId> {
        let owed = self
            .known
            .values()
            .filter(|it| it.progress == Progress::Owed);
        owed.filter(|it| !it.is_reported || is_live(&it.peer))
            .map(|it| it.peer)
            .collect()
    }

    /// The epochs of `peer` that are neither read to their end nor being read.
    pub(crate) fn open_at(&self, peer: PeerId) -> Vec<u64> {
        let open = self
            .known
            .iter()
            .filter(|(_, it)| it.peer == peer && it.is_open());
        open.map(|(epoch, _)| *epoch).collect()
    }

    /// Records a subscription. Its epoch may turn out to be a turn only later.
    pub(crate) fn joined(&mut self, peer: PeerId, epoch: u64, now: Duration) {
        self.learn(
            Turn {
                peer,
                epoch,
                token: 0,
                age: Duration::ZERO,
            },
            now,
        );
        self.known.entry(epoch).and_modify(|known| {
            known.is_reported = false;
            known.progress = match known.token {
                0 => Progress::Settled,
                _ => Progress::Reading,
            };
        });
    }

    /// Records the end of the subscription to `peer`.
    pub(crate) fn left(&mut self, peer: PeerId, is_complete: bool) {
        match is_complete {
            true => self.replace(peer, Progress::Reading, Progress::Settled),
            false => self.replace(peer, Progress::Reading, Progress::Broken),
        }
    }

    /// Records that the consumer has each datum of the turn, or the size of each gap.
    pub(crate) fn settle(&mut self, epoch: u64) {
        self.set(epoch, Progress::Settled);
    }

    /// Stops asking for the turns of a peer that the consumer does not admit.
    pub(crate) fn shelve(&mut self, peer: PeerId) {
        self.replace(peer, Progress::Owed, Progress::Shelved);
    }

    /// Gives up on an open turn that its node does not know. Returns whether to report that turn.
    pub(crate) fn give_up(&mut self, epoch: u64) -> bool {
        let Some(known) = self.known.get_mut(&epoch).filter(|it| it.is_open()) else {
            return false;
        };
        known.progress = match known.progress {
            Progress::Owed => Progress::Shelved,
            _ => Progress::Settled,
        };
        !std::mem::replace(&mut known.is_reported, true)
    }

    /// Returns the selected peers with an open turn below `token`, once for each turn.
    pub(crate) fn take_superseded(
        &mut self,
        token: u64,
        selects: impl Fn(PeerId) -> bool,
    ) -> Vec<PeerId> {
        self.take(&|it| it.is_open() && it.token < token && selects(it.peer))
    }

    /// Returns a departed peer once for each turn that the consumer has never reached.
    pub(crate) fn take_unreached(&mut self, peer: PeerId) -> Vec<PeerId> {
        self.take(&|it| it.progress == Progress::Owed && it.peer == peer)
    }

    fn take(&mut self, is_due: &dyn Fn(&Known) -> bool) -> Vec<PeerId> {
        let mut peers = Vec::new();
        for known in self.known.values_mut() {
            if is_due(known) && !std::mem::replace(&mut known.is_reported, true) {
                peers.push(known.peer);
            }
        }
        peers
    }

    fn progress(&self, epoch: u64) -> Option<Progress> {
        self.known.get(&epoch).map(|it| it.progress)
    }

    fn set(&mut self, epoch: u64, progress: Progress) {
        self.known
            .entry(epoch)
            .and_modify(|it| it.progress = progress);
    }

    fn replace(&mut self, peer: PeerId, from: Progress, to: Progress) {
        for known in self.known.values_mut() {
            if (known.peer, known.progress) == (peer, from) {
                known.progress = to;
            }
        }
    }
}

impl Known {
    fn is_open(&self) -> bool {
        matches!(self.progress, Progress::Owed | Progress::Broken)
    }
}
