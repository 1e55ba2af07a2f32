//! Gives each problem of one group its code, its remedy and its alert.

use std::time::Duration;

use mosaik_base::{
    id::Sentence,
    status::{Alert, Code, Group, Kind, Obstacle, Problem, Role, Subject, suggest, text::escaped},
};
use mosaik_net::discovery::check_name;

use super::facts::family_of;
use crate::groups::{
    Unavailable,
    facts::{GroupFacts, GroupProblem, GroupStatus, MAX_SESSIONS, SnapshotFailure, TAKES_RESTORE},
};

pub(super) const MEND_DISK: &str = "free or mend the disk, and the node rejoins by itself; replace the disk only if its groups work on other voters, or else keep its files, and recover from a surviving member or restore a backup";

/// How far a group's problems concern the node's readiness.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Weight {
    Full,
    /// The node serves without the group, but must not act on a younger charter.
    Auxiliary,
    /// The group is one of many, and must not take the others out of service.
    Slight,
}

/// The problems that the status of a member or a client shows.
pub(super) fn of_status(
    subject: &Subject,
    status: &GroupStatus,
    group: &Group,
    weight: Weight,
) -> Vec<Problem> {
    let mut found = Vec::from_iter(offline(subject, status, group, weight));
    for problem in status.problems.iter() {
        found.extend(assess(subject, problem, group, weight));
    }
    found.extend(few_voters(subject, status, group));
    found.extend(filling_sessions(subject, group.sessions));
    found
}

/// The problems of the code that runs in a group, and of the load on it. They count even while a key's member is new.
pub(super) fn of_program(subject: &Subject, facts: &GroupFacts) -> Vec<Problem> {
    let mut found = Vec::new();
    found.extend(facts.timer_loop.map(|method| timer_loop(subject, method)));
    for failures in facts.tasks.failing.values() {
        found.extend(failures.problem(subject));
    }
    found.extend_from_slice(&facts.layers.problems);
    found.extend(slow_followers(subject, facts));
    found.extend(rejected_calls(subject, facts));
    let Some(replica) = &facts.replica else {
        return found;
    };
    found.extend(slow_clone(subject, replica.copy_time));
    if replica.has_retired_items {
        let cause = "a retired collection has items, so this replica stops at its next start";
        let remedy = "roll back, and empty the collection or keep it";
        found.push(subject.fault(Code::SwitchFailed, cause, remedy));
    } else if replica.has_failed_switch {
        // The failure's own text can hold the application's data.
        let cause = "the switch to the new types has failed";
        found.push(subject.risk(Code::SwitchFailed, cause, &details(subject)));
    }
    found
}

/// Turns a problem that a member reports into a problem of its node. Returns `None` if another problem covers it.
fn assess(
    subject: &Subject,
    problem: &GroupProblem,
    group: &Group,
    weight: Weight,
) -> Option<Problem> {
    let risk = |code, remedy: &str| subject.risk(code, problem.describe(), remedy);
    let fault = |code, remedy: &str| subject.fault(code, problem.describe(), remedy);
    Some(match problem {
        // The node reports its disk once, for all its groups.
        GroupProblem::Sick(_) | GroupProblem::SnapshotFailed(SnapshotFailure::NoRoom(_)) => {
            return None;
        }
        // `few_voters` sums the voters up, and `offline` reports a lost quorum.
        GroupProblem::VoterMissing { .. } | GroupProblem::AwaitsRecovery(_) => return None,
        // The topic reports the files that it lacks.
        GroupProblem::Incomplete(_) => return None,
        // One key must not take its host out of service, and the directory reports the tickets for all keys.
        GroupProblem::AwaitsVote
        | GroupProblem::LaxWriter { .. }
        | GroupProblem::WaivedClass(_)
            if weight == Weight::Slight =>
        {
            return None;
        }
        GroupProblem::AwaitsVote => {
            let remove = suggest("group remove {} ID", &[&subject.name]);
            let remedy =
                format!("wait for `evict_after`, bring the voter back, or retire it with {remove}");
            Problem {
                blocks_readiness: weight == Weight::Full,
                ..risk(Code::AwaitsVote, &remedy)
            }
        }
        GroupProblem::AwaitsFiles => {
            let show = suggest("topic show {}", &[subject.topic()]);
            let remedy = format!("keep the other members running; {show} shows the progress");
            Problem {
                blocks_readiness: weight == Weight::Full,
                ..risk(Code::SegmentsMissing, &remedy)
            }
        }
        GroupProblem::ClockWrong(_) => risk(Code::ClockWrong, "correct the machine's clock"),
        GroupProblem::SnapshotFailed(SnapshotFailure::Io(_)) => {
            let remedy = "check the disk and `ulimit -n`; the member tries again by itself";
            risk(Code::SnapshotFailed, remedy)
        }
        GroupProblem::SnapshotFailed(SnapshotFailure::State(_)) => {
            let remedy = "correct the program, or remove the value with a command";
            risk(Code::SnapshotFailed, remedy)
        }
        GroupProblem::ReplicasDiffer(_) => {
            fault(Code::ReplicasDiffer, &difference_remedy(subject)).raising(Alert::ReplicasDiffer)
        }
        GroupProblem::OtherCharter(_) => fault(Code::FoundedTwice, &details(subject)),
        GroupProblem::YoungerCharter => Problem {
            blocks_readiness: weight != Weight::Slight,
            ..fault(Code::FoundedTwice, &split_brain_remedy(group))
        },
        GroupProblem::Namesake { .. } => {
            let remedy = "export the newer state, and replace its nodes with new nodes that run the program of the older state; \
                          give unrelated groups different names";
            fault(Code::FoundedTwice, remedy)
        }
        GroupProblem::OptionsDiffer(_) => {
            let remedy =
                "finish the deployment or roll it back, and bring back or remove missing voters";
            risk(Code::OptionsDiffer, remedy)
        }
        GroupProblem::LaxWriter { .. } => {
            risk(Code::GroupOpen, "finish the deployment on that node")
        }
        GroupProblem::WaivedClass(_) => {
            let remedy = "once the deployment has ended, remove `withdraw_ticket`";
            risk(Code::GroupOpen, remedy)
        }
        GroupProblem::Paused => {
            let unpause = suggest("group unpause {}", &[&subject.name]);
            let waiting = match group.topic {
                Some(_) => "delayed messages, queues and retention",
                None => "timers, leader tasks and outboxes",
            };
            let remedy = format!("let its {waiting} continue with {unpause}");
            risk(Code::GroupPaused, &remedy)
        }
        GroupProblem::VotersInMemory => {
            let remedy = format!(
                "give further writers a data directory, until the votes move to them; {}",
                details(subject)
            );
            risk(Code::VotersInMemory, &remedy)
        }
    })
}

fn difference_remedy(group: &Subject) -> String {
    let verify = suggest("group verify {}", &[&group.name]);
    let repair = suggest("group repair --from PEER {}", &[&group.name]);
    format!(
        "start the build or the member that is named here, and compare the members with {verify}; only if that is impossible, \
         {repair} chooses a state, and gives up all other results"
    )
}

fn split_brain_remedy(group: &Group) -> String {
    let end = suggest("group end --charter ID {}", &[&group.name]);
    // A topic has no export, and a backup refuses two charters.
    let save = match group.topic {
        Some(_) => "copy a data directory of",
        None => "export",
    };
    format!("{save} the charter that shall not continue, and end it with {end}")
}

fn offline(
    subject: &Subject,
    status: &GroupStatus,
    group: &Group,
    weight: Weight,
) -> Option<Problem> {
    let waits = group.waits.as_ref()?;
    let (code, alert) = match status.unavailable {
        Some(Unavailable::CommandsLost(_)) => (Code::CommandsLost, Alert::CommandsLost),
        Some(Unavailable::AwaitsRestore) => (Code::AwaitsRestore, Alert::GroupOffline),
        Some(Unavailable::NoQuorum { .. }) => (Code::NoQuorum, Alert::GroupOffline),
        Some(Unavailable::NoProgress(_)) if status.replica.is_some_and(|replica| replica.lags) => {
            (Code::MemberLags, Alert::MemberLags)
        }
        None if group.is_catching_up && group.role != Role::Ended => {
            (Code::MemberLags, Alert::MemberLags)
        }
        _ => (Code::GroupOffline, Alert::GroupOffline),
    };
    let obstacle = check_name(&group.name).map_or(Obstacle::Name, |_| waits.obstacle);
    let mut fault = subject.fault(code, waits.sentence(), &remedy(status, group, obstacle));
    fault.blocks_readiness = weight == Weight::Full;
    Some(fault.raising(alert))
}

fn details(group: &Subject) -> String {
    let show = suggest("group show {}", &[&group.name]);
    format!("{show} has the details")
}

fn remedy(status: &GroupStatus, group: &Group, obstacle: Obstacle) -> String {
    let show = suggest("group show {}", &[&group.name]);
    let recover = suggest("group recover --at PEER {}", &[&group.name]);
    let end = suggest("group end --charter ID {}", &[&group.name]);
    let remedy: &str = match (&status.unavailable, obstacle) {
        // Lifting the wait of the nodes opens no key.
        (Some(Unavailable::AwaitsRestore), _) if group.is_key == Some(true) => {
            let delete = suggest("keyed delete --force {}", &[&group.name]);
            return format!("finish `mosaik restore DIR`, or give the key up with {delete}");
        }
        (Some(Unavailable::AwaitsRestore), _) => TAKES_RESTORE,
        (Some(Unavailable::Storage { .. }), _) => MEND_DISK,
        (Some(Unavailable::UndeclaredLog(_)), _) => "declare the old name, or delete its log",
        (Some(Unavailable::NoQuorum { .. }), _) if !status.refusals.is_empty() => {
            "members refuse each other, so check their tickets, keys and types with `mosaik explain NODE`"
        }
        _ if status.founding.has_lost_founder => &format!(
            "all founders run, but one has lost its disk, so the founding cannot finish; run {recover} with a founder \
             that is electing a leader, or {end} if there is none; {show} lists them"
        ),
        // A key can't declare `recover_after`.
        (Some(Unavailable::NoQuorum { .. }), _) if group.is_key == Some(true) => {
            &format!("bring the missing voters back, or see {recover} if they are lost")
        }
        (Some(Unavailable::NoQuorum { .. }), _) => &format!(
            "bring the missing voters back, which may hold later commands; if they are lost, see {recover} and `recover_after`"
        ),
        _ if status.founding.awaits_other_protocol => {
            "stop or upgrade the node with the other protocol number"
        }
        _ if status.founding.held.is_some()
            || status.founding.abandoned.is_some()
            || status.founding.is_held_elsewhere =>
        {
            &format!("bring the voters back, or see {recover} and {end} if they are lost")
        }
        (_, Obstacle::Absent) if status.founding.awaits_running_writers => {
            &format!("if this lasts, {show} says what the other members wait for, and what to do")
        }
        _ if status.founding.awaits_named_founders && status.refusals.is_empty() => {
            "start the nodes that found the group, and give all nodes the same `founded_by`"
        }
        (_, Obstacle::Absent) => "start the other members",
        (_, Obstacle::Name) => "correct the name",
        (_, Obstacle::Type) => Obstacle::TYPE_REMEDY,
        (_, Obstacle::Ticket) => "give the node the group's key and a valid ticket",
        _ => &format!("if this lasts, ask the members with {show}"),
    };
    remedy.into()
}

/// The risk that voters are missing, or that too few have ever joined.
fn few_voters(subject: &Subject, status: &GroupStatus, group: &Group) -> Option<Problem> {
    let mut missing = Vec::from_iter(status.problems.absent_voters());
    // A voter that is catching up must never be offered for removal.
    let only_lag = missing.is_empty();
    if only_lag {
        missing.extend(status.problems.missing_voters());
    }
    let spare = match group.spare {
        Some(0) => "no voter is left to spare".into(),
        Some(spare) => format!("{spare} more may fail"),
        None => String::new(),
    };
    if group.spare.is_some() && !missing.is_empty() {
        let mut voters = Sentence::about("voter ", missing[0], "");
        for peer in &missing[1..] {
            voters = voters.then(Sentence::about(" and voter ", *peer, ""));
        }
        let state = if only_lag { "catching up" } else { "missing" };
        let cause = voters.then(format!(" is {state}, and {spare}"));
        // A successor with the same name may have taken the vote by the time that the operator acts.
        let remove = suggest("group remove {} {}", &[&subject.name, &missing[0].short()]);
        let otherwise = match group.is_key {
            // The directory chooses the members of a key.
            Some(true) => "run a further host, which takes the key after `evict_after`",
            _ => &format!("retire it with {remove}"),
        };
        let advice = match only_lag {
            true => "keep all voters running until it has caught up",
            false => &format!("bring it back, or {otherwise}"),
        };
        let remedy = &format!("{advice}; {}", details(subject));
        let alert = match group.spare {
            Some(0) => Alert::NoVoterToSpare,
            _ => Alert::VoterMissing,
        };
        Some(
            subject
                .risk(Code::VoterMissing, cause, remedy)
                .raising(alert),
        )
    } else if group.spare == Some(0) && group.voters.len() < status.founders {
        let remedy = "start further members, until three vote";
        let risk = subject.risk(Code::TooFewVoters, spare, remedy);
        Some(risk.raising(Alert::NoVoterToSpare))
    } else {
        None
    }
}

/// The members that cannot keep up with the writes of this leader.
fn slow_followers(subject: &Subject, facts: &GroupFacts) -> Vec<Problem> {
    const CAUSE: &str = " cannot keep up with the writes, and has needed a snapshot to catch up";
    const REMEDY: &str = "give that member a faster link or disk, or write less";
    let slow = facts
        .position()
        .into_iter()
        .flat_map(|position| &position.slow_followers);
    slow.map(|member| Sentence::about("member ", member.peer, CAUSE))
        .map(|cause| subject.risk(Code::MemberLags, cause, REMEDY))
        .collect()
}

/// This fault leaves the node ready, because finishing the deployment is one of the ways to end it.
fn rejected_calls(subject: &Subject, facts: &GroupFacts) -> Option<Problem> {
    let method = facts.unfit_method.as_ref()?;
    let cause = format!(
        "calls of `{method}` are rejected, because they do not fit the group's present schema"
    );
    let upgrade = suggest("group upgrade {}", &[&subject.name]);
    let remedy = format!(
        "finish the deployment and switch with {upgrade}, or roll back; a program can check `when().schema_in_force()` before it uses new fields"
    );
    Some(subject.fault(Code::CallsRejected, cause, &remedy))
}

/// The callers that have a session are still served, so a full table blocks no readiness.
fn filling_sessions(subject: &Subject, open: u64) -> Option<Problem> {
    const REMEDY: &str = "let each caller clone one client, and end their nodes with `shutdown`; an unused session expires after an hour";
    let limit = MAX_SESSIONS as u64;
    if open >= limit {
        let cause = format!("all {limit} sessions are open, so new callers get `Busy`");
        return Some(subject.fault(Code::SessionsFilling, cause, REMEDY));
    }
    (open >= limit / 4).then(|| {
        let cause = format!("at least a quarter of its {limit} sessions are open");
        subject.risk(Code::SessionsFilling, cause, REMEDY)
    })
}

fn timer_loop(subject: &Subject, method: &str) -> Problem {
    let cause = format!("the timer `{method}` keeps being set to a time that has passed");
    let timers = suggest("group timers {}", &[&subject.name]);
    let remedy =
        format!("find its key with {timers}, and let the program cancel it or set a later time");
    subject.risk(Code::TimerLoop, cause, &remedy)
}

fn slow_clone(group: &Subject, time: Duration) -> Option<Problem> {
    /// A longer pause is about to take a member offline.
    const SLOW: Duration = Duration::from_millis(500);
    (time >= SLOW).then(|| {
        let cause = format!("a clone of its state takes {time:.1?}, and commands wait meanwhile");
        let remedy = "keep large collections in a store, or in the persistent types of `imbl`";
        group.risk(Code::CloneSlow, cause, remedy)
    })
}

/// The directory of a keyed group reports this risk for all its keys.
pub(super) fn optional_key(facts: &GroupFacts) -> Option<Problem> {
    (facts.has_optional_proof && family_of(facts).is_none()).then(|| {
        Subject::new(Kind::Group, &facts.name).risk(
            Code::GroupOpen,
            "the group is open to nodes without its key",
            "once all nodes have the final `key`, remove `also_accept_key`",
        )
    })
}

/// The risk that the loss of one zone stops a group of several voters. A group within one zone is not meant to survive that.
pub(super) fn crowded_zone(facts: &GroupFacts) -> Option<Problem> {
    let zones = &facts.zones;
    let all = facts.status.membership.as_ref()?.voters.len();
    let count = |zone| (zones.iter().filter(|other| *other == zone).count(), zone);
    let (held, zone) = zones.iter().map(count).max()?;
    (facts.spans_zones && all > 1 && held > all / 2).then(|| {
        Subject::new(Kind::Group, &facts.name).risk(
            Code::ZoneCrowded,
            format!(
                "zone `{}` holds {held} of {all} voters, so its loss stops the group",
                escaped(zone)
            ),
            "run equally many members in each of three zones, and give every member its zone",
        )
    })
}

/// A cause counts its events, so that a further event is a further problem.
pub(super) fn incidents(subject: &Subject, facts: &GroupFacts) -> Vec<Problem> {
    let status = &facts.status;
    let mut found = Vec::new();
    if let (count @ 1.., latest) = &status.incidents.harmful_differences
        && status.problems.open_difference().is_none()
    {
        let cause = Sentence::decode(&format!("replicas have differed {count} time(s): {latest}"));
        let verify = suggest("group verify {}", &[&subject.name]);
        let remedy = &format!(
            "finish any deployment or roll it back, or else make the commands deterministic; compare the members with {verify}"
        );
        found.push(
            subject
                .fault(Code::ReplicasDiffered, cause, remedy)
                .raising(Alert::ReplicasDiffer),
        );
    }
    if let (count @ 1.., latest) = &status.incidents.lost_commands {
        let cause = Sentence::decode(&format!("commands were lost {count} time(s): {latest}"));
        let fault = subject.fault(Code::CommandsLost, cause, "check the application's data");
        found.push(fault.raising(Alert::CommandsLost));
    }
    for (outbox, (first, last)) in &facts.early_sends {
        let cause = format!(
            "the outbox `{outbox}` has dropped the messages of versions {first} to {last}, because it opens only at the switch"
        );
        let upgrade = suggest("group upgrade {}", &[&subject.name]);
        let remedy = &format!(
            "finish the deployment, switch with {upgrade}, and make up for those messages; a command can ask `Outbox::is_open` first"
        );
        found.push(subject.fault(Code::MessagesDropped, cause, remedy));
    }
    let mut add = |code, cause: String, remedy| {
        found.push(subject.risk(code, cause, remedy).raising(Alert::Incident))
    };
    if let (count @ 1.., latest) = &status.incidents.timer_panics {
        let method = &latest.method;
        add(
            Code::TimerPanicked,
            format!("{count} timer(s) have panicked, and were dropped; the latest is `{method}`"),
            "find the keys and the panics in the node's log, and set those timers again",
        );
    }
    let rewritten = facts
        .replica
        .as_ref()
        .map_or(0, |replica| replica.damaged_snapshots);
    let count = status.incidents.damaged_snapshots.saturating_add(rewritten);
    if count > 0 && !matches!(status.unavailable, Some(Unavailable::Storage { .. })) {
        add(
            Code::FileDamaged,
            format!("a snapshot was found damaged {count} time(s)"),
            "check the disk",
        );
    }
    if !status.incidents.unfenced.is_empty() {
        let cause = format!(
            "recovery {} could not fence all former voters, which may still acknowledge commands",
            status.incidents.refounded
        );
        add(Code::VotersUnfenced, cause, "keep those nodes stopped");
    }
    found
}

#[cfg(test)]
mod tests {
    use mosaik_base::status::Severity;

    use super::*;

    #[test]
    fn filling_sessions_are_a_risk_and_then_a_fault() {
        let subject = Subject::new(Kind::Group, "shop");
        for (sessions, expected) in [
            (16_383, None),
            (16_384, Some(Severity::Risk)),
            (65_535, Some(Severity::Risk)),
            (65_536, Some(Severity::Fault)),
        ] {
            let found = filling_sessions(&subject, sessions);
            assert_eq!(
                found.map(|problem| problem.severity),
                expected,
                "{sessions}"
            );
        }
    }
}
