//! The questions about outcomes that members ask each other. Each takes one short stream.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use mosaik_base::{
    id::MemberId,
    rt::{self, lock},
};
use mosaik_net::transport::{Connection, Halves, Link, LinkError, within};
use serde::{Serialize, de::DeserializeOwned};
use tracing::debug;

use super::Comparison;
use crate::{
    message::peer::{GroupHeader, Header, Kind, Question},
    proto::{
        membership::{Membership, quorum},
        seal::Build,
    },
};

/// Largest answer, in bytes.
const MAX_ANSWER: usize = 1024;
/// Time limit for a question that needs no waiting, and for sending an answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member waits to reach an entry that a peer has asked about. That may take a copy of the state.
const REACHING: Duration = Duration::from_secs(30);
/// How long a request for a copy counts as a sign that the member's build behaves differently.
const COPYING: Duration = Duration::from_secs(10);

impl Comparison {
    /// Answers a peer's question.
    pub async fn serve(&self, question: Question, halves: Halves) -> Result<(), LinkError> {
        match question {
            Question::Shown { index } => {
                let shown = rt::timeout(REACHING, self.until_matched(index)).await;
                reply(halves, &(shown.is_ok() && self.recorder().is_sound())).await
            }
            Question::Behind { index } => {
                let behind = self.recorder().standing().behind;
                reply(halves, &behind.is_some_and(|behind| behind.index == index)).await
            }
            Question::Mark => {
                self.mark_wanted.notify_one();
                reply(halves, &()).await
            }
            Question::Digests { index, limit } => {
                reply(halves, &self.digests_at(index, limit.min(REACHING)).await).await
            }
        }
    }

    async fn until_matched(&self, index: u64) {
        self.parts.progress.wait_for(index).await;
        self.recorder().until_compared().await;
    }

    /// Whether a member has matched the log through `index`. Waits while that member catches up.
    pub(crate) async fn has_shown(&self, member: MemberId, index: u64) -> bool {
        let asked = self.ask(member, Question::Shown { index }, REACHING + TIMEOUT);
        let asked = asked.await;
        asked
            .inspect_err(|error| debug!(%member, %error, "a member does not say how far it is"))
            .unwrap_or(false)
    }

    /// Whether a majority of the voters has the state at `index`. This member counts as one that has it.
    pub(super) async fn has_majority_shown(&self, index: u64) -> bool {
        let Some(membership) = lock(&self.view).membership.clone() else {
            return false;
        };
        let mut holders = BTreeSet::from([self.parts.me]);
        let mut answers = FuturesUnordered::new();
        for voter in self.other_voters(&membership) {
            answers.push(async move { self.has_shown(voter, index).await.then_some(voter) });
        }
        while !quorum(&membership, &holders).reached() {
            match answers.next().await {
                Some(holder) => holders.extend(holder),
                None => return false,
            }
        }
        true
    }

    /// Whether each other voter says that it is behind at `index`. One that is silent may have the state.
    pub(super) async fn are_all_behind(&self, index: u64) -> bool {
        let Some(membership) = lock(&self.view).membership.clone() else {
            return false;
        };
        let ask = |voter| self.ask(voter, Question::Behind { index }, TIMEOUT);
        let answers = join_all(self.other_voters(&membership).into_iter().map(ask)).await;
        answers.iter().all(|answer| matches!(answer, Ok(true)))
    }

    fn other_voters(&self, membership: &Membership) -> BTreeSet<MemberId> {
        let mut voters = BTreeSet::from_iter(membership.configs().flatten().copied());
        voters.remove(&self.parts.me);
        voters
    }

    /// Asks the leader for a mark. Without an answer, the next command of another build asks again.
    pub(super) async fn ask_for_mark(&self) {
        let leader = lock(&self.view).leader;
        match leader {
            Some(leader) if leader != self.parts.me => {
                if let Err(error) = self.ask::<()>(leader, Question::Mark, TIMEOUT).await {
                    debug!(%error, "the leader was not asked for a mark");
                }
            }
            _ => self.mark_wanted.notify_one(),
        }
    }

    /// Records that a member asks for this member's state. `behind` has its build if a seal has failed there.
    pub(crate) fn note_copier(&self, member: MemberId, behind: Option<Build>) {
        match behind {
            Some(build) if build != self.parts.build => {
                let mut copiers = lock(&self.copiers);
                copiers.retain(|_, at| at.elapsed() < COPYING);
                copiers.insert(member, rt::now());
                self.recorder().wake();
            }
            Some(_) => {}
            // A state that has differed silently on that member may differ in the draft too.
            None => self.drafts.spoil(),
        }
    }

    /// The members of another build that have lately followed this member by copies.
    pub(crate) fn copiers(&self) -> BTreeSet<MemberId> {
        let copiers = lock(&self.copiers);
        let recent = copiers.iter().filter(|(_, at)| at.elapsed() < COPYING);
        recent.map(|(member, _)| *member).collect()
    }

    pub(super) async fn ask<A: DeserializeOwned + Send + 'static>(
        &self,
        member: MemberId,
        question: Question,
        limit: Duration,
    ) -> Result<A, LinkError> {
        let connection = self.connection(member).ok_or(LinkError::Truncated)?;
        let header = Header::Group(self.header(member, Kind::Comparison(question)));
        let asked = within(limit, async {
            let halves = header.open(&connection).await?;
            Link::<(), A>::resume(halves, MAX_ANSWER).rx.answer().await
        });
        Box::pin(asked).await
    }

    pub(super) fn connection(&self, member: MemberId) -> Option<Connection> {
        let mut peers = (self.parts.peers)().into_iter();
        Some(peers.find(|(peer, _)| *peer == member)?.1)
    }

    pub(super) fn header(&self, to: MemberId, kind: Kind) -> GroupHeader {
        GroupHeader {
            group: self.parts.store.group(),
            charter_id: self.parts.store.charter_id(),
            from: self.parts.me,
            to,
            kind,
        }
    }
}

async fn reply<A: Serialize + Sync>(halves: Halves, answer: &A) -> Result<(), LinkError> {
    let link = Link::<A, ()>::resume(halves, MAX_ANSWER);
    within(TIMEOUT, link.tx.reply(answer)).await
}
