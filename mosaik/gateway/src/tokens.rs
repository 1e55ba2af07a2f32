//! The callers, and the file with their tokens.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::{
    options::read_text,
    rules::{Rule, Rules},
    sync::lock,
};

/// The interval at which the file is read.
const POLL: Duration = Duration::from_secs(1);

type Hash = [u8; 32];

/// The sender of a request.
#[derive(Debug)]
pub(crate) struct Caller {
    /// The name of the token. `None` if the gateway has no tokens.
    pub(crate) name: Option<String>,
    pub(crate) rules: Rules,
    /// Cancelled once the token is removed or changed.
    pub(crate) revoked: CancellationToken,
}

impl Caller {
    pub(crate) fn new(name: Option<String>, rules: Rules) -> Arc<Self> {
        Arc::new(Self {
            name,
            rules,
            revoked: CancellationToken::new(),
        })
    }
}

/// The callers by the hashes of their tokens.
#[derive(Debug)]
pub(crate) struct Tokens {
    file: PathBuf,
    callers: Mutex<HashMap<Hash, Arc<Caller>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    sha256: String,
    #[serde(default)]
    read: Vec<Rule>,
    #[serde(default)]
    write: Vec<Rule>,
}

impl Tokens {
    pub(crate) fn open(file: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            file: file.into(),
            callers: Mutex::new(read(file)?),
        })
    }

    /// The lookup compares hashes, so its time says nothing about a token.
    pub(crate) fn find(&self, token: &str) -> Option<Arc<Caller>> {
        lock(&self.callers).get(&hash(token)).cloned()
    }

    /// Everything that any token allows.
    pub(crate) fn all_rules(&self) -> Rules {
        let mut all = Rules::default();
        for caller in lock(&self.callers).values() {
            all.read.extend_from_slice(&caller.rules.read);
            all.write.extend_from_slice(&caller.rules.write);
        }
        all
    }

    /// Applies each change of the file.
    pub(crate) async fn keep_reading(&self) {
        let mut last_failure = None;
        loop {
            tokio::time::sleep(POLL).await;
            // An editor may be writing the file, so a bad file revokes nothing.
            match tokio::task::block_in_place(|| read(&self.file)) {
                Ok(callers) => {
                    self.replace(callers);
                    last_failure = None;
                }
                Err(failure) => {
                    let failure = format!("{failure:#}");
                    if last_failure.as_ref() != Some(&failure) {
                        error!("{failure}; the earlier tokens stay in force");
                    }
                    last_failure = Some(failure);
                }
            }
        }
    }

    fn replace(&self, mut next: HashMap<Hash, Arc<Caller>>) {
        let mut callers = lock(&self.callers);
        for (hash, caller) in callers.drain() {
            match next.get_mut(&hash) {
                Some(same) if same.name == caller.name && same.rules == caller.rules => {
                    *same = caller;
                }
                _ => {
                    info!(token = caller.name, "a token is removed or changed");
                    caller.revoked.cancel();
                }
            }
        }
        *callers = next;
    }
}

fn hash(token: &str) -> Hash {
    Sha256::digest(token).into()
}

fn read(file: &Path) -> anyhow::Result<HashMap<Hash, Arc<Caller>>> {
    parse(&read_text(file)?).with_context(|| format!("{} is invalid", file.display()))
}

fn parse(text: &str) -> anyhow::Result<HashMap<Hash, Arc<Caller>>> {
    let mut callers = HashMap::new();
    for entry in serde_json::from_str::<Vec<Entry>>(text)? {
        let name = entry.name;
        let digits = HEXLOWER_PERMISSIVE.decode(entry.sha256.as_bytes());
        let given = digits.ok().and_then(|bytes| Hash::try_from(bytes).ok());
        let given = given.ok_or_else(|| anyhow!("`sha256` of `{name}` needs 64 hex digits"))?;
        // An unset shell variable gives such a hash.
        ensure!(
            given != hash("") && given != hash("\n"),
            "`sha256` of `{name}` is that of an empty token"
        );
        let rules = Rules {
            read: entry.read,
            write: entry.write,
        };
        let earlier = callers.insert(given, Caller::new(Some(name.clone()), rules));
        ensure!(earlier.is_none(), "`{name}` has an earlier entry's token");
    }
    Ok(callers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubtful_file_is_refused() {
        let entry = |token: &str, rest: &str| {
            let digits = HEXLOWER_PERMISSIVE.encode(&hash(token));
            format!(r#"{{"name":"page","sha256":"{digits}"{rest}}}"#)
        };
        assert!(parse(&format!("[{}]", entry("a", r#","read":["till"]"#))).is_ok());
        for entries in [
            entry("a", r#","reads":["till"]"#),
            entry("a", r#","read":[""]"#),
            entry("", ""),
            [entry("a", ""), entry("a", "")].join(","),
            r#"{"name":"page","sha256":"secret"}"#.into(),
        ] {
            assert!(parse(&format!("[{entries}]")).is_err(), "{entries}");
        }
    }
}
