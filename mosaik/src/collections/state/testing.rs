//! Shared test helpers: a replica, and checks of the properties that hold for every state.
//!
//! A *state* is the contents of one collection. A *stamp* is the version number of a written value,
//! and a *mark* is a stamp together with the history in which it was issued.

use std::{
    fmt::Debug,
    hash::{Hash, Hasher},
    marker::PhantomData,
    ops::Bound,
    sync::Arc,
};

use proptest::{prelude::*, sample::Index};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    State,
    changes::Changes,
    stamp::{Mark, Moment, Origin, Stamps},
    table::Span,
};
use crate::collections::{
    any_state::{typed, typed_arc, typed_mut},
    double_buffer::DoubleBuffer,
};

/// Encodes a value in the format of snapshots and results.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_stdvec(value).unwrap()
}

/// Decodes a value and rejects trailing bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, postcard::Error> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    if rest.is_empty() {
        Ok(value)
    } else {
        Err(postcard::Error::DeserializeBadEncoding)
    }
}

/// A key with only two distinct hashes, so half of all pairs collide fully.
#[derive(Copy, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CollidingKey(pub(crate) u8);

impl Hash for CollidingKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.0 % 2).hash(state);
    }
}

impl From<u8> for CollidingKey {
    fn from(key: u8) -> Self {
        Self(key)
    }
}

/// The moment at which both the group's clock and its uptime read `millis`.
fn at(millis: u64) -> Moment {
    Moment {
        clock: millis,
        uptime: millis,
    }
}

/// Key ranges, including inverted ranges.
pub(crate) fn spans<K: From<u8> + Clone + Debug>() -> impl Strategy<Value = Span<K>> {
    spans_below(16)
}

/// Like `spans`, with bounds below `end`.
pub(crate) fn spans_below<K: From<u8> + Clone + Debug>(end: u8) -> impl Strategy<Value = Span<K>> {
    let bound = move || {
        prop_oneof![
            (0..end).prop_map(|key| Bound::Included(key.into())),
            (0..end).prop_map(|key| Bound::Excluded(key.into())),
            Just(Bound::Unbounded),
        ]
    };
    (bound(), bound())
}

/// The expected marks of a compare-and-exchange. Their stamps are small, so that some of them match
/// a stored value.
pub(crate) fn guesses() -> impl Strategy<Value = Option<Mark>> {
    let mark = |stamp: u64| Mark {
        origin: Origin::default(),
        stamp: decode(&encode(&stamp)).unwrap(),
    };
    prop::option::of((0..20u64).prop_map(mark))
}

/// A state with its stamps, as a replica has them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replica<S> {
    pub(crate) state: S,
    pub(crate) stamps: Stamps,
}

impl<S: State> Replica<S> {
    /// Applies a write and returns the result and the changes. The write and the result pass
    /// through their wire encoding.
    pub(crate) fn write(&mut self, write: &S::Write) -> (S::Answer, Vec<S::Change>) {
        let before = (encode(&self.state), encode(&self.stamps));
        let mut changes = Changes::recording();
        let write = decode(&encode(write)).unwrap();
        let wrote = self.state.write(write, &mut changes.edit(&mut self.stamps));
        let changes = changes.take();
        if changes.is_empty() {
            assert_eq!((encode(&self.state), encode(&self.stamps)), before);
        }
        assert!(self.state.fits(&self.stamps));
        (decode(&encode(&wrote)).unwrap(), changes)
    }

    /// Like [`Self::write`], but also checks that the last stamp advances if and only if there are
    /// changes.
    pub(crate) fn write_marked(&mut self, write: &S::Write) -> (S::Answer, Vec<S::Change>) {
        let before = self.state.last_stamp();
        let (answer, changes) = self.write(write);
        assert_eq!(self.state.last_stamp() > before, !changes.is_empty());
        (answer, changes)
    }

    /// Starts a command at time `now`, removes expired values and returns the changes.
    pub(crate) fn elapse(&mut self, now: u64) -> Vec<S::Change> {
        let now = at(now);
        self.stamps.begin(now);
        let mut changes = Changes::recording();
        let is_due = self.state.expiry().is_due(now);
        let expired = self.state.expire(&mut changes.edit(&mut self.stamps));
        let changes = changes.take();
        assert_eq!((expired > 0, changes.len()), (is_due, expired));
        changes
    }

    /// Like `elapse`, without recording changes.
    pub(crate) fn elapse_unseen(&mut self, now: u64) {
        self.stamps.begin(at(now));
        let ignored = &mut Changes::ignored();
        self.state.expire(&mut ignored.edit(&mut self.stamps));
    }

    /// Checks that none of the writes makes or reports a change.
    pub(crate) fn check_no_effect(&mut self, writes: &[S::Write]) {
        for (n, write) in writes.iter().enumerate() {
            let (_, changes) = self.write(write);
            assert!(changes.is_empty(), "the write at {n} has an effect");
        }
    }

    /// Applies writes and ignores their results and changes.
    pub(crate) fn write_all(&mut self, writes: &[S::Write]) {
        for write in writes {
            let ignored = &mut Changes::ignored();
            self.state
                .write(write.clone(), &mut ignored.edit(&mut self.stamps));
        }
    }

    /// Returns a new replica that is restored from a snapshot of `self`.
    pub(crate) fn restored(&self) -> Self {
        let state = encode(&self.state);
        let stamps = encode(&self.stamps);
        let restored = Self {
            state: decode(&state).unwrap(),
            stamps: decode(&stamps).unwrap(),
        };
        let mut window = mosaik_base::wire::Window::of(&state);
        assert_eq!(S::read_back(&mut window).and(window.end()), Ok(()));
        assert_eq!(encode(&restored.state), state);
        assert!(restored.state.fits(&restored.stamps));
        restored
    }
}

/// Checks that replicas that apply the same writes have identical encodings and results. One
/// replica records changes, one does not, and one restores a snapshot midway. A clone taken midway
/// must not change.
pub(crate) fn check_replicas<S: State>(writes: &[S::Write], split: Index)
where
    S::Answer: PartialEq + Debug,
{
    let (before, after) = writes.split_at(split.index(writes.len() + 1));
    let mut followed = Replica::<S>::default();
    let mut other = Replica::<S>::default();
    let mut times = (0..).step_by(2);
    for (write, now) in before.iter().zip(&mut times) {
        followed.elapse(now);
        followed.write(write);
    }
    for (write, now) in writes.iter().zip((0..).step_by(2)) {
        other.elapse_unseen(now);
        other.write_all(std::slice::from_ref(write));
    }
    let mut restored = followed.restored();
    let snapshot = followed.state.clone();
    let bytes = encode(&followed.state);
    for (write, now) in after.iter().zip(times) {
        let expired = (followed.elapse(now).len(), restored.elapse(now).len());
        assert_eq!(expired.0, expired.1);
        assert_eq!(followed.write(write).0, restored.write(write).0);
    }
    assert_eq!(encode(&followed.state), encode(&other.state));
    assert_eq!(encode(&followed.state), encode(&restored.state));
    assert_eq!(encode(&followed.stamps), encode(&restored.stamps));
    assert_eq!(encode(&snapshot), bytes);
    check_double_buffer::<S>(writes, split.index(usize::MAX), &encode(&other.state));
}

/// A double buffer whose state has the type `S`.
pub(crate) struct TypedBuffer<S>(DoubleBuffer, PhantomData<S>);

impl<S: State> TypedBuffer<S> {
    fn get(&self) -> &S {
        typed(self.0.get())
    }

    pub(crate) fn share(&self) -> Arc<S> {
        typed_arc(self.0.share())
    }

    pub(crate) fn write(&mut self) -> &mut S {
        typed_mut(self.0.write())
    }

    pub(crate) fn reconcile(&mut self) {
        self.0.reconcile();
    }
}

impl<S: State> Default for TypedBuffer<S> {
    fn default() -> Self {
        Self(DoubleBuffer::new(Arc::new(S::default())), PhantomData)
    }
}

/// Checks that a double buffer reaches the `expected` state while readers hold published copies.
///
/// The bits of `choices` decide when the state is published and how long readers hold it.
fn check_double_buffer<S: State>(writes: &[S::Write], choices: usize, expected: &[u8]) {
    let mut buffer = TypedBuffer::<S>::default();
    let mut stamps = Stamps::default();
    let mut shown = buffer.share();
    let mut read: Vec<(Arc<S>, Vec<u8>)> = Vec::new();
    let check_read = |(state, bytes): (Arc<S>, Vec<u8>)| assert_eq!(encode(&*state), bytes);
    for (n, write) in (0u32..).zip(writes) {
        stamps.begin(at(2 * u64::from(n)));
        let ignored = &mut Changes::ignored();
        buffer.write().expire(&mut ignored.edit(&mut stamps));
        buffer
            .write()
            .write(write.clone(), &mut ignored.edit(&mut stamps));
        // Each write uses five bits. Bit 0 publishes the state. If bits 1 and 2 are set too, a
        // reader holds on to that copy. Bits 3 and 4 together release all held copies.
        let choices = choices.rotate_right(5 * n);
        if choices & 1 != 0 {
            shown = buffer.share();
            if choices & 6 == 6 {
                read.push((shown.clone(), encode(&*shown)));
            }
            buffer.reconcile();
            assert_eq!(encode(buffer.get()), encode(&*shown));
        }
        if choices & 24 == 24 {
            read.drain(..).for_each(check_read);
        }
    }
    assert_eq!(encode(buffer.get()), expected);
    assert_eq!(encode(&*buffer.share()), expected);
    drop(shown);
    read.into_iter().for_each(check_read);
}

/// A corruption that replaces, inserts or removes one byte: `(position, kind, byte)`.
pub(crate) type Mutation = (Index, u8, u8);

pub(crate) fn mutations() -> impl Strategy<Value = Vec<Mutation>> {
    // Small bytes are likely to decode as plausible stamps and keys.
    let byte = prop_oneof![0..24u8, any::<u8>()];
    prop::collection::vec((any::<Index>(), 0..4u8, byte), 1..4)
}

/// Checks that a corrupted snapshot is either rejected or valid. A valid state passes `check_sound`
/// before and after further writes.
pub(crate) fn check_mutated<S: State>(
    writes: &[S::Write],
    mutations: &[Mutation],
    later: &[S::Write],
    check_sound: impl Fn(&S),
) {
    let mut replica = Replica::<S>::default();
    replica.write_all(writes);
    let mut bytes = encode(&replica.state);
    for (index, kind, byte) in mutations {
        let at = index.index(bytes.len().max(1));
        match kind {
            0 => bytes.insert(at, *byte),
            1 if !bytes.is_empty() => drop(bytes.remove(at)),
            _ if !bytes.is_empty() => bytes[at] = *byte,
            _ => {}
        }
    }
    let Ok(state) = decode::<S>(&bytes) else {
        return;
    };
    let stamps = Stamps::behind(state.last_stamp());
    let stamps = decode(&encode(&stamps)).unwrap_or_default();
    let mut replica = Replica { state, stamps };
    check_sound(&replica.restored_state());
    check_sound(&replica.state);
    if replica.state.fits(&replica.stamps) {
        replica.elapse(2);
        replica.write_all(later);
        check_sound(&replica.state);
        replica.elapse(u64::MAX);
        check_sound(&replica.state);
        replica.restored();
    }
}

impl<S: State> Replica<S> {
    /// Encodes and decodes the state without checking it against the stamp counter.
    fn restored_state(&self) -> S {
        let bytes = encode(&self.state);
        let state: S = decode(&bytes).unwrap();
        assert_eq!(encode(&state), bytes);
        state
    }
}

/// Checks that the read set of `probes` stays valid after further writes if and only if every probe
/// finds the same stamps. In that case the probes must also find the same values.
///
/// `read` records one probe in the read set and returns the stamps and the values.
pub(crate) fn check_reads<S: State, P, F: PartialEq + Debug, O: PartialEq + Debug>(
    writes: &[S::Write],
    later: &[S::Write],
    probes: &[P],
    read: impl Fn(&S, &P, &mut S::Read) -> (F, O),
) {
    let mut replica = Replica::<S>::default();
    replica.write_all(writes);
    let reads = |state: &S| {
        let mut noted = S::Read::default();
        let found = probes.iter().map(|probe| read(state, probe, &mut noted));
        let found: (Vec<F>, Vec<O>) = found.unzip();
        let noted: S::Read = decode(&encode(&noted)).unwrap();
        (noted, found)
    };
    let (noted, (stamps, values)) = reads(&replica.state);
    assert!(replica.state.reads_still_valid(&noted));
    for (write, now) in later.iter().zip(0..) {
        replica.elapse(now);
        replica.write_all(std::slice::from_ref(write));
        let (_, (stamps_now, values_now)) = reads(&replica.state);
        let reads_still_valid = replica.state.reads_still_valid(&noted);
        assert_eq!(
            reads_still_valid,
            stamps_now == stamps,
            "{stamps_now:?} {stamps:?}"
        );
        if reads_still_valid {
            assert_eq!(values_now, values);
        }
    }
}

/// Runs a compare-and-exchange that expects the value `current`. `behind` is the value in the
/// caller's replica, which may be stale. `ask` submits one attempt.
pub(crate) fn exchange<T: PartialEq + Clone>(
    behind: Option<&super::shared::Stamped<T>>,
    current: Option<&T>,
    mut ask: impl FnMut(Option<Mark>) -> super::exchange::Exchanged<T>,
) -> Result<Option<T>, Option<T>> {
    use super::exchange::{ExchangeStep, guess, reconcile};
    let mut mark = guess(behind, Origin::default(), current);
    for _ in 0..2 {
        match reconcile(ask(mark), current) {
            ExchangeStep::Done(outcome) => return outcome,
            ExchangeStep::Again(actual) => mark = Some(actual),
        }
    }
    panic!("an uncontended exchange needed more than two attempts");
}
