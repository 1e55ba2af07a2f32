//! Tracks which voters are missing, and logs their [absences](crate::groups::proto::absence).

use std::collections::{BTreeMap, BTreeSet};

use tracing::{info, warn};

use super::host::Host;
use crate::{
    groups::proto::{
        absence::{Absences, Attendance, Line},
        health::Verdict,
        log_id::LogId,
        membership::Membership,
    },
    id::{MemberId, PeerId},
    rt::{self, Instant},
};

/// The result of the last roll call.
pub(super) struct RollCall {
    began: Instant,
    absences: Absences,
    /// The membership that was called.
    called: Option<LogId>,
    /// The voters to which this member has no connection, unless they are sick.
    unreached: BTreeSet<MemberId>,
    /// The voters whose replicas do not run, with the reasons.
    sick: BTreeMap<PeerId, String>,
}

impl RollCall {
    pub(super) fn new() -> Self {
        Self {
            began: rt::now(),
            absences: Absences::default(),
            called: None,
            unreached: BTreeSet::new(),
            sick: BTreeMap::new(),
        }
    }

    pub(super) fn unreached(&self) -> &BTreeSet<MemberId> {
        &self.unreached
    }

    pub(super) fn is_sick(&self, voter: &MemberId) -> bool {
        self.sick.contains_key(&voter.peer)
    }

    /// Updates the missing voters, if the peers or the membership have changed.
    pub(super) fn call(&mut self, host: &Host, has_new_peers: bool) {
        let status = host.raft_status();
        let membership = status.as_ref().and_then(|it| it.membership.as_ref());
        let called = membership.map(|it| it.log_id);
        let is_new = std::mem::replace(&mut self.called, called) != called;
        if !has_new_peers && !is_new && !self.absences.is_pending() {
            return;
        }
        let voters = membership
            .into_iter()
            .flat_map(Membership::configs)
            .flatten();
        let mut voters: BTreeSet<_> = voters.copied().collect();
        drop(status);
        let (local_member, me) = (host.member(), host.me());
        voters.retain(|voter| voter.peer != me.peer);
        let unreached = voters.iter().filter(|it| !local_member.is_connected(it));
        self.unreached = unreached.copied().collect();
        self.sick.clear();
        if called.is_none() {
            return;
        }
        let voters: BTreeSet<_> = voters.iter().map(|voter| voter.peer).collect();
        let mut peers = voters.clone();
        peers.extend(self.absences.retain(|peer| voters.contains(peer)));
        for peer in peers {
            let mut state = local_member.attendance(&peer);
            if let Some(why) = host.peer_table().sickness_of(&peer, &host.group()) {
                // No link is at fault.
                self.unreached.retain(|voter| voter.peer != peer);
                self.sick.insert(peer, why.clone());
                state = Attendance::Sick(why);
            }
            let (group, member) = (host.shared().name(), peer.short());
            for line in self.absences.note(self.began.elapsed(), peer, &state) {
                match line {
                    Line::Missing(why) => warn!(group, %member, why, "a voter is missing"),
                    Line::Back => info!(group, %member, "the voter is back"),
                }
            }
        }
    }

    /// The other voters that are not connected or do not work, each with the reason.
    pub(super) fn missing(
        &self,
        host: &Host,
        verdict: &Verdict,
        membership: Option<&Membership>,
    ) -> Vec<(PeerId, String)> {
        let me = host.me();
        let leads = host.leads();
        let mut missing = BTreeMap::new();
        for voter in membership
            .into_iter()
            .flat_map(Membership::configs)
            .flatten()
        {
            // A follower cannot tell whether the leader is silent, or its own disk is stuck.
            let fault = verdict.failing.get(voter).filter(|_| leads);
            let why = match (self.sick.get(&voter.peer), fault) {
                _ if voter.peer == me.peer => continue,
                (Some(why), _) => why.clone(),
                (None, _) if self.unreached.contains(voter) => "it is not connected".into(),
                (None, Some(fault)) => format!("it {}", fault.describe()),
                (None, None) => continue,
            };
            missing.insert(voter.peer, why);
        }
        missing.into_iter().collect()
    }
}
