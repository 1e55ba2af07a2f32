//! One declaration of each kind, and a node's handles to them. The durable topic is declared in `topic.rs`.
//!
//! Each state is a list of writes, so a write that is applied twice shows as well as a write that is lost.

use std::sync::Arc;

use anyhow::Result;
use mosaik::{
    Ctx, Network, Producer, Topic as _,
    collections::Vec as List,
    outbox::{Inbox, Outbox},
    topics::{DurableProducer, TopicMember},
};

use crate::{
    journal::Journal,
    messages::{Event, Feature, Replica, TOPIC_GROUP, WriteId},
    topic::{self, Parcel},
};

/// The one key of [`Till`].
const KEY: u32 = 1;

/// The group, which also sends through the outbox.
#[mosaik::group(name = "ledger", founders = 3)]
#[derive(Default)]
pub(crate) struct Ledger {
    writes: Vec<WriteId>,
    #[outbox(to = Archive::file)]
    to_archive: Outbox<WriteId>,
}

#[mosaik::group]
impl Ledger {
    #[command]
    pub(crate) fn append(&mut self, id: WriteId) {
        self.writes.push(id);
    }

    #[command]
    pub(crate) fn forward(&mut self, ctx: &Ctx, id: WriteId) {
        self.to_archive.send(ctx, id);
    }

    #[query]
    pub(crate) fn writes(&self) -> Vec<WriteId> {
        self.writes.clone()
    }
}

/// The receiver of the outbox.
#[mosaik::group(name = "archive", founders = 3)]
#[derive(Default)]
pub(crate) struct Archive {
    writes: Vec<WriteId>,
    #[inbox]
    inbox: Inbox,
}

#[mosaik::group]
impl Archive {
    #[command(inbox)]
    fn file(&mut self, id: WriteId) {
        self.writes.push(id);
    }

    #[query]
    pub(crate) fn has(&self, id: WriteId) -> bool {
        self.writes.contains(&id)
    }

    #[query]
    pub(crate) fn writes(&self) -> Vec<WriteId> {
        self.writes.clone()
    }
}

/// The keyed group.
#[mosaik::group(name = "till", per = u32, founders = 3)]
#[derive(Default)]
pub(crate) struct Till {
    writes: Vec<WriteId>,
}

#[mosaik::group]
impl Till {
    #[command]
    pub(crate) fn append(&mut self, id: WriteId) {
        self.writes.push(id);
    }

    #[query]
    pub(crate) fn writes(&self) -> Vec<WriteId> {
        self.writes.clone()
    }
}

/// The store.
#[mosaik::replicated(name = "shelf", founders = 3)]
pub(crate) struct Shelf {
    pub(crate) writes: List<WriteId>,
}

/// A message of the stream.
#[mosaik::stream(name = "ticks")]
pub(crate) struct Tick {
    pub(crate) id: WriteId,
    /// The peer id of the producer.
    pub(crate) producer: String,
}

/// The service.
pub(crate) struct Echo {
    peer: String,
    journal: Arc<Journal>,
}

#[mosaik::service(name = "echo")]
impl Echo {
    /// Returns its argument and the server's peer id. The method is not idempotent, so no call may run twice.
    #[call]
    pub(crate) async fn echo(&self, id: WriteId) -> (WriteId, String) {
        self.journal.note(Event::Received(Feature::Service, id));
        (id, self.peer.clone())
    }
}

/// A node that is a member of each group, and that calls each feature.
pub(crate) struct Application {
    pub(crate) network: Network,
    pub(crate) journal: Arc<Journal>,
    pub(crate) ledger: LedgerGroup,
    pub(crate) archive: ArchiveGroup,
    pub(crate) till: TillClient,
    pub(crate) shelf: ShelfWriter,
    pub(crate) ticks: Producer<Tick>,
    pub(crate) topic: TopicMember,
    pub(crate) parcels: DurableProducer<Parcel>,
    pub(crate) echo: EchoClient,
}

impl Application {
    /// Joins all groups, and returns once they are online. For the topic, `replica` says what to wait for.
    pub(crate) async fn start(
        network: Network,
        journal: Arc<Journal>,
        replica: Replica,
    ) -> Result<Self> {
        let server = Echo {
            peer: network.local().id().to_string(),
            journal: journal.clone(),
        };
        server.serve(&network).detach();

        let ledger = Ledger::join(&network);
        let archive = Archive::join(&network);
        let tills = Till::group_builder(&network).host_keys();
        let shelf = Shelf::writer(&network);
        let topic = topic::join(&network, &journal, replica).await;
        ledger.when().online().await;
        archive.when().online().await;
        shelf.when().online().await;

        // Only the first call creates the key. The later ones are requests to a directory of mixed builds.
        tills.create(KEY).await?;
        let till = tills.get(KEY);
        till.when().online().await;

        Ok(Self {
            ticks: Tick::producer(&network),
            parcels: Parcel::producer(&network),
            echo: Echo::client(&network),
            network,
            journal,
            ledger,
            archive,
            till,
            shelf,
            topic,
        })
    }

    /// The names of all groups but the ledger.
    pub(crate) fn other_groups(&self) -> [String; 5] {
        [
            self.archive.name().to_owned(),
            self.shelf.name().to_owned(),
            self.till.name().to_owned(),
            "keys:till".to_owned(),
            TOPIC_GROUP.to_owned(),
        ]
    }

    /// Writes the content of each replicated feature to the journal. The reads are linearizable.
    pub(crate) async fn report(&self) -> Result<()> {
        let note = |feature, writes| self.journal.note(Event::Holds(feature, writes));
        note(Feature::Group, self.ledger.writes().await?);
        note(Feature::Outbox, self.archive.writes().await?);
        note(Feature::Key, self.till.writes().await?);

        self.shelf.refresh().await?;
        note(Feature::Store, self.shelf.writes.iter().collect());

        note(Feature::Queue, topic::read(&self.network).await?);
        Ok(())
    }
}
