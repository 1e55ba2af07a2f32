//! Measures how long a group's callers wait during a panic and during deployments, for states of several sizes.
//!
//! ```sh
//! cargo run --release --manifest-path tests/compare/Cargo.toml --no-default-features --bin outcomes -- [MEGABYTES…]
//! ```
//!
//! Three durable members hold rows of 100 bytes, by default 1 MB and then 100 MB of them. A client sells one item after
//! another, and each row reports its longest sale. At the end, the till must hold exactly the fees that the client was
//! told. `unshare` and `ip` must be installed.

mod cluster;
#[path = "../common/isolation.rs"]
mod isolation;
mod member;

use std::{
    cell::Cell,
    env,
    time::{Duration, Instant},
};

use anyhow::ensure;
use mosaik::GroupError;
use tokio::time::sleep;

use cluster::{Cluster, MEMBERS, Release};
use member::{ROWS_PER_MEGABYTE, Till, TillClient};

/// The pause between two sales of the client.
const PAUSE: Duration = Duration::from_millis(2);
/// How long the client goes on after each step.
const REST: Duration = Duration::from_secs(2);

#[tokio::main(worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    match args.first().map(String::as_str) {
        Some(member::FLAG) => member::run(&args[1..]).await,
        Some(isolation::ISOLATED) => {
            for megabytes in &args[1..] {
                println!("a state of {megabytes} MB");
                Box::pin(measure(megabytes.parse()?)).await?;
            }
            Ok(())
        }
        Some(_) => isolation::isolate(&args).await,
        None => isolation::isolate(&["1".into(), "100".into()]).await,
    }
}

async fn measure(megabytes: u64) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(Release { build: 0, fee: 10 }).await?;
    let same_commands = Release { build: 1, fee: 10 };
    let other_fee = Release { build: 2, fee: 20 };
    // A deployment runs on the client's task, so a sale in flight would wait while a program is written.
    for release in [same_commands, other_fee] {
        cluster.program(release.build)?;
    }
    let network = member::node(cluster.dir()).build().await?;
    let load = Load {
        till: Till::connect(&network),
        fees: Cell::new(0),
    };
    for _ in 0..megabytes {
        load.till.add_rows(ROWS_PER_MEGABYTE).await?;
    }
    load.report("after the rows were added", async { Ok(()) })
        .await?;
    load.report("at rest", async { Ok(()) }).await?;
    load.report("beside a panic", async {
        let failed = load.till.fail().await;
        ensure!(
            matches!(failed, Err(GroupError::Panicked { .. })),
            "{failed:?}"
        );
        Ok(())
    })
    .await?;

    load.report(
        "in a deployment of the same commands",
        deploy(&mut cluster, same_commands, &load),
    )
    .await?;
    load.report(
        "in a deployment of a changed command",
        deploy(&mut cluster, other_fee, &load),
    )
    .await?;

    ensure!(
        load.till.fees().await? == load.fees.get(),
        "a fee has changed"
    );
    ensure!(
        load.till.sell().await? == other_fee.fee,
        "the old fee still applies"
    );
    network.shutdown().await;
    cluster.stop().await
}

/// Replaces one member after another. Each new member also makes a sale of its own.
async fn deploy(cluster: &mut Cluster, release: Release, load: &Load) -> anyhow::Result<()> {
    let mut longest = Duration::ZERO;
    for index in 0..MEMBERS {
        cluster.replace(index, release).await?;
        let began = Instant::now();
        let fee = cluster.sell(index).await?;
        longest = longest.max(began.elapsed());
        load.fees.update(|fees| fees + fee);
        sleep(REST).await;
    }
    println!("  longest sale on a new member: {longest:.1?}");
    Ok(())
}

/// Sends the sales, and adds up the fees in their replies, so that the benchmark can check the final state.
struct Load {
    till: TillClient,
    fees: Cell<u64>,
}

impl Load {
    /// Prints the longest sale during `step` and a rest after it.
    async fn report(
        &self,
        row: &str,
        step: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let is_over = Cell::new(false);
        let step = async {
            Box::pin(step).await?;
            sleep(REST).await;
            is_over.set(true);
            anyhow::Ok(())
        };
        let sales = async {
            let mut longest = Duration::ZERO;
            while !is_over.get() {
                let began = Instant::now();
                let fee = self.till.sell().await?;
                longest = longest.max(began.elapsed());
                self.fees.update(|fees| fees + fee);
                sleep(PAUSE).await;
            }
            anyhow::Ok(longest)
        };
        let ((), longest) = tokio::try_join!(step, sales)?;
        println!("  longest sale {row}: {longest:.1?}");
        Ok(())
    }
}
