//! A client of the Mainline DHT. Apart from a key type, only this file uses the `mainline` crate.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, SocketAddrV4, ToSocketAddrs as _},
    time::Duration,
};

use futures::StreamExt as _;
use mainline::{Config, DEFAULT_BOOTSTRAP_NODES, Dht, MutableItem, async_dht::AsyncDht};

use super::keys::{CONTENT, Keys};
use crate::{
    discovery::proto::dht::{Page, Slot, Write, decode, encode},
    rt::{self, Instant},
};

/// Timeout for resolving the names of the DHT's bootstrap nodes.
const START: Duration = Duration::from_secs(10);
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
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DhtError {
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
    #[error("the nodes of the DHT have not stored it: {0}")]
    NotStored(String),
}

impl Client {
    /// Starts a client that bootstraps from `nodes` (`host:port`), or from the public nodes if
    /// `None`.
    pub(super) async fn start(nodes: Option<&[String]>) -> Result<Self, DhtError> {
        let public = DEFAULT_BOOTSTRAP_NODES.map(ToOwned::to_owned);
        let nodes = nodes.map_or_else(|| public.to_vec(), <[String]>::to_vec);
        let started = rt::run_on_thread(move || connect(&nodes));
        match rt::timeout(START, started).await {
            Ok(Ok(dht)) => Ok(Self {
                dht: dht?.as_async(),
                since: rt::now(),
            }),
            Ok(Err(error)) => Err(DhtError::Start(error.to_string())),
            Err(_) => Err(DhtError::Bootstrap("the DNS does not answer".into())),
        }
    }

    /// Whether the client is younger than `MAX_AGE` and may be reused.
    pub(super) fn is_young(&self) -> bool {
        rt::now() < self.since + MAX_AGE
    }

    /// Reads and merges all versions of a slot that DHT nodes hold.
    pub(super) async fn read(&self, keys: &Keys, slot: Slot) -> Result<Page, DhtError> {
        let (key, salt) = (keys.signer(slot).verifying_key(), keys.salt(slot));
        let query = async {
            let asked = self
                .dht
                .get_mutable_detailed(key.as_bytes(), Some(&salt), None);
            let versions = asked.items.map(|item| (item.seq(), item.value().to_vec()));
            let versions: BTreeSet<(i64, Vec<u8>)> = versions.collect().await;
            (versions, asked.outcome.recv().await)
        };
        let (versions, outcome) = rt::timeout(QUERY, query)
            .await
            .map_err(|_| DhtError::Silent)?;
        if outcome.valid_responses() == 0 {
            return Err(DhtError::Silent);
        }
        let mut page = Page::default();
        for (seq, sealed) in versions {
            let content = keys.open(slot, &sealed);
            let records = content.and_then(|content| decode(slot, &content).ok());
            page.add(seq, records);
        }
        Ok(page)
    }

    /// Replaces a slot.
    pub(super) async fn write(&self, keys: &Keys, write: &Write) -> Result<(), DhtError> {
        let content = encode(&write.records, CONTENT)
            .map_err(|error| DhtError::NotStored(error.to_string()))?;
        let (slot, salt) = (write.slot, keys.salt(write.slot));
        let value = keys.seal(slot, rt::random_bytes(), &content);
        let item = MutableItem::new(keys.signer(slot), &value, write.seq, Some(&salt));
        let stored = rt::timeout(QUERY, self.dht.put_mutable(item, write.previous)).await;
        let stored = stored.map_err(|_| DhtError::Silent)?;
        stored
            .map(drop)
            .map_err(|error| DhtError::NotStored(error.to_string()))
    }
}

/// Resolves the names and starts the client. Blocks the thread.
fn connect(nodes: &[String]) -> Result<Dht, DhtError> {
    let (mut bootstrap, mut why) = (Vec::<SocketAddrV4>::new(), "none was given".to_owned());
    for node in nodes {
        match node.to_socket_addrs() {
            Ok(addrs) => bootstrap.extend(addrs.filter_map(|addr| match addr {
                SocketAddr::V4(addr) => Some(addr),
                SocketAddr::V6(_) => None,
            })),
            Err(error) => why = format!("{node}: {error}"),
        }
    }
    // An empty list leaves no node to query, and `None` would make the crate query the public
    // nodes.
    if bootstrap.is_empty() {
        return Err(DhtError::Bootstrap(why));
    }
    let config = Config {
        bootstrap: Some(bootstrap),
        port: Some(0),
        ..Config::default()
    };
    Dht::new(config).map_err(|error| DhtError::Start(error.to_string()))
}

#[cfg(test)]
mod tests {
    use mainline::Testnet;

    use super::{super::keys::SEALED, *};
    use crate::{
        discovery::proto::dht::Record,
        id::{PeerAddr, SecretKey},
    };

    const SLOT: Slot = Slot { hour: 7, number: 1 };

    #[tokio::test(flavor = "multi_thread")]
    async fn foreign_and_oversized_items_are_ignored_and_replaced() {
        let testnet = Testnet::builder(5).build().unwrap();
        let client = Client::start(Some(&testnet.bootstrap)).await.unwrap();
        let keys = Keys::new("n".into(), None);
        assert_eq!(client.read(&keys, SLOT).await, Ok(Page::default()));
        let put = async |seq, value: &[u8]| {
            let (signer, salt) = (keys.signer(SLOT), keys.salt(SLOT));
            let item = MutableItem::new(signer, value, seq, Some(&salt));
            client.dht.put_mutable(item, None).await
        };
        for (seq, len) in [(1, 7), (2, SEALED), (3, 1000)] {
            put(seq, &vec![b'x'; len]).await.unwrap();
            let page = client.read(&keys, SLOT).await.unwrap();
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
        let page = client.read(&keys, SLOT).await.unwrap();
        assert_eq!(page.records.into_values().collect::<Vec<_>>(), [record]);
        // The write names a previous version that has been replaced.
        let refused = client.write(&keys, &write).await;
        assert!(
            matches!(refused, Err(DhtError::NotStored(_))),
            "{refused:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn empty_bootstrap_list_does_not_use_public_nodes() {
        let refused = Client::start(Some(&[])).await;
        assert!(
            matches!(refused, Err(DhtError::Bootstrap(_))),
            "{refused:?}"
        );
    }
}
