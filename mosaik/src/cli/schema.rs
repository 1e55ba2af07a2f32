//! `mosaik schema` and `mosaik group upgrade`: print, compare and switch schemas.

use std::{cell::Cell, collections::BTreeSet, path::Path};

use anyhow::{Context as _, ensure};
use mosaik_base::{
    compact::{Order as _, VecMap},
    id::{
        GroupId, TOPIC_PREFIX, TopicId,
        keyed::{directory_name, group_name},
    },
    schema::Schema,
};
use mosaik_net::declare::{Described, Description, Place};
use mosaik_services::DynamicMethod;

use super::{
    args::{self, SchemaAction},
    keyed::{self, Family},
    names, node,
    output::{note, print, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::announced,
};
use crate::{
    collections::outline::Outline,
    dynamic::{methods_of, servers_of},
    groups::{GroupReport, Upgrade, UpgradeError},
    keyed::KeyPhase,
    network::{Network, ProgramSchemas},
    topics::{backup::is_topic, operator::Operator},
};

pub(super) async fn run(args: args::Schema, interrupt: &Interrupt) -> anyhow::Result<End> {
    if let Some(SchemaAction::Diff {
        deployed,
        next,
        dropping,
        accepting,
    }) = &args.action
    {
        return diff(&read(deployed)?, &read(next)?, dropping, accepting);
    }
    let name = args
        .subject
        .context("give the name of a topic or a group")?;
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let mut texts = of_topic(&network, &name).await;
        texts.extend(Box::pin(of_durable_topic(&network, &name)).await);
        if let Ok(report) = network.groups().report(&name).await {
            texts.extend(of_group(&network, &report).await?);
            if args.arguments {
                let description = network
                    .description_for_output(None, Described::Group, &name)
                    .await;
                texts.extend(arguments(&description));
            }
        }
        match of_service(&network, &name).await {
            Ok(methods) => texts.extend(methods),
            Err(error) if texts.is_empty() => return Err(error),
            Err(error) => note(error),
        }
        if texts.is_empty() {
            keyed::check_name(&network, &name)?;
        }
        ensure!(
            !texts.is_empty(),
            "no live peer describes a topic or a group `{name}`, or serves a service of that name"
        );
        print(texts.join("\n\n").lines().map(printable))?;
        Ok(End::Done)
    })
    .await
}

fn diff(
    deployed: &ProgramSchemas,
    next: &ProgramSchemas,
    dropping: &[String],
    accepting: &[String],
) -> anyhow::Result<End> {
    let mut diff = deployed.diff(next);
    for name in dropping {
        diff = diff.dropping(name);
    }
    for leaf in accepting {
        diff = diff.accepting(leaf);
    }
    print(diff.to_string().lines().map(printable))?;
    if deployed.lacks_options() != next.lacks_options() {
        note(
            "the options are not compared, because one file is from mosaik 0.1.3 or older; edit options in a separate deployment",
        );
    }
    ensure!(diff.fits(), "the programs do not fit");
    Ok(End::Done)
}

/// Describes the state and the commands of a group, and then its collections or its queries and event.
async fn of_group(network: &Network, report: &GroupReport) -> anyhow::Result<Vec<String>> {
    let groups = network.groups();
    let name = &report.name;
    let schema = groups.schema_of(report).await?;
    let mut texts = vec![format!("// group `{name}`, {schema}\n\n{}", schema.types)];
    let member = report.best().ok_or(UpgradeError::NoLeader)?.peer;
    let written = groups.written_types(report.id, member).await?;
    if written.is_store() {
        let lines: Vec<_> = Outline::of(&written).iter().map(one_line).collect();
        texts.push(format!("// the collections\n{}", lines.join("\n")));
        return Ok(texts);
    }
    match groups.running_types(report.id, member).await {
        Ok((running, event)) => {
            let queries = running.methods().filter(|method| !method.is_command);
            let mut queries: Vec<_> = queries
                .map(|query| method("query", query.name, query.takes, query.returns))
                .collect();
            queries.order();
            texts.extend(queries);
            texts.extend(event.map(|event| format!("// the event\n{}", one_line(&event.schema))));
        }
        Err(why) => note(format_args!(
            "{} does not describe the queries and the event: {}",
            member.short(),
            printable(&why.to_string())
        )),
    }
    Ok(texts)
}

/// Lists the methods of a group with the names of their arguments.
fn arguments(description: &Description) -> Option<String> {
    let mut lines = Vec::new();
    for (method, arguments) in &description.methods {
        let call = format!("{method}({})", arguments.names.join(", "));
        lines.push(one_line(&match &arguments.once {
            Some(key) => format!("{call}, once for each `{key}`"),
            None => call,
        }));
    }
    (!lines.is_empty()).then(|| format!("// the arguments\n{}", lines.join("\n")))
}

/// Describes the type that a storing node declares. If no node does, describes the types of the stored messages.
async fn of_durable_topic(network: &Network, name: &str) -> Option<String> {
    let group = format!("{TOPIC_PREFIX}{name}");
    let id = GroupId::from_name(&group);
    let catalog = network.discovery().catalog();
    let has_member = catalog.iter().any(|entry| entry.group(id).is_some());
    if !has_member || is_topic(network.groups(), &group).await == Some(false) {
        return None;
    }
    let description = network
        .description_for_output(None, Described::Topic, name)
        .await;
    let mut lines = vec![match &description.key_field {
        Some(field) => format!(
            "// durable topic `{name}`, with the key `{}`",
            one_line(field)
        ),
        None => format!("// durable topic `{name}`"),
    }];
    match description.datum() {
        Some(message) => lines.push(one_line(&message.outlined())),
        None => match Operator::new(network.groups()).get(name).await {
            Ok(topic) => lines.extend(
                topic
                    .schemas
                    .iter()
                    .map(|stored| one_line(&stored.definition)),
            ),
            Err(why) => note(format_args!(
                "the topic's types are unknown: {}",
                one_line(&why)
            )),
        },
    }
    Some(lines.join("\n"))
}

/// Describes the methods of a service. Fails only if the name has servers, and none of them answers.
async fn of_service(network: &Network, name: &str) -> anyhow::Result<Vec<String>> {
    let servers = servers_of(network, name);
    if servers.is_empty() {
        return Ok(Vec::new());
    }
    let (server, methods) = methods_of(network, name, &servers, None).await?;
    let head = names::after_lines(&format!(
        "// service `{name}`, as {} serves it",
        server.short()
    ));
    let has_json = |served: &DynamicMethod| served.takes.is_json() || served.returns.is_json();
    let description = match methods.iter().any(has_json) {
        true => {
            network
                .description_for_output(Some(server), Described::Service, name)
                .await
        }
        false => Description::default(),
    };
    let methods = methods.iter().map(|served| {
        let kind = if served.signature.is_stream {
            "streaming method"
        } else {
            "method"
        };
        let name = &served.signature.name;
        let takes = description.apply(&Place::Takes(name.clone()), &served.takes);
        let returns = description.apply(&Place::Returns(name.clone()), &served.returns);
        method(kind, name, &takes, &returns)
    });
    Ok(std::iter::once(head).chain(methods).collect())
}

fn method(kind: &str, name: &str, takes: &Schema, returns: &Schema) -> String {
    let name = printable(name);
    let takes = one_line(&takes.outlined());
    let returns = one_line(&returns.outlined());
    format!(
        "// what the {kind} `{name}` takes\n{takes}\n\n// what the {kind} `{name}` returns\n{returns}"
    )
}

/// Escapes a text with a peer's names, which could otherwise forge lines.
fn one_line(text: &impl ToString) -> String {
    printable(&text.to_string()).into_owned()
}

/// Describes each version of a topic's type, with its producers.
async fn of_topic(network: &Network, name: &str) -> Vec<String> {
    let mut versions = VecMap::<_, Vec<_>>::new();
    let catalog = network.discovery().catalog();
    for entry in catalog
        .iter()
        .filter(|entry| entry.produces(TopicId::from_name(name)).is_some())
    {
        let peer = entry.peer().short().to_string();
        match network.streams().describe(entry.peer(), name).await {
            Ok(described) => {
                let types = match described.schema {
                    Some(schema) if schema.is_json() => {
                        let asked = network.description_for_output(
                            Some(entry.peer()),
                            Described::Topic,
                            name,
                        );
                        asked.await.apply(&Place::Datum, &schema).outlined()
                    }
                    Some(schema) => schema.to_string(),
                    None => "// no schema".into(),
                };
                versions.entry(types).or_default().push(peer);
            }
            Err(error) => note(format_args!("{peer}: {error}")),
        }
    }
    versions
        .iter()
        .map(|(types, peers)| {
            format!(
                "// topic `{name}`, produced by {}\n{types}",
                peers.join(", ")
            )
        })
        .collect()
}

pub(super) async fn upgrade(args: args::Upgrade, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        if keyed::means_all_keys(&network, &args.group) {
            Box::pin(upgrade_family(&network, &args)).await?;
        } else {
            upgrade_one(&network, &args, &args.group).await?;
        }
        Ok(End::Done)
    })
    .await
}

/// The keys are listed after the directory's order, so each key is either listed or takes the order from the directory.
/// A switch cannot be undone, so the directory switches only once the known keys have.
async fn upgrade_family(network: &Network, args: &args::Upgrade) -> anyhow::Result<()> {
    let family = &Family::new(network, &args.group, args.key.get(), None);
    let directory = directory_name(family.name);
    let order_directory = async |order| {
        let ordered = network
            .groups()
            .upgrade(&directory, order, args.key.get())
            .await;
        ordered.with_context(|| format!("`{}` did not take the order", printable(&directory)))
    };
    let (order, _) = order_of(args);
    let mut done = None;
    if order != Upgrade::Now {
        // Unlike an order, this call waits for the directory's leader.
        family
            .operator
            .list()
            .await
            .with_context(|| family.unlisted())?;
        order_directory(order).await?;
    } else {
        let has_switched = upgrade_keys(network, args, family, &mut done).await?;
        order_directory(order).await?;
        if has_switched {
            // A directory that has never recorded the older types has no switch to end its hold.
            order_directory(Upgrade::Release).await?;
        }
    }
    upgrade_keys(network, args, family, &mut done)
        .await
        .map(drop)
}

/// Gives the order to the keys that are not in `done`, and adds them. Returns whether a key has switched.
async fn upgrade_keys(
    network: &Network,
    args: &args::Upgrade,
    family: &Family<'_>,
    done: &mut Option<BTreeSet<String>>,
) -> anyhow::Result<bool> {
    // The founders of a planned key may have read the directory before the order.
    let keys = family.operator.list().await;
    let planned: VecMap<_, _> = keys
        .with_context(|| family.unlisted())?
        .into_iter()
        .filter(|info| info.phase == KeyPhase::Planned && !info.exists)
        .map(|info| (group_name(family.name, &info.key), info.key))
        .collect();
    let mut groups = family.listed().await?;
    groups.extend(planned.keys().cloned());
    if let Some(done) = done {
        groups.retain(|group| !done.contains(group));
        if groups.is_empty() {
            return Ok(false);
        }
    }
    done.get_or_insert_default().extend(groups.iter().cloned());
    let has_switched = Cell::new(false);
    let upgrade = async |group: &str| {
        if let Some(key) = planned.get(group) {
            family.operator.create(key).await?;
        }
        // If the key does not answer, the order says why.
        let before = network.groups().schema(group).await;
        let number = upgrade_one(network, args, group).await?;
        if before.is_ok_and(|before| before.number < number) {
            has_switched.set(true);
        }
        anyhow::Ok(())
    };
    family
        .each(&groups, &|group| Box::pin(upgrade(group)))
        .await?;
    Ok(has_switched.get())
}

/// Returns the order, and the end of the line that confirms it.
fn order_of(args: &args::Upgrade) -> (Upgrade, &'static str) {
    match (args.hold, args.release) {
        (true, _) => (Upgrade::Hold, ", and holds the next switch back"),
        (_, true) => (Upgrade::Release, ", and may switch by itself"),
        _ => (Upgrade::Now, ", and no member has newer types"),
    }
}

/// Returns the number of the schema afterwards.
async fn upgrade_one(network: &Network, args: &args::Upgrade, group: &str) -> anyhow::Result<u32> {
    let (order, effect) = order_of(args);
    keyed::check_name(network, group)?;
    let ordered = network
        .groups()
        .upgrade_and_list(group, order, args.key.get());
    let what = format!("the leader of `{group}` to carry out the order");
    let (number, early) = announced(what, ordered).await?;
    for values in early {
        note(format_args!("{}", values.after_switch()));
    }
    note(format_args!(
        "`{}` writes schema {number}{effect}",
        printable(group)
    ));
    Ok(number)
}

fn read(path: &Path) -> anyhow::Result<ProgramSchemas> {
    let context = || format!("cannot read {}", path.display());
    ProgramSchemas::decode(&std::fs::read(path).with_context(context)?).with_context(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_line_ends_add_no_lines() {
        let schema = Schema::trace::<u8>().unwrap();
        let text = method("query", "c\nd", &schema, &schema);
        assert_eq!(text.lines().count(), 5, "{text}");
    }
}
