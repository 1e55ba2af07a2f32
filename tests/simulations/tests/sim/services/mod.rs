//! Services under faults, under load, and across versions.

mod arguments;
mod calls;
mod choice;
mod closing;
mod endings;
mod faults;
mod health;
mod hooks;
mod limits;
mod load;
mod outcomes;
mod owners;
mod streams;
mod versions;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{Stream, StreamExt as _, future::join_all, stream};
use mosaik::{
    Network, PeerId,
    services::{CallError, Caller, Cause, Outcome, ServerBuilder, Serving},
    sim::{Conditions, Host, World},
};
use mosaik_tests::{Simulation, simulated};
use tokio::time::{Instant, sleep, timeout};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The steps that all handlers have taken: the server, the call's id, and the step.
#[derive(Clone, Debug, Default)]
struct Log(Arc<Mutex<Vec<(usize, u64, Step)>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Began,
    Ended,
    SawCancel,
    Item,
}

impl Log {
    fn steps(&self, id: u64) -> Vec<Step> {
        let log = self.0.lock().unwrap();
        log.iter().filter(|it| it.1 == id).map(|it| it.2).collect()
    }

    fn runs(&self, id: u64) -> usize {
        self.steps(id)
            .iter()
            .filter(|it| **it == Step::Began)
            .count()
    }

    fn runs_on(&self, server: usize) -> usize {
        let log = self.0.lock().unwrap();
        log.iter()
            .filter(|it| (it.0, it.2) == (server, Step::Began))
            .count()
    }
}

/// Each call takes `millis`, and answers with the number of its server.
#[derive(Clone)]
struct Venue {
    number: usize,
    log: Log,
    is_broken: bool,
}

#[mosaik::service(name = "venue", timeout = "20s")]
impl Venue {
    #[call(idempotent)]
    async fn quote(&self, id: u64, millis: u32) -> usize {
        self.work(id, millis).await
    }

    #[call(idempotent, hedge = "20ms")]
    async fn hedged(&self, id: u64, millis: u32) -> usize {
        self.work(id, millis).await
    }

    #[call]
    async fn buy(&self, caller: &Caller, id: u64, millis: u32) -> usize {
        let number = self.work(id, millis).await;
        if caller.is_cancelled() {
            self.note(id, Step::SawCancel);
        }
        number
    }

    /// An endless stream of items of `len` bytes.
    #[call]
    fn depth(&self, id: u64, len: usize) -> impl Stream<Item = String> {
        stream::repeat("x".repeat(len)).inspect(move |_| self.note(id, Step::Item))
    }

    #[call]
    async fn buy_and_watch(&self, id: u64, millis: u32) -> impl Stream<Item = String> {
        self.work(id, millis).await;
        self.depth(id, 1)
    }

    #[call]
    fn upload(&self, id: u64, text: String) -> usize {
        self.note(id, Step::Began);
        text.len()
    }

    async fn work(&self, id: u64, millis: u32) -> usize {
        self.note(id, Step::Began);
        if self.is_broken {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("broken"));
        }
        sleep(MS * millis).await;
        self.note(id, Step::Ended);
        self.number
    }

    fn note(&self, id: u64, step: Step) {
        self.log.0.lock().unwrap().push((self.number, id, step));
    }
}

/// Servers on the first hosts, and a client on the last host.
struct Venues<'a> {
    world: &'a World,
    hosts: Vec<Host>,
    servers: Vec<Option<(Network, Serving)>>,
    node: Network,
    client: VenueClient,
    log: Log,
}

impl<'a> Venues<'a> {
    /// Starts only the client.
    async fn empty(world: &'a World, servers: usize) -> Self {
        world.set_conditions(Conditions::lan());
        let hosts = world.make_hosts(servers + 1);
        let node = simulated(world, &hosts[servers]).await;
        Self {
            world,
            servers: (0..servers).map(|_| None).collect(),
            client: Venue::client(&node),
            hosts,
            node,
            log: Log::default(),
        }
    }

    async fn start(world: &'a World, servers: usize) -> Self {
        let mut venues = Self::empty(world, servers).await;
        for number in 0..servers {
            venues.serve(number).await;
        }
        venues.client.when().at_least(servers).await;
        venues
    }

    async fn serve(&mut self, number: usize) {
        self.serve_with(number, false, |it| it).await;
    }

    async fn serve_with(
        &mut self,
        number: usize,
        is_broken: bool,
        options: fn(ServerBuilder) -> ServerBuilder,
    ) {
        let network = simulated(self.world, &self.hosts[number]).await;
        let venue = Arc::new(Venue {
            number,
            log: self.log.clone(),
            is_broken,
        });
        let serving = options(venue.server_builder(&network)).serve();
        self.servers[number] = Some((network, serving));
    }

    async fn shut_down(&mut self, number: usize) {
        let (network, _serving) = self.servers[number].take().unwrap();
        self.hosts[number]
            .run(async move { network.shutdown().await })
            .await
            .unwrap();
    }

    fn peer(&self, number: usize) -> PeerId {
        self.hosts[number].peer()
    }

    fn at(&self, number: usize) -> VenueClient {
        self.client.at(self.peer(number))
    }

    /// Waits until a handler has begun the call `id`.
    async fn begun(&self, id: u64) {
        while self.log.runs(id) == 0 {
            sleep(MS).await;
        }
    }
}

#[track_caller]
fn check<T: std::fmt::Debug>(
    result: Result<T, CallError>,
    outcome: Outcome,
    cause: Cause,
) -> String {
    let error = result.unwrap_err();
    assert_eq!(
        (error.outcome(), error.cause()),
        (outcome, cause),
        "{error}"
    );
    error.to_string()
}
