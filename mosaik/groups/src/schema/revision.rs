//! Revisions, which change the behaviour of commands at a switch.
//!
//! A schema has one revision. A program runs a range of revisions, and its own schema has the newest.
//! Revision 1 leaves no trace in a schema. A later revision is the first clause, in the form of a setting.

use std::{fmt, ops::RangeInclusive};

use mosaik_base::error_text::{ErrorText, error_text};

/// The revision of a group that declares none.
pub const FIRST_REVISION: u32 = 1;

/// The start of the clause, which is part of the disk format.
const CLAUSE: &str = "with revision ";

/// The revisions that a type can run. Displays as the option of the attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revisions {
    pub(super) oldest: u32,
    pub newest: u32,
}

impl Revisions {
    /// Returns `None` if the range is empty, or contains 0.
    pub(crate) fn new(range: RangeInclusive<u32>) -> Option<Self> {
        let (oldest, newest) = range.into_inner();
        let is_valid = (FIRST_REVISION..=newest).contains(&oldest);
        is_valid.then_some(Self { oldest, newest })
    }

    pub(crate) fn only(revision: u32) -> Self {
        Self {
            oldest: revision,
            newest: revision,
        }
    }

    pub fn contains(self, revision: u32) -> bool {
        (self.oldest..=self.newest).contains(&revision)
    }

    /// Checks that commands can run in the revision `written`. `owner` names the type in the error.
    pub(super) fn check(self, owner: &str, written: u32) -> Result<(), ErrorText> {
        if self.contains(written) {
            return Ok(());
        }
        let remedy = if written > self.newest {
            format!("a revision only rises, so deploy a program that declares revision {written}")
        } else {
            let wider = Self {
                oldest: written,
                ..self
            };
            format!(
                "declare `{wider}`, and keep the older behaviour until each member has passed the switch"
            )
        };
        Err(error_text!(
            "the group's log is at revision {written}, and {owner} has `{self}`; {remedy}"
        ))
    }

    /// Only the files for `mosaik schema diff` have a clause with more than one revision.
    pub(super) fn clause(self) -> Option<String> {
        let Self { oldest, newest } = self;
        match newest {
            FIRST_REVISION => None,
            _ if oldest == newest => Some(format!("{CLAUSE}{newest}")),
            _ => Some(format!("{CLAUSE}{newest} = {oldest}")),
        }
    }

    pub(super) fn parse(clause: &str) -> Option<Self> {
        let numbers = clause.strip_prefix(CLAUSE)?;
        let (newest, oldest) = numbers.split_once(" = ").unwrap_or((numbers, numbers));
        Self::new(oldest.parse().ok()?..=newest.parse().ok()?)
    }
}

impl Default for Revisions {
    fn default() -> Self {
        Self::only(FIRST_REVISION)
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision = {}", self.oldest)?;
        if self.newest > self.oldest {
            write!(f, "..={}", self.newest)?;
        }
        Ok(())
    }
}

/// Converts the fingerprint of a schema in the revision `from` to the fingerprint in the revision `to`.
///
/// An export and a charter name their schema only by a fingerprint. The revision is not hashed, so that
/// [`find_revision`] can read it from there.
pub(crate) fn revise_fingerprint(mut fingerprint: [u8; 32], from: u32, to: u32) -> [u8; 32] {
    for (byte, mask) in fingerprint.iter_mut().zip((from ^ to).to_le_bytes()) {
        *byte ^= mask;
    }
    fingerprint
}

/// The revision of the fingerprint `other`, if it has the same types as `known` in its `revision`.
pub(super) fn find_revision(known: [u8; 32], revision: u32, other: [u8; 32]) -> Option<u32> {
    let found = revision ^ u32::from_le_bytes(std::array::from_fn(|at| known[at] ^ other[at]));
    let is_same = revise_fingerprint(known, revision, found) == other;
    (is_same && found >= FIRST_REVISION).then_some(found)
}

#[cfg(test)]
mod tests {
    use crate::schema::{GroupSchema, Setting};

    #[test]
    fn later_revision_is_a_setting_before_all_timers() {
        let mut first = GroupSchema::default();
        first.add_clause("timer tick()".into());
        let second = first.at_revision(2);
        assert_eq!(second.collections, ["with revision 2", "timer tick()"]);
        assert!(Setting::parse(&second.collections[0]).is_some());
        assert_eq!(second.fingerprint()[..5], [3, 0, 0, 0, 0]);
        assert_eq!(first.revision_with(second.fingerprint()), Some(2));
        assert_eq!(first.revision_with([3; 32]), None);
        assert_eq!(*second.at_revision(1), first);
    }
}
