//! The keys of a command that reaches several groups.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use anyhow::{Context as _, anyhow};
use clap::Args;
use mosaik_base::{
    compact::VecMap,
    id::{
        GroupId,
        keyed::{directory_name, family_of_directory, split},
    },
};
use mosaik_net::discovery::Discovery;

use super::secrets::GroupKey;

#[derive(Debug, Args)]
pub(super) struct KeyOptions {
    /// JSON file with the keys of groups, such as `{"orders": "sesame", "book": null}`; other groups use `--group-key-file`
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    key: GroupKey,
}

#[derive(Clone)]
pub(super) struct Keys {
    named: VecMap<String, Option<String>>,
    default: Option<String>,
    /// Set once the node runs. The catalog tells a key from a plain group with a slash.
    pub(super) discovery: Arc<OnceLock<Discovery>>,
}

impl KeyOptions {
    pub(super) fn read(&self) -> anyhow::Result<Keys> {
        let named = self.keys.as_deref().map(read_keys).transpose()?;
        Ok(Keys {
            named: named.unwrap_or_default(),
            default: self.key.get().map(str::to_owned),
            discovery: Arc::default(),
        })
    }
}

impl Keys {
    pub(super) fn of(&self, group: &str) -> Option<&str> {
        let named = self.named.get(group).or_else(|| self.of_family(group));
        named.unwrap_or(&self.default).as_deref()
    }

    /// The entry `market` also stands for `keys:market` and `market/7`.
    ///
    /// The file matches by name, not by kind. `text_keys_are_saved_by_name_and_with_their_secret` pins it.
    fn of_family(&self, group: &str) -> Option<&Option<String>> {
        let family = family_of(group)?;
        let catalog = self.discovery.get()?.catalog();
        let id = GroupId::from_name(&directory_name(family));
        let key = self.named.get(family)?;
        let has_directory = catalog.iter().any(|entry| entry.group(id).is_some());
        has_directory.then_some(key)
    }
}

/// The keyed group to which a directory or a key of this name would belong.
pub(super) fn family_of(group: &str) -> Option<&str> {
    split(group)
        .map(|(family, _)| family)
        .or_else(|| family_of_directory(group))
}

fn read_keys(path: &Path) -> anyhow::Result<VecMap<String, Option<String>>> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    // The parser's own message may quote a key.
    serde_json::from_slice(without_bom(&bytes)).map_err(|error| {
        anyhow!(
            "{}, line {}: expected a JSON object in UTF-8, with a string or null for each group",
            path.display(),
            error.line()
        )
    })
}

/// Removes the byte-order mark that some editors add.
pub(super) fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}
