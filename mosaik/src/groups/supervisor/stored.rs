//! Lists the groups in a node's data directory, including those that the program has not joined.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::oneshot;

use super::node::Node;
use crate::{
    groups::{
        member::peers::{DataDirectory, Stored},
        proto::founding::message::Record,
        storage::{
            GroupState, aside,
            log_metadata::{FOUNDING_KEY, LEFT_KEY, NAME_KEY, charter_id},
        },
    },
    rt::{self, watch},
    wire,
};

/// How long a caller waits for the logs. They continue to open after that time.
const TIMEOUT: Duration = Duration::from_secs(10);
const SHUT_DOWN: &str = "the node has shut down";

impl DataDirectory for Node {
    fn stored(self: Arc<Self>) -> BoxFuture<'static, Stored> {
        Box::pin(async move {
            if self.config.dir.is_none() {
                return Stored::default();
            }
            // In a simulation, only the node's own tasks see its disk.
            let (tasks, (answer, answered)) = (self.tasks.clone(), oneshot::channel());
            tasks.spawn(async move {
                let listed = rt::timeout(TIMEOUT, list(self)).await;
                let listed = listed.unwrap_or_else(|_| Err("they are still being opened".into()));
                // The caller may have been cancelled.
                drop(answer.send(listed));
            });
            let listed = answered.await.unwrap_or_else(|_| Err(SHUT_DOWN.into()));
            listed.unwrap_or_else(|why| Stored::unreadable(&why))
        })
    }
}

async fn list(node: Arc<Node>) -> Result<Stored, String> {
    let dir = node.config.dir.clone();
    let has_logs = rt::blocking(move || dir.map_or(Ok(false), |dir| aside::has_logs(&dir))).await;
    if !has_logs.map_err(|error| error.to_string())? {
        return Ok(Stored::default());
    }
    let (failed, mut failure) = watch::channel(String::new());
    let storage = tokio::select! {
        biased;
        storage = node.disk(|_, why, _| drop(failed.send_replace(why))) => storage.ok_or(SHUT_DOWN)?,
        _ = failure.changed() => return Err(failure.borrow().clone()),
    };
    let states = storage.states().await.map_err(|error| error.to_string())?;
    let (mut groups, mut left) = (Vec::new(), Vec::new());
    for (group, state) in states.iter().filter(|(_, state)| is_member(state)) {
        let name = state.metadata.get(&NAME_KEY);
        let name = name.map(|it| String::from_utf8_lossy(it).into_owned());
        match state.metadata.get(&LEFT_KEY).map(|it| &it[..]) {
            None => groups.push((*group, name)),
            Some([0]) => {}
            Some(_) => left.push((*group, name)),
        }
    }
    let marker = node.marker.borrow().clone();
    let charters = (states.iter())
        .filter_map(|(group, state)| Some((*group, *charter_id(&state.metadata)?.as_bytes())));
    Ok(Stored {
        charters: charters.collect(),
        groups, left,
        gap: marker.map(|marker| {
            format!(
                "the list of its groups was lost with its damaged logs; once all its groups are online, remove {}",
                marker.display()
            )
        }),
    })
}

/// Whether a charter may list the owner of this log.
fn is_member(state: &GroupState) -> bool {
    let record = state.metadata.get(&FOUNDING_KEY);
    let record = record.map(|bytes| wire::decode::<Record>(bytes).ok());
    record.is_some_and(|decoded| decoded.is_none_or(|it| it.is_bound()))
}
