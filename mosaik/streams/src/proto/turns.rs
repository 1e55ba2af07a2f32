//! Decides which turns a consumer must read from their first message, and which turns it has missed.
//!
//! Here, a *turn* is the epoch of a fenced producer. A consumer is *owed* each turn that is younger than the
//! consumer. Before it subscribes, the consumer asks the producer's node for a [`Listing`], and then resumes an
//! owed turn at position 0. So no producer waits for a consumer, and no clocks are compared. A delay makes a
//! turn seem younger, which loses nothing.
//!
//! A producer that continues the jobs of a dropped producer begins a further *round* of the same epoch. Each round
//! makes the turn owed again.
//!
//! A process can end before any node has noticed its turn. So a skipped token counts as a missed turn. Tokens show
//! no second turn of one token, and a program may begin its own tokens at any number. There, a lost peer counts instead.

use std::time::Duration;

use mosaik_base::{
    compact::{VecMap, VecSet},
    id::PeerId,
};
use serde::{Deserialize, Serialize};

/// Maximum number of epochs that a consumer remembers. The oldest epoch is evicted first.
const MAX_KNOWN: usize = 4096;
/// A peer that is lost up to this long after a turn became known may have died before that turn.
const LOSS_DELAY: Duration = Duration::from_secs(60);

/// Leaders and locks issue only greater tokens, because those contain a time.
const MAX_COUNTED_TOKEN: u64 = 1 << 20;

/// A node's knowledge of the producers of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listing {
    /// The node's own epochs, the oldest first.
    pub(crate) epochs: Vec<Epoch>,
    /// The latest turns that the node has noticed. A consumer may have seen nothing of these turns.
    pub(crate) noticed: Vec<Turn>,
}

/// A live or closed producer of the listing node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    pub(crate) id: u64,
    pub(crate) token: Option<u64>,
    /// The [issuer](super::fence::Fence::issuer) of the token.
    pub(crate) issuer: Option<u64>,
    pub(crate) round: u64,
    /// The age and the first sequence number of the latest rounds, the oldest first.
    pub(crate) starts: Vec<(Duration, u64)>,
    /// The number of messages of a closed producer. For a worker, only the messages that its share has missed count.
    pub(crate) length: Option<u64>,
    /// Whether the worker's share has open jobs at a closed producer.
    pub(crate) has_jobs: bool,
    /// Whether a subscription can still ask for these messages.
    pub(crate) is_served: bool,
}

/// A turn on any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Turn {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) token: u64,
    pub(crate) round: u64,
    /// The time since the round was noticed.
    pub(crate) age: Duration,
}

/// One consumer's progress in each turn. All times count from the creation of the consumer.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    known: VecMap<u64, Known>,
    /// Turns that began before this time are not owed. An eviction moves the time forward.
    since: Duration,
    /// The greatest token up to which skipped tokens are reported.
    checked: u64,
    /// When the first turn was listed, if an unknown turn may lie between the consumer's creation and that turn.
    doubted: Option<Duration>,
    /// The last lost peer that had no known turn.
    lost: Option<PeerId>,
}

#[derive(Debug)]
struct Known {
    peer: PeerId,
    token: u64,
    learned: Duration,
    round: u64,
    /// The round in the last listing.
    listed_round: u64,
    /// The number of leading messages that the consumer has received, was notified of, or is not owed.
    counted: u64,
    /// Whether the turn is older than the consumer.
    is_older: bool,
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
            known.is_older = true;
        }
    }

    /// Records a turn, or further evidence of its age.
    pub(crate) fn learn(&mut self, turn: Turn, now: Duration) {
        if self.known.len() >= MAX_KNOWN
            && !self.known.contains_key(&turn.epoch)
            && let Some((learned, oldest)) = self
                .known
                .iter()
                .map(|(id, turn)| (turn.learned, *id))
                .min()
        {
            self.known.remove(&oldest);
            self.since = learned;
        }
        let known = self.known.entry(turn.epoch).or_insert(Known {
            peer: turn.peer,
            token: turn.token,
            learned: now,
            round: turn.round,
            listed_round: 0,
            counted: 0,
            is_older: false,
            progress: Progress::Owed,
            is_reported: false,
        });
        known.token = known.token.max(turn.token);
        if turn.round > known.round {
            known.round = turn.round;
            if known.progress != Progress::Reading {
                known.progress = Progress::Owed;
                known.is_reported = false;
            }
        }
        let is_older = turn.age > now.saturating_sub(self.since);
        known.is_older |= is_older;
        if is_older
            && turn.round == known.round
            && matches!(known.progress, Progress::Owed | Progress::Shelved)
        {
            known.progress = Progress::Settled;
        }
    }

    /// Records the listing of `peer`. Returns the greatest token of that peer.
    pub(crate) fn learn_listing(&mut self, peer: PeerId, listing: &Listing, now: Duration) -> u64 {
        let mut greatest = 0;
        for listed in &listing.epochs {
            let Some(token) = listed.token else {
                continue;
            };
            let Some(&(age, _)) = listed.starts.last() else {
                continue;
            };
            let epoch = listed.id;
            let round = listed.round;
            self.learn(
                Turn {
                    peer,
                    epoch,
                    token,
                    round,
                    age,
                },
                now,
            );
            self.known
                .entry(epoch)
                .and_modify(|turn| turn.listed_round = round);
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

    /// Returns whether a token below the listed token `greatest` has no known turn, once for each such token.
    pub(crate) fn take_skipped(&mut self, greatest: u64, now: Duration) -> bool {
        let unchecked = || {
            self.known
                .values()
                .filter(|turn| turn.token > self.checked && turn.token <= greatest)
        };
        let older = unchecked()
            .filter(|turn| turn.is_older)
            .map(|turn| turn.token);
        let mut base = older.max().unwrap_or(self.checked);
        let tokens: VecSet<u64> = unchecked()
            .map(|turn| turn.token)
            .filter(|token| *token > base)
            .collect();
        if base == 0
            && let Some(first @ 2..=MAX_COUNTED_TOKEN) = tokens.iter().copied().min()
        {
            base = first - 1;
            self.doubted = Some(now);
        }
        self.checked = self.checked.max(greatest);
        (tokens.len() as u64) < greatest.saturating_sub(base)
    }

    /// Records a lost peer. Returns whether that peer may have begun a further turn with its last token.
    pub(crate) fn lose(&mut self, peer: PeerId, now: Duration) -> bool {
        let turns = self
            .known
            .values()
            .filter(|turn| turn.peer == peer && turn.token > 0);
        let Some(last) = turns.max_by_key(|turn| (turn.token, turn.learned)) else {
            self.lost = Some(peer);
            return false;
        };
        let rules_out = |turn: &Known| {
            (turn.token > last.token && turn.token <= self.checked)
                && (turn.is_older || turn.learned + LOSS_DELAY < now)
        };
        last.progress == Progress::Settled
            && !last.is_reported
            && !self.known.values().any(rules_out)
    }

    /// Returns, at most once, a lost peer that may have had a turn before the first known turn.
    pub(crate) fn take_forerunner(&mut self, now: Duration) -> Option<PeerId> {
        let peer = self.lost?;
        (now <= self.doubted.take()? + LOSS_DELAY).then_some(peer)
    }

    /// Stops the reports about a turn of a peer that the consumer rejects. A subscription undoes this.
    pub(crate) fn mute(&mut self, epoch: u64) {
        self.known.entry(epoch).and_modify(|turn| {
            turn.is_reported |= matches!(turn.progress, Progress::Owed | Progress::Settled)
        });
    }

    pub(crate) fn counted(&self, epoch: u64) -> u64 {
        self.known.get(&epoch).map_or(0, |turn| turn.counted)
    }

    /// Records that the messages before `next` need no further event. Returns the number of newly counted messages.
    pub(crate) fn count(&mut self, epoch: u64, next: u64) -> u64 {
        let added = next.saturating_sub(self.counted(epoch));
        self.known
            .entry(epoch)
            .and_modify(|turn| turn.counted += added);
        added
    }

    pub(crate) fn is_owed(&self, epoch: u64) -> bool {
        self.progress(epoch) == Some(Progress::Owed)
    }

    /// The peers that must be asked for a turn, or be reported as gone.
    pub(crate) fn owing(&self, is_live: impl Fn(&PeerId) -> bool) -> Vec<PeerId> {
        let owed = self
            .known
            .values()
            .filter(|turn| turn.progress == Progress::Owed);
        owed.filter(|turn| !turn.is_reported || is_live(&turn.peer))
            .map(|turn| turn.peer)
            .collect()
    }

    /// The epochs of `peer` that are neither read to their end nor being read.
    pub(crate) fn open_at(&self, peer: PeerId) -> Vec<u64> {
        let open = self
            .known
            .iter()
            .filter(|(_, turn)| turn.peer == peer && turn.is_open());
        open.map(|(epoch, _)| *epoch).collect()
    }

    /// Records a subscription. Its epoch may turn out to be a turn only later.
    pub(crate) fn joined(&mut self, peer: PeerId, epoch: u64, now: Duration) {
        self.learn(
            Turn {
                peer,
                epoch,
                token: 0,
                round: 0,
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
        for known in self.known.values_mut() {
            if (known.peer, known.progress) == (peer, Progress::Reading) {
                match is_complete {
                    true => known.settle(),
                    false => known.progress = Progress::Broken,
                }
            }
        }
    }

    /// Records that the consumer has each message of the listed rounds, or the size of each gap.
    pub(crate) fn settle(&mut self, epoch: u64) {
        self.known.entry(epoch).and_modify(Known::settle);
    }

    /// Stops asking for the turns of a peer that the consumer does not admit.
    pub(crate) fn shelve(&mut self, peer: PeerId) {
        for known in self.known.values_mut() {
            if (known.peer, known.progress) == (peer, Progress::Owed) {
                known.progress = Progress::Shelved;
            }
        }
    }

    /// Gives up on an open turn that its node does not know. Returns whether to report that turn.
    pub(crate) fn give_up(&mut self, epoch: u64) -> bool {
        let Some(known) = self.known.get_mut(&epoch).filter(|turn| turn.is_open()) else {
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
        self.take(&|turn| turn.is_open() && turn.token < token && selects(turn.peer))
    }

    /// Returns a departed peer once for each turn that the consumer has never reached.
    pub(crate) fn take_unreached(&mut self, peer: PeerId) -> Vec<PeerId> {
        self.take(&|turn| turn.progress == Progress::Owed && turn.peer == peer)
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
        self.known.get(&epoch).map(|turn| turn.progress)
    }

    fn set(&mut self, epoch: u64, progress: Progress) {
        self.known
            .entry(epoch)
            .and_modify(|turn| turn.progress = progress);
    }
}

impl Known {
    fn settle(&mut self) {
        self.progress = match self.round > self.listed_round {
            true => Progress::Owed,
            false => Progress::Settled,
        };
    }

    fn is_open(&self) -> bool {
        matches!(self.progress, Progress::Owed | Progress::Broken)
    }
}
