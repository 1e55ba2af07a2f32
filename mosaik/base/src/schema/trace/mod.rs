//! Traces a type by deserializing it from samples.
//!
//! Each round deserializes one value of the root type. The first occurrence of a named type is
//! *explored*: options are `Some`, sequences have one item, and the contents are recorded. Later
//! occurrences are only *visited*: options are `None`, sequences are empty, and enums use a variant
//! known to be finite. This makes recursive types terminate. An enum explores one variant per
//! round. A variant with incomplete contents is repeated until nothing is left to explore.
//!
//! A type that refuses a sample is offered the next one in the next round. If that fails, a
//! [`search`] tries more samples.
//!
//! Types are identified by their Rust names, because serde names can collide. Rust names also
//! collide for types from two versions of a crate or two blocks of a function. Member names and
//! memory size then distinguish the types. If these also match, the types are treated as one. A
//! declaration can avoid that with `schema = "v1"`.
//!
//! A trace can also compare each sample with its serialized form: see [`lessons`]. A type with
//! aliases is traced a second time to find all member names: see [`aliases`].
//!
//! The method comes from [serde-reflection]. That crate's tracer recurses forever on enums whose
//! first variant is recursive, and confuses instances of a generic type.
//!
//! That crate's `Format` also holds an `Rc`, so threads could not share a schema.
//!
//! [serde-reflection]: https://docs.rs/serde-reflection

mod aliases;
mod blame;
mod lessons;
mod round;
mod samples;
mod search;
mod tape;
mod trial;

use std::collections::HashMap;

use serde::Serialize;

use super::{
    Lengths, SchemaError,
    format::Format,
    leaf::Rewrite,
    model::{Body, Field, Ref, Table, Type, Variant},
    reader::{Names, ReadError, Readable, Source, TraceError, Writable},
};
use crate::{
    compact::{VecMap, VecSet},
    rt,
    wire::Encodable,
};
use aliases::Aliases;
use blame::FailedMember;
use lessons::{FieldId, FieldReader, Read};
use round::Round;
use samples::{Choice, Pick};
use search::{Position, Search};

pub(super) use lessons::trace_written;
pub(super) use samples::json_samples;
pub(super) use tape::{Input, Span, Tape};
pub(super) use trial::{StructId, Trial, run_trials};

/// The maximum number of rounds per trace. Each round explores a variant or tries another sample.
const MAX_ROUNDS: u32 = 4096;

/// The maximum number of rounds of a search, which may try 200 samples for one type.
const MAX_SEARCH_ROUNDS: u32 = 4 * MAX_ROUNDS;

/// The maximum number of values per round, including nested values.
const MAX_VALUES: usize = 1 << 20;

/// The maximum number of values per trace.
const MAX_TOTAL_VALUES: usize = 1 << 26;

/// The value limit for a type with a stated schema, which may be too large to trace.
const MAX_STATED_VALUES: usize = 1 << 20;

/// The value limit for a search.
const MAX_SEARCHED_VALUES: usize = 1 << 23;

/// The value limit for a trace that compares samples with their serialized form.
const MAX_COMPARED_VALUES: usize = 1 << 20;

/// How deep the sample values may nest.
const MAX_DEPTH: usize = 128;

/// Collections whose order differs from one process to the next.
const UNORDERED: [&str; 4] = ["HashMap", "HashSet", "DashMap", "DashSet"];

/// The types that a trace has found.
#[derive(Debug)]
pub(super) struct Traced {
    /// The table that peers compare. Members of a type with aliases are named by index.
    pub(super) announced: Table,
    /// The table with the names of aliased members, if there are any.
    pub(super) named: Option<Table>,
    pub(super) lengths: Option<Lengths>,
    /// Whether the type needed a search.
    pub(super) is_searched: bool,
}

/// How hard a trace tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// Few samples, for a type with a stated schema, which may be too large to trace.
    Stated,
    /// No search. A stated version stands for the types that need a search, as it does in data of versions 0.1.0 and 0.1.1.
    Plain,
    Search,
}

impl Effort {
    pub fn new(is_stated: bool) -> Self {
        match is_stated {
            true => Self::Stated,
            false => Self::Search,
        }
    }

    fn most_values(self) -> usize {
        match self {
            Self::Stated => MAX_STATED_VALUES,
            Self::Plain | Self::Search => MAX_TOTAL_VALUES,
        }
    }
}

/// Traces `ty` completely.
pub(super) fn trace(ty: Readable, effort: Effort) -> Result<Traced, TraceError> {
    trace_with_tracer(ty, effort).0
}

/// Also returns the tracer that has found the schema. After a failure, returns the plain tracer.
fn trace_with_tracer(ty: Readable, effort: Effort) -> (Result<Traced, TraceError>, Tracer) {
    let mut tracer = Tracer::new(effort.most_values());
    let mut traced = tracer.schema(ty);
    if effort == Effort::Search && matches!(traced, Err(TraceError::Refused(_))) {
        let mut searcher = Tracer::new(MAX_SEARCHED_VALUES).searching(Some(Search::default()));
        match searcher.schema(ty) {
            Ok(found) => (traced, tracer) = (Ok(found), searcher),
            Err(error @ TraceError::Uncarried { .. }) => traced = Err(error),
            Err(TraceError::Refused(why)) => {
                let field = searcher.failed_field.map(|field| field.label());
                let field = field.unwrap_or_else(|| "it".into());
                let why = format!(
                    "{field} accepts no sample value: {why}; add a string or number that it accepts, as in \
                     `samples(\"ETH-USD\", 8453)`, to the attribute or with the builder's `samples`"
                );
                traced = Err(TraceError::Refused(why));
            }
            Err(_) => {}
        }
    }
    if effort != Effort::Stated
        && let Ok(traced) = &mut traced
    {
        traced.lengths = tracer.measure(ty, &traced.announced);
    }
    (traced, tracer)
}

/// Describes the first unordered collection in `ty`, as far as `ty` can be traced. The text ends with a comma.
pub(super) fn find_unordered(ty: Readable) -> Option<String> {
    Some(match trace_with_tracer(ty, Effort::Search).1.unordered? {
        (name, Some(field)) => format!("a `{name}` in {}", field.label()),
        (name, None) => format!("a `{name}`,"),
    })
}

/// Whether two clones of a `ty` may share a value that either can change, as far as `ty` can be traced.
pub(super) fn has_shared_cells(ty: Readable) -> bool {
    is_shared_cell(ty.rust_name) || trace_with_tracer(ty, Effort::Search).1.has_shared_cells
}

/// Whether a Rust type has interior mutability, which serde does not show.
fn is_shared_cell(rust_name: &str) -> bool {
    ["Mutex<", "RwLock<", "::Atomic", "::ArcSwap", "::Dash"]
        .iter()
        .any(|cell| rust_name.contains(cell))
}

/// The types that stand for values with a format, and for JSON leaves.
pub(super) type Markers = HashMap<Type, Marked>;

/// The value that a marker stands for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Marked {
    Format(Format),
    /// A JSON leaf with this type inside.
    Json(Rewrite),
}

/// Traces `ty` with a marker in place of each value that has a format.
pub(super) fn with_markers(ty: Readable, is_searched: bool) -> Option<(Table, Markers)> {
    let mut tracer = Tracer::new(MAX_TOTAL_VALUES).searching(is_searched.then(Search::default));
    tracer.markers = Some(Markers::new());
    tracer.table(ty).ok().zip(tracer.markers)
}

/// Returns a new search if a plain trace of `ty` fails.
fn needed_search(ty: Readable) -> Option<Search> {
    let plain = Tracer::new(MAX_TOTAL_VALUES).table(ty);
    plain.is_err().then(Search::default)
}

/// Calls `each` with samples of `ty` that together hold every struct and variant, as far as `ty`
/// accepts them.
pub(super) fn for_each_sample(
    ty: Writable<'_>,
    is_searched: bool,
    each: &mut dyn FnMut(&dyn Encodable),
) {
    let search = is_searched.then(Search::default);
    let mut tracer = Tracer::comparing(Choice::First, usize::MAX).searching(search);
    // If `ty` rejects a later sample or panics, the earlier samples remain valid.
    drop(rt::caught(|| {
        tracer.run(ty.read, &mut |sample, _| each(&**sample))
    }));
}

/// Records inputs that together hold every leaf of `ty`. In the table, a leaf's number stands for the leaf.
pub(super) fn record(ty: Readable) -> Result<(Table, Tape), TraceError> {
    let record_with = |search: Option<Search>| {
        let mut first = Tracer::new(MAX_TOTAL_VALUES).searching(search);
        first.table(ty)?;
        let mut tracer = Tracer::comparing(Choice::First, usize::MAX).searching(first.search);
        tracer.most_values = MAX_TOTAL_VALUES;
        tracer.aliases = first.aliases.asking().unwrap_or_default();
        tracer.tape = Some(Tape::default());
        let table = tracer.table(ty)?;
        Ok((table, tracer.tape.unwrap_or_default()))
    };
    // In a search, the sample of one member does not depend on the other members, which the next program may change.
    record_with(Some(Search::default())).or_else(|_: TraceError| record_with(None))
}

impl TraceError {
    pub(super) fn for_type(self, type_name: &'static str) -> SchemaError {
        match self {
            Self::SelfDescribing => SchemaError::SelfDescribing { type_name },
            Self::Refused(reason) | Self::Limit(reason) => {
                SchemaError::Untraceable { type_name, reason }
            }
            Self::Uncarried {
                reason,
                is_searched,
            } => SchemaError::NeedsJson {
                type_name,
                reason,
                is_searched,
            },
            Self::Mismatched(reason) => SchemaError::Mismatched { type_name, reason },
        }
    }

    fn unseen() -> Self {
        Self::Refused("a part of it deserializes nothing".into())
    }
}

/// The identity of a named type.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Key {
    /// The serde name.
    name: &'static str,
    /// The full Rust path.
    rust_name: &'static str,
    /// The size in memory, in bytes.
    size: usize,
    members: MemberNames,
}

/// The members that a named type announces.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum MemberNames {
    Unnamed(usize),
    Fields(Names),
    Variants(Names),
}

#[derive(Default)]
struct Tracer {
    types: Vec<Type>,
    unnamed: HashMap<Type, Ref>,
    named: HashMap<Key, Named>,
    aliases: Aliases,
    /// Set if the trace looks for formats.
    markers: Option<Markers>,
    /// The trials that have not run yet.
    trials: VecSet<Trial>,
    /// The reason why the first failed trial failed.
    failed_trial: Option<String>,
    /// How many samples each Rust type has refused.
    refused: HashMap<&'static str, usize>,
    /// The Rust type that took a sample last, and how many samples there are for it.
    took_sample: Option<(&'static str, usize)>,
    round: u32,
    /// How many incomplete enums this round has explored.
    incomplete: usize,
    /// Whether this round failed and the next will not fail in the same way.
    retry: bool,
    /// Whether a type has required a self-describing format in this round.
    has_asked: bool,
    /// The members that have failed in this round, innermost first.
    failed_members: Vec<FailedMember>,
    /// The innermost named field that has failed in this round.
    failed_field: Option<Position>,
    /// The first unordered collection, and the innermost named field around it.
    unordered: Option<(&'static str, Option<Position>)>,
    /// Whether a member's Rust type is a [shared cell](is_shared_cell).
    has_shared_cells: bool,
    /// Replaces `refused` and `took_sample`.
    search: Option<Search>,
    /// The input of this round's sample. Recorded only if samples are compared.
    read: Option<Read>,
    tape: Option<Tape>,
    /// The variants that this round has explored, if samples are compared.
    explored: Vec<(Key, u32)>,
    choice: Choice,
    /// Fields that may be left out, for which odd values are tried.
    omissible: VecSet<FieldId>,
    /// Whether the current position is inside an `omissible` field.
    is_omissible: bool,
    /// Options, sequences and maps at this nesting depth are empty.
    most_nested: usize,
    /// The number of options, sequences and maps around the current position.
    nested: usize,
    /// Whether `most_nested` forced a container to be empty.
    is_cut: bool,
    /// The maximum number of values across all rounds.
    most_values: usize,
    values: usize,
    total_values: usize,
    depth: usize,
}

#[derive(Default)]
struct Named {
    at: Ref,
    explored_in: u32,
    defined: bool,
    variants: Option<Variants>,
}

/// The exploration state of an enum.
struct Variants {
    bodies: Vec<Option<Body>>,
    /// Whether some of the names are aliases.
    aliased: bool,
    /// Explored variants whose contents are incomplete.
    incomplete: VecSet<u32>,
    /// A variant known to have a finite value.
    base: Option<u32>,
    /// All variants that have been fully deserialized.
    ended: VecSet<u32>,
    /// The stack of variants being deserialized.
    open: Vec<u32>,
    /// The number of failed rounds that explored each variant.
    failures: VecMap<u32, u32>,
    /// The variants of which a sample was compared.
    sampled: VecSet<u32>,
}

impl Tracer {
    fn new(most_values: usize) -> Self {
        Self {
            most_nested: usize::MAX,
            most_values,
            ..Self::default()
        }
    }

    /// Creates a tracer that compares samples with their serialized form.
    fn comparing(choice: Choice, most_nested: usize) -> Self {
        Self {
            read: Some(Read::default()),
            choice,
            most_nested,
            ..Self::new(MAX_COMPARED_VALUES)
        }
    }

    fn searching(self, search: Option<Search>) -> Self {
        Self { search, ..self }
    }

    /// Finds the fixed lengths of `ty`, after this tracer has found `table`.
    fn measure(&self, ty: Readable, table: &Table) -> Option<Lengths> {
        // A type with a fixed length refuses the first sample, which is empty.
        let has_refused = self.search.is_some() || !self.refused.is_empty();
        if !has_refused || !table.iter().any(|ty| matches!(ty, Type::Bytes | Type::Str)) {
            return None;
        }
        let mut searcher = Self::new(MAX_SEARCHED_VALUES);
        searcher.search = Some(self.search.clone().unwrap_or_default());
        searcher.table(ty).ok()?;
        let search = searcher.search.map(Search::measuring);
        let mut tracer = Self::new(MAX_SEARCHED_VALUES).searching(search);
        tracer.aliases = self.aliases.asking().unwrap_or_default();
        Lengths::new(tracer.table(ty).ok()?)
    }

    /// Traces the schema of `ty`, and once more if it has aliases.
    fn schema(&mut self, ty: Readable) -> Result<Traced, TraceError> {
        let announced = self.table(ty)?;
        let named = self.aliases.asking().and_then(|aliases| {
            let mut tracer = Self::new(self.most_values).searching(self.search.clone());
            tracer.aliases = aliases;
            tracer.table(ty).ok()
        });
        Ok(Traced {
            announced,
            named,
            lengths: None,
            is_searched: self.search.is_some(),
        })
    }

    /// Traces the types of `ty`. Fails if `ty` panics on a sample.
    fn table(&mut self, ty: Readable) -> Result<Table, TraceError> {
        let traced = rt::caught(|| self.run(ty.read, &mut |(), _| ()));
        traced.unwrap_or_else(|_| {
            let reason = "it panics when it deserializes a sample value";
            Err(TraceError::Refused(reason.into()))
        })
    }

    /// Traces the type that `read` reads. If samples are compared, calls `on_sample` with each sample and its
    /// input.
    fn run<T>(
        &mut self,
        read: fn(&mut dyn Source<'_>) -> Result<T, ReadError>,
        on_sample: &mut dyn FnMut(&T, &Read),
    ) -> Result<Table, TraceError> {
        let rounds = match self.search {
            Some(_) => MAX_SEARCH_ROUNDS,
            None => MAX_ROUNDS,
        };
        for _ in 0..rounds {
            self.start_round()?;
            let mut round = Round::new(self);
            let sample = read(&mut round);
            let root = round.root();
            if let Some(tape) = &mut self.tape {
                tape.end_round(sample.is_ok());
            }
            if let (Ok(sample), Some(read)) = (&sample, &self.read) {
                on_sample(sample, read);
                for (key, index) in std::mem::take(&mut self.explored) {
                    if let Some(variants) = &mut self.named(key).variants {
                        variants.sampled.insert(index);
                    }
                }
            }
            if self.end_round(sample.err().map(ReadError::into_cause))? {
                let root = root.ok_or_else(TraceError::unseen)?;
                return Ok(Table::canonical(&self.types, root));
            }
        }
        Err(TraceError::Limit(format!(
            "it is not complete after {rounds} rounds"
        )))
    }

    /// Ends a round that may have failed; returns whether the trace is complete.
    fn end_round(&mut self, error: Option<TraceError>) -> Result<bool, TraceError> {
        let Some(error) = error else {
            return Ok(self.incomplete == 0);
        };
        if self.retry || (matches!(error, TraceError::Refused(_)) && self.skip_sample()) {
            self.requeue_explored();
            return Ok(false);
        }
        // The type may have replaced the error with its own message.
        if !self.has_asked && !matches!(error, TraceError::SelfDescribing) {
            return Err(error);
        }
        Err(TraceError::Uncarried {
            reason: blame::describe(&self.failed_members),
            is_searched: self.search.is_some(),
        })
    }

    /// Marks the variants of a failed round as incomplete, so that each still gets a sample. This
    /// terminates because each failure uses up a sample value.
    fn requeue_explored(&mut self) {
        for (key, index) in std::mem::take(&mut self.explored) {
            if let Some(variants) = &mut self.named(key).variants
                && (index as usize) < variants.bodies.len()
            {
                *variants.failures.entry(index).or_default() += 1;
                variants.incomplete.insert(index);
            }
        }
    }

    fn start_round(&mut self) -> Result<(), TraceError> {
        self.total_values += self.values;
        if self.total_values > self.most_values {
            return Err(TraceError::Limit(format!(
                "it takes more than {} sample values",
                self.most_values
            )));
        }
        self.values = 0;
        self.took_sample = None;
        self.round += 1;
        self.incomplete = 0;
        self.retry = false;
        self.has_asked = false;
        self.failed_members.clear();
        self.failed_field = None;
        if let Some(search) = &mut self.search {
            search.start_round();
        }
        self.explored.clear();
        if let Some(read) = &mut self.read {
            *read = Read::default();
        }
        self.depth = 0;
        self.nested = 0;
        self.is_omissible = false;
        for variants in self.named.values_mut().filter_map(|n| n.variants.as_mut()) {
            variants.open.clear();
        }
        Ok(())
    }

    /// Skips the most recent sample after a round failed outside any sample. A type may deserialize
    /// an inner value and validate it afterwards, as `try_from` does.
    fn skip_sample(&mut self) -> bool {
        let Some((rust_name, samples)) = self.took_sample else {
            return false;
        };
        let refused = self.refused.entry(rust_name).or_default();
        *refused += 1;
        *refused < samples
    }

    /// Notes that a sequence or a map of this Rust type was read.
    fn end_collection(&mut self, rust_name: &'static str) {
        let path = rust_name.split('<').next().unwrap_or_default();
        let name = path.rsplit(':').next().unwrap_or_default();
        if UNORDERED.contains(&name) {
            self.unordered.get_or_insert((name, None));
        }
    }

    fn count(&mut self) -> Result<(), TraceError> {
        self.values += 1;
        if self.values > MAX_VALUES {
            return Err(TraceError::Limit(format!(
                "it takes more than {MAX_VALUES} sample values at once"
            )));
        }
        Ok(())
    }

    fn enter(&mut self) -> Result<(), TraceError> {
        self.count()?;
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(TraceError::Limit(format!(
                "it nests deeper than {MAX_DEPTH} levels"
            )));
        }
        Ok(())
    }

    fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Starts an option, sequence or map. Returns whether it gets an item.
    fn fill(&mut self, explore: bool) -> bool {
        let is_filled = explore && self.nested < self.most_nested;
        self.is_cut |= explore && !is_filled;
        self.nested += usize::from(is_filled);
        is_filled
    }

    /// Ends an option, a sequence or a map.
    fn filled(&mut self, is_filled: bool) {
        self.nested -= usize::from(is_filled);
    }

    /// Whether a sample of the variant was compared.
    fn has_sampled(&self, key: &Key, index: u32) -> bool {
        let variants = self
            .named
            .get(key)
            .and_then(|named| named.variants.as_ref());
        variants.is_some_and(|variants| variants.sampled.contains(&index))
    }

    /// Records part of the sample's input.
    fn put<P: Serialize>(&mut self, part: &P) {
        if let Some(read) = &mut self.read {
            read.put(part);
        }
        if let Some(tape) = &mut self.tape {
            tape.put(part);
        }
    }

    /// Selects the sample for the current position.
    fn pick(&self) -> Pick {
        self.choice.pick(self.values, self.is_omissible)
    }

    /// Starts a named field. Returns the argument for [`end_field`](Self::end_field).
    fn begin_field(&mut self, place: FieldId) -> (Option<usize>, bool) {
        let was_omissible = self.is_omissible;
        self.is_omissible |= self.omissible.contains(&place);
        let begun = self.read.as_mut().map(|read| read.begin_field(place));
        (begun, was_omissible)
    }

    fn end_field(&mut self, (begun, was_omissible): (Option<usize>, bool), reader: FieldReader) {
        self.is_omissible = was_omissible;
        if let (Some(field), Some(read)) = (begun, &mut self.read) {
            read.end_field(field, reader);
        }
    }

    /// The position of a type without a name.
    fn intern(&mut self, ty: Type) -> Ref {
        if let Some(at) = self.unnamed.get(&ty) {
            return *at;
        }
        let at = self.reserve();
        self.types[at as usize] = ty.clone();
        self.unnamed.insert(ty, at);
        at
    }

    fn reserve(&mut self) -> Ref {
        self.types.push(Type::Unit);
        (self.types.len() - 1) as Ref
    }

    /// Registers an occurrence of a named type. Returns its position and whether to explore it.
    fn meet(&mut self, key: Key, explore: bool) -> (Ref, bool) {
        if !self.named.contains_key(&key) {
            let at = self.reserve();
            let named = Named {
                at,
                ..Named::default()
            };
            self.named.insert(key, named);
        }
        let round = self.round;
        let named = self.named(key);
        let explore = explore && named.explored_in != round;
        if explore {
            named.explored_in = round;
        }
        (named.at, explore)
    }

    fn named(&mut self, key: Key) -> &mut Named {
        self.named.entry(key).or_default()
    }

    fn define(&mut self, key: Key, body: Body) -> Result<(), TraceError> {
        let name = key.name.to_owned();
        let ty = Type::Struct { name, body };
        let named = self.named(key);
        let at = named.at as usize;
        let before = named.defined;
        named.defined = true;
        // In compared samples, the same container can be empty at one position and filled at
        // another.
        if before && self.types[at] != ty && self.read.is_none() {
            return Err(TraceError::Limit(format!(
                "`{}` deserializes in more than one way",
                key.rust_name
            )));
        }
        self.types[at] = ty;
        Ok(())
    }

    fn fields(&mut self, names: Names, types: Vec<Ref>) -> Body {
        let names = self.aliases.members(names, types.len());
        let fields = names.into_iter().zip(types);
        Body::Struct(fields.map(|(name, ty)| Field { name, ty }).collect())
    }

    /// Chooses and starts an enum variant. Returns its index.
    fn open(&mut self, key: Key, names: Names, explore: bool) -> Result<u32, TraceError> {
        let round = self.round as usize + 1;
        let turn = match (self.choice, self.pick()) {
            (_, Pick::Odd(number)) => Some(number + round),
            (Choice::Bit(_), Pick::Second) => Some(round),
            _ => None,
        };
        let variants = self.named(key).variants.get_or_insert_with(|| Variants {
            bodies: vec![None; names.len()],
            aliased: false,
            incomplete: VecSet::new(),
            base: None,
            ended: VecSet::new(),
            open: Vec::new(),
            failures: VecMap::new(),
            sampled: VecSet::new(),
        });
        let index = variants.choose(explore, turn).ok_or_else(|| {
            let name = key.rust_name;
            TraceError::Limit(format!("every variant of `{name}` contains itself"))
        })?;
        variants.open.push(index);
        if let Some(read) = &mut self.read {
            read.put_variant(key, index);
        }
        if let Some(tape) = &mut self.tape {
            tape.put(&index);
        }
        Ok(index)
    }

    /// Records that an enum has fewer variants than names, which means that it has aliases.
    fn has_no_variant(&mut self, key: Key, index: u32) {
        if index == 0 {
            return;
        }
        if let Some(variants) = &mut self.named(key).variants {
            variants.bodies.truncate(index as usize);
            variants.aliased = true;
            self.retry = true;
        }
    }

    /// Ends the innermost open variant.
    fn close(&mut self, key: Key) {
        if let Some(variants) = &mut self.named(key).variants
            && let Some(index) = variants.open.pop()
        {
            variants.base.get_or_insert(index);
            variants.ended.insert(index);
        }
    }

    /// Records an explored variant. `complete` is true if its contents are fully explored.
    fn explored(
        &mut self,
        key: Key,
        index: u32,
        body: Option<Body>,
        complete: bool,
    ) -> Result<(), TraceError> {
        if self.read.is_some() {
            self.explored.push((key, index));
        }
        let variants = self.named(key).variants.as_ref();
        let count = variants.map_or(0, |variants| variants.bodies.len());
        let names = match key.members {
            MemberNames::Variants(names) => self.aliases.members(names, count),
            MemberNames::Fields(_) | MemberNames::Unnamed(_) => Vec::new(),
        };
        let named = self.named(key);
        let at = named.at;
        let Some(variants) = &mut named.variants else {
            return Ok(());
        };
        if let Some(slot) = variants.bodies.get_mut(index as usize) {
            *slot = Some(body.ok_or_else(TraceError::unseen)?);
        }
        if complete {
            variants.incomplete.remove(&index);
        } else {
            variants.incomplete.insert(index);
        }
        let done = variants.incomplete.is_empty() && variants.bodies.iter().all(Option::is_some);
        let ty = Type::Enum {
            name: key.name.to_owned(),
            variants: variants.list(names),
        };
        self.incomplete += usize::from(!done);
        self.types[at as usize] = ty;
        Ok(())
    }
}

impl Variants {
    /// Chooses the next variant. If nothing needs exploring, `turn` rotates through the variants.
    fn choose(&self, explore: bool, turn: Option<usize>) -> Option<u32> {
        let mut all = 0..self.bodies.len() as u32;
        if explore {
            let unexplored = self.bodies.iter().position(Option::is_none);
            if let Some(index) = unexplored {
                return Some(index as u32);
            }
            let failures = |index: &&u32| self.failures.get(*index).copied();
            if let Some(index) = self.incomplete.iter().min_by_key(failures) {
                return Some(*index);
            }
        }
        if let Some(turn) = turn {
            let others = self.ended.iter().filter(|index| !self.open.contains(index));
            let others: Vec<_> = others.collect();
            if !others.is_empty() {
                return Some(*others[turn % others.len()]);
            }
        }
        self.base
            .or_else(|| all.find(|index| !self.open.contains(index)))
    }

    fn list(&self, names: Vec<String>) -> Vec<Variant> {
        let variants = names.into_iter().zip(&self.bodies);
        variants
            .filter_map(|(name, body)| {
                let body = body.clone()?;
                Some(Variant { name, body })
            })
            .collect()
    }
}
