//! Tests of a restore whose replica stops. The next replica shares the state.

use std::{
    pin::pin,
    sync::{Arc, Barrier},
};

use serde::{Deserialize, Deserializer, Serialize};

use super::{CHARTER_ID, Journal, group, open};
use crate::groups::{
    machine::{Applier, Ctx, ErasedMachine, Machine, StateMachine, replay},
    snapshot::store::SnapshotStore,
};

/// The test and the decoding meet here twice: when the decoding has begun, and when it may end.
static DECODING: Barrier = Barrier::new(2);

/// Says whether the state was decoded.
#[derive(Clone, Default, Serialize)]
struct Marked(bool);

impl<'de> Deserialize<'de> for Marked {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        bool::deserialize(input)?;
        DECODING.wait();
        DECODING.wait();
        Ok(Self(true))
    }
}

impl StateMachine for Marked {
    type Command = ();
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, (): ()) {}

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

#[test]
fn abandoned_restore_leaves_state_of_next_replica() {
    let machine = ErasedMachine::with::<Marked>(Arc::default());
    let replica = || Applier::new(machine.share(), CHARTER_ID, None).unwrap();
    let record = Journal::default().push(vec![open()]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mut source = replica();
        source.apply(&record).unwrap();
        let mut image = source.freeze().unwrap();
        image.read_back = Box::new(|_| Ok(()));
        let store = SnapshotStore::memory(group(), CHARTER_ID);
        let snapshot = store.write(image).await.unwrap();

        let mut stopped = replica();
        let restoring = pin!(replay::restore(&mut stopped, &snapshot));
        assert!(futures::poll!(restoring).is_pending());
        DECODING.wait();
    });
    let mut next = replica();
    next.apply(&record).unwrap();
    next.settle();
    DECODING.wait();
    // The runtime waits for its blocking threads.
    drop(runtime);
    assert!(!machine.local::<Marked>().read(|state| state.0).unwrap());
}
