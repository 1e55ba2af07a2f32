//! The names and limits of keyed groups. The *family* is the name that a keyed group declares.

use std::path::{Path, PathBuf};

use super::GroupId;

/// The most keys of one keyed group.
pub const MAX_KEYS: usize = 1000;
/// The most keys on one node, of all keyed groups together.
pub const MAX_HOSTED: usize = 256;
const DIRECTORY: &str = "keys:";
/// The extension of a host's record of a key.
pub const RECORD: &str = "key";

pub fn directory_name(family: &str) -> String {
    format!("{DIRECTORY}{family}")
}

pub fn family_of_directory(group: &str) -> Option<&str> {
    group.strip_prefix(DIRECTORY)
}

pub fn group_name(family: &str, key: &str) -> String {
    format!("{family}/{key}")
}

/// Returns the family and the key. A plain group may have such a name too.
pub fn split(group: &str) -> Option<(&str, &str)> {
    group.split_once('/')
}

/// The folder with a host's records of one keyed group.
pub fn records_dir(data_dir: &Path, family: &str) -> PathBuf {
    data_dir.join("keyed").join(file_name(family))
}

pub fn record_path(records_dir: &Path, key: &str) -> PathBuf {
    records_dir.join(file_name(key)).with_extension(RECORD)
}

fn file_name(text: &str) -> String {
    format!(
        "{}-{}",
        text.replace(|c: char| !c.is_ascii_alphanumeric(), "-"),
        GroupId::from_name(text)
    )
}
