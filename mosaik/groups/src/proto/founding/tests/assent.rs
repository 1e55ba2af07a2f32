//! A model of assent and memory: four writers that know of each other, and two founders.
//!
//! The longest search covers every set of working links, and every order in which the writers learn the others'
//! ballots. The patience may end at any point. Links do not break, so no lease ends.
//!
//! In a second search, gossip is slow: a writer knows only the writers to which it has a link.

use std::{assert_matches, time::Duration};

use mosaik_base::{compact::VecMap, id::PeerId};
use stateright::{Checker as _, Model, Property};

use super::{
    super::assent::{
        ATTEMPT, Assent, Ballot, Candidacy, Facts, LEASE, PATIENCE, Tie, Wait, Writer,
    },
    charter_id, member,
};

const WRITERS: usize = 4;
const LINKS: [(usize, usize); 6] = [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    at: usize,
    assent: Assent,
    tie: Option<Tie>,
    writers: VecMap<PeerId, Writer>,
}

impl Node {
    /// A writer that knows of all others, and reaches none.
    fn new(at: usize) -> Self {
        let others = (0..WRITERS).filter(|other| *other != at);
        Self {
            at,
            assent: Assent::new(0),
            tie: None,
            writers: others
                .map(|other| (member(other, 0).peer, Writer::default()))
                .collect(),
        }
    }

    fn learn(&mut self, from: usize, ballot: Option<Ballot>) {
        self.writers.insert(
            member(from, 0).peer,
            Writer {
                boot: ballot.map(|_| 0),
                ballot: ballot.unwrap_or_default(),
            },
        );
    }

    /// Returns the number of backers, if this writer may propose.
    fn update(&mut self, now: Duration) -> Result<usize, Wait> {
        let me = member(self.at, 0);
        let candidacy = match self
            .writers
            .iter()
            .find(|(_, writer)| writer.boot.is_some())
        {
            None => Candidacy::No,
            Some((lowest, _)) if *lowest < me.peer => Candidacy::Second,
            Some(_) => Candidacy::First,
        };
        let facts = Facts {
            now,
            me,
            founders: 2,
            candidacy,
            tie: self.tie,
            is_searching: false,
            has_named_founders: false,
            writers: &self.writers,
        };
        self.assent.update(&facts).map(|backers| backers.len())
    }
}

struct Writers {
    /// The writer that remembers a charter, if any.
    holder: Option<usize>,
    /// Whether the writers know of each other without a link.
    has_catalog: bool,
    most_links: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    now: Duration,
    nodes: Vec<Node>,
}

impl State {
    fn proposers(&self) -> impl Iterator<Item = &Node> {
        self.nodes
            .iter()
            .filter(|node| node.tie == Some(Tie::Bound))
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Learn { at: usize, from: usize },
    LosePatience,
}

impl Model for Writers {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let tie = |at| (self.holder == Some(at)).then(|| Tie::Holds(charter_id(1)));
        let with_links = |set: usize| {
            let mut nodes: Vec<_> = (0..WRITERS)
                .map(|at| Node {
                    tie: tie(at),
                    ..Node::new(at)
                })
                .collect();
            for (_, &(a, b)) in LINKS
                .iter()
                .enumerate()
                .filter(|(bit, _)| set >> bit & 1 == 1)
            {
                for (at, from) in [(a, b), (b, a)] {
                    nodes[at].learn(
                        from,
                        Some(Ballot {
                            tie: tie(from),
                            ..Ballot::default()
                        }),
                    );
                }
            }
            for node in &mut nodes {
                node.writers
                    .retain(|_, writer| self.has_catalog || writer.boot.is_some());
            }
            assert!(
                nodes
                    .iter_mut()
                    .all(|node| node.update(Duration::ZERO).is_err())
            );
            State {
                now: Duration::ZERO,
                nodes,
            }
        };
        // Three links that leave no writer alone connect all four.
        let is_connected = |state: &State| {
            let links = state.nodes.iter().map(|node| node.writers.len());
            links.clone().all(|count| count > 0) && links.sum::<usize>() >= 6
        };
        let sets =
            (0..1_usize << LINKS.len()).filter(|links| links.count_ones() <= self.most_links);
        sets.map(with_links).filter(is_connected).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let pairs = LINKS.into_iter().flat_map(|(a, b)| [(a, b), (b, a)]);
        let linked = pairs.filter(|(at, from)| {
            let writer = state.nodes[*at].writers.get(&member(*from, 0).peer);
            writer.is_some_and(|writer| writer.boot.is_some())
        });
        actions.extend(linked.map(|(at, from)| Action::Learn { at, from }));
        actions.extend((self.has_catalog && state.now.is_zero()).then_some(Action::LosePatience));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        let Action::Learn { at, from } = action else {
            return Some(State {
                now: PATIENCE,
                ..next
            });
        };
        let node = &mut next.nodes[at];
        let mut ballot = state.nodes[from].assent.ballot();
        // Only the proposer reads a confirmation. Without the other copies, the search has far fewer states.
        ballot.confirms &= ballot
            .backs
            .is_some_and(|(proposer, _)| proposer == member(at, 0));
        node.learn(from, Some(ballot));
        if node.update(state.now).is_ok() {
            node.tie = Some(Tie::Bound);
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one proposer", |_, state: &State| {
                state.proposers().count() <= 1
            }),
            Property::always(
                "no proposer is or reaches a holder",
                |model: &Self, state: &State| {
                    let is_apart = |node: &Node, holder| {
                        node.at != holder && node.writers[&member(holder, 0).peer].boot.is_none()
                    };
                    model
                        .holder
                        .is_none_or(|holder| state.proposers().all(|node| is_apart(node, holder)))
                },
            ),
            Property::sometimes("a proposal", |_, state: &State| {
                state.proposers().count() == 1
            }),
        ]
    }
}

fn check_one_proposer(most_links: u32) {
    for (holder, has_catalog) in [
        (None, true),
        (Some(0), true),
        (Some(3), true),
        (None, false),
    ] {
        let writers = Writers {
            holder,
            has_catalog,
            most_links,
        };
        writers.checker().spawn_dfs().join().assert_properties();
    }
}

#[test]
#[ignore = "long"]
fn writers_with_four_links_have_one_proposer() {
    check_one_proposer(4);
}

#[test]
#[ignore = "a long search, to be run by hand"]
fn longest_writers_with_any_links_have_one_proposer() {
    check_one_proposer(6);
}

fn asks() -> Option<Ballot> {
    Some(Ballot {
        asks: Some(1),
        ..Ballot::default()
    })
}

#[test]
fn backer_of_lost_proposer_waits_for_lease_and_bound_founders() {
    let mut node = Node::new(3);
    let bound = Some(Ballot {
        tie: Some(Tie::Bound),
        ..Ballot::default()
    });
    for (now, from, ballot, backs) in [
        (Duration::ZERO, 1, asks(), 1),
        (Duration::ZERO, 0, asks(), 1),
        (LEASE / 2, 1, None, 1),
        (LEASE / 2, 2, bound, 1),
        (LEASE * 5, 2, bound, 1),
        (LEASE * 5, 2, None, 1),
        (LEASE * 6, 2, None, 0),
    ] {
        node.learn(from, ballot);
        assert!(node.update(now).is_err());
        assert_eq!(
            node.assent.ballot().backs,
            Some((member(backs, 0), 1)),
            "at {now:?}"
        );
    }
}

#[test]
fn proposer_needs_majority_after_patience_and_then_pauses() {
    let mut node = Node::new(0);
    let backs = Some(Ballot {
        backs: Some((member(0, 0), 1)),
        confirms: true,
        ..Ballot::default()
    });
    node.learn(1, backs);
    assert!(node.update(Duration::ZERO).is_err());
    let mut half = node.clone();
    assert_matches!(half.update(PATIENCE), Err(Wait::Assent { missing, .. }) if missing.len() == 2);
    assert_eq!(
        (half.update(ATTEMPT), half.assent.ballot().asks),
        (Err(Wait::Idle), None)
    );
    node.learn(2, backs);
    assert!(node.update(PATIENCE / 2).is_err());
    assert_eq!(node.update(PATIENCE), Ok(3));
}
