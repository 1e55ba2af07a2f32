//! Prints statuses and explanations as text or JSON.

use std::{fmt::Write as _, time::Duration};

use anyhow::{Context as _, bail};
use mosaik_base::{
    compact::VecMap,
    rt,
    status::text::{escaped, escaped_lines},
};
use serde_json::{Value, json};

use super::tables::{self, Order, Table};
use crate::{
    cli::{
        admission,
        output::{Output, Reader},
        roster::{Roster, take_goodbyes},
        signal::End,
        watcher,
    },
    insight::{self, Survey},
    network::Network,
};

/// The rows of each table, and the problems, that `status` prints without `--all`.
const MAX_ROWS: usize = 15;
/// The time that a node has for its explanation, unless `--timeout` is longer.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two surveys of a live view.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn status(
    network: &Network,
    limit: Duration,
    all: bool,
    json: bool,
) -> anyhow::Result<End> {
    let survey = nonempty_survey(network, limit).await?;
    let rows = if all { usize::MAX } else { MAX_ROWS };
    let text = if json {
        as_json(&survey).to_string()
    } else {
        as_text(&survey, rows)
    };
    // A closed pipe is not an error.
    let _ = print(&text)?;
    match survey.problems().len() {
        0 => Ok(End::Done),
        count => bail!("the network has {count} problem(s)"),
    }
}

/// Fails unless the node is known to be dispensable.
pub(super) async fn may_stop(
    network: &Network,
    asked: &str,
    limit: Duration,
    json: bool,
) -> anyhow::Result<End> {
    // The first answers age during the search, so the nodes are asked again.
    nonempty_survey(network, limit).await?;
    let survey = network.survey(limit).await;
    let peer = watcher::find(&survey, asked)?;
    let name = survey.name_of(peer);
    let mut reasons = survey.needed_for(peer);
    let is_id = asked.len() >= watcher::MIN_PREFIX
        && peer.to_string().starts_with(&asked.to_ascii_lowercase());
    if reasons.is_empty() && !is_id && may_have_namesake(&survey, asked) {
        reasons.push("a node that gives no status may have the same name, so give the id".into());
    }
    // A closed pipe is not an error.
    if json {
        let answer = json!({ "peer": peer.to_string(), "name": name, "may_stop": reasons.is_empty(), "needed_for": reasons });
        let _ = print(&answer.to_string())?;
    } else if reasons.is_empty() {
        let _ = print(&format!("{} may stop", escaped(&name)))?;
    }
    if !reasons.is_empty() {
        bail!(
            "{} must not stop: {}",
            escaped(&name),
            escaped(&reasons.join("; "))
        );
    }
    Ok(End::Done)
}

/// Whether a member or a server that gives no status has this name, or an unknown name.
fn may_have_namesake(survey: &Survey, name: &str) -> bool {
    let names = survey.names();
    let groups = survey.statuses().flat_map(|(_, status)| &status.groups);
    let voters = groups
        .flat_map(|group| &group.voters)
        .map(|voter| voter.peer);
    let working = survey
        .nodes
        .iter()
        .filter(|node| !node.offers.groups.is_empty() || !node.offers.services.is_empty());
    let mut peers = working.map(|node| node.peer).chain(voters);
    peers.any(|peer| {
        names.get(peer).is_none_or(|known| known == name)
            && survey.statuses().all(|(node, _)| node.peer != peer)
    })
}

async fn nonempty_survey(network: &Network, limit: Duration) -> anyhow::Result<Survey> {
    let survey = watcher::first_survey(network, limit).await;
    if survey.nodes.is_empty() || admission::is_locked_out(network).await {
        bail!(
            "no node was found\n{}",
            escaped_lines(&network.explain().to_string()).trim_end()
        );
    }
    Ok(survey)
}

/// Prints a survey as JSON at each interval. Its problems include the nodes that have vanished.
pub(super) async fn repeat(network: &Network, limit: Duration) -> anyhow::Result<End> {
    let mut events = network.discovery().events();
    let mut roster = Roster::default();
    loop {
        rt::sleep(INTERVAL).await;
        let survey = watcher::survey(network, limit).await;
        let goodbyes = take_goodbyes(network, &mut events, &survey);
        let complete = roster.complete(&survey, &goodbyes, rt::unix_millis());
        let mut json = as_json(&survey);
        json["problems"] = json!(complete.problems());
        remove_offsets(&mut json["problems"]);
        if print(&json.to_string())? == Reader::Gone {
            return Ok(End::Done);
        }
    }
}

pub(super) async fn explain(
    network: &Network,
    asked: &str,
    limit: Duration,
    json: bool,
) -> anyhow::Result<End> {
    let peer = watcher::resolve(network, asked, limit).await?;
    let failed = || format!("`{}` gives no explanation", escaped(asked));
    if !network.discovery().catalog().contains(&peer) {
        crate::cli::peers::settled(network).await;
    }
    let entry = network.discovery().catalog().get(&peer);
    let entry = entry
        .context("it is not among the live nodes")
        .with_context(failed)?;
    let text = insight::explanation(network.insight(), &entry, limit.max(EXPLAIN_TIMEOUT)).await;
    let text = text
        .map_err(|silence| anyhow::anyhow!(escaped(&silence.to_string())))
        .with_context(failed)?;
    let _ = print(&match json {
        true => json!({ "peer": peer.to_string(), "explanation": text }).to_string(),
        false => escaped_lines(&text),
    })?;
    Ok(End::Done)
}

fn print(text: &str) -> anyhow::Result<Reader> {
    let mut out = Output::new();
    match out.line(text.trim_end().as_bytes())? {
        Reader::There => out.flush(),
        Reader::Gone => Ok(Reader::Gone),
    }
}

pub(super) fn as_json(survey: &Survey) -> Value {
    let mut json = json!({ "problems": survey.problems(), "nodes": survey.nodes });
    remove_offsets(&mut json);
    let mut needs = survey.needs(|_| true);
    for (index, node) in survey.nodes.iter().enumerate() {
        json["nodes"][index]["needed_for"] = needs.remove(&node.peer).into();
    }
    json
}

/// Removes the field that tells other nodes where a cause mentions peers.
fn remove_offsets(json: &mut Value) {
    if let Value::Object(fields) = json {
        fields.retain(|name, _| name != "id_offsets");
        fields.values_mut().for_each(remove_offsets);
    } else if let Value::Array(items) = json {
        items.iter_mut().for_each(remove_offsets);
    }
}

pub(super) fn as_text(survey: &Survey, max_rows: usize) -> String {
    let mut text = tables::headline(survey) + "\n";
    let problems = survey.problems();
    for finding in problems.iter().take(max_rows) {
        let [first, second] = tables::problem_lines(survey, finding);
        let _ = writeln!(text, "\n{first}\n{second}");
    }
    text += &more(problems.len(), max_rows);
    text += &recent_panics(survey, max_rows);
    for mut table in tables::all(survey, None)
        .into_iter()
        .filter(|table| !table.rows.is_empty())
    {
        table.sort(Order::Urgency);
        let count = table.rows.len();
        table.rows.truncate(max_rows);
        let _ = write!(text, "\n{}{}", columns(&table), more(count, max_rows));
    }
    text
}

/// Lists each method that has panicked lately. All replicas run a command, so their counts are not added up.
fn recent_panics(survey: &Survey, max_rows: usize) -> String {
    let mut methods = VecMap::new();
    for panic in survey.statuses().flat_map(|(_, status)| &status.panics) {
        let (count, age) = methods
            .entry((&panic.group, &panic.method))
            .or_insert((0, u64::MAX));
        *count = panic.count.max(*count);
        *age = panic.age_secs.min(*age);
    }
    let mut text = String::new();
    for ((group, method), (count, age)) in methods.iter().take(max_rows) {
        let method = method
            .as_ref()
            .map_or("a command".into(), |name| format!("`{name}`"));
        let line =
            format!("group `{group}`: {method} has panicked {count} time(s), last {age} s ago");
        let _ = writeln!(text, "\npanic  {}", escaped(&line));
    }
    text + more(methods.len(), max_rows).as_str()
}

fn more(count: usize, shown: usize) -> String {
    match count.saturating_sub(shown) {
        0 => String::new(),
        hidden => format!("… and {hidden} more; `--all` prints them\n"),
    }
}

fn columns(table: &Table) -> String {
    let widths = table.widths();
    let mut text = String::new();
    for cells in [&table.headers]
        .into_iter()
        .chain(table.rows.iter().map(|row| &row.cells))
    {
        let padded = cells
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell}{}  ", " ".repeat(width - tables::width(cell))));
        text += padded.collect::<String>().trim_end();
        text.push('\n');
    }
    text
}
