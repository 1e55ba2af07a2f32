//! The counters of a node's servers, or of its clients. They outlive the handles, which a program may create for each call.

use std::sync::Arc;

use mosaik_base::{
    compact::VecMap,
    status::{Calls, Tally, Verdict},
};

use super::proto::message::{Cause, Failure};

/// The number of services from which a new service replaces the counters of a service without a handle.
const MAX_SERVICES: usize = 1024;

/// The tallies by service and method. Only the node's own declarations add to the table, never the names that peers send.
#[derive(Debug, Default)]
pub(super) struct Tallies {
    services: VecMap<String, Service>,
    lookups: u64,
}

#[derive(Debug, Default)]
struct Service {
    methods: VecMap<String, Arc<Tally>>,
    last_lookup: u64,
}

impl Tallies {
    /// The tally that all handles of a method share.
    pub(super) fn get(&mut self, service: &str, method: &str) -> Arc<Tally> {
        if self.services.len() >= MAX_SERVICES && !self.services.contains_key(service) {
            self.evict();
        }
        self.lookups += 1;
        let service = self.services.entry(service.into()).or_default();
        service.last_lookup = self.lookups;
        service.methods.entry(method.into()).or_default().clone()
    }

    /// The calls of each service.
    pub(super) fn read(&self) -> VecMap<String, Vec<Calls>> {
        let calls = |service: &Service| {
            service
                .methods
                .iter()
                .map(|(name, tally)| tally.read(name))
                .collect()
        };
        let services = self.services.iter();
        services
            .map(|(name, service)| (name.clone(), calls(service)))
            .collect()
    }

    /// Removes the least recently used service without a handle.
    fn evict(&mut self) {
        let is_idle = |service: &&Service| {
            service
                .methods
                .values()
                .all(|tally| Arc::strong_count(tally) == 1)
        };
        let idle = self.services.values().filter(is_idle);
        if let Some(oldest) = idle.map(|service| service.last_lookup).min() {
            self.services
                .retain(|_, service| service.last_lookup != oldest);
        }
    }
}

/// The outcome under which a call is counted.
pub(super) fn verdict<T>(result: &Result<T, Failure>) -> Verdict {
    result.as_ref().err().map_or(Verdict::Ok, of_failure)
}

pub(super) fn of_failure(failure: &Failure) -> Verdict {
    match failure.cause {
        Cause::Busy => Verdict::Busy,
        Cause::TimedOut => Verdict::TimedOut,
        Cause::NoServer
        | Cause::Closing
        | Cause::Disconnected
        | Cause::ShutDown
        | Cause::Unavailable => Verdict::Unavailable,
        Cause::Panicked => Verdict::Panicked,
        Cause::TooLarge
        | Cause::Unencodable
        | Cause::Undecodable
        | Cause::Misdeclared
        | Cause::Refused => Verdict::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_keeps_held_and_recent_services() {
        let mut tallies = Tallies::default();
        let held = tallies.get("held", "call");
        let recent = Arc::downgrade(&tallies.get("recent", "call"));
        for number in 0..2 * MAX_SERVICES {
            tallies.get(&number.to_string(), "call");
            tallies.get("recent", "call");
        }
        assert_eq!(tallies.read().len(), MAX_SERVICES);
        assert!(Arc::ptr_eq(&held, &tallies.get("held", "call")));
        assert!(recent.upgrade().is_some());
    }
}
