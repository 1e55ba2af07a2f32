//! Background tasks that serve connections, announce topics, and start a session for each pair of
//! consumer and producer.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::sync::mpsc;
use tracing::warn;

use super::{
    consumer::{receive_queue::ReceiveQueue, subscribe::Session},
    handle::Inner,
    producer::serve,
    topic::{MAX_TOPICS, Topic},
};
use crate::{
    discovery::{DepartReason, Entry, EntryError, Event, TopicInfo},
    id::PeerId,
    rt::{self, Tasks},
    transport::Connection,
};

/// How often expired slots, closed producers and unused pool entries are cleaned up.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a resumed consumer waits for a saved producer to appear in the catalog.
const GONE_AFTER: Duration = Duration::from_secs(3);
/// The extra time for which a node that has met no peer waits for the first peer.
const ALONE_FOR: Duration = Duration::from_secs(30);

/// Starts the tasks that run as long as the network.
pub(super) fn start(streams: &Inner, mut connections: mpsc::Receiver<Connection>) {
    let serving = streams.clone();
    streams.tasks().spawn(async move {
        while let Some(connection) = connections.recv().await {
            let task = serve::connection(serving.clone(), connection);
            serving.tasks().spawn(task);
        }
    });
    streams.tasks().spawn(announce(streams.clone()));
    streams.tasks().spawn(supersede(streams.clone()));
    streams.tasks().spawn(fence_producers(streams.clone()));
    streams.tasks().spawn(sweep(streams.clone()));
}

/// Runs the periodic cleanup. A farewell goes first, so that the cleanup does not take it for a crash.
async fn sweep(streams: Inner) {
    let mut events = streams.discovery().events();
    let mut due = rt::now() + SWEEP_INTERVAL;
    loop {
        tokio::select! {
            biased;
            Some(event) = events.next() => {
                if let Event::Departed { peer, reason: DepartReason::Left } = event {
                    streams.forget_workers_of(peer);
                }
            }
            () = rt::sleep_until(due) => {
                streams.sweep();
                due = rt::now() + SWEEP_INTERVAL;
            }
        }
    }
}

/// Publishes the locally produced and consumed topics to discovery, initially and on each change.
async fn announce(streams: Inner) {
    let mut changes = streams.changes();
    let info = |topic: &Arc<Topic>| TopicInfo {
        name: topic.name.clone(),
        fingerprint: topic.fingerprint().map(|print| *print.as_bytes()),
    };
    loop {
        changes.mark_unchanged();
        let (produced, consumed) = (streams.produced(), streams.consumed());
        // Consumed topics are announced for diagnostics only. An unannounced consumer still finds
        // its producers.
        let fences = produced
            .iter()
            .filter_map(|topic| Some(Entry::fence_carrier(&topic.name, topic.fence?)));
        let with_jobs = streams.topics_with_jobs();
        let carriers = fences.chain(with_jobs.iter().map(info).map(Entry::jobs_carrier));
        let workers = streams.shares_with_workers();
        let workers = workers
            .iter()
            .map(|(topic, share)| Entry::worker_carrier(topic, share));
        let consumed = carriers
            .chain(workers)
            .chain(consumed.iter().map(info))
            .take(MAX_TOPICS);
        let announced = streams
            .discovery()
            .set_topics(produced.iter().map(info).collect(), consumed.collect());
        if matches!(announced, Err(EntryError::ShutDown)) {
            return;
        }
        if let Err(error) = &announced {
            warn!(%error, "the latest topics are not announced, so nobody will find them");
        }
        streams.note_announced(announced.err().map(|error| error.to_string()));
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Closes connections to a peer's previous incarnation. Incarnations are unordered and the catalog
/// may lag behind a connection, so only a change in the catalog identifies a stale incarnation.
async fn supersede(streams: Inner) {
    let mut catalog = streams.discovery().snapshots();
    let mut boots: BTreeMap<PeerId, u64> = BTreeMap::new();
    loop {
        let current = catalog.borrow_and_update().clone();
        boots.retain(|peer, _| current.contains(peer));
        for entry in current.iter() {
            let (peer, boot) = (entry.peer(), entry.boot());
            if let Some(earlier) = boots.insert(peer, boot).filter(|earlier| *earlier != boot) {
                streams.pool().retire(&peer, earlier);
            }
        }
        if boots.keys().any(|peer| *peer != streams.peer()) {
            streams.note_peer();
        }
        if catalog.changed().await.is_err() {
            return;
        }
    }
}

/// Closes each local producer for which the catalog shows a producer with a greater fencing token.
async fn fence_producers(streams: Inner) {
    let (mut catalog, mut changes) = (streams.discovery().snapshots(), streams.changes());
    loop {
        changes.mark_unchanged();
        let current = catalog.borrow_and_update().clone();
        for topic in streams.produced() {
            let is_rival = |entry: &Entry| {
                entry.peer() != streams.peer()
                    && entry.produces(topic.id).is_some()
                    && greater_token(&topic, entry, topic.fence.unwrap_or(0)).is_some()
            };
            if let Some(rival) = current.iter().find(is_rival) {
                streams.fence(&topic, rival.peer());
            }
        }
        tokio::select! {
            biased;
            Ok(()) = catalog.changed() => {}
            Ok(()) = changes.changed() => {}
            else => return,
        }
    }
}

/// The peers that a consumer has sessions with.
#[derive(Clone, Debug, Default)]
pub(super) struct Active(Arc<Mutex<BTreeSet<PeerId>>>);

impl Active {
    /// Registers a session with `peer`. Returns `false` if a session already exists.
    fn insert(&self, peer: PeerId) -> bool {
        self.peers().insert(peer)
    }

    /// Unregisters the session with `peer` unless `wanted` returns true. `wanted` runs under the
    /// lock, so no new session can start meanwhile. Returns whether the session continues.
    pub(super) fn keep(&self, peer: PeerId, wanted: impl FnOnce() -> bool) -> bool {
        let mut peers = self.peers();
        let keep = wanted();
        if !keep {
            peers.remove(&peer);
        }
        keep
    }

    fn peers(&self) -> std::sync::MutexGuard<'_, BTreeSet<PeerId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts a session with each discovered producer until the consumer is dropped. Logs a warning if
/// no producer is found.
pub(super) async fn supervise(streams: Inner, receive_queue: Arc<ReceiveQueue>, consumer: Tasks) {
    let active = Active::default();
    let mut catalog = streams.discovery().snapshots();
    let mut changes = streams.changes();
    let mut reporting = pin!(streams.warn_without_producer(&receive_queue));
    let mut watching = pin!(async {
        match receive_queue.desk() {
            Some(desk) => desk.watch(&receive_queue).await,
            None => report_gone_producers(&streams, &receive_queue).await,
        }
        pending::<()>().await;
    });
    loop {
        changes.mark_unchanged();
        let mut producers: Vec<PeerId> = {
            let catalog = catalog.borrow_and_update();
            let producing = catalog
                .iter()
                .filter(|entry| receive_queue.offer_in(entry).is_some())
                .inspect(|entry| learn_fence(&receive_queue, entry));
            let owing = receive_queue.may_have_missed().into_iter();
            let owing = owing.filter(|peer| catalog.contains(peer));
            producing.map(|entry| entry.peer()).chain(owing).collect()
        };
        if streams.offers(&streams.peer(), &receive_queue) {
            producers.push(streams.peer());
        }
        // The catalog that shows a new producer also shows whether the saved producers live.
        if (producers.iter()).any(|peer| *peer != streams.peer() && receive_queue.is_new(peer)) {
            receive_queue.report_gone(|peer| !streams.is_live(peer));
        }
        for peer in producers {
            if active.insert(peer) {
                let session = Session {
                    streams: streams.clone(),
                    receive_queue: receive_queue.clone(),
                    peer,
                    consumer: consumer.clone(),
                    active: active.clone(),
                };
                streams.sessions().spawn(session.run());
            }
        }
        tokio::select! {
            biased;
            () = consumer.cancelled() => return,
            result = catalog.changed() => {
                if result.is_err() {
                    return;
                }
            }
            result = changes.changed() => {
                if result.is_err() {
                    return;
                }
            }
            () = &mut reporting => {}
            () = &mut watching => {}
        }
    }
}

/// Reports the producers of a saved position that the catalog does not show.
async fn report_gone_producers(streams: &Inner, receive_queue: &ReceiveQueue) {
    if receive_queue.awaits_saved_producers()
        && rt::timeout(ALONE_FOR, streams.peer_met()).await.is_ok()
    {
        rt::sleep(GONE_AFTER).await;
    }
    let mut catalog = streams.discovery().snapshots();
    while receive_queue.awaits_saved_producers() {
        catalog.mark_unchanged();
        receive_queue.report_gone(|peer| !streams.offers(peer, receive_queue));
        if catalog.changed().await.is_err() {
            break;
        }
    }
}

/// Takes a producer's fencing token from the catalog.
fn learn_fence(receive_queue: &ReceiveQueue, producer: &Entry) {
    if let Some(token) = greater_token(receive_queue.topic(), producer, receive_queue.fence()) {
        receive_queue.raise_fence(token);
    }
}

/// Returns a producer's fencing token if it exceeds `known`, and consumers would admit that producer.
fn greater_token(Topic { name, options, .. }: &Topic, producer: &Entry, known: u64) -> Option<u64> {
    producer.fence(name).filter(|token| {
        *token > known
            && options.tickets.check_now(producer).is_ok()
            && options.consumer_requires.hold(producer)
    })
}
