//! The task that proposes the firing of due timers while this member leads.
//!
//! A *firing* is a log item that makes each replica run the timers that are due. The task proposes nothing until a
//! timer is due, so the group can quiesce meanwhile. Only one firing is in flight at a time, so commands still get into
//! the log while many timers are overdue.
//!
//! Timers can emit events, which the application's leader tasks should see. So a firing first waits for those tasks to
//! start.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::{
    id::PeerId,
    rt::{self, Instant, lock},
    status::Stopwatch,
};
use tracing::{debug, warn};

use super::{
    clock::Clock,
    permit::Permit,
    proposer::{InFlight, Proposer, ask},
    supported_commands::SupportedCommands,
    task_gate::TaskGate,
};
use crate::{
    machine::Item,
    message::result::SubmitResult,
    proto::timer_loop::TimerLoop,
    raft::{Applied, MachineStatus, Node, Role},
};

/// Maximum number of timers that one entry fires.
const MAX_FIRED: u32 = 256;
/// The longest wait before the clock is read again, because a clock can be stepped.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The delay after a failed proposal.
const RETRY: Duration = Duration::from_millis(50);
/// How long due timers wait for the leader tasks to start.
const TASK_START: Duration = Duration::from_secs(5);
/// How long the tasks of a stopping leader get for the events of its last firing.
const LAST_EVENTS: Duration = Duration::from_millis(200);

/// The state that the alarms of a member's replicas share with its tasks and its status.
#[derive(Debug, Default)]
pub struct AlarmState {
    pub tasks: TaskGate,
    /// For each firing, the time from its earliest due time until this leader had applied it.
    pub lateness: Stopwatch,
    /// The timer method that keeps being made due at once, by itself or by a cycle of timers.
    pub(crate) looping: Mutex<Option<&'static str>>,
    /// When the last firing was applied. Locked while a firing is in flight.
    fired: tokio::sync::Mutex<Option<Instant>>,
}

impl AlarmState {
    /// Waits until the last firing is applied, and the leader tasks have had a moment to handle its events. A leader
    /// task calls this before it stops for a shutdown.
    pub async fn settled(&self) {
        let fired = rt::timeout(MAX_WAIT, async { *self.fired.lock().await }).await;
        if let Ok(Some(fired)) = fired {
            rt::sleep_until(fired + LAST_EVENTS).await;
        }
    }
}

/// The parts of a replica that the task uses.
pub(crate) struct Alarm {
    pub(crate) group: String,
    pub(crate) peer: PeerId,
    pub(crate) node: Node,
    pub(crate) applied: Applied,
    pub(crate) clock: Clock,
    pub(crate) gate: Arc<SupportedCommands>,
    pub(crate) proposer: Proposer,
    pub(crate) state: Arc<AlarmState>,
}

/// The alarm's state during one term as the leader.
#[derive(Default)]
struct Lead {
    timer_loop: TimerLoop,
    /// Whether the next firing is an `Item::FireFairly`, which lets the other due timers run before a looping one.
    is_fair: bool,
    /// The group time at which a timer was last set to a past time. Its lateness counts from then.
    set_at: u64,
    /// Whether a task has missed [`TASK_START`], and has not started since.
    is_task_late: bool,
}

impl Alarm {
    /// Runs until the replica stops.
    pub(crate) async fn run(self) {
        let mut status = self.node.status();
        while status
            .wait_for(|status| status.role == Role::Leader)
            .await
            .is_ok()
        {
            tokio::select! {
                biased;
                () = self.node.leads_no_longer() => {}
                () = self.lead() => {}
            }
            *lock(&self.state.looping) = None;
            // A member that has stopped can keep the role of the leader.
            rt::sleep(RETRY).await;
        }
    }

    async fn lead(&self) {
        let mut progress = self.applied.watch();
        let mut lead = Lead::default();
        // Leader tasks start only after the entries of earlier terms are applied, so wait for those entries too.
        // `self.applied` keeps the channel open, so no wait for progress fails.
        let term = self.node.term();
        drop(
            progress
                .wait_for(|progress| progress.applied.is_some_and(|at| at.term >= term))
                .await,
        );
        let mut facts = self.applied.watch_facts();
        let next = |known: &MachineStatus| known.timers.next;
        loop {
            let due = next(&progress.borrow());
            let left = due.map(|due| due.saturating_sub(self.now()));
            if left == Some(0) {
                self.fire(&mut lead).await;
                continue;
            }
            // No timer is due, so any loop of timers is over. A command may have ended it.
            lead.timer_loop = TimerLoop::default();
            self.judge_loop(&mut lead);
            let elapsed = async {
                match left {
                    None => pending().await,
                    Some(left) => rt::sleep(Duration::from_millis(left).min(MAX_WAIT)).await,
                }
            };
            tokio::select! {
                biased;
                () = self.state.tasks.opened(term), if lead.is_task_late => lead.is_task_late = false,
                () = facts.wait_for(|facts| next(facts) != due).map(drop) => lead.set_at = self.now(),
                () = elapsed => {}
            }
        }
    }

    /// Proposes a firing, and waits until the next may follow.
    async fn fire(&self, lead: &mut Lead) {
        // The wait for the tasks must not run out while the group awaits a restore, or the node loads its replicas.
        if self.gate.is_closed() || self.state.tasks.is_loading() {
            return rt::sleep(RETRY).await;
        }
        // An import restarts the tasks and revokes this permit, so the firing cannot slip in between.
        let permit = self.proposer.permits.issue(self.node.term());
        let patience = if lead.is_task_late {
            Duration::ZERO
        } else {
            TASK_START
        };
        let opened = self.state.tasks.opened(permit.term);
        let mut facts = self.applied.watch_facts();
        let is_task_late = tokio::select! {
            biased;
            // No task starts during a pause. It must not count as late, or the timers would not wait for it afterwards.
            () = facts.wait_for(|facts| facts.is_paused).map(drop) => return,
            opened = rt::timeout(patience, opened) => opened.is_err(),
        };
        if self.state.tasks.is_loading() {
            // A task has got its turn meanwhile, and found the node loading.
            return;
        }
        let mut fired = self.state.fired.lock().await;
        if self.state.tasks.is_stopping() {
            // The node is shutting down. Leave the timers to the next leader, whose tasks will see their events.
            drop(fired);
            return pending().await;
        }
        let mut progress = self.applied.watch();
        let began = rt::now();
        let panics = progress.borrow().timer_panics.0;
        let due = progress.borrow().timers.next;
        match self.propose(permit, lead.is_fair).await {
            Ok((at, _)) => drop(
                progress
                    .wait_for(|progress| progress.applied >= Some(at))
                    .await,
            ),
            Err(error) => {
                debug!(?error, "due timers have not fired yet");
                return rt::sleep(RETRY).await;
            }
        }
        *fired = Some(rt::now());
        drop(fired);
        if !std::mem::replace(&mut lead.is_task_late, is_task_late) && is_task_late {
            warn!(
                group = self.group,
                "timers fire, although a leader task has not started within {TASK_START:?}"
            );
        }
        // A periodic timer whose first period has not begun counts as due at time 0, which is no real lateness.
        if let Some(late) = due
            .filter(|due| *due > 0)
            .and_then(|due| self.now().checked_sub(due.max(lead.set_at)))
        {
            self.state.lateness.record(Duration::from_millis(late));
        }
        let took = began.elapsed();
        let timers = progress.borrow().timers;
        if timers.last_firing.repeat.is_some() {
            lead.set_at = timers.last_firing.at;
        }
        let mut pause = lead
            .timer_loop
            .on_fired(timers.last_firing, timers.next, took);
        self.judge_loop(lead);
        // A timer has panicked, and undoing that takes a copy of the state. Pause for as long as the firing took, so
        // that commands get half of the time.
        if progress.borrow().timer_panics.0 != panics {
            pause = pause.max(took.min(MAX_WAIT));
        }
        if !pause.is_zero() {
            rt::sleep(pause).await;
        }
    }

    /// Reports a loop of timers or its end in the shared state, and chooses the kind of the next firing.
    fn judge_loop(&self, lead: &mut Lead) {
        let repeat = lead.timer_loop.confirmed();
        // Timers run in the order of their due times, so a loop that sets past times overtakes the other timers.
        lead.is_fair = repeat.is_some_and(|repeat| repeat.behind > 0);
        let looping = repeat.map(|repeat| repeat.method);
        let before = std::mem::replace(&mut *lock(&self.state.looping), looping);
        if let (None, Some(method)) = (before, looping) {
            warn!(
                group = self.group,
                timer = method,
                "a timer keeps being set to a time that has passed"
            );
        }
    }

    async fn propose(&self, permit: Arc<Permit>, is_fair: bool) -> SubmitResult {
        let leader = self.peer;
        let most = MAX_FIRED;
        let mut item = self.gate.admit_known(match is_fair {
            true => Item::FireFairly { leader, most },
            false => Item::Fire { leader, most },
        })?;
        item.permit = Some(permit);
        InFlight::from(ask(|reply_to| self.proposer.enqueue(item, reply_to)).await).await
    }

    fn now(&self) -> u64 {
        self.clock.peek(self.applied.time())
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        *lock(&self.state.looping) = None;
    }
}
