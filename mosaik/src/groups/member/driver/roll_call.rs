//! Tracks which voters are missing, and logs their [absences](crate::groups::proto::absence).

use std::collections::{BTreeMap, BTreeSet};

use tracing::{info, warn};

use super::run::Driver;
use crate::{
    groups::proto::{
        absence::{Attendance, Line},
        membership::Membership,
    },
    id::PeerId,
};

impl Driver {
    /// Updates the missing voters, if the peers or the membership have changed.
    pub(super) fn call_roll(&mut self) {
        let status = self.running.as_ref().and_then(|it| it.raft_status());
        let membership = status.as_ref().and_then(|it| it.membership.as_ref());
        let roll = &mut self.roll_call;
        let called = membership.map(|it| it.log_id);
        let is_new = std::mem::replace(&mut roll.called, called) != called;
        if !self.has_new_peers && !is_new && !roll.absences.is_pending() {
            return;
        }
        let voters = membership
            .into_iter()
            .flat_map(Membership::configs)
            .flatten();
        let mut voters: BTreeSet<_> = voters.copied().collect();
        drop(status);
        let (local_member, me) = (&self.local_member, self.local_member.me());
        voters.retain(|voter| voter.peer != me.peer);
        let unreached = voters.iter().filter(|it| !local_member.is_connected(it));
        roll.unreached = unreached.copied().collect();
        roll.sick.clear();
        if called.is_none() {
            return;
        }
        let voters: BTreeSet<_> = voters.iter().map(|voter| voter.peer).collect();
        let mut peers = voters.clone();
        peers.extend(roll.absences.retain(|peer| voters.contains(peer)));
        for peer in peers {
            let mut state = local_member.attendance(&peer);
            if let Some(why) = self
                .parts
                .peer_table
                .sickness_of(&peer, &local_member.group())
            {
                // No link is at fault.
                roll.unreached.retain(|voter| voter.peer != peer);
                roll.sick.insert(peer, why.clone());
                state = Attendance::Sick(why);
            }
            let (group, member) = (self.parts.shared.name(), peer.short());
            for line in roll.absences.note(roll.began.elapsed(), peer, &state) {
                match line {
                    Line::Missing(why) => warn!(group, %member, why, "a voter is missing"),
                    Line::Back => info!(group, %member, "the voter is back"),
                }
            }
        }
    }

    /// The other voters that are not connected or do not work, each with the reason.
    pub(super) fn missing(&self, membership: Option<&Membership>) -> Vec<(PeerId, String)> {
        let (roll, me) = (&self.roll_call, self.local_member.me());
        let leads = self.running.as_ref().and_then(|it| it.leader()) == Some(me);
        let mut missing = BTreeMap::new();
        for voter in membership
            .into_iter()
            .flat_map(Membership::configs)
            .flatten()
        {
            // A follower cannot tell whether the leader is silent, or its own disk is stuck.
            let fault = self
                .health
                .judged
                .verdict
                .failing
                .get(voter)
                .filter(|_| leads);
            let why = match (roll.sick.get(&voter.peer), fault) {
                _ if voter.peer == me.peer => continue,
                (Some(why), _) => why.clone(),
                (None, _) if roll.unreached.contains(voter) => "it is not connected".into(),
                (None, Some(fault)) => format!("it {}", fault.describe()),
                (None, None) => continue,
            };
            missing.insert(voter.peer, why);
        }
        missing.into_iter().collect()
    }
}
