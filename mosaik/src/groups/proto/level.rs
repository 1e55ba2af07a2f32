//! The format level, which says what the log and the snapshots of a group may contain.
//!
//! Every group begins at level 4, where it writes the same bytes as version 0.1.4. Members of that
//! version can then vote and lead, and a deployment can be rolled back. A group that needs more
//! *raises* its level with a log entry, at which all earlier versions stop. A level never falls.
//!
//! Levels have the numbers of the [`Protocol`], so the handshake already tells which levels a peer
//! can read. `member/driver/types/raise.rs` decides when the level rises, and `machine/levels.rs`
//! describes what a type may do with a higher level.

use std::fmt;

use crate::wire::Protocol;

/// A format level. A replica reads all formats of its own level and of the lower ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Level {
    /// The formats of version 0.1.4.
    #[default]
    V4 = 4,
    /// Version 0.1.5 adds the annex, and commands that need a level.
    V5 = 5,
}

impl Level {
    /// The highest level of this build.
    pub(crate) const CURRENT: Self = Self::V5;

    /// The highest level that a node with this protocol number can read.
    pub(crate) fn of(protocol: Protocol) -> Self {
        match protocol >= Protocol::V5 {
            true => Self::V5,
            false => Self::V4,
        }
    }

    /// The first version of mosaik that has this level, such as `0.1.5`.
    pub(crate) fn version(self) -> String {
        match self {
            Self::V4 => Protocol::V4.version(),
            Self::V5 => Protocol::V5.version(),
        }
    }

    pub(crate) fn number(self) -> u8 {
        self as u8
    }

    /// Reads the number with which an entry, a snapshot or an annex states its level. Level 4 is
    /// never stated, because version 0.1.4 could not read the number.
    pub(crate) fn stated(number: u8) -> Option<Self> {
        (number == Self::V5.number()).then_some(Self::V5)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}
