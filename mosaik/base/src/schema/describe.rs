//! Finds the [forms](super::forms) of one of this program's types. This runs only when a peer asks.

use std::sync::{Arc, Mutex, OnceLock};

use super::{
    Effort, FullSchema, Kind, Origin, Schema, Writable,
    forms::{Content, Form, Forms, Member},
    leaf::Outline,
    model::{Body, OR, Ref, Table, Type},
    resolve::Samples,
    trace::{self, Marked, Markers},
};
use crate::{
    compact::{VecMap, VecSet},
    rt,
    wire::{self, Rules, Written},
};

impl Schema {
    /// See [`Forms::with_empty_defaults`].
    #[doc(hidden)]
    pub fn with_empty_defaults(&self) -> Option<Self> {
        Some(self.with_style(self.style.as_ref()?.with_empty_defaults()?))
    }

    /// Whether this program has traced the schema.
    #[doc(hidden)]
    pub fn has_origin(&self) -> bool {
        self.origin.is_some()
    }

    /// The schema with the present defaults of its fields. `None` unless this program has traced the schema.
    #[doc(hidden)]
    pub fn with_defaults(&self) -> Option<FullSchema> {
        let origin = self.origin.as_ref()?;
        let traces = Traces::of(origin);
        let mut full = None;
        origin.lend?(&mut |ty| full = Some(traces.full(ty, self)));
        full
    }

    /// Returns `None` unless this program has traced the schema.
    #[doc(hidden)]
    pub fn forms(&self) -> Option<Forms> {
        let origin = self.origin.as_ref()?;
        let Kind::Traced(plain) = self.with_aliases().kind else {
            return None;
        };
        let traces = Traces::of(origin);
        let marked = traces
            .marked
            .get_or_init(|| trace::with_markers(origin.readable, self.is_searched));
        let (marked, markers) = marked.as_ref()?;
        let mut builder = Builder {
            plain: &plain,
            marked,
            markers,
            full: FullSchema::bare(self),
            knows_defaults: origin.lend.is_some(),
            written: VecSet::new(),
            forms: Vec::new(),
            known: VecMap::new(),
        };
        let has_members = plain.iter().any(|ty| ty.name().is_some());
        if has_members && let Some(lend) = origin.lend {
            lend(&mut |ty| builder.learn(ty, self, &traces));
        }
        builder.form(Table::ROOT, Table::ROOT);
        Some(Forms(builder.forms))
    }
}

/// The slow parts of a description. Defaults are not among them, because a default may read a clock.
#[derive(Default)]
struct Traces {
    marked: OnceLock<Option<(Table, Markers)>>,
    rules: OnceLock<Rules>,
    samples: Samples,
    written: OnceLock<VecSet<wire::Field>>,
}

impl Traces {
    fn of(origin: &Origin) -> Arc<Self> {
        /// The name of a type, and the addresses of its functions. An origin has no `TypeId`.
        type Key = (&'static str, usize, Option<usize>);
        static KNOWN: Mutex<VecMap<Key, Arc<Traces>>> = Mutex::new(VecMap::new());
        let Origin { readable, lend } = *origin;
        let key = (
            readable.rust_name,
            readable.read as usize,
            lend.map(|lend| lend as usize),
        );
        rt::lock(&KNOWN).entry(key).or_default().clone()
    }

    fn full(&self, ty: Writable<'_>, schema: &Schema) -> FullSchema {
        let rules = self
            .rules
            .get_or_init(|| Schema::of_writable(ty, Effort::Search).1);
        FullSchema::of_samples(ty, schema, rules, &self.samples)
    }
}

fn written_names(ty: Writable<'_>, is_searched: bool) -> VecSet<wire::Field> {
    let mut names = VecSet::new();
    trace::for_each_sample(ty, is_searched, &mut |sample| {
        // A sample that cannot be written shows no names.
        if let Ok(Written { parts, .. }) = Written::new(sample) {
            names.extend(parts.fields);
            for (name, _, variant) in parts.variants {
                names.insert((name, variant, ""));
            }
        }
    });
    names
}

/// Walks two tables of one type together.
struct Builder<'a> {
    /// The table to which the defaults refer.
    plain: &'a Table,
    /// The table in which a marker stands for each value with a format.
    marked: &'a Table,
    markers: &'a Markers,
    full: FullSchema,
    knows_defaults: bool,
    /// The names that the type writes. The entry of a variant has an empty field name.
    written: VecSet<wire::Field>,
    forms: Vec<Form>,
    known: VecMap<(Ref, Ref), usize>,
}

/// A struct, or a variant.
#[derive(Clone, Copy)]
struct Owner<'a> {
    /// The position in the plain table, and the index of the variant.
    at: (Ref, usize),
    name: &'a str,
    /// The primary name of the variant. Empty for a struct.
    variant: &'a str,
}

impl Builder<'_> {
    fn learn(&mut self, ty: Writable<'_>, schema: &Schema, traces: &Traces) {
        self.full = traces.full(ty, schema);
        if self.full.has_aliases() {
            self.written.clone_from(
                traces
                    .written
                    .get_or_init(|| written_names(ty, schema.is_searched)),
            );
        }
    }

    /// Adds the form of a type, and returns its position.
    fn form(&mut self, plain: Ref, marked: Ref) -> usize {
        if let Some(known) = self.known.get(&(plain, marked)) {
            return *known;
        }
        let position = self.push(Form::Plain);
        self.known.insert((plain, marked), position);
        self.forms[position] = self.contents(plain, marked);
        position
    }

    fn push(&mut self, form: Form) -> usize {
        self.forms.push(form);
        self.forms.len() - 1
    }

    fn contents(&mut self, at: Ref, marked: Ref) -> Form {
        match (self.plain.get(at), self.marked.get(marked)) {
            (_, marker) if let Some(found) = self.markers.get(marker) => match *found {
                Marked::Format(format) => Form::Leaf(format),
                Marked::Json(rewrite) => match Outline::of_written(rewrite) {
                    Some(outline) => Form::Json(Content(outline)),
                    None => Form::Plain,
                },
            },
            (Type::Option(item), Type::Option(marked))
            | (Type::Seq(item), Type::Seq(marked))
            | (Type::Array { item, .. }, Type::Array { item: marked, .. }) => {
                Form::Each(self.form(*item, *marked))
            }
            // The items differ only in their formats.
            (Type::Array { item, .. }, Type::Tuple(marked)) => {
                self.items(&vec![*item; marked.len()], marked)
            }
            (Type::Tuple(items), Type::Array { item, .. }) => {
                self.items(items, &vec![*item; items.len()])
            }
            (Type::Tuple(items), Type::Tuple(marked)) => self.items(items, marked),
            (
                Type::Map { key, value },
                Type::Map {
                    key: marked_key,
                    value: marked_value,
                },
            ) => self.items(&[*key, *value], &[*marked_key, *marked_value]),
            (Type::Struct { name, body }, Type::Struct { body: marked, .. }) => {
                let owner = Owner {
                    at: (at, 0),
                    name,
                    variant: "",
                };
                self.body(owner, body, marked)
            }
            (
                Type::Enum { name, variants },
                Type::Enum {
                    variants: marked, ..
                },
            ) => {
                let mut members = Vec::new();
                for (index, (variant, marked)) in variants.iter().zip(marked).enumerate() {
                    let primary =
                        self.primary(&variant.name, |variant| (name.as_str(), variant, ""));
                    let owner = Owner {
                        at: (at, index),
                        name,
                        variant: primary.unwrap_or(&variant.name),
                    };
                    let form = match (&variant.body, &marked.body) {
                        // The content may be this enum.
                        (Body::NewType(item), Body::NewType(marked)) => self.form(*item, *marked),
                        (body, marked) => {
                            let form = self.body(owner, body, marked);
                            self.push(form)
                        }
                    };
                    members.push(Member {
                        names: variant.name.clone(),
                        primary: primary.map(Into::into),
                        form,
                        ..Member::default()
                    });
                }
                Form::Members(members)
            }
            _ => Form::Plain,
        }
    }

    fn items(&mut self, plain: &[Ref], marked: &[Ref]) -> Form {
        let pairs = plain.iter().zip(marked);
        Form::Items(
            pairs
                .map(|(item, marked)| self.form(*item, *marked))
                .collect(),
        )
    }

    fn body(&mut self, owner: Owner<'_>, plain: &Body, marked: &Body) -> Form {
        match (plain, marked) {
            (Body::NewType(item), Body::NewType(marked)) => self.contents(*item, *marked),
            (Body::Tuple(items), Body::Tuple(marked)) => self.items(items, marked),
            (Body::Struct(fields), Body::Struct(marked)) => {
                let mut members = Vec::new();
                for (index, (field, marked)) in fields.iter().zip(marked).enumerate() {
                    let primary =
                        self.primary(&field.name, |name| (owner.name, owner.variant, name));
                    let default = self.full.default_of((owner.at, index));
                    let is_option = matches!(self.plain.get(field.ty), Type::Option(_));
                    let is_none = matches!(default, Some([0]));
                    members.push(Member {
                        names: field.name.clone(),
                        primary: primary.map(Into::into),
                        default: default.and_then(|bytes| self.exact_json(field.ty, bytes)),
                        has_other_default: self.knows_defaults && is_option && !is_none,
                        form: self.form(field.ty, marked.ty),
                    });
                }
                Form::Members(members)
            }
            _ => Form::Plain,
        }
    }

    /// Finds the written name of a member with aliases. `entry` makes an entry of `written` from a name.
    fn primary<'n>(
        &self,
        names: &'n str,
        entry: impl Fn(&'n str) -> (&'n str, &'n str, &'n str),
    ) -> Option<&'n str> {
        if !names.contains(OR) {
            return None;
        }
        let mut candidates = [names].into_iter().chain(names.split(OR));
        candidates.find(|name| self.written.iter().any(|written| *written == entry(name)))
    }

    /// Returns `None` for a value that JSON would change, such as `Some(None)`. The field then stays required.
    fn exact_json(&self, ty: Ref, bytes: &[u8]) -> Option<String> {
        let types: Vec<_> = self.plain.iter().cloned().collect();
        let schema = Schema::of_kind(Kind::Traced(Table::canonical(&types, ty)));
        let json = String::from(schema.to_large_json(bytes).ok()?);
        (schema.encode_json("", &json).ok()? == bytes).then_some(json)
    }
}
