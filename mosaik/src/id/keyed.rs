//! The names and limits of keyed groups. The *family* is the name that a keyed group declares.

/// The most keys of one keyed group.
pub(crate) const MAX_KEYS: usize = 1000;
/// The most keys on one node, of all keyed groups together.
pub(crate) const MAX_HOSTED: usize = 256;
const DIRECTORY: &str = "keys:";

pub(crate) fn directory_name(family: &str) -> String {
    format!("{DIRECTORY}{family}")
}

pub(crate) fn family_of_directory(group: &str) -> Option<&str> {
    group.strip_prefix(DIRECTORY)
}

pub(crate) fn group_name(family: &str, key: &str) -> String {
    format!("{family}/{key}")
}

/// Returns the family and the key. A plain group may have such a name too.
pub(crate) fn split(group: &str) -> Option<(&str, &str)> {
    group.split_once('/')
}
