//! The state machine that a store's group replicates: the collections and their version stamps.
//!
//! Readers take no lock and never wait. After log entries are applied, the states are published to
//! the handles. The next writes go to a second copy of each state.

use std::{fmt, marker::PhantomData, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{
    published::Published,
    reading::{READ, Request, Response},
    state::{
        State,
        stamp::{Moment, Origin, Stamps},
    },
    store_state::{Slot, States},
};
use crate::{
    declare::SchemaSource,
    groups::{
        Application, AskError, ConversionCursor, Ctx, Cursor, Here, Interface, Program, Rebase,
        Reply, Role, Unencodable, Unknown, number,
    },
    schema::Schema,
};

/// Describes the collections of a store.
pub(crate) trait Layout: Send + Sync + 'static {
    type States: States;

    /// The name of each collection's write command.
    const WRITES: &'static [&'static str];

    fn schema() -> SchemaSource;
}

/// The name of the command that writes to several collections if its reads are still valid.
pub(super) const TRANSACTION: &str = "transaction";
/// The name of the command that only advances time, which removes expired values and leases.
pub(super) const EXPIRE: &str = "expire";
/// The name of the command that writes to the only collection of a store.
pub(super) const WRITE: &str = "write";

/// The time that the first lease to end has left, in milliseconds, in an export of mosaik 0.1.1 or
/// older. Such an export does not say at which uptime it was made.
const ASSUMED_LEASE: u64 = 60_000;

/// A store of one collection.
#[derive(Debug)]
pub(crate) struct Alone<S>(PhantomData<fn() -> S>);

impl<S: State> Layout for Alone<S> {
    type States = (Slot<S>, ());

    const WRITES: &'static [&'static str] = &[WRITE];

    fn schema() -> SchemaSource {
        SchemaSource::Traced(Schema::trace::<S::Layout>)
    }
}

/// The replicated state of a store.
pub(crate) struct Replica<L: Layout> {
    pub(super) states: L::States,
    stamps: Stamps,
    pub(super) published: Arc<Published>,
    /// Whether the state may have changed since it was last published.
    is_dirty: bool,
}

/// A decoded command of a store.
pub(crate) enum Operation<T: States> {
    /// A write to one collection.
    Write(T::Write),
    /// Writes to several collections, applied only if the reads are still valid.
    Transaction {
        /// The origin of the version stamps that were read.
        origin: Origin,
        /// The read set and the writes for each collection.
        parts: Vec<T::Part>,
    },
    /// Only advances time, to trigger expiry.
    Expire,
}

impl<L: Layout> Replica<L> {
    fn new(states: L::States, stamps: Stamps) -> Self {
        Self {
            states,
            stamps,
            published: Arc::new(Published::empty::<L::States>()),
            is_dirty: true,
        }
    }

    /// Returns the index of the collection that the command with this number writes to.
    fn written_by(number: u64) -> Result<usize, Unknown> {
        let mut names = L::WRITES.iter().map(|name| self::number(name));
        let index = names.position(|known| known == number);
        index.ok_or_else(|| Unknown::method(number))
    }

    /// Decodes a transaction from the start of `bytes`. Also returns the remaining bytes.
    fn decode_transaction(bytes: &[u8]) -> Result<(Operation<L::States>, &[u8]), Unknown> {
        let ((origin, count), mut rest) = Unknown::arguments::<(Origin, u32)>(bytes)?;
        let mut parts = Vec::new();
        for _ in 0..count {
            let (number, part) = Unknown::number(rest)?;
            let (part, behind) = L::States::decode_part(Self::written_by(number)?, part)?;
            parts.push(part);
            rest = behind;
        }
        Ok((Operation::Transaction { origin, parts }, rest))
    }

    /// Applies the writes of a transaction if its reads are still valid.
    fn transact(&mut self, origin: Origin, parts: Vec<Part<L>>) -> bool {
        let another_origin = origin != self.stamps.origin();
        let is_valid = |part| self.states.reads_still_valid(part, another_origin);
        if !parts.iter().all(is_valid) {
            return false;
        }
        self.is_dirty = true;
        for part in parts {
            self.states.write_part(part, &mut self.stamps);
        }
        true
    }

    /// Starts a command at time `now` and removes expired values and leases. Returns the number
    /// removed.
    fn elapse(&mut self, now: Moment) -> usize {
        self.stamps.begin(now);
        if !self.states.expiry().is_due(now) {
            return 0;
        }
        self.is_dirty = true;
        self.states.expire(&mut self.stamps)
    }

    /// Answers a client that lacks the store's types.
    fn read(here: &Here<'_, Self>, request: Request) -> Result<Response, AskError> {
        let published = here.look(|replica| replica.published.clone())?;
        let opening = match request {
            Request::Next { reading, page } => return Ok(published.readings.next(reading, page)),
            Request::Open(opening) => Some(opening),
            Request::Describe => None,
        };
        let program = match Program::of::<Self>() {
            Ok((program, _)) => program,
            Err(error) => return Ok(Response::Failed(error.to_string())),
        };
        let schema = program.schemas().current().schema.clone();
        let Some(opening) = opening else {
            return Ok(Response::Described(schema));
        };
        if opening.schema != schema.id() {
            return Ok(Response::Lost);
        }
        let source = here.look(|replica| replica.states.source(opening.index, opening.watches))?;
        Ok(match source {
            Some(source) => published
                .readings
                .open(opening, source, program.rules().clone()),
            None => Response::Lost,
        })
    }

    /// The new origin must be published even if nothing is written. Otherwise transactions would
    /// keep retrying with the old origin.
    fn set_origin(&mut self, origin: Origin) {
        self.stamps.set_origin(origin);
        self.is_dirty = true;
    }
}

type Part<L> = <<L as Layout>::States as States>::Part;

/// The type that represents the transaction command in the schema. The command holds the origin of
/// the reads and a part for each collection involved. A part has the command number, the read set,
/// the write count, and the writes encoded as in write commands.
type AnyTransaction<L> = (
    Origin,
    u32,
    u64,
    <<L as Layout>::States as States>::Reads,
    u64,
);

/// Converts a transaction to another schema, part by part.
fn convert_transaction(cursor: &mut dyn ConversionCursor) -> Result<(), String> {
    let (_, parts) = cursor.pass::<(Origin, u32)>()?;
    for _ in 0..parts {
        let number = u64::from_le_bytes(cursor.pass()?);
        cursor.convert(Role::Reads, number)?;
        for _ in 0..cursor.pass::<u64>()? {
            cursor.convert(Role::Arguments, number)?;
        }
    }
    Ok(())
}

impl<L: Layout> Default for Replica<L> {
    fn default() -> Self {
        Self::new(L::States::default(), Stamps::default())
    }
}

impl<L: Layout> fmt::Debug for Replica<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("stamps", &self.stamps)
            .finish_non_exhaustive()
    }
}

impl<L: Layout> Application for Replica<L> {
    type Operation = Operation<L::States>;
    type Image = Image<L::States>;

    const STEADY_TIME: bool = true;

    fn interface() -> Interface {
        let mut interface = Interface::of_store::<
            <L::States as States>::Layout,
            ((Origin, u64), <L::States as States>::Snapshot),
            <L::States as States>::Keys,
        >(L::schema());
        // Snapshots hold no names, so reordered collections would be mistaken for each other.
        interface.collections(L::WRITES);
        L::States::describe(L::WRITES, &mut interface);
        interface.command::<AnyTransaction<L>, bool>(TRANSACTION);
        interface.compound(TRANSACTION, convert_transaction);
        interface.command::<(), u64>(EXPIRE);
        interface
    }

    fn decode(bytes: &[u8]) -> Result<(Self::Operation, &[u8]), Unknown> {
        const TRANSACTION_NUMBER: u64 = number(TRANSACTION);
        const EXPIRE_NUMBER: u64 = number(EXPIRE);
        let (number, arguments) = Unknown::number(bytes)?;
        match number {
            TRANSACTION_NUMBER => return Self::decode_transaction(arguments),
            EXPIRE_NUMBER => return Ok((Operation::Expire, arguments)),
            _ => {}
        }
        let index = Self::written_by(number)?;
        let (write, rest) = L::States::decode_write(index, arguments)?;
        Ok((Operation::Write(write), rest))
    }

    fn run(
        &mut self,
        ctx: &Ctx,
        operation: Self::Operation,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        if self.stamps.origin().epoch() != ctx.charter_id() {
            self.set_origin(Origin::of(ctx.charter_id()));
        }
        let expired = self.elapse(Moment {
            clock: ctx.now_millis(),
            uptime: ctx.uptime_millis(),
        });
        match operation {
            Operation::Expire => {
                // The task that sent the command waits for the group's time to be published.
                self.is_dirty = true;
                reply.put(&(expired as u64))
            }
            Operation::Write(write) => {
                self.is_dirty = true;
                self.states.write(write, &mut self.stamps, reply)
            }
            Operation::Transaction { origin, parts } => reply.put(&self.transact(origin, parts)),
        }
    }

    fn ask(here: &Here<'_, Self>, query: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        match Unknown::number(query)? {
            (READ, request) => Ok(reply.put(&Self::read(here, Unknown::all_arguments(request)?)?)?),
            (number, _) => Err(Unknown::method(number).into()),
        }
    }

    fn image(&self) -> Self::Image {
        Image {
            stamps: self.stamps.clone(),
            states: self.states.clone(),
        }
    }

    fn from_image(image: Self::Image) -> Self {
        Self::new(image.states, image.stamps)
    }

    fn exported(image: &mut Self::Image, uptime: u64) {
        if image.states.expiry().uptime.is_some() {
            image.states.move_leases(&|end| end.saturating_sub(uptime));
            image.stamps.set_origin(Origin::EXPORTED);
        }
    }

    fn rebase(&self) -> Option<Rebase<Self::Image>> {
        let current = self.states.clone();
        Some(Box::new(
            move |Image { stamps, states }, (clock, uptime)| {
                let exported = match states.expiry().uptime {
                    Some(first) if stamps.origin() != Origin::EXPORTED => {
                        tracing::warn!(
                            "an older version made the export, so leases of more than a minute may end early"
                        );
                        first.saturating_sub(ASSUMED_LEASE)
                    }
                    _ => 0,
                };
                states.move_leases(&|end| end.saturating_sub(exported).saturating_add(uptime));
                states.replace(&current, clock);
                if !states.fit(stamps) {
                    // A lock that was never taken has received the first stamp.
                    stamps.take();
                }
            },
        ))
    }

    fn mark(&self) -> Option<u64> {
        // Results cannot be compared: a `HashMap` in a value has a different order on each replica.
        Some(self.stamps.issued())
    }

    fn succeed(&mut self, before: &mut Self) {
        self.published = before.published.clone();
        self.states.take_feeds(&before.states);
    }

    fn imported(&mut self, epoch: [u8; 16], index: u64) {
        self.set_origin(Origin::imported(epoch, index));
    }

    fn has_news(&self) -> bool {
        self.is_dirty
    }

    fn publish(&mut self, applied: Cursor) {
        self.is_dirty = false;
        self.published
            .publish(&mut self.states, applied, &self.stamps);
    }
}

/// The contents of a store's snapshot.
pub(crate) struct Image<T> {
    stamps: Stamps,
    states: T,
}

impl<T: Serialize> Serialize for Image<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.stamps, &self.states).serialize(serializer)
    }
}

impl<'de, T: States> Deserialize<'de> for Image<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (stamps, states) = <(Stamps, T)>::deserialize(deserializer)?;
        if !states.fit(&stamps) {
            return Err(de::Error::custom(
                "the snapshot holds stamps that were never issued",
            ));
        }
        Ok(Self { stamps, states })
    }
}

impl<T> fmt::Debug for Image<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").finish_non_exhaustive()
    }
}
