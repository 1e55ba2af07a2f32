//! A group with three methods.

use std::collections::BTreeMap;

#[path = "order.rs"]
mod order;
use order::Order;

#[mosaik::group]
#[derive(Default)]
struct Book {
    orders: BTreeMap<u64, Order>,
}

#[mosaik::group]
impl Book {
    #[command]
    fn put(&mut self, order: Order) {
        self.orders.insert(order.id, order);
    }

    #[command]
    fn cancel(&mut self, id: u64) -> bool {
        self.orders.remove(&id).is_some()
    }

    #[query]
    fn get(&self, id: u64) -> Option<Order> {
        self.orders.get(&id).cloned()
    }
}

pub async fn run(network: &mosaik::Network) -> anyhow::Result<()> {
    let book = Book::join(network);
    book.put(Order::default()).await?;
    book.cancel(1).await?;
    book.get(0).await?;
    Ok(())
}
