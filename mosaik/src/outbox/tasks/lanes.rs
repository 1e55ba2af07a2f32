//! Runs the links to and from keys only while they have messages.
//!
//! There can be thousands of such links. A link at rest has no client and no timer. It compares its ends at the start of a turn,
//! and after its receiver was created, restored or recovered.

use std::{any::Any, collections::BTreeSet, future::pending, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use mosaik_base::rt;
use tracing::debug;

use super::{
    audit::{self, Suspects},
    histories::{Histories, Snapshot},
    link::Link,
    turn::{OwnOutbox, RETRY, Turn},
};
use crate::{
    groups::Groups,
    outbox::{fields::Receiver, message::Change},
};

/// The time for which an empty link keeps its client.
const LINGER: Duration = Duration::from_secs(10);

/// Runs an outbox with lanes, or an outbox of a key. Returns only if the node has stopped.
pub(super) async fn run(turn: &Turn, at: usize, receiver: &'static Receiver) {
    let has_lanes = turn.fields.outboxes[at].lanes.is_some();
    // A receiver may have messages from an earlier history of the sender, so an unused outbox compares its ends too.
    let unused = async {
        match turn.unused_outbox(at).await {
            Some(trunk) if has_lanes => to_keys(&trunk, receiver).boxed().await,
            Some(outbox) => from_key(&outbox, receiver).boxed().await,
            None => pending().await,
        }
    };
    let outbox = tokio::select! {
        biased;
        outbox = turn.outbox(at) => outbox,
        () = unused => return,
    };
    if has_lanes {
        address(&outbox, receiver).await;
        to_keys(&outbox, receiver).boxed().await;
    } else {
        from_key(&outbox, receiver).boxed().await;
    }
}

/// Runs a link for each lane that has messages, or whose ends may not fit.
async fn to_keys(trunk: &OwnOutbox<'_>, receiver: &'static Receiver) {
    let field = &trunk.turn.fields.outboxes[trunk.at];
    let suspects = Suspects::default();
    let mut suspicions = suspects.subscribe();
    let mut audit = audit::run(trunk, receiver, &suspects).boxed();
    let mut links = FuturesUnordered::new();
    let mut running = BTreeSet::<String>::new();
    loop {
        let waiting = |state: &dyn Any| {
            let keys = field.busy_lanes(state).map(|(key, _)| key);
            let keys = keys.filter(|key| !running.contains(*key)).map(String::from);
            let keys = Vec::from_iter(keys);
            (!keys.is_empty()).then_some(keys)
        };
        let has_resting = |keys: &BTreeSet<String>| !keys.is_subset(&running);
        let keys = tokio::select! {
            biased;
            Some(key) = links.next() => {
                running.remove::<String>(&key);
                continue;
            }
            keys = trunk.turn.until(waiting) => keys,
            () = suspicions.wait_for(has_resting).map(drop) => {
                // A running link may be about to rest, so its suspicion stays.
                let mut resting = Vec::new();
                suspects.send_modify(|keys| {
                    resting.extend(keys.extract_if(.., |key| !running.contains(key)));
                });
                resting
            }
            () = &mut audit => return,
        };
        for key in keys {
            running.insert(key.clone());
            let link = async move {
                until_rest(&trunk.lane(&key), receiver).await;
                key
            };
            links.push(link.boxed());
        }
    }
}

/// Runs the link of a key whenever it has messages, or its receiver has changed.
async fn from_key(outbox: &OwnOutbox<'_>, receiver: &'static Receiver) {
    let turn = outbox.turn;
    let Some(groups) = Groups::of_member(&turn.group) else {
        return;
    };
    let to = (receiver.locate)(&groups, &turn.resources, turn.group.name()).0;
    let histories = Histories::of(&groups);
    let mut snapshots = histories.subscribe();
    loop {
        let seen = snapshots.borrow().version;
        until_rest(outbox, receiver).boxed().await;
        outbox.post(None);
        let has_changed = |all: &Snapshot| all.get(&to).is_some_and(|group| group.changed > seen);
        tokio::select! {
            biased;
            () = outbox.until_busy(true) => {}
            () = snapshots.wait_for(|all| has_changed(all)).map(drop) => {}
        }
    }
}

/// Returns once the link has no messages, and does not wait for an operator.
async fn until_rest(outbox: &OwnOutbox<'_>, receiver: &'static Receiver) {
    loop {
        tokio::select! {
            biased;
            () = outbox.until_busy(true) => {}
            () = Link::until_fit(outbox, receiver).boxed() => return,
        }
        let rest = async {
            outbox.until_busy(false).await;
            while rt::timeout(LINGER, outbox.until_busy(true)).await.is_ok() {
                outbox.until_busy(false).await;
            }
        };
        tokio::select! {
            biased;
            () = rest => {}
            // The node has stopped, which ends the turn.
            () = Link::run(outbox, receiver) => pending().await,
        }
        if !outbox.waits() {
            return;
        }
    }
}

/// Stores the name of the keyed group, so that operators know the receivers of lanes that have never delivered.
async fn address(trunk: &OwnOutbox<'_>, receiver: &'static Receiver) {
    let turn = trunk.turn;
    let mut retry = RETRY;
    while let Some(groups) = Groups::of_member(&turn.group) {
        let to = (receiver.locate)(&groups, &turn.resources, turn.group.name()).0;
        let is_stored = trunk.until(|queue| {
            let head = &queue.ledger().head;
            (!head.is_held()).then(|| head.receiver == to)
        });
        if is_stored.await {
            return;
        }
        let Err(error) = trunk.change(Change::Address(to)).await else {
            return;
        };
        debug!(%error, "the receiver of an outbox is not stored yet");
        rt::sleep(retry.delay()).await;
    }
}
