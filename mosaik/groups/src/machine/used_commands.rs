//! Tracks the named commands that have appeared in a group's log.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::proto::versions::MAX_METHODS;

/// The method numbers of all commands ever applied. A member must know all of them to apply the
/// log. Empty if commands have no names.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UsedCommands {
    /// Holds at most [`MAX_METHODS`] numbers, the limit for one program. Further numbers are not
    /// recorded.
    numbers: BTreeSet<u64>,
    /// Caches the last applied command, which is likely to repeat.
    #[serde(skip)]
    last: Option<u64>,
}

impl PartialEq for UsedCommands {
    fn eq(&self, other: &Self) -> bool {
        self.numbers == other.numbers
    }
}

impl Eq for UsedCommands {}

impl UsedCommands {
    pub(super) fn add(&mut self, number: u64) {
        if self.last == Some(number) {
            return;
        }
        self.last = Some(number);
        if self.numbers.len() < MAX_METHODS {
            self.numbers.insert(number);
        }
    }

    pub fn has(&self, number: u64) -> bool {
        self.numbers.contains(&number)
    }

    /// Returns a used command that is not in `commands`, which must be sorted in ascending order.
    pub(crate) fn missing_in(&self, commands: &[u64]) -> Option<u64> {
        let mut numbers = self.numbers.iter().copied();
        numbers.find(|number| commands.binary_search(number).is_err())
    }

    pub fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    /// Checks the size limit that [`add`](Self::add) maintains.
    pub(super) fn is_sound(&self) -> bool {
        self.numbers.len() <= MAX_METHODS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_commands_are_unique_and_bounded() {
        let mut used = UsedCommands::default();
        assert!(used.is_empty());
        assert_eq!(used.missing_in(&[]), None);
        for number in [7, 7, 3, 7] {
            used.add(number);
        }
        assert!(!used.is_empty() && used.has(3) && used.has(7) && !used.has(4));
        assert_eq!(used.missing_in(&[]), Some(3));
        assert_eq!(used.missing_in(&[3, 9]), Some(7));
        assert_eq!(used.missing_in(&[3, 7]), None);
        for number in 0..2 * MAX_METHODS as u64 {
            used.add(number);
        }
        assert_eq!(used.numbers.len(), MAX_METHODS);
        assert!(used.is_sound());
        used.numbers.insert(u64::MAX);
        assert!(!used.is_sound());
    }
}
