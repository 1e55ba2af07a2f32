//! The datums, and the operations that all systems provide.

use std::{ops::Range, time::Instant};

use anyhow::ensure;
use bytes::Bytes;
use futures::Stream;
use tokio::process::Child;

pub(crate) const DATUM_BYTES: usize = 1024;
/// The most appends without an acknowledgement. This equals the three batches of mosaik's `send_all`.
pub(crate) const IN_FLIGHT: u64 = 3000;
/// The most jobs without an acknowledgement.
pub(crate) const PREFETCH: u16 = 1000;

/// Three servers with one topic, and a client in this process.
pub(crate) trait Cluster {
    fn servers(&mut self) -> &mut [Child];

    /// Appends the datums in order, and waits for all acknowledgements.
    async fn append(&mut self, datums: &mut Datums) -> anyhow::Result<()>;

    /// Takes, checks and acknowledges the first `count` datums as jobs.
    async fn work(&mut self, count: u64) -> anyhow::Result<()>;
}

/// A cluster whose servers also run a small durable group.
pub(crate) trait Shared {
    /// Like [`Cluster::append`], for datums that arrive over time.
    fn send_all<S: Stream<Item = Bytes> + Send>(
        &self,
        datums: S,
    ) -> impl Future<Output = anyhow::Result<()>> + Send + use<Self, S>;

    /// Applies one command to that group.
    async fn command(&self) -> anyhow::Result<()>;
}

/// Yields numbered datums, until the numbers or the time end.
pub(crate) struct Datums {
    pub(crate) numbers: Range<u64>,
    pub(crate) until: Option<Instant>,
}

impl Iterator for Datums {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.until.is_some_and(|it| Instant::now() >= it) {
            return None;
        }
        self.numbers.next().map(datum)
    }
}

pub(crate) fn datum(number: u64) -> Bytes {
    number.to_le_bytes().repeat(DATUM_BYTES / 8).into()
}

pub(crate) fn check(number: u64, received: &[u8]) -> anyhow::Result<()> {
    ensure!(
        datum(number) == received,
        "datum {number} is missing or damaged"
    );
    Ok(())
}
