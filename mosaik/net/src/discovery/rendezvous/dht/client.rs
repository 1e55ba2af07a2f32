//! A client of the Mainline DHT. Apart from a key type, only this file uses the `mainline` crate.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, ToSocketAddrs as _, UdpSocket},
    pin::pin,
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use mainline::{Config, DEFAULT_BOOTSTRAP_NODES, Dht, MutableItem, async_dht::AsyncDht};
use mosaik_base::rt::{self, Instant};

use super::keys::{CONTENT, Keys};
use crate::discovery::proto::dht::{Page, Record, Slot, Write, decode, encode};

/// Timeout for resolving the names of the DHT's bootstrap nodes. The C library waits 5 s for each dead name server.
const RESOLVE: Duration = Duration::from_secs(60);
/// How long the other names may take once the first name is resolved.
const STRAGGLERS: Duration = Duration::from_millis(300);
/// Below this number of nodes, the requests for different slots reach the same nodes.
const SMALL: usize = 500;
/// The number of nodes from which the next client starts.
const KEPT_NODES: usize = 8;
/// Timeout for reading or writing a slot.
const QUERY: Duration = Duration::from_secs(15);
/// Age at which a client is replaced. After 15 minutes, a client that is not behind a NAT would
/// become a DHT server.
const MAX_AGE: Duration = Duration::from_secs(600);

/// A client of the DHT.
///
/// The client's thread wakes 20 times a second, so drop the client during long idle periods.
#[derive(Debug)]
pub(super) struct Client {
    dht: AsyncDht,
    since: Instant,
    /// The address from which this machine reaches the DHT.
    pub(super) local_ip: Option<IpAddr>,
    /// Whether the DHT runs on `127.0.0.1`, as in a test.
    is_local: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DhtError {
    /// Give the addresses as `host:port`, and check the machine's DNS.
    #[error("no node of the DHT to start from is known: {0}")]
    Bootstrap(String),
    /// The operating system refuses a socket or a thread.
    #[error("the client of the DHT cannot start: {0}")]
    Start(String),
    /// Check that UDP packets pass the firewall.
    #[error("no node of the DHT answers")]
    Silent,
    /// Another node wrote at the same time, or the nodes of the DHT refuse.
    #[error("the nodes of the DHT did not store the value: {0}")]
    NotStored(String),
}

impl Client {
    /// Starts a client that bootstraps from `nodes` (`host:port`), or from the public nodes if
    /// `None`.
    pub(super) async fn start(nodes: Option<&[String]>) -> Result<Self, DhtError> {
        let public = DEFAULT_BOOTSTRAP_NODES.map(ToOwned::to_owned);
        // An empty list would leave no node to query, so `resolve` fails then.
        let bootstrap = resolve(nodes.unwrap_or(&public)).await?;
        let is_local = bootstrap
            .iter()
            .all(|socket| *socket.ip() == Ipv4Addr::LOCALHOST);
        let local_ip = bootstrap.iter().find_map(source_ip);
        let config = Config {
            bootstrap: Some(bootstrap),
            port: Some(0),
            ..Config::default()
        };
        let dht = rt::run_on_thread(|| Dht::new(config)).await.flatten();
        Ok(Self {
            dht: dht
                .map_err(|error| DhtError::Start(error.to_string()))?
                .as_async(),
            since: rt::now(),
            local_ip,
            is_local,
        })
    }

    /// Whether requests need a [budget](crate::discovery::proto::dht::budget). A finished read shows the DHT's size.
    pub(super) async fn needs_budget(&self) -> bool {
        !self.is_local && self.dht.info().await.dht_size_estimate().0 < SMALL
    }

    /// Some nodes of the routing table, as `ip:port`.
    pub(super) async fn known_nodes(&self) -> Vec<String> {
        let mut nodes = self.dht.to_bootstrap().await;
        nodes.truncate(KEPT_NODES);
        nodes
    }

    /// Whether the client is younger than `MAX_AGE` and may be reused.
    pub(super) fn is_young(&self) -> bool {
        rt::now() < self.since + MAX_AGE
    }

    /// Reads and merges all versions of a slot that DHT nodes hold. Calls `found` with each record as it arrives.
    pub(super) async fn read(
        &self,
        keys: &Keys,
        slot: Slot,
        found: impl Fn(&Record),
    ) -> Result<Page, DhtError> {
        let key = keys.signer(slot).verifying_key();
        let salt = keys.salt(slot);
        let asked = self
            .dht
            .get_mutable_detailed(key.as_bytes(), Some(&salt), None);
        let query = async {
            let mut page = Page::default();
            let mut seen = BTreeSet::new();
            let mut items = pin!(asked.items);
            while let Some(item) = items.next().await {
                if seen.insert((item.seq(), item.value().to_vec())) {
                    let content = keys.open(slot, item.value());
                    let records = content.and_then(|content| decode(slot, &content).ok());
                    records.iter().flatten().for_each(&found);
                    page.add(item.seq(), records);
                }
            }
            (asked.outcome.recv().await.valid_responses() > 0).then_some(page)
        };
        rt::timeout(QUERY, query)
            .await
            .ok()
            .flatten()
            .ok_or(DhtError::Silent)
    }

    /// Replaces a slot.
    pub(super) async fn write(&self, keys: &Keys, write: &Write) -> Result<(), DhtError> {
        let content = encode(&write.records, CONTENT)
            .map_err(|error| DhtError::NotStored(error.to_string()))?;
        let slot = write.slot;
        let salt = keys.salt(write.slot);
        let value = keys.seal(slot, rt::random_bytes(), &content);
        let item = MutableItem::new(keys.signer(slot), &value, write.seq, Some(&salt));
        let stored = rt::timeout(QUERY, self.dht.put_mutable(item, write.previous)).await;
        let stored = stored.map_err(|_| DhtError::Silent)?;
        stored
            .map(drop)
            .map_err(|error| DhtError::NotStored(error.to_string()))
    }
}

/// Resolves the names in parallel, to their IPv4 addresses.
async fn resolve(nodes: &[String]) -> Result<Vec<SocketAddrV4>, DhtError> {
    let lookups = nodes.iter().map(async |node| {
        let name = node.clone();
        (
            node,
            rt::run_on_thread(move || name.to_socket_addrs())
                .await
                .flatten(),
        )
    });
    let mut lookups: FuturesUnordered<_> = lookups.collect();
    let mut found = Vec::new();
    let mut why = "none was given".to_owned();
    let mut deadline = rt::now() + RESOLVE;
    loop {
        match rt::timeout_at(deadline, lookups.next()).await {
            Ok(Some((node, Ok(addrs)))) => {
                why = format!("{node} has no IPv4 address, and the DHT uses only IPv4");
                found.extend(addrs.filter_map(|addr| match addr {
                    SocketAddr::V4(addr) => Some(addr),
                    SocketAddr::V6(_) => None,
                }));
            }
            Ok(Some((node, Err(error)))) => why = format!("{node}: {error}"),
            _ if !found.is_empty() => return Ok(found),
            Ok(None) => return Err(DhtError::Bootstrap(why)),
            Err(_) => return Err(DhtError::Bootstrap("the DNS does not answer".into())),
        }
        if !found.is_empty() {
            deadline = deadline.min(rt::now() + STRAGGLERS);
        }
    }
}

/// The address from which packets to `node` leave. Connecting a UDP socket sends nothing.
fn source_ip(node: &SocketAddrV4) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(node).ok()?;
    socket.local_addr().ok().map(|addr| addr.ip())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mainline::Testnet;
    use mosaik_base::id::{PeerAddr, SecretKey};

    use super::{super::keys::SEALED, *};

    const SLOT: Slot = Slot { hour: 7, number: 1 };

    #[tokio::test(flavor = "multi_thread")]
    async fn foreign_and_oversized_items_are_ignored_and_replaced() {
        let testnet = Testnet::builder(5).build().unwrap();
        let client = Client::start(Some(&testnet.bootstrap)).await.unwrap();
        let keys = Keys::new("n".into(), None);
        assert_eq!(client.read(&keys, SLOT, |_| {}).await, Ok(Page::default()));
        let put = async |seq, value: &[u8]| {
            let signer = keys.signer(SLOT);
            let salt = keys.salt(SLOT);
            let item = MutableItem::new(signer, value, seq, Some(&salt));
            client.dht.put_mutable(item, None).await
        };
        for (seq, len) in [(1, 7), (2, SEALED), (3, 1000)] {
            put(seq, &vec![b'x'; len]).await.unwrap();
            let page = client.read(&keys, SLOT, |_| {}).await.unwrap();
            assert_eq!((page.seq, page.unreadable), (Some(seq), 1), "{len} bytes");
            assert!(page.records.is_empty());
        }
        assert!(put(4, &[b'x'; 1001]).await.is_err(), "no node stores it");

        let addr = PeerAddr::new(SecretKey::generate().peer());
        let addr = addr.with_ip(([127, 0, 0, 1], 1).into());
        let record = Record {
            addr,
            renewed: SLOT.hour * 60,
        };
        let write = Write {
            slot: SLOT,
            seq: 4,
            previous: Some(3),
            records: vec![record.clone()],
        };
        client.write(&keys, &write).await.unwrap();
        let page = client.read(&keys, SLOT, |_| {}).await.unwrap();
        assert_eq!(page.records.into_values().collect::<Vec<_>>(), [record]);
        // The write names a previous version that has been replaced.
        let refused = client.write(&keys, &write).await;
        assert_matches!(refused, Err(DhtError::NotStored(_)));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn empty_bootstrap_list_does_not_use_public_nodes() {
        let refused = Client::start(Some(&[])).await;
        assert_matches!(refused, Err(DhtError::Bootstrap(_)));
    }
}
