//! The groups and stores of one test, and their clock.

use std::{
    any::{TypeId, type_name},
    fmt,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mosaik_base::{
    compact::VecMap,
    id::{PeerId, keyed::group_name},
    rt::lock,
};

use super::{error::LabError, now::Now as _};
use crate::{
    collections::{self, DeclaredStore, Entered, Store, Stored},
    groups::{
        DeclaredGroup, Emits, Group, GroupClient, Leadable, Resources, decode_all,
        solo::{Inputs, LEADER, MAX_TIME, SoloGroup, SoloGroups},
    },
    key::{KeyedGroup, key_text},
    outbox::solo::Uncommitted,
};

/// Midnight UTC on 1 January 2000, in milliseconds since 1970.
const START: u64 = 946_684_800_000;

/// Groups and stores without a node, with one clock. See [the module](super) for an example.
///
/// A group begins empty when it is first opened, and later calls return the same group. Labs share nothing.
///
/// # Panics
/// A method panics if the test itself is wrong: it names an unknown outbox, passes a handle from elsewhere, gives two types one
/// name, or opens a type that a node would refuse.
pub struct Lab {
    pub(super) groups: SoloGroups,
    stores: Mutex<VecMap<String, Store>>,
    pub(super) resources: Mutex<Resources>,
    pub(super) failures: Uncommitted,
    /// The encoded messages with the names of their topics.
    pub(super) datums: Mutex<Vec<(&'static str, Vec<u8>)>>,
}

/// A struct with named fields and `#[mosaik::replicated]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a store with named fields",
    note = "for one collection, also in a tuple struct, write `lab.collection::<Map<K, V>>(name)`"
)]
pub trait LabStore {
    /// The handle that the struct's function `writer` returns.
    type Writer;

    #[doc(hidden)]
    fn open_in(lab: &Lab) -> Self::Writer;
}

impl Lab {
    /// Creates an empty lab with the seed 0. Its clock shows midnight UTC on 1 January 2000.
    pub fn new() -> Self {
        Self::with_seed(0)
    }

    /// Like `new`. The seed determines the numbers of [`Ctx::rng`](crate::Ctx::rng) and the keys of effects.
    pub fn with_seed(seed: u64) -> Self {
        Self {
            groups: SoloGroups::new(Inputs {
                now: START,
                caller: LEADER,
                seed,
            }),
            stores: Mutex::default(),
            resources: Mutex::default(),
            failures: Uncommitted::default(),
            datums: Mutex::default(),
        }
    }

    /// Opens a declared group. Returns the handle that `M::join` returns on a node.
    #[track_caller]
    pub fn group<M: Leadable + DeclaredGroup>(&self) -> M::Handle {
        assert!(
            !M::IS_KEYED,
            "`{}` has a group for each key: open it with `Lab::key`",
            type_name::<M>()
        );
        self.named::<M>(M::declaration().name)
    }

    /// Opens the group of one key.
    #[track_caller]
    pub fn key<M: Leadable + KeyedGroup>(&self, key: M::Key) -> M::Handle {
        let name = group_name(M::declaration().name, &or_panic(key_text(&key)));
        self.groups.open::<M>(&name, true).into()
    }

    /// Opens a hand-written [`StateMachine`](crate::groups::StateMachine), or a declared group under another name.
    #[track_caller]
    pub fn named<M: Leadable>(&self, name: &str) -> M::Handle {
        self.groups.open::<M>(name, false).into()
    }

    /// Lets all groups and keys of the type `M` begin at this [revision](crate::Ctx::revision), instead of their newest.
    ///
    /// # Panics
    /// Panics if such a group is open already. If `M` does not declare the revision, opening a group panics.
    #[track_caller]
    pub fn start_at_revision<M: Leadable>(&self, revision: u32) {
        self.groups.start_at_revision(TypeId::of::<M>(), revision);
    }

    /// Switches one group to a later [revision](crate::Ctx::revision). Its timers and waiting messages stay.
    ///
    /// # Errors
    /// Fails if the switch must copy the state, and the state cannot be encoded or decoded.
    ///
    /// # Panics
    /// Panics unless the revision is declared, and is later than the group's.
    #[track_caller]
    pub fn switch_to_revision<M>(&self, group: &Group<M>, revision: u32) -> Result<(), LabError> {
        switch(&self.own(group), revision)
    }

    /// Returns a client of a group, for code that takes the result of `M::connect`.
    #[track_caller]
    pub fn client<M, C: From<GroupClient<M>>>(&self, group: &Group<M>) -> C {
        GroupClient::<M>::new(self.own(group).group.caller()).into()
    }

    /// Opens a declared store. Returns the handle that `S::writer` returns on a node.
    pub fn store<S: LabStore>(&self) -> S::Writer {
        S::open_in(self)
    }

    /// Opens a store with one collection, such as a `Map<K, V>`.
    pub fn collection<C: Stored>(&self, name: &str) -> C::Writer {
        let (store, writer) = collections::solo::collection::<C>(&self.groups, name);
        self.keep(store);
        writer
    }

    #[doc(hidden)]
    pub fn enter<D: DeclaredStore, W: From<Entered<D>>>(&self) -> W {
        let entered = collections::solo::declared::<D>(&self.groups);
        self.keep(entered.store());
        entered.into()
    }

    /// Returns a peer id that depends only on the name.
    pub fn peer(name: &str) -> PeerId {
        PeerId::from_bytes(*blake3::hash(name.as_bytes()).as_bytes())
    }

    /// Sets [`Ctx::caller`](crate::Ctx::caller) for all later commands, and returns the previous caller.
    ///
    /// Until this method is called, the caller is the groups' leader. Timers, messages from outboxes and the `then` command of an
    /// effect always see that leader as their caller.
    pub fn set_caller(&self, caller: PeerId) -> PeerId {
        std::mem::replace(&mut self.groups.inputs().caller, caller)
    }

    /// The time that the next command sees as [`Ctx::now`](crate::Ctx::now).
    pub fn time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.groups.inputs().now)
    }

    /// Advances the clock, rounded up to a millisecond. Each timer fires at its due time, and values and leases expire.
    ///
    /// `Duration::ZERO` fires the timers that are due already. The holder of a lock or a lease does not renew it meanwhile.
    ///
    /// # Errors
    /// If a timer panics or loops, the clock stops at that timer.
    #[track_caller]
    pub fn advance(&self, by: Duration) -> Result<(), LabError> {
        let end = self.after(by);
        loop {
            // A store would take one long step for an outage, which hardly counts against its leases.
            let stores = lock(&self.stores);
            let recording = stores
                .values()
                .filter_map(collections::solo::next_recording)
                .min();
            drop(stores);
            let step = recording.map_or(end, |recording| recording.min(end));
            self.advance_to(step)?;
            if step == end {
                return Ok(());
            }
        }
    }

    /// Fires the timers up to `end`, and then lets the stores see that time.
    fn advance_to(&self, end: u64) -> Result<(), LabError> {
        let groups = self.groups.all();
        let next = || {
            let timers = groups
                .iter()
                .filter_map(|opened| Some((opened.solo().next_timer()?, opened)));
            timers
                .min_by_key(|(due, _)| *due)
                .filter(|(due, _)| *due <= end)
        };
        while let Some((due, group)) = next() {
            self.reach(due);
            group.solo().fire().map_err(|why| LabError::Timer {
                group: group.group.name().into(),
                why: why.into(),
            })?;
        }
        self.reach(end);
        for store in lock(&self.stores).values() {
            collections::solo::expire(store)
                .now()
                .map_err(|error| LabError::Timer {
                    group: store.name().into(),
                    why: format!("an expiry fails: {error}"),
                })?;
        }
        Ok(())
    }

    /// Advances the clock, but fires no timer. A command can thus run after a due time and before its timer, as after an election.
    #[track_caller]
    pub fn jump(&self, by: Duration) {
        self.reach(self.after(by));
    }

    /// Returns a copy of a group's state.
    #[track_caller]
    pub fn state<M: Clone + 'static>(&self, group: &Group<M>) -> M {
        let state = self
            .own(group)
            .look(|state| state.downcast_ref::<M>().cloned());
        state.expect("a handle has the type of its state")
    }

    /// Returns the events that a group has emitted since the last call of this method.
    ///
    /// # Panics
    /// Panics if an event is lost, because an event follower would see a reset.
    #[track_caller]
    pub fn events<M: Emits>(&self, group: &Group<M>) -> Vec<M::Event> {
        let Some(events) = self.own(group).take_events() else {
            panic!(
                "events of `{}` are lost: they are too large, or one is not a `{}`",
                group.name(),
                type_name::<M::Event>()
            );
        };
        or_panic(
            events
                .iter()
                .map(|bytes| decode_all(bytes))
                .collect::<Result<_, _>>(),
        )
    }

    /// Encodes each group and store as a snapshot, and continues with the decoded copy, as a restarted node does.
    ///
    /// Like such a node, the lab forgets the delays that effects have [named](crate::outbox::NextTry).
    ///
    /// # Errors
    /// Fails if a state cannot be encoded or decoded.
    pub fn restart(&self) -> Result<(), LabError> {
        self.failures.forget_delays();
        self.groups.all().iter().try_for_each(|opened| {
            opened.solo().restart().map_err(|why| LabError::Snapshot {
                group: opened.group.name().into(),
                why: why.into(),
            })
        })
    }

    /// Checks that replicas agree. Two new replicas apply the log of each group and store, and the second passes through up to
    /// 64 snapshots. Both must have the same results, events and final state as the lab.
    /// Earlier states are compared before each delivery, and after up to 500 evenly spaced commands.
    ///
    /// Queries are not repeated. If only queries read a field that serde skips, call [`restart`](Self::restart) and ask them again.
    ///
    /// # Errors
    /// Names the first difference.
    pub fn verify(&self) -> Result<(), LabError> {
        self.groups.all().iter().try_for_each(|opened| {
            let compare = |restarts| opened.solo().compare(opened.program(), restarts);
            let name = || opened.group.name().to_owned();
            compare(false).map_err(|why| LabError::Differs {
                group: name(),
                why: why.into(),
            })?;
            compare(true).map_err(|why| LabError::Snapshot {
                group: name(),
                why: why.into(),
            })
        })
    }

    /// Returns the lab's group behind a handle. Panics if the handle is not from this lab.
    #[track_caller]
    pub(super) fn own<M>(&self, group: &Group<M>) -> Arc<SoloGroup> {
        let own = self
            .groups
            .get(group.name())
            .filter(|opened| opened.is(group));
        own.expect("this handle belongs to a node, or to another lab")
    }

    fn keep(&self, store: Store) {
        lock(&self.stores).insert(store.name().into(), store);
    }

    /// The lab's time after `duration`, in milliseconds since 1970, rounded up.
    #[track_caller]
    fn after(&self, duration: Duration) -> u64 {
        let end = u128::from(self.groups.inputs().now) + duration.as_nanos().div_ceil(1_000_000);
        let end = u64::try_from(end).ok().filter(|end| *end < MAX_TIME);
        end.expect("a group's clock ends with the year 9999")
    }

    /// Moves the clock forward to `time`. The clock never goes back, even for an overdue timer.
    fn reach(&self, time: u64) {
        let mut inputs = self.groups.inputs();
        inputs.now = inputs.now.max(time);
    }
}

impl Default for Lab {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Lab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lab")
            .field("time", &self.time())
            .finish_non_exhaustive()
    }
}

#[track_caller]
fn switch(own: &SoloGroup, revision: u32) -> Result<(), LabError> {
    let group = own.group.name().to_owned();
    match own.program().schemas().switch_to(revision) {
        Ok(switch) => own.solo().switch(switch).map_err(|why| LabError::Snapshot {
            group,
            why: why.into(),
        }),
        Err(why) => panic!("`{group}` cannot switch: {why}"),
    }
}

/// Reports a mistake at the line of the test.
#[track_caller]
pub(super) fn or_panic<T, E: fmt::Display>(result: Result<T, E>) -> T {
    match result {
        Ok(value) => value,
        Err(why) => panic!("{why}"),
    }
}
