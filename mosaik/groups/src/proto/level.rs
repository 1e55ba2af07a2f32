//! The format level, which says what the log and the snapshots of a group may contain.
//!
//! The format number of an entry is the level under which its commands run, and the entry raises the group to that
//! level. So a group's first entry of this build is the whole migration, and older entries replay under their own
//! rules. A level never falls.
//!
//! `machine/levels.rs` describes what a type may do with a higher level.

use std::fmt;

/// A format level. A replica reads all formats of its own level and of the lower ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Level {
    /// The formats of the versions up to 0.1.4.
    #[default]
    V4 = 4,
    /// Version 0.1.5 adds the annex, and commands that need a level.
    V5 = 5,
    /// Version 0.2.0 adds the [seal](super::seal), a digest of the request for each idempotency key, and the pause.
    V6 = 6,
}

impl Level {
    /// The highest level of this build.
    pub(crate) const CURRENT: Self = Self::V6;

    pub fn number(self) -> u8 {
        self as u8
    }

    /// Reads the number with which an entry, a snapshot or an annex states its level. Level 4 is
    /// never stated, because it stands for the absence of that number.
    pub fn stated(number: u8) -> Option<Self> {
        [Self::V5, Self::V6]
            .into_iter()
            .find(|level| level.number() == number)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}
