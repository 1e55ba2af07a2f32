//! The deterministic context of a command.

use std::{
    cell::{Cell, OnceCell},
    num::NonZeroU64,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mosaik_base::{id::PeerId, rt::lock};
use rand::{Rng, SeedableRng as _, rngs::ChaCha12Rng};
use serde::Serialize;

use super::{
    annex::{Annex, Request},
    emitter::Emitter,
    sent::{Sent, SentMessages},
    timers::{Scope, Timer},
};
use crate::{
    common::principal::Principal,
    proto::{founding::charter::CharterId, level::Level, log_id::LogId, timers::AnyKey},
    schema::{FIRST_REVISION, Members, Selection, Settings},
};

/// Domain separation for the seeds of random number generators.
const RNG_CONTEXT: &str = "mosaik/group/rng/1";

/// The context of a command, which is identical on every replica.
///
/// If a command gets the time, randomness or other input from any other source, the replicas cannot reproduce the
/// leader's run, and each such call costs a copy of the whole state.
#[derive(Debug)]
pub struct Ctx {
    pub(super) charter_id: CharterId,
    pub(super) index: u64,
    pub(super) term: u64,
    /// The index of the last membership entry.
    pub(super) membership: u64,
    pub(super) now: u64,
    pub(super) uptime: u64,
    pub(super) caller: PeerId,
    pub(super) principal: Option<Principal>,
    pub(super) item: u32,
    pub(super) command: u32,
    pub(super) generators: Cell<u64>,
    pub(super) members: Option<Arc<Members>>,
    pub(super) emitter: Option<Arc<Emitter>>,
    pub(super) timers: Option<Arc<Scope>>,
    pub(super) settings: Option<Arc<Settings>>,
    pub(super) assigned_name: Option<Arc<str>>,
    /// The format level under whose rules the command runs.
    pub(super) level: Level,
    /// Set if the state can have outboxes.
    pub(super) sent: Option<Arc<SentMessages>>,
    /// Set if the state can have idempotency keys.
    pub(super) requests: Option<Requests>,
    /// Why the first lost event of the command is lost.
    pub(super) lost_event: OnceCell<String>,
}

/// The parts of a replica with which a command compares its request with the first request of an idempotency key.
#[derive(Clone, Debug)]
pub(super) struct Requests {
    pub(super) annex: Arc<Mutex<Annex>>,
    pub(super) selection: Arc<Selection>,
}

impl Ctx {
    /// The index of the log entry that carries the command. Commands of one batch share it, and so may
    /// commands of several callers.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The term of the leader that proposed the entry.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the time on the leader's clock when it proposed the entry, in whole milliseconds.
    ///
    /// If the leader's clock is more than 10 s off the median of the voters' clocks, the median is
    /// used instead. The time never decreases. If the clocks are set back, it advances at 90% speed
    /// until they catch up. It jumps ahead only as far as the clocks of a majority of the voters have reached.
    ///
    /// The time also slows down if a new leader's clock is behind. While no majority agrees on the time, the
    /// group counts on from the last log entry, so timers are then late by as long as all members were down.
    ///
    /// Use this in a command instead of `SystemTime::now`, which would differ on each replica.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(ctx: &mosaik::Ctx, closes_at: std::time::SystemTime) -> anyhow::Result<()> {
    /// let is_late = ctx.now() >= closes_at;
    /// # Ok(()) }
    /// ```
    pub fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.now)
    }

    /// Like `now`, in milliseconds since 1970.
    #[doc(hidden)]
    pub fn now_millis(&self) -> u64 {
        self.now
    }

    /// The total time during which the group has had a leader. Leaders measure it with monotonic
    /// clocks, so it never runs faster than real time.
    #[doc(hidden)]
    pub fn uptime_millis(&self) -> u64 {
        self.uptime
    }

    /// A generator of random numbers, which are the same on every replica and in every version of mosaik.
    ///
    /// Each call returns a different generator. Anyone who can read the log can predict the
    /// numbers, so do not use them as secrets.
    pub fn rng(&self) -> impl Rng + Send + use<> {
        let mut hasher = blake3::Hasher::new_derive_key(RNG_CONTEXT);
        hasher.update(self.charter_id.as_bytes());
        hasher.update(&self.index.to_le_bytes());
        hasher.update(&self.item.to_le_bytes());
        hasher.update(&self.command.to_le_bytes());
        hasher.update(&self.generators.get().to_le_bytes());
        self.generators.set(self.generators.get() + 1);
        ChaCha12Rng::from_seed(*hasher.finalize().as_bytes())
    }

    /// The peer whose handle sent the command. In a timer, the leader that proposed the firing.
    pub fn caller(&self) -> PeerId {
        self.caller
    }

    /// Passes an event to the group's event followers. If the command panics,
    /// its events are undone with it.
    ///
    /// In the group's `impl` block, the compiler checks that the event has the type of the option `event`.
    /// Elsewhere, an event of another type is converted through serde, so a `&str` becomes a `String`. If the
    /// event does not fit, the command is still applied. Event followers then see a reset, and the call returns
    /// [`GroupError::ResultEncoding`](crate::common::error::GroupError::ResultEncoding).
    pub fn emit<E: Serialize + 'static>(&self, event: E) {
        match &self.emitter {
            Some(emitter) => {
                if let Err(why) = emitter.emit(&event, (self.item, self.command)) {
                    self.lost_event.get_or_init(|| why.into());
                }
            }
            None => {
                tracing::error!("a command emits an event, and its group declares no `event = …`")
            }
        }
    }

    /// The group's revision at this place in the log. It is 1 unless the group declares `revision`.
    ///
    /// You can edit a command without a revision, but members of the other build then follow by copying the state.
    /// Branch on the revision to change the behaviour at one exact moment, or to spare a very large state those
    /// copies. A running group rises to the newest declared revision by a switch, once all members have
    /// run the new program for `upgrade_after`. A new group begins with the newest revision that all its founders have.
    ///
    /// ```
    /// #[mosaik::group(name = "revised till", revision = 1..=2)]
    /// #[derive(Default)]
    /// struct Till {
    ///     fees: u64,
    /// }
    ///
    /// #[mosaik::group]
    /// impl Till {
    ///     #[command]
    ///     fn sell(&mut self, ctx: &mosaik::Ctx, cents: u64) {
    ///         self.fees += if ctx.revision() >= 2 { cents / 200 } else { cents / 100 };
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// After the switch, a later program can drop the old branch and declare `revision = 2`.
    ///
    /// A member or observer rejects a group or a log whose revision is outside its declared range. To test
    /// both branches without a node, use `start_at_revision` and `switch_to_revision` of
    /// `mosaik::testing::Lab`.
    ///
    /// If a method in the group's `impl` block calls this although no revision above 1 is declared, the member logs a
    /// warning when it joins.
    pub fn revision(&self) -> u32 {
        self.settings()
            .map_or(FIRST_REVISION, |settings| settings.revision)
    }

    /// Whether the group's schema has a field or variant, such as `"Order.memo"` or `"Side::Short"`.
    ///
    /// While a new field is deployed, a command must do what it does on the older members. This method
    /// returns `false` until the group switches to the new types, and `true` from then on. The check
    /// stays correct in later deployments.
    ///
    /// # Panics
    /// Panics if no type of this program has that field or variant. Names are the names that serde uses.
    /// If a method in the group's `impl` block passes such a name as a literal, the member logs a warning when it joins.
    pub fn schema_has(&self, member: &str) -> bool {
        let known = self
            .members
            .as_ref()
            .and_then(|members| members.get(member));
        *known.unwrap_or_else(|| panic!("no type of this group has `{member}`"))
    }

    /// Whether the group's schema has the `#[timer]` method of this name.
    ///
    /// A running group gets a new timer method with the switch to the new types. Until then a command that
    /// sets the timer fails and is undone, so ask this first if the command must keep working during the deployment.
    ///
    /// # Panics
    /// Panics if this program has no such timer method.
    pub fn has_timer(&self, method: &str) -> bool {
        self.timer_scope(method, None).is_written(method)
    }

    /// Returns one timer, for the generated function `timers`.
    #[doc(hidden)]
    pub fn timer_handle(&self, method: &'static str, key_type: &str, key: AnyKey) -> Timer<'_> {
        Timer {
            scope: self.timer_scope(method, Some(key_type)),
            now: self.now,
            may_refuse: self.may_refuse(),
            method,
            key,
        }
    }

    /// Panics for an unknown timer, such as the timer of another group.
    fn timer_scope(&self, method: &str, key_type: Option<&str>) -> &Scope {
        let has_method = |scope: &&Scope| {
            let declared = scope.declared(method);
            declared.is_some_and(|method| key_type.is_none_or(|key| method.key == key))
        };
        let scope = self.timers.as_deref().filter(has_method);
        scope.unwrap_or_else(|| panic!("this group has no timer `{method}`"))
    }

    /// The format level under whose rules the command runs.
    #[doc(hidden)]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Whether a command that would lose a part of its work must [fail](crate::common::guard::refuse). Before format level 6 it
    /// succeeded, and a replay of such an entry must do the same.
    #[doc(hidden)]
    pub fn may_refuse(&self) -> bool {
        self.level >= Level::V6
    }

    /// Locks the annex. An entry from before format level 6 has none, so its replay compares no requests.
    #[doc(hidden)]
    pub fn annex(&self) -> Option<MutexGuard<'_, Annex>> {
        let requests = self.requests.as_ref().filter(|_| self.may_refuse())?;
        Some(lock(&requests.annex))
    }

    /// Describes the running request. Its content counts if `command` is given, which begins with the method's number.
    #[doc(hidden)]
    pub fn request(&self, command: Option<&[u8]>) -> Request {
        let digest = match (command, &self.requests) {
            (Some(command), Some(requests)) => requests.selection.command_digest(command),
            _ => 0,
        };
        Request {
            principal: self.principal,
            content: NonZeroU64::new(digest),
        }
    }

    /// Adds a message that a command has sent to the entry's outcome. `place` has the outbox and the position.
    #[doc(hidden)]
    pub fn note_sent<T: Serialize>(
        &self,
        place: (&str, u64),
        message: &T,
        json: &dyn Fn() -> String,
    ) {
        if let Some(sent) = &self.sent {
            sent.add(place, message);
            sent.keep_if_tapped(&|| Sent {
                sent_by: (self.item, self.command),
                destination: place.0.into(),
                json: json(),
            });
        }
    }

    /// The index of the entry, the position of the item, and the position of the command.
    #[doc(hidden)]
    pub fn place(&self) -> (u64, u32, u32) {
        (self.index, self.item, self.command)
    }

    /// The group's name, if the member has an assignment.
    #[doc(hidden)]
    pub fn assigned_name(&self) -> Option<&str> {
        self.assigned_name.as_deref()
    }

    #[doc(hidden)]
    pub fn settings(&self) -> Option<&Settings> {
        self.settings.as_deref()
    }

    #[doc(hidden)]
    pub fn membership_index(&self) -> u64 {
        self.membership
    }

    #[doc(hidden)]
    pub fn charter_id(&self) -> [u8; 16] {
        *self.charter_id.as_bytes()
    }

    /// The context of the item at position `item` of an entry, before the replica adds its own facts and parts.
    pub(super) fn new(charter_id: CharterId, entry: LogId, item: u32, caller: PeerId) -> Self {
        Self {
            charter_id,
            index: entry.index,
            term: entry.term,
            membership: 0,
            now: 0,
            uptime: 0,
            caller,
            principal: None,
            item,
            command: 0,
            generators: Cell::new(0),
            members: None,
            emitter: None,
            timers: None,
            settings: None,
            assigned_name: None,
            sent: None,
            requests: None,
            level: Level::CURRENT,
            lost_event: OnceCell::new(),
        }
    }

    /// Moves on to the command at position `command` of the same item.
    #[inline]
    pub(super) fn begin_command(&mut self, command: u32) {
        self.command = command;
        self.generators.set(0);
    }

    /// Returns the context for the first command of the same item.
    pub(super) fn of_first_command(&self) -> Self {
        Self {
            command: 0,
            generators: Cell::new(0),
            members: self.members.clone(),
            emitter: self.emitter.clone(),
            timers: self.timers.clone(),
            settings: self.settings.clone(),
            assigned_name: self.assigned_name.clone(),
            sent: self.sent.clone(),
            requests: self.requests.clone(),
            lost_event: OnceCell::new(),
            ..*self
        }
    }
}

#[cfg(any(test, feature = "test-support"))]
impl Ctx {
    #[doc(hidden)]
    pub fn example() -> Self {
        Self::example_of([7; 16])
    }

    #[doc(hidden)]
    pub fn example_of(charter_id: [u8; 16]) -> Self {
        let entry = LogId { term: 1, index: 1 };
        let caller = PeerId::from_bytes([1; 32]);
        Self::new(CharterId::from_bytes(charter_id), entry, 0, caller)
    }

    /// `now` is in milliseconds since 1970.
    #[doc(hidden)]
    pub fn example_at(now: u64) -> Self {
        Self {
            now,
            uptime: now,
            ..Self::example()
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use crate::proto::group_time::MAX_TIME;

    fn ctx(index: u64, item: u32, command: u32) -> Ctx {
        let charter_id = CharterId::from_bytes([1; 16]);
        let caller = PeerId::from_bytes([2; 32]);
        let mut ctx = Ctx::new(charter_id, LogId { term: 1, index }, item, caller);
        ctx.begin_command(command);
        ctx
    }

    fn drawn(ctx: &Ctx) -> [u64; 3] {
        ctx.rng().random()
    }

    #[test]
    fn rng_is_deterministic_per_command() {
        let first = ctx(5, 0, 0);
        let numbers = drawn(&first);
        assert_eq!(numbers, drawn(&ctx(5, 0, 0)));
        // This value must not change between versions.
        assert_eq!(numbers[0], FIRST_NUMBER);
        let others = [ctx(6, 0, 0), ctx(5, 1, 0), ctx(5, 0, 1), first];
        for other in others {
            assert_ne!(numbers, drawn(&other), "{other:?}");
        }
    }

    /// The first random number of `ctx(5, 0, 0)`.
    const FIRST_NUMBER: u64 = 14_894_708_209_096_667_644;

    #[test]
    fn maximum_time_is_representable() {
        let mut last = ctx(0, 0, 0);
        last.now = MAX_TIME;
        let since = last.now().duration_since(UNIX_EPOCH).unwrap();
        assert_eq!(u128::from(MAX_TIME), since.as_millis());
    }
}
