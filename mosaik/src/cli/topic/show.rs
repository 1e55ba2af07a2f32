//! `mosaik topic list`, `show` and `verify`.

use std::{ops::RangeInclusive, time::Duration};

use anyhow::ensure;
use futures::{StreamExt as _, stream};
use mosaik_base::{
    compact::VecSet,
    status::{suggest, text::escaped},
};
use serde::Serialize;
use serde_json::json;

use super::units::{size, span};
use crate::{
    cli::{
        admission, names,
        output::{note, print},
        watcher,
    },
    network::Network,
    topics::{
        backup::is_topic,
        operator::{GROUP_PREFIX, MemberFiles, MemberView, Operator, TopicLimits, TopicView},
    },
};

/// The number of topics that are asked at a time.
const MAX_ASKED: usize = 32;

pub(super) async fn list(
    network: &Network,
    operator: &Operator,
    answer_time: Duration,
    json: bool,
) -> anyhow::Result<()> {
    let survey = watcher::survey(network, answer_time).await;
    ensure!(
        !survey.nodes.is_empty() && !admission::is_locked_out(network).await,
        "no node was found\n{}",
        network.explain()
    );
    let groups = survey.nodes.iter().flat_map(|node| &node.offers.groups);
    let groups: VecSet<&str> = groups.map(String::as_str).collect();
    let kinds = stream::iter(groups).map(|group| async move {
        // A group whose members are silent may be a topic, so its failure is shown.
        let is_plain = is_topic(network.groups(), group).await == Some(false);
        if is_plain {
            return None;
        }
        group.strip_prefix(GROUP_PREFIX)
    });
    let topics: Vec<&str> = kinds
        .buffered(MAX_ASKED)
        .filter_map(std::future::ready)
        .collect()
        .await;
    if topics.is_empty() {
        note("no durable topic was found");
    }
    let mut views = stream::iter(topics)
        .map(|topic| async move { (topic, operator.get(topic).await) })
        .buffered(MAX_ASKED);
    let mut failed = 0;
    while let Some((topic, view)) = views.next().await {
        match view {
            Ok(view) => print([line(json, &view, &headline(&view))])?,
            Err(error) => {
                note(escaped(&format!("`{topic}`: {error}")));
                failed += 1;
            }
        }
    }
    ensure!(
        failed == 0,
        "the list lacks {failed} topic(s); `mosaik status` needs no key and no quorum"
    );
    Ok(())
}

pub(super) async fn topic(operator: &Operator, topic: &str, json: bool) -> anyhow::Result<()> {
    let view = operator.get(topic).await?;
    let members = operator.members(topic).await?;
    let mut postponed = Vec::new();
    if view.shares.iter().any(|share| share.open > 0) {
        match operator.postponed(topic).await {
            Ok(shares) => postponed = shares,
            Err(error) => note(escaped(&format!("the postponed jobs are unknown: {error}"))),
        }
    }
    if json {
        let mut object = json!(view);
        object["members"] = json!(members);
        if !postponed.is_empty() {
            object["postponed"] = json!(postponed);
        }
        return print([object.to_string()]);
    }
    let mut rows = vec![
        ("limits", limits(view.limits)),
        ("start", view.start.to_string()),
        ("end", view.end.to_string()),
        ("segments", view.segments.to_string()),
    ];
    if !view.lost.is_empty() {
        rows.push(("lost", offsets(&view.lost)));
    }
    if view.delayed > 0 {
        rows.push((
            "delayed",
            format!("{} message(s), {}", view.delayed, size(view.delayed_bytes)),
        ));
    }
    for consumer in &view.consumers {
        rows.push((
            "consumer",
            format!(
                "{}: at offset {}, {} behind",
                consumer.name,
                consumer.position.offset(),
                consumer.lag
            ),
        ));
    }
    for share in &view.shares {
        let pause = if share.is_paused_by_operator {
            "; paused by an operator"
        } else if share.is_paused {
            "; paused by its dead letters"
        } else {
            ""
        };
        rows.push((
            "share",
            format!(
                "{}: {} open, {} dead letter(s), {} missed{pause}",
                share.name, share.open, share.dead_letters, share.missed
            ),
        ));
    }
    for delay in &postponed {
        let secs = delay.due_in_millis.div_ceil(1000);
        let text = format!(
            "{}: {} job(s), the next is due in {secs} s",
            delay.share, delay.jobs
        );
        rows.push(("postponed", text));
    }
    rows.extend(members.iter().map(|replica| {
        (
            if replica.is_voter { "voter" } else { "learner" },
            member(replica, files),
        )
    }));
    for schema in &view.schemas {
        let keys = if schema.has_key { ", with keys" } else { "" };
        rows.push((
            "schema",
            format!("last used at offset {}{keys}", schema.last_offset),
        ));
        rows.extend(schema.definition.lines().map(|line| ("", line.into())));
    }
    let rows = rows
        .iter()
        .map(|(label, text)| format!("  {label:<9} {text}"));
    print(
        [headline(&view)]
            .into_iter()
            .chain(rows)
            .map(|line| escaped(&line)),
    )
}

pub(super) async fn verify(operator: &Operator, topic: &str, json: bool) -> anyhow::Result<()> {
    let members = operator.verify(topic).await?;
    print(members.iter().map(|replica| {
        let text = member(replica, |check| match check.bad.len() {
            0 => format!("{} sound file(s)", check.sound),
            bad => format!(
                "{} sound file(s), and {bad} damaged or absent, with {}",
                check.sound,
                offsets(&check.bad)
            ),
        });
        line(json, replica, &text)
    }))?;
    let checks = || members.iter().filter_map(|member| member.answer.as_ref());
    ensure!(
        checks().all(|check| check.bad.is_empty()),
        "files are damaged or absent; the members now fetch those of which a sound copy exists, and {} names the rest",
        suggest("topic show {}", &[topic])
    );
    ensure!(
        checks().count() == members.len(),
        "not all members were checked"
    );
    Ok(())
}

pub(super) fn line(json: bool, value: &impl Serialize, text: &str) -> String {
    if json {
        json!(value).to_string()
    } else {
        escaped(text)
    }
}

pub(super) fn limits(limits: TopicLimits) -> String {
    let lag = if limits.keeps_unread {
        "block"
    } else {
        "drop-oldest"
    };
    format!(
        "retain {}, retain-bytes {}, remember {}, lag {lag}",
        span(limits.retain_millis),
        size(limits.retain_bytes),
        span(limits.remember_millis)
    )
}

/// Joins the segments that follow each other.
pub(super) fn offsets(segments: &[RangeInclusive<u64>]) -> String {
    let runs = segments.chunk_by(|a, b| a.end().saturating_add(1) == *b.start());
    let runs: Vec<_> = runs
        .map(|run| format!("{} to {}", run[0].start(), run[run.len() - 1].end()))
        .collect();
    format!("offsets {}", runs.join(", "))
}

fn headline(view: &TopicView) -> String {
    let mut line = format!(
        "{}: {} message(s), {} of {}, {} consumer(s), {} share(s), {} dead letter(s)",
        view.topic,
        view.datums,
        size(view.bytes),
        size(view.limits.retain_bytes),
        view.consumers.len(),
        view.shares.len(),
        view.shares
            .iter()
            .map(|share| share.dead_letters)
            .sum::<usize>()
    );
    line.extend(
        view.stall
            .as_ref()
            .map(|why| format!("; takes no messages: {why}")),
    );
    line
}

fn member<T>(member: &MemberView<T>, describe: fn(&T) -> String) -> String {
    let silent = || format!("no report: {}", member.error.as_deref().unwrap_or_default());
    format!(
        "{}: {}",
        names::known().label(member.peer),
        member.answer.as_ref().map_or_else(silent, describe)
    )
}

fn files(files: &MemberFiles) -> String {
    let mut text = match (files.missing, files.is_complete) {
        (0, true) => "has all segments".into(),
        (0, false) => "is catching up".into(),
        (missing, _) => format!("lacks {missing} segment(s)"),
    };
    if !files.nowhere.is_empty() {
        text += &format!("; no member has {}", offsets(&files.nowhere));
    }
    if files.damaged > 0 {
        text += &format!(
            "; {} file(s) were damaged or gone since its start",
            files.damaged
        );
    }
    if files.foreign > 0 {
        text += &format!("; {} foreign file(s)", files.foreign);
    }
    text.extend(
        files
            .trouble
            .as_ref()
            .map(|why| format!("; cannot write: {why}")),
    );
    text
}
