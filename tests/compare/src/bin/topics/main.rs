//! Compares durable topics with JetStream and with RabbitMQ's quorum queues in one run. Linux only.
//!
//! Run `cargo run --release --no-default-features --features topics --bin topics` in `tests/compare`. Add names
//! such as `-- mosaik jetstream replay` to select systems and rows, and `-- --quick` for one short round with a
//! fiftieth of the stored bytes. The row `sizes` needs 17 GB in the temporary directory.
//!
//! The brokers are Debian's `nats-server` and `rabbitmq-server`. `jetstream-sync` needs nats-server 2.10 or later.
//! A missing broker is left out. All processes run in
//! namespaces of their own (`unshare`), so they reach only each other, and none outlives the run.

#[path = "../common/endpoint.rs"]
mod endpoint;
mod load;
mod machine;
mod plan;
mod round;
mod systems;
mod table;

use std::{env, path::Path};

use anyhow::ensure;
use tokio::process::Command;

use crate::{plan::Plan, systems::mosaik, table::Table};

/// The first argument of the process inside the namespaces.
const ISOLATED: &str = "--isolated";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    match args.as_slice() {
        [role, dir, name] if role == mosaik::MEMBER => mosaik::serve(Path::new(dir), name).await,
        // On the main thread, every wake-up would cost an additional thread switch.
        [role, args @ ..] if role == ISOLATED => tokio::spawn(compare(Plan::parse(args)?)).await?,
        args => isolate(args).await,
    }
}

async fn isolate(args: &[String]) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut child = Command::new("unshare")
        .args([
            "--map-root-user",
            "--net",
            "--pid",
            "--mount-proc",
            "--kill-child",
        ])
        .args([
            "sh",
            "-c",
            r#"PATH="$PATH:/usr/sbin"; ip link set lo up && "$0" "$@""#,
        ])
        .arg(env::current_exe()?)
        .arg(ISOLATED)
        .args(args)
        .env("TMPDIR", dir.path())
        .spawn()?;
    tokio::select! {
        status = child.wait() => ensure!(status?.success(), "the comparison has failed"),
        _ = tokio::signal::ctrl_c() => child.kill().await?,
    }
    Ok(dir.close()?)
}

async fn compare(plan: Plan) -> anyhow::Result<()> {
    // Other features of this package add a second provider, and then rustls has no default.
    #[expect(deprecated, reason = "all systems use the provider that mosaik uses")]
    drop(tokio_rustls::rustls::crypto::ring::default_provider().install_default());
    let mut table = Table::default();
    let measured = Box::pin(round::run_all(&plan, &mut table)).await;
    table.print(&plan.systems);
    println!("All systems but `jetstream` sync before they acknowledge.");
    measured
}
