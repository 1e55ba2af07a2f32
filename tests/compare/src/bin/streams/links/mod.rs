//! One adapter per system, behind a common interface.

pub(crate) mod mosaik;
pub(crate) mod nats;
pub(crate) mod quic;
mod records;
pub(crate) mod tls;
pub(crate) mod zenoh;

use crate::datum::Datum;

/// Connects the sender to all receivers, or one receiver to the sender.
pub(crate) trait Link: Send {
    fn send(&mut self, datum: Datum) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Sends a partial batch. Only the bare transports need this call.
    fn flush(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { Ok(()) }
    }

    fn recv(&mut self) -> impl Future<Output = anyhow::Result<Datum>> + Send;
}
