//! `mosaik groups` and `mosaik group show`: list a network's groups and their members' reports.

use std::{collections::BTreeSet, fmt::Write as _};

use data_encoding::HEXLOWER;
use mosaik_base::{id::PeerNames, rt, status::suggest};
use serde_json::{Value, json};

use super::{
    args::{Groups, Show},
    keyed, names, node,
    output::{note, print, printable},
    peers::settled,
    signal::{End, Interrupt},
};
use crate::{
    groups::{GroupReport, MemberReport, Part, ReportError, SchemaReport},
    network::Network,
};

pub(super) async fn run(args: Groups, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        list(&network, &args).await?;
        Ok(End::Done)
    })
    .await
}

pub(super) async fn show(args: Show, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        let report = found(&network, &args.group).await?;
        names::learn_members(&network, std::slice::from_ref(&report)).await;
        let schema = network.groups().schema_of(&report).await;
        if args.json {
            let mut json = as_json(&report);
            json["schema"] = schema.map_or(Value::Null, |schema| schema_as_json(&schema));
            print([json.to_string()])?;
            return Ok(End::Done);
        }
        let mut text = String::new();
        report.write(&mut text, &names::known())?;
        match schema {
            Ok(schema) => text = format!("{}\n  {schema}", text.trim_end()),
            Err(why) => note(format_args!("the schema is unknown: {why}")),
        }
        print([text])?;
        Ok(End::Done)
    })
    .await
}

/// Waits for discovery to settle, then fetches the group's report.
async fn found(network: &Network, name: &str) -> anyhow::Result<GroupReport> {
    settled(network).await;
    keyed::check_name(network, name)?;
    Ok(network.groups().report(name).await?)
}

async fn list(network: &Network, args: &Groups) -> anyhow::Result<()> {
    match args.wait {
        Some(wait) => rt::sleep(wait).await,
        None => settled(network).await,
    }
    let catalog = network.discovery().catalog();
    let groups = catalog.iter().flat_map(|entry| {
        let names = entry.groups().iter().map(|info| info.name.clone());
        names.collect::<Vec<_>>()
    });
    let groups: BTreeSet<String> = groups.collect();
    if groups.is_empty() {
        note(format_args!("no group was found\n{}", network.explain()));
        return Ok(());
    }
    let mut reports = Vec::new();
    for name in &groups {
        match network.groups().report(name).await {
            Ok(report) => reports.push(report),
            // All members have left since the catalog was read.
            Err(ReportError::NotFound { .. }) => {}
        }
    }
    names::learn_members(network, &reports).await;
    let mut texts = Vec::new();
    for (index, report) in reports.into_iter().enumerate() {
        let text = if args.json {
            as_json(&report).to_string()
        } else {
            let gap = if index == 0 { "" } else { "\n" };
            format!("{gap}{}", as_text(&report, &names::known()))
        };
        texts.push(text);
    }
    print(texts)
}

fn as_text(report: &GroupReport, names: &PeerNames) -> String {
    let best = report.best();
    let mut text = printable(&report.name).into_owned();
    let known = |value: Option<String>| value.unwrap_or_else(|| "-".into());
    let leader = best.and_then(|best| {
        let leader = best.leader?;
        let term = best.term.map(|term| format!(", term {term}"));
        Some(format!("{leader}{}", term.unwrap_or_default()))
    });
    let lines = [
        ("state", state(best).to_owned()),
        ("leader", known(leader)),
        ("members", members(report)),
        (
            "version",
            known(best.and_then(|best| best.version).map(|v| v.to_string())),
        ),
        (
            "charter",
            known(best.and_then(|best| best.charter).map(hex)),
        ),
        ("mode", known(best.map(mode))),
    ];
    for (name, value) in lines {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\n  {name:<10} {value}");
    }
    if report.charters().len() > 1 {
        let end = suggest("group end --charter ID {}", &[&report.name]);
        text += &format!("\n  the members hold logs of different charters; {end} ends one");
    }
    for part in &report.parts {
        // The reason why a member is sick may mention other nodes.
        let line = names.append_to(&member(report, part));
        let _ = write!(text, "\n  {:<10} {line}", "");
        if let Some(name) = names.get(part.peer) {
            let _ = write!(text, "\n  {:<10}   name: {name}", "");
        }
    }
    for place in best.iter().flat_map(|best| &best.members) {
        if report.parts.iter().all(|part| part.peer != place.peer) {
            let _ = write!(text, "\n  {:<10} {}", "missing", names.label(place.peer));
        }
    }
    if let Some(best) = best.filter(|best| !best.online) {
        for note in &best.notes {
            let _ = write!(text, "\n  {note}");
        }
    }
    text
}

fn state(best: Option<&MemberReport>) -> &'static str {
    match best {
        Some(best) if best.online => "online",
        Some(_) => "not online",
        None => "nobody answers",
    }
}

/// Formats the number of voters, learners and other nodes.
fn members(report: &GroupReport) -> String {
    let places = report.best().map(|best| best.members.as_slice());
    let places = places.unwrap_or_default();
    let voters = places.iter().filter(|place| place.voter).count();
    let outside = report.parts.iter().filter(|part| {
        let peer = part.peer;
        !places.iter().any(|place| place.peer == peer)
    });
    format!(
        "{voters} voters, {} learners, {} others",
        places.len() - voters,
        outside.count()
    )
}

/// Formats the status line of one member.
fn member(report: &GroupReport, part: &Part) -> String {
    let mut text = part.peer.to_string();
    let reported = match &part.answer {
        Ok(reported) => reported,
        Err(why) => {
            let _ = write!(text, " does not answer: {why}");
            return text;
        }
    };
    let _ = write!(text, " {}", reported.role);
    if reported.leads() {
        text.push_str(", leads");
    }
    if let Some(why) = reported.sickness() {
        let _ = write!(text, ", {why}");
    } else if let Some(charter) = report.charter_of(reported) {
        let _ = write!(text, ", charter {charter}");
    } else if let Some(behind) = report.behind(&part.peer) {
        let _ = write!(text, ", {behind} behind");
    }
    text
}

fn mode(report: &MemberReport) -> String {
    let mode = match report.durable {
        true => "durable",
        false => "volatile",
    };
    match report.development {
        true => format!("{mode}, development"),
        false => mode.into(),
    }
}

fn hex(epoch: [u8; 16]) -> String {
    HEXLOWER.encode(&epoch)
}

fn as_json(report: &GroupReport) -> Value {
    let best = report.best();
    json!({
        "group": report.name,
        "state": state(best),
        "online": best.is_some_and(|best| best.online),
        "leader": best.and_then(|best| best.leader).map(|leader| leader.to_string()),
        "term": best.and_then(|best| best.term),
        "version": best.and_then(|best| best.version),
        "charter": best.and_then(|best| best.charter).map(hex),
        "durable": best.map(|best| best.durable),
        "development": best.map(|best| best.development),
        "resting": best.map(|best| best.resting),
        "voters": voters(best),
        "names": names_as_json(report),
        "parts": report.parts.iter().map(|part| part_as_json(report, part)).collect::<Vec<_>>(),
    })
}

/// The name of each member and observer, by its id.
fn names_as_json(report: &GroupReport) -> Value {
    let names = names::known();
    let members = report.answers().flat_map(|answer| &answer.members);
    let peers = members
        .map(|member| member.peer)
        .chain(report.parts.iter().map(|part| part.peer));
    peers
        .filter_map(|peer| Some((peer.to_string(), names.get(peer)?)))
        .collect()
}

fn schema_as_json(schema: &SchemaReport) -> Value {
    json!({
        "number": schema.number,
        "revision": schema.revision,
        "id": schema.id,
        "held": schema.is_held,
        "next": schema.next,
        "early": schema.early.iter().map(|values| {
            json!({ "peer": values.peer.to_string(), "path": values.path, "count": values.count })
        }).collect::<Vec<_>>(),
        "waits_for": schema.waits_for.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

fn voters(best: Option<&MemberReport>) -> Vec<String> {
    let places = best.map(|best| best.members.as_slice());
    let places = places.unwrap_or_default().iter();
    let voters = places.filter(|place| place.voter);
    voters.map(|place| place.peer.to_string()).collect()
}

fn part_as_json(report: &GroupReport, part: &Part) -> Value {
    let reported = part.answer.as_ref().ok();
    json!({
        "peer": part.peer.to_string(),
        "writer": part.writer,
        "role": reported.map(|reported| reported.role.to_string()),
        "leads": reported.is_some_and(MemberReport::leads),
        "online": reported.map(|reported| reported.online),
        "version": reported.and_then(|reported| reported.version),
        "behind": report.behind(&part.peer),
        "charter": reported.and_then(|reported| reported.charter).map(hex),
        "notes": reported.map(|reported| &reported.notes),
        "error": part.answer.as_ref().err().map(ToString::to_string),
    })
}
