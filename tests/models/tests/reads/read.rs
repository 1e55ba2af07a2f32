//! The rules by which a leader serves a read.
//!
//! A member confirms a read if it holds the leader's vote at some time after the read has arrived. That covers both the
//! answer to a probe and the vote that a follower sends with its own request. Terms only rise, so such a member had no later
//! term when the read arrived. The model lets all those members confirm, which includes every choice and timing of probes.
//!
//! A published or remembered value is modelled with its longest lag: it still has the value of the founding.

use crate::{
    Flaw, Scenario, Set,
    group::{Group, Log, MAX_PAIRED, Member, Role, Stage, is_majority},
};

/// Whether a member, as it is when the read arrives, may confirm the leader of `term`.
pub(crate) fn confirms(member: &Member, term: u8, scenario: &Scenario) -> bool {
    if member.role == Role::Gone && scenario.flaw != Some(Flaw::NoCharterCheck) {
        return false;
    }
    member.term <= term || (scenario.flaw == Some(Flaw::PublishedVote) && term == 1)
}

/// The log from which the pending read is served, if its leader looks at its own state now.
pub(crate) fn served(group: &Group, scenario: &Scenario) -> Option<Log> {
    let term = group.read?;
    let members = match scenario.flaw {
        Some(Flaw::PublishedRole) if !group.members[0].leads_in(1) => Group::founded().members,
        _ => group.members,
    };
    let number = members.iter().position(|member| member.leads_in(term))?;
    let log = members[number].log;
    let committed = log.prefix(members[number].commit_index);
    if committed.last_term() != term && scenario.flaw != Some(Flaw::NoFirstEntry) {
        return None;
    }
    let agreed = group.set_of(|member| member.confirms) | 1 << number;
    if !is_confirmed(agreed, log.stage(), scenario) {
        return None;
    }
    let has_outgrown_pairs = [log, committed].iter().all(|log| {
        let voters = log.stage().sole_voters(scenario);
        voters.is_some_and(|voters| voters.count_ones() > MAX_PAIRED)
    });
    let covers_log = scenario.commits_early
        && !has_outgrown_pairs
        && scenario.flaw != Some(Flaw::OnlyCommitIndex);
    Some(if covers_log { log } else { committed })
}

fn is_confirmed(agreed: Set, stage: Stage, scenario: &Scenario) -> bool {
    match scenario.flaw {
        Some(Flaw::RememberedVoters) => is_majority(agreed, scenario.voters),
        Some(Flaw::OneFollower) => (agreed & scenario.voters).count_ones() >= 2,
        Some(Flaw::OnlyNewVoters) if stage == Stage::Joint => {
            is_majority(agreed, scenario.next_voters)
        }
        _ => stage.is_quorum(agreed, scenario),
    }
}
