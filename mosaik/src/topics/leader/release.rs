//! Releases the sealed segments that enough members have synced.
//!
//! A release erases acknowledged messages from the replicated state, so the files become their only copies. That is safe:
//!
//! - A member confirms only synced files, and a segment's id determines its messages.
//! - A majority of each set of voters must confirm, so a copy survives the loss of any minority.
//! - An answer counts for one incarnation. A peer that has lost its disk cannot answer for its former self.
//! - The command is void if the membership has changed since the poll.
//!
//! Later voters fetch the files (`member/repair.rs`). The replacement of a lost voter may vote before it has them.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use mosaik_base::{
    id::{MemberId, PeerId},
    rt,
};
use tracing::debug;

use crate::{
    groups::layer::{Caller, Membership},
    topics::{
        client::access::insist,
        member::replica::TopicReplica,
        message::{Request, Synced},
        state::{
            log::{Log, SegmentId},
            upkeep::Upkeep,
        },
    },
};

/// The pause after a round without a release.
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) async fn run(replica: &TopicReplica, lead: &Caller) -> anyhow::Result<()> {
    let work = |log: &Log| {
        let sealed: Vec<_> = log.sealed().collect();
        let has_work = !sealed.is_empty() || log.stall.is_some();
        has_work.then(|| (sealed, log.stall.clone()))
    };
    loop {
        let (sealed, stall) = replica.until_work(work).await;
        let membership = lead.shared.status().borrow().membership.clone();
        let upkeep = match membership.filter(|membership| membership.committed) {
            _ if sealed.is_empty() => Some(Upkeep::Stall(None)),
            Some(membership) => Some(round(replica, membership, &sealed).await),
            // An uncommitted membership may give way to other voters at the same log index.
            None => None,
        };
        let has_changed = match upkeep {
            Some(Upkeep::Stall(why)) if why == stall => false,
            Some(upkeep) => insist(lead, &upkeep).await?,
            None => false,
        };
        if !has_changed {
            rt::sleep(PAUSE).await;
        }
    }
}

/// Waits for all live members, so that none must fetch a segment. If the tail grows meanwhile, a majority suffices.
async fn round(replica: &TopicReplica, membership: Membership, sealed: &[SegmentId]) -> Upkeep {
    let request = &Request::Synced(sealed.to_vec());
    let ask = |member: MemberId| async move {
        let mut host = replica.access.dial(member.peer).await?;
        host.ask::<Synced>(request).await
    };
    let mut asked: FuturesUnordered<_> = membership.members().iter().copied().map(ask).collect();
    let mut poll = Poll {
        membership,
        answers: Vec::new(),
    };
    loop {
        let has_majority = poll.of_majority() > 0;
        let status = replica.group.joined().shared.status();
        let is_missing = |peer| status.borrow().problems.is_missing(peer);
        if has_majority && poll.has_all_live(is_missing) {
            break;
        }
        tokio::select! {
            biased;
            answer = asked.next() => match answer {
                Some(Ok(answer)) => poll.answers.push(answer),
                Some(Err(error)) => debug!(topic = replica.access.topic(), %error, "a member does not confirm its segments"),
                None => break,
            },
            () = replica.until_work(|log| log.is_pressed().then_some(())), if has_majority => break,
        }
    }
    let is_pressed = replica.look(Log::is_pressed).await;
    poll.verdict(sealed, is_pressed)
}

struct Poll {
    membership: Membership,
    answers: Vec<Synced>,
}

impl Poll {
    fn verdict(&self, sealed: &[SegmentId], is_pressed: bool) -> Upkeep {
        match sealed.iter().take(self.releasable(is_pressed)).next_back() {
            // Each answer counts from the first segment, so the majority also has all segments before this one.
            Some(&through) => Upkeep::Release {
                through,
                membership: self.membership.log_id.index,
            },
            None => Upkeep::Stall(self.stall()),
        }
    }

    fn answer(&self, member: &MemberId) -> Option<&Synced> {
        self.answers
            .iter()
            .find(|answer| answer.member == Some(*member))
    }

    fn is_quorum(&self, counts: impl Fn(&Synced) -> bool) -> bool {
        self.membership
            .is_quorum(|member| self.answer(member).is_some_and(&counts))
    }

    fn has_all_live(&self, is_missing: impl Fn(PeerId) -> bool) -> bool {
        self.membership
            .members()
            .iter()
            .all(|member| self.answer(member).is_some() || is_missing(member.peer))
    }

    /// The number of segments that a majority of each set of voters has.
    fn of_majority(&self) -> usize {
        let counts = self.answers.iter().map(|answer| answer.count);
        counts
            .filter(|count| self.is_quorum(|answer| answer.count >= *count))
            .max()
            .unwrap_or(0)
    }

    /// At most the majority's number. Unless the tail is pressed, the slowest member that can write sets the pace.
    fn releasable(&self, is_pressed: bool) -> usize {
        let awaited = self
            .answers
            .iter()
            .filter(|answer| !is_pressed && answer.trouble.is_none());
        awaited
            .map(|answer| answer.count)
            .fold(self.of_majority(), usize::min)
    }

    /// The trouble of a voter without which no majority can write.
    fn stall(&self) -> Option<String> {
        let troubled = self
            .answers
            .iter()
            .filter_map(|answer| Some((answer.member?, answer.trouble.as_ref()?)));
        let (member, why) = troubled
            .filter(|(member, _)| self.membership.votes(member))
            .min()?;
        let is_stalled = !self.is_quorum(|answer| answer.trouble.is_none() || answer.count > 0);
        is_stalled.then(|| {
            format!(
                "no majority can write segments; on {}, {why}",
                member.peer.short()
            )
        })
    }
}

#[cfg(test)]
mod tests;
