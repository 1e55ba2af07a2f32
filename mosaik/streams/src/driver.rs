//! Background tasks that serve connections, announce topics, and start a session for each pair of
//! consumer and producer.

use std::{collections::BTreeMap, future::pending, pin::pin, sync::Arc, time::Duration};

use mosaik_base::{
    id::{PeerId, TopicId},
    rt::{self, Tasks},
};
use mosaik_net::{
    discovery::{DepartReason, Entry, EntryError, Event, Offer, Subset, TopicInfo},
    mesh::PeerTasks,
    tickets::PENDING_INTERVAL,
    transport::Connection,
};
use tokio::sync::mpsc;
use tracing::warn;

use super::{
    consumer::receive_queue::ReceiveQueue,
    node::{Node, Subscription},
    proto::{fence::Fence, turns::Turn},
    session::{serve, subscribe::Session},
    topic::{MAX_TOPICS, Topic},
};

/// How often expired slots and closed producers are cleaned up.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a resumed consumer waits for a saved producer to appear in the catalog.
const GONE_AFTER: Duration = Duration::from_secs(3);
/// The extra time for which a node that has met no peer waits for the first peer.
const ALONE_FOR: Duration = Duration::from_secs(30);

/// Starts the tasks that run as long as the network.
pub(super) fn start(node: &Node, connections: mpsc::Receiver<Connection>) {
    let serving = node.clone();
    (node.mesh()).serve(connections, move |connection| {
        serve::connection(serving.clone(), connection)
    });
    let meeting = node.clone();
    node.tasks().spawn(async move {
        meeting.mesh().until(|catalog| !catalog.is_empty()).await;
        meeting.note_peer();
    });
    node.tasks().spawn(announce(node.clone()));
    (node.tasks()).spawn(node.mesh().clone().close_dead_incarnations());
    node.tasks().spawn(fence_producers(node.clone()));
    node.tasks().spawn(note_turns(node.clone()));
    node.tasks().spawn(sweep(node.clone()));
}

/// Registers a consumer and starts its supervisor task.
pub(super) fn subscribe(node: &Node, receive_queue: ReceiveQueue) -> Subscription {
    let (subscription, open) = node.add_consumer(receive_queue);
    if let Some(consumer) = open {
        let queue = subscription.receive_queue().clone();
        node.tasks().spawn(supervise(node.clone(), queue, consumer));
    }
    subscription
}

/// Runs the periodic cleanup.
async fn sweep(node: Node) {
    loop {
        rt::sleep(SWEEP_INTERVAL).await;
        node.sweep();
        node.mesh().sweep();
    }
}

/// Publishes the locally produced and consumed topics to discovery, initially and on each change.
async fn announce(node: Node) {
    let mut changes = node.changes();
    let info = |topic: &Arc<Topic>| TopicInfo {
        name: topic.name.clone(),
        fingerprint: topic.fingerprint().map(|print| *print.as_bytes()),
    };
    loop {
        changes.mark_unchanged();
        let [produced, ended] = node.epochs();
        let consumed = node.consumed();
        for topic in produced.iter().map(|(topic, ..)| topic).chain(&consumed) {
            node.mesh().validators.note(&topic.options.tickets);
        }
        let with_jobs = node.topics_with_jobs();
        let fences = produced.iter().filter_map(|&(ref topic, epoch, round)| {
            Some(Offer::Fence(
                topic.name.clone(),
                [topic.fence?, epoch, round],
                topic.issuer,
            ))
        });
        let ended = ended.iter().filter_map(|&(ref topic, epoch, round)| {
            Some(Offer::EndedTurn(
                topic.name.clone(),
                [topic.fence?, epoch, round],
            ))
        });
        let details: Vec<_> = fences
            .chain(with_jobs.iter().map(info).map(Offer::OpenJobs))
            .chain(ended)
            .take(MAX_TOPICS)
            .collect();
        // Consumed topics get the remaining room, because no subscription depends on them.
        let room = MAX_TOPICS - details.len();
        let consumes = consumed.iter().take(room).map(info).collect();
        let produces = produced.iter().map(|(topic, ..)| info(topic)).collect();
        let announced = node.discovery().set_topics(produces, consumes, details);
        if matches!(announced, Err(EntryError::ShutDown)) {
            return;
        }
        if let Err(error) = &announced {
            warn!(%error, "the latest topics are not announced, so nobody will find them");
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Notes the turns that other nodes announce, and the nodes that end without leaving.
async fn note_turns(node: Node) {
    let mut events = node.discovery().events();
    let mut boots = BTreeMap::new();
    let mut next = Some(Event::Missed(0));
    while let Some(event) = next {
        let mut entries = Vec::new();
        match event {
            Event::Discovered(entry) | Event::Updated(entry) => entries.push(entry),
            Event::Departed { peer, reason } => {
                boots.remove(&peer);
                if reason != DepartReason::Left {
                    node.note_lost(peer);
                }
            }
            Event::Missed(_) => {
                let catalog = node.discovery().catalog();
                for (peer, _) in boots.extract_if(.., |peer, _| !catalog.contains(peer)) {
                    node.note_lost(peer);
                }
                entries.extend(catalog.iter());
            }
            _ => {}
        }
        for entry in entries {
            let peer = entry.peer();
            let boot = entry.boot();
            if boots.insert(peer, boot).is_some_and(|old| old != boot) {
                node.note_lost(peer);
            }
            for (topic, turn) in entry.turns() {
                node.note_turn(TopicId::from_name(topic), peer, turn);
            }
        }
        next = events.next().await;
    }
}

/// Closes each local producer for which the catalog shows a producer with a greater fencing token. If two issuers
/// have begun at once, the one with the greater token gives way, so both nodes decide alike.
async fn fence_producers(node: Node) {
    let mut catalog = node.discovery().snapshots();
    let mut changes = node.changes();
    let mut fenced = Subset::default();
    loop {
        changes.mark_unchanged();
        let current = fenced.of(&catalog.borrow_and_update(), Entry::has_fence);
        let mut is_pending = false;
        for topic in node.produced() {
            let own = topic.own_fence();
            let prevails = |theirs: Fence| match theirs.conflicts_with(own) {
                true => (theirs.token, theirs.issuer) < (own.token, own.issuer),
                false => theirs.outranks(own),
            };
            let rival = current
                .iter()
                .filter(|entry| entry.peer() != node.peer() && entry.produces(topic.id).is_some())
                .find_map(|entry| {
                    let theirs = admitted_fence(&topic, &entry, prevails, &mut is_pending)?;
                    Some((entry.peer(), theirs))
                });
            if let Some((peer, theirs)) = rival {
                node.give_way(&topic, peer, theirs);
            }
        }
        tokio::select! {
            biased;
            Ok(()) = catalog.changed() => {}
            Ok(()) = changes.changed() => {}
            () = rt::sleep(PENDING_INTERVAL), if is_pending => {}
            else => return,
        }
    }
}

/// Starts a session with each discovered producer until the consumer is dropped. Logs a warning if
/// no producer is found.
async fn supervise(node: Node, receive_queue: Arc<ReceiveQueue>, consumer: Tasks) {
    let sessions = PeerTasks::default();
    let mut offering = Subset::default();
    let mut catalog = node.discovery().snapshots();
    let mut changes = node.changes();
    let mut turns = node.turns();
    let mut losses = turns.borrow().losses;
    let mut reporting = pin!(node.warn_without_producer(&receive_queue));
    let mut watching = pin!(async {
        match receive_queue.tracker() {
            Some(tracker) => receive_queue.watch_jobs(tracker).await,
            None => report_gone_producers(&node, &receive_queue).await,
        }
        pending::<()>().await;
    });
    loop {
        changes.mark_unchanged();
        let mut is_pending = false;
        let mut producers: Vec<PeerId> = {
            let catalog = catalog.borrow_and_update();
            let producing = offering
                .of(&catalog, |entry| receive_queue.offer_in(entry).is_some())
                .iter()
                .inspect(|entry| learn_fence(&receive_queue, entry, &mut is_pending));
            let owing = receive_queue.may_have_missed().into_iter();
            let owing = owing.filter(|peer| catalog.contains(peer));
            producing.map(|entry| entry.peer()).chain(owing).collect()
        };
        if node.offers(&node.peer(), &receive_queue) {
            producers.push(node.peer());
        }
        let (lost, noticed) = {
            let turns = turns.borrow_and_update();
            (
                turns.lost_after(&mut losses),
                turns.of(&receive_queue.topic().id),
            )
        };
        is_pending |= learn_turns(&node, &receive_queue, lost, noticed);
        producers.extend(
            receive_queue
                .turns()
                .owing(|peer| node.mesh().is_live(peer)),
        );
        // The catalog that shows a new producer also shows whether the saved producers live.
        if (producers.iter()).any(|peer| *peer != node.peer() && receive_queue.is_new(peer)) {
            receive_queue.report_gone(|peer| !node.mesh().is_live(peer));
        }
        for claim in producers
            .into_iter()
            .filter_map(|peer| sessions.claim(peer))
        {
            let session = Session {
                node: node.clone(),
                receive_queue: receive_queue.clone(),
                peer: claim.peer,
                consumer: consumer.clone(),
            };
            node.sessions().spawn(session.run(claim));
        }
        tokio::select! {
            biased;
            () = consumer.cancelled() => return,
            changed = catalog.changed() => if changed.is_err() { return },
            Ok(()) = changes.changed() => {}
            Ok(()) = turns.changed() => {}
            () = &mut reporting => {}
            () = &mut watching => {}
            () = rt::sleep(PENDING_INTERVAL), if is_pending => {}
        }
    }
}

/// Records the turns that the node has noticed, and reports the `lost` peers that may have had further turns.
/// Returns whether the ticket of a noticed peer is still being verified.
fn learn_turns(
    node: &Node,
    queue: &ReceiveQueue,
    mut lost: Vec<PeerId>,
    noticed: Vec<Turn>,
) -> bool {
    lost.retain(|peer| queue.turns().lose(*peer, queue.age()));
    lost.extend(queue.turns().take_forerunner(queue.age()));
    queue.report_unknown_gaps(&lost);
    let mut is_pending = false;
    for turn in noticed {
        let is_tolerated = node.tolerates(queue.topic(), &turn.peer);
        is_pending |= is_tolerated.is_none();
        let mut turns = queue.turns();
        turns.learn(turn, queue.age());
        if is_tolerated == Some(false) {
            turns.mute(turn.epoch);
        }
    }
    is_pending
}

/// Reports the producers of a saved position that the catalog does not show.
async fn report_gone_producers(node: &Node, receive_queue: &ReceiveQueue) {
    if receive_queue.awaits_saved_producers()
        && rt::timeout(ALONE_FOR, node.peer_met()).await.is_ok()
    {
        rt::sleep(GONE_AFTER).await;
    }
    let mut catalog = node.discovery().snapshots();
    while receive_queue.awaits_saved_producers() {
        catalog.mark_unchanged();
        receive_queue.report_gone(|peer| !node.offers(peer, receive_queue));
        if catalog.changed().await.is_err() {
            break;
        }
    }
}

/// Takes a producer's fencing token from the catalog.
fn learn_fence(receive_queue: &ReceiveQueue, producer: &Entry, is_pending: &mut bool) {
    let topic = receive_queue.topic();
    let is_new = |fence| !receive_queue.fences().has(fence);
    if let Some(fence) = admitted_fence(topic, producer, is_new, is_pending) {
        receive_queue.raise_fence(fence);
    }
}

/// Returns a producer's fencing token if it `matters`, and consumers would admit that producer.
/// Sets `is_pending` if the answer depends on a ticket that is still being verified.
fn admitted_fence(
    topic: &Topic,
    producer: &Entry,
    matters: impl Fn(Fence) -> bool,
    is_pending: &mut bool,
) -> Option<Fence> {
    let fence = topic.fence_of(producer).filter(|fence| matters(*fence))?;
    let is_admitted = topic.may_consume_from(producer);
    *is_pending |= is_admitted.is_none();
    is_admitted?.then_some(fence)
}
