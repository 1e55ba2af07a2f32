//! Compares durable topics with JetStream, RabbitMQ's quorum queues and bare servers in one run. Linux only.
//!
//! Run `cargo run --release --no-default-features --features topics --bin topics` in `tests/compare`. Add names
//! such as `-- mosaik jetstream replay` to select systems and rows, and `-- --quick` for one short round with a
//! fiftieth of the stored bytes. The row `sizes` needs 17 GB in the temporary directory.
//!
//! The brokers are Debian's `nats-server` and `rabbitmq-server`. `jetstream-sync` needs nats-server 2.10 or later.
//! A missing broker is left out. All processes run in
//! namespaces of their own (`unshare`), so they reach only each other, and none outlives the run.

#[path = "../common/bare/mod.rs"]
mod bare;
#[path = "../common/endpoint.rs"]
mod endpoint;
#[path = "../common/isolation.rs"]
mod isolation;
mod load;
mod machine;
mod many;
mod plan;
mod round;
mod systems;
mod table;
#[path = "../common/usage.rs"]
mod usage;

use std::{env, path::Path};

use crate::{
    isolation::{ISOLATED, isolate},
    plan::Plan,
    systems::mosaik,
    table::Table,
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    match args.as_slice() {
        [role, dir, name] if role == mosaik::MEMBER => mosaik::serve(Path::new(dir), name).await,
        [role, dir, name] if many::ROLES.contains(&role.as_str()) => {
            many::serve(role, Path::new(dir), name).await
        }
        [role, dir, addr] if role == systems::bare::ROLE => {
            systems::bare::serve(Path::new(dir), addr.parse()?).await
        }
        // On the main thread, every wake-up would cost an additional thread switch.
        [role, args @ ..] if role == ISOLATED => tokio::spawn(compare(Plan::parse(args)?)).await?,
        args => isolate(args).await,
    }
}

async fn compare(plan: Plan) -> anyhow::Result<()> {
    // Other features of this package add a second provider, and then rustls has no default.
    #[expect(deprecated, reason = "all systems use the provider that mosaik uses")]
    drop(tokio_rustls::rustls::crypto::ring::default_provider().install_default());
    let mut table = Table::default();
    let measured = Box::pin(async {
        round::run_all(&plan, &mut table).await?;
        many::run_all(&plan, &mut table).await
    })
    .await;
    table.print(&plan.systems);
    println!("All systems but `jetstream` sync before they acknowledge.");
    measured
}
