//! `mosaik group pause` and `unpause`: make a group's timers, leader tasks and outboxes wait, and let them continue.

use std::time::Duration;

use anyhow::Context as _;
use mosaik_base::{
    id::TOPIC_PREFIX,
    status::{Code, suggest},
};

use super::{
    args::Pause,
    each_member::{self, Target},
    node,
    output::{note, printable},
    signal::{End, Interrupt},
    waiting::announced,
    watcher,
};
use crate::network::Network;

pub(super) async fn run(
    args: Pause,
    is_paused: bool,
    interrupt: &Interrupt,
) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    let verb = if is_paused { "pause" } else { "unpause" };
    let order = async |target: Target<'_>| {
        let name = printable(target.name);
        let groups = target.network.groups();
        let ordering = groups.set_paused(target.name, is_paused, target.key);
        let ordered = announced(format!("the leader of `{name}`"), ordering).await;
        ordered.with_context(|| format!("cannot {verb} `{name}`"))
    };
    let end = each_member::run(builder, &args.group, args.key.get(), interrupt, order).await?;
    if matches!(end, End::Done) {
        match is_paused {
            true => note_paused(&args.group),
            // The order is the same whether or not the group was paused.
            false => note(format_args!("`{}` is not paused", printable(&args.group))),
        }
    }
    Ok(end)
}

/// Names those of `groups` that are paused. An import keeps an earlier pause, which the operator may have forgotten.
pub(super) async fn note_each_paused(network: &Network, groups: &[&str], answer_time: Duration) {
    let survey = Box::pin(watcher::survey(network, answer_time)).await;
    let problems = survey
        .statuses()
        .flat_map(|(_, status)| &status.health.problems);
    let pauses = Vec::from_iter(problems.filter(|problem| problem.code == Code::GroupPaused));
    for group in groups {
        if pauses.iter().any(|pause| pause.subject.name == *group) {
            note_paused(group);
        }
    }
}

pub(super) fn note_paused(group: &str) {
    let unpause = suggest("group unpause {}", &[group]);
    let waiting = match group.starts_with(TOPIC_PREFIX) {
        true => "delayed messages, queues and retention",
        false => "timers, leader tasks and outboxes",
    };
    note(printable(&format!(
        "`{group}` is paused, so its {waiting} wait for {unpause}"
    )));
}
