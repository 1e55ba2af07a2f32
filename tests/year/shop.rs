//! The program of each node: it takes part in the declarations of its release, and offers their books as a service.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use futures::future::{BoxFuture, try_join};
use mosaik::{Builder, Network, SecretKey, streams::Job, topics::ReadError};
use serde::{Deserialize, Serialize};

use super::{
    books::{self, Book, Keeper, Lines, Open},
    releases::{Program, RELEASES},
};

pub(super) const OPERATOR_SECRET: &str = "the operator of the shop";
/// The number of the parcel that is never due.
pub(super) const POSTPONED_PARCEL: u64 = u64::MAX;
/// The parcels from this number on are long jobs.
pub(super) const BULKY_PARCELS: u64 = 1 << 32;
const BULKY_TIME: Duration = Duration::from_secs(12);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// The configuration of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Launch {
    pub(crate) network: String,
    /// The name of the node, and of its machine.
    pub(crate) name: String,
    pub(super) release: usize,
    pub(super) secret_key: [u8; 32],
    pub(super) bootstrap: String,
    pub(super) awaits_restore: bool,
    /// Whether the groups that the release adds may have yet to be founded.
    pub(super) is_rollout: bool,
}

/// Runs a node until a signal arrives, or until `stop` completes.
pub(crate) async fn serve(
    launch: Launch,
    builder: Builder,
    data_dir: &Path,
    stop: BoxFuture<'static, ()>,
) -> Result<()> {
    let program = Program::of(launch.release);
    let mut builder = builder
        .name(launch.name)
        .secret_key(SecretKey::from_bytes(launch.secret_key))
        .bootstrap([launch.bootstrap])
        .ready_after("started");
    if program.has_disks {
        builder = builder.data_dir(data_dir).operator_secret(OPERATOR_SECRET);
    }
    if launch.awaits_restore {
        builder = builder.await_restore();
    }
    let network = builder.build().await?;
    if launch.is_rollout {
        for group in RELEASES[launch.release].founds {
            network.readiness().ignore_group(group);
        }
    }
    let open = |open: Open| open(&network, program.options.clone());
    let till = open(program.till);
    let shop = Shop {
        till: till.clone(),
        stock: open(program.stock),
        clicks: program.clicks.map(open),
        parcels: program.parcels.map(open),
        tenants: program.tenants.map(open),
    };
    let _serving = shop.serve(&network);
    network.readiness().set("started", true);
    let running = async {
        tokio::select! {
            biased;
            () = stop => network.shutdown().await,
            ended = network.run() => ended?,
        }
        Ok(())
    };
    try_join(running, ship_parcels(&network, &program, &*till)).await?;
    Ok(())
}

async fn ship_parcels(network: &Network, program: &Program, till: &dyn Keeper) -> Result<()> {
    if program.parcels.is_none() {
        return Ok(());
    }
    let readers = books::topic(network, "parcels", &program.options).consumer_builder();
    let mut courier = readers.share("couriers").build();
    loop {
        let job = match courier.recv().await {
            Err(ReadError::Closed) => return Ok(()),
            job => job?,
        };
        if job.number == POSTPONED_PARCEL {
            ensure!(job.failures() == 0, "the postponed parcel has come early");
            Job::control(&job).retry_after(YEAR);
            continue;
        }
        if job.number >= BULKY_PARCELS {
            // Each try is a sale, and the audit finds a sale that is stored twice.
            till.write(Book::Till, job.number).await?;
            tokio::time::sleep(BULKY_TIME).await;
        }
        match till.write(Book::Parcels, job.number).await {
            Ok(_) => drop(job.ack()),
            Err(error) => eprintln!("parcel {} is left for another try: {error:#}", job.number),
        }
    }
}

pub(super) struct Shop {
    till: Arc<dyn Keeper>,
    stock: Arc<dyn Keeper>,
    clicks: Option<Arc<dyn Keeper>>,
    parcels: Option<Arc<dyn Keeper>>,
    tenants: Option<Arc<dyn Keeper>>,
}

// The timeout exceeds that of the groups, so that their errors reach the caller.
#[mosaik::service(name = "year: shop", timeout = "15s")]
impl Shop {
    #[call]
    pub(super) async fn write(&self, book: Book, number: u64) -> Result<u64, String> {
        self.keeper(book)?.write(book, number).await.map_err(text)
    }

    #[call]
    pub(super) async fn read(&self, book: Book) -> Result<Lines, String> {
        let keeper = match book {
            // A parcel counts only once a worker has shipped it.
            Book::Parcels => &*self.till,
            _ => self.keeper(book)?,
        };
        keeper.read(book).await.map_err(text)
    }

    #[call]
    pub(super) async fn move_stock(&self) -> Result<bool, String> {
        self.stock.move_items().await.map_err(text)
    }

    fn keeper(&self, book: Book) -> Result<&dyn Keeper, String> {
        let keeper = match book {
            Book::Till => Some(&*self.till),
            Book::Stock => Some(&*self.stock),
            Book::Clicks => self.clicks.as_deref(),
            Book::Parcels => self.parcels.as_deref(),
            Book::Tenant(_) => self.tenants.as_deref(),
        };
        keeper.ok_or_else(|| format!("this release lacks {book:?}"))
    }
}

fn text(error: anyhow::Error) -> String {
    format!("{error:#}")
}
