//! Child process jobs for the group benchmarks: members to kill, idle groups and memory usage.

use mosaik_tests::loopback;

use super::{fail_over, idle, keyed, memory, restart, timers};
use crate::{
    child::{build, line},
    nodes::online,
};

/// `MEMBER NETWORK TICKET`: runs a member of the counter group until killed.
pub(super) const MEMBER: &str = "member";
/// `IDLE NETWORK COUNT FOUNDERS TICKET…`: runs idle groups until standard input closes.
pub(super) const IDLE: &str = "idle";
/// `RESTART NETWORK DIR TICKET…`: runs a durable member of the `Weigher` group until killed.
pub(super) const RESTART: &str = "restart";
/// `KEYED NETWORK DIR TICKET…`: hosts keys or plain groups until standard input closes.
pub(super) const KEYED: &str = "keyed";
/// `MEMORY COMMANDS`: executes the commands on three nodes and prints the memory used.
pub(super) const MEMORY: &str = "memory";
/// `TIMERS COUNT`: sets the timers on three nodes and prints the memory used.
pub(super) const TIMERS: &str = "timers";

/// Runs the job that `args` describes.
pub(crate) async fn child(args: &[String]) -> anyhow::Result<()> {
    match args {
        [role, name, bootstrap @ ..] if role == MEMBER => {
            let network = build(name, bootstrap).await?;
            let group = fail_over::join(&network);
            online(&group).await?;
            println!("online {}", network.local().id());
            while line().await?.is_some() {}
            network.shutdown().await;
        }
        [role, name, count, founders, bootstrap @ ..] if role == IDLE => {
            let network = build(name, bootstrap).await?;
            println!("ticket {}", network.local().ticket());
            idle::run_member(&network, count.parse()?, founders.parse()?).await?;
            network.shutdown().await;
        }
        [role, name, dir, bootstrap @ ..] if role == RESTART => {
            let builder = loopback(name).bootstrap(bootstrap).data_dir(dir);
            let network = builder.build().await?;
            restart::run_member(&network).await?;
            network.shutdown().await;
        }
        [role, name, dir, bootstrap @ ..] if role == KEYED => {
            let builder = loopback(name).bootstrap(bootstrap).data_dir(dir);
            let network = builder.build().await?;
            keyed::run_host(&network).await?;
            network.shutdown().await;
        }
        [role, commands] if role == MEMORY => memory::count(commands.parse()?).await?,
        [role, count] if role == TIMERS => timers::hold(count.parse()?).await?,
        other => anyhow::bail!("a child cannot do {other:?}"),
    }
    Ok(())
}
