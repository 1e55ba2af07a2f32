//! Tests of a restore whose replica stops. The next replica shares the state.

use std::{pin::pin, sync::Barrier};

use mosaik_base::rt::{self, Tasks};
use serde::{Deserialize, Deserializer, Serialize};

use super::{CHARTER_ID, Journal, group, open};
use crate::{
    machine::{Applier, Ctx, Machine, StateMachine, replay},
    snapshot::{format::Snapshot, store::SnapshotStore},
};

/// The steps of a restore at which a test can hold it up.
const DECODING: usize = 0;
const REPLACING: usize = 1;

/// A test and its step meet here twice: when the step has begun, and when it may end.
static MEETINGS: [Barrier; 2] = [Barrier::new(2), Barrier::new(2)];

#[derive(Clone, Copy, Default, PartialEq, Serialize)]
enum Origin {
    #[default]
    Default,
    Decoded,
    /// The drop of this state is the step [`REPLACING`].
    Held,
}

#[derive(Clone, Default, Serialize)]
struct Marked<const STEP: usize>(Origin);

fn hold_up(step: usize) {
    MEETINGS[step].wait();
    MEETINGS[step].wait();
}

impl<'de, const STEP: usize> Deserialize<'de> for Marked<STEP> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        u8::deserialize(input)?;
        if STEP == DECODING {
            hold_up(STEP);
        }
        Ok(Self(Origin::Decoded))
    }
}

impl<const STEP: usize> Drop for Marked<STEP> {
    fn drop(&mut self) {
        if self.0 == Origin::Held {
            hold_up(STEP);
        }
    }
}

impl<const STEP: usize> StateMachine for Marked<STEP> {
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

fn replica(machine: &Machine) -> Applier {
    Applier::new(machine.share(), CHARTER_ID, None).unwrap()
}

/// Returns a replica that has applied one entry.
fn started(machine: &Machine) -> Applier {
    let mut replica = replica(machine);
    replica
        .apply(&Journal::default().push(vec![open()]))
        .unwrap();
    replica.settle();
    replica
}

async fn snapshot(machine: &Machine) -> Snapshot {
    let mut image = started(machine).freeze().unwrap();
    image.read_back = Box::new(|_| Ok(()));
    let store = SnapshotStore::memory(group(), CHARTER_ID);
    store.write(image).await.unwrap()
}

#[test]
fn abandoned_restore_leaves_state_of_next_replica() {
    let machine = Machine::plain::<Marked<DECODING>>();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let snapshot = snapshot(&machine).await;
        let mut stopped = replica(&machine);
        let restoring = pin!(replay::restore(&mut stopped, &snapshot));
        assert!(futures::poll!(restoring).is_pending());
        MEETINGS[DECODING].wait();
    });
    let _next = started(&machine);
    MEETINGS[DECODING].wait();
    // The runtime waits for its blocking threads.
    drop(runtime);
    let local = machine.local().typed::<Marked<DECODING>>();
    assert!(local.read(|state| state.0 == Origin::Default).unwrap());
}

#[tokio::test]
async fn stop_waits_for_replacement_of_state() {
    let machine = Machine::plain::<Marked<REPLACING>>();
    let snapshot = snapshot(&machine).await;
    let mut replica = started(&machine);
    let mut held = Marked::<REPLACING>(Origin::Held);
    machine.local().shared.write().state.hand_over(&mut held);
    let tasks = Tasks::new(tracing::Span::none());
    let (running, ended) = tokio::sync::oneshot::channel::<()>();
    tasks.spawn(async move {
        let _running = running;
        replay::restore(&mut replica, &snapshot).await.unwrap();
    });
    rt::blocking(|| MEETINGS[REPLACING].wait()).await;
    tasks.cancel();
    ended.await.unwrap_err();
    let has_stopped = futures::poll!(pin!(tasks.wait())).is_ready();
    MEETINGS[REPLACING].wait();
    assert!(!has_stopped);
    tasks.wait().await;
}
