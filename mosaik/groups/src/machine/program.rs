//! Runtime information about the local program of a group.

use std::{
    any::TypeId,
    borrow::Cow,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{Arc, LazyLock, Mutex},
};

use bytes::Bytes;
use mosaik_base::{
    compact::{VecMap, VecSet},
    rt::{self, lock},
    wire::Rules,
};
use mosaik_net::declare::{TypeCache, once};

use super::{
    Application, MAX_COMMANDS, ProgramType,
    emitter::Emitter,
    event_budget::EventBudget,
    interface::{Interface, InterfaceError, SizeLimit, declared_name},
    recent_panics::RecentPanics,
};
use crate::{
    common::{
        error::{GroupError, Refusal},
        right::GuardedCommand,
    },
    proto::{
        journal::Journal,
        seal::Build,
        versions::{Announced, MAX_METHODS},
    },
    schema::{GroupSchema, ProgramSchema, Role, Selector},
};

/// The methods, encoding rules and schemas of the local program.
#[derive(Debug, Default)]
pub struct Program {
    /// `None` for a program that fetches its types.
    state_type: Option<TypeId>,
    /// Whether commands are identified by name. If so, members may support different sets of
    /// commands.
    named: bool,
    /// See [`Interface::keeps_files`].
    pub keeps_files: bool,
    /// See [`Interface::has_fixed_commands`].
    pub has_fixed_commands: bool,
    /// See [`Interface::size_limit`].
    pub(super) size_limit: Option<SizeLimit>,
    pub(crate) guarded: Vec<GuardedCommand>,
    /// The group's name, if the member has an assignment.
    pub assigned_name: Option<Arc<str>>,
    announced: Arc<Announced>,
    names: VecMap<u64, Cow<'static, str>>,
    rules: Arc<Rules>,
    previous_rules: Arc<Rules>,
    schemas: Arc<Selector>,
    /// The warnings about probable mistakes in commands, such as asking for an undeclared revision.
    hazards: Vec<String>,
    pub(crate) recent_panics: Arc<RecentPanics>,
    /// The builds whose seals have failed on this member. They outlast a replica, which a repair restarts.
    pub(super) failed_builds: Arc<Mutex<VecSet<Build>>>,
    /// The emitters of the current type and of the `previous` type, which share a journal.
    pub(super) emitters: [Option<Arc<Emitter>>; 2],
    /// For a program that fetches its types: the schema that a member has served last.
    served: Option<Mutex<Option<Arc<GroupSchema>>>>,
}

/// An interface and its schemas, which all groups of one type share.
type Traced = Arc<(Interface, Result<Arc<ProgramSchema>, InterfaceError>)>;

impl Program {
    /// Returns the program of an application, and the fingerprint that must match on all members.
    ///
    /// # Errors
    /// Fails if the application's interface is invalid.
    pub fn of<M: Application>() -> Result<(Self, [u8; 32]), InterfaceError> {
        Self::of_type(ProgramType::of::<M>())
    }

    /// Like `of`, for an application whose type is erased.
    pub fn of_type(of: &ProgramType) -> Result<(Self, [u8; 32]), InterfaceError> {
        let previous = (of.previous)().map(|previous| traced(previous.state.program));
        Self::new(of.id, &traced(of), previous.as_ref())
    }

    fn new(
        state_type: TypeId,
        current: &Traced,
        previous: Option<&Traced>,
    ) -> Result<(Self, [u8; 32]), InterfaceError> {
        let interface = &current.0;
        let schema = current.1.clone()?;
        let old = previous.map(|previous| previous.1.clone()).transpose()?;
        if let Some(old) = &old {
            let count = schema
                .schema
                .with_commands(&old.schema, |_| true)
                .signatures
                .len();
            if count > MAX_METHODS {
                return Err(InterfaceError::TooMany {
                    what: "commands",
                    count,
                });
            }
        }
        let journal = Arc::default();
        let emitter = |traced: Option<&Traced>| {
            Some(Emitter::new(traced?.0.event.clone()?, Arc::clone(&journal)))
        };
        let types = previous.into_iter().chain([current]);
        let program = Self {
            state_type: Some(state_type),
            emitters: [Some(current), previous].map(emitter),
            named: schema.schema.is_named,
            keeps_files: interface.keeps_files,
            has_fixed_commands: interface.has_fixed_commands,
            size_limit: interface.size_limit,
            guarded: types
                .clone()
                .flat_map(|one| one.0.guarded.clone())
                .collect(),
            announced: Arc::new(interface.announced()?),
            names: interface.names(),
            hazards: types.flat_map(|one| one.0.warnings()).collect(),
            recent_panics: Arc::default(),
            failed_builds: Arc::default(),
            rules: interface.rules().clone(),
            previous_rules: previous.unwrap_or(current).0.rules().clone(),
            schemas: Arc::new(Selector::new(schema, old)),
            served: None,
            assigned_name: None,
        };
        Ok((program, interface.fingerprint()?))
    }

    /// Returns the program of a client that has fetched its types. The schema may be empty.
    pub fn dynamic(schema: Arc<GroupSchema>) -> Self {
        // An event follower needs a journal, although it reads each event by the writer's schema.
        let mut interface = Interface::empty();
        interface.event::<()>();
        let journal = Arc::default();
        let names = schema.methods();
        let names =
            names.filter_map(|method| Some((method.number?, method.name.to_owned().into())));
        Self {
            named: schema.is_named,
            names: names.collect(),
            emitters: [interface.event.map(|of| Emitter::new(of, journal)), None],
            schemas: Arc::new(Selector::new(ProgramSchema::fetched(schema).into(), None)),
            served: Some(Mutex::default()),
            ..Self::default()
        }
    }

    /// Returns a program with an empty schema.
    #[cfg(any(test, feature = "test-support"))]
    pub(super) fn with_rules(rules: Arc<Rules>) -> Self {
        Self {
            rules,
            ..Self::default()
        }
    }

    /// Identifies the code of the commands. One executable may have several types for a group, as in a simulated deployment.
    pub async fn build(&self) -> Build {
        let mut hasher = DefaultHasher::new();
        (rt::executable_digest().await, self.state_type).hash(&mut hasher);
        Build(hasher.finish().to_le_bytes())
    }

    /// Whether this program fetches its types. Such a program announces no methods.
    pub(crate) fn is_dynamic(&self) -> bool {
        self.served.is_some()
    }

    /// Records the schema that a member serves, if this program fetches its types.
    pub fn learn(&self, schema: &GroupSchema) {
        if let Some(served) = &self.served {
            *lock(served) = Some(Arc::new(schema.clone()));
        }
    }

    pub fn served(&self) -> Option<Arc<GroupSchema>> {
        lock(self.served.as_ref()?).clone()
    }

    pub fn rules(&self) -> &Arc<Rules> {
        &self.rules
    }

    pub(crate) fn hazards(&self) -> &[String] {
        &self.hazards
    }

    /// The encoding rules of the `previous` type.
    pub(super) fn previous_rules(&self) -> &Arc<Rules> {
        &self.previous_rules
    }

    /// The journal, and the encoded schema of this program's events, if it declares any.
    pub fn events(&self) -> Option<(&Mutex<Journal>, &Bytes)> {
        self.emitters[0]
            .as_ref()
            .map(|emitter| (&*emitter.journal, &emitter.of.schema))
    }

    pub(crate) fn set_event_budget(&self, budget: &Arc<EventBudget>) {
        for emitter in self.emitters.iter().flatten() {
            emitter.set_budget(budget);
        }
    }

    pub fn schemas(&self) -> &Arc<Selector> {
        &self.schemas
    }

    /// Whether commands are identified by name.
    pub fn is_named(&self) -> bool {
        self.named
    }

    /// The methods of the current types, as a client announces them.
    pub fn announced(&self) -> &Arc<Announced> {
        &self.announced
    }

    /// Checks that the commands which both nodes know have the same signatures in the base schema.
    ///
    /// # Errors
    /// Names a method whose signatures differ.
    pub fn compare(&self, other: &Announced) -> Result<(), Refusal> {
        match self.schemas.get().announced.contradicts(other) {
            None => Ok(()),
            Some(number) => Err(Refusal::Signature {
                method: self.name(number),
            }),
        }
    }

    /// Returns the name of a method, or its number in hex if the method is unknown.
    pub fn name(&self, number: u64) -> String {
        match self.names.get(&number) {
            Some(name) => name.to_string(),
            None if number == super::number("mosaik::with_cursor") => "with_cursor".into(),
            None if number == 0 => "the call".into(),
            None => format!("{number:016x}"),
        }
    }

    /// The error for a panic of the command at position `command` in the encoded batch `commands`.
    ///
    /// The stored reply has only the position and the message, so the caller looks up the method's name.
    pub fn panic_error(&self, commands: &[u8], command: u32, message: String) -> GroupError {
        // The commands have no length prefix, so only a walk through their types finds the later ones.
        let roles = [Role::Arguments, Role::Output];
        let count = command.saturating_add(1).min(MAX_COMMANDS);
        let walked = self.schemas.get().translation.send(roles, count, commands);
        let number = walked
            .ok()
            .and_then(|walked| walked.methods.get(command as usize).copied());
        let method = number.and_then(|number| declared_name(self.schemas.current(), number));
        GroupError::Panicked {
            command,
            method: method.map(str::to_owned),
            message,
        }
    }

    /// If `announced` equals this program's methods, makes both share one allocation. A thousand
    /// identical announcements are then stored once.
    pub fn share(&self, announced: &mut Arc<Announced>) {
        let own = &self.schemas.get().announced;
        if announced == own {
            *announced = own.clone();
        }
    }
}

fn traced(of: &ProgramType) -> Traced {
    static TRACED: LazyLock<TypeCache<Traced>> = LazyLock::new(TypeCache::default);
    once(&TRACED, of.id, || {
        let interface = (of.interface)();
        let schema = interface.program().map(Arc::new);
        Arc::new((interface, schema))
    })
}
