//! Chooses the epoch and the position of a consumer's next subscription, and reports the turns that it has missed.

use mosaik_base::id::PeerId;
use mosaik_net::transport::CloseCode;

use crate::{
    consumer::receive_queue::ReceiveQueue,
    proto::{
        fence::Fence,
        subscription::Position,
        turns::{Epoch, Listing, Turns},
    },
};

/// The place at which one attempt asks to start.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// The first owed message of a turn. Without such a turn, the consumer resumes at its position.
    pub(super) position: Option<Position>,
    /// The length of that turn, if its producer has closed.
    length: Option<u64>,
    /// The epochs and rounds that the consumer can join without skipping messages, if there was a listing.
    pub(super) joinable: Option<Vec<(u64, u64)>>,
}

impl Choice {
    /// `open` has the peer's open turns from before the listing was requested. A peer without turns has no listing.
    pub(super) fn new(
        queue: &ReceiveQueue,
        peer: PeerId,
        open: &[u64],
        listing: Option<Listing>,
    ) -> Self {
        let mut turns = queue.turns();
        if let Some(listing) = &listing {
            let token = turns.learn_listing(peer, listing, queue.age());
            queue.report_unknown_gaps(&turns.take_superseded(token, |other| other != peer));
            let skipped = turns.take_skipped(token, queue.age()).then_some(peer);
            queue.report_unknown_gaps(turns.take_forerunner(queue.age()).or(skipped).as_slice());
        }
        let epochs = listing.as_ref().map_or(&[][..], |listing| &listing.epochs);
        let find = |id| epochs.iter().find(|epoch| epoch.id == id);
        for &epoch in open {
            if find(epoch).is_none() && turns.give_up(epoch) {
                queue.report_unknown_gaps(&[peer]);
            }
        }
        if listing.is_none() {
            return Self::default();
        }
        let position = queue.position_at(&peer);
        let resumed = position.and_then(|position| {
            let epoch = find(position.epoch)?;
            match epoch.length {
                Some(_) if queue.share().is_some() => None,
                Some(length) if position.next >= length => {
                    turns.count(epoch.id, length);
                    turns.settle(epoch.id);
                    None
                }
                _ => Some(epoch.id),
            }
        });
        let mut choice = match resumed {
            Some(_) => Self::default(),
            None => Self::first_owed(queue, &mut turns, peer, epochs),
        };
        let is_free = |epoch: &&Epoch| {
            epoch.has_jobs
                || epoch.token.is_none()
                || epoch.length.is_none() && !turns.is_owed(epoch.id)
        };
        let free = epochs.iter().filter(is_free);
        let asked = choice.position.map(|position| position.epoch).or(resumed);
        choice.joinable = Some(
            free.chain(asked.and_then(find))
                .map(|epoch| (epoch.id, epoch.round))
                .collect(),
        );
        choice
    }

    /// Chooses the oldest owed turn that can be read, and reports the owed turns before that turn.
    fn first_owed(queue: &ReceiveQueue, turns: &mut Turns, peer: PeerId, epochs: &[Epoch]) -> Self {
        for epoch in epochs {
            if !turns.is_owed(epoch.id) {
                continue;
            }
            // A worker has no place in the sequence, so it asks for the whole turn.
            let mut next = 0;
            if queue.share().is_none() {
                let younger = epoch.starts.iter().find(|(age, _)| *age <= queue.age());
                turns.count(
                    epoch.id,
                    younger
                        .or(epoch.starts.last())
                        .map_or(0, |(_, first)| *first),
                );
                next = turns.counted(epoch.id);
            }
            let issuer = epoch.issuer;
            let is_current = |token| !queue.is_fenced(Fence { token, issuer });
            let is_readable = epoch.is_served && epoch.token.is_some_and(is_current);
            match epoch.length {
                Some(length) if length <= next || !is_readable => {
                    queue.report_missed_turn(peer, turns.count(epoch.id, length));
                    // Open jobs can still be lost.
                    if !epoch.has_jobs {
                        turns.settle(epoch.id);
                    }
                }
                length => {
                    return Self {
                        position: Some(Position {
                            epoch: epoch.id,
                            next,
                        }),
                        length,
                        joinable: None,
                    };
                }
            }
        }
        Self::default()
    }

    /// Whether the producers have changed since the choice, so that a subscription to `epoch` could skip messages.
    pub(super) fn is_outdated_by(&self, epoch: u64, queue: &ReceiveQueue) -> bool {
        match &self.joinable {
            Some(joinable) => joinable.iter().all(|(id, _)| *id != epoch),
            None => queue.turns().is_owed(epoch),
        }
    }

    /// Skips a closed turn that has refused the consumer for good, so that this turn delays no later turn.
    pub(super) fn refused(&self, queue: &ReceiveQueue, peer: PeerId, code: CloseCode) {
        let mut turns = queue.turns();
        if let (Some(Position { epoch, .. }), Some(length)) = (self.position, self.length)
            && code != CloseCode::NoCapacity
            && turns.is_owed(epoch)
        {
            turns.settle(epoch);
            queue.report_missed_turn(peer, turns.count(epoch, length));
        }
    }
}
