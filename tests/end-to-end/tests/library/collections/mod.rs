//! Collections replicated across nodes on loopback.

mod exchange;
mod handles;
mod load;
mod locks;
mod transactions;
mod ttl;
mod values;

use mosaik::Network;
use mosaik_tests::node;

/// Starts three nodes that bootstrap from the first.
async fn three(name: &str) -> [Network; 3] {
    let first = node(name, &[]).await;
    let second = node(name, &[&first]).await;
    let third = node(name, &[&first]).await;
    [first, second, third]
}
