//! Pairs the types of two schemas, and records how they differ.

use std::collections::{BTreeSet, HashMap, VecDeque};

use crate::schema::{
    model::{Body, Field, Ref, Table, Type, Variant},
    render::expression,
    resolve::{
        full::{FullSchema, paths},
        input::Owner,
        plan::{MAX_WORK, StepId, items, match_names, widens, without_newtypes},
    },
};

/// The instruction for one value. The first step converts the root.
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
        variants: Vec<Result<(usize, StepId), String>>,
    },
}

/// The differences between the source and the target.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Whether a value can have other bytes in the target.
    pub(crate) rewrites: bool,

    /// The fields and variants that both sides have.
    pub(crate) kept: Vec<String>,
    /// The fields that the target lacks.
    pub(crate) lost_fields: Vec<String>,
    /// The variants that the target lacks.
    pub(crate) lost_variants: Vec<String>,
    /// A lost field of a struct that denies unknown fields.
    pub(crate) denied: Option<String>,
    /// Describes an integer that is wider in the target.
    pub(crate) widened: Option<String>,
    /// Describes an integer that is narrower in the target.
    pub(crate) narrowed: Option<String>,
}

type Side<'a> = (&'a FullSchema, &'a Table);

/// A type of the source, a type of the target, and whether they are part of a map key.
type Pair = (Ref, Ref, bool);

pub(super) fn plan(from: Side<'_>, to: Side<'_>) -> Result<(Vec<Step>, Changes), String> {
    let mut planner = Planner {
        from,
        to,
        steps: Vec::new(),
        planned: HashMap::new(),
        queue: VecDeque::new(),
        changes: Changes::default(),
        in_key: false,
        work: 0,
    };
    planner.pair("the value", Table::ROOT, Table::ROOT);
    while let Some((id, label, (from, to, in_key))) = planner.queue.pop_front() {
        planner.in_key = in_key;
        planner.steps[id] = planner.step(&label, from, to)?;
        if planner.work > MAX_WORK {
            return Err("the schemas are too large to read by name".into());
        }
    }
    Ok((planner.steps, planner.changes))
}

struct Planner<'a> {
    from: Side<'a>,
    to: Side<'a>,
    steps: Vec<Step>,
    planned: HashMap<Pair, StepId>,
    /// The pairs whose steps are placeholders, each with its label for errors.
    queue: VecDeque<(StepId, String, Pair)>,
    changes: Changes,
    in_key: bool,
    work: usize,
}

impl Planner<'_> {
    fn pair(&mut self, label: &str, from: Ref, to: Ref) -> StepId {
        self.work += 1;
        let pair = (from, to, self.in_key);
        *self.planned.entry(pair).or_insert_with(|| {
            let id = self.steps.len();
            self.steps.push(Step::Copy(from));
            self.queue.push_back((id, label.into(), pair));
            id
        })
    }

    fn push(&mut self, step: Step) -> StepId {
        self.steps.push(step);
        self.steps.len() - 1
    }

    /// Records that bytes change. A changed key could merge or reorder entries.
    fn rewrites(&mut self, label: &str) -> Result<(), String> {
        self.changes.rewrites = true;
        match self.in_key {
            true => Err(format!(
                "{label} is part of a map key, and keys cannot change"
            )),
            false => Ok(()),
        }
    }

    fn step(&mut self, label: &str, from: Ref, to: Ref) -> Result<Step, String> {
        let (source, target) = (self.from.1, self.to.1);
        let change = || {
            format!(
                "{label} changes from {} to {}",
                expression(source, from),
                expression(target, to)
            )
        };
        let from = without_newtypes(source, from).ok_or_else(change)?;
        let to = without_newtypes(target, to).ok_or_else(change)?;
        Ok(match (source.get(from), target.get(to)) {
            (Type::Option(a), Type::Option(b)) | (Type::Seq(a), Type::Seq(b)) => {
                Step::Counted(vec![self.pair(label, *a, *b)])
            }
            (Type::Map { key, value }, Type::Map { key: k, value: v }) => {
                let value = self.pair(label, *value, *v);
                self.in_key = true;
                Step::Counted(vec![self.pair(label, *key, *k), value])
            }
            (Type::Struct { name, body }, Type::Struct { body: other, .. }) => self.body(
                std::slice::from_ref(name),
                [(from, 0), (to, 0)],
                body,
                other,
            )?,
            (
                Type::Enum { name, variants },
                Type::Enum {
                    variants: other, ..
                },
            ) => self.variants(name, [from, to], variants, other)?,
            (a @ (Type::Tuple(_) | Type::Array { .. }), b) => match (items(a), items(b)) {
                (Some(a), Some(b)) if a.len() == b.len() => self.each(label, &a, &b),
                _ => return Err(change()),
            },
            (a, b) if a == b => Step::Copy(from),
            (a, b) if widens(a, b) || widens(b, a) => {
                self.rewrites(label)?;
                let Changes {
                    widened, narrowed, ..
                } = &mut self.changes;
                let recorded = if widens(a, b) { widened } else { narrowed };
                recorded.get_or_insert_with(change);
                let error = format!("{label} is out of the range of {}", expression(target, to));
                Step::Integer {
                    from: a.clone(),
                    to: b.clone(),
                    error,
                }
            }
            _ => return Err(change()),
        })
    }

    fn each(&mut self, label: &str, from: &[Ref], to: &[Ref]) -> Step {
        Step::Each(
            from.iter()
                .zip(to)
                .map(|(a, b)| self.pair(label, *a, *b))
                .collect(),
        )
    }

    /// `names` holds the owner's path, once for each alias.
    fn body(
        &mut self,
        names: &[String],
        owners: [Owner; 2],
        from: &Body,
        to: &Body,
    ) -> Result<Step, String> {
        let label = format!("`{}`", names[0]);
        match (from, to) {
            (Body::Unit, Body::Unit) => Ok(Step::Each(Vec::new())),
            (Body::NewType(a), Body::NewType(b)) => Ok(self.each(&label, &[*a], &[*b])),
            (Body::Tuple(a), Body::Tuple(b)) if a.len() == b.len() => Ok(self.each(&label, a, b)),
            (Body::Struct(a), Body::Struct(b)) => self.fields(names, owners, a, b),
            _ => Err(format!(
                "{label} has changed, and only fields with names can be added"
            )),
        }
    }

    fn fields(
        &mut self,
        names: &[String],
        [source, target]: [Owner; 2],
        from: &[Field],
        to: &[Field],
    ) -> Result<Step, String> {
        let owner = &names[0];
        let matches = self.matches(
            owner,
            [from, to].map(|all| all.iter().map(|field| &*field.name).collect()),
        )?;
        if !matches.iter().copied().eq((0..to.len()).map(Some)) {
            self.rewrites(&format!("`{owner}`"))?;
        }
        let mut steps = Vec::new();
        let mut found = vec![None; to.len()];
        for (index, (field, matched)) in from.iter().zip(matches).enumerate() {
            let label = format!("`{owner}.{}`", field.name);
            if let Some(at) = matched {
                found[at] = Some(index);
                self.changes.kept.extend(paths(names, ".", &field.name));
                steps.push(self.pair(&label, field.ty, to[at].ty));
                continue;
            }
            self.changes
                .lost_fields
                .extend(paths(names, ".", &field.name));
            if self.to.0.closed.contains(&target) {
                self.changes.denied = Some(label.clone());
            }
            steps.push(self.push(Step::Drop {
                ty: field.ty,
                default: self.from.0.defaults.get(&(source, index)).cloned(),
                path: paths(names, ".", &field.name).swap_remove(0),
            }));
        }
        let mut order = Vec::new();
        for (index, (field, found)) in to.iter().zip(found).enumerate() {
            order.push(found.unwrap_or(steps.len()));
            if found.is_none() {
                let default = self.to.0.defaults.get(&(target, index));
                let default = default.ok_or_else(|| {
                    format!(
                        "`{owner}.{}` is not written, and has no constant default",
                        field.name
                    )
                })?;
                steps.push(self.push(Step::Fill(default.clone())));
            }
        }
        Ok(match order.is_sorted() {
            true => Step::Each(steps),
            false => Step::Reorder { steps, order },
        })
    }

    fn variants(
        &mut self,
        owner: &str,
        [source, target]: [Ref; 2],
        from: &[Variant],
        to: &[Variant],
    ) -> Result<Step, String> {
        let matches = self.matches(
            owner,
            [from, to].map(|all| all.iter().map(|variant| &*variant.name).collect()),
        )?;
        let mut steps = Vec::new();
        for (index, (variant, matched)) in from.iter().zip(matches).enumerate() {
            let names = paths(&[owner.to_owned()], "::", &variant.name);
            let Some(at) = matched else {
                steps.push(Err(format!("the other schema lacks `{}`", names[0])));
                self.changes.lost_variants.extend(names);
                continue;
            };
            self.changes.kept.extend_from_slice(&names);
            if at != index {
                self.rewrites(&format!("`{owner}`"))?;
            }
            let body = self.body(
                &names,
                [(source, index), (target, at)],
                &variant.body,
                &to[at].body,
            )?;
            steps.push(Ok((at, self.push(body))));
        }
        Ok(Step::Enum {
            ty: source,
            variants: steps,
        })
    }

    /// Returns the target's index of each member of the source.
    fn matches(
        &mut self,
        owner: &str,
        [from, to]: [Vec<&str>; 2],
    ) -> Result<Vec<Option<usize>>, String> {
        self.work += from.len() + to.len();
        let matches = match_names(owner, &to, &from)?.into_iter();
        let matches: Vec<_> = matches.map(|found| Some(found?.0)).collect();
        let mut taken = BTreeSet::new();
        match matches.iter().flatten().find(|at| !taken.insert(**at)) {
            Some(at) => Err(format!("`{}` matches two members of `{owner}`", to[*at])),
            None => Ok(matches),
        }
    }
}
