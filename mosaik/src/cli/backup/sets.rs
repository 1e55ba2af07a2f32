//! Splits the linked groups of a backup into sets between which no message can travel. Each set gets its own holds.

use mosaik_base::{compact::VecMap, id::keyed};

use crate::outbox::operator::Partner;

/// A group with an inbox, or with an outbox to a group.
pub(super) struct Linked<'a> {
    pub(super) name: &'a str,
    pub(super) has_inbox: bool,
    pub(super) partners: Vec<Partner<'a>>,
}

/// Groups that links join, directly or through each other.
#[derive(Debug, Default)]
pub(super) struct LinkedSet<'a> {
    /// The names, in order.
    pub(super) groups: Vec<&'a str>,
    /// Whether a key that is created or deleted could be an end of one of the links.
    pub(super) concerns_keys: bool,
}

/// `groups` must be ordered by name. The sets that concern keys come first, because no key is created until they are captured.
pub(super) fn split<'a>(groups: &[Linked<'a>]) -> Vec<LinkedSet<'a>> {
    debug_assert!(groups.is_sorted_by_key(|group| group.name));
    // Groups with the same label are in the same set.
    let mut labels = Vec::from_iter(0..groups.len());
    for (own, group) in groups.iter().enumerate() {
        for other in group
            .partners
            .iter()
            .flat_map(|partner| candidates(groups, *partner))
        {
            let kept = labels[own];
            let replaced = labels[other];
            if kept != replaced {
                let merged = labels.iter_mut().filter(|label| **label == replaced);
                merged.for_each(|label| *label = kept);
            }
        }
    }

    let mut sets = VecMap::<usize, LinkedSet<'a>>::new();
    for (group, label) in groups.iter().zip(labels) {
        let set = sets.entry(label).or_default();
        set.groups.push(group.name);
        set.concerns_keys |= is_like_key(group.name)
            || group.partners.iter().any(|partner| match partner {
                Partner::Group(name) => is_like_key(name),
                Partner::Keys(_) | Partner::Unknown => true,
            });
    }
    let (mut ordered, others): (Vec<_>, Vec<_>) =
        sets.into_values().partition(|set| set.concerns_keys);
    ordered.extend(others);
    ordered
}

/// The positions of the groups that may be this partner.
fn candidates(groups: &[Linked<'_>], partner: Partner<'_>) -> Vec<usize> {
    let receivers = (0..groups.len()).filter(|at| groups[*at].has_inbox);
    match partner {
        Partner::Group(name) => {
            Vec::from_iter(groups.binary_search_by(|group| group.name.cmp(name)).ok())
        }
        Partner::Keys(wanted) => {
            let is_wanted =
                |(family, _): (&str, &str)| wanted.is_none_or(|wanted| wanted == family);
            let keys = receivers.filter(|at| keyed::split(groups[*at].name).is_some_and(is_wanted));
            keys.collect()
        }
        Partner::Unknown => receivers.collect(),
    }
}

fn is_like_key(group: &str) -> bool {
    keyed::split(group).is_some()
}

#[cfg(test)]
mod tests {
    use super::{Partner::*, *};

    #[test]
    fn groups_share_a_set_only_if_a_link_may_join_them() {
        for (partner, expected) in [
            (Group("absent"), "k/1 | m/1 | a | b c | d"),
            (Group("b"), "k/1 | m/1 | a b c | d"),
            (Keys(Some("m")), "a m/1 | k/1 | b c | d"),
            (Keys(None), "a k/1 m/1 | b c | d"),
            (Unknown, "a b c k/1 m/1 | d"),
        ] {
            let groups = [
                ("a", false, vec![partner]),
                ("b", true, vec![]),
                ("c", false, vec![Group("b")]),
                ("d", false, vec![]),
                ("k/1", true, vec![]),
                ("m/1", true, vec![]),
            ];
            let groups = groups.map(|(name, has_inbox, partners)| Linked {
                name,
                has_inbox,
                partners,
            });
            let sets = Vec::from_iter(split(&groups).iter().map(|set| set.groups.join(" ")));
            assert_eq!(sets.join(" | "), expected, "{partner:?}");
        }
    }
}
