//! The server and the client of each system. A server runs until its future `stopped` completes.

pub(crate) mod mosaik;
pub(crate) mod nats;
pub(crate) mod tls;
pub(crate) mod tonic;
