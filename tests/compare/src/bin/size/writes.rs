//! The two loads: bulk writes as fast as possible, and single writes at a fixed rate.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, TryStreamExt as _, stream, stream::FuturesUnordered};
use tokio::time::interval;

use crate::{
    rows::{Batch, Ledger},
    systems::{System, retry},
};

/// The rows of one bulk write.
pub(crate) const BATCH_ROWS: u64 = 1000;
const BATCHES_IN_FLIGHT: usize = 8;
/// The time between two single writes.
const PERIOD: Duration = Duration::from_millis(1);
/// The most single writes in flight. Further writes wait, and then catch up with the rate.
const MAX_IN_FLIGHT: usize = 1000;
/// The distance between the rows of two single writes. It is a prime, so the writes reach all rows before one repeats.
const STRIDE: u64 = 1_000_003;

/// Writes rows, and records each acknowledged write in a ledger.
pub(crate) struct Writer<'a, S> {
    system: &'a S,
    ledger: Ledger,
    /// The row of the last single write.
    row: u64,
}

/// The single writes beside one step.
pub(crate) struct Paced {
    /// The time of each acknowledgement, and how long after the write's first attempt it came.
    writes: Vec<(Instant, Duration)>,
    /// Acknowledged writes a second.
    pub(crate) rate: f64,
}

impl Paced {
    /// Forgets the writes that were acknowledged before `start`.
    pub(crate) fn forget_before(&mut self, start: Instant) {
        self.writes
            .retain(|(acknowledged, _)| *acknowledged >= start);
    }

    pub(crate) fn longest(&self) -> Duration {
        let times = self.writes.iter().map(|(_, time)| *time);
        times.max().unwrap_or_default()
    }
}

impl<'a, S: System> Writer<'a, S> {
    pub(crate) fn new(system: &'a S, rows: u64) -> Self {
        Self {
            system,
            ledger: Ledger::new(rows),
            row: 0,
        }
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Writes this edition of all rows.
    pub(crate) async fn fill(&mut self, edition: u8) -> anyhow::Result<()> {
        let system = self.system;
        let rows = self.ledger.rows();
        let batches = (0..rows).step_by(BATCH_ROWS as usize).map(|first| Batch {
            ids: first..rows.min(first + BATCH_ROWS),
            edition,
        });
        let mut written = stream::iter(batches)
            .map(|batch| write(system, batch))
            .buffer_unordered(BATCHES_IN_FLIGHT);
        while let Some((batch, _)) = written.try_next().await? {
            self.ledger.record(&batch);
        }
        Ok(())
    }

    /// Overwrites single rows until `step` ends, and then waits for the writes in flight.
    pub(crate) async fn beside<T>(
        &mut self,
        step: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(T, Paced)> {
        let began = Instant::now();
        let mut step = pin!(step);
        let mut ticks = interval(PERIOD);
        let mut in_flight = FuturesUnordered::new();
        let mut writes = Vec::new();
        let mut output = None;
        loop {
            tokio::select! {
                result = &mut step, if output.is_none() => output = Some(result?),
                _ = ticks.tick(), if output.is_none() && in_flight.len() < MAX_IN_FLIGHT => {
                    in_flight.push(write(self.system, self.next_single()));
                }
                Some(written) = in_flight.next() => {
                    let (batch, time) = written?;
                    self.ledger.record(&batch);
                    writes.push((Instant::now(), time));
                }
            }
            if let Some(output) = output.take_if(|_| in_flight.is_empty()) {
                let rate = writes.len() as f64 / began.elapsed().as_secs_f64();
                return Ok((output, Paced { writes, rate }));
            }
        }
    }

    fn next_single(&mut self) -> Batch {
        self.row = (self.row + STRIDE) % self.ledger.rows();
        Batch {
            ids: self.row..self.row + 1,
            edition: self.ledger.edition(self.row).wrapping_add(1),
        }
    }
}

/// Returns the acknowledged batch, and the time of all attempts.
async fn write(system: &impl System, batch: Batch) -> anyhow::Result<(Batch, Duration)> {
    let began = Instant::now();
    retry(async || system.write(batch.clone()).await).await?;
    Ok((batch, began.elapsed()))
}
