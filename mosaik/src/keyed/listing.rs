//! Describes a keyed group for a file of schemas.

use mosaik_base::{
    error_text::ErrorText,
    id::keyed::{directory_name, group_name},
};

use super::proto::directory::Directory;
use crate::groups::{Durability, Listing, Options};

/// Stands for all keys. No key has this text.
const ANY_KEY: &str = "*";

/// Describes the directory and the keys, as a host opens them.
pub(crate) fn listings(
    family: &str,
    mut options: Options,
    of_key: fn(&str, Options) -> Result<Listing, ErrorText>,
) -> [Result<Listing, ErrorText>; 2] {
    options.durable = Durability::Required;
    options.voters = options.voters.max(options.founders.unwrap_or(1) | 1);
    let directory = Listing::of::<Directory>(&directory_name(family), options.clone());
    let key = of_key(&group_name(family, ANY_KEY), options).map(|key| Listing {
        is_placed: true,
        ..key
    });
    [directory, key]
}
