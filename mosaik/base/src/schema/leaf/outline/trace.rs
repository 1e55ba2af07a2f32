//! Finds the outline of a Rust type by letting the type read small JSON texts.
//!
//! JSON names its fields, so a text can lead straight to one value. To learn the type of `order.qty`, the tracer gives
//! the type `{"order":{"qty":1e999}}`, and observes what it asks for at that number. The type then fails, which doesn't
//! matter. So unlike the trace of a schema, this trace gets past any part for which it finds no sample.
//!
//! Samples serve two further questions. Leaving one field out of a sample shows whether that field is required, and
//! writing the samples again shows which of its aliases a member is written with. Where a sample is missing, the
//! outline claims less.

use std::{
    cell::Cell,
    iter,
    sync::{Arc, Mutex},
};

use super::{
    model::{Cursor, Members, Outline, Owner},
    samples::{
        MAX_DEPTH, MAX_GUESSES, MAX_TYPE_GUESSES, Place, Samples, Trail, UNKNOWN, map_keys,
        search_variants,
    },
    shapes::Shapes,
};
use crate::{
    compact::{VecMap, VecSet},
    rt,
    schema::{
        MAX_SCHEMA,
        leaf::{
            content::Rewrite,
            guess,
            log::{self, Observed, Outcome, Request},
            tree::{Content, Node, PARSED, quoted},
        },
        model::{Body, Field, OR, Ref, Table, Type, Variant, is_named},
        reader::{Container, Names, Rejections, Source, Wanted},
        trace::json_samples,
    },
};

/// A value that the source rejects for every request. A type that accepts it must be hiding errors.
const PROBE: &str = "1e999";
/// Once the table has this many types, further values count as opaque.
const MAX_TYPES: usize = 4096;
/// The longest sample, in bytes. Samples could otherwise double at each level of nesting.
const MAX_SAMPLE: usize = 16 * 1024;

impl Outline {
    /// The outline of a type that can be written. `None` if the outline is too large to send.
    pub(crate) fn of_written(rewrite: Rewrite) -> Option<Arc<Self>> {
        cached(rewrite as usize, &|| {
            let (mut outline, samples) = trace(&|source| drop(rewrite(source)));
            for sample in &samples.texts {
                let written = rt::caught(|| rewrite(&mut *Node::parse(sample)?.source()));
                // A sample that the type rejects as a whole shows no names.
                if let Ok(Ok(written)) = written {
                    outline.learn_names(&Node::parse(&written.json).ok()?);
                }
            }
            outline.shapes = Shapes::of(&outline, samples, rewrite);
            // The rest is still worth sending.
            while !outline.shapes.is_empty() && outline.encode().len() > MAX_SCHEMA {
                outline.shapes.forget_deepest();
            }
            Some(outline)
        })
    }

    /// Records the names in a text that the type has written.
    fn learn_names(&mut self, written: &Node<'_>) {
        let mut found = Vec::new();
        find_names(self.cursor(Table::ROOT), written, &mut found);
        for Written {
            owner,
            names,
            has_unlisted,
        } in found
        {
            let members = self.members.entry(owner).or_default();
            members.is_partial |= has_unlisted;
            members.written.get_or_insert_default().extend(names);
        }
    }
}

/// Traces each type once. The address of the function that reads the type stands for the type.
fn cached(address: usize, find: &dyn Fn() -> Option<Outline>) -> Option<Arc<Outline>> {
    static KNOWN: Mutex<VecMap<usize, Option<Arc<Outline>>>> = Mutex::new(VecMap::new());
    if let Some(known) = rt::lock(&KNOWN).get(&address) {
        return known.clone();
    }
    let is_sendable =
        |outline: &Outline| outline.table.check().is_ok() && outline.encode().len() <= MAX_SCHEMA;
    let found = find().filter(is_sendable).map(Arc::new);
    rt::lock(&KNOWN).insert(address, found.clone());
    found
}

/// The names that one struct or enum has in a written text.
struct Written {
    owner: Owner,
    names: Vec<String>,
    /// Whether one of the names is a field that the type doesn't read.
    has_unlisted: bool,
}

fn find_names(at: Option<Cursor<'_>>, node: &Node<'_>, found: &mut Vec<Written>) {
    let Some(at) = at else {
        return;
    };
    let names: Vec<String> = match &node.content {
        Content::Word => return,
        Content::String(variant) => vec![variant.to_string()],
        Content::Array(items, _) => {
            for (index, item) in items.iter().enumerate() {
                find_names(at.item(index), item, found);
            }
            return;
        }
        Content::Object(entries) => {
            for (key, value) in entries {
                find_names(at.member(key), value, found);
            }
            entries.iter().map(|(key, _)| key.to_string()).collect()
        }
    };
    let has_unlisted = match (at.body(), at.ty()) {
        (Some(Body::Struct(fields)), _) => {
            let is_listed = |name: &String| fields.iter().any(|field| is_named(&field.name, name));
            !names.iter().all(is_listed)
        }
        (None, Type::Enum { .. }) => false,
        _ => return,
    };
    found.push(Written {
        owner: at.owner,
        names,
        has_unlisted,
    });
}

/// Returns the outline without its written names.
fn trace(read: &dyn Fn(&mut dyn Source<'_>)) -> (Outline, Samples) {
    let mut tracer = Tracer {
        read,
        scalars: json_samples(),
        types: Vec::new(),
        members: VecMap::new(),
        decimals: VecSet::new(),
        named: VecMap::new(),
        opaque_variants: VecSet::new(),
        variant_guesses: Cell::new(MAX_TYPE_GUESSES),
    };
    let root = tracer.part(&Place::default());
    let outline = Outline {
        table: Table::new(tracer.types),
        members: tracer.members,
        decimals: tracer.decimals,
        shapes: Shapes::default(),
    };
    (outline, Samples::new(root.samples, tracer.opaque_variants))
}

/// The type of one value.
#[derive(Clone)]
struct Part {
    at: Ref,
    /// Texts of the value. The first is the simplest, and the others reach into its fields and variants.
    samples: Vec<String>,
}

/// A type and its samples. `None` makes the value opaque.
type Traced<T> = Option<(T, Vec<String>)>;

/// Identifies a named type by its Rust name, its serde name and the names of its members.
type Key = (&'static str, &'static str, Names);

struct Tracer<'a> {
    read: &'a dyn Fn(&mut dyn Source<'_>),
    /// The strings and numbers that a type which checks its values may accept.
    scalars: Vec<String>,
    types: Vec<Type>,
    members: VecMap<Owner, Members>,
    decimals: VecSet<Ref>,
    /// The named types so far, with at most one sample each.
    named: VecMap<Key, Part>,
    opaque_variants: VecSet<&'static str>,
    /// The rest of [`MAX_TYPE_GUESSES`].
    variant_guesses: Cell<usize>,
}

impl Tracer<'_> {
    /// Traces the value at `place`. The type accepts each of the samples there.
    fn part(&mut self, place: &Place) -> Part {
        let probed = self.observe(place, PROBE);
        let requests = match probed.is_accepted() {
            true => &[],
            false => &probed.requests[..],
        };
        let mut part = self.value(place, requests);
        part.samples.retain(|sample| {
            sample.len() <= MAX_SAMPLE && self.observe(place, sample).is_accepted()
        });
        if part.samples.is_empty() {
            part.samples.extend(self.guess(place, true));
        }
        part
    }

    /// Traces a value for which the type has made these requests, outermost first.
    fn value(&mut self, place: &Place, requests: &[Request]) -> Part {
        let is_too_large = place.depth > MAX_DEPTH || self.types.len() > MAX_TYPES;
        let (ty, samples) = match requests {
            [Request::Member(_), inner @ ..] => return self.value(place, inner),
            [Request::Container(container, rust_name), inner @ ..] if !is_too_large => {
                return self.container(place, *container, rust_name, inner);
            }
            [Request::Scalar(ty), ..] => (ty.clone(), Vec::from_iter(self.guess(place, false))),
            _ => (opaque(), self.guess_variants(place)),
        };
        let at = self.push(ty);
        if matches!(requests, [Request::Any, ..]) && self.is_decimal(place) {
            self.decimals.insert(at);
        }
        Part { at, samples }
    }

    /// Recognizes `Decimal`, `U256` and their like, which take a number with or without quotes. The name of the type
    /// wouldn't tell, because `transparent` and `with` hide it.
    fn is_decimal(&self, place: &Place) -> bool {
        let accepts = |json| self.observe(place, json).is_accepted();
        // An `untagged` enum reads any array, and quotes could select another one of its variants.
        let reads_arrays = || self.observe(&place.inside("[", "]"), "1").is_reached();
        accepts("1") && accepts(r#""1""#) && !accepts(r#""a""#) && !reads_arrays()
    }

    fn container(
        &mut self,
        place: &Place,
        mut container: Container,
        rust_name: &'static str,
        inner: &[Request],
    ) -> Part {
        // A struct with `flatten` asks for a map, and reveals a field only by missing it.
        if matches!(container, Container::Map) && self.missing_field(place, "{}").is_some() {
            let path = rust_name.split('<').next().unwrap_or_default();
            container = Container::Struct(path.rsplit(':').next().unwrap_or_default(), &[]);
        }
        let key: Option<Key> = match container {
            Container::Struct(name, names) | Container::Enum(name, names) => {
                Some((rust_name, name, names))
            }
            Container::Newtype(name) | Container::TupleStruct(name, _) => {
                Some((rust_name, name, &[]))
            }
            _ => None,
        };
        if let Some(known) = key.and_then(|key| self.named.get(&key)) {
            return known.clone();
        }

        // The type gets its position first, because its content may refer to it.
        let at = self.push(opaque());
        let samples = Vec::new();
        self.named
            .extend(key.map(|key| (key, Part { at, samples })));
        let Some((ty, mut samples)) = self.content(place, at, container, rust_name, inner) else {
            self.types.truncate(at as usize + 1);
            self.members.retain(|owner, _| owner.0 < at);
            self.decimals.retain(|decimal| *decimal < at);
            self.named.retain(|_, part| part.at <= at);
            let samples = self.guess_variants(place);
            return Part { at, samples };
        };
        // The flattened part may be an enum, whose tag has no sample yet.
        if self
            .members
            .get(&(at, None))
            .is_some_and(|members| members.is_partial)
        {
            samples.extend(self.guess_variants(place));
        }
        self.types[at as usize] = ty;
        if let Some(known) = key.and_then(|key| self.named.get_mut(&key)) {
            known.samples.extend(samples.first().cloned());
        }
        Part { at, samples }
    }

    fn content(
        &mut self,
        place: &Place,
        at: Ref,
        container: Container,
        rust_name: &str,
        inner: &[Request],
    ) -> Traced<Type> {
        let named = |name: &str, body| Type::Struct {
            name: name.into(),
            body,
        };
        Some(match container {
            Container::Option => {
                let content = self.value(place, inner);
                let samples = iter::once("null".into()).chain(content.samples);
                (Type::Option(content.at), samples.collect())
            }
            Container::Newtype(name) => {
                let content = self.value(place, inner);
                (named(name, Body::NewType(content.at)), content.samples)
            }
            Container::Seq => {
                let item = self.part(&place.inside("[", "]"));
                let filled = item.samples.iter().map(|sample| format!("[{sample}]"));
                let samples = iter::once("[]".into()).chain(filled);
                (Type::Seq(item.at), samples.collect())
            }
            Container::Map => self.map(place)?,
            Container::Tuple(len @ 1..) if rust_name.starts_with('[') => {
                let item = self.part(&place.inside("[", "]"));
                let repeated = |sample: &String| array(&vec![sample.as_str(); len]);
                let ty = Type::Array {
                    item: item.at,
                    len: len.try_into().ok()?,
                };
                (ty, item.samples.iter().map(repeated).collect())
            }
            Container::Tuple(len) => {
                let (items, samples) = self.items(place, len);
                (Type::Tuple(items), samples)
            }
            Container::TupleStruct(name, len) => {
                let (items, samples) = self.items(place, len);
                (named(name, Body::Tuple(items)), samples)
            }
            Container::Struct(name, names) => {
                let (fields, samples) = self.fields(place, (at, None), names)?;
                (named(name, Body::Struct(fields)), samples)
            }
            Container::Enum(name, names) => {
                let (variants, samples) = self.variants(place, at, names)?;
                let name = name.into();
                (Type::Enum { name, variants }, samples)
            }
            Container::TupleVariant(_) | Container::StructVariant(_) => return None,
        })
    }

    /// Each key is a string in JSON, so only the values are traced. Reaching one takes a key that the type accepts.
    fn map(&mut self, place: &Place) -> Traced<Type> {
        let variants = match self.observe(place, &object(&[(UNKNOWN, PROBE)])).wanted() {
            Some(Wanted::Variant(names)) => names,
            _ => &[],
        };
        let is_accepted = |key: &&str| self.observe(&place.member(key), PROBE).is_reached();
        let key = String::from(map_keys(variants, &self.scalars).find(is_accepted)?);

        let value = self.part(&place.member(&key));
        let filled = value.samples.iter().map(|json| object(&[(&key, json)]));
        let ty = Type::Map {
            key: self.push(Type::Str),
            value: value.at,
        };
        Some((ty, iter::once("{}".into()).chain(filled).collect()))
    }

    /// An item is reached only behind samples of the earlier items. Without these, it stays opaque.
    fn items(&mut self, place: &Place, len: usize) -> (Vec<Ref>, Vec<String>) {
        let mut parts = Vec::new();
        let mut before = String::from("[");
        for _ in 0..len {
            let part = self.part(&place.inside(&before, "]"));
            before = format!("{before}{},", simplest(&part));
            parts.push(part);
        }
        let plain: Vec<_> = parts.iter().map(simplest).collect();
        let mut samples = vec![array(&plain)];
        for (index, part) in parts.iter().enumerate() {
            for sample in part.samples.iter().skip(1) {
                let mut items = plain.clone();
                items[index] = sample;
                samples.push(array(&items));
            }
        }
        (parts.iter().map(|part| part.at).collect(), samples)
    }

    fn fields(&mut self, place: &Place, owner: Owner, names: Names) -> Traced<Vec<Field>> {
        let (groups, mut members) = self.aliases(place, names);
        let mut fields = Vec::new();
        for group in groups {
            let inner = place.member(group[0]);
            // In an enum with `tag` and `content`, the type of one field depends on the value of the other.
            let probed = self.observe(&inner, PROBE);
            if !probed.is_reached() || probed.is_buffered() {
                return None;
            }
            fields.push((group, self.part(&inner)));
        }
        while let Some(name) = self.missing_field(place, &filled(&fields, None))
            && !fields.iter().any(|(group, _)| group.contains(&name))
        {
            members.is_partial = true;
            fields.push((vec![name], self.part(&place.member(name))));
        }

        let mut plain = Vec::new();
        for (index, (group, part)) in fields.iter().enumerate() {
            match self.missing_field(place, &filled(&fields, Some(index))) {
                Some(name) if group.contains(&name) => {
                    members.required.insert(index);
                    plain.push((group[0], simplest(part)));
                }
                Some(_) => members.may_require_more = true,
                None => {}
            }
        }
        let mut samples = vec![object(&plain)];
        for (group, part) in &fields {
            for sample in &part.samples {
                let mut entries = plain.clone();
                entries.retain(|(name, _)| *name != group[0]);
                entries.push((group[0], sample));
                samples.push(object(&entries));
            }
        }
        self.members.insert(owner, members);
        let fields = fields.iter().map(|(group, part)| Field {
            name: group.join(OR),
            ty: part.at,
        });
        Some((fields.collect(), samples))
    }

    fn variants(&mut self, place: &Place, at: Ref, names: Names) -> Traced<Vec<Variant>> {
        let (groups, members) = self.aliases(place, names);
        let mut variants = Vec::new();
        let mut samples = Vec::new();
        for (index, group) in groups.iter().enumerate() {
            let inner = place.member(group[0]);
            let (body, contents) = match self.observe(&inner, PROBE).requests.first()? {
                Request::Member(_) => {
                    let content = self.part(&inner);
                    (Body::NewType(content.at), content.samples)
                }
                Request::Container(Container::TupleVariant(len), _) => {
                    let (items, contents) = self.items(&inner, *len);
                    (Body::Tuple(items), contents)
                }
                Request::Container(Container::StructVariant(names), _) => {
                    let (fields, contents) = self.fields(&inner, (at, Some(index)), names)?;
                    (Body::Struct(fields), contents)
                }
                _ => {
                    samples.push(quoted(group[0]));
                    (Body::Unit, Vec::new())
                }
            };
            samples.extend(contents.iter().map(|json| object(&[(group[0], json)])));
            let name = group.join(OR);
            variants.push(Variant { name, body });
        }
        self.members.insert((at, None), members);
        Some((variants, samples))
    }

    /// Groups the names of fields or variants by the member that they select, and tries an unknown name.
    fn aliases(&self, place: &Place, names: Names) -> (Vec<Vec<&'static str>>, Members) {
        let unknown = self.observe(&place.member(UNKNOWN), PROBE);
        let mut groups: Vec<Vec<&str>> = Vec::new();
        let mut last_mark = None;
        for name in names {
            let mark = self.observe(&place.member(name), PROBE).mark;
            // A hand-written visitor may give all names one mark, and an unknown name then has it too.
            let is_alias = mark.is_some() && mark == last_mark && mark != unknown.mark;
            match groups.last_mut() {
                Some(group) if is_alias => group.push(name),
                _ => groups.push(vec![name]),
            }
            last_mark = mark;
        }
        let members = Members {
            rejects_unknown: !unknown.is_reached(),
            is_derived: unknown.is_in_derived_type(),
            ..Members::default()
        };
        (groups, members)
    }

    /// Searches for any text that the type accepts at `place`. Inside an option, `null` would not reach the content.
    fn guess(&self, place: &Place, may_be_null: bool) -> Option<String> {
        let searched = Trail::find_map(|trail| {
            let read = |json: &str| self.outcome(place, json, may_be_null, trail);
            guess::search(&read, MAX_GUESSES)
        });
        let is_accepted = |json: &&String| self.observe(place, json).is_accepted();
        searched.or_else(|| self.scalars.iter().find(is_accepted).cloned())
    }

    /// Like [`guess`](Self::guess), with one more text for each further variant of each enum that the search meets.
    fn guess_variants(&mut self, place: &Place) -> Vec<String> {
        let mut samples = Vec::from_iter(self.guess(place, false));
        let read = |json: &str, trail: &Trail| self.outcome(place, json, false, trail);
        let found = search_variants(&read, &self.variant_guesses);
        self.opaque_variants.extend(found.variants);
        samples.extend(found.texts);
        samples
    }

    fn outcome(&self, place: &Place, json: &str, may_be_null: bool, trail: &Trail) -> Outcome {
        if json == "null" && !may_be_null {
            return Err(None);
        }
        let (observed, errors) = Rejections::during(|| self.observe(place, json));
        match observed.outcome {
            // An `untagged` enum hides the errors of its variants, so the search follows one of them.
            Some(Err(None)) => Err(trail.wanted_by(&errors, 0)),
            outcome => outcome.unwrap_or(Err(None)),
        }
    }

    fn missing_field(&self, place: &Place, json: &str) -> Option<&'static str> {
        match self.observe(place, json).wanted()? {
            Wanted::Field(name) => Some(name),
            Wanted::Variant(_) => None,
        }
    }

    fn observe(&self, place: &Place, json: &str) -> Observed {
        log::observe(&place.around(json), place.before.len(), self.read)
    }

    fn push(&mut self, ty: Type) -> Ref {
        self.types.push(ty);
        (self.types.len() - 1) as Ref
    }
}

fn opaque() -> Type {
    Type::Struct {
        name: PARSED.into(),
        body: Body::Unit,
    }
}

fn simplest(part: &Part) -> &str {
    part.samples.first().map_or("null", String::as_str)
}

/// An object with all fields that have a sample, except the one that is `left_out`.
///
/// Each option is `Some` if possible, so a type that wants either of two fields requires neither.
fn filled(fields: &[(Vec<&str>, Part)], left_out: Option<usize>) -> String {
    let mut entries = Vec::new();
    for (index, (names, part)) in fields.iter().enumerate() {
        let sample = part.samples.iter().find(|sample| *sample != "null");
        if Some(index) != left_out
            && let Some(sample) = sample.or(part.samples.first())
        {
            entries.push((names[0], sample.as_str()));
        }
    }
    object(&entries)
}

fn object(entries: &[(&str, &str)]) -> String {
    let entry = |(name, json): &(&str, &str)| format!("{}:{json}", quoted(name));
    let entries: Vec<_> = entries.iter().map(entry).collect();
    format!("{{{}}}", entries.join(","))
}

fn array(items: &[&str]) -> String {
    format!("[{}]", items.join(","))
}
