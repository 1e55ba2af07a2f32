//! The pinned formats of stores: the state, writes, results and read set of each collection.
//!
//! A `String` stands for the user's key, a `u32` for the value, and a `u16` for the priority.

use mosaik_base::fuzz::formats::{fingerprint, pin_layouts, pin_types};

use super::{
    cell::state::CellState,
    counter::state::CounterState,
    lease::annex::Saved,
    lock::state::LockState,
    map::state::{MapState, SortedMapState},
    once::state::OnceState,
    paging,
    queue::state::QueueState,
    reading::{Request, Response},
    replica::Image,
    set::state::SetState,
    state::{
        State,
        leased::{LeaseWrite, Leased, Standing, Terms},
    },
    vec::state::VecState,
    watch,
};

type Cell = CellState<u32>;
type Map = MapState<String, u32>;
type SortedMap = SortedMapState<String, u32>;
type Once = OnceState<u32>;
type Queue = QueueState<u16, String, u32>;
type Set = SetState<String>;
type List = VecState<u32>;

type Write<S> = <S as State>::Write;
type Answer<S> = <S as State>::Answer;
type Reads<S> = <S as State>::Read;

/// The types of a collection that are part of a store's schema.
type Traced<S> = (
    <S as State>::Layout,
    <S as State>::Snapshot,
    <S as State>::Keys,
    Write<S>,
    Answer<S>,
    Reads<S>,
);

pin_types! {
    "collections/snapshot of a store with one cell": Image<(Cell, ())>,
    "collections/request of a reader": Request,
    "collections/response to a reader": Response,
    "collections/request for a page": paging::Request,
    "collections/response with a page": paging::Response,
    "collections/request of a watcher": watch::message::Request,
    "collections/response to a watcher": watch::message::Response,
    "collections/cell": Cell,
    "collections/cell write": Write<Cell>,
    "collections/cell result": Answer<Cell>,
    "collections/cell reads": Reads<Cell>,
    "collections/counter": CounterState,
    "collections/counter write": Write<CounterState>,
    "collections/counter result": Answer<CounterState>,
    "collections/counter reads": Reads<CounterState>,
    "collections/leases in the annex": Saved,
    "collections/lease write": LeaseWrite,
    "collections/standing of a lease": Standing,
    "collections/terms of a leased write": Terms,
    "collections/result of a leased write": Leased,
    "collections/lock": LockState,
    "collections/lock write": Write<LockState>,
    "collections/lock result": Answer<LockState>,
    "collections/lock reads": Reads<LockState>,
    "collections/map": Map,
    "collections/sorted map": SortedMap,
    "collections/map write": Write<Map>,
    "collections/map result": Answer<Map>,
    "collections/map reads": Reads<Map>,
    "collections/once": Once,
    "collections/once write": Write<Once>,
    "collections/once result": Answer<Once>,
    "collections/queue": Queue,
    "collections/queue write": Write<Queue>,
    "collections/queue result": Answer<Queue>,
    "collections/queue reads": Reads<Queue>,
    "collections/set": Set,
    "collections/set write": Write<Set>,
    "collections/set result": Answer<Set>,
    "collections/set reads": Reads<Set>,
    "collections/vec": List,
    "collections/vec write": Write<List>,
    "collections/vec result": Answer<List>,
    "collections/vec reads": Reads<List>,
}

pin_layouts! {
    "collections/cell fingerprint": fingerprint::<Traced<Cell>>,
    "collections/counter fingerprint": fingerprint::<Traced<CounterState>>,
    "collections/lock fingerprint": fingerprint::<Traced<LockState>>,
    "collections/map fingerprint": fingerprint::<Traced<Map>>,
    "collections/sorted map fingerprint": fingerprint::<Traced<SortedMap>>,
    "collections/once fingerprint": fingerprint::<Traced<Once>>,
    "collections/queue fingerprint": fingerprint::<Traced<Queue>>,
    "collections/set fingerprint": fingerprint::<Traced<Set>>,
    "collections/vec fingerprint": fingerprint::<Traced<List>>,
}
