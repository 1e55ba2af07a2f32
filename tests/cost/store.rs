//! A store with two collections.

use mosaik::collections::{Cell, Map};

#[path = "order.rs"]
mod order;
use order::Order;

#[mosaik::replicated]
struct Desk {
    orders: Map<u64, Order>,
    halted: Cell<bool>,
}

pub async fn run(network: &mosaik::Network) -> anyhow::Result<()> {
    let desk = Desk::writer(network);
    desk.orders.insert(1, Order::default()).await?;
    desk.halted.set(true).await?;
    drop(desk.orders.get(&1));
    Ok(())
}
