//! The options that hold secrets. Each secret can come from a file, so that it appears in no list of processes.

use clap::Args;

use super::variables::Credential;
use crate::network::values::read_secret;

#[derive(Args)]
pub(super) struct SharedSecret {
    /// Secret that peers must prove they know before they may connect
    #[arg(
        long,
        value_name = "SECRET",
        env = "MOSAIK_SHARED_SECRET",
        hide_env_values = true
    )]
    shared_secret: Option<String>,
    /// File that holds the shared secret
    #[arg(long, value_name = "FILE", env = "MOSAIK_SHARED_SECRET_FILE", hide_env_values = true, value_parser = Credential(read_secret), conflicts_with = "shared_secret")]
    shared_secret_file: Option<String>,
}

impl SharedSecret {
    pub(super) fn get(&self) -> Option<&str> {
        self.shared_secret
            .as_deref()
            .or(self.shared_secret_file.as_deref())
    }
}

#[derive(Args)]
pub(super) struct GroupKey {
    /// Key of the group, as its members were given it; not needed if they were given none
    #[arg(
        long,
        value_name = "KEY",
        env = "MOSAIK_GROUP_KEY",
        hide_env_values = true
    )]
    key: Option<String>,
    /// File that holds the key of the group
    #[arg(long, value_name = "FILE", env = "MOSAIK_GROUP_KEY_FILE", hide_env_values = true, value_parser = Credential(read_group_key), conflicts_with = "key")]
    key_file: Option<String>,
}

impl GroupKey {
    pub(super) fn get(&self) -> Option<&str> {
        self.key.as_deref().or(self.key_file.as_deref())
    }
}

/// Reads a group secret as the gateway does, which also ignores empty lines at the end of the file.
pub(super) fn read_group_key(path: &str) -> Result<String, String> {
    match read_secret(path)?.trim_end_matches(['\r', '\n']) {
        "" => Err("the file is empty".into()),
        key => Ok(key.into()),
    }
}

#[derive(Args)]
pub(super) struct OperatorSecret {
    /// Secret that nodes may require for all that steers, replaces or exports
    #[arg(
        long,
        value_name = "SECRET",
        env = "MOSAIK_OPERATOR_SECRET",
        hide_env_values = true
    )]
    operator_secret: Option<String>,
    /// File that holds the operator's secret
    #[arg(long, value_name = "FILE", env = "MOSAIK_OPERATOR_SECRET_FILE", hide_env_values = true, value_parser = Credential(read_secret), conflicts_with = "operator_secret")]
    operator_secret_file: Option<String>,
}

impl OperatorSecret {
    pub(super) fn get(&self) -> Option<&str> {
        self.operator_secret
            .as_deref()
            .or(self.operator_secret_file.as_deref())
    }
}

impl std::fmt::Debug for OperatorSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OperatorSecret").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedSecret").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for GroupKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupKey").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_key_file_may_end_with_empty_lines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, key) in [
            ("k \n\n", Some("k ")),
            ("k\r\n\r\n", Some("k")),
            ("\n\n", None),
        ] {
            std::fs::write(file.path(), text).unwrap();
            let read = read_group_key(file.path().to_str().unwrap());
            assert_eq!(read.ok().as_deref(), key, "{text:?}");
        }
    }
}
