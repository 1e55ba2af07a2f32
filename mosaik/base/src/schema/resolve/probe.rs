//! Finds the defaults of a type's fields by reading samples that lack one field each.

use std::sync::OnceLock;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    full::{FullSchema, outermost, owners, without},
    input::{FieldId, Owner, Spans, spans},
    pairing::{StepId, items, without_newtypes},
    plan::{Plan, Step, VariantId},
};
use crate::{
    compact::VecMap,
    rt,
    schema::{
        Schema, Writable,
        model::{Body, Field, OR, Ref, Table, Type},
        trace,
    },
    wire::{self, Rules},
};

/// A field name that no type has.
const UNKNOWN_FIELD: &str = "\0";

/// Decodes a value by a plan, and encodes the value again.
type Rewrite<'a> = &'a dyn Fn(&Plan, &[u8]) -> Option<Vec<u8>>;

impl FullSchema {
    /// Probes `T`, which has the given schema and is written with `rules`.
    pub fn of<T: Serialize + DeserializeOwned>(schema: &Schema, rules: &Rules) -> Self {
        Self::of_writable(Writable::of::<T>(), schema, rules)
    }

    pub(crate) fn of_writable(ty: Writable<'_>, schema: &Schema, rules: &Rules) -> Self {
        Self::of_samples(ty, schema, rules, &Samples::default())
    }

    /// Traces only the `samples` that no earlier call has traced.
    pub(in crate::schema) fn of_samples(
        ty: Writable<'_>,
        schema: &Schema,
        rules: &Rules,
        samples: &Samples,
    ) -> Self {
        let mut full = Self::bare(schema);
        full.schema = full.schema.with_origin(ty.into());
        let table = full
            .table()
            .filter(|table| !schema.is_json() && !owners(table).is_empty());
        let Some(table) = table.cloned() else {
            return full;
        };
        let rewrite = |plan: &Plan, bytes: &[u8]| {
            let mut again = Vec::new();
            let value = plan.decode_with(bytes, ty.read).ok()?;
            wire::write_erased(&*value, rules, &mut again).ok()?;
            Some(again)
        };
        let mut prober = Prober::new(&table, &rewrite);
        let written = samples.written(ty, schema.is_searched, rules);
        // A part that is not written as it is read spoils each sample that holds it.
        for (owner, fields) in full.probe(&table, rules, written, &mut prober) {
            let mut inputs = samples.inputs(ty).iter();
            if let Some((sample, spans)) =
                inputs.find_map(|input| prober.isolated(ty, owner, input))
            {
                full.probe_owner(&mut prober, owner, fields, &sample, &spans);
            }
        }
        full
    }

    /// Returns the structs that no readable sample holds.
    fn probe<'t>(
        &mut self,
        table: &'t Table,
        rules: &Rules,
        samples: &[Encodings],
        prober: &mut Prober<'_>,
    ) -> Vec<(Owner, &'t [Field])> {
        let mut unprobed = VecMap::new();
        for (owner, name, variant, fields) in owners(table) {
            unprobed.insert(owner, fields);
            for (index, field) in fields.iter().enumerate() {
                let mut omitted = rules.omitted().filter(|(known, _)| {
                    known.0 == name
                        && variant.split(OR).any(|name| name == known.1)
                        && field.name.split(OR).any(|name| name == known.2)
                });
                if let Some((_, is_exact)) = omitted.next() {
                    self.omitted.insert((owner, index));
                    self.is_irregular |= !is_exact;
                }
            }
        }
        let mut left = Vec::new();
        for (sample, released) in samples {
            self.is_irregular |= self.released(sample).as_ref() != Ok(released);
            // A sample that contradicts the schema shows no defaults.
            let spans = spans(table, sample).unwrap_or_default();
            for &((owner, _), _) in &spans {
                let Some(fields) = unprobed.remove(&owner) else {
                    continue;
                };
                self.probe_owner(prober, owner, fields, sample, &spans);
                if self.closed.contains(&owner) && prober.rewritten(sample).is_none() {
                    left.push((owner, fields));
                }
            }
        }
        left.extend(
            unprobed
                .into_iter()
                .filter(|(_, fields)| !fields.is_empty()),
        );
        left
    }

    fn probe_owner(
        &mut self,
        prober: &mut Prober<'_>,
        owner: Owner,
        fields: &[Field],
        sample: &[u8],
        spans: &Spans,
    ) {
        if prober.is_closed(owner, fields, sample) {
            self.closed.insert(owner);
        } else {
            self.closed.remove(&owner);
        }
        for field in (0..fields.len()).map(|index| (owner, index)) {
            let default = prober.default(field, fields, sample, spans);
            self.defaults
                .extend(default.map(|default| (field, default)));
        }
    }
}

/// A sample in this version's encoding and in plain postcard.
type Encodings = (Vec<u8>, Vec<u8>);

/// The samples of one type, each kind traced at its first use.
#[derive(Default)]
pub(in crate::schema) struct Samples {
    written: OnceLock<Vec<Encodings>>,
    inputs: OnceLock<Vec<Vec<u8>>>,
}

impl Samples {
    fn written(&self, ty: Writable<'_>, is_searched: bool, rules: &Rules) -> &[Encodings] {
        self.written.get_or_init(|| {
            let mut samples = Vec::new();
            trace::for_each_sample(ty, is_searched, &mut |sample| {
                let mut bytes = Vec::new();
                let mut released = Vec::new();
                if wire::write_erased(sample, rules, &mut bytes).is_ok()
                    && wire::write_released(sample, &mut released).is_ok()
                {
                    samples.push((bytes, released));
                }
            });
            samples
        })
    }

    /// The samples as the type has read them. A type that cannot be recorded has none.
    fn inputs(&self, ty: Writable<'_>) -> &[Vec<u8>] {
        self.inputs.get_or_init(|| {
            let inputs = trace::record(ty.readable).map(|(_, tape)| tape.inputs);
            inputs
                .unwrap_or_default()
                .into_iter()
                .map(|input| input.bytes)
                .collect()
        })
    }
}

/// The plan that reads a schema as itself.
pub(super) fn plan_by_position(table: &Table) -> Plan {
    Prober::new(table, &|_, _| None).plan
}

/// Reads a schema as itself, except for one struct at a time.
struct Prober<'a> {
    /// The step of each type has the type's position.
    plan: Plan,
    /// The steps that read each struct and variant. Each newtype around a struct adds one.
    steps: VecMap<Owner, Vec<StepId>>,
    /// A step that reads nothing.
    nothing: StepId,
    rewrite: Rewrite<'a>,
}

impl<'a> Prober<'a> {
    fn new(table: &Table, rewrite: Rewrite<'a>) -> Self {
        let nothing = table.iter().count();
        let steps = (0..=nothing).map(|_| Step::Skip(Vec::new())).collect();
        let plan = Plan {
            steps,
            writer: table.clone(),
            unknown: VecMap::new(),
            replaced: None,
        };
        let mut prober = Self {
            plan,
            steps: VecMap::new(),
            nothing,
            rewrite,
        };
        for id in 0..nothing {
            if let Some(at) = without_newtypes(table, id as Ref) {
                prober.plan.steps[id] = prober.step(id, at, table.get(at));
            }
        }
        prober
    }

    fn step(&mut self, id: StepId, at: Ref, ty: &Type) -> Step {
        match ty {
            Type::Option(item) => Step::Option(*item as StepId),
            Type::Seq(item) => Step::Seq(*item as StepId),
            Type::Map { key, value } => Step::Map([*key as StepId, *value as StepId]),
            Type::Tuple(_) | Type::Array { .. } => by_position(items(ty).unwrap_or_default()),
            Type::Struct { body, .. } => self.body(id, (at, 0), body),
            Type::Enum { variants, .. } => {
                let variants = variants.iter().enumerate().map(|(index, variant)| {
                    let known = VariantId::Known(index as u32);
                    if let Body::NewType(inner) = variant.body {
                        return (known, inner as StepId);
                    }
                    let id = self.plan.steps.len();
                    let step = self.body(id, (at, index), &variant.body);
                    self.plan.steps.push(step);
                    (known, id)
                });
                Step::Enum(variants.collect())
            }
            primitive => Step::Primitive(primitive.clone()),
        }
    }

    fn body(&mut self, id: StepId, owner: Owner, body: &Body) -> Step {
        self.steps.entry(owner).or_default().push(id);
        match body {
            Body::Unit => Step::Primitive(Type::Unit),
            body => by_position(body.types()),
        }
    }

    fn rewritten(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        rt::caught(|| (self.rewrite)(&self.plan, bytes))
            .ok()
            .flatten()
    }

    /// Makes a readable sample with `owner`, by emptying the options and collections that are not around it.
    fn isolated(&self, ty: Writable<'_>, owner: Owner, input: &[u8]) -> Option<(Vec<u8>, Spans)> {
        let table = &self.plan.writer;
        let found = spans(table, input).ok()?;
        let (_, kept) = found.iter().find(|(field, _)| field.0 == owner)?;
        let structs = owners(table);
        let others = outermost(&found, |(other, index), range| {
            let inner = structs
                .iter()
                .find(|(candidate, ..)| *candidate == other)
                .and_then(|(.., fields)| without_newtypes(table, fields[index].ty));
            let can_be_empty = matches!(
                inner.map(|at| table.get(at)),
                Some(Type::Option(_) | Type::Seq(_) | Type::Map { .. })
            );
            can_be_empty && !(range.start < kept.start && kept.end <= range.end)
        });
        let mut input = input.to_vec();
        for range in others.into_iter().rev() {
            let emptied = [&input[..range.start], &[0], &input[range.end..]].concat();
            if let Ok(Ok(())) = rt::caught(|| self.plan.decode_with(&emptied, ty.readable.read)) {
                input = emptied;
            }
        }
        let sample = self.rewritten(&input)?;
        let found = spans(table, &sample).ok()?;
        let has_owner = found.iter().any(|(field, _)| field.0 == owner);
        (has_owner && self.rewritten(&sample)? == sample).then_some((sample, found))
    }

    fn is_closed(&mut self, owner: Owner, fields: &[Field], sample: &[u8]) -> bool {
        let mut named = by_name(fields);
        named.push((UNKNOWN_FIELD.into(), self.nothing));
        self.read_with(owner, fields, &named, sample).is_none()
    }

    /// Returns the field's default, if two reads give the same value at every place in the sample.
    fn default(
        &mut self,
        field: FieldId,
        fields: &[Field],
        sample: &[u8],
        found: &Spans,
    ) -> Option<Vec<u8>> {
        let places = |spans: &Spans| outermost(spans, |other, _| other == field);
        let lacking = without(sample, &places(found));
        let mut named = by_name(fields);
        named.remove(field.1);
        let mut values = Vec::new();
        for _ in 0..2 {
            let filled = self.read_with(field.0, fields, &named, &lacking)?;
            let places = places(&spans(&self.plan.writer, &filled).ok()?);
            values.extend(places.into_iter().map(|range| filled[range].to_vec()));
        }
        values.dedup();
        // A default that differs between reads, such as the current time, has no value to record.
        if values.len() == 1 {
            values.pop()
        } else {
            None
        }
    }

    /// Rewrites a value in which `owner` has the `named` fields.
    fn read_with(
        &mut self,
        owner: Owner,
        fields: &[Field],
        named: &[(String, StepId)],
        bytes: &[u8],
    ) -> Option<Vec<u8>> {
        let ids = self.steps.get(&owner)?;
        for id in ids {
            self.plan.steps[*id] = Step::ByName(named.to_vec());
        }
        let rewritten = self.rewritten(bytes);
        for id in ids {
            self.plan.steps[*id] = by_position(fields.iter().map(|field| field.ty));
        }
        rewritten
    }
}

fn by_position(types: impl IntoIterator<Item = Ref>) -> Step {
    Step::ByPosition(types.into_iter().map(|at| at as StepId).collect())
}

fn by_name(fields: &[Field]) -> Vec<(String, StepId)> {
    let name = |field: &Field| field.name.split(OR).next().unwrap_or_default().to_owned();
    fields
        .iter()
        .map(|field| (name(field), field.ty as StepId))
        .collect()
}
