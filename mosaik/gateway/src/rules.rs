//! The allow-lists of a caller.

use std::str::FromStr;

use serde::Deserialize;

use crate::problem::{Code, Problem};

/// The start of the name of a durable topic's group.
pub(crate) const TOPIC_GROUP: &str = "topic:";
/// The start of the name of a keyed group's key directory.
pub(crate) const KEY_DIRECTORY: &str = "keys:";

/// The part of a rule for the events of a group.
pub(crate) const EVENTS: &str = "events";
/// The part of a rule for listing and creating the keys of a keyed group.
pub(crate) const KEYS: &str = "keys";
/// Stands in a path for the only collection of a store.
pub(crate) const ONLY_FIELD: &str = "-";

/// The two lists of a caller. Neither list implies the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    pub(crate) read: Vec<Rule>,
    pub(crate) write: Vec<Rule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Read,
    Write,
}

/// A whole name, or `NAME.PART`. A part is a method, a field, `events` or `keys`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Rule(String);

impl Rules {
    /// An empty `part` needs a rule for the whole name.
    pub(crate) fn allow(&self, right: Right, name: &str, part: &str) -> bool {
        let rules = match right {
            Right::Read => &self.read,
            Right::Write => &self.write,
        };
        rules.iter().any(|rule| rule.covers(name, part))
    }

    pub(crate) fn check(&self, right: Right, name: &str, part: &str) -> Result<(), Problem> {
        if self.allow(right, name, part) {
            return Ok(());
        }
        let list = match right {
            Right::Read => "read",
            Right::Write => "write",
        };
        let wanted = match part {
            "" => format!("`{name}`"),
            _ => format!("`{name}` and `{name}.{part}`"),
        };
        Err(Code::NotAllowed.because(format!("the caller's list `{list}` lacks {wanted}")))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.read.iter().chain(&self.write)
    }
}

impl Rule {
    pub(crate) fn covers(&self, name: &str, part: &str) -> bool {
        self.0 == name || self.part_of(name) == Some(part)
    }

    /// The part, if the rule has the form `NAME.PART` for this name.
    pub(crate) fn part_of(&self, name: &str) -> Option<&str> {
        self.0.strip_prefix(name)?.strip_prefix('.')
    }

    /// The names that the rule may mean, because a name can contain dots too.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let before_part = self.0.rsplit_once('.').map(|(name, _)| name);
        [self.as_str()].into_iter().chain(before_part)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Rule {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.is_empty() || text.ends_with('.') {
            return Err("give a name, or a name with a dot and a method or a field");
        }
        if text.starts_with(TOPIC_GROUP) || text.starts_with(KEY_DIRECTORY) {
            return Err("give the name of the topic or the keyed group, without a prefix");
        }
        Ok(Self(text))
    }
}

impl FromStr for Rule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.to_owned().try_into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_covers_only_its_name_and_part() {
        for (rule, name, part, expected) in [
            ("till", "till", "deposit", true),
            ("till", "till", "", true),
            ("till.deposit", "till", "deposit", true),
            ("till.deposit", "till", "deposit_all", false),
            ("till.deposit", "till", "", false),
            ("till", "till/7", "deposit", false),
            ("till", "til", "l", false),
            ("till", "", "till", false),
            ("eu.till", "eu.till", "deposit", true),
        ] {
            let covers = rule.parse::<Rule>().unwrap().covers(name, part);
            assert_eq!(covers, expected, "{rule} {name} {part}");
        }
        for rule in ["", "till.", "topic:trades", "keys:till"] {
            assert!(rule.parse::<Rule>().is_err(), "{rule}");
        }
    }
}
