//! A model of several established charters that meet, under crashes, restarts, and stale, delayed
//! or duplicated claims.
//!
//! A peer that founded several charters runs one at a time, as if its disk were swapped. A charter
//! can commit while a majority of its founders runs it. Any past claim may be delivered, and any
//! proposed entry committed, at any time and repeatedly. The production rules decide which charter
//! ends and which charter a newcomer joins.

use std::{collections::BTreeSet, time::Duration};

use stateright::{Checker, Model, Property};

use super::{
    super::{
        charter::{Charter, Terms},
        verdict::{Rival, ends_for, joins_first, joins_instead, may_end_for, takes_effect},
    },
    GROUP, charter_id, member,
};
use crate::proto::timing::Timing;

/// The bounds of a model run.
#[derive(Clone, Copy, Debug)]
struct Plan {
    /// The peers that founded each charter, the oldest first.
    founders: &'static [[usize; 3]],
    /// Total number of restarts of stopped peers.
    starts: usize,
    /// Number of admin requests to end a charter.
    admin_requests: usize,
    /// Whether the group is in development mode.
    unattended: bool,
    /// Whether a node outside all memberships takes part.
    newcomer: bool,
}

const TWO: Plan = Plan {
    founders: &[[0, 1, 2], [2, 3, 4]],
    starts: 2,
    admin_requests: 0,
    unattended: false,
    newcomer: false,
};

/// One charter's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Log {
    commands: bool,
    /// The winner, if this charter has ended.
    ended: Option<usize>,
    /// Whether an admin request ended the charter.
    ordered: bool,
}

/// A claim about a charter that had a quorum: its index, and whether it had commands.
type Claimed = (usize, bool);

/// An entry that ends a charter. `ordered` is true if an operator requested it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct End {
    of: usize,
    winner: usize,
    empty: bool,
    ordered: bool,
}

/// A node outside all memberships.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Newcomer {
    joined: Option<usize>,
    online: bool,
    /// Whether the node's users saw a second history while the first still existed.
    misled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    logs: Vec<Log>,
    /// The charter that each peer runs.
    runs: Vec<Option<usize>>,
    claimed: BTreeSet<Claimed>,
    proposed: BTreeSet<End>,
    newcomer: Newcomer,
    starts: usize,
    admin_requests: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Stop(usize),
    Start(usize, usize),
    Command(usize),
    Claim(usize),
    Propose(usize, Claimed),
    AdminRequest(usize, Claimed),
    Commit(End),
    /// The newcomer receives its first announcement.
    FirstAnnouncement(usize),
    /// The newcomer compares all announced charters.
    Compare,
    /// The newcomer comes online under the charter that it joined.
    Online,
    /// The leader treats the newcomer as a different member, so the newcomer starts over.
    StartOver,
}

impl State {
    fn has_quorum(&self, charter: usize) -> bool {
        self.runs.iter().filter(|r| **r == Some(charter)).count() >= 2
    }

    /// Whether commands are acknowledged.
    fn serves(&self, charter: usize) -> bool {
        self.has_quorum(charter) && self.logs[charter].ended.is_none()
    }

    fn is_announced(&self, charter: usize) -> bool {
        self.runs.contains(&Some(charter))
    }

    /// A charter as its members describe it now.
    fn described(&self, charter: usize) -> Rival {
        rival(charter, self.serves(charter), self.logs[charter].commands)
    }

    /// The charter that the newcomer joins if it starts over.
    fn after_start_over(&self) -> Option<usize> {
        let announced = (0..self.logs.len()).filter(|c| self.is_announced(*c));
        let announced: Vec<Rival> = announced.map(|charter| self.described(charter)).collect();
        let kept = self.newcomer.joined.filter(|_| self.newcomer.online);
        let first = joins_first(&announced, kept.map(charter_id))?;
        (0..self.logs.len()).find(|c| charter_id(*c) == first.charter.charter_id)
    }

    /// The charter that the newcomer joins after comparing all announcements.
    fn after_compare(&self) -> Option<usize> {
        let joined = self.newcomer.joined?;
        let others = (0..self.logs.len()).filter(|c| *c != joined && self.is_announced(*c));
        let others: Vec<Rival> = others.map(|charter| self.described(charter)).collect();
        let better = joins_instead(&self.described(joined), self.newcomer.online, &others);
        better.map_or(Some(joined), |better| {
            (0..self.logs.len()).find(|c| charter_id(*c) == better.charter.charter_id)
        })
    }
}

/// A claimed charter. Younger charters have served longer, because they were not interrupted.
fn rival(charter: usize, serves: bool, commands: bool) -> Rival {
    let mut rival = Rival::silent(Charter {
        charter_id: charter_id(charter),
        group: GROUP,
        founders: BTreeSet::from([member(charter, 0)]),
        parent: None,
        generation: 0,
        round: 1,
        timing: Timing::default(),
        terms: Terms::default(),
    });
    rival.commands = commands;
    if serves {
        rival.served = Duration::from_secs(10 * (charter as u64 + 1));
    }
    rival
}

impl Plan {
    /// The entry, if any, that charter `of` may propose after it receives a claim.
    fn end(&self, state: &State, of: usize, claimed: Claimed, ordered: bool) -> Option<End> {
        let (winner, commands) = claimed;
        let other = rival(winner, true, commands);
        let ours = state.logs[of].commands;
        let ends = match ordered {
            true => may_end_for(&other),
            false => ends_for(charter_id(of), ours, &other, self.unattended),
        };
        let end = End {
            of,
            winner,
            empty: !ours && !ordered,
            ordered,
        };
        (ends && winner != of && state.serves(of) && !state.proposed.contains(&end)).then_some(end)
    }

    fn newcomer_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let Some(joined) = state.newcomer.joined else {
            let announced = (0..state.logs.len()).filter(|c| state.is_announced(*c));
            actions.extend(announced.map(Action::FirstAnnouncement));
            return;
        };
        actions.push(Action::Compare);
        if state.serves(joined) {
            actions.extend([Action::Online, Action::StartOver]);
        }
    }
}

impl Model for Plan {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let peers = self
            .founders
            .iter()
            .flatten()
            .max()
            .map_or(0, |last| last + 1);
        vec![State {
            logs: vec![Log::default(); self.founders.len()],
            runs: (0..peers)
                .map(|peer| self.founders.iter().position(|f| f.contains(&peer)))
                .collect(),
            claimed: BTreeSet::new(),
            proposed: BTreeSet::new(),
            newcomer: Newcomer::default(),
            starts: self.starts,
            admin_requests: self.admin_requests,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (peer, runs) in state.runs.iter().enumerate() {
            let founded = (0..state.logs.len()).filter(|c| self.founders[*c].contains(&peer));
            match runs {
                Some(_) if state.starts > 0 => actions.push(Action::Stop(peer)),
                None if state.starts > 0 => actions.extend(founded.map(|c| Action::Start(peer, c))),
                _ => {}
            }
        }
        for of in (0..state.logs.len()).filter(|c| state.serves(*c)) {
            actions.extend([Action::Command(of), Action::Claim(of)]);
            for claimed in &state.claimed {
                if self.end(state, of, *claimed, false).is_some() {
                    actions.push(Action::Propose(of, *claimed));
                }
                if state.admin_requests > 0 && self.end(state, of, *claimed, true).is_some() {
                    actions.push(Action::AdminRequest(of, *claimed));
                }
            }
        }
        let due = state.proposed.iter().filter(|end| state.serves(end.of));
        actions.extend(due.copied().map(Action::Commit));
        if self.newcomer {
            self.newcomer_actions(state, actions);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Stop(peer) => state.runs[peer] = None,
            Action::Start(peer, charter) => {
                state.starts -= 1;
                state.runs[peer] = Some(charter);
            }
            Action::Command(of) => state.logs[of].commands = true,
            Action::Claim(of) => {
                state.claimed.insert((of, state.logs[of].commands));
            }
            Action::Propose(of, claimed) => {
                state.proposed.extend(self.end(last, of, claimed, false));
            }
            Action::AdminRequest(of, claimed) => {
                state.admin_requests -= 1;
                state.proposed.extend(self.end(last, of, claimed, true));
            }
            Action::Commit(end) => {
                let log = &mut state.logs[end.of];
                if takes_effect(end.empty, log.commands) {
                    log.ended = Some(end.winner);
                    log.ordered = end.ordered;
                }
            }
            Action::FirstAnnouncement(charter) => state.newcomer.joined = Some(charter),
            Action::Compare | Action::StartOver => {
                let before = state.newcomer;
                let now = match action {
                    Action::StartOver => state.after_start_over(),
                    _ => state.after_compare(),
                };
                if now != before.joined {
                    state.newcomer.joined = now;
                    state.newcomer.online = false;
                    state.newcomer.misled |= before.online;
                }
            }
            Action::Online => state.newcomer.online = true,
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("one charter continues", |_, state| {
                state.logs.iter().any(|log| log.ended.is_none())
            }),
            Property::<Self>::always("commands end only on request", |plan, state| {
                let mut ended = state.logs.iter().filter(|log| log.ended.is_some());
                plan.unattended || ended.all(|log| log.ordered || !log.commands)
            }),
            Property::<Self>::always("a majority keeps committing", |plan, state| {
                let mut charters = 0..state.logs.len();
                plan.unattended
                    || charters.all(|c| {
                        let log = state.logs[c];
                        !(state.has_quorum(c) && log.commands) || state.serves(c) || log.ordered
                    })
            }),
            Property::<Self>::always("no newcomer waits next to a quorum", |_, state| {
                let serving = (0..state.logs.len()).any(|c| state.serves(c));
                let waits = |joined: usize| !state.serves(joined) && serving;
                state.newcomer.online || !state.after_compare().is_some_and(waits)
            }),
            Property::<Self>::always("one history", |_, state| !state.newcomer.misled),
            Property::<Self>::always("no cycle", |_, state| {
                (0..state.logs.len()).all(|first| {
                    let next = |charter: &usize| state.logs[*charter].ended;
                    let ends = std::iter::successors(Some(first), next);
                    ends.take(state.logs.len() + 1).count() <= state.logs.len()
                })
            }),
            Property::<Self>::sometimes("an empty charter ends", |_, state| {
                state.logs.iter().any(|log| log.ended.is_some())
            }),
        ]
    }
}

#[expect(
    clippy::print_stdout,
    reason = "how much was explored is worth knowing"
)]
fn check(name: &str, plan: Plan) {
    let checker = plan.checker().threads(2).spawn_bfs().join();
    println!("{name}: {} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn two_charters_keep_a_winner_and_all_commands() {
    check("two charters", TWO);
    check(
        "two charters, an admin request",
        Plan {
            admin_requests: 1,
            starts: 1,
            ..TWO
        },
    );
    check(
        "two charters, development",
        Plan {
            unattended: true,
            starts: 1,
            ..TWO
        },
    );
}

#[test]
fn newcomer_finds_quorum_and_sees_one_history() {
    check(
        "a newcomer",
        Plan {
            newcomer: true,
            starts: 1,
            ..TWO
        },
    );
}

#[test]
#[ignore = "long"]
fn longest_three_charters_never_end_in_a_cycle() {
    let three = Plan {
        founders: &[[0, 1, 2], [2, 3, 4], [4, 5, 6]],
        starts: 1,
        ..TWO
    };
    check("three charters", three);
    check(
        "three charters, development",
        Plan {
            unattended: true,
            ..three
        },
    );
}
