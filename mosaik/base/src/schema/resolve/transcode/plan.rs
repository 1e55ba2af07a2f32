//! Plans the conversion between two schemas, and records how they differ.

use std::{mem, slice};

use crate::{
    compact::VecSet,
    error_text::{ErrorText, error_text},
    schema::{
        model::{Body, Field, Ref, Table, Type, Variant},
        render::expression,
        resolve::{
            full::{FullSchema, paths},
            input::Owner,
            pairing::{Match, Pair, Pairing, Shape, StepId, widens},
        },
    },
};

#[derive(Debug)]
pub(super) struct Plan {
    /// The first step converts the root.
    pub(super) steps: Vec<Step>,
    /// See [`bodies_of`](Self::bodies_of). Empty if only primitives are copied.
    bodies: Vec<Vec<Vec<StepId>>>,
}

/// The instruction for one value.
#[derive(Debug)]
pub(super) enum Step {
    /// Copies a value of this type of the source.
    Copy(Ref),
    Integer {
        from: Type,
        to: Type,
        error: String,
    },
    /// Writes the default of a field that the source lacks.
    Fill(Vec<u8>),
    /// Skips a field that the target lacks.
    Drop {
        ty: Ref,
        default: Option<Vec<u8>>,
        /// The field, as `Type.field`.
        path: String,
    },
    Each(Vec<StepId>),
    /// Copies a count, and repeats the steps. Options, sequences and maps have this form.
    Counted(Vec<StepId>),
    /// Runs the steps, and arranges their results in the given order.
    Reorder {
        steps: Vec<StepId>,
        order: Vec<usize>,
    },
    Enum {
        /// The type of the source.
        ty: Ref,
        /// For each variant of the source: the target's index and the step, or an error.
        variants: Vec<Result<(usize, StepId), ErrorText>>,
    },
}

/// The differences between the source and the target.
#[derive(Debug, Default)]
pub struct Changes {
    /// Whether a value can have other bytes in the target.
    pub rewrites: bool,

    /// The fields and variants that both sides have.
    pub kept: Vec<String>,
    /// The fields that the target lacks.
    pub lost_fields: Vec<String>,
    /// Describes a lost field in whose struct the target has a new field.
    pub(super) replaced: Option<String>,
    /// The variants that the target lacks.
    pub lost_variants: Vec<String>,
    /// A lost field of a struct that denies unknown fields.
    pub(crate) denied: Option<String>,
    /// Describes an integer that is wider in the target.
    pub widened: Option<String>,
    /// Describes an integer that is narrower in the target.
    pub narrowed: Option<String>,
}

type Side<'a> = (&'a FullSchema, &'a Table);

pub(super) fn plan(
    from: Side<'_>,
    to: Side<'_>,
    mut list: Option<&[bool]>,
) -> Result<(Plan, Changes), ErrorText> {
    let mut planner = Planner::new(from, to);
    let is_list = list.is_some();
    while let Some(pair) = planner.pairs.next_pair()? {
        // The first pair holds the roots.
        let step = match list.take() {
            Some(is_copied) => planner.list(&pair, is_copied)?,
            None => planner.step(&pair)?,
        };
        planner.pairs.set(&pair, step);
    }
    planner.changes.replaced = planner.pairs.replaced.take();
    let mut plan = Plan {
        steps: planner.pairs.finish(),
        bodies: Vec::new(),
    };
    let changes = planner.changes;
    if is_list || !changes.lost_fields.is_empty() || !changes.lost_variants.is_empty() {
        plan.add_bodies(from.1);
    }
    Ok((plan, changes))
}

impl Plan {
    /// The steps that copy the parts of a type of the source. An enum has one list for each variant.
    pub(super) fn bodies_of(&self, ty: Ref) -> &[Vec<StepId>] {
        self.bodies.get(ty as usize).map_or(&[], Vec::as_slice)
    }

    fn add_bodies(&mut self, source: &Table) {
        let first = self.steps.len();
        self.steps.extend(source.refs().map(Step::Copy));
        let copy = |ty: Ref| first + ty as usize;
        let fields = |body: &Body| body.types().map(copy).collect();
        for ty in source.refs() {
            self.bodies.push(match source.get(ty) {
                Type::Option(item) | Type::Seq(item) | Type::Array { item, .. } => {
                    vec![vec![copy(*item)]]
                }
                Type::Map { key, value } => vec![vec![copy(*key), copy(*value)]],
                Type::Tuple(items) => vec![items.iter().copied().map(copy).collect()],
                Type::Struct { body, .. } => vec![fields(body)],
                Type::Enum { variants, .. } => variants
                    .iter()
                    .map(|variant| fields(&variant.body))
                    .collect(),
                _ => Vec::new(),
            });
        }
    }
}

/// The variant of the source that contains the first type which the target cannot read.
pub(super) fn changed_variant(from: Side<'_>, to: Side<'_>) -> Option<Owner> {
    let mut planner = Planner::new(from, to);
    loop {
        let pair = planner.pairs.next_pair().ok()??;
        if planner.step(&pair).is_err() || planner.changes.narrowed.is_some() {
            return planner.pairs.variant;
        }
    }
}

struct Planner<'a> {
    from: &'a FullSchema,
    to: &'a FullSchema,
    pairs: Pairing<'a, Step>,
    changes: Changes,
}

impl<'a> Planner<'a> {
    fn new(from: Side<'a>, to: Side<'a>) -> Self {
        Self {
            from: from.0,
            to: to.0,
            pairs: Pairing::new(from.1, to.1),
            changes: Changes::default(),
        }
    }

    fn step(&mut self, pair: &Pair) -> Result<Step, ErrorText> {
        let label = &pair.label;
        let source = self.pairs.writer;
        let target = self.pairs.reader;
        let change = || {
            let from = expression(source, pair.written);
            let to = expression(target, pair.read);
            format!("{label} changes from {from} to {to}")
        };
        let ([from, to], shape) = self.pairs.shape(pair, str::to_owned).ok_or_else(change)?;
        Ok(match shape {
            Shape::Option(item) | Shape::Seq(item) => Step::Counted(vec![item]),
            Shape::Map(entry) => Step::Counted(entry.into()),
            Shape::Items(items) => Step::Each(items),
            Shape::Structs([name, _], bodies) => {
                self.body(slice::from_ref(name), [(from, 0), (to, 0)], bodies)?
            }
            Shape::Enums([name, _], variants) => self.variants(name, [from, to], variants)?,
            Shape::Other(a, b) if a == b => Step::Copy(from),
            Shape::Other(a, b) if widens(a, b) || widens(b, a) => {
                self.rewrites(label)?;
                match widens(a, b) {
                    true => self.changes.widened.get_or_insert_with(change),
                    false => self.changes.narrowed.get_or_insert_with(change),
                };
                Step::Integer {
                    from: a.clone(),
                    to: b.clone(),
                    error: format!("{label} is out of the range of {}", expression(target, to)),
                }
            }
            Shape::Other(..) => return Err(change().into()),
        })
    }

    fn list(&mut self, roots: &Pair, is_copied: &[bool]) -> Result<Step, ErrorText> {
        let split = |table: &Table, list: Ref| match table.get(list) {
            Type::Tuple(items) if items.len() == 2 => Ok((items[0], items[1])),
            _ => Err("a list has too few items"),
        };
        let mut steps = Vec::new();
        let mut lists = [roots.written, roots.read];
        for is_copied in is_copied {
            let (from, from_rest) = split(self.pairs.writer, lists[0])?;
            let (to, to_rest) = split(self.pairs.reader, lists[1])?;
            steps.push(match is_copied {
                true => self.pairs.push(Step::Copy(from)),
                false => self.pairs.pair(&roots.label, from, to),
            });
            lists = [from_rest, to_rest];
        }
        Ok(Step::Each(steps))
    }

    /// Records that bytes change.
    fn rewrites(&mut self, label: &str) -> Result<(), ErrorText> {
        self.changes.rewrites = true;
        self.pairs.allow_change(label)
    }

    /// `names` holds the owner's path, once for each alias.
    fn body(
        &mut self,
        names: &[String],
        owners: [Owner; 2],
        bodies: [&Body; 2],
    ) -> Result<Step, ErrorText> {
        let label = format!("`{}`", names[0]);
        let mut each = |a: &[Ref], b: &[Ref]| Ok(Step::Each(self.pairs.by_position(&label, a, b)));
        match bodies {
            [Body::Unit, Body::Unit] => each(&[], &[]),
            [Body::NewType(a), Body::NewType(b)] => each(&[*a], &[*b]),
            [Body::Tuple(a), Body::Tuple(b)] if a.len() == b.len() => each(a, b),
            [Body::Struct(a), Body::Struct(b)] => self.fields(names, owners, [a, b]),
            _ => Err(error_text!(
                "{label} has changed, and only fields with names can be added"
            )),
        }
    }

    fn fields(
        &mut self,
        names: &[String],
        [source, target]: [Owner; 2],
        [from, to]: [&[Field]; 2],
    ) -> Result<Step, ErrorText> {
        let owner = &names[0];
        let (matches, is_unchanged) = self.pairs.fields(owner, [from, to])?;
        check_distinct(owner, &matches, |at| &to[at].name)?;
        if !is_unchanged {
            self.rewrites(&format!("`{owner}`"))?;
        }
        let mut steps = Vec::new();
        let mut found = vec![None; to.len()];
        for (index, (field, matched)) in from.iter().zip(matches).enumerate() {
            let label = format!("`{owner}.{}`", field.name);
            let paths = paths(names, ".", &field.name);
            if let Some((at, _)) = matched {
                found[at] = Some(index);
                self.changes.kept.extend(paths);
                steps.push(self.pairs.pair(&label, field.ty, to[at].ty));
                continue;
            }
            self.changes.lost_fields.extend_from_slice(&paths);
            if self.to.closed.contains(&target) {
                self.changes.denied = Some(label.clone());
            }
            steps.push(self.pairs.push(Step::Drop {
                ty: field.ty,
                default: self.from.defaults.get(&(source, index)).cloned(),
                path: paths[0].clone(),
            }));
        }
        let mut order = Vec::new();
        for (index, (field, found)) in to.iter().zip(found).enumerate() {
            order.push(found.unwrap_or(steps.len()));
            if found.is_none() {
                let default = self.to.defaults.get(&(target, index));
                let default = default.ok_or_else(|| {
                    format!(
                        "`{owner}.{}` is not written, and has no constant default",
                        field.name
                    )
                })?;
                steps.push(self.pairs.push(Step::Fill(default.clone())));
            }
        }
        Ok(self.arrange(&steps, from.len(), &order))
    }

    /// Lists the steps of a struct. Only the fields that pass each other are reordered, because they wait in memory.
    ///
    /// The first `read` steps read the source, and so keep their order. `order` has the steps of the target's fields.
    fn arrange(&mut self, steps: &[StepId], read: usize, order: &[usize]) -> Step {
        let mut listed = Vec::new();
        let mut next = 0;
        // The steps that have run since the last time that no field waited, and the order of their fields.
        let mut ran = Vec::new();
        let mut placed = Vec::new();
        for (done, &wanted) in order.iter().enumerate() {
            if wanted >= read {
                ran.push(wanted);
            } else if wanted >= next {
                ran.extend(next..=wanted);
                next = wanted + 1;
            }
            placed.extend(ran.iter().position(|step| *step == wanted));
            if order[done + 1..].iter().any(|later| *later < next) {
                continue;
            }
            let steps = Vec::from_iter(ran.drain(..).map(|at| steps[at]));
            let order = mem::take(&mut placed);
            match order.is_sorted() {
                true => listed.extend(steps),
                false => listed.push(self.pairs.push(Step::Reorder { steps, order })),
            }
        }
        listed.extend(&steps[next..read]);
        Step::Each(listed)
    }

    fn variants(
        &mut self,
        owner: &str,
        [source, target]: [Ref; 2],
        [from, to]: [&[Variant]; 2],
    ) -> Result<Step, ErrorText> {
        let (matches, _) = self
            .pairs
            .members(owner, [from, to], |variant| &variant.name)?;
        check_distinct(owner, &matches, |at| &to[at].name)?;
        let mut steps = Vec::new();
        for (index, (variant, matched)) in from.iter().zip(matches).enumerate() {
            let names = paths(&[owner.to_owned()], "::", &variant.name);
            let Some((at, _)) = matched else {
                steps.push(Err(error_text!("the other schema lacks `{}`", names[0])));
                self.changes.lost_variants.extend(names);
                continue;
            };
            self.changes.kept.extend_from_slice(&names);
            if at != index {
                self.rewrites(&format!("`{owner}`"))?;
            }
            self.pairs.variant = Some((source, index));
            let owners = [(source, index), (target, at)];
            let body = self.body(&names, owners, [&variant.body, &to[at].body])?;
            steps.push(Ok((at, self.pairs.push(body))));
        }
        Ok(Step::Enum {
            ty: source,
            variants: steps,
        })
    }
}

/// Refuses two members of the source that match one member of the target, whose names `name` gives.
fn check_distinct<'a>(
    owner: &str,
    matches: &[Match<'_>],
    name: impl Fn(usize) -> &'a str,
) -> Result<(), ErrorText> {
    let mut taken = VecSet::new();
    match matches.iter().flatten().find(|(at, _)| !taken.insert(*at)) {
        Some((at, _)) => Err(error_text!(
            "`{}` matches two members of `{owner}`",
            name(*at)
        )),
        None => Ok(()),
    }
}
