//! A service with two calls.

#[path = "order.rs"]
mod order;
use order::Order;

struct Router;

#[mosaik::service]
impl Router {
    #[call]
    async fn place(&self, order: Order) -> u64 {
        order.id
    }

    #[call]
    async fn find(&self, _id: u64) -> Option<Order> {
        None
    }
}

pub async fn run(network: &mosaik::Network) -> anyhow::Result<()> {
    let _server = Router.serve(network);
    let router = Router::client(network);
    router.place(Order::default()).await?;
    router.find(1).await?;
    Ok(())
}
