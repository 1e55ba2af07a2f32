//! A member for the upgrade tests: the bank with an additional command and query.

use std::{collections::BTreeMap, time::Duration};

use mosaik::{Network, groups::GroupError};
use mosaik_tests::upgrade::{Version, run};

/// Accounts, in cents.
#[mosaik::group(name = "upgraded bank", founders = 3, voters = 3)]
#[derive(Debug, Default)]
pub struct Bank {
    accounts: BTreeMap<String, u64>,
}

#[mosaik::group]
impl Bank {
    /// Adds to an account; returns the new balance.
    #[command]
    pub fn deposit(&mut self, account: String, cents: u64) -> u64 {
        let balance = self.accounts.entry(account).or_default();
        *balance += cents;
        *balance
    }

    /// Withdraws up to `cents` and returns the remaining balance.
    #[command]
    pub fn withdraw(&mut self, account: String, cents: u64) -> u64 {
        let balance = self.accounts.entry(account).or_default();
        *balance = balance.saturating_sub(cents);
        *balance
    }

    /// Returns the balance of an account, if it exists.
    #[query]
    pub fn balance(&self, account: &str) -> Option<u64> {
        self.accounts.get(account).copied()
    }

    /// Returns the sum of all balances.
    #[query]
    pub fn total(&self) -> u64 {
        self.accounts.values().sum()
    }
}

impl Version for BankGroup {
    type State = Bank;

    fn join(network: &Network, patience: Duration) -> Self {
        let builder = Bank::group_builder(network);
        builder.command_timeout(patience).join().into()
    }

    async fn deposit(&self, account: String) -> Result<u64, GroupError> {
        Self::deposit(self, account, 1).await
    }

    async fn balance(&self, account: String) -> Result<Option<u64>, GroupError> {
        Self::balance(self, &account).await
    }

    async fn special(&self) -> Result<u64, GroupError> {
        // Withdraw one cent, then read the total.
        self.withdraw("load".into(), 1).await?;
        self.total().await
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    run::<BankGroup>().await
}
