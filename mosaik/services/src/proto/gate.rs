//! Decides whether a server runs a call, queues it, or refuses it.
//!
//! No caller holds more of the queue, the streams or the bytes than it leaves free, so another caller always finds
//! room. This is the dynamic threshold of A. Choudhury and E. Hahne, *Dynamic Queue Length Thresholds for
//! Shared-Memory Packet Switches*. The callers with queued calls take turns.

use std::{collections::VecDeque, time::Duration};

use mosaik_base::{compact::VecMap, id::PeerId};

/// The limits of a server, for all its callers together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) concurrent: usize,
    pub(crate) queued: usize,
    pub(crate) streams: usize,
    pub(crate) bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            concurrent: 1024,
            queued: 4096,
            streams: 4096,
            bytes: 512 * 1024 * 1024,
        }
    }
}

/// The resources that a call needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) caller: PeerId,
    pub(crate) bytes: usize,
    pub(crate) is_stream: bool,
}

/// The calls of a server. `J` stands for a call that has not started.
#[derive(Debug)]
pub(crate) struct Gate<J> {
    limits: Limits,
    running: usize,
    total: Usage,
    callers: VecMap<PeerId, Usage>,
    /// The queue of each caller that has queued calls, in the order of their turns.
    queues: VecDeque<(PeerId, VecDeque<J>)>,
    /// The moving average of the handlers' run time since the queue was last empty.
    run_time: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    queued: usize,
    streams: usize,
    bytes: usize,
}

impl<J> Gate<J> {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            running: 0,
            total: Usage::default(),
            callers: VecMap::new(),
            queues: VecDeque::new(),
            run_time: Duration::ZERO,
        }
    }

    /// Returns the job if it starts now, and `None` if it is queued.
    ///
    /// # Errors
    /// Names the limit that refuses the call.
    pub(crate) fn admit(
        &mut self,
        demand: Demand,
        timeout: Duration,
        job: J,
    ) -> Result<Option<J>, &'static str> {
        debug_assert!(self.running <= self.limits.concurrent);
        debug_assert!(
            self.queues.is_empty() || self.running == self.limits.concurrent,
            "a call waits although a handler could start"
        );
        debug_assert_eq!(self.queues.is_empty(), self.total.queued == 0);
        let own = self
            .callers
            .get(&demand.caller)
            .copied()
            .unwrap_or_default();
        let limits = self.limits;
        let total = self.total;
        // Each check counts the caller's own usage twice, so a caller leaves as much free as it holds.
        if (total.bytes + demand.bytes) + (own.bytes + demand.bytes) > limits.bytes {
            return Err("the requests in the server have reached `max_bytes`");
        }
        if demand.is_stream && total.streams + own.streams >= limits.streams {
            return Err("the open answer streams have reached `max_streams`");
        }
        let waits = !demand.is_stream && self.running >= limits.concurrent;
        if waits && total.queued + own.queued >= limits.queued {
            return Err("the calls have reached `max_concurrent` and `max_queued`");
        }
        // A call that starts just before its deadline wastes a handler. The factor 2 allows for variation.
        if waits && self.expected_time(own).saturating_mul(2) > timeout {
            return Err(
                "the calls have reached `max_concurrent`, and the queue is too long for the deadline",
            );
        }
        self.update(demand.caller, |usage| {
            usage.bytes += demand.bytes;
            usage.streams += usize::from(demand.is_stream);
            usage.queued += usize::from(waits);
        });
        if !waits {
            self.running += usize::from(!demand.is_stream);
            return Ok(Some(job));
        }
        match self
            .queues
            .iter_mut()
            .find(|(caller, _)| *caller == demand.caller)
        {
            Some((_, queue)) => queue.push_back(job),
            None => self.queues.push_back((demand.caller, [job].into())),
        }
        Ok(None)
    }

    /// Frees the resources of a job that has started. Returns the queued job that starts in its place. `ran_for` is
    /// `None` if the handler was not called.
    pub(crate) fn finish(&mut self, demand: Demand, ran_for: Option<Duration>) -> Option<J> {
        self.update(demand.caller, |usage| {
            usage.bytes -= demand.bytes;
            usage.streams -= usize::from(demand.is_stream);
        });
        if demand.is_stream {
            return None;
        }
        if let Some(took) = ran_for {
            // Zero means that there is no sample yet, so the first one sets the average.
            let average = if self.run_time.is_zero() {
                took
            } else {
                self.run_time
            };
            self.run_time = (average * 15 + took) / 16;
        }
        let Some((caller, mut queue)) = self.queues.pop_front() else {
            self.running -= 1;
            // A slow call of the past must not refuse the next burst.
            self.run_time = Duration::ZERO;
            return None;
        };
        self.update(caller, |usage| usage.queued -= 1);
        let next = queue.pop_front();
        debug_assert!(next.is_some(), "a caller without calls has taken a turn");
        if !queue.is_empty() {
            self.queues.push_back((caller, queue));
        }
        next
    }

    /// Removes the queued jobs of a caller. `bytes` gives the size of a job's request.
    pub(crate) fn take_queued(
        &mut self,
        caller: PeerId,
        bytes: impl Fn(&J) -> usize,
    ) -> VecDeque<J> {
        let at = self.queues.iter().position(|(owner, _)| *owner == caller);
        let jobs = at
            .and_then(|at| self.queues.remove(at))
            .map(|(_, jobs)| jobs)
            .unwrap_or_default();
        let bytes: usize = jobs.iter().map(bytes).sum();
        self.update(caller, |usage| {
            usage.queued -= jobs.len();
            usage.bytes -= bytes;
        });
        jobs
    }

    /// The numbers of running calls, queued calls and open streams.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [self.running, self.total.queued, self.total.streams]
    }

    /// The time until the answer to a call that joins the queue of a caller with the usage `own`.
    fn expected_time(&self, own: Usage) -> Duration {
        let ahead = ((own.queued + 1) * self.queues.len()).min(self.total.queued);
        let rounds = (ahead + 1) as f64 / self.limits.concurrent as f64;
        self.run_time.mul_f64(rounds + 1.0)
    }

    fn update(&mut self, caller: PeerId, change: impl Fn(&mut Usage)) {
        change(&mut self.total);
        let usage = self.callers.entry(caller).or_default();
        change(usage);
        if *usage == Usage::default() {
            self.callers.remove(&caller);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn gate() -> Gate<u8> {
        Gate::new(Limits {
            concurrent: 1,
            queued: 8,
            streams: 4,
            bytes: 100,
        })
    }

    fn demand(caller: u8, bytes: usize, is_stream: bool) -> Demand {
        Demand {
            caller: PeerId::from_bytes([caller; 32]),
            bytes,
            is_stream,
        }
    }

    #[test]
    fn greedy_caller_leaves_room_for_another() {
        for (bytes, is_stream, expected) in
            [(0, false, [5, 2]), (0, true, [2, 1]), (25, false, [2, 1])]
        {
            let mut gate = gate();
            let admitted = [1, 2].map(|caller| {
                let admit = |_: &_| {
                    gate.admit(demand(caller, bytes, is_stream), LONG, caller)
                        .is_ok()
                };
                (0..20).filter(admit).count()
            });
            assert_eq!(admitted, expected);
        }
    }

    #[test]
    fn callers_take_turns_and_leave_nothing_behind() {
        let mut gate = gate();
        let started = [1, 1, 1, 1, 2, 2]
            .map(|caller| gate.admit(demand(caller, 1, false), LONG, caller).unwrap());
        let order = std::iter::successors(started[0], |caller| {
            gate.finish(demand(*caller, 1, false), None)
        });
        assert_eq!(order.collect::<Vec<_>>(), [1, 1, 2, 1, 2, 1]);
        assert!(gate.counts() == [0; 3] && gate.callers.is_empty());
    }

    #[test]
    fn hopeless_call_is_refused_while_queue_lasts() {
        let mut gate = gate();
        let call = demand(1, 0, false);
        let second = Duration::from_secs(1);
        assert_eq!(
            [0, 1].map(|job| gate.admit(call, LONG, job)),
            [Ok(Some(0)), Ok(None)]
        );
        assert_eq!(gate.finish(call, Some(second)), Some(1));
        assert_eq!(gate.admit(call, second * 5, 2), Ok(None));
        assert!(gate.admit(call, second * 5, 3).is_err());
        assert_eq!(gate.take_queued(call.caller, |_| 0), [2]);
        assert_eq!(gate.finish(call, Some(second)), None);
        assert_eq!(
            [4, 5].map(|job| gate.admit(call, second / 10, job)),
            [Ok(Some(4)), Ok(None)]
        );
    }
}
