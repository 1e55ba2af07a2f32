//! Asks peers for their status, and answers them. Each question has its own stream.

use std::{collections::BTreeSet, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, FusedFuture as _},
    stream::FuturesUnordered,
};
use mosaik_base::{
    compact::{Order as _, VecMap},
    error_text::{ErrorText, error_text},
    id::TOPIC_PREFIX,
    rt,
    status::Status,
    wire::MAX_FRAME,
};
use mosaik_net::{
    declare::{Described, Description, Draft, Unchecked},
    discovery::{Entry, Role, WATCHER},
    mesh::Mesh,
    transport::{Acceptor, Connection, Halves, Link, LinkError, within},
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tracing::debug;

use super::{
    inventory::Inventory,
    node::Insight,
    survey::{Node, Offers, Silence, Survey},
};

/// The largest question, in bytes.
const MAX_QUESTION: usize = 1024;
/// The number of questions of one peer that are answered at a time.
const MAX_ANSWERING: usize = 2;
/// The number of peers that a survey asks at a time. Each needs a handshake, and hundreds of
/// handshakes at once would use up the time that the peers have to answer.
const MAX_ASKING: usize = 32;
/// After this time a peer no longer counts towards [`MAX_ASKING`], so that dead peers do not hold up the others.
const TURN: Duration = Duration::from_millis(400);
/// The time that a peer has to send its question and to read the answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize, Deserialize)]
enum Question {
    /// The status, as JSON.
    Status,
    /// The text of `explain()`.
    Explanation,
    /// The [`Inventory`], as JSON.
    Inventory,
    /// The [`Description`] of a name, as JSON.
    Description(Described, String),
    /// After an empty answer, the asker sends an [`Unchecked`] value, and gets a [`Rejection`].
    Check(Described, String),
}

/// Why the declared type rejects a value, or why the node cannot tell.
type Rejection = Result<Option<String>, ErrorText>;

/// The text that was asked for, or the reason why there is none.
type Answer = Result<String, ErrorText>;

pub(super) async fn serve(insight: Insight, connection: Connection) {
    let acceptor = Acceptor::new(&connection, MAX_ANSWERING);
    let mesh = &insight.sources.mesh;
    while let Some((halves, permit)) = acceptor.next().await {
        let insight = insight.clone();
        let asker = connection.clone();
        mesh.tasks.spawn(async move {
            if let Err(error) = within(ANSWER_TIMEOUT, answer(&insight, &asker, halves)).await {
                debug!(%error, "a request for the status has failed");
            }
            drop(permit);
        });
    }
    mesh.sweep();
}

async fn answer(insight: &Insight, asker: &Connection, halves: Halves) -> Result<(), LinkError> {
    let mut link = Link::<(), Question>::resume(halves, MAX_QUESTION);
    let text = match link.rx.answer().await? {
        Question::Status => {
            serde_json::to_string(&insight.status_with_ids()).map_err(ErrorText::of)
        }
        Question::Explanation => Ok(insight.explain().to_string()),
        Question::Inventory => {
            #[cfg(feature = "groups")]
            let inventory = Inventory::take(&insight.sources, &insight.sightings).await;
            #[cfg(not(feature = "groups"))]
            let inventory = Inventory::default();
            serde_json::to_string(&inventory).map_err(ErrorText::of)
        }
        Question::Check(kind, name) => {
            match admitted_draft(insight, kind, &name, Some(asker))
                .boxed()
                .await
            {
                Ok(draft) => return check(draft, link.into_halves()).boxed().await,
                Err(why) => Err(why),
            }
        }
        Question::Description(kind, name) => {
            match describe(insight, kind, &name, Some(asker)).boxed().await {
                Ok(description) => serde_json::to_string(&description).map_err(ErrorText::of),
                Err(why) => Err(why),
            }
        }
    };
    let text = text.and_then(|text| match text.len() < MAX_FRAME - MAX_QUESTION {
        true => Ok(text),
        false => Err(error_text!(
            "the answer has {} bytes, which is too large to send",
            text.len()
        )),
    });
    link.cast::<Answer, ()>(MAX_FRAME).tx.reply(&text).await
}

/// The description is empty if this node lacks the name. `asker` is `None` for this node itself.
async fn describe(
    insight: &Insight,
    kind: Described,
    name: &str,
    asker: Option<&Connection>,
) -> Result<Description, ErrorText> {
    // Any peer can fetch the schema of a group, which has the defaults.
    let is_public = matches!(kind, Described::Group | Described::Topic);
    let asker = if is_public { None } else { asker };
    let draft = admitted_draft(insight, kind, name, asker).await?;
    Ok(rt::compute(move || draft.finish(kind)).await)
}

/// Fails if there is an `asker`, and it may not use the name.
async fn admitted_draft(
    insight: &Insight,
    kind: Described,
    name: &str,
    asker: Option<&Connection>,
) -> Result<Draft, ErrorText> {
    let sources = &insight.sources;
    #[cfg(feature = "groups")]
    if let Some((group, draft)) = draft_of_group(&sources.groups, kind, name) {
        if asker.is_some_and(|asker| !sources.groups.has_admitted(&group, &asker.peer())) {
            return Err("it has not admitted this node".into());
        }
        return Ok(draft.unwrap_or_default());
    }
    match kind {
        Described::Service => sources.services.draft(name, asker).await,
        Described::Topic | Described::TopicInput => sources.streams.draft(name, asker).await,
        Described::Group => Ok(Draft::default()),
    }
}

/// The name of a group or of a durable topic's group, with its draft. `None` for a service or an in-memory topic.
#[cfg(feature = "groups")]
fn draft_of_group(
    groups: &crate::Groups,
    kind: Described,
    name: &str,
) -> Option<(String, Option<Draft>)> {
    match kind {
        Described::Group => Some((name.to_owned(), groups.draft(name))),
        Described::Service => None,
        Described::Topic | Described::TopicInput => {
            let group = format!("{TOPIC_PREFIX}{name}");
            let draft = groups.joined_options(&group)?.datum.0?;
            Some((group, draft()))
        }
    }
}

async fn check(draft: Draft, halves: Halves) -> Result<(), LinkError> {
    let mut link = Link::<Answer, Unchecked>::resume(halves, MAX_FRAME);
    link.tx.send(&Ok(String::new())).await?;
    let value = link.rx.answer().await?;
    let rejection = rt::compute(move || draft.rejection(&value)).await;
    link.cast::<Rejection, ()>(MAX_FRAME)
        .tx
        .reply(&rejection)
        .await
}

/// Has a value checked by a node, which may be this node.
pub(crate) async fn rejection_at(
    insight: &Insight,
    entry: Entry,
    kind: Described,
    name: &str,
    value: &Unchecked,
) -> Result<Option<String>, Silence> {
    let mesh = &insight.sources.mesh;
    if entry.peer() == mesh.me {
        let draft = admitted_draft(insight, kind, name, None)
            .await
            .map_err(failed)?;
        let value = value.clone();
        return rt::compute(move || draft.rejection(&value))
            .await
            .map_err(failed);
    }
    let connection = mesh.connect(&entry.peer()).await.map_err(failed)?;
    let question = Question::Check(kind, name.into());
    let link = Link::<Question, Answer>::request(&connection, MAX_FRAME, &question);
    let mut link = link.await.map_err(failed)?;
    link.rx.answer().await.map_err(failed)?.map_err(failed)?;
    let mut link = link.cast::<Unchecked, Rejection>(MAX_FRAME);
    link.tx.send(value).await.map_err(failed)?;
    link.rx.answer().await.map_err(failed)?.map_err(failed)
}

/// Fetches the description of a name from a node, which may be this node.
pub(crate) async fn description_of(
    insight: &Insight,
    entry: Entry,
    kind: Described,
    name: &str,
    limit: Duration,
) -> Result<Description, Silence> {
    let mesh = &insight.sources.mesh;
    if entry.peer() == mesh.me {
        return describe(insight, kind, name, None).await.map_err(failed);
    }
    let text = ask(
        mesh,
        &entry,
        Question::Description(kind, name.into()),
        limit,
    )
    .await?;
    serde_json::from_str(&text).map_err(failed)
}

async fn ask(
    mesh: &Mesh,
    entry: &Entry,
    question: Question,
    limit: Duration,
) -> Result<String, Silence> {
    let asking = async {
        let connection = mesh.connect(&entry.peer()).await.map_err(failed)?;
        let link = Link::<Question, Answer>::request(&connection, MAX_FRAME, &question);
        let answer = link.await.map_err(failed)?.rx.answer().await;
        answer
            .map_err(failed)?
            .map_err(|why| Silence::Failed(why.into()))
    };
    rt::timeout(limit, asking)
        .await
        .unwrap_or(Err(Silence::TimedOut))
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
    ask(&insight.sources.mesh, entry, Question::Explanation, limit).await
}

/// Fetches a peer's evidence of groups.
#[cfg(feature = "cli")]
pub(crate) async fn inventory_of(insight: &Insight, entry: &Entry) -> Result<Inventory, Silence> {
    ask_inventory(&insight.sources.mesh, entry).await
}

pub(super) async fn ask_inventory(mesh: &Mesh, entry: &Entry) -> Result<Inventory, Silence> {
    /// A node waits up to ten seconds for its logs.
    const LIMIT: Duration = Duration::from_secs(12);
    let text = ask(mesh, entry, Question::Inventory, LIMIT).await?;
    serde_json::from_str(&text).map_err(failed)
}

/// Asks all live nodes for their status, and each node that is found until `search` completes. A node has `limit` to answer.
pub(crate) async fn survey(
    insight: &Insight,
    limit: Duration,
    search: BoxFuture<'_, ()>,
) -> Survey {
    let mesh = &insight.sources.mesh;
    let mut catalogs = mesh.discovery.snapshots();
    let turns = Semaphore::new(MAX_ASKING);
    let mut search = search.fuse();
    let mut asked = BTreeSet::new();
    let mut asking = FuturesUnordered::new();
    let mut nodes = Vec::new();
    catalogs.mark_changed();
    loop {
        tokio::select! {
            biased;
            Ok(()) = catalogs.changed(), if !search.is_terminated() => {
                let catalog = catalogs.borrow_and_update().clone();
                let entries = catalog.iter().chain([mesh.discovery.me()]);
                let new = entries.filter(|entry| !entry.has_tag(WATCHER) && asked.insert(entry.peer()));
                asking.extend(new.map(|entry| visit(insight, entry, limit, &turns)));
            }
            () = &mut search, if !search.is_terminated() => {}
            Some(node) = asking.next() => nodes.push(node),
            else => break,
        }
    }
    // A node that has left in the meantime is not silent.
    nodes.retain(|node: &Node| node.status.is_some() || mesh.is_live(&node.peer));
    nodes.order_by(|a, b| (&a.name, a.peer).cmp(&(&b.name, b.peer)));
    make_names_unique(&mut nodes);
    let survey = Survey { nodes };
    for (peer, name) in survey.reported_names() {
        mesh.discovery.learn_name(peer, name);
    }
    survey
}

async fn visit(insight: &Insight, entry: Entry, limit: Duration, turns: &Semaphore) -> Node {
    let mesh = &insight.sources.mesh;
    if entry.peer() == mesh.me {
        return node(&entry, Ok(insight.status_with_ids()));
    }
    let turn = turns.acquire().await;
    let mut asking = std::pin::pin!(ask(mesh, &entry, Question::Status, limit));
    let prompt = rt::timeout_awake(TURN, &mut asking).await;
    drop(turn);
    let text = match prompt {
        Some(text) => text,
        None => asking.await,
    };
    let status = text.and_then(|text| serde_json::from_str::<Status>(&text).map_err(failed));
    node(
        &entry,
        status.and_then(|status| match status.peer == entry.peer() {
            true => Ok(status),
            false => Err(failed("it reports another id")),
        }),
    )
}

fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    BTreeSet::from_iter(names)
        .into_iter()
        .map(Into::into)
        .collect()
}

fn node(entry: &Entry, answer: Result<Status, Silence>) -> Node {
    let topics = |wanted| {
        let topics = entry.topics().filter(|(role, _)| *role == wanted);
        sorted(topics.map(|(_, topic)| &*topic.name))
    };
    let groups = sorted(entry.groups().iter().map(|group| &*group.name));
    Node {
        peer: entry.peer(),
        name: match &answer {
            Ok(status) => status.name.clone(),
            Err(_) => entry.name().unwrap_or_else(|| entry.peer().short()),
        },
        software: entry.software().into(),
        offers: Offers {
            produces: topics(Role::Producer),
            consumes: topics(Role::Consumer),
            services: sorted(entry.services()),
            kinds: groups.iter().map(|name| entry.kind_of(name)).collect(),
            groups,
        },
        silence: answer.as_ref().err().cloned(),
        status: answer.ok(),
    }
}

fn make_names_unique(nodes: &mut [Node]) {
    let mut counts: VecMap<String, usize> = VecMap::new();
    for node in &*nodes {
        *counts.entry(node.name.clone()).or_default() += 1;
    }
    for node in nodes.iter_mut().filter(|node| counts[&node.name] > 1) {
        node.name = format!("{}#{}", node.name, node.peer.short());
    }
}

#[cfg(test)]
mosaik_base::fuzz::formats::pin_types! {
    "insight/question": Question,
    "insight/answer": Answer,
    "insight/value to check": Unchecked,
    "insight/rejection of a value": Rejection,
}

#[cfg(test)]
mosaik_base::fuzz::formats::pin_json! {
    "insight/status": Status,
    "insight/inventory": Inventory,
    "insight/description": Description,
}
