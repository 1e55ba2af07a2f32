//! mosaik: a node in this process, and a group that keeps accounts.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use mosaik::{Network, groups::Durability};

use super::{
    Member, System,
    member::{ACCOUNT, AMOUNT},
};
use crate::seat::{CLIENT, Seat};

#[mosaik::group(name = "accounts", founders = 3)]
#[derive(Default)]
struct Accounts {
    balances: BTreeMap<String, u64>,
}

#[mosaik::group]
impl Accounts {
    /// Adds to an account and returns the new balance.
    #[command]
    fn pay_in(&mut self, account: String, amount: u64) -> u64 {
        let balance = self.balances.entry(account).or_default();
        *balance += amount;
        *balance
    }

    #[query]
    fn balance(&self, account: &str) -> u64 {
        self.balances.get(account).copied().unwrap_or_default()
    }
}

/// A member of the group.
#[derive(Debug)]
pub(crate) struct Mosaik {
    accounts: AccountsGroup,
    /// Keeps the node running as long as the member exists.
    _network: Network,
}

impl Mosaik {
    pub(crate) async fn start(seat: &Seat) -> anyhow::Result<Self> {
        let durable = match seat.system {
            System::Mosaik => Durability::Required,
            System::InMemory => Durability::Volatile,
            other => bail!("{} is not mosaik", other.name()),
        };
        let network = start_node(seat).await?;
        let group = Accounts::group_builder(&network).durable(durable).join();
        group.when().online().await;
        Ok(Self {
            accounts: group.into(),
            _network: network,
        })
    }
}

impl Member for Mosaik {
    async fn write(&self, _caller: usize) -> anyhow::Result<()> {
        self.accounts.pay_in(ACCOUNT.to_owned(), AMOUNT).await?;
        Ok(())
    }

    async fn read(&self) -> anyhow::Result<u64> {
        Ok(self.accounts.balance(ACCOUNT).await?)
    }

    async fn leads(&self) -> anyhow::Result<bool> {
        Ok(self.accounts.is_leader())
    }

    fn is_quiesced(&self) -> bool {
        self.accounts.explain().to_string().contains("rests")
    }
}

/// A client of the group. It holds no replica, and finds the leader by itself.
#[derive(Debug)]
pub(crate) struct MosaikClient {
    accounts: AccountsClient,
    /// Keeps the node running as long as the client exists.
    _network: Network,
}

impl MosaikClient {
    pub(crate) async fn start(seat: &Seat) -> anyhow::Result<Self> {
        let network = start_node(seat).await?;
        Ok(Self {
            accounts: Accounts::connect(&network),
            _network: network,
        })
    }
}

impl Member for MosaikClient {
    async fn write(&self, _caller: usize) -> anyhow::Result<()> {
        self.accounts.pay_in(ACCOUNT.to_owned(), AMOUNT).await?;
        Ok(())
    }

    async fn read(&self) -> anyhow::Result<u64> {
        Ok(self.accounts.balance(ACCOUNT).await?)
    }

    async fn leads(&self) -> anyhow::Result<bool> {
        Ok(false)
    }
}

/// Starts a node that finds the others through the cluster's rendezvous directory.
///
/// The parent has removed all `MOSAIK_*` variables from the environment.
pub(crate) async fn start_node(seat: &Seat) -> anyhow::Result<Network> {
    let mut builder = Network::builder(seat.dir.to_string_lossy().as_ref())
        .offline()
        .bind(([127, 0, 0, 1], 0).into())
        .rendezvous_dir(seat.dir.join("rendezvous"));
    if seat.system == System::Mosaik && seat.number != CLIENT {
        builder = builder.data_dir(seat.own_dir());
    }
    Box::pin(builder.build()).await.context("no node")
}
