//! Says when each edit of an option takes effect, or why it cannot be deployed node by node.

use mosaik_base::{error_text::ErrorText, id::keyed, schema::ValueChange, status::suggest};

use super::saved::{KeyMark, SavedLimits, SavedMember, SavedTopic};

/// The findings about one name.
#[derive(Clone, Debug, Default)]
pub(super) struct Verdict {
    pub(super) notes: Vec<String>,
    /// The reasons why the programs do not fit, each with its remedy.
    pub(super) objections: Vec<String>,
    /// The changes that are objections unless the user accepts them.
    values: Vec<ValueChange>,
    pub(super) conditional: Vec<Conditional>,
}

/// A change that is safe under a condition which the schemas don't show, so the user must confirm it.
#[derive(Clone, Debug)]
pub(super) struct Conditional {
    pub(super) confirmation: Confirmation,
    /// The name that the user confirms.
    pub(super) name: String,
    /// The harm, and the condition that avoids it.
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Confirmation {
    Dropping,
    Accepting,
}

impl From<Result<String, ErrorText>> for Verdict {
    fn from(finding: Result<String, ErrorText>) -> Self {
        let mut verdict = Self::default();
        match finding {
            Ok(how) => verdict.notes.push(how),
            Err(why) => verdict.objections.push(why.into()),
        }
        verdict
    }
}

impl Verdict {
    /// Adds the changes of accepted values, unless the types do not fit anyway.
    pub(super) fn with_values(mut self, changes: Result<Vec<ValueChange>, ErrorText>) -> Self {
        match changes {
            _ if !self.objections.is_empty() => {}
            Ok(changes) => {
                for change in changes {
                    if !self.values.contains(&change) {
                        self.values.push(change);
                    }
                }
            }
            Err(why) => self.objections.push(why.into()),
        }
        self
    }

    pub(super) fn note_json(&mut self, places: Vec<String>) {
        for place in places {
            let note = format!("`{place}` is JSON, whose content is not compared");
            self.note_if(!self.notes.contains(&note), &note);
        }
    }

    /// Replaces the verdict on the schemas, which are equal for all types that travel as JSON.
    pub(super) fn note_changed_json(&mut self) {
        if let Some(first) = self.notes.first_mut()
            && *first == "unchanged"
        {
            *first = "read by name in both directions".into();
        }
    }

    /// Turns each conditional change into a note if the user has confirmed it, and otherwise into an objection.
    pub(super) fn judge_conditional(mut self, dropped: &[String], accepted: &[String]) -> Self {
        for Conditional {
            confirmation,
            name,
            text,
        } in std::mem::take(&mut self.conditional)
        {
            let (option, confirmed) = match confirmation {
                Confirmation::Dropping => ("dropping", dropped),
                Confirmation::Accepting => ("accepting", accepted),
            };
            if confirmed.contains(&name) {
                self.notes.push(text);
            } else {
                self.objections.push(format!(
                    "{text}; confirm it with `--{option} {name:?}` or `SchemaDiff::{option}`"
                ));
            }
        }
        self
    }

    /// Turns the changes of accepted values into notes and objections.
    pub(super) fn judge_values(mut self, accepted: &[String]) -> Self {
        const ORDER: &str = "deploy everywhere first, and only then write them";
        for change in std::mem::take(&mut self.values) {
            let leaf = &change.leaf;
            let mut findings = Vec::new();
            if let Some(value) = &change.gained {
                findings.push(format!(
                    "`{leaf}` accepts more values, such as {value}, which old nodes cannot read: {ORDER}"
                ));
            } else if let Some(value) = &change.untried {
                self.notes.push(format!(
                    "`{leaf}` accepts values that the deployed program has not tried, such as {value}: if they are new, {ORDER}"
                ));
            }
            if let Some(value) = &change.lost {
                findings.push(format!(
                    "`{leaf}` no longer accepts values such as {value}: no node may write them, and no log or snapshot may hold them"
                ));
            }
            if accepted.contains(leaf) {
                self.notes.extend(findings);
            } else if !findings.is_empty() {
                self.objections.extend(findings);
                self.objections.push(format!(
                    "confirm it with `--accepting {leaf:?}` or `SchemaDiff::accepting`"
                ));
            }
        }
        self
    }

    pub(super) fn compare_members(&mut self, group: &str, old: &SavedMember, new: &SavedMember) {
        self.note_if(
            old.founders != new.founders,
            "the new `founders` applies to a later founding, and as the least number of voters",
        );
        self.note_if(
            old.founders != new.founders && keyed::family_of_directory(group).is_some(),
            "existing keys keep their number of hosts",
        );
        self.note_if(
            old.voters != new.voters,
            "the new `voters` applies once all voters declare it",
        );
        self.note_if(
            old.evict_after != new.evict_after,
            "the longest `evict_after` among the voters applies",
        );
        self.note_if(
            old.recover_after != new.recover_after,
            "`recover_after` applies only if all voters declare it, with the longest time",
        );
        self.note_if(
            old.heartbeat != new.heartbeat || old.election_timeout != new.election_timeout,
            "the most patient `heartbeat` and `election_timeout` among the voters apply",
        );
        if let Some(key) = missing(&old.sample_keys, &new.sample_keys).next() {
            self.objections.push(format!(
                "the new type of `per` cannot read a key such as {key:?}; keep the type, or move the data to a group with another name"
            ));
        }
        self.note_if(
            missing(&new.sample_keys, &old.sample_keys).next().is_some(),
            "`per` allows further keys, so create those only once no old node can return",
        );
        self.compare_storage(old, new);
        self.compare_keys(old, new);
        self.compare_tickets(old, new);
    }

    fn compare_storage(&mut self, old: &SavedMember, new: &SavedMember) {
        let gains_data_dir = old.has_data_dir == Some(false) && new.has_data_dir == Some(true);
        let loses_data_dir = old.has_data_dir == Some(true) && new.has_data_dir == Some(false);
        self.note_if(
(old.is_volatile || gains_data_dir) && !new.is_volatile,
            "the state is only in memory so far, so replace the members one by one, and wait for each; start the \
             successor of a single member beside it",
        );
        self.note_if(
            !old.needs_disk && new.needs_disk,
            "each member needs a data directory",
        );
        self.object_if(
            !old.is_volatile && new.is_volatile,
            "`durable = volatile` gives up the data on disk; keep the option as it was, or declare a group with another name",
        );
        self.object_if(
            !old.is_volatile && loses_data_dir,
            "the new node has no data directory, and so gives up the data on disk; keep `data_dir`",
        );
        let loses_nodes = match (&old.join, &new.join) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(old), Some(new)) => missing(old, new).next().is_some(),
        };
        self.note_if(
            loses_nodes,
            "`join` may name fewer nodes, so first drain each member that will no longer join",
        );
    }

    fn compare_keys(&mut self, old: &SavedMember, new: &SavedMember) {
        if !old.accepts(new.key) || !new.accepts(old.key) {
            self.objections.push(
                "old and new nodes refuse each other's `key`; first deploy the new key as `also_accept_key`, then swap \
                 the two keys, and then remove the old key (\"\" stands for no key)"
                    .into(),
            );
            return;
        }
        self.note_if(
            old.key != new.key,
            "`key` changes, and both programs accept both keys",
        );
        self.note_if(
            new.also_accepted.is_some_and(|key| !old.accepts(key)),
            "a second key is accepted",
        );
        self.note_if(
            old.also_accepted.is_some_and(|key| !new.accepts(key)),
            "the second key is withdrawn, so all clients and workers must have the `key` first",
        );
        let is_edited = old.key != new.key || old.also_accepted != new.also_accepted;
        self.note_if(
            is_edited && new.accepts(KeyMark::Open),
            "the group is open to nodes without a key",
        );
    }

    fn compare_tickets(&mut self, old: &SavedMember, new: &SavedMember) {
        self.demand("all members and clients", &old.tickets, &new.tickets);
        self.demand("all members", &old.member_tickets, &new.member_tickets);
        let mut demanded = missing(&new.tickets, &old.tickets)
            .chain(missing(&new.member_tickets, &old.member_tickets));
        self.note_if(
            demanded.next().is_some(),
            "replace the observers before the last voter; after that voter, a rollback needs `withdraw_ticket`",
        );
        let of_members = missing(&old.member_tickets, &new.member_tickets);
        let of_members = of_members.filter(|class| !new.tickets.contains(class));
        for class in missing(&old.tickets, &new.tickets).chain(of_members) {
            if new.withdrawn_tickets.contains(class) || old.withdrawn_tickets.contains(class) {
                self.notes.push(format!(
                    "nodes must carry the ticket {class:?} until the deployment has ended"
                ));
            } else {
                self.objections.push(format!(
                    "the voters refuse a member that no longer demands the ticket {class:?}; declare \
                     `withdraw_ticket = {class:?}` for one deployment"
                ));
            }
        }
    }

    fn demand(&mut self, nodes: &str, old: &[String], new: &[String]) {
        for class in missing(new, old) {
            self.notes.push(format!(
                "{nodes} must carry the ticket {class:?} before this deployment"
            ));
        }
    }

    pub(super) fn compare_topics(&mut self, name: &str, old: &SavedTopic, new: &SavedTopic) {
        self.object_if(
            !old.is_durable && new.is_durable,
            "handles with and without `retain` exchange no messages; start the storing nodes, then replace the producers, \
             and then each consumer that has read all old messages",
        );
        self.object_if(
            old.is_durable && !new.is_durable,
            "handles with and without `retain` exchange no messages; move to a topic with another name",
        );
        self.demand("all producers and consumers", &old.tickets, &new.tickets);
        self.note_if(
            old.key_field.is_none() && new.key_field.is_some(),
            "the messages of old producers have no `#[key]`",
        );
        self.note_if(
            old.key_field.is_some() && new.key_field.is_none(),
            "the messages of new producers have no `#[key]`, so no consumer may still select keys",
        );
        if let (Some(from), Some(to)) = (&old.key_field, &new.key_field)
            && from != to
        {
            self.notes.push(format!(
                "`#[key]` moves from `{from}` to `{to}`; if their values differ, no consumer may select keys or rely on \
                 a key's order while old messages remain"
            ));
        }
        if let (Some(old), Some(new)) = (&old.limits, &new.limits) {
            self.compare_limits(name, old, new);
        }
    }

    fn compare_limits(&mut self, name: &str, old: &SavedLimits, new: &SavedLimits) {
        for (option, change) in [
            ("retain", new.retain_millis.cmp(&old.retain_millis)),
            ("retain_bytes", new.retain_bytes.cmp(&old.retain_bytes)),
            ("remember", new.remember_millis.cmp(&old.remember_millis)),
            ("lag", new.keeps_unread.cmp(&old.keeps_unread)),
        ] {
            if change.is_gt() {
                self.notes.push(format!(
                    "the new `{option}` applies once a new member leads, if it exceeds all earlier declarations"
                ));
            } else if change.is_lt() {
                self.notes.push(format!(
                    "the new `{option}` keeps less, so it applies only once you set it with {}",
                    suggest("topic limits {}", &[name])
                ));
            }
        }
    }

    fn note_if(&mut self, holds: bool, note: &str) {
        if holds {
            self.notes.push(note.into());
        }
    }

    fn object_if(&mut self, holds: bool, objection: &str) {
        if holds {
            self.objections.push(objection.into());
        }
    }
}

/// The items of `all` that `others` lacks.
fn missing<'a>(all: &'a [String], others: &'a [String]) -> impl Iterator<Item = &'a String> {
    all.iter().filter(|item| !others.contains(item))
}
