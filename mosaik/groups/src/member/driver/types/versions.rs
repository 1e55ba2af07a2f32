//! Tracks and persists the commands that each member supports, and restricts proposals accordingly.

use std::{collections::BTreeSet, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
    wire,
};
use tracing::{info, warn};

use super::super::{host::Host, parts::DriverExit};
use crate::{
    machine::UsedCommands,
    member::replica::Replica,
    proto::{
        log_id::LogId,
        membership::{self, Membership, Program},
        versions::{Gaps, MemberVersions, StoredVersions},
    },
    raft::ChangeError,
    schema::{SchemaTag, Selection},
    storage::{GroupState, Op, log_metadata},
};

/// Maximum number of peers remembered as outdated.
const MAX_OUTDATED: usize = 1024;

/// A membership change in flight.
pub(crate) type Change = BoxFuture<'static, Result<(), ChangeError>>;

/// The program status of each member and candidate member.
pub(crate) type Programs = VecMap<MemberId, Program>;

/// The commands that the members support.
#[derive(Default)]
pub(crate) struct Versions {
    by_member: MemberVersions,
    /// The local member's announcement count at the last update.
    announcements: u64,
    /// The inputs of the last update of the supported commands.
    seen: Option<GateInputs>,
    gaps: Gaps,
    /// Whether there was an update since the versions were last persisted.
    news: bool,
    /// Peers that were not admitted, each with its member id and a command that it lacks. They may
    /// have stopped since.
    outdated: VecMap<PeerId, (MemberId, u64)>,
}

/// The inputs that determine the supported commands.
#[derive(PartialEq, Eq)]
struct GateInputs {
    /// The last membership in the log.
    membership: Option<LogId>,
    /// The members that are being promoted to voters.
    promoted: BTreeSet<MemberId>,
    used: Arc<UsedCommands>,
    schema: SchemaTag,
}

impl Versions {
    /// Restores the versions from the log metadata.
    pub(crate) fn restore(state: &GroupState) -> Self {
        let kept = state.metadata.get(&log_metadata::VERSIONS_KEY);
        let kept = kept.and_then(|bytes| {
            // Connected members announce their commands again.
            let warn = |error: &_| warn!(%error, "cannot decode the stored member versions");
            wire::decode::<StoredVersions>(bytes).inspect_err(warn).ok()
        });
        Self {
            by_member: kept.unwrap_or_default().into(),
            ..Self::default()
        }
    }

    fn record_announcements(&mut self, host: &Host, membership: Option<&Membership>) {
        let sessions = host.member().peer_sessions();
        let reports = sessions
            .iter()
            .map(|session| (session.member, &*session.announced));
        match membership {
            Some(known) => self.by_member.record_members(reports, &known.members()),
            None => self.by_member.record_any(reports),
        }
    }

    /// Forces an update for a newly started replica.
    pub(crate) fn reset(&mut self) {
        self.seen = None;
        self.outdated.clear();
    }

    /// Updates the supported commands, and persists the members' versions if they have changed.
    pub(crate) async fn update(
        &mut self,
        host: &mut Host,
        promoted: &BTreeSet<MemberId>,
    ) -> Result<(), DriverExit> {
        self.set_gate(host, promoted);
        if !std::mem::take(&mut self.news) {
            return Ok(());
        }
        let kept = wire::encode(&self.by_member.kept());
        let kept = kept.map_err(DriverExit::halted)?;
        if host.log().metadata(log_metadata::VERSIONS_KEY).as_deref() == Some(&kept[..]) {
            return Ok(());
        }
        let note = Op::SetMetadata(log_metadata::VERSIONS_KEY, Some(kept.into()));
        host.write(vec![note]).await
    }

    /// Records new announcements and updates the commands that the replica may propose. All voters
    /// of the log's last membership, and all members being promoted, must support such a command.
    pub(crate) fn set_gate(&mut self, host: &Host, promoted: &BTreeSet<MemberId>) {
        let program = host.shared().program();
        if !program.is_named() {
            return;
        }
        let announcements = host.member().with_roster(|roster| roster.announcements());
        let running = host
            .running()
            .and_then(|running| Some((running, running.raft()?)));
        let membership = running
            .as_ref()
            .and_then(|(_, status)| status.membership.as_ref());
        if self.announcements != announcements {
            self.announcements = announcements;
            self.seen = None;
            // Record these even before a membership exists, because a founder may be gone by then.
            self.record_announcements(host, membership);
        }
        let Some((running, status)) = &running else {
            return;
        };
        let selection = program.schemas().get();
        let seen = GateInputs {
            membership: status.membership.as_ref().map(|known| known.log_id),
            promoted: promoted.clone(),
            used: running.machine().used,
            schema: selection.state.tag,
        };
        if self.seen.as_ref() == Some(&seen) {
            return;
        }
        // Announcements from peers that have only now become members were discarded earlier.
        self.record_announcements(host, membership);
        let me = host.me();
        let mut voters: BTreeSet<MemberId> = match &status.membership {
            Some(membership) => {
                let voters = membership.configs().flatten();
                voters.chain(&seen.promoted).copied().collect()
            }
            // Raft has not reported a membership yet, so assume the founders and all recorded
            // members.
            None => {
                let founders = running.charter().founders.iter();
                founders.chain(self.by_member.members()).copied().collect()
            }
        };
        voters.remove(&me);
        if program.has_fixed_commands {
            // An absent voter's record may be missing, or from an earlier release. But that voter can only return with this
            // node's protocol number, and so with all commands.
            voters.clear();
        }
        let gaps = gaps(&selection, me, &voters, &self.by_member, &seen.used);
        if gaps != self.gaps {
            let commands: Vec<String> = gaps.iter().map(|(n, _)| program.name(n)).collect();
            info!(?commands, "commands that not every voter knows");
        }
        running.replica().gate().set(gaps.clone());
        self.gaps = gaps;
        self.seen = Some(seen);
        self.news = true;
    }

    /// Classifies the programs of all members and connected peers. Warns once for each peer that
    /// cannot vote because it lacks a used command.
    pub(crate) fn programs(&mut self, host: &Host, membership: &Membership) -> Programs {
        let mut programs = Programs::new();
        let Some(running) = host.running() else {
            return programs;
        };
        let used = running.machine().used;
        let program = host.shared().program();
        let by_member = &self.by_member;
        let known = &mut self.outdated;
        for member in membership.members() {
            programs.insert(member, judge(&used, by_member.commands(&member)));
        }
        for peer_session in host.member().peer_sessions() {
            let member = peer_session.member;
            let commands = peer_session.announced.commands.numbers();
            programs.insert(member, judge(&used, Some(commands)));
            let unknown = used.missing_in(commands);
            let unknown = unknown.filter(|_| peer_session.writer && !membership.votes(&member));
            let Some(unknown) = unknown else {
                known.remove(&member.peer);
                continue;
            };
            if known.contains_key(&member.peer) || known.len() < MAX_OUTDATED {
                let before = known.insert(member.peer, (member, unknown));
                if before.is_none_or(|(before, _)| before != member) {
                    let command = program.name(unknown);
                    warn!(%member, command, "not admitted: it does not know a command that was used; update it");
                }
            }
        }
        programs
    }

    /// Returns a future that executes a membership change.
    ///
    /// A promoted member may lack a command whose first use was admitted just before the promotion
    /// began. The promotion then waits until all admitted items are applied. It fails if the member
    /// lacks a command used by then.
    pub(crate) fn make(
        &self,
        host: &Host,
        change: membership::Change,
        promoted: &BTreeSet<MemberId>,
        replica: Arc<Replica>,
    ) -> Change {
        let selection = host.schemas().get();
        let own = selection.announced.commands.numbers();
        let by_member = |member| self.by_member.commands(member).cloned();
        let promoted = promoted.iter().map(by_member);
        let promoted: Vec<_> = promoted
            .filter(|knows| !covers(knows.as_ref(), own))
            .collect();
        let make = async move {
            if replica.node().is_none() {
                return Ok(());
            }
            if !promoted.is_empty() {
                let used = replica.fence().await?;
                let mut programs = promoted.iter().map(|knows| judge(&used, knows.as_ref()));
                if programs.any(|program| program != Program::Current) {
                    return Err(ChangeError::Outdated);
                }
            }
            replica.change(&change).await
        };
        make.boxed()
    }

    /// Returns status messages about version mismatches, if this member leads.
    pub(crate) fn notes(&self, host: &Host) -> Vec<String> {
        if !host.leads() {
            return Vec::new();
        }
        let program = host.shared().program();
        let gaps = self.gaps.iter().filter(|(_, member)| *member != host.me());
        let gaps = gaps.map(|(command, member)| {
            let command = program.name(command);
            format!("`{command}` is not known to {member} yet: update it")
        });
        let outdated = self.outdated.values().map(|(member, command)| {
            let command = program.name(*command);
            format!(
                "{member} is not admitted: it does not know `{command}`, which was used; update it"
            )
        });
        gaps.chain(outdated).collect()
    }
}

/// Classifies a member's program. `knows` lists its commands, or is `None` if it has not announced
/// them.
fn judge(used: &UsedCommands, knows: Option<&Arc<[u64]>>) -> Program {
    match knows {
        Some(knows) if used.missing_in(knows).is_some() => Program::Outdated,
        None if !used.is_empty() => Program::NoResponse,
        Some(_) | None => Program::Current,
    }
}

/// Finds the commands that a voter lacks, or that wait for a switch.
fn gaps(
    selection: &Selection,
    me: MemberId,
    voters: &BTreeSet<MemberId>,
    versions: &MemberVersions,
    used: &UsedCommands,
) -> Gaps {
    let own = selection.announced.commands.numbers();
    // A voter that lacks a command of the last switch cannot return anyway.
    let needs_all = |number: &u64| !selection.state.has_command(*number);
    let checked: Vec<u64> = own.iter().copied().filter(needs_all).collect();
    let mut gaps = Gaps::find(&checked, voters, versions, |number| used.has(number));
    for &number in own.iter() {
        if selection.is_early(number) && !used.has(number) {
            gaps.block(number, me);
        }
    }
    gaps
}

/// Whether a member has announced support for all of `commands`.
fn covers(knows: Option<&Arc<[u64]>>, commands: &[u64]) -> bool {
    let known = |number| knows.is_some_and(|knows| knows.binary_search(number).is_ok());
    commands.iter().all(known)
}
