//! An order flow in one binary: gateway → simulators → sequencer → blocks → archive.
//!
//! Run `cargo run --example order_flow` in three terminals, and kill any one of the processes. Each
//! process plays all roles, unless a variable such as `MOSAIK_TAGS=gateway,simulator` selects some.
//! The sequencer and the archive need three nodes each. `MOSAIK_DATA_DIR` keeps a node's logs on disk.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use mosaik::{
    groups::{Followed, Lead},
    *,
};

/// The sequencer keeps at most this many blocks for the archive, and this many orders for a block.
const BACKLOG: usize = 1024;

#[mosaik::stream(name = "blocks", history = 1024)]
#[derive(Debug, Default, PartialEq)]
struct Block {
    height: usize,
    parent: u64,
    orders: Vec<u64>,
}

impl Block {
    /// Stands in for a cryptographic hash.
    fn hash(&self) -> u64 {
        let mix = |hash: u64, order: &u64| (hash ^ order).wrapping_mul(0x100_0000_01b3);
        self.orders.iter().fold(self.parent, mix)
    }
}

struct Simulator;

#[mosaik::service(name = "simulator", timeout = "5s")]
impl Simulator {
    /// Predicts whether an order would succeed.
    #[call(idempotent, hedge = "100ms")]
    fn succeeds(&self, order: u64) -> bool {
        !order.is_multiple_of(10)
    }
}

#[mosaik::group(name = "sequencer", founders = 3, event = Block, join = tag("sequencer"))]
#[derive(Default)]
struct Sequencer {
    open: Block,
    /// A sealed block stays here until it is archived, so it outlives the leader that sealed it.
    sealed: Vec<Block>,
}

#[mosaik::group]
impl Sequencer {
    /// Returns the height of the order's block, or `None` if that block is full.
    #[command]
    fn submit(&mut self, order: u64) -> Option<usize> {
        (self.open.orders.len() < BACKLOG).then(|| {
            self.open.orders.push(order);
            self.open.height
        })
    }

    #[timer(every = "100ms")]
    fn seal(&mut self, ctx: &Ctx) {
        if !self.open.orders.is_empty() && self.sealed.len() < BACKLOG {
            let block = std::mem::take(&mut self.open);
            (self.open.height, self.open.parent) = (block.height + 1, block.hash());
            self.sealed.push(block.clone());
            ctx.emit(block);
        }
    }

    #[query]
    fn sealed(&self) -> Vec<Block> {
        self.sealed.clone()
    }

    #[command]
    fn archived(&mut self, height: usize) {
        self.sealed.retain(|block| block.height > height);
    }

    /// Begins with the blocks that the last leader may not have published.
    #[lead]
    async fn publish(lead: Lead<Self>) -> Result<()> {
        println!("sequencing with token {}", lead.token());
        let (mut blocks, cursor) = lead.with_cursor(lead.sealed()).await?;
        let (feed, mut later) = (lead.producer::<Block>(), lead.follow_from(cursor));
        loop {
            feed.send_all(futures::stream::iter(blocks)).await?;
            blocks = match later.recv().await? {
                Followed::Events { events, .. } => events,
                Followed::Reset(_) => bail!("the feed has fallen behind"),
            };
        }
    }
}

#[mosaik::group(name = "archive", founders = 3, join = tag("archive"))]
#[derive(Default)]
struct Archive {
    chain: Vec<Block>,
}

#[mosaik::group]
impl Archive {
    /// Accepts the next block of the chain, or a repetition.
    #[command]
    fn append(&mut self, block: Block) -> Result<(), String> {
        let next = (self.chain.len(), self.chain.last().map_or(0, Block::hash));
        if (block.height, block.parent) == next {
            self.chain.push(block);
        } else if self.chain.get(block.height) != Some(&block) {
            return Err(format!("block {} does not fit the chain", block.height));
        }
        Ok(())
    }

    /// Catches up, and then reads the feed. After a gap, the task fails and so catches up again.
    #[lead]
    async fn record(lead: Lead<Self>) -> Result<()> {
        let sequencer = Sequencer::connect(&lead.network());
        sequencer.when().online().await;
        let mut feed = Block::consumer(&lead.network());
        let mut blocks = sequencer.sealed().await?;
        loop {
            for block in blocks {
                let appended = lead.append(block.clone()).await?;
                appended.map_err(|why| anyhow!(why))?;
                println!("archived {block:?}");
                sequencer.archived(block.height).await?;
            }
            blocks = vec![feed.recv().await?];
        }
    }
}

/// Makes up twenty orders a second, and submits those that would succeed.
async fn gateway(network: Network) {
    let (simulators, sequencer) = (Simulator::client(&network), Sequencer::connect(&network));
    for order in u64::from(std::process::id()) * 1_000_000.. {
        let placed = async {
            anyhow::ensure!(simulators.succeeds(order).await?, "it would fail");
            let height = sequencer.submit(order).await?;
            height.ok_or(anyhow!("the block is full"))
        };
        match placed.await {
            Ok(height) => println!("placed {order} in block {height}"),
            Err(error) => println!("order {order}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.with_env_filter("mosaik=warn").init();
    let roles = ["gateway", "simulator", "sequencer", "archive"];
    let builder = Network::builder("order flow").offline().tags(roles);
    let network = builder.env().build().await?;
    let plays = |role| network.discovery().me().has_tag(role);
    let _serving = plays("simulator").then(|| Simulator.serve(&network));
    if plays("gateway") {
        tokio::spawn(gateway(network.clone()));
    }
    network.run().await
}
