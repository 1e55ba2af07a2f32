//! Counts a member's [early values](crate::schema::EarlyValues), and asks other members for theirs.

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use mosaik_base::{
    error_text::ErrorText,
    id::GroupId,
    rt::{self, join_all},
    schema::Losses,
    wire,
};
use mosaik_net::transport::{Connection, Halves, Link, LinkError, within};
use tracing::warn;

use super::local_member::LocalMember;
use crate::{
    message::peer::Header,
    proto::upgrade::Wait,
    schema::{ADVICE, Count, EarlyCounts},
};

/// The shortest pause between two counts of the local state.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a count, as a multiple of the count's duration. Counting takes 3 % of a core at most.
const PAUSE_FACTOR: u32 = 33;
/// The interval at which a member asks the other members for their last counts.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// Time limit for a request for the last count.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a request for a new count, which encodes the whole state.
const NEW_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps the published counts up to date while the stream is polled. Yields after each change.
pub(super) fn watch(member: Arc<LocalMember>) -> BoxStream<'static, ()> {
    let start = (member, Duration::ZERO, rt::now());
    let changes = stream::unfold(start, async |(member, mut pause, mut asked)| {
        let before = published(&member);
        while published(&member) == before {
            rt::sleep(pause).await;
            let began = rt::now();
            count_locally(&member).await;
            pause = MIN_PAUSE.max(began.elapsed() * PAUSE_FACTOR);
            // While a peer runs another program, that peer holds the switch back.
            let wait = member.shared().program().schemas().upgrade().wait.clone();
            if asked.elapsed() >= ASK_EVERY && !matches!(wait, Some(Wait::Peers(_))) {
                ask_writers(&member, None).await;
                asked = rt::now();
            }
        }
        Some(((), (member, pause, asked)))
    });
    changes.boxed()
}

/// Counts on all members, in states that have all entries which this member has applied.
pub(super) async fn recount(member: &LocalMember) -> EarlyCounts {
    if are_possible(member) {
        let applied = member.shared().progress().get().unwrap_or(0);
        let asked = ask_writers(member, Some(applied));
        futures::join!(count_locally(member,), asked);
    }
    published(member)
}

/// Whether this member may have early values, or a connected member or observer has found some in its last count.
///
/// With `skips_writers`, asks only the observers, because a [`recount`] has just cleared the writers. A peer that gives no
/// count is treated like an absent peer, whose state is compared after the switch.
pub(super) async fn are_found(member: &LocalMember, skips_writers: bool) -> bool {
    let mut sessions = member.peer_sessions();
    if skips_writers {
        sessions.retain(|session| !session.writer);
    } else {
        count_locally(member).await;
        let own = published(member).get(&member.me().peer);
        if !own.is_ok_and(|losses| losses.is_empty()) {
            return true;
        }
    }
    let sessions = sessions.into_iter();
    let asked = sessions.map(|session| fetch(session.conn.connection, member.group(), None));
    let counts = join_all(asked.collect::<Vec<_>>()).await;
    counts.iter().flatten().any(|losses| !losses.is_empty())
}

/// Returns the last count, or with `after` a new count in a state that has the entry at that index.
pub async fn own_count(member: &LocalMember, after: Option<u64>) -> Count {
    if !are_possible(member) {
        return Ok(Losses::new());
    }
    if let Some(index) = after {
        member.shared().progress().wait_for(index).await;
        count_locally(member).await;
    }
    published(member).get(&member.me().peer)
}

/// Answers any node that was admitted to the network.
pub(crate) async fn serve(
    member: &LocalMember,
    after: Option<u64>,
    halves: Halves,
) -> Result<(), LinkError> {
    let link = Link::<Count, ()>::resume(halves, wire::MAX_FRAME);
    let count = rt::timeout(NEW_TIMEOUT, own_count(member, after)).await;
    let count = count.unwrap_or_else(|_| Err("it is too far behind, or too slow".into()));
    within(LAST_TIMEOUT, link.tx.reply(&count)).await
}

pub(super) fn are_possible(member: &LocalMember) -> bool {
    let schemas = member.shared().program().schemas();
    schemas.get().early_value_finder().is_some()
}

fn published(member: &LocalMember) -> EarlyCounts {
    member.shared().program().schemas().upgrade().early.clone()
}

/// Counts and publishes the early values of the local state, unless it is unchanged since the last count.
async fn count_locally(member: &LocalMember) {
    let schemas = member.shared().program().schemas();
    let mut counted = schemas.counted().await;
    let replica = member.serving().borrow().clone();
    let Some(replica) = replica else {
        return;
    };
    let Some(applied) = member.shared().progress().get() else {
        return;
    };
    if counted.at == Some((replica.charter_id(), applied)) {
        return;
    }
    let count = replica.count_early_values().await;
    counted.at = Some((replica.charter_id(), applied));
    for (path, count) in count.iter().flatten() {
        if counted.warned.insert(path.clone()) {
            warn!(
                group = member.shared().name(),
                count,
                "the state has values of `{path}`, which the group's schema lacks, so the automatic switch is \
                     held back: {ADVICE}"
            );
        }
    }
    schemas.upgrade().early.set(member.me().peer, count);
}

/// Publishes the counts of the other writers. `after` is as in [`own_count`].
async fn ask_writers(member: &LocalMember, after: Option<u64>) {
    let writers = member.peer_sessions().into_iter().filter(|one| one.writer);
    let asked = writers.map(async |session| {
        let count = fetch(session.conn.connection, member.group(), after).await;
        let schemas = member.shared().program().schemas();
        schemas.upgrade().early.set(session.member.peer, count);
    });
    join_all(asked.collect::<Vec<_>>()).await;
}

async fn fetch(connection: Connection, group: GroupId, after: Option<u64>) -> Count {
    let limit = after.map_or(LAST_TIMEOUT, |_| NEW_TIMEOUT);
    match rt::timeout(limit, ask(&connection, group, after)).await {
        Ok(Ok(count)) => count,
        Ok(Err(error)) => Err(ErrorText::of(error)),
        Err(_) => Err("it does not answer".into()),
    }
}

/// Asks a member for its count. `after` is as in [`own_count`].
pub async fn ask(
    connection: &Connection,
    group: GroupId,
    after: Option<u64>,
) -> Result<Count, LinkError> {
    Header::EarlyValues { group, after }.ask(connection).await
}
