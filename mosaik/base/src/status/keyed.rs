//! Folds the keys of a keyed group into one *line*, which has a name such as `market/*`.

use super::{
    calls::Tally,
    code::Code,
    health::{Alert, Kind, Problem, Subject},
    node::{Group, KeyCounts, Role, Status},
    outbox::OutboxStatus,
};
use crate::{
    compact::{VecMap, VecSet},
    id::{GroupKind, IdOffsets, Sentence, keyed},
};

/// If more keys have one kind of problem, their problems fold.
const MAX_SEPARATE: usize = 3;
/// The most keys that a folded problem names.
const MAX_NAMED: usize = 8;

pub fn line_name(family: &str) -> String {
    keyed::group_name(family, "*")
}

/// Tells the keys of some keyed groups from plain groups.
#[derive(Debug, Default)]
pub struct KeyedNames {
    pub families: VecSet<String>,
    /// Groups that are no keys, whatever their names.
    plain: VecSet<String>,
}

impl KeyedNames {
    pub fn of<'a>(lines: impl IntoIterator<Item = &'a Group>) -> Self {
        let names = lines
            .into_iter()
            .filter_map(|line| keyed::split(&line.name));
        Self {
            families: names.map(|(family, _)| family.to_owned()).collect(),
            plain: VecSet::new(),
        }
    }

    /// Adds the groups that a silent node announces.
    pub fn add_announced(&mut self, groups: &[String], kinds: &[Option<GroupKind>]) {
        for (name, kind) in groups.iter().zip(kinds) {
            if *kind == Some(GroupKind::Directory) {
                let family = keyed::family_of_directory(name);
                self.families.extend(family.map(String::from));
            } else if *kind != Some(GroupKind::Key) {
                self.plain.insert(name.clone());
            }
        }
    }

    /// Leaves out the groups that a node reports as plain, and none as a key.
    pub fn without_plain<'a>(mut self, groups: impl IntoIterator<Item = &'a Group>) -> Self {
        let mut keys = VecSet::new();
        for group in groups {
            if group.is_key == Some(true) {
                keys.insert(&group.name);
            } else if group.is_key == Some(false) && self.family(&group.name).is_some() {
                self.plain.insert(group.name.clone());
            }
        }
        self.plain.retain(|name| !keys.contains(&name));
        self
    }

    /// The keyed group of a key or a line.
    pub fn family<'a>(&self, group: &'a str) -> Option<&'a str> {
        let (family, _) = keyed::split(group)?;
        (self.families.contains(family) && !self.plain.contains(group)).then_some(family)
    }

    /// The name under which a group is shown.
    pub fn line(&self, group: &str) -> String {
        self.family(group).map_or_else(|| group.into(), line_name)
    }

    /// Makes the problems equal that many keys share. The caller then merges equal problems.
    pub fn fold<'a>(&self, problems: impl IntoIterator<Item = &'a mut Problem>) {
        let mut kinds: VecMap<_, Vec<&mut Problem>> = VecMap::new();
        for problem in problems {
            let line = self.line(&problem.subject.name);
            if problem.subject.kind == Kind::Group && line != problem.subject.name {
                // These two alerts stand for many kinds of problems. Without a code, only the remedy tells the kind.
                let remedy = (problem.code == Code::Unknown).then(|| problem.remedy.clone());
                let kind = matches!(problem.alert, Alert::General | Alert::Incident)
                    .then_some((problem.code, remedy));
                kinds
                    .entry((
                        line,
                        problem.severity,
                        problem.alert,
                        problem.blocks_readiness,
                        kind,
                    ))
                    .or_default()
                    .push(problem);
            }
        }
        for ((line, ..), alike) in kinds {
            let keys: VecSet<_> = alike
                .iter()
                .filter_map(|problem| Some(keyed::split(&problem.subject.name)?.1))
                .collect();
            if keys.len() <= MAX_SEPARATE {
                continue;
            }
            let named = Vec::from_iter(keys.iter().copied().take(MAX_NAMED)).join("`, `");
            let more = if keys.len() > MAX_NAMED { ", …" } else { "" };
            let first = Problem::clone(alike[0]);
            let count = keys.len();
            let example = &first.subject.name;
            let summary = format!("{count} keys (`{named}`{more}), such as `{example}`: ");
            let cause = Sentence::from(summary).then(first.sentence());
            let folded = Problem {
                cause: cause.text,
                id_offsets: IdOffsets(cause.id_offsets),
                subject: Subject::new(Kind::Group, &line),
                ..first
            };
            alike
                .into_iter()
                .for_each(|problem| problem.clone_from(&folded));
        }
    }
}

impl Status {
    #[doc(hidden)]
    pub fn keyed_names(&self) -> KeyedNames {
        KeyedNames::of(&self.keyed).without_plain(&self.groups)
    }

    /// The plain groups, and one line for each keyed group.
    #[doc(hidden)]
    pub fn lines(&self) -> impl Iterator<Item = &Group> {
        let names = self.keyed_names();
        let plain = self
            .groups
            .iter()
            .filter(move |group| names.family(&group.name).is_none());
        plain.chain(&self.keyed)
    }
}

impl Group {
    /// The line of a keyed group without keys.
    #[doc(hidden)]
    pub fn line(family: &str) -> Self {
        Self {
            name: line_name(family),
            is_online: true,
            is_durable: true,
            keys: Some(KeyCounts::default()),
            commands: Tally::default().read("command"),
            queries: Tally::default().read("query"),
            ..Self::default()
        }
    }

    /// Adds the gauges of a key to a line. Sums saturate, because the numbers may come from peers.
    #[doc(hidden)]
    pub fn add_key(&mut self, key: &Self) {
        let counts = self.keys.get_or_insert_default();
        counts.all += 1;
        counts.offline += u64::from(!key.is_online);
        counts.led += u64::from(key.role == Role::Leader);
        if !key.voters.is_empty() && (self.voters.is_empty() || key.spare < self.spare) {
            // The line shows the voters of the key that tolerates the fewest failures.
            self.voters = key.voters.clone();
            self.spare = key.spare;
        }
        // A sum would change with each new key, which an alert would take for an election.
        self.term = self.term.max(key.term);
        self.behind = self.behind.max(key.behind);
        for (sum, more) in [
            (self.applied.get_or_insert(0), key.applied.unwrap_or(0)),
            (self.committed.get_or_insert(0), key.committed.unwrap_or(0)),
            (&mut self.log_bytes, key.log_bytes),
            (&mut self.snapshot_bytes, key.snapshot_bytes),
            (&mut self.sessions, key.sessions),
            (&mut self.timers, key.timers),
            (&mut self.running_tasks, key.running_tasks),
        ] {
            *sum = sum.saturating_add(more);
        }
        for outbox in &key.outboxes {
            match self
                .outboxes
                .iter_mut()
                .find(|known| (&known.name, &known.to) == (&outbox.name, &outbox.to))
            {
                Some(sum) => sum.add(outbox),
                None => self.outboxes.push(outbox.clone()),
            }
        }
    }
}

impl OutboxStatus {
    fn add(&mut self, other: &Self) {
        let urgency = |outbox: &Self| (outbox.severity.map(std::cmp::Reverse), outbox.flow);
        if urgency(other) > urgency(self) {
            (self.severity, self.flow, self.cause) =
                (other.severity, other.flow, other.cause.clone());
        }
        self.sent = self.sent.saturating_add(other.sent);
        self.backlog = self.backlog.saturating_add(other.backlog);
        self.backlog_bytes = self.backlog_bytes.saturating_add(other.backlog_bytes);
        self.oldest_millis = self.oldest_millis.max(other.oldest_millis);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_kind_outweighs_the_name() {
        use GroupKind::{Directory, Key, Plain};
        let groups = ["keys:a", "a/1", "a/Accounts", "keys:b"].map(String::from);
        let mut names = KeyedNames::default();
        names.add_announced(&groups, &[Directory, Key, Plain, Plain].map(Some));
        assert_eq!(names.family("a/1"), Some("a"));
        assert_eq!(names.family("a/Accounts"), None);
        assert_eq!(names.family("b/1"), None);
    }

    #[test]
    fn report_of_a_key_outweighs_that_of_a_plain_handle() {
        let group = |is_key| Group {
            name: "market/7".into(),
            is_key,
            ..Group::default()
        };
        for (reports, family) in [
            ([Some(false), Some(true)], Some("market")),
            ([Some(true), Some(false)], Some("market")),
            ([None, None], Some("market")),
            ([None, Some(false)], None),
        ] {
            let groups = reports.map(group);
            let names = KeyedNames::of(&groups).without_plain(&groups);
            assert_eq!(names.family("market/7"), family, "{reports:?}");
        }
    }
}
