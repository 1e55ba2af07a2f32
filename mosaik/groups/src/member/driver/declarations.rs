//! Keeps and stores the last [declaration](crate::proto::declaration) of each voter, and reports options that differ.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
    rt::{self, Instant},
    wire,
};

use super::{host::Host, parts::DriverExit};
use crate::{
    common::{problem::GroupProblem, status::GroupStatus},
    proto::{
        declaration::{Declaration, Difference, Voters, differences},
        founding::charter::{Charter, CharterId},
        log_id::LogId,
        membership::Membership,
    },
    storage::{GroupLog, Op, log_metadata::DECLARATIONS_KEY},
};

/// Options that differ for longer than this are a risk.
const DEPLOYMENT: Duration = Duration::from_secs(3600);

/// The driver's state for the declarations of the members.
#[derive(Default)]
pub(super) struct Census {
    /// This member, its charter and the membership at the last update.
    basis: Option<(MemberId, CharterId, LogId)>,
    /// The options that differ, each with the time since which it does.
    differing: Vec<(Difference, Instant)>,
    lax_writers: Vec<(PeerId, String)>,
    awaits_disks: bool,
}

impl Census {
    /// Follows each change of the membership and of the peers.
    pub(super) async fn update(
        &mut self,
        host: &mut Host,
        has_new_peers: bool,
    ) -> Result<(), DriverExit> {
        let membership = host
            .membership()
            .filter(|membership| !membership.voters.is_empty());
        let Some((running, membership)) = host.running().zip(membership) else {
            self.basis = None;
            return Ok(());
        };
        let basis = (host.me(), running.charter().charter_id, membership.log_id);
        if self.basis.replace(basis) != Some(basis) || has_new_peers {
            let voters = voters(host, running.charter(), &membership);
            let found = differences(&writers(host, &voters));
            store(host, &voters).await?;
            let had_disk = host.member().has_disk();
            host.member().set_voter_declarations(voters);
            if host.member().has_disk() != had_disk {
                host.peer_table().announce();
            }
            self.awaits_disks = awaits_disks(host);
            self.note_differences(found);
            let omission =
                |voter: MemberId| Some((voter.peer, host.member().class_omitted_by(&voter)?));
            self.lax_writers = host.live().into_iter().filter_map(omission).collect();
        }
        host.revise_memory().await
    }

    pub(super) fn describe(&self, host: &Host, status: &mut GroupStatus) {
        if host.running().is_none() {
            status.refusals.extend(host.member().unfit_founders());
            return;
        }
        let problems = &mut status.problems;
        for (peer, class) in self.lax_writers.iter().cloned() {
            problems.push(GroupProblem::LaxWriter { peer, class });
        }
        if self.awaits_disks {
            problems.push(GroupProblem::VotersInMemory);
        }
        let waived = host.member().declarations().own.waived_class().cloned();
        problems.extend(waived.map(GroupProblem::WaivedClass));
        for (difference, since) in &self.differing {
            if since.elapsed() > DEPLOYMENT {
                problems.push(GroupProblem::OptionsDiffer(difference.clone()));
            }
        }
    }

    fn note_differences(&mut self, found: Vec<Difference>) {
        let before = std::mem::take(&mut self.differing);
        for difference in found {
            let known = before
                .iter()
                .find(|(noted, _)| noted.option == difference.option);
            let since = known.map_or_else(rt::now, |(_, since)| *since);
            self.differing.push((difference, since));
        }
    }
}

/// Reads the voters' declarations. A log of a version before 0.1.4 has none.
pub(super) fn stored(log: &GroupLog) -> Result<Voters, DriverExit> {
    let Some(bytes) = log.metadata(DECLARATIONS_KEY) else {
        return Ok(Voters::new());
    };
    wire::decode(&bytes).map_err(|error| {
        DriverExit::Halted(format!("the voters' declarations cannot be read: {error}"))
    })
}

async fn store(host: &mut Host, voters: &Voters) -> Result<(), DriverExit> {
    if !host.resolved().durable || !host.member().writer() {
        return Ok(());
    }
    let bytes = Some(wire::encode(voters).map_err(DriverExit::halted)?.into());
    if host.log().metadata(DECLARATIONS_KEY) == bytes {
        return Ok(());
    }
    host.write(vec![Op::SetMetadata(DECLARATIONS_KEY, bytes)])
        .await
}

/// The last declaration of each voter: from a session, or else from an earlier run, or else the charter's.
fn voters(host: &Host, charter: &Charter, membership: &Membership) -> Voters {
    let known = host.member().declarations();
    let is_unedited = host.resolved().terms.has_options_of(&charter.terms);
    // The votes may have moved to disks since the founding. An absent voter must not look like one in memory then, or a
    // writer without a disk could replace it.
    let durable = charter.terms.durable || (host.member().writer() && known.own.durable);
    let of_charter = is_unedited.then(|| known.own.with_durability(durable));
    let last = |voter: &MemberId| {
        let met = host.member().declaration_of(voter);
        met.or_else(|| known.voters.get(voter)?.clone())
            .or_else(|| of_charter.clone())
    };
    let voters = membership.configs().flatten();
    voters.map(|voter| (*voter, last(voter))).collect()
}

/// Whether a voter has no disk, although another voter or a live writer has one.
fn awaits_disks(host: &Host) -> bool {
    let member = host.member();
    let declarations = member.declarations();
    let mut met = (declarations.voters.keys()).filter_map(|voter| member.declaration_of(voter));
    let brings_disk = |peer: &MemberId| {
        let session = member.peer_session(peer);
        session.is_some_and(|session| session.writer && session.durable)
    };
    met.any(|voter| !voter.durable) && (member.has_disk() || host.live().iter().any(brings_disk))
}

/// The declarations of the voters and of the live writers, which may vote later.
fn writers(host: &Host, voters: &Voters) -> VecMap<PeerId, Arc<Declaration>> {
    let mut nodes = VecMap::new();
    // An observer does not meet all writers. The group of a placer reports for all its placed groups.
    if !host.member().writer() || host.shared().assignment().is_some() {
        return nodes;
    }
    for (voter, declaration) in voters {
        nodes.extend(
            declaration
                .clone()
                .map(|declaration| (voter.peer, declaration)),
        );
    }
    for member in host.live() {
        let declaration = host.member().declaration_of(&member);
        nodes.extend(declaration.map(|declaration| (member.peer, declaration)));
    }
    nodes
}
