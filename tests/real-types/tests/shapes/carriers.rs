//! The ways in which a value travels. Each carrier sends a sequence of values through one handle.

use std::{
    any,
    marker::PhantomData,
    panic::{self, AssertUnwindSafe},
    time::Duration,
};

use futures::future::LocalBoxFuture;
use mosaik::{
    Network,
    collections::Cell,
    declare::Codec,
    json::Json,
    services::{Method, Outcome},
    sim::World,
    testing::{Lab, Now as _},
};
use mosaik_tests::{simulated, unique};
use serde::{Deserialize, Serialize};

use crate::shapes::{Any, Form, ROWS};

/// For each value: the value that has arrived, or the sender's refusal. Any other end is a panic.
type Results = Vec<Result<Any, String>>;

pub(crate) type Carrier = fn(&Site, Codec, &[Pick]) -> Results;

pub(crate) const COLUMNS: [&str; 5] = ["stream", "service", "command", "state", "store"];

pub(crate) const fn of<T: Form>() -> [Carrier; 5] {
    [
        stream::<T>,
        service::<T>,
        command::<T>,
        state::<T>,
        store::<T>,
    ]
}

/// Names a value, so that a command can make that value without receiving it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Pick {
    pub(crate) row: usize,
    pub(crate) seed: u64,
    pub(crate) at: usize,
}

impl Pick {
    pub(crate) fn value(self) -> Any {
        (ROWS[self.row].values)(self.seed).swap_remove(self.at)
    }
}

impl Form for Json<Any> {
    fn pack(value: Any) -> Result<Self, String> {
        Self::new(&value).map_err(text)
    }

    fn unpack(self) -> Any {
        self.get().unwrap()
    }
}

/// Two simulated nodes.
pub(crate) struct Site {
    world: World,
    nodes: Vec<Network>,
}

impl Site {
    pub(crate) fn new() -> Self {
        let world = World::new(1);
        world.set_limit(Duration::from_secs(600));
        let hosts = world.make_hosts(2);
        let nodes = hosts
            .iter()
            .map(|host| world.run(simulated(&world, host)))
            .collect();
        Self { world, nodes }
    }

    fn run(&self, scenario: LocalBoxFuture<'_, Results>) -> Results {
        self.world.run(scenario)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Outside its world, a dropped node waits a real second for its tasks.
        if !std::thread::panicking() {
            self.world.run(async { self.nodes.clear() });
        }
    }
}

fn stream<T: Form>(site: &Site, codec: Codec, picks: &[Pick]) -> Results {
    site.run(Box::pin(async {
        let name = unique("stream");
        let topic = |at: usize| site.nodes[at].streams().topic::<T>(&name).codec(codec);
        let producer = topic(0).produce();
        let mut consumer = topic(1).consume();
        let mut results = Vec::new();
        for pick in picks {
            let result = async {
                producer.send(T::pack(pick.value())?).await.map_err(text)?;
                Ok(consumer.recv().await.unwrap().unpack())
            };
            results.push(result.await);
        }
        results
    }))
}

fn service<T: Form>(site: &Site, codec: Codec, picks: &[Pick]) -> Results {
    site.run(Box::pin(async {
        let name = unique("service");
        let method = Method::<T, T>::DEFAULT.codec(codec);
        let server = site.nodes[1].services().server_builder(&name);
        let _serving = server
            .call(method, |_, value| std::future::ready(value))
            .serve();
        let client = site.nodes[0]
            .services()
            .client_builder(&name)
            .call(method)
            .build();
        let mut results = Vec::new();
        for pick in picks {
            let result = async {
                let answer = client.call(method, T::pack(pick.value())?).await;
                answer.map(T::unpack).map_err(|error| {
                    assert_eq!(
                        (error.outcome(), error.peer()),
                        (Outcome::DidNotRun, None),
                        "{error}"
                    );
                    text(error)
                })
            };
            results.push(result.await);
        }
        results
    }))
}

#[mosaik::group]
struct Echo<T>(PhantomData<T>);

impl<T> Default for Echo<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

#[mosaik::group]
impl<T: Form> Echo<T> {
    #[command]
    #[nondeterministic_ok]
    fn echo(&mut self, #[nondeterministic_ok] value: T) -> T {
        value
    }
}

fn command<T: Form>(_: &Site, _: Codec, picks: &[Pick]) -> Results {
    let lab = Lab::new();
    let group = open(|| lab.group::<Echo<T>>());
    each(picks, &|pick| {
        let answer = group.as_ref()?.echo(T::pack(pick.value())?).now();
        answer.map(T::unpack).map_err(refusal)
    })
}

#[mosaik::group]
struct Holder<T> {
    #[nondeterministic_ok]
    value: Option<T>,
}

impl<T> Default for Holder<T> {
    fn default() -> Self {
        Self { value: None }
    }
}

#[mosaik::group]
impl<T: Form> Holder<T> {
    #[command]
    fn make(&mut self, pick: Pick) -> Result<(), String> {
        self.value = Some(T::pack(pick.value())?);
        Ok(())
    }
}

/// The sender of a state is the member that takes a snapshot.
fn state<T: Form>(_: &Site, _: Codec, picks: &[Pick]) -> Results {
    let lab = Lab::new();
    let group = open(|| lab.group::<Holder<T>>());
    each(picks, &|pick| {
        let group = group.as_ref()?;
        group.make(pick).now().unwrap()?;
        lab.restart().map_err(text)?;
        Ok(lab.state(group).value.unwrap().unpack())
    })
}

fn store<T: Form>(_: &Site, _: Codec, picks: &[Pick]) -> Results {
    let lab = Lab::new();
    let cell = open(|| lab.collection::<Cell<T>>("cell"));
    each(picks, &|pick| {
        let cell = cell.as_ref()?;
        cell.set(T::pack(pick.value())?).now().map_err(refusal)?;
        lab.restart().unwrap();
        Ok(cell.get().unwrap().unpack())
    })
}

/// Where a node returns a refused handle, a lab panics with the reason.
fn open<H>(handle: impl FnOnce() -> H) -> Result<H, String> {
    panic::catch_unwind(AssertUnwindSafe(handle)).map_err(reason)
}

pub(crate) fn reason(panic: Box<dyn any::Any + Send>) -> String {
    panic.downcast().map_or("a panic".into(), |text| *text)
}

fn each(picks: &[Pick], send: &dyn Fn(Pick) -> Result<Any, String>) -> Results {
    picks.iter().copied().map(send).collect()
}

fn refusal(error: mosaik::GroupError) -> String {
    assert!(
        matches!(
            error,
            mosaik::GroupError::ArgumentEncoding(_) | mosaik::GroupError::ResultEncoding(_)
        ),
        "{error}"
    );
    text(error)
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
