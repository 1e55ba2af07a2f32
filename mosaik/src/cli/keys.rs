//! The keys of a command that reaches several groups.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow};
use clap::Args;

use super::secrets::GroupKey;
use crate::compact::VecMap;

#[derive(Debug, Args)]
pub(super) struct KeyOptions {
    /// JSON file with the keys of groups, such as `{"orders": "sesame", "book": null}`; other groups use `--key`
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    key: GroupKey,
}

#[derive(Clone)]
pub(super) struct Keys {
    named: VecMap<String, Option<String>>,
    default: Option<String>,
}

impl KeyOptions {
    pub(super) fn read(&self) -> anyhow::Result<Keys> {
        let named = self.keys.as_deref().map(read_keys).transpose()?;
        Ok(Keys {
            named: named.unwrap_or_default(),
            default: self.key.get().map(str::to_owned),
        })
    }
}

impl Keys {
    pub(super) fn of(&self, group: &str) -> Option<&str> {
        self.named.get(group).unwrap_or(&self.default).as_deref()
    }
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
