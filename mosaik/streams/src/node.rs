//! The producers and consumers of one node, and the guards that remove them.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, Weak},
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::{PeerId, TopicId},
    rt::{self, Tasks, watch},
    schema::{Fingerprint, Schema},
    status::Obstacle,
};
use mosaik_net::{
    discovery::{Discovery, Entry, Role},
    mesh::Mesh,
    transport::{CloseCode, tcp::TcpCarrier},
};
use tracing::warn;

use super::{
    consumer::{noticed_turns::NoticedTurns, receive_queue::ReceiveQueue},
    info::Totals,
    producer::{
        closed_producers::{ClosedProducers, ProducerLookup},
        former_shares::FormerShares,
        topic_producer::{Announcement, TopicProducer},
    },
    proto::{
        fence::Fence,
        subscription::{Filter, Position, Presence},
        turns::Listing,
    },
    topic::{self, Topic},
};

/// Maximum number of refusals kept for `Network::explain`.
const MAX_REFUSALS: usize = 16;
/// The reason that the consumers of a dropped producer get.
const DROPPED: &str = "the producer was dropped";

/// The state that all handles and tasks of a node's streams share.
#[derive(Clone, Debug)]
pub(crate) struct Node(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    mesh: Mesh,
    tcp: TcpCarrier,
    /// Cancelled to make all consumers unsubscribe.
    consumers: Tasks,
    /// One task per pair of local consumer and producer.
    sessions: Tasks,
    state: Mutex<State>,
    /// Incremented when a local producer or consumer is added or removed.
    changes: watch::Sender<u64>,
    /// Whether the catalog has ever listed another peer.
    has_met_peer: watch::Sender<bool>,
    turns: watch::Sender<NoticedTurns>,
}

#[derive(Debug, Default)]
struct State {
    topic_producers: BTreeMap<TopicId, (Arc<TopicProducer>, Weak<ProducerGuard>)>,
    closed_producers: ClosedProducers,
    receive_queues: BTreeMap<u64, (Weak<ReceiveQueue>, Arc<Topic>, Tasks)>,
    former_shares: FormerShares,
    /// The totals of the consumers of each topic and share.
    totals: BTreeMap<(TopicId, Option<String>), Weak<Totals>>,
    /// The number of closed producers with open jobs at the last sweep.
    with_jobs: usize,
    refusals: Vec<Refused>,
    /// The handles of this node that were refused, each with its topic and the reason.
    refused_handles: Vec<(Weak<dyn Any + Send + Sync>, String, String)>,
    /// Whether the producers also wait for the consumers that only ask to be counted.
    awaits_all: bool,
    /// Whether the node's stop has logged its lost messages.
    has_logged_losses: bool,
    closed: bool,
}

impl State {
    /// Makes room for the producer of a further topic, or returns the reason for refusing that producer.
    fn make_room(&mut self, topic: &str, discovery: &Discovery) -> Result<(), ErrorText> {
        if self.topic_producers.len() >= topic::MAX_TOPICS {
            return Err(error_text!(
                "this node produces {} topics already, and can announce no more: drop a producer, or use another node",
                topic::MAX_TOPICS
            ));
        }
        if !self.former_shares.is_full_for(topic) {
            return Ok(());
        }
        let catalog = discovery.catalog();
        let entries: Vec<_> = catalog.iter().collect();
        // A node at the limit may consume topics that it does not announce.
        let is_partial = (entries.iter()).any(|entry| entry.consumed_count() >= topic::MAX_TOPICS);
        let remote = entries.iter().flat_map(Entry::topics);
        let remote =
            remote.filter_map(|(role, topic)| (role == Role::Consumer).then_some(&*topic.name));
        let local = self
            .receive_queues
            .values()
            .map(|(_, topic, _)| &*topic.name);
        let consumed: BTreeSet<&str> = remote.chain(local).collect();
        (self.former_shares).make_room(|topic| is_partial || consumed.contains(topic))
    }

    /// Gives a new consumer the totals of the other consumers of its topic and share.
    fn share_totals(&mut self, queue: &mut ReceiveQueue) {
        if self.totals.len() > 2 * self.receive_queues.len() {
            self.totals.retain(|_, totals| totals.strong_count() > 0);
        }
        let known = self
            .totals
            .entry((queue.topic().id, queue.share().map(Into::into)))
            .or_default();
        match known.upgrade() {
            Some(totals) => queue.totals = totals,
            None => *known = Arc::downgrade(&queue.totals),
        }
    }

    fn all_producers(&self) -> Vec<Arc<TopicProducer>> {
        let topic_producers = self
            .topic_producers
            .values()
            .map(|(topic_producer, _)| topic_producer);
        topic_producers
            .chain(self.closed_producers.topic_producers())
            .cloned()
            .collect()
    }

    fn live_queues(&self) -> Vec<Arc<ReceiveQueue>> {
        self.consumers()
            .into_iter()
            .map(|(queue, _)| queue)
            .collect()
    }

    fn consumers(&self) -> Vec<(Arc<ReceiveQueue>, Tasks)> {
        let receive_queues = self.receive_queues.values();
        receive_queues
            .filter_map(|(queue, _, tasks)| Some((queue.upgrade()?, tasks.clone())))
            .collect()
    }
}

impl Node {
    pub(super) fn new(mesh: Mesh, tcp: TcpCarrier) -> Self {
        let shared = Shared {
            tcp,
            consumers: mesh.tasks.child(),
            sessions: mesh.tasks.nested(),
            mesh,
            state: Mutex::default(),
            changes: watch::Sender::new(0),
            has_met_peer: watch::Sender::new(false),
            turns: watch::Sender::default(),
        };
        Self(Arc::new(shared))
    }

    pub(super) fn peer(&self) -> PeerId {
        self.0.mesh.me
    }

    pub(super) fn mesh(&self) -> &Mesh {
        &self.0.mesh
    }

    pub(super) fn tcp(&self) -> &TcpCarrier {
        &self.0.tcp
    }

    pub(super) fn discovery(&self) -> &Discovery {
        &self.0.mesh.discovery
    }

    pub(super) fn tasks(&self) -> &Tasks {
        &self.0.mesh.tasks
    }

    /// The session tasks, which finish gracefully after their consumer is cancelled.
    pub(super) fn sessions(&self) -> &Tasks {
        &self.0.sessions
    }

    /// The live producers, followed by the closed producers.
    pub(super) fn producers(&self) -> Vec<Arc<TopicProducer>> {
        self.state().all_producers()
    }

    /// Each consumer's queue, and the set that ends its subscriptions.
    pub(super) fn consumers(&self) -> Vec<(Arc<ReceiveQueue>, Tasks)> {
        self.state().consumers()
    }

    pub(super) fn topic_producer(&self, topic: &TopicId) -> Option<Arc<TopicProducer>> {
        self.state()
            .topic_producers
            .get(topic)
            .map(|(topic_producer, _)| topic_producer.clone())
    }

    /// The oldest closed producer of a topic that has open jobs.
    pub(super) fn closed_with_jobs(&self, topic: &TopicId) -> Option<Arc<TopicProducer>> {
        self.all_closed_with_jobs(topic).into_iter().next()
    }

    pub(super) fn all_closed_with_jobs(&self, topic: &TopicId) -> Vec<Arc<TopicProducer>> {
        let state = self.state();
        let closed = state.closed_producers.with_jobs();
        closed
            .filter(|producer| producer.topic().id == *topic)
            .cloned()
            .collect()
    }

    /// Closes a live producer because `by` has a greater fencing token, or a token of another issuer.
    pub(super) fn give_way(&self, topic: &Arc<Topic>, by: PeerId, theirs: Fence) {
        let mut state = self.state();
        if let Some((live, _)) = state.topic_producers.get(&topic.id)
            && Arc::ptr_eq(live.topic(), topic)
            && let Some((topic_producer, _)) = state.topic_producers.remove(&topic.id)
        {
            if theirs.conflicts_with(topic.own_fence()) {
                let reason = topic.conflict();
                warn!(topic = topic.name, by = %by.short(), reason, "producer refused");
                // The messages so far are not stale, so consumers and workers still get them.
                topic_producer.refuse(reason);
            } else {
                warn!(topic = topic.name, by = %by.short(), "a producer with a greater fencing token has taken over");
                topic_producer.fence();
            }
            state.former_shares.keep(&topic_producer);
            state.closed_producers.push(topic_producer);
        }
        drop(state);
        self.changed();
    }

    /// Keeps a share that was removed from a closed producer away from the next producer.
    pub(crate) fn forget_share(&self, producer: &TopicProducer, share: &str) {
        self.state().former_shares.forget(producer, share);
    }

    pub(super) fn await_all_consumers(&self) {
        self.state().awaits_all = true;
    }

    /// The presence that the producers give a consumer that asks for `presence`.
    pub(super) fn grant(&self, presence: Presence) -> Presence {
        match presence {
            Presence::Counted if self.state().awaits_all => Presence::Awaited,
            _ => presence,
        }
    }

    /// Records that the catalog lists another peer.
    pub(super) fn note_peer(&self) {
        (self.0.has_met_peer).send_if_modified(|has_met| !std::mem::replace(has_met, true));
    }

    /// Completes once the catalog has listed another peer.
    pub(super) async fn peer_met(&self) {
        let mut has_met_peer = self.0.has_met_peer.subscribe();
        while !*has_met_peer.borrow_and_update() && has_met_peer.changed().await.is_ok() {}
    }

    /// Finds the producer for a subscription. A closed producer takes precedence over the live producer if it
    /// has jobs for a worker with this `schema`. So does a closed producer that matches `resume`, unless only jobs keep it open.
    pub(super) fn find(
        &self,
        topic: &TopicId,
        resume: Option<Position>,
        filter: &Filter,
        schema: Option<&Schema>,
    ) -> ProducerLookup {
        let state = self.state();
        let live = state
            .topic_producers
            .get(topic)
            .map(|(topic_producer, _)| topic_producer);
        if let Filter::Share { name, .. } = filter {
            let mut closed = state.closed_producers.with_jobs();
            let closed = closed.find(|producer| {
                let fits = || live.is_none() || producer.topic().compare(schema).is_ok();
                producer.topic().id == *topic && producer.has_jobs(Some(name)) && fits()
            });
            let opening = resume
                .and_then(|position| state.closed_producers.opening_for(topic, name, position));
            let found = opening.or(closed).or(live).cloned();
            return found.map_or(ProducerLookup::Nothing, ProducerLookup::Serving);
        }
        if let Some(resume) = resume
            && live.is_none_or(|live| live.epoch() != resume.epoch)
            && let found @ (ProducerLookup::Serving(_) | ProducerLookup::EpochEnded { .. }) =
                state.closed_producers.find(topic, resume)
            && !matches!(&found, ProducerLookup::Serving(old) if live.is_some() && old.serves_only_others(resume))
        {
            return found;
        }
        live.map_or(ProducerLookup::Nothing, |topic_producer| {
            ProducerLookup::Serving(topic_producer.clone())
        })
    }

    /// Lists the producers of a topic for a consumer on `peer`, or for a worker of `share`.
    pub(super) fn listing(&self, topic: &TopicId, peer: &PeerId, share: Option<&str>) -> Listing {
        let state = self.state();
        let live = state.topic_producers.get(topic).map(|(live, _)| &**live);
        if let Some(live) = live {
            live.state().opening.forget(peer);
        }
        Listing {
            epochs: state.closed_producers.epochs(topic, share, live),
            noticed: self.0.turns.borrow().of(topic),
        }
    }

    /// Watches the latest turns of all nodes.
    pub(super) fn turns(&self) -> watch::Receiver<NoticedTurns> {
        self.0.turns.subscribe()
    }

    pub(super) fn note_turn(&self, topic: TopicId, peer: PeerId, turn: [u64; 3]) {
        (self.0.turns).send_if_modified(|turns| turns.note(topic, peer, turn));
    }

    pub(super) fn note_lost(&self, peer: PeerId) {
        self.0.turns.send_modify(|turns| turns.lose(peer));
    }

    /// Whether the catalog shows that the consumers of `topic` do not admit `peer`.
    pub(super) fn rejects(&self, topic: &Topic, peer: &PeerId) -> bool {
        self.tolerates(topic, peer) == Some(false)
    }

    /// The opposite of `rejects`, or `None` while a ticket of `peer` is being verified.
    pub(super) fn tolerates(&self, topic: &Topic, peer: &PeerId) -> Option<bool> {
        match self.mesh().entry(peer) {
            Some(entry) if *peer != self.peer() => topic.may_consume_from(&entry),
            // A node never rejects itself, and has nothing to judge an unknown peer by.
            _ => Some(true),
        }
    }

    /// Stops `producer` from expecting the consumers of a peer that has restarted during the turn.
    pub(super) fn forget_restarted(&self, producer: &TopicProducer, peer: &PeerId) {
        if let Some(entry) = self.mesh().entry(peer) {
            producer
                .state()
                .opening
                .forget_restarted(peer, entry.boot());
        }
    }

    /// The topic as the live producer or the last closed turn declares it.
    pub(super) fn last_produced(&self, id: &TopicId) -> Option<Arc<Topic>> {
        let state = self.state();
        let live = state
            .topic_producers
            .get(id)
            .map(|(producer, _)| producer.topic());
        let mut ended = state
            .closed_producers
            .ended_turns()
            .map(|(topic, ..)| topic);
        live.or_else(|| ended.find(|topic| topic.id == *id))
            .cloned()
    }

    /// Prepares a new producer for its late consumers, if that producer is fenced.
    fn begin_turn(&self, producer: &TopicProducer) {
        let Topic {
            id,
            fence: Some(token),
            ..
        } = **producer.topic()
        else {
            return;
        };
        let catalog = self.discovery().catalog();
        let consumers = catalog.iter().filter(|entry| entry.consumes(id).is_some());
        producer.state().begin_turn(
            consumers
                .map(|entry| (entry.peer(), entry.boot()))
                .collect(),
        );
        let (_, epoch, round) = producer.announcement();
        self.note_turn(id, self.peer(), [token, epoch, round]);
    }

    /// Each live producer, and each closed turn that no live turn follows.
    pub(super) fn epochs(&self) -> [Vec<Announcement>; 2] {
        let state = self.state();
        let live = state
            .topic_producers
            .values()
            .map(|(producer, _)| producer.announcement());
        let ended = state.closed_producers.ended_turns().filter(|(topic, ..)| {
            let live = state.topic_producers.get(&topic.id);
            live.is_none_or(|(live, _)| live.topic().fence.is_none())
        });
        [live.collect(), ended.cloned().collect()]
    }

    /// Watches for changes to the local producers and consumers.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// The locally produced topics.
    pub(super) fn produced(&self) -> Vec<Arc<Topic>> {
        let state = self.state();
        let topic_producers = state.topic_producers.values();
        topic_producers
            .map(|(producer, _)| producer.topic().clone())
            .collect()
    }

    /// The locally consumed topics.
    pub(super) fn consumed(&self) -> Vec<Arc<Topic>> {
        let mut consumed: BTreeMap<_, _> = BTreeMap::new();
        for (_, topic, _) in self.state().receive_queues.values() {
            consumed.entry(topic.id).or_insert_with(|| topic.clone());
        }
        consumed.into_values().collect()
    }

    /// The topics of the closed producers that have open jobs.
    pub(super) fn topics_with_jobs(&self) -> Vec<Arc<Topic>> {
        let state = self.state();
        let topics = state
            .closed_producers
            .with_jobs()
            .map(|producer| producer.topic());
        let topics: BTreeMap<_, _> = topics.map(|topic| (topic.id, topic.clone())).collect();
        topics.into_values().collect()
    }

    /// Cleans up expired slots and closed producers.
    pub(super) fn sweep(&self) {
        let topic_producers = {
            let mut state = self.state();
            state.closed_producers.sweep();
            let with_jobs = state.closed_producers.with_jobs().count();
            if std::mem::replace(&mut state.with_jobs, with_jobs) != with_jobs {
                self.changed();
            }
            state.all_producers()
        };
        for topic_producer in topic_producers {
            topic_producer.sweep();
        }
    }

    /// Records a refusal for diagnostics.
    pub(super) fn note_refusal(&self, peer: PeerId, topic: &str, reason: &str, obstacle: Obstacle) {
        let mut state = self.state();
        let refused = Refused {
            peer,
            topic: topic.into(),
            reason: reason.into(),
            obstacle,
        };
        state.refusals.retain(|known| *known != refused);
        if state.refusals.len() == MAX_REFUSALS {
            state.refusals.remove(0);
        }
        state.refusals.push(refused);
    }

    /// Whether `peer` produces the topic of a consumer, or has open jobs for a worker.
    pub(super) fn offers(&self, peer: &PeerId, consumer: &ReceiveQueue) -> bool {
        let topic = &consumer.topic().id;
        if *peer == self.0.mesh.me {
            return self.topic_producer(topic).is_some()
                || consumer.tracker().is_some() && self.closed_with_jobs(topic).is_some();
        }
        (self.0.mesh.entry(peer)).is_some_and(|entry| consumer.offer_in(&entry).is_some())
    }

    /// The schema fingerprint that `peer` announces for the topic of a consumer.
    pub(super) fn fingerprint_of(
        &self,
        peer: &PeerId,
        consumer: &ReceiveQueue,
    ) -> Option<Fingerprint> {
        let fingerprint = consumer.offer_in(&self.0.mesh.entry(peer)?)?.fingerprint;
        fingerprint.map(Fingerprint::from_bytes)
    }

    /// Why the latest topics are not announced.
    pub(super) fn unannounced(&self) -> Option<String> {
        Some(self.discovery().why_offers_are_left_out()?.to_string())
    }

    /// The latest subscription to a topic that was refused here.
    pub(super) fn refusal_on(&self, topic: &str) -> Option<Refused> {
        let state = self.state();
        let mut refusals = state.refusals.iter().rev();
        refusals.find(|refused| refused.topic == topic).cloned()
    }

    /// The latest subscriptions that were refused here, the oldest first.
    pub(super) fn refusals(&self) -> Vec<Refused> {
        self.state().refusals.clone()
    }

    /// The topic and the reason for each refused handle that still exists.
    pub(super) fn refused_handles(&self) -> Vec<(String, String)> {
        let state = self.state();
        let handles = state.refused_handles.iter();
        handles
            .filter(|(handle, ..)| handle.strong_count() > 0)
            .map(|(_, topic, reason)| (topic.clone(), reason.clone()))
            .collect()
    }

    /// Returns a guard for the topic's `TopicProducer`, creating the producer if needed.
    pub(super) fn guard(&self, topic: Topic) -> Arc<ProducerGuard> {
        if self.has_other_issuer(&topic) {
            let reason = topic.conflict();
            return self.refused_guard(topic, reason);
        }
        let mut state = self.state();
        if state.closed {
            drop(state);
            let guard = self.unregistered(topic, None);
            guard
                .topic_producer
                .close(CloseCode::ShuttingDown, "shut down");
            return guard;
        }
        let earlier = state.closed_producers.with_jobs();
        let earlier: Vec<_> = earlier
            .filter(|producer| producer.topic().id == topic.id)
            .cloned()
            .collect();
        if let Some((current, guard)) = state.topic_producers.get(&topic.id) {
            if let Err(reason) = current.topic().admits_producer(&topic) {
                drop(state);
                return self.refused_guard(topic, reason.into());
            }
            // An epoch has one token.
            if topic.fence == current.topic().fence
                && let Some(guard) = guard.upgrade()
            {
                return guard;
            }
            let current = current.clone();
            match topic.fence == current.topic().fence {
                // The last handle is gone, and its `drop` waits for the lock.
                true => current.close(CloseCode::Done, DROPPED),
                false => current.fence(),
            }
            state.former_shares.keep(&current);
        }
        let id = topic.id;
        if !state.topic_producers.contains_key(&id)
            && let Err(reason) = state.make_room(&topic.name, self.discovery())
        {
            drop(state);
            return self.refused_guard(topic, reason.into());
        }
        // The shares of a dropped producer continue with its open jobs.
        let shares = state.former_shares.take(&topic.name);
        let guard = match state.closed_producers.reopen(&topic, &shares.names) {
            Some(topic_producer) => Arc::new(ProducerGuard {
                topic_producer,
                node: self.clone(),
            }),
            None => self.unregistered(topic, None),
        };
        let fence = guard.topic_producer.topic().own_fence();
        for earlier in earlier
            .iter()
            .filter(|producer| fence.outranks(producer.topic().own_fence()))
        {
            earlier.fence();
        }
        let next = guard.topic_producer.next();
        guard.topic_producer.state().shares.inherit(shares, next);
        self.begin_turn(&guard.topic_producer);
        let slot = (guard.topic_producer.clone(), Arc::downgrade(&guard));
        if let Some((old, _)) = state.topic_producers.insert(id, slot) {
            state.closed_producers.push(old);
        }
        drop(state);
        self.changed();
        guard
    }

    /// Whether another node produces the topic with a token of another issuer, and consumers would admit that node.
    fn has_other_issuer(&self, topic: &Topic) -> bool {
        let own = topic.own_fence();
        let conflicts = |entry: &Entry| {
            entry.peer() != self.peer()
                && (topic.fence_of(entry)).is_some_and(|theirs| theirs.conflicts_with(own))
                && topic.may_consume_from(entry) == Some(true)
        };
        own.issuer.is_some()
            && self
                .discovery()
                .catalog()
                .iter()
                .any(|entry| conflicts(&entry))
    }

    pub(super) fn refused_guard(&self, topic: Topic, reason: String) -> Arc<ProducerGuard> {
        warn!(topic = topic.name, reason, "producer refused");
        let name = topic.name.clone();
        let guard = self.unregistered(topic, Some(reason.clone()));
        self.note_refused_handle(guard.topic_producer.clone(), &name, &reason);
        guard
    }

    /// Records a refusal of one of this node's own handles. The refusal is a problem for as long as the handle exists.
    fn note_refused_handle(&self, handle: Arc<dyn Any + Send + Sync>, topic: &str, reason: &str) {
        self.note_refusal(self.0.mesh.me, topic, reason, Obstacle::Other);
        let handles = &mut self.state().refused_handles;
        handles.retain(|(handle, ..)| handle.strong_count() > 0);
        if handles.len() < MAX_REFUSALS {
            handles.push((Arc::downgrade(&handle), topic.into(), reason.into()));
        }
    }

    fn unregistered(&self, topic: Topic, refused: Option<String>) -> Arc<ProducerGuard> {
        Arc::new(ProducerGuard {
            topic_producer: Arc::new(TopicProducer::new(Arc::new(topic), refused)),
            node: self.clone(),
        })
    }

    /// Registers a consumer. Unless the consumer is closed at once, also returns the set that ends its subscriptions.
    pub(super) fn add_consumer(
        &self,
        mut receive_queue: ReceiveQueue,
    ) -> (Subscription, Option<Tasks>) {
        self.state().share_totals(&mut receive_queue);
        let earlier = self.listing(&receive_queue.topic().id, &self.peer(), None);
        receive_queue.turns().begin_after(self.peer(), &earlier);
        let receive_queue = Arc::new(receive_queue);
        let tasks = self.0.consumers.child();
        let closed = {
            let mut state = self.state();
            if receive_queue.refused().is_none() && !state.closed {
                let entry = (
                    Arc::downgrade(&receive_queue),
                    receive_queue.topic().clone(),
                    tasks.clone(),
                );
                state.receive_queues.insert(receive_queue.id(), entry);
            }
            state.closed
        };
        let open = if let Some(reason) = receive_queue.refused() {
            warn!(
                topic = receive_queue.topic().name,
                reason, "consumer refused"
            );
            self.note_refused_handle(receive_queue.clone(), &receive_queue.topic().name, reason);
            receive_queue.close();
            None
        } else if closed {
            receive_queue.close();
            None
        } else {
            self.changed();
            Some(tasks.clone())
        };
        let subscription = Subscription {
            receive_queue,
            node: self.clone(),
            tasks,
        };
        (subscription, open)
    }

    /// Closes all producers and consumers.
    pub(super) fn close(&self) {
        let receive_queues = self.close_producers();
        for receive_queue in receive_queues {
            receive_queue.close();
        }
        self.changed();
    }

    /// Closes the producers, and all handles that are created later. Returns the queues of the consumers.
    pub(super) fn close_producers(&self) -> Vec<Arc<ReceiveQueue>> {
        let (topic_producers, receive_queues) = {
            let mut state = self.state();
            state.closed = true;
            (state.all_producers(), state.live_queues())
        };
        for topic_producer in &topic_producers {
            topic_producer.close(CloseCode::ShuttingDown, "the producer's node shuts down");
        }
        receive_queues
    }

    /// Logs the messages that are lost if the node stops now. Only the first call has an effect.
    pub(super) fn log_losses(&self) {
        if std::mem::replace(&mut self.state().has_logged_losses, true) {
            return;
        }
        for producer in self.producers() {
            let lost = producer.state().unconfirmed();
            // Consumers would drop the messages of a fenced producer anyway.
            if lost > 0 && !producer.is_fenced() {
                let topic = &producer.topic().name;
                rt::show::error(&format!(
                    "the node has stopped before its consumers confirmed {lost} message(s) of `{topic}`, \
                     which may be lost; await `flush` before the node stops, to wait for slow consumers"
                ));
            }
        }
    }

    /// Makes all consumers unsubscribe.
    pub(super) fn cancel_consumers(&self) {
        self.0.consumers.cancel();
    }

    fn changed(&self) {
        self.0.changes.send_modify(|count| *count += 1);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        rt::lock(&self.0.state)
    }
}

/// A subscription that this node refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) peer: PeerId,
    pub(crate) topic: String,
    pub(crate) reason: String,
    pub(crate) obstacle: Obstacle,
}

/// Shared by all handles of a `TopicProducer`. Closes the producer on drop.
#[derive(Debug)]
pub(crate) struct ProducerGuard {
    topic_producer: Arc<TopicProducer>,
    node: Node,
}

impl ProducerGuard {
    #[inline]
    pub(super) fn topic_producer(&self) -> &Arc<TopicProducer> {
        &self.topic_producer
    }

    pub(super) fn node(&self) -> &Node {
        &self.node
    }
}

impl Drop for ProducerGuard {
    fn drop(&mut self) {
        let mut state = self.node.state();
        let id = self.topic_producer.topic().id;
        let live = state.topic_producers.get(&id);
        let is_live = live.is_some_and(|(live, _)| Arc::ptr_eq(live, &self.topic_producer));
        self.topic_producer.close(CloseCode::Done, DROPPED);
        if is_live {
            state.former_shares.keep(&self.topic_producer);
            state.topic_producers.remove(&id);
            state.closed_producers.push(self.topic_producer.clone());
        }
        drop(state);
        self.node.changed();
    }
}

/// Owned by a `Consumer`. Cancels the consumer's sessions on drop.
#[derive(Debug)]
pub(crate) struct Subscription {
    receive_queue: Arc<ReceiveQueue>,
    node: Node,
    tasks: Tasks,
}

impl Subscription {
    #[inline]
    pub(super) fn receive_queue(&self) -> &Arc<ReceiveQueue> {
        &self.receive_queue
    }

    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    /// Drains a worker. Ends early if the network stops.
    pub(super) async fn drain(&self) {
        tokio::select! {
            biased;
            () = self.receive_queue.drain(&self.tasks) => {}
            () = self.node.tasks().cancelled() => {}
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.tasks.cancel();
        self.node
            .state()
            .receive_queues
            .remove(&self.receive_queue.id());
        self.node.changed();
    }
}
