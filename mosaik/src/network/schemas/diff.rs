//! Pairs the names of two programs, and gives a verdict for each name.

use std::{fmt, sync::Arc};

use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
    id::{TOPIC_PREFIX, keyed},
    schema::{FullSchema, Schema, Transcoder},
    status::suggest,
};
use mosaik_net::declare::Place;
use mosaik_services::MethodTypes;
use serde::de::DeserializeOwned;

use super::{
    edits::{Conditional, Confirmation, Verdict},
    program::ProgramSchemas,
    saved::{self, SERVICE_PREFIX, SavedGroup, SavedOutlines, SavedService, SavedTopic},
};
use crate::groups::GroupTypes;

/// The result of [`ProgramSchemas::diff`]. Displays one line for each group, store, topic and method.
#[derive(Clone, Debug)]
pub struct SchemaDiff {
    lines: Vec<(String, Finding)>,
    dropped: Vec<String>,
    accepted: Vec<String>,
}

#[derive(Clone, Debug)]
enum Finding {
    Compared(Verdict),
    Vanished(Vanished),
    /// A service or a method that only the deployed program has.
    Unserved {
        /// The name for [`SchemaDiff::dropping`].
        path: String,
        declared_name: String,
    },
}

/// A name that only the deployed program has.
#[derive(Clone, Debug)]
struct Vanished {
    /// The name as it was declared.
    name: String,
    has_data: bool,
    /// An added name with fitting types, which suggests a rename.
    successor: Option<String>,
}

impl SchemaDiff {
    /// Whether the nodes can be replaced one by one, in any order.
    pub fn fits(&self) -> bool {
        let mut verdicts = self.lines.iter().map(|(_, finding)| self.verdict(finding));
        verdicts.all(|verdict| verdict.objections.is_empty())
    }

    /// Confirms that the next program drops this declared name on purpose.
    ///
    /// Otherwise a name that vanishes does not fit if it has data, takes calls, or seems to be renamed.
    /// The name of a method is `service.method`.
    ///
    /// The name of a command is `group.command`. Confirm its removal only if the group has never received that command,
    /// which this comparison cannot see. Otherwise the new members cannot apply the log, and you need `previous`.
    #[must_use]
    pub fn dropping(mut self, name: &str) -> Self {
        self.dropped.push(name.into());
        self
    }

    /// Confirms that a string or a number accepts other values on purpose, as a numbered enum with a new variant does.
    ///
    /// The objection names the `leaf`, such as `Order.kind`.
    ///
    /// This also confirms a new variant in a service's request or response, such as `Side::Short`. Old nodes fail only
    /// the calls that hold the variant, so deploy everywhere before you send it. In a type that travels as JSON, it
    /// confirms any change that affects only some messages, such as a narrower integer.
    #[must_use]
    pub fn accepting(mut self, leaf: &str) -> Self {
        self.accepted.push(leaf.into());
        self
    }

    fn verdict(&self, finding: &Finding) -> Verdict {
        match finding {
            Finding::Compared(verdict) => verdict
                .clone()
                .judge_values(&self.accepted)
                .judge_conditional(&self.dropped, &self.accepted),
            Finding::Vanished(gone) => gone.judge(self.dropped.contains(&gone.name)).into(),
            Finding::Unserved { path, .. } if self.dropped.contains(path) => {
                Ok("removed".into()).into()
            }
            Finding::Unserved { declared_name, .. } => {
                let harm = "the calls of old clients would fail";
                Err(ErrorText::from(vanishes(declared_name, harm))).into()
            }
        }
    }
}

impl fmt::Display for SchemaDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, finding) in &self.lines {
            let Verdict {
                notes, objections, ..
            } = self.verdict(finding);
            match objections.is_empty() {
                true => writeln!(f, "{what} fits: {}", notes.join("; "))?,
                false => writeln!(f, "{what} does not fit: {}", objections.join("; "))?,
            }
        }
        Ok(())
    }
}

impl Vanished {
    fn judge(&self, is_confirmed: bool) -> Result<String, ErrorText> {
        let name = &self.name;
        let mut afterwards = String::new();
        if self.has_data {
            let delete = suggest("delete {}", &[name]);
            afterwards = format!("; once no node runs it, {delete} erases its data");
        }
        let harm: String = match (&self.successor, self.has_data) {
            _ if is_confirmed => return Ok(format!("removed{afterwards}")),
            (None, false) => return Ok("removed".into()),
            (None, true) => "its data would be left behind".into(),
            (Some(new), true) => format!("`{}` would start empty", new.escape_debug()),
            (Some(new), false) => format!("no old node knows `{}`", new.escape_debug()),
        };
        Err(error_text!("{}{afterwards}", vanishes(name, &harm)))
    }
}

fn vanishes(name: &str, harm: &str) -> String {
    format!(
        "the name vanishes, and {harm}; after a rename, declare `name = {name:?}`; to drop the name, confirm it \
         with `--dropping` or `SchemaDiff::dropping`"
    )
}

impl Finding {
    fn unserved(path: &str, declared_name: &str) -> Self {
        Self::Unserved {
            path: path.into(),
            declared_name: declared_name.into(),
        }
    }

    fn plain(note: &str) -> Self {
        Self::Compared(Ok(note.into()).into())
    }
}

impl ProgramSchemas {
    /// Compares this deployed program with the `next` program.
    ///
    /// Options are compared only if both programs have saved them, as members do since mosaik 0.1.4.
    pub fn diff(&self, next: &Self) -> SchemaDiff {
        let mut lines = Vec::new();
        let mut add = |kind: &str, name: &str, found: Result<Finding, ErrorText>| {
            let finding = found.unwrap_or_else(|why| Finding::Compared(Err(why).into()));
            lines.push((format!("{kind} `{}`", name.escape_debug()), finding));
        };
        for name in self.groups.keys().chain(added(&self.groups, &next.groups)) {
            add("group", name, self.diff_group(next, name));
        }
        for name in self.topics.keys().chain(added(&self.topics, &next.topics)) {
            let Some(service) = name.strip_prefix(SERVICE_PREFIX) else {
                add("topic", name, self.diff_topic(next, name));
                continue;
            };
            match (self.service(name), next.service(name)) {
                (Err(why), _) | (_, Err(why)) => add("service", service, Err(why)),
                (Ok(None), _) => add("service", service, Ok(Finding::plain("added"))),
                (_, Ok(None)) => add("service", service, Ok(Finding::unserved(service, service))),
                (Ok(Some(old)), Ok(Some(new))) => {
                    let carriers = [self, next].map(|program| &*program.topics[name]);
                    for method in old.methods.keys().chain(added(&old.methods, &new.methods)) {
                        let path = format!("{service}.{method}");
                        add(
                            "method",
                            &path,
                            diff_method([&old, &new], carriers, &path, method),
                        );
                    }
                }
            }
        }
        SchemaDiff {
            lines,
            dropped: Vec::new(),
            accepted: Vec::new(),
        }
    }

    fn diff_group(&self, next: &Self, name: &str) -> Result<Finding, ErrorText> {
        let Some(old) = self.groups.get(name) else {
            return Ok(Finding::plain("added"));
        };
        if let Some(family) = self.family_of(name) {
            // All keys have the same types. The line of the directory covers the options and the name.
            return Ok(match next.any_key(family) {
                Some(new) => Finding::Compared(compare_groups(family, old, new)),
                None if next.groups.contains_key(&keyed::directory_name(family)) => {
                    return Err("the next program lists no key, so the types cannot be compared; list the group with `with_group`".into());
                }
                None => Finding::plain("removed"),
            });
        }
        let old_options = saved::read::<SavedGroup>(old.state())?;
        let Some(new) = next.groups.get(name) else {
            let twin = keyed::family_of_directory(name)
                .map_or_else(|| keyed::directory_name(name), String::from);
            if added(&self.groups, &next.groups).any(|other| *other == twin) {
                return Err("`per` is added or removed, so the group would start empty; move the data to a group with another name".into());
            }
            return Ok(Finding::Vanished(Vanished {
                name: declared_name(name).into(),
                // A file without options does not tell members from clients.
                has_data: old_options.is_none_or(|options| options.member.is_some()),
                successor: self.successor(next, old),
            }));
        };
        let mut verdict = compare_groups(declared_name(name), old, new);
        if let Some(old) = old_options.and_then(|options| options.member)
            && let Some(new) = saved::read::<SavedGroup>(new.state())?
        {
            match &new.member {
                Some(new) => verdict.compare_members(name, &old, new),
                None => verdict.notes.push(
                    "the program becomes a client, so other nodes must hold the group".into(),
                ),
            }
        }
        Ok(Finding::Compared(verdict))
    }

    fn successor(&self, next: &Self, old: &GroupTypes) -> Option<String> {
        added(&self.groups, &next.groups)
            .filter(|name| next.groups[*name].removed_commands(old).is_empty())
            .find(|name| next.groups[*name].replacing(old).is_ok())
            .map(|name| declared_name(name).into())
    }

    fn service(&self, name: &str) -> Result<Option<SavedService>, ErrorText> {
        saved::read(self.topics.get(name).map(Arc::as_ref))
    }

    fn diff_topic(&self, next: &Self, name: &str) -> Result<Finding, ErrorText> {
        let Some(old) = self.topics.get(name) else {
            return Ok(Finding::plain("added"));
        };
        let group = format!("{TOPIC_PREFIX}{name}");
        let old_options = saved::read::<SavedTopic>(Some(old))?;
        let Some(new) = next.topics.get(name) else {
            // The line of a topic's group covers the name.
            if self.groups.contains_key(&group) {
                return Ok(Finding::plain("removed"));
            }
            let successor = added(&self.topics, &next.topics)
                .find(|other| compare_messages(old, &next.topics[*other]).is_ok());
            return Ok(Finding::Vanished(Vanished {
                name: name.into(),
                has_data: old_options.is_some_and(|options| options.is_durable),
                successor: successor.cloned(),
            }));
        };
        let mut verdict =
            Verdict::from(compare_messages(old, new)).with_values(old.value_changes(new));
        let harms = [
            "new consumers cannot read old producers",
            "deploy the consumers first",
        ];
        let outlines = outlines::<SavedTopic>([old, new])?;
        compare_json(&mut verdict, &outlines, &Place::Datum, &new.schema, harms)?;
        if let (Some(old), Some(new)) = (old_options, saved::read::<SavedTopic>(Some(new))?) {
            verdict.compare_topics(name, &old, &new);
        }
        Ok(Finding::Compared(verdict))
    }
}

fn compare_groups(group: &str, old: &GroupTypes, new: &GroupTypes) -> Verdict {
    let mut verdict = Verdict::from(new.replacing(old));
    for command in new.removed_commands(old) {
        verdict.conditional.push(Conditional {
            confirmation: Confirmation::Dropping,
            name: format!("{group}.{command}"),
            text: format!(
                "the log may hold the removed commands: {command}; a removal needs `previous`, unless the \
                 command has never been sent and no node will send it"
            ),
        });
    }
    verdict.note_json(new.json_places());
    verdict.with_values(new.value_changes(old))
}

/// `carriers` are the entries of the service in the deployed and in the next program.
fn diff_method(
    [old, new]: [&SavedService; 2],
    carriers: [&FullSchema; 2],
    path: &str,
    method: &str,
) -> Result<Finding, ErrorText> {
    let (old, new) = match (old.methods.get(method), new.methods.get(method)) {
        (None, _) => return Ok(Finding::plain("added, so its calls need a new server")),
        (_, None) => return Ok(Finding::unserved(path, method)),
        (Some(old), Some(new)) => (old, new),
    };
    let mut verdict = compare_methods(old, new)
        .unwrap_or_else(|why| Err(why).into())
        .with_values(old.request.value_changes(&new.request))
        .with_values(old.answer.value_changes(&new.answer));
    let outlines = outlines::<SavedService>(carriers)?;
    for (place, new, readers, values) in [
        (
            Place::Takes(method.into()),
            &new.request,
            "servers",
            "requests",
        ),
        (
            Place::Returns(method.into()),
            &new.answer,
            "clients",
            "answers",
        ),
    ] {
        let harms = [
            &*format!("new {readers} cannot read old {values}"),
            &*format!("old {readers} cannot read new {values}"),
        ];
        compare_json(&mut verdict, &outlines, &place, &new.schema, harms)?;
    }
    Ok(Finding::Compared(verdict))
}

fn outlines<T: DeserializeOwned>(
    [old, new]: [&FullSchema; 2],
) -> Result<[SavedOutlines; 2], ErrorText> {
    Ok([
        SavedOutlines::after::<T>(old)?,
        SavedOutlines::after::<T>(new)?,
    ])
}

/// Compares the content of a type that travels as JSON, if both programs have saved its outline, and lists the JSON that
/// is not compared. `harms` says what happens if the next program cannot read the deployed one, and the other way round.
fn compare_json(
    verdict: &mut Verdict,
    [old, new]: &[SavedOutlines; 2],
    place: &Place,
    schema: &Schema,
    harms: [&str; 2],
) -> Result<(), ErrorText> {
    let Some((old, new)) = old.get(place)?.zip(new.get(place)?) else {
        verdict.note_json(schema.json_places());
        return Ok(());
    };
    for (misfits, harm) in [old.misfits(&new), new.misfits(&old)]
        .into_iter()
        .zip(harms)
    {
        for misfit in misfits {
            let text = format!("{harm}: {}", misfit.text);
            match misfit.is_certain {
                true => verdict.objections.push(text),
                // The programs may never send such a value.
                false => verdict.conditional.push(Conditional {
                    confirmation: Confirmation::Accepting,
                    name: misfit.name,
                    text,
                }),
            }
        }
    }
    if old != new {
        verdict.note_changed_json();
    }
    verdict.note_json(new.opaque_places());
    Ok(())
}

fn compare_methods(old: &MethodTypes, new: &MethodTypes) -> Result<Verdict, ErrorText> {
    if old.is_stream != new.is_stream {
        return Err(
            "only one program declares an answer stream; add a method with another name".into(),
        );
    }
    check_codec(&old.request, &new.request)?;
    check_codec(&old.answer, &new.answer)?;
    let mut verdict = Verdict::default();
    let mut note = "unchanged";
    for (old, new, readers, values) in [
        (&old.request, &new.request, "servers", "requests"),
        (&old.answer, &new.answer, "clients", "answers"),
    ] {
        if !old.differs_from(new) && !new.differs_from(old) {
            continue;
        }
        Transcoder::check_reader(old, new)
            .map_err(|why| format!("new {readers} cannot read old {values}: {why}"))?;
        let harm = format!("old {readers} cannot read new {values}");
        for name in added_variants(old, new).map_err(|why| format!("{harm}: {why}"))? {
            verdict.conditional.push(Conditional {
                confirmation: Confirmation::Accepting,
                text: format!("{harm} with `{name}`: deploy all {readers} before you send it"),
                name,
            });
        }
        note = "read by name in both directions; a call that sets an argument needs a server that knows it";
    }
    verdict.notes.push(note.into());
    Ok(verdict)
}

/// Lists the variants that only `new` has. Fails if an old reader cannot read all other values.
fn added_variants(old: &Arc<FullSchema>, new: &Arc<FullSchema>) -> Result<Vec<String>, ErrorText> {
    let transcoder = Transcoder::new(new, old)?;
    transcoder.check_common_variants()?;
    Ok(transcoder.changes().lost_variants.clone())
}

fn compare_messages(old: &Arc<FullSchema>, new: &Arc<FullSchema>) -> Result<String, ErrorText> {
    if !old.differs_from(new) {
        return Ok("unchanged".into());
    }
    check_codec(old, new)?;
    Transcoder::check_reader(old, new)
        .map_err(|why| format!("new consumers cannot read old producers: {why}"))?;
    Transcoder::check_reader(new, old)
        .map_err(|why| format!("deploy the consumers first: {why}"))?;
    Ok("read by name in both directions".into())
}

fn check_codec(old: &Arc<FullSchema>, new: &Arc<FullSchema>) -> Result<(), ErrorText> {
    // A string has the bytes of a leaf, and gets its own objection.
    if new.schema.is_json() && !old.schema.is_json() && Transcoder::new(old, new).is_err() {
        return Err("the whole type now travels as JSON, which old nodes cannot read; wrap only the new part as \
            `mosaik::json::Json<T>`, or use another name".into());
    }
    Ok(())
}

fn added<'a, T>(
    old: &'a VecMap<String, T>,
    new: &'a VecMap<String, T>,
) -> impl Iterator<Item = &'a String> {
    new.keys().filter(|name| !old.contains_key(*name))
}

/// The name of a group without the prefix of a durable topic or a directory.
fn declared_name(group: &str) -> &str {
    let topic = group.strip_prefix(TOPIC_PREFIX);
    topic.or(keyed::family_of_directory(group)).unwrap_or(group)
}
