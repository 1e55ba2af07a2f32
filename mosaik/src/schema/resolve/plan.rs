//! Pairs each type of the reader with the type that the writer has in its place.

use std::collections::{BTreeSet, HashMap, VecDeque};

use crate::schema::{
    model::{Body, Field, OR, Ref, Table, Type, Variant},
    render::expression,
    trace::{StructId, Trial},
};

/// The maximum number of types and members to pair. A peer's schema can cause quadratically many.
pub(super) const MAX_WORK: usize = 64 * 1024;
/// The maximum number of nested newtypes. A peer's schema can nest them in a circle.
const MAX_NEWTYPES: usize = 32;

/// The instructions for reading one schema as another. The first step reads the root.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) writer: Table,
}

/// An index into `Plan::steps`.
pub(super) type StepId = usize;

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
    pub(super) fn new(reader: &Table, writer: Table) -> Result<(Self, BTreeSet<Trial>), String> {
        let mut planner = Planner {
            reader,
            writer: &writer,
            steps: Vec::new(),
            planned: HashMap::new(),
            queue: VecDeque::new(),
            trials: BTreeSet::new(),
            in_key: false,
            work: 0,
        };
        planner.pair("the value", Table::ROOT, Table::ROOT);
        while let Some((id, label, pair)) = planner.queue.pop_front() {
            planner.in_key = pair.in_key;
            planner.steps[id] = planner.step(&label, pair)?;
            if planner.work > MAX_WORK {
                return Err("the schemas are too large to read by name".into());
            }
        }
        let Planner { steps, trials, .. } = planner;
        Ok((Self { steps, writer }, trials))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    read: Ref,
    written: Ref,
    /// Whether the types are part of a map key. A changed key could merge two entries.
    in_key: bool,
}

struct Planner<'a> {
    reader: &'a Table,
    writer: &'a Table,
    steps: Vec<Step>,
    planned: HashMap<Pair, StepId>,
    /// The pairs whose steps are placeholders, each with its label for errors.
    queue: VecDeque<(StepId, String, Pair)>,
    trials: BTreeSet<Trial>,
    in_key: bool,
    work: usize,
}

impl Planner<'_> {
    /// Returns the step for two types, and queues the pair if it is new.
    fn pair(&mut self, label: &str, read: Ref, written: Ref) -> StepId {
        self.work += 1;
        let in_key = self.in_key;
        let pair = Pair {
            read,
            written,
            in_key,
        };
        if let Some(id) = self.planned.get(&pair) {
            return *id;
        }
        let id = self.push(Step::Skip(Vec::new()));
        self.planned.insert(pair, id);
        self.queue.push_back((id, label.into(), pair));
        id
    }

    fn push(&mut self, step: Step) -> StepId {
        self.steps.push(step);
        self.steps.len() - 1
    }

    fn skip(&mut self, types: Vec<Ref>) -> StepId {
        self.work += 1 + types.len();
        self.push(Step::Skip(types))
    }

    fn step(&mut self, label: &str, pair: Pair) -> Result<Step, String> {
        let (reader, writer) = (self.reader, self.writer);
        let mismatch = || {
            let (read, written) = (
                expression(reader, pair.read),
                expression(writer, pair.written),
            );
            format!("{label} is written as {written} and cannot be read as {read}")
        };
        let read = without_newtypes(reader, pair.read).ok_or_else(mismatch)?;
        let written = without_newtypes(writer, pair.written).ok_or_else(mismatch)?;
        let (read, written) = (reader.get(read), writer.get(written));
        Ok(match (read, written) {
            (Type::Option(r), Type::Option(w)) => Step::Option(self.pair(label, *r, *w)),
            (Type::Seq(r), Type::Seq(w)) => Step::Seq(self.pair(label, *r, *w)),
            (Type::Map { key, value }, Type::Map { key: k, value: v }) => {
                let value = self.pair(label, *value, *v);
                self.in_key = true;
                Step::Map([self.pair(&format!("the key of {label}"), *key, *k), value])
            }
            (Type::Struct { name, body }, Type::Struct { body: w, .. }) => {
                self.body(name, (name.clone(), None), body, w)?
            }
            (Type::Enum { name, variants }, Type::Enum { variants: w, .. }) => {
                self.variants(name, variants, w)?
            }
            (Type::Tuple(_) | Type::Array { .. }, _) => match (items(read), items(written)) {
                (Some(r), Some(w)) if r.len() == w.len() => self.by_position(label, &r, &w),
                _ => return Err(mismatch()),
            },
            _ if read == written || (!pair.in_key && widens(written, read)) => {
                Step::Primitive(written.clone())
            }
            _ => return Err(mismatch()),
        })
    }

    fn by_position(&mut self, label: &str, read: &[Ref], written: &[Ref]) -> Step {
        let pairs = read.iter().zip(written);
        Step::ByPosition(pairs.map(|(r, w)| self.pair(label, *r, *w)).collect())
    }

    fn body(
        &mut self,
        owner: &str,
        id: StructId,
        read: &Body,
        written: &Body,
    ) -> Result<Step, String> {
        match (read, written) {
            (Body::Unit, Body::Unit) => Ok(Step::Primitive(Type::Unit)),
            (Body::Tuple(r), Body::Tuple(w)) if r.len() == w.len() => {
                Ok(self.by_position(&format!("a field of `{owner}`"), r, w))
            }
            (Body::Struct(r), Body::Struct(w)) => self.fields(owner, id, r, w),
            _ => Err(format!(
                "`{owner}` has changed, and only fields with names can be added or removed"
            )),
        }
    }

    fn fields(
        &mut self,
        owner: &str,
        id: StructId,
        read: &[Field],
        written: &[Field],
    ) -> Result<Step, String> {
        let [names, written_names] = [read, written]
            .map(|fields| fields.iter().map(|field| &*field.name).collect::<Vec<_>>());
        let (matches, is_unchanged) = self.match_names(owner, &names, &written_names)?;
        let (mut steps, mut keys) = (Vec::new(), Vec::new());
        for (field, found) in written.iter().zip(matches) {
            let name = found.map_or(&*field.name, |(_, name)| name);
            let step = match found {
                Some((at, _)) => {
                    self.pair(&format!("field `{owner}.{name}`"), read[at].ty, field.ty)
                }
                None => self.skip(vec![field.ty]),
            };
            steps.push((name.to_owned(), step));
            keys.push((name.to_owned(), found.is_some()));
        }
        if is_unchanged {
            // Some hand-written visitors accept only sequences.
            return Ok(Step::ByPosition(steps.iter().map(|step| step.1).collect()));
        }
        self.trials.insert(Trial {
            id,
            label: owner.into(),
            names: names.join(OR),
            keys,
        });
        Ok(Step::ByName(steps))
    }

    fn variants(
        &mut self,
        owner: &str,
        read: &[Variant],
        written: &[Variant],
    ) -> Result<Step, String> {
        let [names, written_names] =
            [read, written].map(|variants| variants.iter().map(|v| &*v.name).collect::<Vec<_>>());
        let (matches, _) = self.match_names(owner, &names, &written_names)?;
        let mut steps = Vec::new();
        for (variant, found) in written.iter().zip(matches) {
            let Some((at, name)) = found else {
                let skip = self.skip(variant.body.types().collect());
                steps.push((VariantId::Unknown(variant.name.clone()), skip));
                continue;
            };
            let (label, index) = (format!("{owner}::{name}"), at as u32);
            let step = match (&read[at].body, &variant.body) {
                (Body::NewType(r), Body::NewType(w)) => self.pair(&format!("`{label}`"), *r, *w),
                (r, w) => {
                    let step = self.body(&label, (owner.into(), Some(index)), r, w)?;
                    self.push(step)
                }
            };
            steps.push((VariantId::Known(index), step));
        }
        Ok(Step::Enum(steps))
    }

    /// Like [`match_names`], and refuses changes inside a map key.
    fn match_names<'n>(
        &mut self,
        owner: &str,
        read: &[&str],
        written: &[&'n str],
    ) -> Result<(Vec<Match<'n>>, bool), String> {
        self.work += read.len() + written.len();
        let matches = match_names(owner, read, written)?;
        let positions = matches.iter().map(|found| found.map(|(at, _)| at));
        let is_unchanged = positions.eq((0..read.len()).map(Some));
        if self.in_key && !is_unchanged {
            return Err(format!(
                "`{owner}` is part of a map key, and keys cannot change"
            ));
        }
        Ok((matches, is_unchanged))
    }
}

/// Finds each written member among the reader's members.
pub(super) fn match_names<'n>(
    owner: &str,
    read: &[&str],
    written: &[&'n str],
) -> Result<Vec<Match<'n>>, String> {
    if is_numbered(read) || is_numbered(written) {
        return Err(format!(
            "`{owner}` has aliases, and one of the schemas lacks their names"
        ));
    }
    let known = read.iter().enumerate();
    let known: HashMap<_, _> = known
        .flat_map(|(at, names)| names.split(OR).map(move |name| (name, at)))
        .collect();
    let mut matches = Vec::new();
    for names in written {
        let mut found = names
            .split(OR)
            .filter_map(|name| Some((*known.get(name)?, name)));
        let first = found.next();
        if first.is_some_and(|(first, _)| found.any(|(at, _)| at != first)) {
            return Err(format!("`{names}` matches two members of `{owner}`"));
        }
        matches.push(first);
    }
    // Without this check, a struct of optional fields would read any other struct.
    if !read.is_empty() && !written.is_empty() && matches.iter().all(Option::is_none) {
        return Err(format!("`{owner}` shares no name with the written type"));
    }
    Ok(matches)
}

/// The reader's index of a written member, and the name that both sides share.
type Match<'a> = Option<(usize, &'a str)>;

/// Whether the members are named by index, as the first release names them in a type with aliases.
fn is_numbered(names: &[&str]) -> bool {
    let mut names = names.iter().enumerate().peekable();
    names.peek().is_some() && names.all(|(at, name)| name.parse() == Ok(at))
}

/// Looks through newtypes, which have no bytes of their own.
pub(super) fn without_newtypes(table: &Table, mut at: Ref) -> Option<Ref> {
    for _ in 0..MAX_NEWTYPES {
        match table.get(at) {
            Type::Struct {
                body: Body::NewType(inner),
                ..
            } => at = *inner,
            _ => return Some(at),
        }
    }
    None
}

/// The items of a tuple or an array. A long tuple of one type is traced as an array.
pub(super) fn items(ty: &Type) -> Option<Vec<Ref>> {
    match ty {
        Type::Tuple(items) => Some(items.clone()),
        Type::Array { item, len } if *len as usize <= MAX_WORK => Some(vec![*item; *len as usize]),
        _ => None,
    }
}

/// Whether `to` is a wider integer type that holds every value of `from`.
pub(super) fn widens(from: &Type, to: &Type) -> bool {
    use Type::{I8, I16, I32, I64, I128, U8, U16, U32, U64, U128};
    let signed = |ty| {
        [I8, I16, I32, I64, I128]
            .iter()
            .position(|known| known == ty)
    };
    let unsigned = |ty| {
        [U8, U16, U32, U64, U128]
            .iter()
            .position(|known| known == ty)
    };
    match (signed(from), unsigned(from)) {
        (Some(width), _) => signed(to) > Some(width),
        (_, Some(width)) => signed(to).or(unsigned(to)) > Some(width),
        _ => false,
    }
}
