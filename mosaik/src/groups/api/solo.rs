//! The handles of a [solo group](crate::groups::machine::solo).

use std::{
    any::{Any, TypeId, type_name},
    sync::{Arc, Mutex, MutexGuard, Weak},
};

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::MemberId,
    rt::{Tasks, lock, watch},
};
use mosaik_groups::{
    client::local_group::{LocalGroup, Setup},
    common::status::Phase,
    machine::{
        AnyLocal, Application, Machine, Program, StateType,
        layer::{Layer, Look},
        solo::{Inputs, LEADER, Machines, Solo, TERM},
    },
    member::driver::Stop,
    proto::journal::{Bookmark, each_event},
    schema::Runs,
    supervisor::node::JoinedGroup,
};

use super::group::Group;

/// Solo groups by name, which share their inputs.
pub(crate) struct SoloGroups {
    inputs: Arc<Mutex<Inputs>>,
    groups: Mutex<VecMap<String, Arc<SoloGroup>>>,
    /// The revision in which the groups of a type begin, if the test has chosen one.
    revisions: Mutex<VecMap<TypeId, u32>>,
}

impl SoloGroups {
    pub(crate) fn new(inputs: Inputs) -> Self {
        Self {
            inputs: Arc::new(Mutex::new(inputs)),
            groups: Mutex::default(),
            revisions: Mutex::default(),
        }
    }

    pub(crate) fn inputs(&self) -> MutexGuard<'_, Inputs> {
        lock(&self.inputs)
    }

    /// Chooses the revision in which the groups of a type begin. Panics if such a group is open.
    #[track_caller]
    pub(crate) fn start_at_revision(&self, state_type: TypeId, revision: u32) {
        for open in self.all() {
            assert!(
                open.group.joined().local.state_type != state_type,
                "`{}` is open already: choose its revision first",
                open.group.name()
            );
        }
        lock(&self.revisions).insert(state_type, revision);
    }

    /// Founds a group, unless it exists. Panics if the type is invalid, or is not the group's type.
    #[track_caller]
    pub(crate) fn open<M: Application>(&self, name: &str, has_assignment: bool) -> Group<M> {
        Group::typed(self.open_erased(StateType::of::<M>(), type_name::<M>(), name, has_assignment))
    }

    #[track_caller]
    fn open_erased(
        &self,
        of: &'static StateType,
        type_name: &str,
        name: &str,
        has_assignment: bool,
    ) -> JoinedGroup {
        let mut groups = lock(&self.groups);
        if !groups.contains_key(name) {
            let revision = lock(&self.revisions).get(&of.program.id).copied();
            match SoloGroup::found(of, name, has_assignment, revision, self.inputs.clone()) {
                Ok(group) => groups.insert(name.into(), Arc::new(group)),
                Err(why) => panic!("the group `{name}` is refused: {why}"),
            };
        }
        match groups.get(name).map(|opened| opened.group.joined()) {
            Some(joined) if joined.local.state_type == of.program.id => joined.clone(),
            _ => panic!("`{name}` is open with another type than `{type_name}`"),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<SoloGroup>> {
        lock(&self.groups).get(name).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<SoloGroup>> {
        lock(&self.groups).values().cloned().collect()
    }
}

/// A solo group without its type.
pub(crate) struct SoloGroup {
    pub(crate) group: Group<()>,
    pub(crate) layer: Option<&'static dyn Layer>,
    solo: Arc<Solo>,
    look: Arc<Look>,
    /// The last entry whose events were taken.
    taken: Mutex<Bookmark>,
}

impl SoloGroup {
    fn found(
        of: &'static StateType,
        name: &str,
        has_assignment: bool,
        revision: Option<u32>,
        inputs: Arc<Mutex<Inputs>>,
    ) -> Result<Self, ErrorText> {
        let assigned_name = has_assignment.then(|| Arc::<str>::from(name));
        let (program, local, machines) = empty(of, assigned_name.clone(), revision)?;
        let separate =
            Box::new(move || empty(of, assigned_name.clone(), revision).map(|parts| parts.2));
        let mut setup = Setup {
            program,
            ..Setup::default()
        };
        let solo = Solo::found(name, inputs, setup.progress.clone(), machines, separate)?;
        let solo = Arc::new(solo);
        setup.solo = Some(solo.clone());
        let shared = LocalGroup::hosting(name, LEADER, setup, &Tasks::without_runtime());
        shared.status().send_modify(|status| {
            let me = Some(MemberId {
                peer: LEADER,
                boot: 0,
            });
            (status.me, status.leader, status.term) = (me, me, Some(TERM));
            (status.phase, status.online) = (Phase::Voter, true);
            status.is_schema_in_force = true;
        });
        shared.note_loaded();
        let joined = JoinedGroup {
            shared,
            options: Arc::default(),
            writer: true,
            stop: watch::Sender::new(Stop::No),
            dialer: None,
            node: Weak::new(),
            local: Arc::new(local.clone()),
        };
        Ok(Self {
            group: Group::stateless(joined),
            layer: (of.layer)(),
            solo,
            look: local.unconverted(Runs::Current),
            taken: Mutex::new(Bookmark {
                charter: None,
                after: 0,
            }),
        })
    }

    pub(crate) fn is<M>(&self, group: &Group<M>) -> bool {
        Arc::ptr_eq(&self.group.joined().shared, &group.joined().shared)
    }

    pub(crate) fn solo(&self) -> &Solo {
        &self.solo
    }

    pub(crate) fn program(&self) -> &Program {
        self.group.joined().shared.program()
    }

    pub(crate) fn look<T>(&self, mut look: impl FnMut(&dyn Any) -> T) -> T {
        let mut found = None;
        (self.look)(&mut |state| found = Some(look(state)));
        found.expect("a panic is undone before its call returns")
    }

    /// Takes the encoded events since the last call. Returns `None` if some are lost.
    pub(crate) fn take_events(&self) -> Option<Vec<Vec<u8>>> {
        let (journal, _) = self.program().events()?;
        let mut taken = lock(&self.taken);
        let mut events = Vec::new();
        loop {
            let page = lock(journal).page(*taken, u64::MAX);
            *taken = page.next;
            if page.entries.is_empty() {
                return (!page.is_reset).then_some(events);
            }
            for event in page
                .entries
                .iter()
                .flat_map(|(_, events)| each_event(events))
            {
                events.push(event.ok()?.to_vec());
            }
        }
    }
}

fn empty(
    of: &'static StateType,
    assigned_name: Option<Arc<str>>,
    revision: Option<u32>,
) -> Result<(Program, AnyLocal, Machines), ErrorText> {
    let (mut program, _) = Program::of_type(of.program).map_err(ErrorText::of)?;
    program.assigned_name = assigned_name;
    if let Some(revision) = revision {
        let schemas = program.schemas();
        schemas.set_base(schemas.current_at(revision)?);
    }
    let machine = Machine::new(of, &program);
    Ok((program, machine.local(), [machine.share(), machine]))
}
