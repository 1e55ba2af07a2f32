//! Runs the links to and from keys only while they have messages.
//!
//! There can be thousands of such links. A link at rest has no client and no timer, and checks its receiver with its next message.

use std::{any::Any, collections::BTreeSet, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tracing::debug;

use super::{
    link::Link,
    turn::{OwnOutbox, RETRY},
};
use crate::{
    groups::Groups,
    outbox::{fields::Receiver, message::Change},
    rt,
};

/// The time for which an empty link keeps its client.
const LINGER: Duration = Duration::from_secs(10);

/// Runs a link for each lane with messages.
pub(super) async fn to_keys(trunk: &OwnOutbox<'_>, receiver: &'static Receiver) {
    address(trunk, receiver).await;
    let field = &trunk.turn.fields.outboxes[trunk.at];
    let (mut links, mut running) = (FuturesUnordered::new(), BTreeSet::<String>::new());
    loop {
        let waiting = |state: &dyn Any| {
            let keys = field.busy_lanes(state).map(|(key, _)| key);
            let keys = keys.filter(|it| !running.contains(*it)).map(String::from);
            Some(Vec::from_iter(keys)).filter(|it| !it.is_empty())
        };
        tokio::select! {
            biased;
            Some(key) = links.next() => {
                running.remove::<String>(&key);
            }
            keys = trunk.turn.until(waiting) => for key in keys {
                running.insert(key.clone());
                links.push(async move {
                    until_rest(&trunk.lane(&key), receiver).await;
                    key
                }.boxed());
            },
        }
    }
}

/// Runs the link of a key whenever it has messages.
pub(super) async fn from_key(outbox: &OwnOutbox<'_>, receiver: &'static Receiver) {
    loop {
        outbox.until_busy(true).await;
        until_rest(outbox, receiver).boxed().await;
        outbox.post(None);
    }
}

async fn until_rest(outbox: &OwnOutbox<'_>, receiver: &'static Receiver) {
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
        () = Link::run(outbox, receiver) => std::future::pending().await,
    }
}

/// Stores the name of the keyed group, so that operators know the receivers of lanes that have never delivered.
async fn address(trunk: &OwnOutbox<'_>, receiver: &'static Receiver) {
    let (turn, mut retry) = (trunk.turn, RETRY);
    while let Some(groups) = Groups::of_member(&turn.group) {
        let to = (receiver.locate)(&groups, &turn.resources, turn.group.name()).0;
        let is_stored = trunk.until(|it| {
            let head = &it.ledger().head;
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
