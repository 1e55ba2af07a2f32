//! The driver's loop. It runs the concerns in a fixed order, and carries out their requests.
//!
//! A *concern* is a field of [`Driver`] with private state. Its methods name what they read, and what they
//! change. A concern never starts or stops the replica. It returns a request instead, because the other
//! concerns must learn of a [start](Driver::serve) or a [stop](Driver::stop_replica).
//!
//! ```text
//! peers, timers, replica ──event──> loop ──&Host, &other concerns──> concern
//!                                    │ <───────────request──────────────┘
//!                                    └──start, stop, erase──> Host
//! ```
//!
//! # The steps of a turn
//!
//! An event or a [`Deadline`] only wakes the loop. Each turn then runs all steps, and each step reads the current facts.
//! A debug build [checks the invariants](Driver::check_invariants) after each turn.
//!
//! | | step | reason for its place |
//! |---|---|---|
//! | 1 | Save a state that a leader has contradicted. | That state may be the last copy of some commands, and steps 2 and 3 can erase the log. |
//! | 2 | Note the members whose nodes have ended, and execute the outputs of founding. | A death causes outputs and a notice. An output starts the replica that a notice refers to. Without that replica, a call of Raft is ignored. |
//! | 3 | Handle the notices. | They set `has_new_peers`, which steps 8, 10, 14 and 18 read. |
//! | 4 | Agree on the base schema. | A refusal is final only once the peer's schema is examined. Step 5 would otherwise let this member found a second charter. |
//! | 5 | Tell founding which peers have answered. | After step 4. |
//! | 6 | Propose a switch of the types. | It excludes a membership change, and if it is due, it goes before step 15. |
//! | 7 | Update the commands that all voters support, and the wait for a restore. | The handles propose as soon as step 9 names a leader. |
//! | 8 | Repair the state. | A repair may replace the replica, and step 9 must route to the replica that stays. |
//! | 9 | Report the replica's progress, announce the charter, and route the calls. Note the end of a check after a power cut. | Steps 11, 13, 16 and 19 read the claim and the contact with the quorum. |
//! | 10 | Update the voters' declarations, and the rivals. | Steps 11 to 15 decide by them. Recovery must not miss a descendant, or it founds a second. |
//! | 11 | Serve operators' requests to end or resume the charter. | One such proposal is in flight at a time, and an operator goes before step 13. |
//! | 12 | Recover from a lost quorum, and adapt the timing. | These are the last steps that wait or restart the replica, so all later steps see one replica. |
//! | 13 | Judge the clock, end the charter in favour of a rival, or raise its fencing tokens. | After steps 9 to 11. |
//! | 14 | Call the roll, and share this member's standing. | Steps 15 and 17 read which voters are not reached. A successor that lacked the standing would return the lead. |
//! | 15 | Plan a membership change or serve an operator's goal. A quiesced group wakes first. | The group may quiesce only if the plan has found nothing to do. The plan reads the health of the last turn. |
//! | 16 | Quiesce or wake. | In a quiesced group, step 17 judges only the absent members, and must not count the rest as silence. |
//! | 17 | Judge the health. | The judgement decides whether step 18 reports the member as online. |
//! | 18 | Ask for assent or give it, and publish the stance, the status and the build. | They describe all earlier steps. A proposal needs a timer, which fires before the next turn changes anything. |
//! | 19 | Leave, if a stop is requested. | Step 15 begins the hand-over, a turn later if the group was quiesced, and step 18 has named the missing voters. |

use std::{sync::Arc, time::Duration};

use futures::future::OptionFuture;
use mosaik_base::{
    id::PeerId,
    rt::{self, Instant, watch},
};
use mosaik_net::discovery::RestoreStage;
use tracing::{info, trace, warn};

use super::{
    arbiter::Arbiter,
    assent::Canvass,
    catch_up::CatchUp,
    data_loss::{DataLoss, Rescue},
    deadline::{Deadline, IDLE, ROUTINE, URGENT},
    declarations::{self, Census},
    describe,
    erase::EraseReason,
    founding::Founding,
    health::Checkup,
    host::{Host, founding_note},
    leave,
    membership::MembershipChanges,
    memory::{self, Memory, MemoryRequest},
    orphan,
    parts::{DriverExit, DriverParts, Stop},
    phase::ReplicaPhase,
    placement, power_cut,
    promotion::Promotion,
    quiesce::{self, Quiescence},
    recover::{self, Recovery, RecoveryRequest},
    repair::{Repair, RepairRequest},
    restore, retired,
    rivals::Rivals,
    running::{Request, Running},
    start,
    timing::Measured,
    tokens::Tokens,
    types::{
        self, base::BaseSchema, retirement::RetirementCheck, upgrade::Upgrading, versions::Versions,
    },
};
use crate::{
    client::local_group::CloseReason,
    common::{error::CharterError, wishes::Wishes},
    member::local_member::Notice,
    message::peer::{Control, Stance},
    proto::{
        founding::{
            charter::{Charter, CharterId},
            message::{Input, Output},
        },
        quiesce::{Event, Message},
        rollback::Rollback,
    },
    storage::{Failure, OpenError},
};

/// The delay that limits how often events run the loop.
const PACE: Duration = Duration::from_millis(2);
/// How long the work of one turn may take before the member goes offline.
const BLOCKED: Duration = Duration::from_secs(1);
/// Mean delay before a contradicted state is saved again after a failure.
const RESCUE_RETRY: Duration = Duration::from_secs(10);

/// Drives one group on one node.
pub(crate) struct Driver {
    host: Host,
    founding: Founding,
    canvass: Canvass,
    census: Census,
    memory: Memory,
    catch_up: CatchUp,
    changes: MembershipChanges,
    base: BaseSchema,
    versions: Versions,
    upgrading: Upgrading,
    retirement: RetirementCheck,
    rivals: Rivals,
    arbiter: Arbiter,
    recovery: Recovery,
    repair: Repair,
    data_loss: DataLoss,
    health: Checkup,
    measured: Measured,
    promotion: Promotion,
    tokens: Tokens,
    wishes: watch::Receiver<Wishes>,
    restore_stage: watch::Receiver<Option<RestoreStage>>,
    /// Exists while a replica runs.
    quiescence: Option<Quiescence>,
    /// Exists once this member has begun to shut down or leave.
    leaving: Option<leave::Departure>,
    /// Whether the peer sessions have changed since the last turn.
    has_new_peers: bool,
}

/// The loop.
impl Driver {
    /// Opens the group's log and registers the local member.
    pub(crate) async fn start(mut parts: DriverParts) -> Result<Self, DriverExit> {
        parts.peer_table.set_stopped(parts.shared.id(), None);
        let (mut log, record) = parts.open_log().await?;
        let has_charter = record.as_ref().is_some_and(|record| record.is_bound());
        let retired = retired::find(&parts, has_charter).await?;
        let dormant = orphan::settle(&parts, &mut log, record.as_ref(), retired.is_some()).await?;
        let state = log.state();
        let stored = types::file::open(&parts, &log, record.as_ref()).await?;
        let build = parts.shared.program().build().await;
        let voters = declarations::stored(&log)?;
        let host = Host::new(parts, log, record, retired, dormant, build, voters);
        let sickness = host.peer_table().sickness(&host.group());
        Ok(Self {
            founding: Founding::new(host.shared().awaited()),
            canvass: Canvass::new(),
            census: Census::default(),
            memory: Memory::new(),
            catch_up: CatchUp::default(),
            changes: MembershipChanges::default(),
            base: BaseSchema::new(stored),
            versions: Versions::restore(&state),
            upgrading: Upgrading::default(),
            retirement: RetirementCheck::default(),
            rivals: Rivals::default(),
            arbiter: Arbiter::default(),
            recovery: Recovery::restore(&state, host.shared().charter_requests().clone()),
            repair: Repair::default(),
            data_loss: DataLoss::default(),
            health: Checkup::new(sickness.map(|sickness| sickness.why)),
            measured: Measured::restore(&state),
            promotion: Promotion::new(&host),
            tokens: Tokens::default(),
            wishes: host.shared().wishes().subscribe(),
            restore_stage: host.peer_table().restore_mode().changes(),
            quiescence: None,
            leaving: None,
            has_new_peers: true,
            host,
        })
    }

    /// Drives the group until it ends.
    pub(crate) async fn run(mut self: Box<Self>) -> DriverExit {
        let ending = loop {
            if let Err(ending) = self.turn().await {
                break ending;
            }
        };
        Box::pin(self.end(&ending)).await;
        ending
    }

    /// Does the pending work, and waits for more. While the work waits for the disk, nobody judges the
    /// group, so this member is not online.
    async fn turn(&mut self) -> Result<(), DriverExit> {
        let shared = self.host.shared().clone();
        if shared
            .assignment()
            .is_some_and(|assignment| assignment.exit.is_some())
        {
            return Err(DriverExit::Asked);
        }
        {
            // Boxed, so that a group that waits does not keep the memory of the work.
            let mut work = Box::pin(self.work());
            match rt::timeout(BLOCKED, &mut work).await {
                Ok(done) => done?,
                Err(_) => {
                    shared.set_blocked();
                    work.await?;
                }
            }
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        let is_calm = self.is_calm();
        if let Some(running) = self.host.running_mut() {
            running.note_turn(is_calm);
        }
        trace!(is_calm, "the driver has taken a turn");
        self.wait().await
    }

    /// Whether no decision waits for a log position, so that the member may become [steady](super::replica_events).
    fn is_calm(&self) -> bool {
        let host = &self.host;
        let is_managing = host.leads() && self.changes.awaits_positions();
        host.is_online()
            && !is_managing
            && !host.is_stopping()
            && !self.is_quiesced()
            && !self.repair.is_needed(host)
            && self.health.is_faultless()
    }

    /// Runs the steps in the order that the module's documentation explains.
    async fn work(&mut self) -> Result<(), DriverExit> {
        // Steps 1 to 3: the events.
        self.check_history().await?;
        let discovery = self.host.peer_table().discovery();
        self.host.member().note_ended_nodes(discovery);
        while let Some(output) = self.host.member().next_output() {
            self.execute(output).await?;
        }
        while let Some(notice) = self.host.member().next_notice() {
            self.notice(notice).await?;
        }
        // Steps 4 to 7: the types.
        self.agree_on_base().await?;
        self.founding.update(&self.host, &self.base);
        self.retirement.update(&self.host);
        self.upgrading
            .advance(&self.host, &mut self.versions, &mut self.changes);
        let promoted = self.changes.promoted();
        self.versions.update(&mut self.host, promoted).await?;
        restore::update(&self.host, &mut self.catch_up);
        // Steps 8 to 12: the replica and its charter.
        self.repair().await?;
        let request = self.host.refresh()?;
        self.carry_out(request).await?;
        self.host.note_compared_log().await?;
        self.census
            .update(&mut self.host, self.has_new_peers)
            .await?;
        let request = self.rivals.update(&mut self.host);
        self.carry_out(request).await?;
        self.serve_charter_requests().await?;
        self.recover().await?;
        let request = self.measured.update(&mut self.host).await?;
        self.carry_out(request).await?;
        // Steps 13 to 19: the members and the status. Nothing below waits.
        if let Some(running) = self.host.running_mut() {
            running.judge_clock();
        }
        self.arbiter.arbitrate(&self.host, &self.rivals);
        if let Some(item) = self.tokens.update(&self.host, &self.rivals) {
            self.arbiter.propose(&self.host, item);
        }
        self.health.call_roll(&self.host, self.has_new_peers);
        if placement::share_standing(&self.host)
            || self.changes.take_due()
            || self.health.is_move_due()
        {
            self.quiesce(Event::Activity);
        }
        self.plan();
        if let Some(quiescence) = &self.quiescence {
            self.quiesce(quiescence.next_event(&self.host));
        }
        let host = &self.host;
        let rest = self.quiescence.as_mut();
        self.health.check(host, &self.measured, rest);
        self.canvass.update(&self.host, &self.base, &self.memory);
        self.share_stance();
        self.publish_status()?;
        self.has_new_peers = false;
        if self.host.is_stopping() {
            let departure = self.leaving.get_or_insert_with(leave::Departure::new);
            if departure.advance(&self.host) {
                return Err(DriverExit::Asked);
            }
        }
        Ok(())
    }

    /// Panics unless the driver, the log and the handles agree on which replica runs. A step may break these rules while
    /// it starts or stops the replica, so they hold only between turns.
    fn check_invariants(&self) {
        let host = &self.host;
        let replica = host.replica();
        assert_eq!(
            host.log().state().boot,
            host.me().boot,
            "an incarnation lasts exactly as long as its log"
        );

        let served = host.member().serving().borrow().clone();
        assert_eq!(
            served.as_ref().map(Arc::as_ptr),
            replica.map(Arc::as_ptr),
            "peers and clients are served by the running replica, and by no other"
        );
        let route = host.shared().routes().borrow().clone();
        if let Ok(Some(route)) = route {
            assert_eq!(
                Some(route.charter_id()),
                host.charter_id(),
                "calls go only to the leader of the running charter"
            );
        }

        assert_eq!(
            self.quiescence.is_some(),
            replica.is_some(),
            "the quiesce protocol begins and ends with the replica"
        );
        assert!(
            !self.is_quiesced() || host.node().is_some(),
            "only a replica with Raft quiesces"
        );

        if let Some(replica) = replica {
            assert_eq!(
                replica.me(),
                host.me(),
                "no replica outlives its incarnation"
            );
            assert_eq!(
                Some(replica.charter_id()),
                host.log_charter(),
                "a replica runs only on a log that names its charter"
            );
        }
    }

    /// The time of a deadline, or `None` if nothing waits for it.
    fn due(&self, deadline: Deadline, now: Instant) -> Option<Instant> {
        let host = &self.host;
        match deadline {
            Deadline::Founding => self.founding.deadline(),
            Deadline::PeerAnswers => self.founding.awaits_peers().then_some(now + URGENT),
            Deadline::Search => self.canvass.deadline(),
            Deadline::Switch => {
                let is_imminent = host.shared().is_led() && host.schemas().upgrade().is_imminent;
                is_imminent.then_some(now + URGENT)
            }
            Deadline::Quiesce => self.quiescence.as_ref()?.deadline(),
            Deadline::Health => self.health.deadline(),
            Deadline::Departure => self.leaving.is_some().then_some(now + URGENT),
            Deadline::Awake => (!self.is_quiesced()).then_some(now + ROUTINE),
            Deadline::Absence => self.has_left_out().then_some(now + ROUTINE),
            Deadline::Recovery => self.recovery.is_lost().then_some(now + ROUTINE),
            Deadline::Stretch => self.measured.stretch().is_active().then_some(now + ROUTINE),
            Deadline::Idle => Some(now + IDLE),
        }
    }

    /// Waits for the next event or deadline.
    async fn wait(&mut self) -> Result<(), DriverExit> {
        let now = rt::now();
        let (deadline, until) = Deadline::ALL
            .into_iter()
            .filter_map(|deadline| Some((deadline, self.due(deadline, now)?)))
            .min_by_key(|(_, at)| *at)
            .expect("the idle deadline is always set");
        let mut failure = self.host.parts().storage.failure();
        let member = self.host.member().clone();
        let needs_repair = self.repair.is_needed(&self.host);
        let (stop, running) = self.host.events();
        tokio::select! {
            biased;
            reason = failed(&mut failure) => return Err(DriverExit::Storage(reason)),
            changed = stop.changed() => changed.map_err(|_| DriverExit::Asked)?,
            // Poll these before the replica events, which would starve them in a busy group.
            () = self.changes.completed() => rt::sleep(PACE).await,
            () = self.arbiter.completed() => rt::sleep(PACE).await,
            () = self.base.news() => {}
            () = self.upgrading.news() => {}
            () = self.catch_up.changed() => {}
            () = self.repair.news(needs_repair) => {}
            () = member.news() => {}
            Ok(()) = self.restore_stage.changed() => {}
            Ok(()) = self.wishes.changed() => rt::sleep(PACE).await,
            () = member.shared().charter_requests().news() => {}
            Some(()) = OptionFuture::from(running.map(Running::news)) => rt::sleep(PACE).await,
            () = rt::sleep_until(until) => trace!(?deadline, "a deadline wakes the driver"),
        }
        self.founding.fire_timers(&self.host);
        Ok(())
    }

    async fn end(&mut self, ending: &DriverExit) {
        self.host.withdraw();
        let known = leave::known_members(&self.host);
        let keeps_vote = leave::keeps_vote(&self.host);
        if *ending == DriverExit::Asked {
            self.host.secure_snapshot().await;
            leave::plan_last_snapshot(&self.host);
        }
        self.stop_replica().await;
        match ending {
            DriverExit::Asked => {
                leave::announce_departure(&self.host, known).await;
                leave::renew_empty_log(&self.host).await;
                leave::note_left(&self.host, keeps_vote).await;
                leave::save_for_host(&mut self.host).await;
                power_cut::note_clean_stop(self.host.log()).await;
            }
            DriverExit::Reinstated => leave::announce_restart(&self.host),
            DriverExit::Halted(_) => {
                self.host.offer_export().await;
            }
            DriverExit::Storage(_) | DriverExit::Refused(_) => {}
        }
    }
}

/// The steps that involve several concerns.
impl Driver {
    /// If a leader has contradicted the replica, stops the replica and saves its state. The driver does
    /// nothing else meanwhile, so nothing can erase the log.
    async fn check_history(&mut self) -> Result<(), DriverExit> {
        let found = self.host.running().and_then(Running::contradiction);
        let Some((contradiction, replica)) = found.zip(self.host.replica()) else {
            return Ok(());
        };
        let replica = replica.clone();
        let charter_id = replica.charter_id();
        let lost = format!("acknowledged commands were lost: {contradiction}");
        self.data_loss.note_lost_commands(lost.clone());
        self.host.stop_serving();
        self.publish_status()?;
        let mut rescue = Rescue::new(replica.clone(), &contradiction, lost).await;
        self.stop_replica().await;
        self.host.member().set_claim(None);
        self.host.shared().discard_events();
        let message = loop {
            match Box::pin(rescue.save(&self.host)).await {
                Ok(message) => break message,
                Err(message) => self.data_loss.note_lost_commands(message.into()),
            }
            self.publish_status()?;
            let stopped = self.host.events().0.wait_for(|stop| *stop != Stop::No);
            if rt::timeout(rt::jitter(RESCUE_RETRY), stopped).await.is_ok() {
                return Err(DriverExit::Asked);
            }
        };
        // The events of a replay are of the lost history too.
        self.host.shared().discard_events();
        self.data_loss.note_lost_commands(message);
        self.data_loss.count_lost_commands();
        self.publish_status()?;
        if replica.node().is_none() {
            // The state is saved, and no quorum counts on a replica without Raft.
            return self.erase(EraseReason::Contradicted(charter_id)).await;
        }
        // The log stays until a leader with a quorum of other voters removes this incarnation.
        self.host.present_rolled_back();
        Ok(())
    }

    /// Executes an output of the founding protocol.
    async fn execute(&mut self, output: Output) -> Result<(), DriverExit> {
        match output {
            Output::SetTimer(delay, timer) => self.founding.set_timer(delay, timer),
            Output::Persist(record) => {
                self.host.write(vec![founding_note(&record)?]).await?;
                self.host.member().send(Input::Persisted);
            }
            Output::Send { to, message } => {
                if let Some(peer_session) = self.host.member().peer_session(&to) {
                    peer_session.conn.send(Control::Founding {
                        group: self.host.group(),
                        from: self.host.me().boot,
                        to: to.boot,
                        message,
                    });
                }
            }
            Output::Announce { to } => self.host.member().announce(&to),
            Output::StartRaft { charter, recovers } => {
                info!(charter_id = %charter.charter_id, "starting Raft");
                // A recovery has already made the log the first state of its descendant.
                debug_assert!(
                    recovers.is_none() || self.host.log_charter() == Some(charter.charter_id)
                );
                self.start_raft(charter).await?;
            }
            Output::StopRaft(charter_id) => {
                info!(%charter_id, "left the charter, stopping Raft");
                self.stop_charter(charter_id).await;
                self.erase(EraseReason::CharterAbandoned(charter_id))
                    .await?;
            }
            Output::Join { .. } if self.host.dormant().is_some() => {}
            Output::Join {
                charter,
                fresh_boot,
            } => self.join(charter, fresh_boot).await?,
            // A dormant log keeps the writer from joining, so there is nothing to leave.
            Output::Leave(_) if self.host.dormant().is_some() => {}
            Output::Leave(charter_id) => {
                match self
                    .memory
                    .stranded()
                    .filter(|_| !self.host.resolved().durable)
                {
                    Some(_) => {
                        warn!(%charter_id, "no member of the charter is left, so its state in memory is dropped")
                    }
                    None => info!(%charter_id, "no longer joining the charter"),
                }
                self.stop_charter(charter_id).await;
                if self.host.make_dormant() {
                    // The log may be the last copy of its charter, so it stays until a successor serves.
                    self.memory = Memory::after_leaving(&self.host);
                } else {
                    self.erase(EraseReason::JoinCancelled).await?;
                }
            }
            Output::Supersede { winner } => {
                warn!(winner = %winner.charter_id, "the charter is superseded: no more commands");
                self.host.shared().end(CloseReason::Superseded);
            }
        }
        Ok(())
    }

    async fn notice(&mut self, notice: Notice) -> Result<(), DriverExit> {
        self.has_new_peers |= matches!(notice, Notice::PeersChanged | Notice::PeerConnected(_));
        match notice {
            Notice::PeersChanged => self.quiesce(Event::Activity),
            Notice::Quiesce {
                charter_id,
                from,
                message,
            } => {
                if self.host.charter_id() == Some(charter_id) {
                    self.quiesce(Event::Received(from, message));
                }
            }
            Notice::Silent => {
                self.quiesce(Event::Silent);
                // A learner sends no pre-vote that would wake the leader.
                if let Some(leader) = self.host.leader() {
                    quiesce::send(&self.host, leader, Message::WakeUp);
                }
            }
            Notice::PeerConnected(member) => {
                self.quiesce(Event::Activity);
                if let Some(node) = self.host.node() {
                    node.reachable(member).await;
                }
            }
            Notice::RaftCalled(_, to) if to != self.host.me() => {}
            Notice::RaftCalled(charter_id, _) => {
                let is_ours =
                    self.host.charter_id() == Some(charter_id) && self.host.member().writer();
                if let Some(running) = self
                    .host
                    .running()
                    .filter(|running| is_ours && !running.has_raft())
                {
                    info!(%charter_id, "becoming a member");
                    self.start_raft(running.charter().clone()).await?;
                }
            }
            // Every turn already checks whether to follow a different charter.
            Notice::Announced(_)
                if self.host.running().is_some() || self.repair.is_needed(&self.host) => {}
            Notice::Announced(charter) => {
                let first = self.host.member().joins_first(self.host.log_charter());
                self.observe(first.unwrap_or(charter)).await?;
            }
            // Ignore notices for an earlier incarnation.
            Notice::Removed { boot } | Notice::RolledBack { boot, .. }
                if boot != self.host.me().boot => {}
            // The shutdown has waited for this notice, and needs no new incarnation.
            Notice::Removed { .. } if leave::loses_log(&self.host) => {
                return Err(DriverExit::Asked);
            }
            Notice::Removed { .. } => self.on_removal().await?,
            Notice::Retire { is_released } => self.retire(is_released).await?,
            Notice::Reinstate if self.host.member().writer() || self.host.is_stopping() => {}
            Notice::Reinstate => return Err(DriverExit::Reinstated),
            Notice::RolledBack { from, rollback, .. } => self.on_rollback(from, rollback).await,
        }
        Ok(())
    }

    async fn on_removal(&mut self) -> Result<(), DriverExit> {
        let member = self.host.member();
        if member.writer() && member.is_retiring() {
            self.retire(true).await?;
        } else if member.writer() || self.data_loss.is_excluded() {
            info!("removed from the membership, rejoining");
            self.erase(EraseReason::Removed).await?;
        }
        Ok(())
    }

    /// Turns this writer into an observer. A sound replica keeps its log, so that calls wait for no copy.
    async fn retire(&mut self, is_released: bool) -> Result<(), DriverExit> {
        let member = self.host.member().clone();
        let is_free = self.host.log_charter().is_none() && !member.record().is_bound();
        if !member.writer() || !(is_released || is_free) {
            return Ok(());
        }
        if is_released {
            retired::mark(self.host.parts()).await?;
        }
        let running = self
            .host
            .running()
            .filter(|_| !self.repair.is_needed(&self.host));
        let running = running.map(|running| (running.charter().clone(), running.replica().clone()));
        match running {
            Some((_, replica)) if replica.node().is_none() => member.stop_writing(),
            Some((charter, replica)) => {
                // The verification may take so long that the leader would promote a writer again.
                member.stop_writing();
                self.host.peer_table().present_again(&member);
                self.host.secure_snapshot().await;
                self.stop_replica().await;
                let snapshot = replica.store().last();
                self.host.keep_committed_log(snapshot).await?;
                self.follow(charter).await?;
            }
            None => {
                self.stop_replica().await;
                member.stop_writing();
                self.erase(EraseReason::Retired { is_released }).await?;
            }
        }
        self.host.peer_table().present_again(&member);
        self.host.peer_table().announce();
        Ok(())
    }

    /// Stops the replica after a peer detected that this member's disk was rolled back.
    async fn on_rollback(&mut self, from: PeerId, rollback: Rollback) {
        let why = format!("{} says that {rollback}", from.short());
        let vote = self.host.log().vote();
        let last = self.host.log().ends().1;
        let followed = vote
            .filter(|vote| vote.committed)
            .map(|vote| vote.term)
            .max(last.map(|last| last.term));
        let is_outdated = followed > Some(rollback.acknowledged.term);
        if is_outdated && !self.data_loss.is_excluded() && self.host.member().excuse(rollback) {
            warn!(
                why,
                "disk rolled back, but a later leader relies on this member, so it stays"
            );
            return self
                .host
                .peer_table()
                .renew_session(self.host.member(), &from);
        }
        if !self.data_loss.is_excluded() {
            warn!(why, "disk rolled back, waiting to be readmitted");
            self.stop_replica().await;
            self.host.member().set_claim(None);
            self.host.present_rolled_back();
        }
        self.data_loss.note_rollback(why);
    }

    async fn agree_on_base(&mut self) -> Result<(), DriverExit> {
        self.base.update(&mut self.host).await?;
        while let Some((peer, status)) = self.base.next_answer() {
            let Some(adoption) = Box::pin(self.base.examine(&self.host, peer, &status)).await?
            else {
                continue;
            };
            let restart = self.host.running().map(Running::restart);
            self.stop_replica().await;
            Box::pin(self.base.adopt(&mut self.host, adoption)).await?;
            Box::pin(self.carry_out(restart)).await?;
        }
        Ok(())
    }

    async fn repair(&mut self) -> Result<(), DriverExit> {
        if !self.repair.update(&self.host) {
            return Ok(());
        }
        self.quiesce(Event::Activity);
        match self.repair.advance(&self.host) {
            Some(RepairRequest::Reopen(charter)) => self.start_raft(charter).await?,
            Some(RepairRequest::Install(restart, replacement)) => {
                self.stop_replica().await;
                let answer = self.repair.install(&mut self.host, replacement).await?;
                self.carry_out(Some(restart)).await?;
                answer();
            }
            None => {}
        }
        Ok(())
    }

    async fn serve_charter_requests(&mut self) -> Result<(), DriverExit> {
        while let Some(operator) = self.arbiter.serve_requests(&self.host, &self.rivals) {
            self.tokens.note_end(&self.host);
            let is_spare = self.host.node().is_none();
            self.stop_replica().await;
            // An operator cannot export a dormant log beforehand.
            if let Some(charter_id) = self.host.log_charter().filter(|_| {
                (is_spare && self.host.remembers()) || self.host.shared().assignment().is_some()
            }) {
                let is_saved = Box::pin(memory::export(&mut self.host, charter_id, None)).await?;
                if !is_saved && self.host.shared().assignment().is_some() {
                    // An operator that has disconnected finds the cause in the status.
                    let _ = operator.send(Err(CharterError::Unsaved));
                    return Err(DriverExit::storage(CharterError::Unsaved));
                }
                // A failed disk has returned above, so an unsaved state is damaged, and no recovery can start from it.
                // A refusal would let this log block every new founding.
                if !is_saved {
                    self.host.parts().keep_log().await?;
                }
            }
            self.host.forget().await?;
            self.rivals = Rivals::default();
            self.erase(EraseReason::EndedByOperator).await?;
            // An operator that has disconnected can check the group's status later.
            let _ = operator.send(Ok(()));
        }
        Ok(())
    }

    /// Lets a writer outside the membership join a charter again, or found a descendant.
    async fn rejoin(&mut self) -> Result<(), DriverExit> {
        let has_stranger =
            self.host.dormant().is_some() && self.base.has_readable_stranger(&self.host);
        match self
            .memory
            .advance(&mut self.host, &mut self.recovery, has_stranger)
            .await?
        {
            Some(MemoryRequest::Join(next)) => {
                self.erase(EraseReason::DormantReplaced(next)).await?
            }
            Some(MemoryRequest::Refound(charter, judge, unfenced)) => {
                self.stop_replica().await;
                let founded =
                    Box::pin(
                        self.recovery
                            .refound(&mut self.host, &charter, judge, unfenced),
                    );
                // The writer has just replayed this log, so only a command that is not deterministic fails here.
                founded
                    .await?
                    .map_err(|why| DriverExit::Halted(why.into()))?;
                self.founding.clear_timers();
                self.host
                    .member()
                    .begin(self.host.me(), Some(recover::sealed(&charter)), None);
                self.recovery.answer(&self.host, None);
            }
            None => {}
        }
        Ok(())
    }

    async fn recover(&mut self) -> Result<(), DriverExit> {
        self.rejoin().await?;
        if self.memory.stranded().is_some() {
            return Ok(());
        }
        let host = &mut self.host;
        let is_leaving = self.leaving.is_some();
        let request = self.recovery.advance(host, &self.rivals, is_leaving);
        match request.await? {
            Some(RecoveryRequest::Bind(suspension)) => {
                self.host.secure_snapshot().await;
                self.stop_replica().await;
                if let Some(charter) = self.recovery.bind(&mut self.host, suspension) {
                    self.start_raft(charter).await?;
                }
            }
            Some(RecoveryRequest::Resume(charter)) => self.start_raft(charter).await?,
            Some(RecoveryRequest::Join(descendant)) => {
                (self.rivals, self.arbiter) = Default::default();
                self.erase(EraseReason::Descendant(descendant)).await?;
                self.recovery.answer(&self.host, None);
            }
            Some(RecoveryRequest::Refound(charter, unfenced)) => {
                let judge = self.recovery.judge(&self.host);
                let ancestor = self.host.running().map(|running| running.charter().clone());
                self.host.secure_snapshot().await;
                self.stop_replica().await;
                let host = &mut self.host;
                if let Err(why) = self
                    .recovery
                    .refound(host, &charter, judge, unfenced)
                    .await?
                {
                    return self
                        .start_raft(ancestor.ok_or(DriverExit::Halted(why.into()))?)
                        .await;
                }
                (self.rivals, self.arbiter) = Default::default();
                self.host.member().send(Input::Refounded(charter));
                self.recovery.answer(&self.host, None);
            }
            None => {}
        }
        Ok(())
    }

    /// Plans the next membership change. In a quiesced group, only an absence can make a change due.
    fn plan(&mut self) {
        if self.has_left_out() {
            self.quiesce(Event::Poll);
        }
        let is_quiesced = self.is_quiesced();
        if is_quiesced && !self.has_left_out() {
            return;
        }
        let host = &self.host;
        let versions = &mut self.versions;
        self.changes
            .plan(host, &self.health, &self.repair, versions, is_quiesced);
        if is_quiesced && !self.changes.is_content() {
            self.quiesce(Event::Activity);
        }
    }

    /// Passes an event to the quiesce protocol, if a replica runs.
    fn quiesce(&mut self, event: Event) {
        if let Some(quiescence) = &mut self.quiescence {
            if let Some(absent) = quiescence.left_out() {
                self.changes.count_rest(absent);
            }
            quiescence.handle(&self.host, &self.measured, self.changes.is_content(), event);
        }
    }

    fn is_quiesced(&self) -> bool {
        (self.quiescence.as_ref()).is_some_and(Quiescence::is_quiesced)
    }

    /// Whether this leader has quiesced without an absent member.
    fn has_left_out(&self) -> bool {
        (self.quiescence.as_ref()).is_some_and(|quiescence| quiescence.left_out().is_some())
    }

    /// Sends this writer's stance to its peers if it has changed.
    fn share_stance(&self) {
        let host = &self.host;
        let ballot = self.canvass.ballot();
        let stance = Stance {
            boot: host.me().boot,
            name: host.resolved().names.own.clone(),
            ballot,
            follows: self.memory.follows(),
            stranded: self.memory.stranded(),
            defers_to: recover::defers_to(host),
            ended: self.tokens.ended(),
            distance: self.measured.stretch().distance(),
            is_withheld: host.shared().holds_calls()
                || host
                    .shared()
                    .assignment()
                    .is_some_and(|assignment| assignment.is_in_doubt),
            is_incomplete: host.shared().incomplete().is_some(),
        };
        // An observer's stance is no part of its profile.
        if host.member().set_stance(stance) && host.member().writer() {
            host.peer_table().send_profile(host.member());
        }
    }

    /// Publishes the group's status if it has changed. The notes appear in the order of these calls.
    fn publish_status(&mut self) -> Result<(), DriverExit> {
        let host = &self.host;
        let repair = &self.repair;
        let health = &self.health;
        let mut status = describe::begin(host, &self.data_loss, repair, health, &mut self.catch_up);
        repair.describe(host, &mut status);
        status.membership_notes.extend(self.changes.notes());
        health.describe(host, &mut status);
        let notes = &mut status.membership_notes;
        notes.extend(self.versions.notes(host));
        notes.extend(self.base.notes(host));
        notes.extend(host.node().and_then(|node| node.caution()));
        self.data_loss.describe(&mut status);
        status.membership_notes.extend(host.founding_ban());
        self.recovery.describe(&mut status);
        self.canvass.describe(host, &mut status);
        self.memory.describe(host, &mut status);
        self.founding.describe(host, &self.base, &mut status);
        self.census.describe(host, &mut status);
        self.rivals.describe(host, &mut status);
        self.promotion.describe(host, &mut status);
        if let (Some(replica), Some(running)) = (&mut status.replica, host.running()) {
            replica.resting = self.is_quiesced();
            replica.timing = self.measured.timing(running.charter());
        }
        if let Some(charter_id) = host.charter_id().filter(|_| status.online) {
            self.host.note_online(charter_id);
        }
        restore::describe(&self.host, &mut status);
        if status.online {
            self.retirement
                .judge(&self.host)
                .map_err(|why| DriverExit::Halted(why.into()))?;
        }
        self.host.shared().set_status(status);
        Ok(())
    }
}

/// The starts and stops of the replica.
impl Driver {
    async fn carry_out(&mut self, request: Option<Request>) -> Result<(), DriverExit> {
        match request {
            Some(Request::StartRaft(charter)) => self.start_raft(charter).await,
            Some(Request::Follow(charter)) => self.follow(charter).await,
            Some(Request::Observe(charter)) => self.observe(charter).await,
            Some(Request::Rejoin(charter_id)) => self.erase(EraseReason::Rejoin(charter_id)).await,
            Some(Request::Rebuild(charter, reason)) => {
                self.host.count_rebuild(&reason)?;
                self.stop_replica().await;
                self.host.reopen_log().await?;
                self.start_raft(charter).await
            }
            Some(Request::Wake) => {
                self.quiesce(Event::Activity);
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn start_raft(&mut self, charter: Charter) -> Result<(), DriverExit> {
        self.host.secure_snapshot().await;
        self.stop_replica().await;
        self.host.name_log(charter.charter_id).await?;
        let store = match self.host.open_store(charter.charter_id).await {
            Err(error @ OpenError::Damaged { .. }) => {
                // The log and the vote are intact, so a peer's snapshot is all that is missing.
                self.repair.on_damaged_snapshot(&error);
                self.host.mark_damaged(charter, &error);
                return Ok(());
            }
            opened => opened.map_err(DriverExit::halted)?,
        };
        self.measured.resume(&self.host, &charter);
        let is_replacing = self.repair.take_replacing();
        let timing = self.measured.timing(&charter);
        let running = start::raft(&self.host, charter, store, is_replacing, timing).await?;
        self.serve(running);
        Ok(())
    }

    /// Follows a charter as an observer.
    async fn observe(&mut self, charter: Charter) -> Result<(), DriverExit> {
        let before = self.host.charter_id();
        if before.is_some_and(|before| before != charter.charter_id) {
            self.erase(EraseReason::ObserverMoves).await?;
        }
        self.stop_replica().await;
        self.join(charter, false).await
    }

    /// Joins an established charter as a new member. Data from a rolled-back disk is erased first.
    async fn join(&mut self, charter: Charter, fresh_boot: bool) -> Result<(), DriverExit> {
        // After an erasure, an announcement of the charter makes the new incarnation join it.
        if fresh_boot {
            self.erase(EraseReason::FormerFounder(&charter)).await
        } else if self.data_loss.is_excluded() {
            self.erase(EraseReason::Excluded).await
        } else {
            self.follow(charter).await
        }
    }

    /// Follows the log of an established charter.
    async fn follow(&mut self, charter: Charter) -> Result<(), DriverExit> {
        info!(charter_id = %charter.charter_id, "joining the charter");
        self.stop_replica().await;
        self.host.name_log(charter.charter_id).await?;
        self.host.remember(charter.charter_id).await?;
        let store = self.host.open_store(charter.charter_id).await;
        let store = store.map_err(DriverExit::halted)?;
        let is_replacing = self.repair.take_replacing();
        let (running, follow) = start::follower(&self.host, charter, store, is_replacing)?;
        self.serve(running);
        follow();
        Ok(())
    }

    /// Prepares the concerns for a new replica, and lets the replica serve requests.
    fn serve(&mut self, running: Running) {
        let replica = running.replica();
        let host = &self.host;
        let after = host.resolved().options.quiesce_after;
        let timing = self.measured.timing(running.charter());
        self.quiescence = Some(Quiescence::new(after, timing));
        let joined = (replica.charter_id(), replica.me());
        let tasks = &host.parts().tasks;
        self.catch_up.begin(joined, host.shared(), tasks);
        self.repair.reset(Some(replica.comparison().finding()));
        self.health.reset();
        self.changes = MembershipChanges::default();
        self.base.reset();
        self.versions.reset();
        // Set the supported commands before anything can be proposed.
        let set_gate = |host: &Host| self.versions.set_gate(host, self.changes.promoted());
        self.host.serve(running, set_gate);
    }

    /// Stops the replica and waits for all its tasks to finish.
    async fn stop_replica(&mut self) {
        self.repair.reset(None);
        self.host.stop_serving();
        // Wake the quiesced members, which may have to elect another leader.
        self.quiesce(Event::Activity);
        self.host.stop_replica().await;
        self.quiescence = None;
    }

    /// Stops the replica if it runs this charter, or waits for a snapshot of it.
    async fn stop_charter(&mut self, charter_id: CharterId) {
        let charter = match self.host.phase() {
            ReplicaPhase::Running(running) => running.charter(),
            ReplicaPhase::Damaged(damage) => &damage.charter,
            ReplicaPhase::Stopped | ReplicaPhase::Suspended(_) => return,
        };
        if charter.charter_id == charter_id {
            self.stop_replica().await;
        }
    }

    /// Erases the log. For all reasons but one, this also stops the replica and makes the member a
    /// [new incarnation](Host::replace_boot).
    async fn erase(&mut self, reason: EraseReason<'_>) -> Result<(), DriverExit> {
        debug_assert!(
            reason.holds(&self.host, &self.data_loss),
            "the log of a {} replica must not be erased for {reason:?}",
            self.host.phase().name()
        );
        // The charter that the new incarnation prefers, if several are announced.
        let kept = match reason {
            // Founding goes on, and may already have accepted another charter as this incarnation.
            EraseReason::CharterAbandoned(_) => return self.host.erase_keeping_boot().await,
            EraseReason::Contradicted(charter_id)
            | EraseReason::Descendant(charter_id)
            | EraseReason::Rejoin(charter_id) => Some(charter_id),
            EraseReason::DormantReplaced(next) => next,
            EraseReason::Removed => self.host.log_charter(),
            EraseReason::EndedByOperator => None,
            // These reasons choose no charter, so the earlier preference stands.
            EraseReason::JoinCancelled
            | EraseReason::FormerFounder(_)
            | EraseReason::Excluded
            | EraseReason::Retired { .. }
            | EraseReason::ObserverMoves => self.host.kept(),
        };
        self.stop_replica().await;
        self.host.replace_boot(kept).await?;
        self.founding.clear_timers();
        self.data_loss.readmit();
        Ok(())
    }
}

/// Waits until the storage fails, and returns the reason.
async fn failed(failure: &mut watch::Receiver<Option<Failure>>) -> String {
    match failure.wait_for(Option::is_some).await.as_deref() {
        Ok(Some(failure)) => failure.to_string(),
        _ => "the storage is closed".into(),
    }
}
