//! Pursues the [goals](crate::proto::membership::Goal) of operators on the leader, one at a time.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant},
};

use super::host::Host;
use crate::{
    member::local_member::{GoalOrder, Progress},
    proto::membership::{Course, Goal, Role, Step, View, steer},
};

/// How long a released member may take to become an observer, before the planner admits it again.
const RELEASED_FOR: Duration = Duration::from_secs(10);

/// The leader's state for the orders of operators.
#[derive(Default)]
pub(super) struct Goals {
    /// The order whose change is in flight, or that waits for the planner.
    order: Option<GoalOrder>,
    /// The peers that have asked for their removal and still present themselves as writers.
    released: VecMap<PeerId, Instant>,
}

impl Goals {
    /// Drops all orders, because this member does not lead. Their operators ask the next leader.
    pub(super) fn abandon(&mut self, host: &Host) {
        *self = Self::default();
        drop(host.member().orders().goals.take_all());
    }

    pub(super) fn is_idle(&self) -> bool {
        self.order.is_none() && self.released.is_empty()
    }

    /// Returns the next step for an operator. Also hides the released peers from the planner, which would
    /// promote them again at once.
    pub(super) fn next_step(&mut self, host: &Host, view: &mut View) -> Option<Step> {
        self.released.retain(|peer, since| {
            let mut facts = view.facts.iter();
            since.elapsed() < RELEASED_FOR
                && facts.any(|(member, facts)| member.peer == *peer && facts.role == Role::Writer)
        });
        let step = self.serve(host, view);
        if !self.released.is_empty() {
            let members = view.membership.members();
            (view.facts).retain(|member, _| {
                members.contains(member) || !self.released.contains_key(&member.peer)
            });
        }
        step
    }

    fn serve(&mut self, host: &Host, view: &View) -> Option<Step> {
        loop {
            let order = self.order.take().filter(|order| !order.is_withdrawn());
            let order = order.or_else(|| host.member().orders().goals.next_awaited())?;
            let request = &order.request;
            let course = steer(view, request.goal, &request.fresh);
            if let (Goal::Release(peer), false) = (request.goal, request.is_trial)
                && peer != view.leader.peer
                && matches!(course, Ok(Course::Met | Course::Take(_)))
            {
                self.released.insert(peer, rt::now());
            }
            if matches!(request.goal, Goal::Lead(_) | Goal::Yield(_))
                && !request.is_trial
                && course == Ok(Course::Met)
            {
                host.shared().pin(view.leader.peer);
            }
            let (answer, step) = match course {
                Err(objection) => (Some(Err(objection)), None),
                Ok(Course::Wait) => (None, None),
                Ok(Course::Met) => (Some(Ok(Progress::Met)), None),
                Ok(Course::Take(_)) if request.is_trial => (Some(Ok(Progress::Met)), None),
                // The next leader would not know the released peers.
                Ok(Course::Take(Step::HandOver(_))) if !self.released.is_empty() => (None, None),
                Ok(Course::Take(step @ Step::HandOver(_))) => {
                    (Some(Ok(Progress::HandsOver)), Some(step))
                }
                Ok(Course::Take(step)) => (None, Some(step)),
            };
            let Some(answer) = answer else {
                self.order = Some(order);
                return step;
            };
            order.reply(answer);
            if step.is_some() {
                return step;
            }
        }
    }
}
