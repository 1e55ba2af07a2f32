//! Runtime support for stores that are declared with `#[mosaik::replicated]`.

use std::{fmt, marker::PhantomData};

use mosaik_base::{
    error_text::ErrorText,
    schema::{Schema, SchemaError},
};
use mosaik_net::declare::{self, Declaration, GroupDecl, SchemaSource};

use super::{
    builder::Builder,
    client::store::StoreClient,
    handle::Handle,
    replica::{Layout, Replica, WRITE},
    store::Store,
    store_layout::{CollectionList, Stored, StoredList},
    store_state::States,
    transaction::{Outcome, Proposal, transact},
    ttl_task,
    watch::serve::serve_clients,
};
use crate::groups::{
    Group, GroupBuilder, GroupError, Groups, Listing, Options, Refusal, Version, number,
    recording::StateType,
};

/// The collections of a `#[mosaik::replicated]` type. Implemented by the marker type that
/// represents the declaration.
pub trait DeclaredCollections: Sized {
    /// The collections, as a type-level list.
    type Collections: CollectionList;

    /// The name of each collection's write command.
    const WRITES: &'static [&'static str];
    /// The write commands of the retired collections.
    const RETIRED: &'static [&'static str] = &[];
}

/// A `#[mosaik::replicated]` declaration whose contents can be replicated: keys implement
/// [`Key`](super::Key) and values implement [`Value`](super::Value).
#[diagnostic::on_unimplemented(message = "the types in the collections cannot be replicated")]
pub trait Replicated: DeclaredCollections<Collections: StoredList> + 'static {}

impl<D: DeclaredCollections<Collections: StoredList> + 'static> Replicated for D {}

/// A type with `#[mosaik::replicated]`.
pub trait DeclaredStore: Replicated {
    /// The declaration that the attribute registered for the store.
    fn declaration() -> GroupDecl;

    /// Returns the declared options.
    fn options() -> Options;
}

/// The struct that has `#[mosaik::replicated]`.
#[diagnostic::on_unimplemented(message = "`{Self}` is not declared with `#[mosaik::replicated]`")]
pub trait ListedStore {
    /// Calls [`listing_of`] with the struct's marker type.
    fn listing() -> Result<Listing, ErrorText>;
}

/// Describes a store for a file of schemas.
///
/// # Errors
/// Fails if a node would refuse the types or the options.
pub fn listing_of<D: DeclaredStore>() -> Result<Listing, ErrorText> {
    let mut listing = Listing::of::<Replica<Several<D>>>(D::declaration().name, D::options())?;
    listing.state_type = Some(StateType::of::<Replica<Several<D>>>());
    Ok(listing)
}

/// The layout of the store that a type declares.
pub(super) struct Several<D>(PhantomData<fn() -> D>);

impl<D: DeclaredStore> Layout for Several<D> {
    type States = <D::Collections as StoredList>::States;

    const WRITES: &'static [&'static str] = D::WRITES;
    const RETIRED: &'static [&'static str] = D::RETIRED;

    fn schema() -> SchemaSource {
        D::declaration().schema
    }
}

/// The schema of the collections that a type declares.
///
/// # Errors
/// Fails if one of the types cannot be traced.
pub(crate) fn layout_of<D: Replicated>() -> Result<Schema, SchemaError> {
    Schema::trace::<<<D::Collections as StoredList>::States as States>::Layout>()
}

/// Joins a store as a member if `writer` is set, or else as an observer.
pub(super) fn enter<L: Layout>(
    builder: GroupBuilder<Replica<L>>,
    options: Options,
    writer: bool,
) -> Store {
    let builder = builder.options(options);
    let group = match writer {
        true => builder.join(),
        false => builder.observe(),
    };
    let store = store_of(&group);
    serve_clients(&store, Replica::<L>::program);
    ttl_task::start(&store);
    store
}

/// Connects to a store as a client.
pub(super) fn connect<L: Layout>(
    builder: GroupBuilder<Replica<L>>,
    options: Options,
) -> StoreClient {
    let groups = builder.groups.clone();
    let caller = builder.options(options).connect().caller();
    StoreClient::new(&groups, caller, L::WRITES)
}

pub(super) fn store_of<L: Layout>(group: &Group<Replica<L>>) -> Store {
    group.beside(|replica| Store::new(group.without_state(), replica.published()))
}

/// Returns the read-only handle of a store with the single collection `C`.
pub(super) fn only_reader<C: Stored>(store: Store) -> C::Reader {
    C::reader(Handle::new(store, 0, number(WRITE)))
}

/// The layout of the store that a type declares with one collection, `C`.
struct Single<D, C>(PhantomData<fn() -> (D, C)>);

impl<D: DeclaredStore, C: Stored> Layout for Single<D, C> {
    type States = (C::State, ());

    const WRITES: &'static [&'static str] = &[WRITE];

    fn schema() -> SchemaSource {
        D::declaration().schema
    }
}

/// Returns a builder, preset with the declared options, for the store that `D` declares with the
/// single collection `C`.
pub fn builder_of_one<D: DeclaredStore, C: Stored>(
    groups: &Groups,
) -> Builder<C::Writer, C::Reader> {
    fn open<D: DeclaredStore, C: Stored>(
        groups: &Groups,
        name: String,
        options: Options,
        writer: bool,
    ) -> C::Reader {
        let builder = register::<D, Single<D, C>>(groups.of(name));
        only_reader::<C>(enter(builder, options, writer))
    }
    let name = D::declaration().name.to_owned();
    let builder = Builder::new(
        groups,
        name,
        |groups, name, options| C::writer(open::<D, C>(groups, name, options, true)),
        |groups, name, options| open::<D, C>(groups, name, options, false),
        |groups, name, options| connect(register::<D, Single<D, C>>(groups.of(name)), options),
    );
    builder.options(D::options())
}

/// Registers the declaration. If it conflicts with another declaration, the builder refuses to join
/// or observe.
fn register<D: DeclaredStore, L: Layout>(
    builder: GroupBuilder<Replica<L>>,
) -> GroupBuilder<Replica<L>> {
    match conflict(D::declaration()) {
        None => builder,
        Some(refusal) => builder.refused(refusal),
    }
}

fn conflict(declaration: GroupDecl) -> Option<Refusal> {
    let conflict = declare::register_instance(Declaration::Store(declaration)).err()?;
    Some(Refusal::BadOptions(conflict.to_string()))
}

/// The open store that `D` declares. `#[mosaik::replicated]` builds its handle types from this.
pub struct Entered<D: DeclaredCollections> {
    store: Store,
    readers: PhantomData<<D::Collections as CollectionList>::Readers>,
}

impl<D: DeclaredStore> Entered<D> {
    pub(super) fn new(store: Store) -> Self {
        Self {
            store,
            readers: PhantomData,
        }
    }

    fn enter(groups: &Groups, name: String, options: Options, writer: bool) -> Self {
        let builder = register::<D, Several<D>>(groups.of(name));
        Self::new(enter(builder, options, writer))
    }

    /// Returns a builder that is preset with the declared options.
    pub fn builder<W: From<Self>, R: From<Self>>(groups: &Groups) -> Builder<W, R> {
        let name = D::declaration().name.to_owned();
        let builder = Builder::new(
            groups,
            name,
            |groups, name, options| W::from(Self::enter(groups, name, options, true)),
            |groups, name, options| R::from(Self::enter(groups, name, options, false)),
            |groups, name, options| connect(register::<D, Several<D>>(groups.of(name)), options),
        );
        builder.options(D::options())
    }

    /// Returns the store that all handles share.
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Returns a read-only handle for each collection.
    pub fn readers(&self) -> <D::Collections as CollectionList>::Readers {
        D::Collections::readers(&self.store, 0, D::WRITES)
    }

    /// Returns a read-write handle for each collection.
    pub fn writers(&self) -> <D::Collections as CollectionList>::Writers {
        D::Collections::writers(self.readers())
    }
}

impl<D: DeclaredCollections> fmt::Debug for Entered<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

/// The collections of a store in a transaction.
type Transactions<D> = <<D as DeclaredCollections>::Collections as CollectionList>::Transactions;

/// Returns current views of all collections of the store that `D` declares, all at the same
/// version.
#[track_caller]
pub fn views_of<D: Replicated>(
    store: &Store,
) -> (Version, <D::Collections as CollectionList>::Views) {
    let snapshot = store.snapshot();
    (
        Version(snapshot.version),
        D::Collections::views(&snapshot, 0),
    )
}

/// Runs a transaction on the store that `D` declares. `body` must return its argument along with
/// the outcome.
///
/// # Errors
/// Same as [`MapWriter::transaction`](super::MapWriter::transaction).
pub fn transaction_of<D: Replicated, O: Outcome, B>(
    store: &Store,
    mut body: B,
) -> impl Future<Output = Result<O::Value, GroupError>> + Send + use<D, O, B>
where
    B: FnMut(Transactions<D>) -> (O, Transactions<D>) + Send,
{
    let store = store.clone();
    async move {
        transact(&store, |snapshot| {
            let begun = D::Collections::begin(&store, snapshot, 0, D::WRITES);
            let (outcome, transactions) = body(begun);
            let mut proposal = Proposal::new(snapshot);
            D::Collections::end(transactions, &mut proposal);
            (outcome, proposal)
        })
        .await
    }
}
