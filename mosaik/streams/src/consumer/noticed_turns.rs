//! The latest turns on each topic, and the peers that may have vanished with an unannounced turn.
//!
//! Any node may lead next, and then tells the consumers about its predecessors. So a node notes all topics.

use std::collections::{BTreeMap, VecDeque};

use mosaik_base::{
    id::{PeerId, TopicId},
    rt::{self, Instant},
};

use crate::proto::turns::Turn;

/// Maximum number of topics. An arbitrary topic gives way.
const MAX_TOPICS: usize = 32_768;
/// Maximum number of turns for one topic. The turn that was noticed first gives way.
const MAX_TURNS: usize = 64;
/// Maximum number of lost peers. The oldest loss gives way.
const MAX_LOST: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct NoticedTurns {
    topics: BTreeMap<TopicId, Vec<Noticed>>,
    /// The latest loss comes first.
    lost: VecDeque<PeerId>,
    /// The number of all losses so far.
    pub(crate) losses: usize,
}

#[derive(Debug)]
struct Noticed {
    peer: PeerId,
    epoch: u64,
    token: u64,
    round: u64,
    at: Instant,
}

impl NoticedTurns {
    /// Returns whether the turn is new.
    pub(crate) fn note(
        &mut self,
        topic: TopicId,
        peer: PeerId,
        [token, epoch, round]: [u64; 3],
    ) -> bool {
        if self.topics.len() == MAX_TOPICS && !self.topics.contains_key(&topic) {
            self.topics.pop_first();
        }
        let turns = self.topics.entry(topic).or_default();
        if turns
            .iter()
            .any(|turn| turn.epoch == epoch && turn.round >= round)
        {
            return false;
        }
        turns.retain(|turn| turn.epoch != epoch);
        if turns.len() == MAX_TURNS {
            turns.remove(0);
        }
        let at = rt::now();
        turns.push(Noticed {
            peer,
            epoch,
            token,
            round,
            at,
        });
        true
    }

    /// Records that a peer has restarted or become unreachable without leaving.
    pub(crate) fn lose(&mut self, peer: PeerId) {
        self.lost.push_front(peer);
        self.lost.truncate(MAX_LOST);
        self.losses += 1;
    }

    /// The peers that were lost after the first `seen` losses. Advances `seen`.
    pub(crate) fn lost_after(&self, seen: &mut usize) -> Vec<PeerId> {
        let unseen = self.losses - std::mem::replace(seen, self.losses);
        self.lost.iter().take(unseen).copied().collect()
    }

    pub(crate) fn of(&self, topic: &TopicId) -> Vec<Turn> {
        let turn = |noticed: &Noticed| Turn {
            peer: noticed.peer,
            epoch: noticed.epoch,
            token: noticed.token,
            round: noticed.round,
            age: noticed.at.elapsed(),
        };
        self.topics
            .get(topic)
            .into_iter()
            .flatten()
            .map(turn)
            .collect()
    }
}
