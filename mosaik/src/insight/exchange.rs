//! Asks peers for their status, and answers them. Each question has its own stream.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tracing::debug;

use super::{
    node::Insight,
    survey::{Node, Offers, Silence, Survey},
};
use crate::{
    discovery::{Entry, Role},
    mesh::Mesh,
    rt,
    status::Status,
    transport::{Acceptor, Connection, Halves, Link, LinkError, within},
    wire::MAX_FRAME,
};

/// The tag of a node that only looks at the network. Surveys leave such nodes out.
pub(crate) const WATCHER: &str = "mosaik.watcher";

/// The largest question, in bytes.
const MAX_QUESTION: usize = 64;
/// The number of questions of one peer that are answered at a time.
const MAX_ANSWERING: usize = 2;
/// The number of peers that a survey asks at a time.
const MAX_ASKING: usize = 512;
/// The time that a peer has to send its question and to read the answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Question {
    /// The status, as JSON.
    Status,
    /// The text of `explain()`.
    Explanation,
}

/// The text that was asked for, or the reason why there is none.
type Answer = Result<String, String>;

pub(super) async fn serve(insight: Insight, connection: Connection) {
    let acceptor = Acceptor::new(&connection, MAX_ANSWERING);
    let mesh = &insight.sources.mesh;
    while let Some((halves, permit)) = acceptor.next().await {
        let insight = insight.clone();
        mesh.tasks.spawn(async move {
            if let Err(error) = within(ANSWER_TIMEOUT, answer(&insight, halves)).await {
                debug!(%error, "a request for the status has failed");
            }
            drop(permit);
        });
    }
    mesh.sweep();
}

async fn answer(insight: &Insight, halves: Halves) -> Result<(), LinkError> {
    let mut link = Link::<(), Question>::resume(halves, MAX_QUESTION);
    let text = match link.rx.answer().await? {
        Question::Status => {
            serde_json::to_string(&insight.status()).map_err(|error| error.to_string())
        }
        Question::Explanation => Ok(insight.explain().to_string()),
    };
    let text = text.and_then(|text| match text.len() < MAX_FRAME - MAX_QUESTION {
        true => Ok(text),
        false => Err(format!(
            "the answer has {} bytes, which is too large to send",
            text.len()
        )),
    });
    link.cast::<Answer, ()>(MAX_FRAME).tx.reply(&text).await
}

async fn ask(mesh: &Mesh, entry: &Entry, question: Question) -> Result<String, Silence> {
    if entry.is_before_0_1_2() {
        return Err(Silence::OldVersion);
    }
    let connection = mesh.connect(&entry.peer()).await.map_err(failed)?;
    let link = Link::<Question, Answer>::request(&connection, MAX_FRAME, &question);
    let answer = link.await.map_err(failed)?.rx.answer().await;
    answer.map_err(failed)?.map_err(Silence::Failed)
}

fn failed(error: impl ToString) -> Silence {
    Silence::Failed(error.to_string())
}

/// Fetches the text of a peer's `explain()`.
#[cfg(feature = "cli")]
pub(crate) async fn explanation(
    insight: &Insight,
    entry: &Entry,
    limit: Duration,
) -> Result<String, Silence> {
    let asked = rt::timeout(
        limit,
        ask(&insight.sources.mesh, entry, Question::Explanation),
    );
    asked.await.unwrap_or(Err(Silence::TimedOut))
}

/// Asks all live nodes for their status, and waits at most `limit`.
pub(crate) async fn survey(insight: &Insight, limit: Duration) -> Survey {
    let mesh = &insight.sources.mesh;
    let (catalog, turns) = (mesh.discovery.catalog(), Semaphore::new(MAX_ASKING));
    let entries = catalog.iter().chain([mesh.discovery.me()]);
    let entries: Vec<_> = entries.filter(|entry| !entry.has_tag(WATCHER)).collect();
    let status = async |entry: &Entry| {
        if entry.peer() == mesh.me {
            return Ok(insight.status());
        }
        let _turn = turns.acquire().await;
        let text = ask(mesh, entry, Question::Status).await?;
        let status: Status = serde_json::from_str(&text).map_err(failed)?;
        Some(status)
            .filter(|it| it.peer == entry.peer())
            .ok_or_else(|| failed("it reports another id"))
    };
    let mut asking = Vec::new();
    for entry in &entries {
        asking.push(rt::timeout(limit, status(entry)));
    }
    let answers = join_all(asking).await;
    let answers = answers
        .into_iter()
        .map(|answer| answer.unwrap_or(Err(Silence::TimedOut)));
    let mut nodes: Vec<_> = entries
        .iter()
        .zip(answers)
        .map(|(entry, answer)| node(entry, answer))
        .collect();
    // A node that has left in the meantime is not silent.
    nodes.retain(|node| node.status.is_some() || mesh.is_live(&node.peer));
    nodes.sort_by(|a, b| (&a.name, a.peer).cmp(&(&b.name, b.peer)));
    make_names_unique(&mut nodes);
    Survey { nodes }
}

fn node(entry: &Entry, answer: Result<Status, Silence>) -> Node {
    let topics = |wanted| {
        let topics = entry.topics().filter(|(role, _)| *role == wanted);
        topics.map(|(_, topic)| topic.name.clone()).collect()
    };
    Node {
        peer: entry.peer(),
        name: answer
            .as_ref()
            .map_or_else(|_| entry.peer().short(), |status| status.name.clone()),
        software: entry.software().into(),
        offers: Offers {
            produces: topics(Role::Producer),
            consumes: topics(Role::Consumer),
            services: entry.services().map(Into::into).collect(),
            groups: entry
                .groups()
                .iter()
                .map(|group| group.name.clone())
                .collect(),
        },
        silence: answer.as_ref().err().cloned(),
        status: answer.ok(),
    }
}

fn make_names_unique(nodes: &mut [Node]) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for node in &*nodes {
        *counts.entry(node.name.clone()).or_default() += 1;
    }
    for node in nodes.iter_mut().filter(|node| counts[&node.name] > 1) {
        node.name = format!("{}#{}", node.name, node.peer.short());
    }
}
