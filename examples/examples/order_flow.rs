//! An order flow: ingress → simulators → sequencer → builders → blocks.
//!
//! ```text
//! cargo run --example order_flow
//! ```
//!
//! A gateway asks one of three simulators whether an order would succeed. It submits the good orders to a
//! group of three, which numbers them. Each member follows the group and builds the same blocks. Only the
//! leader streams them, with its fencing token. Halfway, the leader and its simulator stop. All four nodes run
//! in this process.

use std::collections::VecDeque;

use anyhow::{Context as _, Result, bail, ensure};
use mosaik::{
    groups::{Cursor, Followed},
    *,
};

const ORDERS_PER_BLOCK: u64 = 5;

/// The number of blocks that a new leader repeats, in case the old leader did not deliver them.
const REPEATED: usize = 16;

/// Predicts the effect of an order, without changing any state.
struct Simulator {
    listed: &'static str,
}

#[mosaik::service(timeout = "5s")]
impl Simulator {
    /// Returns the gas that the order would use.
    #[call(idempotent, hedge = "100ms")]
    fn simulate(&self, order: String) -> Result<u64, String> {
        match order.ends_with(self.listed) {
            true => Ok(21_000 + 16 * order.len() as u64),
            false => Err(format!("only {} is listed", self.listed)),
        }
    }
}

#[mosaik::group(founders = 3, event = (u64, String))]
#[derive(Debug, Default)]
struct Sequencer {
    orders: u64,
}

#[mosaik::group]
impl Sequencer {
    #[command]
    fn submit(&mut self, ctx: &Ctx, order: String) {
        self.orders += 1;
        ctx.emit((self.orders, order));
    }
}

#[mosaik::stream(history = 16, online_when = 0)]
struct Block {
    height: u64,
    orders: Vec<String>,
}

/// Builds blocks from the sequenced orders, and streams them while this member leads.
async fn build(network: Network, sequencer: SequencerGroup) -> Result<()> {
    let mut follower = sequencer.follow_from(Cursor::START);
    let (mut orders, mut recent) = (Vec::new(), VecDeque::<Block>::new());
    let mut lead: Option<(u64, Producer<Block>)> = None;
    loop {
        let token = sequencer.leader_token().await;
        lead = lead.filter(|(held, _)| Some(*held) == token);
        if let (None, Some(token)) = (&lead, token) {
            let producer = Block::producer_builder(&network).fence(token).build();
            for block in &recent {
                producer.send(block.clone()).await?;
            }
            lead = Some((token, producer));
        }
        let followed = tokio::select! {
            followed = follower.recv() => followed?,
            () = sequencer.when().leader_is(network.local().id()), if lead.is_none() => continue,
        };
        let Followed::Events { events, .. } = followed else {
            bail!("this builder has missed orders")
        };
        for (number, order) in events {
            orders.push(order);
            if number % ORDERS_PER_BLOCK != 0 {
                continue;
            }
            let block = Block {
                height: number / ORDERS_PER_BLOCK,
                orders: std::mem::take(&mut orders),
            };
            if let Some((_, producer)) = &lead {
                producer.send(block.clone()).await?;
            }
            if recent.len() == REPEATED {
                recent.pop_front();
            }
            recent.push_back(block);
        }
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let id = NetworkId::random();
    let gateway = Network::builder(id).offline().build().await?;
    let (mut members, mut servers) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let network = Network::builder(id)
            .offline()
            .bootstrap([gateway.local().addr()])
            .build()
            .await?;
        servers.push(Simulator { listed: "ETH" }.serve(&network));
        let sequencer = Sequencer::join(&network);
        let building = build(network.clone(), sequencer.clone());
        let builder = tokio::spawn(async {
            if let Err(error) = building.await {
                eprintln!("a builder has failed: {error:#}");
            }
        });
        members.push((network, sequencer, builder));
    }
    members[0].1.when().online().voters(3).await;

    let (ingress, mut blocks) = (Sequencer::connect(&gateway), Block::consumer(&gateway));
    let simulators = Simulator::client(&gateway);
    if let Err(reason) = simulators.simulate("buy 1 DOGE".into()).await? {
        println!("an order is rejected: {reason}");
    }
    for height in 1..=4 {
        let orders: Vec<_> = (0..ORDERS_PER_BLOCK)
            .map(|n| format!("buy {height}.{n} ETH"))
            .collect();
        for order in &orders {
            let gas = simulators.simulate(order.clone()).await?;
            ensure!(gas.is_ok(), "{order} would fail: {gas:?}");
            ingress.submit(order.clone()).await?;
        }
        let mut block = blocks.recv().await?;
        while block.height < height {
            block = blocks.recv().await?;
        }
        ensure!(block.orders == orders, "block {height} has other orders");
        println!("block {height}: {}", block.orders.join(", "));
        if height == 2 {
            let leader = members
                .iter()
                .position(|(_, sequencer, _)| sequencer.is_leader());
            let (network, _, builder) = members.remove(leader.context("no member leads")?);
            println!("the leader stops");
            builder.abort();
            network.shutdown().await;
        }
    }
    println!("all {} orders are in blocks", 4 * ORDERS_PER_BLOCK);
    for (network, _, builder) in members {
        builder.abort();
        network.shutdown().await;
    }
    gateway.shutdown().await;
    Ok(())
}
