//! Pairs each written type with the type that is read in its place, and members by their names.
//!
//! Both planners take their pairs from here, so streams and groups match two schemas in the same way.

use std::collections::{HashMap, VecDeque};

use crate::{
    error_text::{ErrorText, error_text},
    schema::{
        difference::replaced,
        model::{Body, Field, OR, Ref, Table, Type, Variant},
    },
};

/// The maximum number of types and members to pair. A peer's schema can cause quadratically many.
const MAX_WORK: usize = 64 * 1024;
/// The maximum number of nested newtypes. A peer's schema can nest them in a circle.
const MAX_NEWTYPES: usize = 32;

/// An index into the steps of a plan. The first step is for the root.
pub(super) type StepId = usize;

/// A breadth-first walk through two schemas, which collects one step `S` for each pair of types.
pub(super) struct Pairing<'a, S> {
    pub(super) writer: &'a Table,
    pub(super) reader: &'a Table,
    /// The step of a queued pair is `None`.
    steps: Vec<Option<S>>,
    planned: HashMap<(Ref, Ref, bool), StepId>,
    queue: VecDeque<Pair>,
    /// Whether the current pair is part of a map key. A changed key could merge or reorder entries.
    pub(super) in_key: bool,
    /// The innermost written variant around the current pair, if the planner tracks it.
    pub(super) variant: Option<(Ref, usize)>,
    pub(super) work: usize,
    /// Describes the first field that seems to be renamed without an alias.
    pub(super) replaced: Option<String>,
}

/// Two types that need a step.
pub(super) struct Pair {
    id: StepId,
    /// The place of the types, for errors.
    pub(super) label: String,
    pub(super) written: Ref,
    pub(super) read: Ref,
    in_key: bool,
    variant: Option<(Ref, usize)>,
}

/// The common form of a pair. Each array has the writer's side first.
pub(super) enum Shape<'a> {
    Option(StepId),
    Seq(StepId),
    /// The key and the value.
    Map([StepId; 2]),
    /// The items of tuples or arrays.
    Items(Vec<StepId>),
    /// The names and the bodies.
    Structs([&'a String; 2], [&'a Body; 2]),
    /// The names and the variants.
    Enums([&'a String; 2], [&'a [Variant]; 2]),
    /// Two primitives, or types of different kinds.
    Other(&'a Type, &'a Type),
}

impl<'a, S> Pairing<'a, S> {
    pub(super) fn new(writer: &'a Table, reader: &'a Table) -> Self {
        let mut pairing = Self {
            writer,
            reader,
            steps: Vec::new(),
            planned: HashMap::new(),
            queue: VecDeque::new(),
            in_key: false,
            variant: None,
            work: 0,
            replaced: None,
        };
        pairing.pair("the value", Table::ROOT, Table::ROOT);
        pairing
    }

    /// Takes the next pair, whose step the planner must [`set`](Self::set).
    pub(super) fn next_pair(&mut self) -> Result<Option<Pair>, ErrorText> {
        if self.work > MAX_WORK {
            return Err("the schemas are too large to read by name".into());
        }
        let pair = self.queue.pop_front();
        Ok(pair.inspect(|pair| (self.in_key, self.variant) = (pair.in_key, pair.variant)))
    }

    pub(super) fn set(&mut self, pair: &Pair, step: S) {
        self.steps[pair.id] = Some(step);
    }

    /// Returns the steps, once every pair has its step.
    pub(super) fn finish(self) -> Vec<S> {
        self.steps.into_iter().flatten().collect()
    }

    /// Adds a step that belongs to no pair.
    pub(super) fn push(&mut self, step: S) -> StepId {
        self.steps.push(Some(step));
        self.steps.len() - 1
    }

    /// Returns the step for two types, and queues the pair if it is new.
    pub(super) fn pair(&mut self, label: &str, written: Ref, read: Ref) -> StepId {
        self.work += 1;
        let id = self.steps.len();
        let in_key = self.in_key;
        let planned = self.planned.entry((written, read, in_key));
        *planned.or_insert_with(|| {
            self.steps.push(None);
            self.queue.push_back(Pair {
                id,
                label: label.into(),
                written,
                read,
                in_key,
                variant: self.variant,
            });
            id
        })
    }

    pub(super) fn by_position(
        &mut self,
        label: &str,
        written: &[Ref],
        read: &[Ref],
    ) -> Vec<StepId> {
        let pairs = written.iter().zip(read);
        pairs.map(|(w, r)| self.pair(label, *w, *r)).collect()
    }

    /// Looks through newtypes, and queues the contents of containers. Returns the two types without
    /// their newtypes, or `None` if they cannot fit. `key` makes the label of a map's key.
    pub(super) fn shape(
        &mut self,
        pair: &Pair,
        key: fn(&str) -> String,
    ) -> Option<([Ref; 2], Shape<'a>)> {
        let label = &pair.label;
        let written = without_newtypes(self.writer, pair.written)?;
        let read = without_newtypes(self.reader, pair.read)?;
        let shape = match (self.writer.get(written), self.reader.get(read)) {
            (Type::Option(w), Type::Option(r)) => Shape::Option(self.pair(label, *w, *r)),
            (Type::Seq(w), Type::Seq(r)) => Shape::Seq(self.pair(label, *w, *r)),
            (Type::Map { key: k, value: v }, Type::Map { key: l, value: w }) => {
                let value = self.pair(label, *v, *w);
                self.in_key = true;
                Shape::Map([self.pair(&key(label), *k, *l), value])
            }
            (Type::Struct { name, body: w }, Type::Struct { name: n, body: r }) => {
                Shape::Structs([name, n], [w, r])
            }
            (
                Type::Enum { name, variants },
                Type::Enum {
                    name: n,
                    variants: r,
                },
            ) => Shape::Enums([name, n], [variants, r]),
            (w @ (Type::Tuple(_) | Type::Array { .. }), r) => {
                let (w, r) = items(w).zip(items(r)).filter(|(w, r)| w.len() == r.len())?;
                Shape::Items(self.by_position(label, &w, &r))
            }
            (w, r) => Shape::Other(w, r),
        };
        Some(([written, read], shape))
    }

    /// Finds each written field or variant among the reader's. Also returns whether both sides have
    /// the same members in the same order.
    pub(super) fn members<'n, M>(
        &mut self,
        owner: &str,
        sides: [&'n [M]; 2],
        name: fn(&M) -> &str,
    ) -> Result<(Vec<Match<'n>>, bool), ErrorText> {
        let [written, read] = sides.map(|members| Vec::from_iter(members.iter().map(name)));
        self.work += read.len() + written.len();
        let matches = match_names(owner, &read, &written)?;
        let positions = matches.iter().map(|found| found.map(|(at, _)| at));
        let is_unchanged = positions.eq((0..read.len()).map(Some));
        Ok((matches, is_unchanged))
    }

    /// Like [`members`](Self::members), and notes a struct in which each side has a field that the other lacks.
    pub(super) fn fields<'n>(
        &mut self,
        owner: &str,
        sides: [&'n [Field]; 2],
    ) -> Result<(Vec<Match<'n>>, bool), ErrorText> {
        let [written, read] = sides;
        let (matches, is_unchanged) = self.members(owner, sides, |field| &field.name)?;
        let mut is_written = vec![false; read.len()];
        for (at, _) in matches.iter().flatten() {
            is_written[*at] = true;
        }
        if self.replaced.is_none()
            && let Some(lost) = matches.iter().position(Option::is_none)
            && let Some(added) = is_written.iter().position(|is_written| !is_written)
        {
            self.replaced = Some(replaced(
                owner,
                &written[lost].name,
                &read[added].name,
                "alias",
            ));
        }
        Ok((matches, is_unchanged))
    }

    /// Refuses a change inside a map key.
    pub(super) fn allow_change(&self, label: &str) -> Result<(), ErrorText> {
        match self.in_key {
            true => Err(error_text!(
                "{label} is part of a map key, and keys cannot change"
            )),
            false => Ok(()),
        }
    }
}

/// Finds each written member among the reader's members.
fn match_names<'n>(
    owner: &str,
    read: &[&str],
    written: &[&'n str],
) -> Result<Vec<Match<'n>>, ErrorText> {
    if is_numbered(read) || is_numbered(written) {
        return Err(error_text!(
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
            return Err(error_text!("`{names}` matches two members of `{owner}`"));
        }
        matches.push(first);
    }
    // Without this check, a struct of optional fields would read any other struct.
    if !read.is_empty() && !written.is_empty() && matches.iter().all(Option::is_none) {
        return Err(error_text!(
            "`{owner}` shares no name with the written type"
        ));
    }
    Ok(matches)
}

/// The reader's index of a written member, and the name that both sides share.
pub(super) type Match<'a> = Option<(usize, &'a str)>;

/// Whether the members are named by index, as they are in a schema of version 0.1.0 with aliases.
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
pub(in crate::schema) fn widens(from: &Type, to: &Type) -> bool {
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
