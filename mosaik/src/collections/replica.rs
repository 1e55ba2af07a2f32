//! The state machine that a store's group replicates: the collections and their version stamps.
//!
//! This file decodes commands and snapshots, which needs the types of the collections. [`Slots`]
//! does the rest.

use std::{fmt, marker::PhantomData, sync::Arc};

use mosaik_base::{
    compact::Opaque,
    error_text::{ErrorText, error_text},
    schema::Schema,
    wire::{self, Rules, Window},
};
use mosaik_net::declare::SchemaSource;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{
    lease::{
        annex,
        commands::{self, Acquisition},
    },
    lock::state::LockWrite,
    paging::{self, PAGE, PageError},
    published::Published,
    reading::{MAX_READINGS, ProgramOf, READ, Request, Response, Selection},
    slots::{Contents, Slots, Transaction},
    state::{
        State,
        leased::{LeaseWrite, Leased, Mode, Standing, Terms},
        stamp::{Origin, Stamps},
        ttl::EXPIRE,
    },
    store_state::{DecodedPart, States},
};
use crate::groups::{
    Application, AskError, ConversionCursor, Ctx, Cursor, EncodeLeases, Here, Interface, LEASE,
    LEASED, Program, Rebase, Reply, Role, TRANSACTION, Unencodable, Unknown, layer::refuse, number,
};

/// Describes the collections of a store.
pub(crate) trait Layout: Send + Sync + 'static {
    type States: States;

    /// The name of each collection's write command.
    const WRITES: &'static [&'static str];
    /// The write commands of the retired collections.
    const RETIRED: &'static [&'static str] = &[];

    fn schema() -> SchemaSource;
}

/// The name of the command that writes to the only collection of a store.
pub(super) const WRITE: &str = "write";

const TRANSACTION_NUMBER: u64 = number(TRANSACTION);
const EXPIRE_NUMBER: u64 = number(EXPIRE);
const LEASE_NUMBER: u64 = number(LEASE);
const LEASED_NUMBER: u64 = number(LEASED);

/// A store of one collection.
#[derive(Debug)]
pub(crate) struct Alone<S>(PhantomData<fn() -> S>);

impl<S: State> Layout for Alone<S> {
    type States = (S, ());

    const WRITES: &'static [&'static str] = &[WRITE];

    fn schema() -> SchemaSource {
        SchemaSource::Traced(Schema::trace::<S::Layout>)
    }
}

/// The replicated state of a store.
pub(crate) struct Replica<L: Layout> {
    slots: Opaque<Slots>,
    layout: PhantomData<L>,
}

impl<L: Layout> Replica<L> {
    pub(super) fn published(&self) -> &Arc<Published> {
        &self.slots.published
    }

    pub(super) fn program() -> Result<(Program, [u8; 32]), ErrorText> {
        Program::of::<Self>().map_err(ErrorText::of)
    }
}

/// A decoded command of a store.
pub(crate) enum Operation<T: States> {
    /// A write to one collection.
    Write(T::Write),
    /// An insert under a lease, with the index of its collection.
    Insert(usize, T::Write, Terms),
    Store(StoreOperation),
}

/// A command for the store as a whole.
pub(crate) enum StoreOperation {
    Transaction(Transaction),
    /// Only advances time, to trigger expiry.
    Expire,
    Lease(LeaseWrite),
    Acquire(Acquisition),
}

impl StoreOperation {
    fn run(self, expired: usize, slots: &mut Slots, reply: &mut Reply) -> Result<(), Unencodable> {
        match self {
            Self::Transaction(transaction) => reply.put(&slots.transact(transaction)),
            Self::Expire => {
                // The task that sent the command waits for the group's time to be published.
                slots.is_dirty = true;
                reply.put(&(expired as u64))
            }
            Self::Lease(write) => reply.put(&commands::write(slots, write)),
            Self::Acquire(acquisition) => reply.put(&commands::acquire(slots, acquisition)),
        }
    }

    /// Decodes the arguments of the command with this number. Also returns the remaining bytes.
    fn decode<'a>(
        number: u64,
        bytes: &'a [u8],
        writes: &[&str],
        decode_part: fn(usize, &[u8]) -> DecodedPart<'_>,
    ) -> Result<(Self, &'a [u8]), Unknown> {
        if number == EXPIRE_NUMBER {
            return Ok((Self::Expire, bytes));
        }
        if number == LEASE_NUMBER {
            let (write, rest) = Unknown::arguments(bytes)?;
            return Ok((Self::Lease(write), rest));
        }
        let ((origin, count), mut rest) = Unknown::arguments::<(Origin, u32)>(bytes)?;
        let mut parts = Vec::new();
        for _ in 0..count {
            let (number, part) = Unknown::number(rest)?;
            let index = written_by(number, writes)?;
            let (part, behind) = decode_part(index, part)?;
            parts.push((index, part));
            rest = behind;
        }
        Ok((Self::Transaction(Transaction { origin, parts }), rest))
    }
}

/// The terms of a `leased` command, the operation if they ask for a lock, and the bytes after the command.
type DecodedTerms<'a> = (Terms, Option<StoreOperation>, &'a [u8]);

/// Decodes the rest of a `leased` command for the collection at `index`. Its write takes the first `len` of the bytes.
fn decode_terms(index: usize, bytes: &[u8], len: usize) -> Result<DecodedTerms<'_>, Unknown> {
    let (write, rest) = bytes.split_at(len);
    let (terms, rest) = Unknown::arguments::<Terms>(rest)?;
    if matches!(terms.mode, Mode::Insert | Mode::Claim) {
        return Ok((terms, None, rest));
    }
    let LockWrite::Acquire { peer, lease } = Unknown::all_arguments::<LockWrite>(write)? else {
        return Err(Unknown::method(LEASED_NUMBER));
    };
    let acquisition = Acquisition {
        lock: index,
        peer,
        millis: lease,
        terms,
    };
    Ok((terms, Some(StoreOperation::Acquire(acquisition)), rest))
}

/// Keeps a write under a lease out of a retired collection. The leader's own check sees only the outer command.
fn refuse_if_retired(write: &str, retired: &[&str]) {
    if retired.contains(&write) {
        refuse(format!("the collection of `{write}` is retired"));
    }
}

/// Returns the index of the collection that the command with this number writes to.
#[inline]
fn written_by(number: u64, writes: &[&str]) -> Result<usize, Unknown> {
    let index = writes.iter().position(|name| self::number(name) == number);
    index.ok_or_else(|| Unknown::method(number))
}

/// Calls its argument with the replica, unless the replica is being restored.
type Look<'a> = &'a dyn Fn(&mut dyn FnMut(&Slots)) -> Result<(), AskError>;

fn ask(
    look: Look<'_>,
    program: ProgramOf,
    query: &[u8],
    reply: &mut Reply,
) -> Result<(), AskError> {
    match Unknown::number(query)? {
        (READ, request) => {
            Ok(reply.put(&read(look, program, Unknown::all_arguments(request)?)?)?)
        }
        (PAGE, request) => {
            Ok(reply.put(&page(look, program, &Unknown::all_arguments(request)?)?)?)
        }
        (number, _) => Err(Unknown::method(number).into()),
    }
}

/// Answers a client that lacks the store's types.
fn read(look: Look<'_>, program: ProgramOf, request: Request) -> Result<Response, AskError> {
    let mut published = None;
    look(&mut |slots| published = Some(slots.published.clone()))?;
    let published = published.ok_or(AskError::Restoring)?;
    let opening = match request {
        Request::Next(reading) => {
            return Ok(Response::of(
                published.readings.next(reading),
                Response::Lost,
            ));
        }
        Request::Open(opening) => Some(opening),
        Request::Describe => None,
    };
    let types = match published.readings.types(program) {
        Ok(types) => types,
        Err(error) => return Ok(Response::Failed(error.into())),
    };
    let Some(opening) = opening else {
        return Ok(Response::Described(types.schema));
    };
    if opening.schema != types.id {
        return Ok(Response::Lost);
    }
    let Some(feed) = published.feeds.get(opening.index) else {
        return Ok(Response::Lost);
    };
    let selection = opening.key.map_or(Selection::All, Selection::Key);
    let opened = published.readings.open(
        published.unexpired(feed.state()),
        &selection,
        &types.rules,
        MAX_READINGS,
    );
    Ok(Response::of(opened, Response::crowded()))
}

/// Answers a request for a page, or for an item with its version.
fn page(
    look: Look<'_>,
    program: ProgramOf,
    request: &paging::Request,
) -> Result<paging::Response, AskError> {
    let mut seen = None;
    // Nothing is published during a look, so the origin is that of the state's stamps.
    look(&mut |slots| {
        let published = slots.published.clone();
        let state = published.feeds.get(request.index).map(|feed| feed.state());
        let origin = published.load().origin;
        seen = Some((published, state, origin));
    })?;
    let (published, state, origin) = seen.ok_or(AskError::Restoring)?;
    Ok(match (published.readings.types(program), state) {
        (Err(why), _) => paging::Response::Error(PageError::Failed(why)),
        (Ok(types), Some(state)) if types.id == request.schema => {
            let state = published.unexpired(state);
            request.wanted.answer(&*state, origin, &types.rules)
        }
        (Ok(_), _) => paging::Response::OtherTypes,
    })
}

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

/// Adds the part of the interface that all stores share.
fn describe_store(interface: &mut Interface) {
    interface.compound(TRANSACTION, convert_transaction);
    interface.command::<(), u64>(EXPIRE);
    interface.command::<LeaseWrite, Vec<Standing>>(LEASE);
    interface.command::<Terms, Leased>(LEASED);
}

/// Reads an encoded [`Image`] item by item.
fn read_back(
    window: &mut Window<'_>,
    names: &[&str],
    collection: fn(usize, &mut Window<'_>) -> Result<(), ErrorText>,
) -> Result<(), ErrorText> {
    window.value::<Stamps>()?;
    for (index, name) in names.iter().enumerate() {
        collection(index, window).map_err(|why| match name.strip_suffix(".write") {
            Some(field) => error_text!("`{field}`: {why}"),
            None => why,
        })?;
    }
    Ok(())
}

/// Converts a transaction to another schema, part by part.
fn convert_transaction(cursor: &mut dyn ConversionCursor) -> Result<(), ErrorText> {
    cursor.pass::<Origin>()?;
    let count_start = cursor.converted().len();
    let parts = cursor.pass::<u32>()?;
    let count_range = count_start..cursor.converted().len();
    let mut kept = parts;
    for _ in 0..parts {
        let start = cursor.converted().len();
        let number = u64::from_le_bytes(cursor.pass()?);
        cursor.convert(Role::Reads, number)?;
        for _ in 0..cursor.pass::<u64>()? {
            cursor.convert(Role::Arguments, number)?;
        }
        // A write to a gained collection has failed above. Its reads hold, because the converted
        // transaction is applied only before the switch, while the collection is empty.
        if cursor.is_gained(number) {
            cursor.converted().truncate(start);
            kept -= 1;
        }
    }
    if kept < parts {
        let count = wire::encode(&kept).map_err(ErrorText::of)?;
        cursor.converted().splice(count_range, count);
    }
    Ok(())
}

impl<L: Layout> Default for Replica<L> {
    fn default() -> Self {
        Self::from_image(Image::new(Stamps::default(), L::States::default()))
    }
}

impl<L: Layout> fmt::Debug for Replica<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.slots.fmt(f)
    }
}

impl<L: Layout> Application for Replica<L> {
    type Operation = Operation<L::States>;
    type Image = Image<L::States>;

    const IS_BUILT_IN: bool = true;
    const PROBE_OPERATION: Option<fn(&Self::Operation)> = Some(|operation| match operation {
        Operation::Write(write) => L::States::probe(write),
        Operation::Store(StoreOperation::Transaction(transaction)) => {
            transaction.parts.iter().for_each(|(_, part)| part.probe());
        }
        Operation::Insert(index, write, _) => {
            refuse_if_retired(L::WRITES[*index], L::RETIRED);
            L::States::probe(write);
        }
        Operation::Store(StoreOperation::Acquire(acquisition)) => {
            refuse_if_retired(L::WRITES[acquisition.lock], L::RETIRED);
        }
        Operation::Store(StoreOperation::Expire | StoreOperation::Lease(_)) => {}
    });

    const STEADY_TIME: bool = true;
    const READ_IMAGE_BY_ITEM: Option<fn(&mut Window<'_>) -> Result<(), ErrorText>> =
        Some(|window| read_back(window, L::WRITES, L::States::read_back));

    fn interface() -> Interface {
        let mut interface = Interface::of_store::<
            <L::States as States>::Layout,
            ((Origin, u64), <L::States as States>::Snapshot),
            <L::States as States>::Keys,
        >(L::schema());
        // Snapshots hold no names, so reordered collections would be mistaken for each other.
        interface.collections(L::WRITES, L::RETIRED);
        L::States::describe(L::WRITES, &mut interface);
        interface.command::<AnyTransaction<L>, bool>(TRANSACTION);
        describe_store(&mut interface);
        interface
    }

    fn decode(bytes: &[u8]) -> Result<(Self::Operation, &[u8]), Unknown> {
        let (number, arguments) = Unknown::number(bytes)?;
        if matches!(number, TRANSACTION_NUMBER | EXPIRE_NUMBER | LEASE_NUMBER) {
            let (operation, rest) =
                StoreOperation::decode(number, arguments, L::WRITES, L::States::decode_part)?;
            return Ok((Operation::Store(operation), rest));
        }
        let is_leased = number == LEASED_NUMBER;
        let (number, arguments) = match is_leased {
            true => Unknown::number(arguments)?,
            false => (number, arguments),
        };
        let index = written_by(number, L::WRITES)?;
        let (write, rest) = L::States::decode_write(index, arguments)?;
        if !is_leased {
            return Ok((Operation::Write(write), rest));
        }
        match decode_terms(index, arguments, arguments.len() - rest.len())? {
            (_, Some(acquisition), rest) => Ok((Operation::Store(acquisition), rest)),
            (terms, None, rest) => Ok((Operation::Insert(index, write, terms), rest)),
        }
    }

    fn run(
        &mut self,
        ctx: &Ctx,
        operation: Self::Operation,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        let slots = &mut *self.slots;
        let expired = slots.begin(ctx) + commands::begin(slots);
        if expired > 0 {
            // The command must not find a lock free that has waiters.
            commands::pass_locks(slots);
        }
        let result = match operation {
            Operation::Write(write) => L::States::write(write, 0, slots, reply),
            Operation::Insert(_, write, terms) => {
                let leased = match commands::insertion(slots, terms) {
                    Some(insertion) => L::States::insert_leased(write, 0, slots, insertion),
                    None => Leased::Ended,
                };
                reply.put(&leased)
            }
            Operation::Store(operation) => operation.run(expired, slots, reply),
        };
        commands::pass_locks(slots);
        result
    }

    fn ask(here: &Here<'_, Self>, query: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        let look: Look<'_> = &|look| here.look(|replica| look(&replica.slots));
        ask(look, Self::program, query, reply)
    }

    fn image(&self) -> Self::Image {
        Image(self.slots.contents(), PhantomData)
    }

    fn from_image(image: Self::Image) -> Self {
        Self {
            slots: Slots::holding(image.0),
            layout: PhantomData,
        }
    }

    fn exported(image: &mut Self::Image, uptime: u64) {
        image.0.export(uptime);
    }

    fn rebase(&self) -> Option<Rebase<Self::Image>> {
        let current = self.slots.contents();
        Some(Box::new(move |image, now| image.0.rebase(&current, now)))
    }

    fn mark(&self) -> Option<u64> {
        // Results cannot be compared: a `HashMap` in a value has a different order on each replica.
        Some(self.slots.stamps.issued())
    }

    fn filled_slots(store: &Self) -> Vec<usize> {
        store.slots.filled()
    }

    fn copy_leases(store: &Self, rules: &Arc<Rules>) -> Option<EncodeLeases> {
        annex::copy(&store.slots, rules.clone())
    }

    fn load_leases(store: &mut Self, leases: &[u8]) -> Result<(), ErrorText> {
        annex::load(&mut store.slots, leases)
    }

    fn succeed(&mut self, before: &mut Self) {
        self.slots.succeed(&before.slots);
    }

    fn imported(&mut self, epoch: [u8; 16], index: u64) {
        self.slots.set_origin(Origin::imported(epoch, index));
        commands::imported(&mut self.slots);
    }

    fn has_news(&self) -> bool {
        // Even an entry without a command moves the cursors of watches.
        true
    }

    fn publish(&mut self, applied: Cursor) {
        self.slots.publish(applied);
    }
}

/// The contents of a store's snapshot, whose states have the types `T`.
pub(crate) struct Image<T>(Contents, PhantomData<T>);

impl<T: States> Image<T> {
    fn new(stamps: Stamps, typed: T) -> Self {
        let mut states = Vec::new();
        typed.erase(&mut states);
        Self(Contents::new(stamps, states), PhantomData)
    }
}

impl<T: States> Serialize for Image<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.0.stamps, T::borrowed(&self.0.states)).serialize(serializer)
    }
}

impl<'de, T: States> Deserialize<'de> for Image<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (stamps, states) = <(Stamps, T)>::deserialize(deserializer)?;
        let image = Self::new(stamps, states);
        if !image.0.fit() {
            return Err(de::Error::custom(
                "the snapshot holds stamps that were never issued",
            ));
        }
        Ok(image)
    }
}

impl<T> fmt::Debug for Image<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").finish_non_exhaustive()
    }
}
