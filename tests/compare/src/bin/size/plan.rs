//! The rounds that the arguments select.

use std::{fmt, str::FromStr};

use anyhow::{Context as _, bail};

use crate::{rows::ROW_BYTES, systems::etcd};

/// The default sizes of all systems, in MB.
const SIZES: [u64; 2] = [30, 300];
/// The additional default size of a store, in MB.
const LARGE: u64 = 1000;
const TURNOVER: &str = "--turnover";

pub(crate) struct Plan {
    pub(crate) rounds: Vec<Setup>,
    pub(crate) has_turnover: bool,
}

impl Plan {
    pub(crate) fn parse(args: &[String]) -> anyhow::Result<Self> {
        let mut subjects = Vec::new();
        let mut sizes = Vec::new();
        let mut has_turnover = false;
        for arg in args {
            match (arg.as_str(), arg.parse::<u64>()) {
                (_, Ok(megabytes @ 1..)) => sizes.push(megabytes),
                (TURNOVER, _) => has_turnover = true,
                ("etcd", _) => subjects.push(Subject::Etcd),
                (name, _) => {
                    let usage = "the arguments are group, store, etcd, sizes in MB and --turnover";
                    subjects.push(Subject::Mosaik(name.parse().context(usage)?));
                }
            }
        }
        if subjects.is_empty() {
            subjects.extend([Shape::Group, Shape::Store].map(Subject::Mosaik));
            subjects.push(Subject::Etcd);
        }
        if subjects.contains(&Subject::Etcd) {
            match etcd::version() {
                Some(version) => println!("{version}"),
                None => {
                    println!("etcd: left out: install its server");
                    subjects.retain(|subject| *subject != Subject::Etcd);
                }
            }
        }
        let mut rounds = Vec::new();
        for subject in subjects {
            let own_sizes = match subject {
                _ if !sizes.is_empty() => sizes.clone(),
                Subject::Mosaik(Shape::Store) => [&SIZES[..], &[LARGE]].concat(),
                _ => SIZES.to_vec(),
            };
            for megabytes in own_sizes {
                rounds.push(Setup { subject, megabytes });
            }
        }
        Ok(Self {
            rounds,
            has_turnover,
        })
    }
}

/// The system and the size of one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Setup {
    pub(crate) subject: Subject,
    pub(crate) megabytes: u64,
}

impl Setup {
    pub(crate) fn rows(self) -> u64 {
        self.megabytes * 1_000_000 / ROW_BYTES
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.subject {
            Subject::Mosaik(shape) => shape.name(),
            Subject::Etcd => "etcd",
        };
        write!(f, "{name}, {} MB", self.megabytes)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Mosaik(Shape),
    Etcd,
}

/// The type that holds the rows in mosaik.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A group with a plain `BTreeMap`.
    Group,
    /// A `Map`.
    Store,
}

impl Shape {
    /// The argument that selects this shape.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::Store => "store",
        }
    }
}

impl FromStr for Shape {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> anyhow::Result<Self> {
        match name {
            "group" => Ok(Self::Group),
            "store" => Ok(Self::Store),
            _ => bail!("unknown name `{name}`"),
        }
    }
}
