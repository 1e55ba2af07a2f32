//! An auction that consists of declarations. Its `main` only builds a node and runs it.
//!
//! Run `MOSAIK_OFFLINE=1 MOSAIK_TAGS=auctioneer cargo run --example auction` in three terminals, and stop the one that
//! prints. Without `MOSAIK_OFFLINE=1`, anybody who guesses the network's name can join.

use std::{collections::BTreeMap, time::Duration};

use mosaik::{
    groups::{Followed, Lead},
    *,
};

#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
struct Lot {
    cents: u64,
    is_closed: bool,
}

/// Lots, each with its highest bid.
type Sold = Vec<(u64, u64)>;

#[mosaik::stream(name = "sales", online_when = 0)]
struct Block(Sold);

#[mosaik::group(name = "auction", founders = 3, event = Sold, join = tag("auctioneer"))]
#[derive(Default)]
struct Auction {
    lots: BTreeMap<u64, Lot>,
}

#[mosaik::group]
impl Auction {
    #[command]
    fn open(&mut self, ctx: &Ctx, lot: u64) {
        self.lots.insert(lot, Lot::default());
        Self::timers(ctx).close(lot).after(Duration::from_secs(30));
    }

    /// Returns whether the bid is the highest of an open lot.
    #[command]
    fn bid(&mut self, lot: u64, cents: u64) -> bool {
        let lot = self.lots.get_mut(&lot);
        let outbid = lot.filter(|lot| !lot.is_closed && lot.cents < cents);
        outbid.map(|lot| lot.cents = cents).is_some()
    }

    #[timer]
    fn close(&mut self, _ctx: &Ctx, lot: u64) {
        self.lots.entry(lot).and_modify(|lot| lot.is_closed = true);
    }

    #[timer(every = "1s")]
    fn seal(&mut self, ctx: &Ctx) {
        let closed = self.lots.extract_if(.., |_, lot| lot.is_closed);
        ctx.emit(Sold::from_iter(closed.map(|(id, lot)| (id, lot.cents))));
    }

    /// A live feed, which may miss a block when the lead moves. `order_flow` shows a feed without gaps.
    #[lead]
    async fn publish(lead: Lead<Self>) -> anyhow::Result<()> {
        let blocks = lead.producer::<Block>();
        let mut sealed = Lead::follow_turn(&lead);
        while let Followed::Events { events, .. } = sealed.recv().await? {
            for sold in events {
                blocks.send(Block(sold.clone())).await?;
                println!("sold {sold:?}");
            }
        }
        anyhow::bail!("the feed has fallen behind")
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let network = Network::builder("my-app").env().build().await?;
    network.run().await
}
