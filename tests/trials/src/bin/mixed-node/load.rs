//! The load of a node: a loop of writes for each feature, the stream's consumer and the queue's worker.
//!
//! No write is repeated. A rolling restart should fail none of them, so each error goes to the journal and fails the trial.

use std::{cell::Cell, time::Duration};

use anyhow::{Context as _, Result, ensure};
use mosaik::{PeerId, Topic as _, streams, topics::ReadError};
use tokio::time::{sleep, timeout};

use crate::{
    application::{Application, Tick},
    messages::{Event, Feature, Hop, WriteId},
    topic::Parcel,
};

const FEATURES: [Feature; 7] = [
    Feature::Group,
    Feature::Store,
    Feature::Stream,
    Feature::Service,
    Feature::Queue,
    Feature::Outbox,
    Feature::Key,
];
/// The pause between two writes to a feature. It lets unoptimized nodes share two cores.
const PAUSE: Duration = Duration::from_millis(50);
/// The time that a job takes, so that some jobs are running when a leader or a worker stops.
const JOB_TIME: Duration = Duration::from_millis(20);
/// The number of different keys among the jobs.
const LANES: u64 = 32;
/// The time within which a message of the outbox must arrive.
const DELIVERY_LIMIT: Duration = Duration::from_secs(20);

impl Application {
    /// Writes to all features until `should_end` is set, and then finishes the writes in flight.
    pub(crate) async fn write_until(&self, should_end: &Cell<bool>) {
        let loops = FEATURES.map(|feature| self.write_in_loop(feature, should_end));
        futures::future::join_all(loops).await;
        if let Err(error) = self.ticks.flush().await {
            self.note_failure(Feature::Stream, format!("flush: {error}"));
        }
        self.journal.note(Event::LoadEnded);
    }

    async fn write_in_loop(&self, feature: Feature, should_end: &Cell<bool>) {
        let mut id = WriteId {
            process: self.journal.process,
            sequence: 0,
        };
        while !should_end.get() {
            match Box::pin(self.write(feature, id)).await {
                Ok(()) => self.journal.note(Event::Acknowledged(feature, id)),
                Err(error) => self.note_failure(feature, format!("{id:?}: {error:#}")),
            }
            id.sequence += 1;
            sleep(PAUSE).await;
        }
    }

    async fn write(&self, feature: Feature, id: WriteId) -> Result<()> {
        let me = self.network.local().id();
        match feature {
            Feature::Group => {
                let ends = || Some((me, self.ledger.leader()?));
                let call = self.ledger.append(id);
                self.trace(Hop::Group, ends, call).await?;
            }
            Feature::Store => {
                let ends = || Some((me, self.shelf.leader()?));
                let call = self.shelf.writes.push_back(id);
                self.trace(Hop::Store, ends, call).await?;
            }
            Feature::Key => {
                let ends = || Some((me, self.till.leader()?));
                let call = self.till.append(id);
                self.trace(Hop::Key, ends, call).await?;
            }
            Feature::Queue => {
                let ends = || Some((me, self.topic.leader()?));
                let lane = id.sequence % LANES;
                let call = self.parcels.send(Parcel { lane, id });
                self.trace(Hop::QueueSend, ends, call).await?;
            }
            Feature::Outbox => {
                let ends = || Some((self.ledger.leader()?, self.archive.leader()?));
                self.trace(Hop::Outbox, ends, self.forward(id)).await?;
            }
            Feature::Stream => {
                let producer = me.to_string();
                self.ticks.send(Tick { id, producer }).await?;
            }
            Feature::Service => self.call_service(id).await?,
        }
        Ok(())
    }

    /// Sends a message through the outbox, and waits until the receiver has applied it.
    async fn forward(&self, id: WriteId) -> Result<()> {
        self.ledger.forward(id).await?;
        let arrival = async {
            while !self.archive.has(id).await? {
                sleep(PAUSE).await;
            }
            Ok(())
        };
        let arrived = timeout(DELIVERY_LIMIT, arrival).await;
        arrived.context("the message has not arrived")?
    }

    async fn call_service(&self, id: WriteId) -> Result<()> {
        // A plain call prefers the fastest server, which is the caller's own. Calls by key reach all servers.
        let (echoed, server) = if id.sequence.is_multiple_of(2) {
            self.echo.echo(id).await?
        } else {
            self.echo.by_key(id.sequence).echo(id).await?
        };
        ensure!(echoed == id, "the response is {echoed:?}");
        self.journal.note(Event::Travelled {
            hop: Hop::Service,
            from: self.network.local().id().to_string(),
            to: server,
        });
        Ok(())
    }

    /// Reads the stream until the node shuts down.
    pub(crate) async fn consume(&self) {
        let mut consumer = Tick::consumer(&self.network);
        while let Some(event) = consumer.next_event().await {
            match event {
                streams::Event::Datum(tick) => {
                    self.journal.note(Event::Received(Feature::Stream, tick.id));
                    self.journal.note(Event::Travelled {
                        hop: Hop::Stream,
                        from: tick.producer,
                        to: self.network.local().id().to_string(),
                    });
                }
                streams::Event::Lagged { producer, missed } => {
                    let gap = format!("{missed} messages of {producer} are missing");
                    self.note_failure(Feature::Stream, gap);
                }
                // Producers come and go in a rolling restart.
                _ => {}
            }
        }
    }

    /// Runs the queue's jobs until the node shuts down.
    pub(crate) async fn work(&self) {
        let me = self.network.local().id();
        let builder = Parcel::consumer_builder(&self.network);
        let mut worker = builder.share("couriers").build();
        loop {
            let ends = || Some((self.topic.leader()?, me));
            let job = match self.trace(Hop::QueueJob, ends, worker.recv()).await {
                Ok(job) => job,
                Err(ReadError::Closed) => return,
                Err(error) => return self.note_failure(Feature::Queue, format!("worker: {error}")),
            };
            self.journal.note(Event::Received(Feature::Queue, job.id));
            sleep(JOB_TIME).await;
            job.ack();
        }
    }

    /// Awaits `call`, and notes the two nodes of its hop. `ends` returns them, unless a leader is unknown.
    async fn trace<T, E>(
        &self,
        hop: Hop,
        ends: impl Fn() -> Option<(PeerId, PeerId)>,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let before = ends();
        let output = call.await?;
        // If a leader has changed meanwhile, it is unknown which one has served the call.
        if let Some((from, to)) = before
            && ends() == before
        {
            self.journal.note(Event::Travelled {
                hop,
                from: from.to_string(),
                to: to.to_string(),
            });
        }
        Ok(output)
    }

    fn note_failure(&self, feature: Feature, error: String) {
        self.journal.note(Event::Failed(feature, error));
    }
}
