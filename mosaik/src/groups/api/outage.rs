//! Tells the other members that an outage is over, so that they may lead again.
//!
//! A member whose task keeps failing marks itself as unfit, and the lead moves on. If the cause is an outside system,
//! one voter after the other does that. Only the leader can see that the system is back, so without its word the
//! others would keep their marks for ten minutes or more, and the marks would override their preferences.

use std::time::Duration;

use mosaik_base::rt::{self, lock};
use tracing::info;

use super::{group::Group, handle::Groups};

/// How long no outside call begins while the lead may move.
pub(crate) const HAND_OVER: Duration = Duration::from_secs(1);
/// The least time between two announcements of an [`Outage::Presumed`].
const PRESUMPTION_PAUSE: Duration = Duration::from_secs(600);

/// Why a leader believes that the other voters' failures were not their own fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// The task has failed at the start of this turn, but has worked before this node became unfit too.
    Presumed,
    /// This node has failed for as long as the others.
    Shared,
}

/// Ends the other members' marks for the task with this declared name, once this leader has no mark left.
pub(crate) async fn announce_end(group: &Group<()>, task: &'static str, outage: Outage) {
    let shared = &group.joined().shared;
    shared
        .task_state
        .outage_ends
        .send_modify(|tasks| _ = tasks.insert(task.to_owned()));
    // While another task fails here, the others would probably fail at it too, and the lead would go round again.
    let mut wishes = shared.wishes().subscribe();
    // `shared` owns the sender, so the channel stays open.
    drop(wishes.wait_for(|wishes| !wishes.is_failing).await);

    let groups = Groups::of_member(group);
    let Some(member) = groups.and_then(|groups| groups.peer_table().local_member(&shared.id()))
    else {
        return;
    };
    let Some(best_marked) = member.best_failing_preference() else {
        return;
    };
    if outage == Outage::Presumed {
        // Some tasks often fail at first. They must not keep returning the lead to a preferred voter that is really broken.
        let mut records = lock(&shared.task_state.records);
        let last = records.presumed_outages.get(task);
        if last.is_some_and(|at| at.elapsed() < PRESUMPTION_PAUSE) {
            return;
        }
        records.presumed_outages.insert(task, rt::now());
    }
    info!(
        group = shared.name(),
        task, "an outage is over, so the voters that have failed may lead again"
    );
    if best_marked <= member.standing().preference {
        return member.send_end_of_outage(task);
    }
    // The lead will now move to a preferred voter, which would repeat the calls that are running.
    let hand_over = async {
        member.send_end_of_outage(task);
        rt::sleep(HAND_OVER).await;
    };
    let calls = &shared.task_state.outside_calls;
    calls.pause_in_stages(shared.name(), None, hand_over).await;
}
