//! The transaction workload: each member transfers money in a store while faults are injected.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::Write as _,
    path::{Path, PathBuf},
    sync::Mutex,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use mosaik::{Network, groups::Durability};
use mosaik_tests::transfers::{ACCOUNTS, Bank, BankWriter, Call, EACH, Fate, Transfer, check};
use rand::RngExt as _;
use serde::{Deserialize, Serialize};

use super::record::now;

/// The extension of this workload's record and state files.
const SUFFIX: &str = "bank";

/// Transfers money and records the outcome of each call.
pub(crate) struct Teller {
    bank: BankWriter,
    file: Mutex<File>,
}

/// The contents of one member's store.
#[derive(Serialize, Deserialize, PartialEq)]
struct Held {
    accounts: Vec<(u64, u64)>,
    moved: Vec<Transfer>,
}

impl Teller {
    /// Joins the store. Calls are recorded in a file next to `record`.
    pub(crate) fn new(network: &Network, durable: bool, record: &str) -> anyhow::Result<Self> {
        let durable = if durable {
            Durability::Required
        } else {
            Durability::Volatile
        };
        let bank = Bank::builder(network)
            .evict_after(Duration::from_secs(12))
            .command_timeout(Duration::from_secs(6))
            .durable(durable)
            .writer();
        let path = bank_path(Path::new(record));
        let file = OpenOptions::new().create(true).append(true).open(&path);
        let file = file.with_context(|| format!("cannot open {}", path.display()))?;
        let file = Mutex::new(file);
        Ok(Self { bank, file })
    }

    pub(crate) async fn online(&self) {
        self.bank.when().online().await;
    }

    /// Makes one transfer, or reads all balances.
    pub(crate) async fn once(&self, id: u64) -> anyhow::Result<()> {
        ensure!(
            self.bank.view().sum() == ACCOUNTS * EACH,
            "a view of no moment"
        );
        let invoked = now();
        // Record the outcome as unknown first, in case this process is killed during the call.
        self.note(id, invoked, u64::MAX, Fate::Unknown(id))?;
        let is_read = rand::rng().random_range(0..4) == 0;
        let fate = if is_read {
            self.bank.try_look(id).await
        } else {
            self.transfer(id).await
        };
        self.note(id, invoked, now(), fate)
    }

    async fn transfer(&self, id: u64) -> Fate {
        let (from, to, cents) = {
            let mut random = rand::rng();
            let from = random.random_range(0..ACCOUNTS);
            let to = (from + random.random_range(1..ACCOUNTS)) % ACCOUNTS;
            (from, to, random.random_range(0..EACH))
        };
        self.bank.try_transfer(id, from, to, cents).await
    }

    fn note(&self, id: u64, invoked: u64, completed: u64, fate: Fate) -> anyhow::Result<()> {
        let call = Call {
            invoked,
            completed,
            fate,
        };
        let line = format!("{}\n", serde_json::to_string(&(id, call))?);
        let Ok(mut file) = self.file.lock() else {
            bail!("somebody failed to write");
        };
        file.write_all(line.as_bytes())?;
        Ok(())
    }

    /// Writes this member's store, including all acknowledged transfers, to a file next to `path`.
    pub(crate) async fn write_state(&self, path: &str) -> anyhow::Result<()> {
        self.bank.refresh().await?;
        let view = self.bank.view();
        let held = Held {
            accounts: view.entries(),
            moved: view.moved.iter().cloned().collect(),
        };
        fs::write(bank_path(Path::new(path)), serde_json::to_string(&held)?)?;
        Ok(())
    }
}

fn bank_path(path: &Path) -> PathBuf {
    path.with_extension(SUFFIX)
}

/// Checks the recorded calls against the members' final stores. The files are next to `records` and
/// `states`.
pub(crate) fn verdict<'a>(
    records: impl IntoIterator<Item = &'a Path>,
    states: impl IntoIterator<Item = PathBuf>,
) -> anyhow::Result<String> {
    let mut calls: BTreeMap<u64, Call> = BTreeMap::new();
    for record in records.into_iter().map(bank_path) {
        if !record.exists() {
            // The client has no teller.
            continue;
        }
        for line in fs::read_to_string(&record)?.lines() {
            // The last line of a killed process may be truncated.
            if let Ok((id, call)) = serde_json::from_str(line) {
                calls.insert(id, call);
            }
        }
    }
    let mut first: Option<Held> = None;
    for state in states {
        let held: Held = serde_json::from_str(&fs::read_to_string(bank_path(&state))?)?;
        match &first {
            Some(first) => ensure!(*first == held, "stores differ"),
            None => first = Some(held),
        }
    }
    let held = first.context("no stores")?;
    let calls: Vec<Call> = calls.into_values().collect();
    if let Err(violation) = check(&calls, &held.moved) {
        bail!("{violation}");
    }
    let count = |is: fn(&Fate) -> bool| calls.iter().filter(|call| is(&call.fate)).count();
    let moved = count(|fate| matches!(fate, Fate::Moved(_)));
    let saw = count(|fate| matches!(fate, Fate::Saw(_) | Fate::Refused(..)));
    ensure!(moved > 0 && saw > 0, "nothing was moved, or nothing seen");
    let there = held.moved.len();
    Ok(format!(
        "{moved} transfers acknowledged, {there} made, {saw} looks: strictly serializable, no money lost"
    ))
}
