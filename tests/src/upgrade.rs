//! Code shared by the upgrade test programs, each of which implements one version of a bank.

use std::{fmt::Debug, ops::Deref, sync::Arc, time::Duration};

use mosaik::{
    Group, Network, PeerId,
    groups::{GroupError, Member},
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    sync::watch,
};

/// The command timeout. Allows for members that join and leave on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);

/// The handle of one version of the bank.
pub trait Version: Deref<Target = Group<Self::State>> + Clone + Send + Sync + 'static {
    /// The replicated state.
    type State: Send + Sync + 'static;

    /// Joins the group with `patience` as the command timeout.
    fn join(network: &Network, patience: Duration) -> Self;

    /// Adds to an account; returns the new balance.
    fn deposit(&self, account: String) -> impl Future<Output = Result<u64, GroupError>> + Send;

    /// Returns the balance of an account, if it exists.
    fn balance(
        &self,
        account: String,
    ) -> impl Future<Output = Result<Option<u64>, GroupError>> + Send;

    /// Calls the commands and queries that only this version has.
    fn special(&self) -> impl Future<Output = Result<u64, GroupError>> + Send;
}

/// Runs a member that is controlled by standard input. Usage: `program NETWORK DIR BOOTSTRAP…`.
///
/// The input lines are `deposit ACCOUNT`, `balance ACCOUNT`, `special`, `lead PEER`, `members`,
/// `voters`, `explain`, `load` (sequential deposits), `unload`, `leave` and `stop`. The member also
/// prints when the group is online, and why it was closed.
///
/// # Errors
/// Fails if the node cannot start or an input line is invalid.
pub async fn run<V: Version>() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [network, dir, bootstrap @ ..] = args.as_slice() else {
        anyhow::bail!("at least two arguments, not {}", args.len());
    };
    let builder = crate::loopback(network).data_dir(dir).bootstrap(bootstrap);
    let network = builder.build().await?;
    println!("ticket {}", network.local().ticket());
    println!("id {}", network.local().id());
    let bank = V::join(&network, PATIENCE);
    let (online, closed) = (bank.when().online(), bank.when().closed());
    tokio::spawn(async move {
        online.await;
        println!("online");
    });
    tokio::spawn(async move { println!("closed {}", closed.await) });
    let mut load = None;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["stop"] => break,
            ["deposit", account] => say("deposited", bank.deposit((*account).into()).await),
            ["balance", account] => say("balance", bank.balance((*account).into()).await),
            ["special"] => say("special", bank.special().await),
            ["lead", peer] => {
                let peer: PeerId = peer.parse()?;
                println!("led {:?}", bank.transfer_leadership(peer).await);
            }
            ["members"] => println!("members {}", peers(&bank, |_| true)),
            ["voters"] => println!("voters {}", peers(&bank, |member| member.voter)),
            ["leave"] => {
                bank.leave().await;
                println!("left");
            }
            ["explain"] => println!(
                "explain {}",
                bank.explain().to_string().replace('\n', " | ")
            ),
            ["load"] => load = Some(Load::start(bank.clone())),
            ["unload"] => match load.take() {
                Some(load) => println!("{}", load.stop().await?),
                None => anyhow::bail!("there is no load"),
            },
            other => anyhow::bail!("no command {other:?}"),
        }
    }
    network.shutdown().await;
    println!("stopped");
    Ok(())
}

fn peers<M>(group: &Group<M>, of: impl Fn(&Member) -> bool) -> String {
    let members = group.members().into_iter().filter(of);
    let peers: Vec<String> = members.map(|member| member.peer.to_string()).collect();
    peers.join(" ")
}

fn say<T: Debug>(what: &str, result: Result<T, GroupError>) {
    match result {
        Ok(value) => println!("{what} {value:?}"),
        Err(GroupError::Unsupported(why)) => println!("unsupported {} {}", why.command, why.peer),
        Err(error) => println!("error {error}"),
    }
}

/// A background task that makes sequential deposits.
struct Load {
    stop: Arc<watch::Sender<bool>>,
    task: tokio::task::JoinHandle<String>,
}

impl Load {
    fn start<V: Version>(bank: V) -> Self {
        let stop = Arc::new(watch::Sender::new(false));
        let stopped = stop.subscribe();
        let task = tokio::spawn(async move {
            let mut deposits = 0_u64;
            while !*stopped.borrow() {
                if let Err(error) = bank.deposit("load".into()).await {
                    return format!("failed after {deposits}: {error}");
                }
                deposits += 1;
            }
            format!("loaded {deposits}")
        });
        Self { stop, task }
    }

    async fn stop(self) -> anyhow::Result<String> {
        self.stop.send_replace(true);
        Ok(self.task.await?)
    }
}
