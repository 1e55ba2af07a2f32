//! Finds the tags that were probably meant to make a node join a declared group.

use std::sync::OnceLock;

use mosaik_base::id::{GroupId, Sentence};

use crate::discovery::{Discovery, Entry, is_similar_tag};

/// The tags in the options of one declaration.
pub struct GroupTags {
    pub group: &'static str,
    pub join: &'static [&'static str],
    pub observe: &'static [&'static str],
}

static DECLARED: OnceLock<Vec<GroupTags>> = OnceLock::new();

/// Records the tags of this binary. Their link-time registry names `Network`, and so belongs to a higher layer.
pub fn register_tags(all: fn() -> Vec<GroupTags>) {
    DECLARED.get_or_init(all);
}

/// If no node has joined the group, names a node whose tag resembles a tag that joins it.
pub fn mistaken_tag(discovery: &Discovery, group: &str) -> Option<Sentence> {
    let mut named = declared().filter(|tags| tags.group == group && !tags.is_held(discovery));
    named.find_map(|tags| Some(discovery.find(|entry| tags.mistake(entry))?.1))
}

/// The groups that no node has joined, and for which a tag of this node seems meant, each with a description.
pub fn own_mistaken_tags(discovery: &Discovery) -> impl Iterator<Item = (&'static str, Sentence)> {
    declared().filter_map(|tags| {
        let mistake = tags.mistake(&discovery.me())?;
        (!tags.is_held(discovery)).then_some((tags.group, mistake))
    })
}

fn declared() -> impl Iterator<Item = &'static GroupTags> {
    DECLARED.get().into_iter().flatten()
}

impl GroupTags {
    fn is_held(&self, discovery: &Discovery) -> bool {
        let id = GroupId::from_name(self.group);
        let writer = discovery.find(|entry| entry.group(id)?.writer.then_some(()));
        writer.is_some()
    }

    fn mistake(&self, entry: &Entry) -> Option<Sentence> {
        if self.join.iter().any(|tag| entry.has_tag(tag)) {
            return None;
        }
        let is_declared = |tag: &str| {
            declared().any(|tags| tags.join.contains(&tag) || tags.observe.contains(&tag))
        };
        entry.tags().find_map(|tag| {
            let needed = self
                .join
                .iter()
                .find(|needed| is_similar_tag(tag, needed))?;
            let group = self.group;
            let need = format!("no node holds `{group}`, which needs the tag `{needed}`, but ");
            let mistake = format!(" has the tag `{tag}`");
            (!is_declared(tag)).then(|| Sentence::about(&need, entry.peer(), &mistake))
        })
    }
}
