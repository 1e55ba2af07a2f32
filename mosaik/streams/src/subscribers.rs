//! The connected peers of a producer or consumer.

use mosaik_base::id::PeerId;

/// The connection state that conditions evaluate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) online: bool,
    pub(crate) subscribers: Vec<Subscriber>,
}

/// A connected consumer of a producer, or a connected producer of a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subscriber {
    pub(crate) peer: PeerId,
}
