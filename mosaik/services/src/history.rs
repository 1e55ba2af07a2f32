//! The recent calls of one method at one server. The server keeps a history, and so does each node that calls it.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use mosaik_base::{
    compact::{VecMap, VecSet},
    id::PeerId,
    rt::{self, Instant, lock},
    schema::Plan,
    status::{Counts, Verdict},
};
use mosaik_net::mesh::Mesh;

use super::{
    facts::MethodFacts,
    method::MethodOptions,
    proto::{
        episode::{Episodes, SETTLING, Symptom},
        message::{Cause, Failure, Outcome},
    },
    tallies::verdict,
};

/// The last minute consists of `SLOTS` periods of `SLOT_SECS` seconds.
const SLOTS: u64 = 6;
const SLOT_SECS: u64 = 10;
/// The most unknown arguments that are reported for one method.
const MAX_UNKNOWN: usize = 16;

#[derive(Debug)]
pub(super) struct History {
    options: MethodOptions,
    origin: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The periods that had calls. The oldest comes first.
    slots: VecDeque<Slot>,
    episodes: Episodes,
    last_answer: Option<Instant>,
    /// From this time on, an attempt that loses against its hedge continues.
    next_probe: Option<Instant>,
    /// The plans by which the server skips arguments. Each plan ends with its session.
    skipping: Vec<Weak<Plan>>,
}

#[derive(Debug, Default)]
struct Slot {
    number: u64,
    counts: Counts,
    /// The calls that had a symptom.
    failed: u64,
}

/// The end of a call, and its evidence against the server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    verdict: Verdict,
    symptom: Option<Symptom>,
}

impl Sample {
    /// `is_checked` says that the client lacks the request's type, and leaves it to the server to check the values.
    pub(super) fn of<T>(ending: &Result<T, Failure>, is_checked: bool) -> Self {
        let mut sample = Self::from(verdict(ending));
        sample.symptom = match ending
            .as_ref()
            .err()
            .map(|failure| (failure.cause, failure.outcome))
        {
            // A request above the server's limit is the caller's mistake.
            Some((Cause::TooLarge, Outcome::DidNotRun)) => None,
            // So is a value that fails the check. Only between typed programs does it show that their types differ.
            Some((Cause::Undecodable, Outcome::DidNotRun)) if is_checked => None,
            Some((Cause::TooLarge | Cause::Unencodable, _)) => Some(Symptom::Unsendable),
            Some((Cause::Undecodable, _)) => Some(Symptom::Undecodable),
            Some((Cause::Unavailable, _)) => Some(Symptom::Unavailable),
            _ => sample.symptom,
        };
        sample
    }

    /// The call is counted, but is no evidence against the server.
    pub(super) fn without_symptom(self) -> Self {
        Self {
            symptom: None,
            ..self
        }
    }
}

impl From<Verdict> for Sample {
    fn from(verdict: Verdict) -> Self {
        let symptom = match verdict {
            Verdict::Panicked => Some(Symptom::Panics),
            Verdict::TimedOut => Some(Symptom::Timeouts),
            Verdict::Busy => Some(Symptom::Busy),
            Verdict::Ok | Verdict::Unavailable | Verdict::Cancelled | Verdict::Failed => None,
        };
        Self { verdict, symptom }
    }
}

impl History {
    pub(super) fn new(options: MethodOptions) -> Arc<Self> {
        Arc::new(Self {
            options,
            origin: rt::now(),
            state: Mutex::default(),
        })
    }

    pub(super) fn record(&self, mut sample: Sample, took: Duration, now: Instant) {
        let counted = self.options.counted(sample.verdict);
        if counted != sample.verdict {
            sample = counted.into();
        }
        let age = now.duration_since(self.origin);
        let number = age.as_secs() / SLOT_SECS;
        let mut state = lock(&self.state);
        if state.slots.back().is_none_or(|slot| slot.number < number) {
            state.slots.retain(|slot| slot.number + SLOTS > number);
            state.slots.push_back(Slot {
                number,
                ..Slot::default()
            });
        }
        if let Some(slot) = state.slots.back_mut() {
            slot.counts.record(sample.verdict, took);
            slot.failed += u64::from(sample.symptom.is_some());
        }
        if let Some(symptom) = sample.symptom {
            state.episodes.fail(symptom, age);
        } else if sample.verdict == Verdict::Ok {
            state.last_answer = Some(now);
            state.next_probe = None;
            state.episodes.answer(age);
        }
    }

    /// Notes that an answer or an item cannot be decoded. Its call was counted as answered when it arrived.
    pub(super) fn record_undecodable(&self) {
        let mut state = lock(&self.state);
        if let Some(slot) = state
            .slots
            .iter_mut()
            .rfind(|slot| slot.counts.of(Verdict::Ok) > 0)
        {
            slot.counts.correct(Verdict::Ok, Verdict::Failed);
            slot.failed += 1;
        }
        state
            .episodes
            .fail(Symptom::Undecodable, self.origin.elapsed());
    }

    /// Reports the arguments that a plan skips, for as long as the plan exists.
    pub(super) fn note_unknown(&self, plan: &Arc<Plan>) {
        let skipping = &mut lock(&self.state).skipping;
        skipping.retain(|plan| plan.strong_count() > 0);
        skipping.push(Arc::downgrade(plan));
    }

    /// Drops the evidence against a server that has closed, has died or was cut off.
    pub(super) fn forget_failures(&self) {
        lock(&self.state).episodes = Episodes::default();
    }

    /// Notes that an attempt has lost against its hedge. Returns whether it should continue until `deadline`.
    ///
    /// If all attempts were cancelled, nothing would tell a hung server from a distant server.
    pub(super) fn wants_probe(&self, deadline: Instant) -> bool {
        let now = rt::now();
        let mut state = lock(&self.state);
        let is_due = *state.next_probe.get_or_insert(now + SETTLING) <= now;
        if is_due {
            state.next_probe = Some(deadline);
        }
        is_due
    }

    pub(super) fn has_answered_since(&self, time: Instant) -> bool {
        lock(&self.state).last_answer > Some(time)
    }

    pub(super) fn facts(&self, server: PeerId) -> MethodFacts {
        let age = self.origin.elapsed();
        let mut counts = Counts::default();
        let state = lock(&self.state);
        let slots = state
            .slots
            .iter()
            .filter(|slot| slot.number + SLOTS > age.as_secs() / SLOT_SECS);
        let failed = slots.clone().map(|slot| slot.failed).sum();
        slots.for_each(|slot| counts.add(&slot.counts));
        let mut unknown = VecSet::new();
        for plan in state.skipping.iter().filter_map(Weak::upgrade) {
            let room = MAX_UNKNOWN - unknown.len();
            unknown.extend(plan.unknown_fields().take(room).map(String::from));
        }
        MethodFacts {
            server,
            method: self.options.name,
            failing: state.episodes.judge(age, failed, counts.of(Verdict::Ok)),
            counts,
            has_last_failed: state.episodes.has_last_failed(age),
            hung: None,
            unknown,
        }
    }
}

/// The histories of a node's clients. They outlive the handles, and end with the server's offer.
#[derive(Debug, Default)]
pub(super) struct Histories(VecMap<String, VecMap<PeerId, Offered>>);

#[derive(Debug, Default)]
struct Offered {
    /// The number by which the catalog tells this server from its successor.
    instance: Option<u64>,
    methods: VecMap<&'static str, Arc<History>>,
}

impl Histories {
    /// The histories that all sessions with a server share, one for each of `methods`.
    pub(super) fn get(
        &mut self,
        mesh: &Mesh,
        service: &str,
        server: PeerId,
        methods: impl Iterator<Item = MethodOptions>,
    ) -> Vec<Arc<History>> {
        let instance = instance(mesh, service, server);
        let known = self.0.get(service).and_then(|servers| servers.get(&server));
        if known.is_none_or(|offered| offered.instance != instance) {
            self.prune(mesh);
        }
        let offered = self
            .0
            .entry(service.into())
            .or_default()
            .entry(server)
            .or_default();
        offered.instance = instance;
        let history = |options: MethodOptions| {
            offered
                .methods
                .entry(options.name)
                .or_insert_with(|| History::new(options))
                .clone()
        };
        methods.map(history).collect()
    }

    /// The facts of each service.
    pub(super) fn facts(&mut self, mesh: &Mesh) -> VecMap<String, Vec<MethodFacts>> {
        self.prune(mesh);
        let mut all = VecMap::<_, Vec<_>>::new();
        for (service, servers) in &self.0 {
            let facts = all.entry(service.clone()).or_default();
            for (server, offered) in servers {
                facts.extend(
                    offered
                        .methods
                        .values()
                        .map(|history| history.facts(*server)),
                );
            }
        }
        all
    }

    fn prune(&mut self, mesh: &Mesh) {
        self.0.retain(|service, servers| {
            servers.retain(|server, offered| {
                let instance = instance(mesh, service, *server);
                // A session can outlast a gap in the catalog, and can reach a successor before the catalog shows it.
                let has_session = offered
                    .methods
                    .values()
                    .any(|history| Arc::strong_count(history) > 1);
                let is_same = instance.is_some() && instance == offered.instance;
                offered.instance = instance;
                has_session || is_same
            });
            !servers.is_empty()
        });
    }
}

/// The number of a peer's present offer of a service.
pub(super) fn instance(mesh: &Mesh, service: &str, peer: PeerId) -> Option<u64> {
    match peer == mesh.me {
        true => mesh.discovery.me().server(service),
        false => mesh.entry(&peer)?.server(service),
    }
}
