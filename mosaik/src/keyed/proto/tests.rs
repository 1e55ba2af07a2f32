//! A search through all runs of one key with two founders among three hosts, and tables for the limits.
//!
//! The directory and the duties are the code that ships. A founding is one step of two hosts with permits.

use std::collections::{BTreeSet, HashSet};

use mosaik_base::id::{
    PeerId,
    keyed::{MAX_HOSTED, MAX_KEYS},
};

use super::{
    directory::{Change, Denial, Directory, Generation, Outcome, Plan, Step, Terms},
    duty::{Duty, Record, Stage, duty},
    placement::{Candidate, Shortage},
};

const KEY: &str = "7";
const HOSTS: usize = 3;
const PAIRS: [[usize; 2]; 3] = [[0, 1], [1, 2], [0, 2]];

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Host {
    record: Option<Record>,
    has_permit: bool,
    /// The charter of the host's log.
    log: Option<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    directory: Directory,
    hosts: [Host; HOSTS],
    /// The duty that the first host has read before a pause.
    paused: Option<Duty>,
    /// The plan of a creator that has asked the hosts.
    plan: Option<Plan>,
    charters: u8,
    served: BTreeSet<u8>,
    has_forgotten: bool,
    is_deleted: bool,
    left: Budget,
}

/// The events that may still happen, and the rules that are switched off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Budget {
    plans: u8,
    wipes: u8,
    /// The directory is restored, as it is or from before the key, or it is lost.
    restores: u8,
    deletes: u8,
    serves_unconfirmed: bool,
    skips_survey: bool,
}

fn peer(host: usize) -> PeerId {
    PeerId::from_bytes([host as u8; 32])
}

fn plan(
    directory: &Directory,
    key: &str,
    founders: usize,
    hosts: impl IntoIterator<Item = usize>,
) -> Plan {
    let candidate = |host| Candidate {
        peer: peer(host),
        zone: Some((host % 3).to_string()),
        load: 0,
        is_willing: true,
    };
    Plan {
        seen: (
            directory.epoch,
            directory.entries.get(key).map(|entry| entry.generation),
        ),
        terms: Terms {
            founders,
            needs_import: false,
        },
        candidates: hosts.into_iter().map(candidate).collect(),
    }
}

impl World {
    /// A denial changes nothing, so the search continues from the same state.
    fn commit(&mut self, change: Change) -> bool {
        let random = 1 + Generation::from(self.left.plans + 10 * self.left.restores);
        self.directory.apply(change, 0, random).is_ok()
    }

    fn duty(&self, at: usize) -> Duty {
        duty(&self.directory, peer(at), KEY, self.hosts[at].record)
    }

    fn carry_out(&mut self, at: usize, duty: Duty) {
        let host = &mut self.hosts[at];
        match duty {
            Duty::Store(record) => {
                host.record = Some(record);
                host.has_permit = false;
            }
            Duty::Commit(change) => _ = self.commit(change),
            Duty::Found if host.log.is_none() => host.has_permit = true,
            Duty::Found => {
                let generation = host.record.unwrap().generation;
                self.commit(Change::Step(KEY.into(), generation, Step::Founded));
            }
            Duty::Erase => {
                let has_served = host
                    .log
                    .is_some_and(|generation| self.served.contains(&generation));
                let is_sound = !self.left.serves_unconfirmed && !self.left.skips_survey;
                *host = Host::default();
                assert!(
                    !has_served || self.is_deleted || !is_sound,
                    "a served log is erased: {self:?}"
                );
            }
            Duty::Rest | Duty::Serve(_) => {}
        }
    }

    /// Lets two members of one generation found, copy a log, or serve.
    fn meet(&mut self, pair: [usize; 2]) {
        let [a, b] = self.hosts.get_disjoint_mut(pair).unwrap();
        let Some(first) = a.record else {
            return;
        };
        let Some(second) = b.record else {
            return;
        };
        let stages = [first.stage, second.stage];
        if first.generation != second.generation || stages.contains(&Stage::SetAside) {
            return;
        }
        match a.log.or(b.log) {
            None if a.has_permit && b.has_permit => {
                self.charters += 1;
                a.log = Some(self.charters);
            }
            Some(log) if a.log != b.log => {
                a.log = a.log.or(Some(log));
                b.log = b.log.or(Some(log));
            }
            Some(log) if stages.contains(&Stage::Founded) || self.left.serves_unconfirmed => {
                _ = self.served.insert(log)
            }
            _ => {}
        }
    }

    /// After the directory has forgotten the key, all hosts must be live. Before, any may be away.
    fn survey(&mut self, pair: [usize; 2]) {
        let mut records = self.hosts.iter().filter_map(|host| host.record);
        let is_held = self.has_forgotten
            && !self.left.skips_survey
            && records.any(|record| record.stage != Stage::Planned);
        if !is_held && self.left.plans > 0 && self.plan.is_none() {
            self.left.plans -= 1;
            self.plan = Some(plan(&self.directory, KEY, 2, pair));
        }
    }

    fn restore(&mut self, older: Directory) {
        // A host that pauses across the restore counts as away, which is the documented risk.
        if self.left.restores > 0 && self.paused.is_none() {
            self.left.restores -= 1;
            self.directory = older;
            self.directory.after_import(1);
            self.has_forgotten = !self.directory.entries.contains_key(KEY);
        }
    }

    fn successors(&self) -> Vec<Self> {
        let mut all = Vec::new();
        let mut add = |step: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            step(&mut next);
            all.extend((next != *self).then_some(next));
        };
        add(&|world| match world.paused.take() {
            Some(duty) => world.carry_out(0, duty),
            None => {
                world.paused =
                    Some(world.duty(0)).filter(|duty| !matches!(duty, Duty::Rest | Duty::Serve(_)))
            }
        });
        for (at, pair) in PAIRS.into_iter().enumerate() {
            if at > 0 {
                add(&|world| world.carry_out(at, world.duty(at)));
            }
            add(&|world| world.meet(pair));
            add(&|world| world.survey(pair));
            if self.left.wipes > 0 && self.hosts[at].record.is_some() {
                add(&|world| {
                    world.left.wipes -= 1;
                    world.hosts[at] = Host::default();
                    world.paused.take_if(|_| at == 0);
                });
            }
        }
        if let Some(plan) = &self.plan {
            add(&|world| {
                world.plan = None;
                world.commit(Change::Plan(KEY.into(), plan.clone()));
            });
        }
        if let Some(entry) = self
            .directory
            .entries
            .get(KEY)
            .filter(|_| self.left.deletes > 0)
        {
            add(&|world| {
                world.is_deleted = world.commit(Change::Step(
                    KEY.into(),
                    entry.generation,
                    Step::Delete(None),
                ))
            });
        }
        if self.directory.check_whole().is_err() {
            add(&|world| _ = world.commit(Change::Adopt));
        }
        let mut earlier = self.directory.clone();
        earlier.entries.clear();
        for older in [&self.directory, &earlier, &Directory::default()] {
            add(&|world| world.restore(older.clone()));
        }
        all
    }
}

/// The most histories that serve in any run, up to two.
fn histories(left: Budget) -> usize {
    let mut open = vec![World {
        left,
        ..World::default()
    }];
    let mut seen = HashSet::new();
    let mut most = 0;
    while let Some(world) = open.pop().filter(|_| most < 2) {
        most = most.max(world.served.len());
        open.extend(
            world
                .successors()
                .into_iter()
                .filter(|world| seen.insert(world.clone())),
        );
    }
    most
}

#[test]
#[ignore = "long"]
fn one_history_serves_in_all_runs() {
    let sound = Budget {
        plans: 2,
        ..Budget::default()
    };
    for (left, expected) in [
        (Budget { wipes: 2, ..sound }, 1),
        (
            Budget {
                restores: 1,
                ..sound
            },
            1,
        ),
        (
            Budget {
                deletes: 1,
                ..sound
            },
            1,
        ),
        (
            Budget {
                serves_unconfirmed: true,
                ..sound
            },
            2,
        ),
        (
            Budget {
                restores: 1,
                skips_survey: true,
                ..sound
            },
            2,
        ),
    ] {
        assert_eq!(histories(left), expected, "{left:?}");
    }
}

fn create(directory: &mut Directory, key: usize, founders: usize, hosts: usize) -> Outcome {
    let change = Change::Plan(
        key.to_string(),
        plan(directory, &key.to_string(), founders, 0..hosts),
    );
    directory.apply(change, 10, u128::MAX / (key as u128 + 7))
}

#[test]
fn hosts_fill_evenly_across_zones_up_to_the_limit() {
    let mut directory = Directory::default();
    for key in 0..2 * MAX_HOSTED {
        create(&mut directory, key, 3, 6).unwrap();
        let zones: BTreeSet<_> = directory.entries[&key.to_string()]
            .hosts
            .iter()
            .map(|host| host.as_bytes()[0] % 3)
            .collect();
        assert_eq!(zones.len(), 3);
    }
    assert_eq!(
        create(&mut directory, 999, 3, 7),
        Err(Denial::Short(Shortage {
            have: 1,
            need: 3,
            full: 6
        }))
    );
}

#[test]
fn key_beyond_the_limit_is_refused() {
    let mut directory = Directory::default();
    for key in 0..MAX_KEYS {
        create(&mut directory, key, 1, 4).unwrap();
    }
    assert_eq!(
        create(&mut directory, MAX_KEYS, 1, 4),
        Err(Denial::TooManyKeys)
    );
}

#[test]
fn hold_stops_new_keys_until_it_lapses() {
    let mut directory = Directory::default();
    assert_eq!(
        directory.apply(Change::Hold { id: 1, millis: 11 }, 0, 1),
        Ok(0)
    );
    assert_eq!(create(&mut directory, 1, 1, 1), Err(Denial::Held));
    assert_eq!(
        directory.apply(Change::Hold { id: 1, millis: 0 }, 10, 1),
        Ok(1)
    );
    assert_eq!(create(&mut directory, 1, 1, 1), Ok(0));
}

#[test]
fn deletion_of_planned_key_spares_key_that_is_founded_meanwhile() {
    for (is_founded, expected) in [(false, Ok(0)), (true, Err(Denial::Stale))] {
        let mut directory = Directory::default();
        create(&mut directory, 7, 1, 1).unwrap();
        let generation = directory.entries[KEY].generation;
        let mut step = |step| directory.apply(Change::Step(KEY.into(), generation, step), 10, 1);
        if is_founded {
            step(Step::Founded).unwrap();
        }
        assert_eq!(step(Step::Delete(Some(1))), expected);
        assert_eq!(directory.tombstones.contains(&generation), !is_founded);
    }
}
