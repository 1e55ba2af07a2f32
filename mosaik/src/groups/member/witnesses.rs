//! Puts the query [`REACHED`] to the voters.
//!
//! Raft makes the logs equal, but a member with another build may compute another state, which a repair later discards.
//! Only a majority can outvote a member, so no automatic repair undoes a fact that a majority has affirmed.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::replica::Replica;
use crate::{
    groups::{
        common::status::GroupStatus,
        machine::{QueryError, applied_index::AppliedIndex, layer::REACHED, number},
        message::peer::{GroupHeader, Header, Kind},
        proto::membership::quorum,
    },
    id::{GroupId, MemberId},
    rt::{self, watch},
    transport::{Connection, Halves, Link, LinkError, within},
    wire,
};

/// Time limit for one voter to catch up and answer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Polling interval while a panicked command is being undone.
const RESTORING: Duration = Duration::from_millis(10);

/// The index that a voter must have applied, and the encoded query.
type Question = (u64, Vec<u8>);

/// Finds the connection to a member with a peer session.
type FindConnection<'a> = dyn Fn(&MemberId) -> Option<Connection> + Send + Sync + 'a;

/// The parts of the local member that a question needs.
pub(super) struct Witness<'a> {
    pub(super) group: GroupId,
    pub(super) status: &'a watch::Sender<GroupStatus>,
    pub(super) progress: &'a AppliedIndex,
    pub(super) connection: Box<FindConnection<'a>>,
}

/// The members for which the asked member answers.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Scope {
    Own,
    Majority,
}

/// Whether only a majority can answer this query.
pub(super) fn are_needed(query: &[u8]) -> bool {
    query.starts_with(&const { number(REACHED) }.to_le_bytes())
}

/// Whether a majority of the voters answer `true` in time. A member may reach only the leader, which then asks in its place.
pub(super) async fn affirm(member: &Witness<'_>, replica: &Replica, question: &Question) -> bool {
    if poll(member, replica, question).await {
        return true;
    }
    let leader = member.status.borrow().leader;
    let Some(leader) = leader.filter(|leader| *leader != replica.me()) else {
        return false;
    };
    let asked = within(
        TIMEOUT,
        ask(member, replica, leader, question, Scope::Majority),
    )
    .await;
    asked
        .inspect_err(|error| debug!(%error, "the leader does not confirm a delivery"))
        .unwrap_or(false)
}

async fn poll(member: &Witness<'_>, replica: &Replica, question: &Question) -> bool {
    let Some(membership) = member.status.borrow().membership.clone() else {
        return false;
    };
    let mut answers = FuturesUnordered::new();
    for voter in membership.members() {
        if membership.votes(&voter) {
            let answer = within(TIMEOUT, ask(member, replica, voter, question, Scope::Own));
            answers.push(async move { (voter, answer.await) });
        }
    }
    let mut affirming = BTreeSet::new();
    while let Some((voter, answer)) = answers.next().await {
        match answer {
            Ok(is_so) => affirming.extend(is_so.then_some(voter)),
            Err(error) => debug!(%voter, %error, "a voter does not confirm a delivery"),
        }
        if quorum(&membership, &affirming).reached() {
            return true;
        }
    }
    false
}

async fn ask(
    member: &Witness<'_>,
    replica: &Replica,
    voter: MemberId,
    question: &Question,
    scope: Scope,
) -> Result<bool, LinkError> {
    if voter == replica.me() {
        return Ok(answer(member, replica, question).await);
    }
    let Some(connection) = (member.connection)(&voter) else {
        return Ok(false);
    };
    let header = Header::Group(GroupHeader {
        group: member.group,
        charter_id: replica.charter_id(),
        from: replica.me(),
        to: voter,
        kind: Kind::Witness,
    });
    let halves = header.open(&connection).await?;
    let mut link = Link::<(Question, Scope), bool>::resume(halves, wire::MAX_FRAME);
    link.tx.send(&(question.clone(), scope)).await?;
    link.rx.answer().await
}

/// Serves a stream on which a peer asks.
pub(super) async fn serve(
    member: &Witness<'_>,
    replica: &Replica,
    halves: Halves,
) -> Result<(), LinkError> {
    let mut link = Link::<bool, (Question, Scope)>::resume(halves, wire::MAX_FRAME);
    let served = within(TIMEOUT, async {
        let is_so = match link.rx.answer().await? {
            (question, Scope::Own) => answer(member, replica, &question).await,
            (question, Scope::Majority) => poll(member, replica, &question).await,
        };
        link.tx.reply(&is_so).await
    });
    served.await
}

async fn answer(member: &Witness<'_>, replica: &Replica, (index, query): &Question) -> bool {
    member.progress.wait_for(*index).await;
    loop {
        match replica.query(query) {
            Ok(bytes) => return matches!(wire::decode(&bytes), Ok(true)) && !replica.is_disowned(),
            Err(QueryError::Restoring) => rt::sleep(RESTORING).await,
            Err(error) => {
                debug!(?error, "this member cannot confirm a delivery");
                return false;
            }
        }
    }
}

#[cfg(test)]
crate::fuzz::formats::pin_types!("groups/question to a witness": (Question, Scope));
