//! The process of a member. It makes one sale for each line of its input, and stops gracefully at the end of that input.

use std::{collections::BTreeMap, path::Path, sync::OnceLock};

use anyhow::bail;
use mosaik::{Builder, Network};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

/// The first argument of a member's process. The cluster's folder, the member's index and the fee follow.
pub(crate) const FLAG: &str = "--member";
pub(crate) const ROWS_PER_MEGABYTE: u64 = 10_000;

/// Stands for a constant in the code of `sell`, which a release may change.
static FEE: OnceLock<u64> = OnceLock::new();

#[mosaik::group(name = "till", founders = 3)]
#[derive(Default)]
pub(crate) struct Till {
    rows: BTreeMap<u64, String>,
    fees: u64,
}

#[mosaik::group]
impl Till {
    #[command]
    pub(crate) fn add_rows(&mut self, count: u64) {
        let first = self.rows.len() as u64;
        self.rows
            .extend((first..first + count).map(|id| (id, format!("{id:096}"))));
    }

    /// Returns the fee.
    #[command]
    pub(crate) fn sell(&mut self) -> u64 {
        let fee = *FEE.get().expect("a member has a fee");
        self.fees += fee;
        fee
    }

    #[command]
    pub(crate) fn fail(&mut self) {
        panic!("this panic is part of the benchmark");
    }

    #[query]
    pub(crate) fn fees(&self) -> u64 {
        self.fees
    }
}

/// Prints an empty line once the member is online, and then the fee of each sale.
pub(crate) async fn run(args: &[String]) -> anyhow::Result<()> {
    let [dir, index, fee] = args else {
        bail!("a member needs a folder, an index and a fee");
    };
    let fee = fee.parse()?;
    FEE.get_or_init(|| fee);
    let dir = Path::new(dir);
    let network = node(dir).data_dir(dir.join(index)).build().await?;
    let till = Till::join(&network);
    till.when().voters(3).online().await;
    println!();
    let mut orders = BufReader::new(stdin()).lines();
    while orders.next_line().await?.is_some() {
        println!("{}", till.sell().await?);
    }
    network.shutdown().await;
    Ok(())
}

/// Configures a node that finds the others through the cluster's folder.
pub(crate) fn node(dir: &Path) -> Builder {
    Network::builder(dir.to_string_lossy().as_ref())
        .no_env()
        .one_machine()
        .offline()
        .bind(([127, 0, 0, 1], 0).into())
        .rendezvous_dir(dir.join("rendezvous"))
}
