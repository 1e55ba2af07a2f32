//! Finds out why a group is unavailable, for errors, warnings and `explain()`.

use mosaik_base::{
    id::{PeerId, Sentence},
    rt::{self, Instant},
};
use mosaik_net::{declare::mistaken_tag, discovery::is_similar};
use tracing::warn;

use crate::{
    client::local_group::LocalGroup,
    common::{
        error::{GroupError, Unavailable},
        status::{GroupStatus, Obstacle, Phase},
    },
};

impl LocalGroup {
    /// Why the group cannot answer, as far as this node knows.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let status = self.status().borrow().clone();
        let reason = unavailability(&status)?;
        let mut obstacle = Obstacle {
            reason,
            cause: None,
            similar: None,
        };
        obstacle.cause = self.cause(&status, &obstacle.reason, &mut obstacle.similar);
        Some(obstacle)
    }

    /// The reason to put in the error of a call that started at `began`. Also logs the underlying
    /// cause.
    pub fn why_unavailable(&self, began: Instant) -> Option<Unavailable> {
        self.report_cause(began);
        let reason = unavailability(&self.status().borrow())?;
        if matches!(reason, Unavailable::NotFounded | Unavailable::NoMember)
            && let Some(why) = self.discovery().and_then(|discovery| discovery.exclusion())
        {
            return Some(Unavailable::NotAdmitted(why));
        }
        if matches!(reason, Unavailable::NoLeader { .. }) {
            let cause = self.why_no_leader();
            return Some(Unavailable::NoLeader { cause });
        }
        Some(reason)
    }

    /// Names the leader that cannot be reached, and any fault of discovery behind that.
    fn why_no_leader(&self) -> Option<String> {
        let obstacle = self.obstacle()?;
        let status = self.status().borrow();
        if status.leader.is_some() {
            Some(status.describe_fully(&obstacle).text)
        } else {
            obstacle.cause.map(|cause| cause.text)
        }
    }

    /// The error for a call that must fail fast because there is no quorum.
    pub fn fails_fast(&self) -> Option<GroupError> {
        if !self.is_fail_fast() {
            return None;
        }
        let reason = self.status().borrow().unavailable.clone();
        let reason = reason.filter(|reason| matches!(reason, Unavailable::NoQuorum { .. }))?;
        self.report_cause(rt::now());
        Some(GroupError::Unavailable(reason))
    }

    /// Logs why a call or condition is waiting, unless that was logged recently.
    pub fn report_wait(&self) {
        self.report(rt::now(), self.obstacle().as_ref());
    }

    /// Logs the underlying cause of a failed call, if one is known and was not logged since
    /// `began`.
    pub(crate) fn report_cause(&self, began: Instant) {
        let obstacle = self.obstacle();
        if let Some(Obstacle { cause: Some(_), .. }) = &obstacle {
            self.report(began, obstacle.as_ref());
        }
    }

    /// Logs the obstacle, unless it was logged recently or since `began`. If the last message had
    /// no cause and one is known now, logs again.
    fn report(&self, began: Instant, obstacle: Option<&Obstacle>) {
        let has_cause = obstacle.is_some_and(|obstacle| obstacle.cause.is_some());
        {
            let now = rt::now();
            let mut reported = rt::lock(self.reported());
            let is_known = |(at, had_cause): (Instant, bool)| {
                (began <= at || now < at + rt::PATIENCE) && (had_cause || !has_cause)
            };
            if reported.is_some_and(is_known) {
                return;
            }
            *reported = Some((now, has_cause));
        }
        let why = obstacle.map(ToString::to_string);
        let why = why.unwrap_or_else(|| "the leader has not answered yet".into());
        warn!(group = self.name(), %why, "the group is not ready yet");
    }

    /// Sets `similar` if the cause is a mistaken name.
    fn cause(
        &self,
        status: &GroupStatus,
        reason: &Unavailable,
        similar: &mut Option<String>,
    ) -> Option<Sentence> {
        let is_unknown = matches!(reason, Unavailable::NotFounded | Unavailable::NoMember);
        let is_leaderless = matches!(
            reason,
            Unavailable::NoLeader { .. } | Unavailable::NoQuorum { .. }
        );
        if !is_unknown && !is_leaderless {
            return None;
        }
        let discovery = self.discovery()?;
        let catalog = discovery.catalog();
        let is_known = catalog.iter().any(|entry| entry.group(self.id()).is_some());
        let is_concerned = |peer: &PeerId| concerns(status, reason, peer);
        if !is_known && let Some(fault) = discovery.fault(is_concerned) {
            return Some(Sentence::decode(&fault));
        }
        if is_leaderless {
            return None;
        }
        if let Some((peer, refusal)) = status.refusals.first() {
            return Some(refusal.describe(peer));
        }
        if let Some(mistake) = mistaken_tag(discovery, self.name()) {
            return Some(mistake);
        }
        if !is_known && let Some((peer, name)) = self.similar_group() {
            let nobody = format!("no other live peer takes part in `{}`, but ", self.name());
            let hint = format!(
                " takes part in `{name}`; if the two are one group, give both the same name"
            );
            *similar = Some(name);
            return Some(Sentence::about(&nobody, peer, &hint));
        }
        let founding = match &status.phase {
            Phase::Founding(waits) => Some(waits.clone()),
            _ => None,
        };
        let cause = match (founding, discovery.alone()) {
            (Some(waits), Some(alone)) => format!("{waits}; {alone}"),
            (Some(waits), None) => discovery.with_local_hint(waits).text,
            (None, Some(alone)) => alone,
            (None, None) if is_known => return None,
            (None, None) => discovery.local_hint()?.into(),
        };
        Some(Sentence::decode(&cause))
    }

    /// A node that takes part in a group with a similar name, and that name.
    fn similar_group(&self) -> Option<(PeerId, String)> {
        // The names of placed groups are similar by design.
        let discovery = self.discovery().filter(|_| self.placer().is_none())?;
        discovery.find(|entry| {
            let mut groups = entry.groups().iter();
            let similar = groups.find(|group| is_similar(self.name(), &group.name));
            similar.map(|group| group.name.clone())
        })
    }
}

/// Whether a connection fault with `peer` could explain why the group is unavailable. If the
/// membership is known, only members count.
fn concerns(status: &GroupStatus, reason: &Unavailable, peer: &PeerId) -> bool {
    match (reason, &status.membership) {
        (Unavailable::NoQuorum { missing, .. }, _) => missing.contains(peer),
        (_, Some(membership)) => membership.members().iter().any(|at| at.peer == *peer),
        (_, None) => true,
    }
}

fn unavailability(status: &GroupStatus) -> Option<Unavailable> {
    let founding = matches!(status.phase, Phase::Opening | Phase::Founding(_));
    match &status.unavailable {
        Some(why) => Some(why.clone()),
        None if founding => Some(Unavailable::NotFounded),
        None if status.phase == Phase::Connecting => Some(Unavailable::NoMember),
        None => None,
    }
}
