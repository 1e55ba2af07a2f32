//! The latest turn of each peer on each topic, also after that peer has left the catalog.
//!
//! Any node may lead next, and then tells the consumers about its predecessors. So a node notes all topics.

use std::collections::BTreeMap;

use crate::{
    id::{PeerId, TopicId},
    rt::{self, Instant},
    streams::proto::turns::Turn,
};

/// Maximum number of topics. An arbitrary topic gives way.
const MAX_TOPICS: usize = 32_768;
/// Maximum number of peers for one topic. The turn that was noticed first gives way.
const MAX_PEERS: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct NoticedTurns(BTreeMap<TopicId, Vec<Noticed>>);

#[derive(Debug)]
struct Noticed {
    peer: PeerId,
    epoch: u64,
    token: u64,
    at: Instant,
}

impl NoticedTurns {
    /// Returns whether the turn is new.
    pub(crate) fn note(&mut self, topic: TopicId, peer: PeerId, token: u64, epoch: u64) -> bool {
        if self.0.len() == MAX_TOPICS && !self.0.contains_key(&topic) {
            self.0.pop_first();
        }
        let turns = self.0.entry(topic).or_default();
        if turns.iter().any(|it| it.epoch == epoch) {
            return false;
        }
        turns.retain(|it| it.peer != peer);
        if turns.len() == MAX_PEERS {
            turns.remove(0);
        }
        let at = rt::now();
        turns.push(Noticed {
            peer,
            epoch,
            token,
            at,
        });
        true
    }

    pub(crate) fn of(&self, topic: &TopicId) -> Vec<Turn> {
        let turn = |it: &Noticed| Turn {
            peer: it.peer,
            epoch: it.epoch,
            token: it.token,
            age: it.at.elapsed(),
        };
        self.0.get(topic).into_iter().flatten().map(turn).collect()
    }
}
