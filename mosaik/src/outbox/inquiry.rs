//! The questions that a sender puts to the hosts of a keyed group, beside any log.

use std::time::Duration;

use bytes::Bytes;
use mosaik_base::{
    id::{
        GroupId, PeerId,
        keyed::{directory_name, split},
    },
    rt, wire,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::state::{
    final_ends::KeyRecord,
    inbox::{LinkId, Receipt},
    lanes::lane_name,
    position::Position,
    restart::compared_position,
};
use crate::{
    groups::{Groups, layer::GLANCE, number},
    operator::Reach,
};

/// A host that is silent for this time is asked again later.
const SILENCE: Duration = Duration::from_secs(5);

/// A request to a host. `K` stands for the requests of keyed groups, which are a layer above outboxes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HostRequest<K> {
    OfSender(Inquiry),
    OfKeyed(K),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Inquiry {
    /// Asks for the [`Positions`] of the lanes of an outbox.
    Positions(LinkId),
    /// Asks for the [`KeyRecord`] of a key. The answer is `None` while the directory is down.
    Deletions { key: String, link: LinkId },
}

/// The position of one outbox in each key of a host. A replica may lag, so a position that does not fit is only a suspicion.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Positions {
    pub(super) of_keys: Vec<(String, Position)>,
    /// Whether a key is missing, because its member is not online.
    pub(super) has_gaps: bool,
}

impl Inquiry {
    /// Returns `None` if the host is silent.
    async fn put<T: DeserializeOwned>(
        &self,
        reach: &Reach,
        directory: GroupId,
        host: PeerId,
    ) -> Option<T> {
        let request = HostRequest::<()>::OfSender(self.clone());
        let request = Bytes::from(wire::encode(&request).ok()?);
        let asked = async { reach.line(directory, host).await?.ask(request, None).await };
        let answer = rt::timeout(SILENCE, Box::pin(asked)).await.ok()?.ok()?;
        wire::decode(&answer).ok()
    }
}

impl Positions {
    /// Reads the replicas of this node, each given by its key and its group.
    pub(crate) fn read(groups: &Groups, outbox: &LinkId, keys: Vec<(String, GroupId)>) -> Self {
        let mut positions = Self::default();
        for (key, group) in keys {
            let lane = (&outbox.0, lane_name(&outbox.1, &key));
            let query = wire::encode(&(number(GLANCE).to_le_bytes(), lane)).ok();
            match query.and_then(|query| groups.glance(group, &query)) {
                Some(answer) => {
                    // A key without an inbox has no position.
                    let receipt = wire::decode::<Receipt>(&answer).ok();
                    let found = receipt.map(|receipt| (key, compared_position(&receipt.progress)));
                    positions.of_keys.extend(found);
                }
                None => positions.has_gaps = true,
            }
        }
        positions
    }

    /// Returns `None` if the host is silent.
    pub(super) async fn ask(
        reach: &Reach,
        directory: GroupId,
        host: PeerId,
        outbox: LinkId,
    ) -> Option<Self> {
        let inquiry = Inquiry::Positions(outbox);
        inquiry.put(reach, directory, host).await
    }
}

/// Asks the directory about the key `group`. Returns `None` if the directory does not answer.
pub(super) async fn key_record(reach: &Reach, group: &str, link: &LinkId) -> Option<KeyRecord> {
    let (family, key) = split(group)?;
    let directory = GroupId::from_name(&directory_name(family));
    let inquiry = Inquiry::Deletions {
        key: key.into(),
        link: link.clone(),
    };
    let peers = reach.groups.peer_table();
    let mut hosts = Vec::from_iter(peers.local_member(&directory).map(|_| peers.mesh().me));
    hosts.extend(reach.catalog().participants(directory));
    for host in hosts {
        if let Some(Some(record)) = inquiry.put(reach, directory, host).await {
            return Some(record);
        }
    }
    None
}
