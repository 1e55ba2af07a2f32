//! `mosaik keyed` (`command`), and the names of keyed groups in other commands (`family`).

mod command;
mod family;

pub(super) use command::{Command, EXAMPLES};
pub(super) use family::{
    CONCURRENT_KEYS, Family, check_name, each_group, is_hosted, is_keyed, is_plain, means_all_keys,
    prefix,
};
