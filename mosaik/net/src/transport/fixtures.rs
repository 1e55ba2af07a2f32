//! Endpoints and streams for tests.

use std::{sync::Arc, time::Duration};

use bytes::BytesMut;
use mosaik_base::{
    id::{NetworkId, PeerAddr, SecretKey},
    rt::{self, Tasks},
};
use tokio::sync::mpsc;

use super::{memory::Fabric, *};

/// Much longer than any step in these tests.
pub(super) const DEADLINE: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(super) struct Node {
    pub(super) endpoint: Endpoint,
    pub(super) pool: Pool,
    pub(super) tasks: Tasks,
}

impl Node {
    pub(super) async fn addr(&self) -> PeerAddr {
        let mut addr = self.endpoint.addr();
        let known = addr.wait_for(|addr| !addr.is_empty()).await;
        known.unwrap().clone()
    }
}

/// Binds a node without an accept loop.
pub(super) async fn bound(
    carrier: CarrierConfig,
    network: &str,
    secret: Option<&str>,
) -> (Node, mpsc::Receiver<Connection>) {
    let identity = Identity::new(SecretKey::generate(), NetworkId::from(network), secret);
    let endpoint = Endpoint::bind(Config {
        identity: Arc::new(identity),
        carrier,
    })
    .await
    .unwrap();
    let tasks = Tasks::new(tracing::Span::none());
    let (pool, connections) = Pool::new(endpoint.clone(), Alpn::Streams, tasks.clone());
    let node = Node {
        endpoint,
        pool,
        tasks,
    };
    (node, connections)
}

/// Binds a node and starts its accept loop.
pub(super) async fn node(
    carrier: CarrierConfig,
    network: &str,
    secret: Option<&str>,
) -> (Node, mpsc::Receiver<Connection>) {
    let (node, connections) = bound(carrier, network, secret).await;
    accept(&node, vec![node.pool.clone()]);
    (node, connections)
}

/// Spawns a loop that passes the incoming connections of `node` to `pools`.
pub(super) fn accept(node: &Node, pools: Vec<Pool>) {
    let accepting = node.endpoint.clone();
    let tasks = node.tasks.clone();
    node.tasks.spawn(async move {
        while let Some(incoming) = accepting.accept().await {
            let pools = pools.clone();
            tasks.spawn(async move {
                if let Err(refused) = Pool::accept(&pools, incoming).await {
                    tracing::debug!(?refused, "not admitted");
                }
            });
        }
    });
}

pub(super) fn carriers() -> [CarrierConfig; 2] {
    [
        CarrierConfig::memory(Fabric::default()),
        CarrierConfig::Iroh {
            bind: vec!["127.0.0.1:0".parse().unwrap()],
            reach: Reach::default(),
        },
    ]
}

pub(super) async fn within<T>(future: impl Future<Output = T>) -> T {
    rt::timeout(DEADLINE, future)
        .await
        .expect("test deadline exceeded")
}

/// A raw stream from `a` to `b`, both ends.
pub(super) async fn streams(
    carrier: CarrierConfig,
) -> (
    Node,
    Node,
    Connection,
    (SendHalf, RecvHalf),
    Connection,
    (SendHalf, RecvHalf),
) {
    let (a, _fresh_a) = node(carrier.clone(), "n", None).await;
    let (b, mut fresh_b) = node(carrier, "n", None).await;
    let out = within(a.pool.connect(&b.addr().await)).await.unwrap();
    let mut near = out.open_bi().await.unwrap();
    near.0.write_all(b"x").await.unwrap();
    let back = within(fresh_b.recv()).await.unwrap();
    let mut far = within(back.accept_bi()).await.unwrap();
    let mut first = BytesMut::with_capacity(1);
    within(far.1.read_buf(&mut first)).await.unwrap();
    (a, b, out, near, back, far)
}
