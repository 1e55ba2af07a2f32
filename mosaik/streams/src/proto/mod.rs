//! The protocol of streams, without clocks, sockets and tasks: the ring, its losses, flow control and messages.

pub(crate) mod blame;
pub(crate) mod credit;
pub(crate) mod fence;
pub(crate) mod history;
pub(crate) mod key;
pub(crate) mod lease;
pub(crate) mod losses;
pub(crate) mod reader;
pub(crate) mod receipt;
pub(crate) mod record;
pub(crate) mod ring;
pub(crate) mod share;
pub(crate) mod subscription;
pub(crate) mod turns;
