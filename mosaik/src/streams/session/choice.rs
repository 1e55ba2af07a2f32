//! Chooses the epoch and the position of a consumer's next subscription, and reports the turns that it has missed.

use crate::{
    id::PeerId,
    streams::{
        consumer::receive_queue::ReceiveQueue,
        proto::{
            subscription::Position,
            turns::{Epoch, Listing},
        },
    },
};

/// The place at which one attempt asks to start.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// The turn to read from its first datum. Without such a turn, the consumer resumes at its position.
    turn: Option<Epoch>,
    /// The epochs that the choice has considered, if there was a listing.
    listed: Option<Vec<u64>>,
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
        }
        let epochs = listing.as_ref().map_or(&[][..], |it| &it.epochs);
        let find = |id| epochs.iter().find(|it| it.id == id);
        for &epoch in open {
            if find(epoch).is_none() && turns.give_up(epoch) {
                queue.report_unknown_gaps(&[peer]);
            }
        }
        let listed = listing
            .is_some()
            .then(|| epochs.iter().map(|it| it.id).collect());
        if let Some(position) = queue.position_at(&peer).filter(|_| queue.share().is_none())
            && let Some(epoch) = find(position.epoch)
        {
            if epoch.length.is_none_or(|length| position.next < length) {
                return Self { turn: None, listed };
            }
            turns.settle(epoch.id);
        }
        for epoch in epochs {
            let is_readable = epoch.is_served && epoch.token >= Some(queue.fence());
            match epoch.length {
                _ if !turns.is_owed(epoch.id) => {}
                Some(length) if length == 0 || !is_readable => {
                    turns.settle(epoch.id);
                    queue.report_missed_turn(peer, length);
                }
                _ => {
                    return Self {
                        turn: Some(*epoch),
                        listed,
                    };
                }
            }
        }
        Self { turn: None, listed }
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.turn.map(|turn| Position {
            epoch: turn.id,
            next: 0,
        })
    }

    /// Whether the producers have changed since the listing, so that a subscription to `epoch` could skip datums.
    pub(super) fn is_outdated_by(&self, epoch: u64, queue: &ReceiveQueue) -> bool {
        let is_other = self.turn.is_none_or(|turn| turn.id != epoch);
        let is_unlisted = self.listed.as_ref().is_some_and(|it| !it.contains(&epoch));
        is_other && (is_unlisted || queue.turns().is_owed(epoch))
    }

    /// Skips a closed turn that has refused the consumer, so that this turn delays no later turn.
    pub(super) fn refused(&self, queue: &ReceiveQueue, peer: PeerId) {
        let mut turns = queue.turns();
        if let Some(Epoch {
            id,
            length: Some(length),
            ..
        }) = self.turn
            && turns.is_owed(id)
        {
            turns.settle(id);
            queue.report_missed_turn(peer, length);
        }
    }
}
