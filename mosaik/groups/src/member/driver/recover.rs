//! Recovers from a lost quorum by founding a descendant charter.
//!
//! The survivors exchange reports, from which the [recovery
//! rules](crate::groups::proto::membership) choose a founder. Recovery then takes three steps, each
//! visible in the reports:
//!
//! 1. The founder names itself for at least [`NAMED_FOR`]. No founder is named while a connected
//!    voter does not report the loss, because that voter may have a quorum. The same holds for a writer
//!    outside the membership.
//! 2. The other survivors stop Raft for at most [`BOUND_FOR`]. They are now *bound* and acknowledge
//!    nothing.
//! 3. Once all are bound, the founder alone founds the descendant from its own log. When the
//!    descendant is established, the other survivors discard their replicas and join it.
//!
//! A [stranded](super::memory) writer may have a later log than all survivors. The survivors then stop for that
//! writer, and it founds the descendant.
//!
//! Only an operator recovers beside a member that is reachable but cannot report its log: see [`unheard_holder`].
//! And only an operator lets a founder continue whose build cannot reproduce its log: see [`Recovery::judge`].
//!
//! A report is valid for [`REPORT_VALID`]. A bound member stops reporting long before it restarts
//! Raft.
//!
//! A member that knows of a descendant does not found a second: see [`Successor`]. A member that
//! has yielded to another charter with a quorum does not found without an operator. This holds even
//! after that charter is gone, and across restarts.
//!
//! A descendant starts from a snapshot of the founder's whole log, with a new membership and an
//! empty log. No entry of the ancestor can therefore be mistaken for an entry of the descendant.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::{MemberId, PeerId},
    rt::{self, Instant},
    status::suggest,
};
use tracing::{info, warn};

use super::{
    founding::new_charter_id,
    host::{Host, founding_note},
    parts::DriverExit,
    phase::{LostCharter, Suspension},
    rivals::Rivals,
};
use crate::{
    client::charter_requests::CharterRequests,
    common::{
        error::{RecoverError, peers},
        status::{GroupStatus, PeerRefusal},
    },
    machine::Judge,
    message::peer::{Control, Report, Stranded},
    proto::{
        fencing,
        founding::{
            assent::Tie,
            charter::{Charter, CharterId, Terms},
            message::{Binding, Record},
            verdict::Rival,
        },
        membership::{Death, Loss, Membership, Options, RecoveryBlocked, Replica, refound},
        seal::Behind,
    },
    storage::{GroupState, Op, log_metadata},
};

/// How often a survivor repeats its report.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// How long a received report is valid.
const REPORT_VALID: Duration = Duration::from_secs(3);
/// How long a bound survivor keeps reporting.
const BOUND_REPORTS: Duration = Duration::from_secs(6);
/// How long a bound survivor keeps Raft stopped. Its last report expires well before then, even if
/// delayed for as long as a connection may be silent.
const BOUND_FOR: Duration = Duration::from_secs(15);
/// How long a member names itself before it founds. This gives all connected members time to report
/// or to announce a descendant. Otherwise, a member that discarded its replica for a descendant
/// would be considered dead.
const NAMED_FOR: Duration = Duration::from_secs(2);
/// How long a founder that could not reproduce its log waits before it tries again. It may get a copy of the state meanwhile.
const REFUSED_FOR: Duration = Duration::from_secs(30);

/// The driver's state for recovery from a lost quorum.
#[derive(Debug)]
pub(super) struct Recovery {
    /// The operators' requests.
    asked: Arc<CharterRequests>,
    loss: Option<OngoingLoss>,
    /// The last report sent, and its time.
    reported: Option<(Instant, Report)>,
    /// A status message that says what recovery is waiting for.
    waits: Option<String>,
    /// The number of descendants that this member has founded or joined after a loss.
    refounded: u32,
    /// The voters that the last descendant does not fence.
    unfenced: BTreeSet<MemberId>,
    /// The charter that yielded, and the charter that it yielded to.
    yielded: Option<(CharterId, CharterId)>,
    /// When this member last found that it cannot reproduce its log, and the status message for that.
    refused: Option<(Instant, String)>,
}

/// The change of the replica that recovery asks for.
pub(super) enum RecoveryRequest {
    /// Stop the replica, then call [`Recovery::bind`].
    Bind(Box<Suspension>),
    /// Start Raft again, because no descendant has appeared.
    Resume(Charter),
    /// Discard the replica, and join this descendant.
    Join(CharterId),
    /// Stop the replica, then call [`Recovery::refound`] with this descendant and the voters that it does
    /// not fence.
    Refound(Charter, BTreeSet<MemberId>),
}

/// An ongoing loss of quorum.
#[derive(Debug)]
struct OngoingLoss {
    charter_id: CharterId,
    since: Instant,
    /// The named founder, and when it was first named.
    names: Option<(MemberId, Instant)>,
    /// The founder for which this member has stopped Raft.
    stopped_for: Option<MemberId>,
}

/// A charter that may take over from the charter that lost its quorum.
#[derive(Debug, PartialEq, Eq)]
enum Successor {
    /// No known charter prevents this member from founding.
    None,
    /// This descendant replaces the local replica.
    Joins(Box<Charter>),
    /// A charter that is not a descendant prevails, or did when it was seen. An operator must
    /// choose between the two charters.
    Yields(CharterId),
    /// A descendant may be alive, so this member must not found another. The text explains why the
    /// member does not join it.
    Waits(String),
}

/// A survivor's next step towards a descendant. The texts are only shown.
enum Step {
    /// No founder may be named.
    Wait(String),
    /// Name this founder, and wait for other survivors.
    Name(MemberId, String),
    /// Stop for this founder. If this member is the founder, all other survivors have stopped.
    Proceed(MemberId),
}

impl Recovery {
    /// Restores the persisted part of the state after a restart.
    pub(super) fn restore(state: &GroupState, asked: Arc<CharterRequests>) -> Self {
        Self {
            asked,
            loss: None,
            reported: None,
            waits: None,
            refounded: 0,
            unfenced: BTreeSet::new(),
            yielded: log_metadata::yielded(&state.metadata),
            refused: None,
        }
    }

    fn yielded_to(&self, ours: CharterId) -> Option<CharterId> {
        let (yielded, other) = self.yielded?;
        (yielded == ours).then_some(other)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.loss.is_some()
    }

    /// Restarts the timeout for automatic recovery.
    fn postpone(&mut self) {
        if let Some(loss) = &mut self.loss {
            loss.since = rt::now();
        }
    }

    /// Adds the descendants to a status, and the event that recovery waits for.
    pub(super) fn describe(&self, status: &mut GroupStatus) {
        status.incidents.refounded = self.refounded;
        status.incidents.unfenced = peers(&self.unfenced);
        if let Some(waits) = &self.waits
            && !status.online
        {
            status.problems.set_recovery(waits.clone());
        }
    }

    /// Returns the ongoing loss of this charter, recording a new loss if there is none.
    fn lasting(&mut self, charter_id: CharterId) -> &mut OngoingLoss {
        self.loss.take_if(|loss| loss.charter_id != charter_id);
        self.loss.get_or_insert_with(|| OngoingLoss {
            charter_id,
            since: rt::now(),
            names: None,
            stopped_for: None,
        })
    }

    /// Records the named founder and returns how long it has been unchanged.
    fn name(&mut self, lost: &LostCharter, names: Option<MemberId>) -> Duration {
        let now = rt::now();
        let lasting = self.lasting(lost.charter.charter_id);
        let before = lasting.names.filter(|(name, _)| Some(*name) == names);
        lasting.names = before.or(names.map(|name| (name, now)));
        lasting
            .names
            .map_or(Duration::ZERO, |(_, since)| now.duration_since(since))
    }

    /// Clears the current loss.
    fn end(&mut self) {
        self.loss = None;
        self.reported = None;
        self.waits = None;
    }

    /// Records that a descendant has replaced the charter.
    fn succeed(&mut self, unfenced: BTreeSet<MemberId>) {
        self.end();
        self.refounded = self.refounded.saturating_add(1);
        self.unfenced = unfenced;
    }

    /// Advances recovery if the quorum is lost.
    pub(super) async fn advance(
        &mut self,
        host: &mut Host,
        rivals: &Rivals,
        is_leaving: bool,
    ) -> Result<Option<RecoveryRequest>, DriverExit> {
        if let Some(suspension) = host.suspension() {
            return Ok(self.stay_bound(host, rivals, suspension));
        }
        let lost = match lost(host, is_leaving) {
            Ok(lost) => lost,
            Err(why) => {
                // Just after a start, Raft does not know its membership yet. That does not end the
                // loss.
                let starts = why == RecoverError::NotMember && self.is_losing(host);
                if !starts {
                    self.end();
                    if why == RecoverError::QuorumReachable {
                        self.remember_yield(host, None).await?;
                    }
                    self.answer(host, Some(why));
                }
                return Ok(None);
            }
        };
        let lasting = self.lasting(lost.charter.charter_id);
        let since = lasting.since;
        let stopped_for = lasting.stopped_for;
        let reports = reports(host, &lost);
        let loss = self.loss(host, &lost, since, &reports);
        let next = match self.known(host, rivals, &lost.charter, &loss, stopped_for) {
            Successor::None if let Some(other) = host.other_protocol() => {
                // That peer gets the whole timeout again for its upgrade.
                self.postpone();
                Step::Wait(other.to_string())
            }
            Successor::None
                if loss.ends_in_time()
                    && !loss.operator
                    && let Some(waits) = unheard_holder(host, reports.keys()) =>
            {
                // The holder gets the whole timeout again for the restart that mends it.
                self.postpone();
                Step::Wait(waits)
            }
            Successor::None if let Some(waits) = self.refusal() => Step::Wait(waits),
            Successor::None => step(host, &lost, &loss, &reports, stopped_for),
            Successor::Joins(descendant) => {
                return Ok(Some(self.give_up(&descendant, loss.unfenced())));
            }
            Successor::Waits(waits) => Step::Wait(waits),
            Successor::Yields(other) => {
                self.postpone();
                let ours = lost.charter.charter_id;
                self.remember_yield(host, Some((ours, other))).await?;
                Step::Wait(why_yields(host, rivals, ours, other))
            }
        };
        let names = match next {
            Step::Wait(_) => None,
            Step::Name(founder, _) | Step::Proceed(founder) => Some(founder),
        };
        self.report(host, &lost, names, false);
        let named_for = self.name(&lost, names);
        let founder = match next {
            Step::Proceed(founder) => founder,
            Step::Wait(why) | Step::Name(_, why) => {
                self.waits = Some(why);
                return Ok(None);
            }
        };
        self.waits = None;
        let unfenced = loss.unfenced();
        Ok(if founder != host.me() {
            Some(RecoveryRequest::Bind(Box::new(Suspension {
                lost,
                founder,
                unfenced,
                since: rt::now(),
            })))
        } else if named_for >= NAMED_FOR {
            // All other survivors are bound, so they acknowledge nothing that the descendant would lack.
            Some(new_descendant(host, &lost, unfenced))
        } else {
            self.waits = Some("waiting for late reports from the other members".into());
            None
        })
    }

    /// Whether the charter whose quorum was lost last is still the one that runs here.
    fn is_losing(&self, host: &Host) -> bool {
        let charter_id = self.loss.as_ref().map(|loss| loss.charter_id);
        let running = host.running();
        running.is_some_and(|r| r.has_raft() && Some(r.charter().charter_id) == charter_id)
    }

    fn loss(
        &self,
        host: &Host,
        lost: &LostCharter,
        since: Instant,
        reports: &VecMap<MemberId, Report>,
    ) -> Loss {
        let declarations = host.member().declarations();
        // Once a voter or a survivor has a disk, no proof refounds a volatile charter.
        let has_disk = |member: &MemberId| {
            host.member()
                .peer_session(member)
                .is_some_and(|session| session.durable)
        };
        let durable = host.is_on_disk(&lost.charter) || reports.keys().any(has_disk);
        let others = reports.iter().map(|(member, report)| {
            let replica = Replica {
                last: report.last,
                membership: report.membership,
                durable: lost.charter.terms.durable || has_disk(member),
                writer: true,
            };
            (*member, replica)
        });
        let voters = lost.membership.configs().flatten();
        let dead = voters.filter_map(|voter| Some((*voter, host.member().departure(voter).1?)));
        let mut dead: VecMap<MemberId, _> = dead.collect();
        let last_membership = |(member, _): (&MemberId, _)| {
            let last_membership = host.member().last_membership(member)?;
            (last_membership.charter_id == lost.charter.charter_id)
                .then_some((*member, last_membership.membership))
        };
        let mut last_memberships: VecMap<_, _> = dead.iter().filter_map(last_membership).collect();
        // Without a leader's entry, the founders that have pledged may be released, and found another charter.
        let has_entry = lost.replica.last.term > 0;
        for voter in lost.membership.configs().flatten() {
            // Such a founder has left the charter for good, and has never held a later membership.
            if has_entry && host.member().has_pledged(voter) {
                dead.insert(*voter, Death::Departed);
                last_memberships.insert(*voter, lost.membership.log_id);
            }
        }
        Loss {
            membership: lost.membership.clone(),
            survivors: others.chain([(host.me(), lost.replica)]).collect(),
            last_memberships,
            evidence: dead,
            newcomers: BTreeSet::new(),
            lost_for: rt::now().duration_since(since),
            recover_after: declarations.recover_after(),
            operator: self.is_asked()
                || reports.values().any(|report| report.operator)
                || stranded_logs(host, lost).any(|(_, log)| log.is_asked),
            options: Options {
                durable,
                ..declarations.own.voter_options()
            },
        }
    }

    /// Sends this member's log position and intent to the other members.
    fn report(&mut self, host: &Host, lost: &LostCharter, names: Option<MemberId>, bound: bool) {
        let me = host.me();
        let group = host.group();
        let now = rt::now();
        let report = Report {
            charter_id: lost.charter.charter_id,
            last: lost.replica.last,
            membership: lost.replica.membership,
            names,
            bound,
            operator: self.is_asked(),
        };
        let key_fields = |r: &Report| (r.charter_id, r.names, r.bound, r.operator);
        if let Some((at, before)) = &self.reported
            && key_fields(before) == key_fields(&report)
            && now.duration_since(*at) < REPORT_EVERY
        {
            return;
        }
        self.reported = Some((now, report));
        let members = lost.membership.members();
        for peer_session in host.member().peer_sessions() {
            if members.contains(&peer_session.member) {
                peer_session.conn.send(Control::Survivor {
                    group,
                    from: me.boot,
                    to: peer_session.member.boot,
                    report,
                });
            }
        }
    }

    /// Tells the founder that Raft has stopped. If the log has grown meanwhile, returns the charter whose
    /// Raft must start again.
    pub(super) fn bind(
        &mut self,
        host: &mut Host,
        mut suspension: Box<Suspension>,
    ) -> Option<Charter> {
        let lost = &suspension.lost;
        let founder = suspension.founder;
        let (purged, last) = host.log().ends();
        if last.or(purged) != Some(lost.replica.last) {
            // A write was still in flight, and the founder must learn of it first.
            return Some(suspension.lost.charter);
        }
        info!(%founder, "stopping Raft so that a descendant charter can be founded");
        self.lasting(lost.charter.charter_id).stopped_for = Some(founder);
        self.report(host, lost, Some(founder), true);
        // Stopping Raft may have taken a while, and the promise counts from this report.
        suspension.since = rt::now();
        host.suspend(suspension);
        None
    }

    /// Waits for the descendant. Restarts Raft if no descendant appears in time.
    fn stay_bound(
        &mut self,
        host: &Host,
        rivals: &Rivals,
        suspension: &Suspension,
    ) -> Option<RecoveryRequest> {
        let lost = &suspension.lost;
        let founder = suspension.founder;
        if let Some(descendant) =
            self.descendant(rivals, &lost.charter, Some(founder), self.is_asked())
        {
            let unfenced = suspension.unfenced.clone();
            return Some(self.give_up(&descendant, unfenced));
        }
        let bound_for = rt::now().duration_since(suspension.since);
        if bound_for >= BOUND_FOR {
            warn!(%founder, "no descendant charter was founded in time, restarting Raft");
            return Some(RecoveryRequest::Resume(lost.charter.clone()));
        }
        // The last report must expire before Raft restarts, or the founder would still rely on it.
        if bound_for < BOUND_REPORTS {
            self.report(host, lost, Some(founder), true);
        }
        self.waits = Some(format!("stopped, so that {founder} can found a descendant"));
        None
    }

    /// Looks for a charter that takes over from `of`.
    ///
    /// If the group recovers after a timeout, this member joins a reachable descendant once it
    /// could found one itself. An unreachable descendant is then ignored, like the unreachable
    /// voters.
    fn known(
        &self,
        host: &Host,
        rivals: &Rivals,
        of: &Charter,
        loss: &Loss,
        stopped_for: Option<MemberId>,
    ) -> Successor {
        let any = loss.operator || loss.is_timed_out();
        if let Some(descendant) = self.descendant(rivals, of, stopped_for, any) {
            return Successor::Joins(Box::new(descendant));
        }
        if !loss.operator && !host.is_unattended() {
            let durable = host.resolved().durable;
            let other = rivals.prevails(of.charter_id, durable);
            let other = other.map(|other| other.charter.charter_id);
            if let Some(other) = other.or(self.yielded_to(of.charter_id)) {
                return Successor::Yields(other);
            }
        }
        let mut descendants = rivals.descendants(of.charter_id);
        let counts =
            |c: &&Charter| !loss.ends_in_time() || host.member().is_announced(c.charter_id);
        match descendants.find(counts) {
            None => Successor::None,
            Some(Charter { charter_id, .. }) if host.member().is_announced(*charter_id) => {
                let how = "`recover()` discards the local replica, and joins that charter";
                Successor::Waits(format!(
                    "the descendant charter {charter_id} is running: {how}"
                ))
            }
            Some(Charter { charter_id, .. }) => {
                let why = "and may still run on unreachable nodes";
                Successor::Waits(format!(
                    "the descendant charter {charter_id} was seen, {why}"
                ))
            }
        }
    }

    /// Persists that one charter has yielded to another. `None` clears the record when the quorum
    /// is back.
    async fn remember_yield(
        &mut self,
        host: &mut Host,
        yielded: Option<(CharterId, CharterId)>,
    ) -> Result<(), DriverExit> {
        let before = std::mem::replace(&mut self.yielded, yielded);
        let op = match yielded {
            _ if before == yielded => return Ok(()),
            Some((ours, other)) => log_metadata::yields(ours, other),
            None => Op::SetMetadata(log_metadata::YIELD_KEY, None),
        };
        host.write(vec![op]).await
    }

    /// Returns a descendant that replaces this member's replica.
    ///
    /// The descendant founded by `stopped_for` qualifies, because that founder's log was at least
    /// as complete. After an admin request or the recovery timeout, `any` is set and every
    /// descendant qualifies. Unless an operator asked, the descendant must have a quorum.
    fn descendant(
        &self,
        rivals: &Rivals,
        of: &Charter,
        stopped_for: Option<MemberId>,
        any: bool,
    ) -> Option<Charter> {
        let founder = stopped_for.map(|founder| BTreeSet::from([founder]));
        let takes = |other: &&Rival| {
            (any || founder.as_ref() == Some(&other.charter.founders))
                && (other.serves() || self.is_asked())
        };
        let mut descendants = rivals.announced_descendants(of.charter_id);
        descendants.find(takes).map(|other| other.charter.clone())
    }

    fn give_up(&mut self, descendant: &Charter, unfenced: BTreeSet<MemberId>) -> RecoveryRequest {
        warn!(charter_id = %descendant.charter_id, "discarding the replica to join a descendant charter");
        self.succeed(unfenced);
        RecoveryRequest::Join(descendant.charter_id)
    }

    /// Decides whose outcomes the descendant gets. Callers may have seen the sealed ones, so they stand, unless an
    /// operator has asked this very member to recover.
    pub(super) fn judge(&self, host: &Host) -> Judge {
        match self.is_asked() {
            true => Judge::Own,
            false => Judge::Seal(host.build()),
        }
    }

    /// Puts off the recovery, because this member cannot reproduce an entry. Returns the status message.
    pub(super) fn refuse(&mut self, host: &Host, behind: &Behind) -> String {
        let index = behind.index;
        let lossless = match behind.sealer.filter(|sealer| sealer.build != host.build()) {
            Some(sealer) => format!(
                "start build {} on this node, or a member that has the state",
                sealer.build
            ),
            None => "start a member that has the state".into(),
        };
        let recover = suggest("group recover --at PEER {}", &[host.shared().name()]);
        let me = host.me().peer.short();
        let waits = format!(
            "{me} has the latest log, but cannot reproduce entry {index}; {lossless}. Otherwise {recover} with that \
             peer continues with its own results"
        );
        warn!("the recovery waits: {waits}");
        self.refused = Some((rt::now(), waits.clone()));
        waits
    }

    /// The message of a [refusal](Self::refuse) that still holds.
    pub(super) fn refusal(&self) -> Option<String> {
        let (since, waits) = self.refused.as_ref()?;
        (!self.is_asked() && since.elapsed() < REFUSED_FOR).then(|| waits.clone())
    }

    /// Turns the log of the stopped replica into the first state of a descendant. The inner error is a
    /// [refusal](Self::refuse), which leaves the log as it was.
    pub(super) async fn refound(
        &mut self,
        host: &mut Host,
        charter: &Charter,
        judge: Judge,
        unfenced: BTreeSet<MemberId>,
    ) -> Result<Result<(), ErrorText>, DriverExit> {
        // Write the founding record atomically with the log. Otherwise a crash could leave an
        // orphaned log.
        let mut also = Vec::new();
        if charter.terms.durable {
            also.push(founding_note(&sealed(charter))?);
        }
        if let Err(behind) = host.descend(charter, judge, also).await? {
            return Ok(Err(self.refuse(host, &behind).into()));
        }
        host.member().set_claim(None);
        host.member().forgive();
        self.succeed(unfenced);
        Ok(Ok(()))
    }

    /// Whether an operator has requested recovery.
    pub(super) fn is_asked(&self) -> bool {
        self.asked.is_recovery_awaited()
    }

    /// Sends the result to all pending recovery requests.
    pub(super) fn answer(&mut self, host: &Host, why_not: Option<RecoverError>) {
        let result = why_not.map_or(Ok(()), Err);
        host.shared().charter_requests().finish_recovery(&result);
    }
}

/// The stranded writer for which all survivors have stopped. Such a writer receives no reports.
pub(super) fn defers_to(host: &Host) -> Option<MemberId> {
    let Suspension {
        lost,
        founder,
        since,
        ..
    } = host.suspension()?;
    let is_bound = |report: &Report| report.bound && report.names == Some(*founder);
    let is_ready = since.elapsed() < BOUND_REPORTS && reports(host, lost).values().all(is_bound);
    (is_ready && !lost.membership.members().contains(founder)).then_some(*founder)
}

/// The founding record of the only founder of a descendant.
pub(super) fn sealed(charter: &Charter) -> Record {
    let binding = Binding {
        charter: charter.clone(),
        pledged: false,
        sealed: true,
    };
    Record {
        round: charter.round,
        bound: Some(binding),
        ..Record::default()
    }
}

/// Describes the charter that lost its quorum, or returns why recovery does not apply.
fn lost(host: &Host, is_leaving: bool) -> Result<LostCharter, RecoverError> {
    let running = host.running().ok_or(RecoverError::NotMember)?;
    let charter = running.charter();
    let status = running.raft_status().ok_or(RecoverError::NotMember)?;
    let membership = status.membership.as_ref().ok_or(RecoverError::NotMember)?;
    let last = status.last.ok_or(RecoverError::NotMember)?;
    if running.machine().superseded.is_some() {
        return Err(RecoverError::Superseded);
    }
    // A member whose log is less durable than the charter requires must not become the only
    // copy.
    let durable = host.resolved().durable;
    let me = host.me();
    let member = membership.votes(&me) || membership.learners.contains(&me);
    if !member || is_leaving || (host.needs_disk(charter) && !durable) {
        return Err(RecoverError::NotMember);
    }
    if host.has_quorum(membership) {
        return Err(RecoverError::QuorumReachable);
    }
    let replica = Replica {
        last,
        membership: membership.log_id,
        durable,
        writer: true,
    };
    Ok(LostCharter {
        charter: charter.clone(),
        membership: membership.clone(),
        replica,
    })
}

/// Returns the valid reports of the charter's other connected members.
fn reports(host: &Host, lost: &LostCharter) -> VecMap<MemberId, Report> {
    let now = rt::now();
    let members = lost.membership.members();
    let sessions = host.member().peer_sessions();
    let reports = sessions.iter().filter_map(|peer_session| {
        let (at, report) = peer_session.report?;
        let counts = report.charter_id == lost.charter.charter_id
            && members.contains(&peer_session.member)
            && now.duration_since(at) < REPORT_VALID;
        counts.then_some((peer_session.member, report))
    });
    reports.collect()
}

/// Describes a reachable peer that may hold acknowledged commands, but cannot say how long its log is.
///
/// Its replica has stopped, its disk is full, or the two members reject each other. A timeout stands for the belief that
/// the other voters are gone. This peer is evidently there, so a descendant must not discard its commands.
pub(super) fn unheard_holder<'a>(
    host: &Host,
    survivors: impl IntoIterator<Item = &'a MemberId>,
) -> Option<String> {
    // A member counts as sick until it is online again, although it may already report its log.
    let mut heard: BTreeSet<PeerId> = survivors.into_iter().map(|member| member.peer).collect();
    for (writer, stance) in host.member().stances() {
        if stance.stranded.is_some() {
            heard.insert(writer.peer);
        }
    }
    let membership = host.membership();
    let is_voter = |peer: PeerId| {
        let mut voters = membership.iter().flat_map(Membership::configs).flatten();
        // An incarnation that is known to be dead has lost its log, whatever runs on its node now.
        voters.any(|voter| voter.peer == peer && host.member().departure(voter).1.is_none())
    };

    let mut holders = Vec::new();
    for (peer, sickness) in host.peer_table().sick_peers(&host.group()) {
        // Our membership may be stale, so a writer with values counts even if we don't know of its vote.
        if sickness.has_values || is_voter(peer) {
            holders.push((peer, sickness.why));
        }
    }
    for (peer, PeerRefusal::Sent(why) | PeerRefusal::Received(why)) in host.member().refusals() {
        // A rejection is remembered after its peer has gone.
        let entry = host.peer_table().catalog().get(&peer);
        let is_present = entry.is_some_and(|entry| entry.group(host.group()).is_some());
        if is_voter(peer) && is_present {
            holders.push((peer, why.to_string()));
        }
    }
    let (peer, why) = holders.iter().find(|(peer, _)| !heard.contains(peer))?;
    let recover = suggest("group recover --at PEER {}", &[host.shared().name()]);
    Some(format!(
        "{} may hold later commands, but does not take part ({why}); mend that node, or give its commands up with {recover}",
        peer.short()
    ))
}

/// Describes a stranded writer that has the state of a later charter. A descendant of `ours` would lack that state.
pub(super) fn later_charter(host: &Host, ours: CharterId) -> Option<String> {
    let date = |id| (fencing::epoch_of_id(id), id);
    host.member().stances().iter().find_map(|(holder, stance)| {
        let later = stance.stranded?.charter_id;
        (date(later) > date(ours)).then(|| {
            format!("{holder} has the state of the later charter {later}; recover on that node, or end that charter")
        })
    })
}

/// The logs of the charter that connected writers hold outside the membership.
fn stranded_logs(host: &Host, lost: &LostCharter) -> impl Iterator<Item = (MemberId, Stranded)> {
    let is_fit = |writer| {
        let session = host.member().peer_session(&writer);
        session.is_some_and(|session| session.durable || !host.needs_disk(&lost.charter))
    };
    let stances = host.member().stances().into_iter();
    let logs = stances.filter_map(|(writer, stance)| Some((writer, stance.stranded?)));
    logs.filter(move |(writer, log)| log.charter_id == lost.charter.charter_id && is_fit(*writer))
}

/// The stranded writer whose log is later than those of all survivors.
fn later_writer(
    host: &Host,
    lost: &LostCharter,
    loss: &Loss,
    stopped_for: Option<MemberId>,
) -> Option<MemberId> {
    // A writer that has founded is no longer stranded, and announces its charter a little later.
    let has_founded = |writer: &MemberId| {
        let tie = host
            .member()
            .stance_of(writer)
            .and_then(|stance| stance.ballot.tie);
        tie.is_some_and(|tie| tie != Tie::Holds(lost.charter.charter_id))
    };
    let best = stranded_logs(host, lost).max_by_key(|(writer, log)| (log.last, Reverse(*writer)));
    let is_behind = |log: Stranded| {
        let mut survivors = loss.survivors.values();
        survivors.all(|survivor| survivor.last < log.last)
    };
    let later = best.filter(|(_, log)| is_behind(*log));
    stopped_for
        .filter(|writer| !lost.membership.members().contains(writer))
        .filter(has_founded)
        .or(later.map(|(writer, _)| writer))
}

/// Chooses the founder, and decides whether the survivors are ready for that founder.
fn step(
    host: &Host,
    lost: &LostCharter,
    loss: &Loss,
    reports: &VecMap<MemberId, Report>,
    stopped_for: Option<MemberId>,
) -> Step {
    let me = host.me();
    let founder = match refound(loss) {
        Ok(descendant) => descendant.founder,
        Err(waiting) => {
            // Defer to the member that knows a later membership.
            let judge = match waiting {
                RecoveryBlocked::LaterMembership { member, .. } => reports.get(&member),
                _ => None,
            };
            match judge.and_then(|judge| judge.names) {
                Some(founder) => founder,
                None if waiting.lacks_proof() => {
                    let recover = suggest("group recover --at PEER {}", &[host.shared().name()]);
                    return Step::Wait(format!(
                        "{waiting}; if the missing voters are lost, continue with {recover}, which `recover_after` automates"
                    ));
                }
                None => return Step::Wait(waiting.to_string()),
            }
        }
    };
    let live = host.live();
    let voters: BTreeSet<MemberId> = lost.membership.configs().flatten().copied().collect();
    let silent = voters.intersection(&live);
    let silent = silent.filter(|voter| !loss.survivors.contains_key(voter));
    let stances = host.member().stances();
    let followers = stances
        .iter()
        .filter(|(_, stance)| stance.follows == Some(lost.charter.charter_id));
    if let Some(list) = list(silent.chain(followers.map(|(writer, _)| writer))) {
        let waits =
            format!("these peers are connected and do not report that the quorum is lost: {list}");
        return Step::Wait(waits);
    }
    if let Some(waits) = later_charter(host, lost.charter.charter_id) {
        return Step::Wait(waits);
    }
    if let Some(writer) = later_writer(host, lost, loss, stopped_for) {
        return Step::Proceed(writer);
    }
    let ready = |report: &Report| report.names == Some(founder);
    if founder == me {
        let unbound = reports.iter().filter(|(_, r)| !(ready(r) && r.bound));
        match list(unbound.map(|(member, _)| member)) {
            Some(list) => Step::Name(me, format!("these members must stop first: {list}")),
            None => Step::Proceed(me),
        }
    } else if reports.get(&founder).is_some_and(ready) {
        Step::Proceed(founder)
    } else {
        let waits = format!("{founder} has the latest log, and will found the new charter");
        Step::Name(founder, waits)
    }
}

/// Describes the wait of a charter that has yielded to `other`.
fn why_yields(host: &Host, rivals: &Rivals, ours: CharterId, other: CharterId) -> String {
    let show = suggest("group show {}", &[host.shared().name()]);
    let has = match rivals.serves(other) {
        true => "has a quorum",
        false => "had a quorum when it was last seen",
    };
    format!(
        "charter {other} of the group {has}, and this one, {ours}, has none as far as this member knows. An \
         operator must choose between them; {show} asks all members"
    )
}

/// Makes the charter that this member founds from its replica.
fn new_descendant(
    host: &Host,
    lost: &LostCharter,
    unfenced: BTreeSet<MemberId>,
) -> RecoveryRequest {
    let me = host.me();
    let round = host.member().record().round.max(lost.charter.round);
    let floor = host.running().map_or(0, |running| running.machine().floor);
    let epoch = fencing::next_epoch(fencing::epoch(&lost.charter).max(floor));
    let charter_id = new_charter_id(lost.replica.durable, epoch);
    let mut charter = lost
        .charter
        .descendant(charter_id, me, round.saturating_add(1));
    // The descendant has the options and the durability of its founder.
    charter.terms = Terms {
        fingerprint: charter.terms.fingerprint,
        ..host.resolved().terms
    };
    if charter.terms.timing != lost.charter.terms.timing {
        charter.timing = host.member().timing();
    }
    warn!(
        %charter_id,
        ancestor = %lost.charter.charter_id,
        ?unfenced,
        "quorum lost, founding a descendant charter"
    );
    RecoveryRequest::Refound(charter, unfenced)
}

/// Formats members as a list. Returns `None` if there are no members.
fn list<'a>(members: impl Iterator<Item = &'a MemberId>) -> Option<String> {
    let members: Vec<String> = members.map(ToString::to_string).collect();
    (!members.is_empty()).then(|| members.join(", "))
}
