//! Discovery in networks of 10 to 100 nodes, and while short-lived peers come and go.
//!
//! Byte counts come from the loopback interface. They include all headers and any loopback traffic
//! of other programs.

mod churn;
mod growth;
mod watching;

use std::{env, time::Duration};

use anyhow::{Context as _, bail, ensure};
use futures::{FutureExt as _, future::try_join_all};
use mosaik::{Catalog, Network, PeerAddr};
use mosaik_tests::Child;

use crate::{
    child::{self, CHILD, line},
    plan::Plan,
    process,
    sections::{self, Section},
};

/// The subject's name on the command line.
pub(crate) const SUBJECT: &str = "discovery";
/// The variable that makes this program act as the `mosaik` command.
pub(crate) const AS_COMMAND: &str = "BENCH_AS_COMMAND";
/// How long catalogs may take to change before the run fails.
const LIMIT: Duration = Duration::from_secs(60);

const SECTIONS: [Section; 3] = [
    Section {
        name: "growth",
        run: |plan| each_size(plan).boxed(),
    },
    Section {
        name: "churn",
        run: |plan| churn::run(plan).boxed(),
    },
    Section {
        name: "watching",
        run: |plan| watching::run(plan).boxed(),
    },
];

/// Runs the sections that the plan selects.
pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    sections::run(plan, SUBJECT, &SECTIONS).await
}

/// Measures each size in a new process, so that no size reuses the memory of another.
async fn each_size(plan: &Plan) -> anyhow::Result<()> {
    let (sizes, flag): (&[&str], _) = match plan.is_quick() {
        true => (&["10"], Some("--quick")),
        false => (&["10", "25", "50", "100"], None),
    };
    for size in sizes {
        let mut command = tokio::process::Command::new(env::current_exe()?);
        command.args([CHILD, SUBJECT, "size", size]).args(flag);
        ensure!(command.status().await?.success(), "{size} nodes failed");
    }
    Ok(())
}

/// Does the work of a child process.
pub(crate) async fn child(args: &[String]) -> anyhow::Result<()> {
    match args {
        [job, size, flags @ ..] if job == "size" => {
            growth::run(&Plan::parse(flags.to_vec())?, size.parse()?).await
        }
        [job, name, bootstrap @ ..] if job == "node" => {
            let network = child::build(name, bootstrap).await?;
            println!("{}", network.local().addr());
            while line().await?.is_some() {
                println!("{}", process::memory()?);
            }
            Ok(())
        }
        other => bail!("no child of discovery does {other:?}"),
    }
}

/// A node in a process of its own.
struct NodeProcess {
    child: Child,
    addr: PeerAddr,
}

impl NodeProcess {
    fn start(name: &str, bootstrap: Option<&PeerAddr>) -> anyhow::Result<Self> {
        let bootstrap = bootstrap.map(PeerAddr::to_string);
        let args: Vec<_> = ["node", name]
            .into_iter()
            .chain(bootstrap.as_deref())
            .collect();
        let child = child::start(SUBJECT, &args);
        let addr = child.line().context("the node has ended")?.parse()?;
        Ok(Self { child, addr })
    }

    /// Returns the resident memory of the process, in bytes.
    fn memory(&mut self) -> anyhow::Result<f64> {
        self.child.tell("memory");
        Ok(self.child.line().context("the node has ended")?.parse()?)
    }
}

/// Waits until the catalog of each node has met a condition.
async fn until(nodes: &[Network], holds: impl Fn(&Catalog) -> bool) -> anyhow::Result<()> {
    let holds = &holds;
    let each = nodes.iter().map(|node| async move {
        let mut catalogs = node.discovery().watch();
        while !holds(&catalogs.next().await.context("a node has ended")?) {}
        anyhow::Ok(())
    });
    let all = tokio::time::timeout(LIMIT, try_join_all(each)).await;
    all.context("the catalogs did not converge")?.map(drop)
}
