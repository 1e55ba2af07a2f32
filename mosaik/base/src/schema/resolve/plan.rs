//! Plans how a type of this program reads the values of another schema.

use super::{
    input::{FieldId, Owner},
    pairing::{Pair, Pairing, Shape, StepId, widens},
};
use crate::{
    compact::{VecMap, VecSet},
    error_text::{ErrorText, error_text},
    schema::{
        model::{Body, Field, OR, Ref, Table, Type, Variant},
        render::expression,
        trace::{StructId, Trial},
    },
};

/// The instructions for reading one schema as another. The first step reads the root.
#[derive(Debug)]
pub struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) writer: Table,
    /// The steps that skip a field which the reader lacks. Each has the writer's field and its path.
    pub(super) unknown: VecMap<StepId, (FieldId, String)>,
    pub(super) replaced: Option<String>,
}

/// The instruction for one value.
#[derive(Debug)]
pub(super) enum Step {
    /// A primitive, with the writer's type.
    Primitive(Type),
    Option(StepId),
    Seq(StepId),
    /// The key and the value.
    Map([StepId; 2]),
    /// A tuple, an array, or a struct with the same fields in the same order.
    ByPosition(Vec<StepId>),
    /// A changed struct: the writer's fields in order, under the names that the reader knows.
    ByName(Vec<(String, StepId)>),
    /// The writer's variants in order.
    Enum(Vec<(VariantId, StepId)>),
    /// Values of these types, which the reader does not want.
    Skip(Vec<Ref>),
}

#[derive(Debug)]
pub(super) enum VariantId {
    /// The reader's index of the variant.
    Known(u32),
    /// The writer's name of a variant that the reader lacks.
    Unknown(String),
}

impl Plan {
    /// Returns the plan, and the trials that the reader's type must pass before the plan is used.
    pub(super) fn new(reader: &Table, writer: Table) -> Result<(Self, VecSet<Trial>), ErrorText> {
        let mut planner = Planner {
            pairs: Pairing::new(&writer, reader),
            trials: VecSet::new(),
            unknown: VecMap::new(),
        };
        while let Some(pair) = planner.pairs.next_pair()? {
            let step = planner.step(&pair)?;
            planner.pairs.set(&pair, step);
        }
        let replaced = planner.pairs.replaced.take();
        let steps = planner.pairs.finish();
        let trials = planner.trials;
        let unknown = planner.unknown;
        Ok((
            Self {
                steps,
                writer,
                unknown,
                replaced,
            },
            trials,
        ))
    }

    /// Fails if a field seems to be renamed without an alias, so that the reader would get its default.
    pub fn check_renames(&self) -> Result<(), ErrorText> {
        self.replaced.clone().map_or(Ok(()), |why| Err(why.into()))
    }
}

struct Planner<'a> {
    pairs: Pairing<'a, Step>,
    trials: VecSet<Trial>,
    unknown: VecMap<StepId, (FieldId, String)>,
}

impl Planner<'_> {
    fn step(&mut self, pair: &Pair) -> Result<Step, ErrorText> {
        let writer = self.pairs.writer;
        let reader = self.pairs.reader;
        let mismatch = || {
            let label = &pair.label;
            let written = expression(writer, pair.written);
            let read = expression(reader, pair.read);
            format!("{label} is written as {written} and cannot be read as {read}")
        };
        let shape = self.pairs.shape(pair, |map| format!("the key of {map}"));
        let ([source, _], shape) = shape.ok_or_else(mismatch)?;
        Ok(match shape {
            Shape::Option(item) => Step::Option(item),
            Shape::Seq(item) => Step::Seq(item),
            Shape::Map(entry) => Step::Map(entry),
            Shape::Items(items) => Step::ByPosition(items),
            Shape::Structs([_, name], bodies) => {
                self.body(name, (name.clone(), None), (source, 0), bodies)?
            }
            Shape::Enums([_, name], variants) => self.variants(name, source, variants)?,
            Shape::Other(w, r) if w == r || (!self.pairs.in_key && widens(w, r)) => {
                Step::Primitive(w.clone())
            }
            Shape::Other(..) => return Err(mismatch().into()),
        })
    }

    fn skip(&mut self, types: Vec<Ref>) -> StepId {
        self.pairs.work += 1 + types.len();
        self.pairs.push(Step::Skip(types))
    }

    fn body(
        &mut self,
        owner: &str,
        id: StructId,
        source: Owner,
        bodies: [&Body; 2],
    ) -> Result<Step, ErrorText> {
        match bodies {
            [Body::Unit, Body::Unit] => Ok(Step::Primitive(Type::Unit)),
            [Body::Tuple(w), Body::Tuple(r)] if w.len() == r.len() => {
                let label = format!("a field of `{owner}`");
                Ok(Step::ByPosition(self.pairs.by_position(&label, w, r)))
            }
            [Body::Struct(w), Body::Struct(r)] => self.fields(owner, id, source, [w, r]),
            _ => Err(error_text!(
                "`{owner}` has changed, and only fields with names can be added or removed"
            )),
        }
    }

    fn fields(
        &mut self,
        owner: &str,
        id: StructId,
        source: Owner,
        sides: [&[Field]; 2],
    ) -> Result<Step, ErrorText> {
        let [written, read] = sides;
        let (matches, is_unchanged) = self.pairs.fields(owner, sides)?;
        let mut steps = Vec::new();
        let mut keys = Vec::new();
        for (index, (field, found)) in written.iter().zip(matches).enumerate() {
            let name = found.map_or(&*field.name, |(_, name)| name);
            let step = match found {
                Some((at, _)) => {
                    let label = format!("field `{owner}.{name}`");
                    self.pairs.pair(&label, field.ty, read[at].ty)
                }
                None => {
                    let step = self.skip(vec![field.ty]);
                    self.unknown
                        .insert(step, ((source, index), format!("{owner}.{name}")));
                    step
                }
            };
            steps.push((name.to_owned(), step));
            keys.push((name.to_owned(), found.is_some()));
        }
        if is_unchanged {
            // Some hand-written visitors accept only sequences.
            return Ok(Step::ByPosition(
                steps.iter().map(|(_, step)| *step).collect(),
            ));
        }
        self.pairs.allow_change(&format!("`{owner}`"))?;
        self.trials.insert(Trial {
            id,
            label: owner.into(),
            names: Vec::from_iter(read.iter().map(|field| &*field.name)).join(OR),
            keys,
        });
        Ok(Step::ByName(steps))
    }

    fn variants(
        &mut self,
        owner: &str,
        source: Ref,
        sides: [&[Variant]; 2],
    ) -> Result<Step, ErrorText> {
        let [written, read] = sides;
        let (matches, is_unchanged) = self.pairs.members(owner, sides, |variant| &variant.name)?;
        if !is_unchanged {
            self.pairs.allow_change(&format!("`{owner}`"))?;
        }
        let mut steps = Vec::new();
        for (variant, found) in written.iter().zip(matches) {
            let Some((at, name)) = found else {
                let skip = self.skip(variant.body.types().collect());
                steps.push((VariantId::Unknown(variant.name.clone()), skip));
                continue;
            };
            let label = format!("{owner}::{name}");
            let index = at as u32;
            let step = match [&variant.body, &read[at].body] {
                [Body::NewType(w), Body::NewType(r)] => {
                    self.pairs.pair(&format!("`{label}`"), *w, *r)
                }
                bodies => {
                    let step = self.body(
                        &label,
                        (owner.into(), Some(index)),
                        (source, steps.len()),
                        bodies,
                    )?;
                    self.pairs.push(step)
                }
            };
            steps.push((VariantId::Known(index), step));
        }
        Ok(Step::Enum(steps))
    }
}
