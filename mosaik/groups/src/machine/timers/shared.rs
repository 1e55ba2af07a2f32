//! The timers of one replica, which all its machines share.

use std::sync::{Arc, Mutex, MutexGuard};

use mosaik_base::{rt::lock, wire};

use crate::{
    proto::{
        timer_loop::{Chains, LastFiring, Repeat},
        timers::{AnyKey, TimerMethod, Timers},
    },
    schema::TimerMethods,
};

/// The timers of one replica.
#[derive(Debug, Default)]
pub(crate) struct SharedTimers {
    pub(crate) pending: Mutex<Timers>,
    /// Only the leader acts on this, so it is not replicated.
    pub(crate) last_firing: Mutex<LastFiring>,
    chains: Mutex<Chains>,
}

/// The facts about a replica's timers that its leader and its status need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerStatus {
    pub(crate) pending: usize,
    /// The group time at which the leader must propose a firing.
    pub next: Option<u64>,
    pub(crate) last_firing: LastFiring,
}

/// The extent of one firing.
#[derive(Clone, Copy, Debug)]
pub struct Firing {
    /// Maximum number of timers to run.
    pub most: u32,
    /// Whether the timer after those is known to panic, and is dropped.
    pub(crate) drops_next: bool,
    /// Whether a past time that a timer sets becomes the present.
    pub(crate) is_fair: bool,
}

/// The result of one firing.
#[derive(Clone, Debug, Default)]
pub struct Fired {
    /// The method and the key of each timer that ran.
    pub timers: Vec<(String, AnyKey)>,
    /// A digest of the timers that ran, which replicas compare.
    pub digest: u64,
}

/// The timers as the commands of one item see them.
#[derive(Debug)]
pub(crate) struct Scope {
    pub(crate) shared: Arc<SharedTimers>,
    pub(crate) methods: Arc<TimerMethods>,
    /// `None` for commands.
    running: Mutex<Option<Running>>,
}

/// The timer whose method runs.
#[derive(Clone, Copy, Debug)]
struct Running {
    /// The method's position in the group's schema.
    method: usize,
    now: u64,
    is_fair: bool,
}

impl Scope {
    pub(crate) fn new(shared: Arc<SharedTimers>, methods: Arc<TimerMethods>) -> Self {
        Self {
            shared,
            methods,
            running: Mutex::default(),
        }
    }

    pub(super) fn timers(&self) -> MutexGuard<'_, Timers> {
        lock(&self.shared.pending)
    }

    /// Finds a timer method of the running type.
    pub(crate) fn declared(&self, name: &str) -> Option<&TimerMethod> {
        self.methods
            .running
            .iter()
            .find(|method| method.name == name)
    }

    /// Whether the group's schema has the timer method.
    pub(crate) fn is_written(&self, name: &str) -> bool {
        self.position(name).is_some()
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.methods
            .written
            .iter()
            .position(|method| method.name == name)
    }

    /// Sets a timer if the group's schema has its method.
    pub(super) fn set(&self, timer: &'static str, key: AnyKey, due: u64) -> bool {
        if let Some(position) = self.position(timer) {
            let due = self.note_repeat(timer, position, due);
            self.timers().set(timer, key, due);
            return true;
        }
        false
    }

    /// Records a timer that a firing makes due at once. Returns the due time to store.
    fn note_repeat(&self, method: &'static str, position: usize, due: u64) -> u64 {
        let Some(running) = lock(&self.running).filter(|running| due <= running.now) else {
            return due;
        };
        if lock(&self.shared.chains).add(running.method, position) {
            let mut last = lock(&self.shared.last_firing);
            let behind = running.now - due;
            last.repeat = last.repeat.max(Some(Repeat { behind, method }));
        }
        if running.is_fair { running.now } else { due }
    }

    /// Passes each timer that is due to `run`, with its position. Stops at the first error.
    pub(crate) fn fire<E>(
        &self,
        now: u64,
        firing: Firing,
        mut run: impl FnMut(u32, &str, &AnyKey) -> Result<(), E>,
    ) -> Result<Fired, E> {
        *lock(&self.shared.last_firing) = LastFiring {
            at: now,
            repeat: None,
        };
        let methods = &self.methods.written;
        self.timers().begin_periods(methods, now);
        // The lock is free while a timer runs, because the timer may set others.
        let take_due = || self.timers().take_due(methods, now);
        let mut fired = Fired::default();
        for position in 0..firing.most {
            let Some((method, key)) = take_due() else {
                break;
            };
            let is_fair = firing.is_fair;
            *lock(&self.running) = self.position(method).map(|method| Running {
                method,
                now,
                is_fair,
            });
            run(position, method, &key)?;
            // Numbers and strings always have a digest.
            fired.digest = wire::digest(&(fired.digest, method, &key), &[]).unwrap_or_default();
            fired.timers.push((method.into(), key));
        }
        if firing.drops_next {
            take_due();
        }
        Ok(fired)
    }
}
