//! The schemas that members compare to check that their programs are compatible.

use std::{
    any::{TypeId, type_name},
    borrow::Cow,
    ops::RangeInclusive,
    sync::Arc,
};

use mosaik_base::{
    compact::VecMap,
    schema::{Effort, FullSchema, Schema, SchemaError, find_unordered},
    wire::{self, Encodable, Remarks, Rules, Unwritable},
};
use mosaik_net::declare::SchemaSource;
use serde::{Serialize, de::DeserializeOwned};

use super::{StateMachine, emitter::EventType};
use crate::{
    common::right::{GuardedCommand, Right},
    proto::{
        timers::TimerMethod,
        versions::{Announced, MAX_METHODS, Methods, Signature},
    },
    schema::{
        self, Compound, FIRST_REVISION, GroupSchema, ProgramSchema, Revisions, Role, Setting, Skip,
        Slot, revise_fingerprint, skip,
    },
};

/// The name of the state in errors and in stated schemas.
const STATE: &str = "the state";
/// Domain separation for layout digests.
const CONTEXT: &str = "mosaik/group/machine/1";
/// Domain separation for digests of collection names.
const PARTS_CONTEXT: &str = "mosaik/group/parts/1";
/// Domain separation for method signatures.
const SIGNATURE_CONTEXT: &str = "mosaik/group/signature/1";

/// The interface of a program: the layout of its state, and its named commands and queries.
#[derive(Clone, Debug)]
pub struct Interface {
    /// Digests of everything except the named methods, in order.
    layout: Vec<[u8; 32]>,
    commands: VecMap<u64, Method>,
    queries: VecMap<u64, Method>,
    /// A stated version that replaces the schema of the state, and any schema that cannot be
    /// traced.
    stated: Option<&'static str>,
    /// Whether tracing the state needs a search. Data of versions 0.1.0 and 0.1.1 has no such state.
    is_searched: bool,
    /// The first error found while building the interface.
    fault: Option<InterfaceError>,
    /// The encoding rules for all types of the interface.
    rules: Arc<Rules>,
    /// The full schemas, for conversions to other versions of the program.
    program: ProgramSchema,
    pub(super) event: Option<Arc<EventType>>,
    /// The warnings about calls of `Ctx::revision`, each with its place.
    warnings: Vec<String>,
    /// The place and the argument of each `ctx.schema_has("…")`.
    asked_members: Vec<(String, &'static str)>,
    /// Whether each member keeps files beside the state, without which the state is of no use.
    #[doc(hidden)]
    pub keeps_files: bool,
    /// Whether the library defines all commands, so that all nodes with one protocol number have the same.
    #[doc(hidden)]
    pub has_fixed_commands: bool,
    /// Set if the state drops old data to stay within a size. The group then keeps its log short too.
    #[doc(hidden)]
    pub size_limit: Option<SizeLimit>,
    pub(super) guarded: Vec<GuardedCommand>,
}

/// Reads from a state the most bytes of data that it retains.
pub(crate) type SizeLimit = fn(&dyn std::any::Any) -> Option<u64>;

/// A command or query.
#[derive(Clone, Debug)]
struct Method {
    name: &'static str,
    /// A digest of the argument and return type schemas.
    signature: Signature,
}

/// The functions that trace a type which members write.
struct WrittenType {
    name: fn() -> &'static str,
    trace: fn(Effort) -> (Result<Schema, SchemaError>, Rules),
    read_back: wire::ReadBack,
}

impl WrittenType {
    const fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            name: type_name::<T>,
            trace: Schema::trace_written_with::<T>,
            read_back: wire::read_back::<T>,
        }
    }
}

/// The functions that describe the arguments or the result of a method.
struct ValueType {
    written: WrittenType,
    full: Describe,
    skip: Skip,
}

impl ValueType {
    const fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            written: WrittenType::of::<T>(),
            full: FullSchema::of::<T>,
            skip: skip::<T>,
        }
    }
}

type Trace = fn() -> Result<Schema, SchemaError>;
type Describe = fn(&Schema, &Rules) -> FullSchema;

/// Why programs cannot be compared by their interfaces.
#[derive(Clone, Debug, thiserror::Error)]
pub enum InterfaceError {
    /// A type has no usable schema.
    #[error("{what}: {error}")]
    Schema {
        /// A description of where the type is used.
        what: String,
        error: SchemaError,
    },
    /// A type of the group holds a `HashMap` or the like.
    #[error(
        "{what} holds {found} which has a different order on each replica: use a `BTreeMap` or `BTreeSet`; if nothing \
         depends on the order, put `#[nondeterministic_ok]` on the state's field, the argument, the command or the event's type"
    )]
    Unordered { what: &'static str, found: String },
    /// An older member would drop the fields that it does not know, or stop at a text that it cannot read.
    #[error(
        "{what}: `{place}` has `#[serde(with = \"mosaik::json\")]`, but members must keep the same text: write \
         `mosaik::json::Json<T>` in place of the attribute"
    )]
    ParsedJson { what: String, place: String },
    #[error(
        "a key of a collection needs a self-describing format, and JSON cannot be a key: use a `String` or a number as the key"
    )]
    JsonKey,
    /// A hand-written state machine has an invalid range. The macro checks its own option.
    #[error("`REVISIONS` is {0:?}: begin with the oldest revision, which is at least 1")]
    Revisions(RangeInclusive<u32>),
    /// Two method names hash to the same number.
    #[error("`{0}` and `{1}` hash to the same number: rename one of them")]
    Number(&'static str, &'static str),
    /// Split the state into several groups, or merge commands.
    #[error("{count} {what} are more than the {MAX_METHODS} that a group may have")]
    TooMany {
        /// Either "commands" or "queries".
        what: &'static str,
        count: usize,
    },
}

impl Interface {
    /// Creates the interface of a program with named commands. `schema` says whether the state's
    /// schema is traced or stated.
    pub fn of<State: Serialize + DeserializeOwned>(schema: SchemaSource) -> Self {
        Self::of_state(
            schema,
            &const { WrittenType::of::<State>() },
            FullSchema::of::<State>,
        )
    }

    fn of_state(schema: SchemaSource, state: &WrittenType, describe: Describe) -> Self {
        let (mut interface, state) = Self::with_layout(schema, state);
        let full = describe(&state, &interface.rules);
        interface.program.add(schema::STATE, STATE.into(), full);
        interface
    }

    /// Restricts a command on nodes with an operator's secret. See [`GuardedCommand`].
    #[doc(hidden)]
    pub fn guard(
        &mut self,
        command: &str,
        right: fn(&[u8]) -> Right,
        action: fn(&[u8]) -> Option<String>,
    ) {
        self.guarded.push(GuardedCommand {
            number: number(command),
            right,
            action,
        });
    }

    /// Creates the interface of a store. The fingerprint covers `Layout`, snapshots have the form of
    /// `Snapshot`, and `Keys` must not change.
    #[doc(hidden)]
    pub fn of_store<Layout, Snapshot, Keys>(schema: SchemaSource) -> Self
    where
        Layout: Serialize + DeserializeOwned,
        Snapshot: Serialize + DeserializeOwned,
        Keys: DeserializeOwned,
    {
        Self::of_erased_store(
            schema,
            &const { WrittenType::of::<Layout>() },
            Schema::trace::<Snapshot>,
            FullSchema::of::<Snapshot>,
            Schema::trace::<Keys>,
        )
    }

    fn of_erased_store(
        schema: SchemaSource,
        layout: &WrittenType,
        snapshot: Trace,
        describe_snapshot: Describe,
        keys: Trace,
    ) -> Self {
        let (mut interface, layout) = Self::with_layout(schema, layout);
        // The layout's fault would advise the wrapper, which no key can have.
        if interface.fault.is_some() && matches!(keys(), Err(SchemaError::SelfDescribing { .. })) {
            interface.fault = Some(InterfaceError::JsonKey);
        }
        interface.program.store_layout = Some(layout);
        let snapshot = describe_snapshot(&interface.derived(snapshot), &interface.rules);
        interface.program.add(schema::STATE, STATE.into(), snapshot);
        let keys = FullSchema::bare(&interface.derived(keys));
        interface.program.add(
            (Role::Keys, 0),
            "the kinds and keys of the collections".into(),
            keys,
        );
        interface
    }

    /// Traces a type that consists of the layout's types. If that is impossible, the layout's digest
    /// stands for the type.
    fn derived(&self, trace: Trace) -> Schema {
        let traced = self.stated.is_none().then(trace).and_then(Result::ok);
        // Data of versions 0.1.0 and 0.1.1 has a stand-in for a type that needs a search, and that stand-in must stay.
        traced
            .filter(|schema| self.is_searched || !schema.is_searched())
            .unwrap_or_else(|| Schema::stated(STATE, &blake3::Hash::from(self.layout[0]).to_hex()))
    }

    /// Adds the next [`Slot`] of a store, with the name of its write command and the type of its read set.
    #[doc(hidden)]
    pub fn slot<Reads: DeserializeOwned>(&mut self, name: &str, unused_len: usize) {
        self.add_slot(name, unused_len, Schema::trace::<Reads>, skip::<Reads>);
    }

    fn add_slot(&mut self, name: &str, unused_len: usize, trace: Trace, skip: Skip) {
        let number = number(name);
        self.program.slots.push(Slot { number, unused_len });
        let full = FullSchema::bare(&self.derived(trace));
        self.program.add_value(
            (Role::Reads, number),
            format!("the reads before `{name}`"),
            full,
            skip,
        );
    }

    /// Declares that the arguments of a command consist of several types.
    #[doc(hidden)]
    pub fn compound(&mut self, name: &str, walk: Compound) {
        self.program.compound = Some((number(name), walk));
    }

    fn with_layout(schema: SchemaSource, state: &WrittenType) -> (Self, Schema) {
        let mut interface = Self::empty();
        interface.program.schema_mut().is_named = true;
        if let SchemaSource::Stated(version) = schema {
            interface.stated = Some(version);
        }
        let is_stated = interface.stated.is_some();
        let traced = interface.schema(state, (state.name)(), is_stated, || STATE.into());
        let state = match schema {
            SchemaSource::Stated(version) => Schema::stated(STATE, version),
            SchemaSource::Traced(_) => traced,
        };
        interface.is_searched = state.is_searched();
        interface.layout.push(digest(&state));
        (interface, state)
    }

    /// Creates the interface of a hand-written state machine. Its commands have no names, so all
    /// its types must match exactly.
    pub(super) fn of_types<M: StateMachine>() -> Self {
        Self::of_parts(
            M::REVISIONS,
            &const {
                [
                    (
                        ValueType::of::<M::Command>(),
                        "the commands",
                        Role::Arguments,
                    ),
                    (ValueType::of::<M::Output>(), "the outputs", Role::Output),
                    (ValueType::of::<M::Query>(), "the queries", Role::Query),
                    (ValueType::of::<M::Answer>(), "the answers", Role::Answer),
                    (ValueType::of::<M::Snapshot>(), "the snapshot", Role::State),
                ]
            },
        )
    }

    fn of_parts(revisions: RangeInclusive<u32>, parts: &[(ValueType, &str, Role)]) -> Self {
        let mut interface = Self::empty();
        interface.revisions(revisions);
        for (of, what, role) in parts {
            interface.part(of, what, *role);
        }
        interface
    }

    pub(super) fn empty() -> Self {
        Self {
            layout: Vec::new(),
            commands: VecMap::new(),
            queries: VecMap::new(),
            stated: None,
            is_searched: false,
            fault: None,
            rules: Arc::default(),
            program: ProgramSchema::default(),
            event: None,
            warnings: Vec::new(),
            asked_members: Vec::new(),
            keeps_files: false,
            has_fixed_commands: false,
            size_limit: None,
            guarded: Vec::new(),
        }
    }

    /// Adds a type of a hand-written state machine.
    fn part(&mut self, of: &ValueType, what: &str, role: Role) {
        let schema = self.schema(&of.written, (of.written.name)(), false, || what.into());
        self.layout.push(digest(&schema));
        self.describe(of, (role, 0), what.into(), &schema);
    }

    fn describe(&mut self, of: &ValueType, key: (Role, u64), what: String, schema: &Schema) {
        let full = (of.full)(schema, &self.rules);
        self.program.add_value(key, what, full, of.skip);
    }

    /// Declares the collections of the state, in order. The library defines their commands, which
    /// hold only keys and values, so the state's schema covers their types.
    #[doc(hidden)]
    pub fn collections(&mut self, names: &[&str], retired: &[&str]) {
        self.program.schema_mut().collections = names.iter().map(|name| (*name).into()).collect();
        for name in retired {
            self.program.schema_mut().retire(name);
        }
        self.layout.push(names_digest(&self.program.schema));
    }

    /// Declares the type of the events that commands emit.
    pub fn event<E: Serialize + DeserializeOwned + 'static>(&mut self) {
        let (schema, rules) = Schema::trace_written_with::<E>(self.effort(false));
        let schema = self.admitted("the events".into(), schema);
        self.program.events = Some(Arc::new(FullSchema::of::<E>(&schema, &rules)));
        self.event = Some(Arc::new(EventType {
            id: TypeId::of::<E>(),
            schema: schema.with_aliases().encode().into(),
            has_lengths: schema.lengths().is_some(),
            rules,
            read_back: wire::read_back::<E>,
            convert: EventType::convert::<E>,
            resolve: Schema::resolve::<E>,
            is_readable: EventType::is_readable::<E>,
        }));
    }

    /// Notes a call of `Ctx::revision`. The revisions must be declared first.
    pub fn asks_revision(&mut self, file: &str, line: u32) {
        if self.program.revisions.newest == FIRST_REVISION {
            let text = "`revision()` always returns 1, because the group declares no later revision: \
                add `revision = 1..=2` to `#[mosaik::group]` on the state";
            self.warnings.push(format!("{file}:{line}: {text}"));
        }
    }

    /// Notes a call of `Ctx::schema_has`, whose argument is checked once all types are known.
    pub fn asks_schema(&mut self, file: &str, line: u32, member: &'static str) {
        self.asked_members.push((format!("{file}:{line}"), member));
    }

    /// Describes the probable mistakes in the commands, each with its place in the source.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.warnings.clone();
        for (place, member) in &self.asked_members {
            if !self.program.members.contains_key(*member) {
                warnings.push(format!(
                    "{place}: `schema_has({member:?})` will panic, because no type of this group has that \
                     field or variant: write `Type.field` or `Type::Variant`, with the names that serde uses"
                ));
            }
        }
        warnings
    }

    /// Refuses the program if `T` holds a `HashMap` or the like, at any depth.
    pub fn require_order<T: DeserializeOwned>(&mut self, what: &'static str) {
        if let Some(found) = find_unordered::<T>() {
            self.fault
                .get_or_insert(InterfaceError::Unordered { what, found });
        }
    }

    /// Returns the first fault that `declare` finds in an empty interface.
    #[doc(hidden)]
    pub fn fault_of(declare: fn(&mut Self)) -> Option<InterfaceError> {
        let mut interface = Self::empty();
        declare(&mut interface);
        interface.fault
    }

    /// Adds a command.
    pub fn command<Arguments, Output>(&mut self, name: &'static str)
    where
        Arguments: Serialize + DeserializeOwned,
        Output: Serialize + DeserializeOwned,
    {
        let types = &const { [ValueType::of::<Arguments>(), ValueType::of::<Output>()] };
        self.add_command(name, types);
    }

    fn add_command(&mut self, name: &'static str, types: &[ValueType; 2]) {
        let method = self.method(name, types, [Role::Arguments, Role::Output]);
        self.program
            .schema_mut()
            .signatures
            .insert(number(name), method.signature);
        let other = self.commands.insert(number(name), method);
        self.same_number(other, name);
    }

    /// Names the arguments of a method for people. `once` is the argument that is the key against repetition.
    pub fn arguments(
        &mut self,
        method: &'static str,
        names: &'static [&'static str],
        once: Option<&'static str>,
    ) {
        self.program.arguments.push((method, names, once));
    }

    /// Adds a timer method. `every` is its period in milliseconds, or 0.
    pub fn timer(&mut self, name: &str, key_type: &str, every: u64) {
        let method = TimerMethod {
            name: name.into(),
            key: key_type.into(),
            every: every.try_into().ok(),
        };
        self.program.schema_mut().add_clause(method.clause());
    }

    /// Declares the revisions that the commands can run.
    pub fn revisions(&mut self, range: RangeInclusive<u32>) {
        if let Some(revisions) = Revisions::new(range.clone()) {
            self.program.revisions = revisions;
        } else {
            self.fault.get_or_insert(InterfaceError::Revisions(range));
        }
    }

    #[doc(hidden)]
    pub fn setting(&mut self, setting: &Setting) {
        self.program.schema_mut().add_clause(setting.clause());
    }

    /// Adds a query.
    pub fn query<Arguments, Answer>(&mut self, name: &'static str)
    where
        Arguments: Serialize + DeserializeOwned,
        Answer: Serialize + DeserializeOwned,
    {
        let types = &const { [ValueType::of::<Arguments>(), ValueType::of::<Answer>()] };
        self.add_query(name, types);
    }

    fn add_query(&mut self, name: &'static str, types: &[ValueType; 2]) {
        let method = self.method(name, types, [Role::Query, Role::Answer]);
        let other = self.queries.insert(number(name), method);
        self.same_number(other, name);
    }

    /// Traces a command or query.
    fn method(&mut self, name: &'static str, types: &[ValueType; 2], roles: [Role; 2]) -> Method {
        let [arguments, output] = types;
        let schemas = [
            self.schema(&arguments.written, name, false, || {
                format!("an argument of `{name}`")
            }),
            self.schema(&output.written, (output.written.name)(), false, || {
                format!("what `{name}` returns")
            }),
        ];
        let mut hasher = blake3::Hasher::new_derive_key(SIGNATURE_CONTEXT);
        for schema in &schemas {
            hasher.update(&digest(schema));
        }
        let mut signature = Signature::default();
        hasher.finalize_xof().fill(&mut signature);
        let [takes, returns] = roles.map(|role| (role, number(name)));
        self.describe(
            arguments,
            takes,
            format!("what `{name}` takes"),
            &schemas[0],
        );
        self.describe(
            output,
            returns,
            format!("what `{name}` returns"),
            &schemas[1],
        );
        Method { name, signature }
    }

    /// Traces the schema of a type. Registers a check under `name` that decodes each written value
    /// that the samples do not prove. If `is_stated`, only a few samples are tried.
    fn schema(
        &mut self,
        of: &WrittenType,
        name: &str,
        is_stated: bool,
        what: impl FnOnce() -> String,
    ) -> Schema {
        let (schema, mut rules) = (of.trace)(self.effort(is_stated));
        rules.add_read_back(number(name), of.read_back);
        Arc::make_mut(&mut self.rules).add(rules);
        self.admitted(what(), schema)
    }

    /// Records the fault of a type that members cannot exchange.
    fn admitted(&mut self, what: String, traced: Result<Schema, SchemaError>) -> Schema {
        let schema = match traced {
            Ok(schema) => schema,
            Err(error) => {
                return self.stated(
                    what,
                    error.or_with_json("wrap it as `mosaik::json::Json<T>`"),
                );
            }
        };
        if let Some(place) = schema.parsed_json_place() {
            self.fault
                .get_or_insert(InterfaceError::ParsedJson { what, place });
        }
        schema
    }

    /// With a stated version, a search would replace stated signatures by traced signatures.
    fn effort(&self, is_stated: bool) -> Effort {
        match self.stated {
            _ if is_stated => Effort::Stated,
            Some(_) => Effort::Plain,
            None => Effort::Search,
        }
    }

    /// Returns the stated schema for a type that cannot be traced.
    fn stated(&mut self, what: String, error: SchemaError) -> Schema {
        // A stated version covers types that cannot be traced, but not types that postcard does not
        // support.
        let version = self.stated.filter(|_| !error.forbids_carrying());
        let schema = Schema::stated(&what, version.unwrap_or_default());
        if version.is_none() {
            self.fault
                .get_or_insert(InterfaceError::Schema { what, error });
        }
        schema
    }

    fn same_number(&mut self, other: Option<Method>, name: &'static str) {
        if let Some(other) = other {
            self.fault
                .get_or_insert(InterfaceError::Number(other.name, name));
        }
    }

    /// Returns the digest of everything that must match on all members: the state layout, the
    /// clauses and the types of unnamed commands.
    ///
    /// The digest includes whether the build checks for overflow, as far as that is detectable.
    /// Members that differ in this would compute different results.
    ///
    /// Stable Rust does not expose `overflow_checks`, so `debug_assertions` stands in for it. If a
    /// release build enables overflow checks, only the seals show the difference.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> Result<[u8; 32], InterfaceError> {
        if let Some(fault) = &self.fault {
            return Err(fault.clone());
        }
        let first = self.fingerprint_if(cfg!(debug_assertions));
        Ok(revise_fingerprint(
            first,
            FIRST_REVISION,
            self.program.revisions.newest,
        ))
    }

    /// The fingerprint in the first revision.
    fn fingerprint_if(&self, checks_overflow: bool) -> [u8; 32] {
        fingerprint(&self.layout, &self.program.schema, checks_overflow)
    }

    /// Returns the full schemas.
    pub(super) fn program(&self) -> Result<ProgramSchema, InterfaceError> {
        let mut program = self.program.clone();
        program.queries = self.announced()?.queries;
        program.schema_mut().fingerprints = [false, true].map(|checks| self.fingerprint_if(checks));
        program.schema = program.schema.at_revision(program.revisions.newest);
        Ok(program)
    }

    /// Returns the methods that this member announces to other members.
    #[doc(hidden)]
    pub fn announced(&self) -> Result<Announced, InterfaceError> {
        if let Some(fault) = &self.fault {
            return Err(fault.clone());
        }
        let methods = |what, of: &VecMap<u64, Method>| {
            let signatures = of
                .iter()
                .map(|(number, method)| (*number, method.signature));
            let count = of.len();
            Methods::new(&signatures.collect()).ok_or(InterfaceError::TooMany { what, count })
        };
        Ok(Announced {
            commands: methods("commands", &self.commands)?,
            queries: methods("queries", &self.queries)?,
        })
    }

    #[doc(hidden)]
    pub fn rules(&self) -> &Arc<Rules> {
        &self.rules
    }

    /// Maps method numbers to names.
    #[doc(hidden)]
    pub fn names(&self) -> VecMap<u64, Cow<'static, str>> {
        let methods = self.commands.iter().chain(&self.queries);
        methods
            .map(|(number, method)| (*number, method.name.into()))
            .collect()
    }
}

impl ProgramSchema {
    /// Finds the schema with this fingerprint among those from which the store has only gained or retired collections.
    pub fn earlier_store(&self, wanted: [u8; 32]) -> Option<Arc<GroupSchema>> {
        let list = self.store_layout.as_ref()?;
        for count in 1..=self.slots.len() {
            // A stated schema stands for any number of collections.
            let types = digest(list.list_prefix(count).as_ref().unwrap_or(list));
            for keeps_retired in [false, true] {
                let mut earlier = self.schema.with_first_slots(count, keeps_retired);
                let layout = [types, names_digest(&earlier)];
                earlier.fingerprints =
                    [false, true].map(|checks| fingerprint(&layout, &earlier, checks));
                if earlier.fingerprint() == wanted {
                    return Some(Arc::new(earlier));
                }
            }
        }
        None
    }
}

/// The name of the application's own method with this number. Commands that the library adds have none.
pub(super) fn declared_name(program: &ProgramSchema, method: u64) -> Option<&'static str> {
    let mut names = program.arguments.iter().map(|(name, ..)| *name);
    names.find(|name| number(name) == method)
}

fn fingerprint(layout: &[[u8; 32]], schema: &GroupSchema, checks_overflow: bool) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(CONTEXT);
    for digest in layout {
        hasher.update(digest);
    }
    schema.hash_clauses(&mut hasher);
    hasher.update(&[u8::from(checks_overflow)]);
    *hasher.finalize().as_bytes()
}

fn names_digest(store: &GroupSchema) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(PARTS_CONTEXT);
    for name in store.store_commands() {
        hasher.update(&(name.len() as u64).to_le_bytes());
        hasher.update(name.as_bytes());
    }
    *hasher.finalize().as_bytes()
}

fn digest(schema: &Schema) -> [u8; 32] {
    *schema.fingerprint().as_bytes()
}

/// Appends a value under the rules of an interface, and reads the value back if those rules demand it.
#[inline]
pub fn write_checked(
    value: &dyn Encodable,
    rules: &Rules,
    bytes: &mut Vec<u8>,
) -> Result<Remarks, Unwritable> {
    let start = bytes.len();
    let write = |rules: &Rules, out: &mut Vec<u8>| wire::write_erased(value, rules, out);
    let remarks = write(rules, bytes)?;
    if rules.reads_back() || remarks.units > 0 {
        let number = number(value.type_name());
        rules.check_written(number, &bytes[start..], remarks.units, &write)?;
    }
    Ok(remarks)
}

/// Returns the number that identifies a command or query on the wire: the 64-bit FNV-1a hash of its
/// name.
///
/// See G. Fowler, L. C. Noll, K.-P. Vo, D. Eastlake, *The FNV Non-Cryptographic Hash Algorithm*.
pub const fn number(name: &str) -> u64 {
    let bytes = name.as_bytes();
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut at = 0;
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0000_0100_0000_01b3);
        at += 1;
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACED: SchemaSource = SchemaSource::Traced(Schema::trace::<u64>);

    /// A type that postcard does not support.
    #[derive(Debug, serde::Serialize)]
    struct Whatever;

    impl<'de> serde::Deserialize<'de> for Whatever {
        fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            from.deserialize_any(serde::de::IgnoredAny).map(|_| Self)
        }
    }

    /// A type that cannot be traced, because it rejects every sample.
    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    #[serde(try_from = "u64")]
    struct Picky(u64);

    impl TryFrom<u64> for Picky {
        type Error = &'static str;

        fn try_from(number: u64) -> Result<Self, &'static str> {
            (number > 9)
                .then_some(Self(number))
                .ok_or("it is too small")
        }
    }

    #[test]
    fn method_numbers_match_fnv_vectors() {
        // Test vectors published by the authors of FNV.
        assert_eq!(number(""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(number("a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(number("foobar"), 0x8594_4171_f739_67e8);
    }

    type Build = fn(&mut Interface);

    fn built(build: Build) -> Interface {
        let mut interface = Interface::of::<u64>(TRACED);
        build(&mut interface);
        interface
    }

    #[test]
    fn fingerprint_depends_only_on_layout() {
        let print = |interface: Interface| interface.fingerprint().unwrap();
        let plain = print(built(|_| {}));
        assert_eq!(plain, print(built(|i| i.command::<(u64,), u64>("add"))));
        assert_eq!(plain, print(built(|i| i.query::<(u64,), u64>("add"))));
        let other = SchemaSource::Traced(Schema::trace::<u32>);
        assert_ne!(plain, print(Interface::of::<u32>(other)));
    }

    #[test]
    fn methods_are_compared_by_types() {
        let announced = |build: Build| built(build).announced().unwrap();
        let add = |i: &mut Interface| i.command::<(u64,), u64>("add");
        let ours = announced(add);
        let check = |build: Build, expected: Option<&str>| {
            let theirs = announced(build);
            let expected = expected.map(number);
            assert_eq!(ours.contradicts(&theirs), expected);
            assert_eq!(theirs.contradicts(&ours), expected);
        };
        check(|_| {}, None);
        check(|i| i.command::<(u64,), u64>("add"), None);
        check(|i| i.command::<(u64,), u64>("sub"), None);
        check(|i| i.query::<(u32,), u64>("add"), None);
        check(|i| i.command::<(u32,), u64>("add"), Some("add"));
        check(|i| i.command::<(u64,), ()>("add"), Some("add"));
        check(|i| i.command::<u64, (u64,)>("add"), Some("add"));
        // Declaration order does not matter.
        let both = announced(|i| {
            i.command::<(u64,), u64>("add");
            i.command::<(), ()>("reset");
        });
        let turned = announced(|i| {
            i.command::<(), ()>("reset");
            i.command::<(u64,), u64>("add");
        });
        assert_eq!(both, turned);
        assert!(both.commands.numbers().contains(&number("reset")));
        assert!(!both.queries.numbers().contains(&number("reset")));
    }

    #[test]
    fn method_count_is_bounded() {
        let names = (0..=MAX_METHODS).map(|n| &*format!("m{n}").leak());
        let mut interface = Interface::of::<u64>(TRACED);
        for (at, name) in names.enumerate() {
            assert!(interface.announced().is_ok(), "{at}");
            interface.query::<(), ()>(name);
            if at < MAX_METHODS {
                interface.command::<(), ()>(name);
            }
        }
        let fault = interface.announced().unwrap_err().to_string();
        assert!(fault.starts_with("257 queries are more"), "{fault}");
    }

    #[test]
    fn interface_error_names_its_cause() {
        let mut interface = Interface::of::<u64>(TRACED);
        interface.command::<(), ()>("reset");
        interface.command::<(), ()>("reset");
        let fault = interface.fingerprint().unwrap_err().to_string();
        assert!(fault.contains("`reset`"), "{fault}");
        let mut interface = Interface::of::<u64>(TRACED);
        interface.query::<(), Whatever>("all");
        let fault = interface.fingerprint().unwrap_err().to_string();
        assert!(fault.starts_with("what `all` returns: "), "{fault}");
        let mut versions =
            ["1", "2"].map(|version| Interface::of::<u64>(SchemaSource::Stated(version)));
        // A stated version covers a type that cannot be traced.
        let [one, two] = versions.each_mut().map(|interface| {
            interface.query::<(), Picky>("all");
            interface.announced().unwrap()
        });
        assert_eq!(one.contradicts(&two), Some(number("all")));
        // A stated version does not cover a type that postcard does not support.
        let [interface, _] = &mut versions;
        interface.command::<(Whatever,), ()>("set");
        let fault = interface.fingerprint().unwrap_err().to_string();
        assert!(fault.contains("mosaik::json::Json<"), "{fault}");
        let state = Interface::of::<Whatever>(SchemaSource::Stated("1"));
        assert!(state.fingerprint().is_err());
    }
}
