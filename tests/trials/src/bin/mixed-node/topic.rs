//! The durable topic: its declaration, this node's member, and a reader of all its messages.

use anyhow::Result;
use mosaik::{Network, topics::TopicMember};

use crate::{
    journal::Journal,
    messages::{Event, Replica, UPGRADE_AFTER, WriteId},
};

/// A job of the queue. Nodes join the topic explicitly, because `join = always` would make the CLI join it too.
#[mosaik::stream(name = "parcels", retain = "1h", join = tag("no node"), founders = 3)]
pub(crate) struct Parcel {
    /// Spreads the jobs over the workers.
    #[key]
    pub(crate) lane: u64,
    pub(crate) id: WriteId,
}

/// Joins the topic, and returns once the replica has done what the driver expects of it.
///
/// Create producers and consumers only afterwards. Those that exist while the node has a member send all their calls
/// through that member, and would fail when it stops. Those that are created after its stop are clients of the other nodes.
pub(crate) async fn join(network: &Network, journal: &Journal, replica: Replica) -> TopicMember {
    let builder = Parcel::topic_builder(network).upgrade_after(UPGRADE_AFTER);
    let member = match replica {
        Replica::Serves | Replica::Stops => builder.join(),
        Replica::FoundsAlone => builder.founders(1).join(),
    };
    match replica {
        Replica::Serves | Replica::FoundsAlone => {
            member.when().online().await;
        }
        Replica::Stops => {
            let reason = member.when().closed().await;
            journal.note(Event::ReplicaStopped(reason));
        }
    }
    member
}

/// Reads the topic from its first message. The result has at least all messages that were acknowledged before this call.
pub(crate) async fn read(network: &Network) -> Result<Vec<WriteId>> {
    let mut consumer = Parcel::consumer_builder(network).build();
    let mut stored = Vec::new();
    while let Some((parcel, _position)) = consumer.recv_stored().await? {
        stored.push(parcel.id);
    }
    Ok(stored)
}
