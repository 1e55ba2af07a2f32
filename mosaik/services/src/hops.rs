//! Counts the handlers that have led to a call, so that a cycle of calls ends.

use mosaik_base::rt::Instant;

/// A handler with more hops passes its deadline on. A cycle that branches has too many calls for a limit on depth alone.
const FREE_HOPS: u32 = 8;

tokio::task_local! {
    static CHAIN: Chain;
}

/// The handlers that have led to a call.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Chain {
    pub(super) hops: u32,
    pub(super) deadline: Option<Instant>,
}

impl Chain {
    /// The chain that ends with a handler.
    pub(super) fn new(hops: u32, deadline: Option<Instant>) -> Self {
        let deadline = if hops > FREE_HOPS { deadline } else { None };
        Self { hops, deadline }
    }

    /// The chain of a call that starts now. It is empty outside of handlers.
    pub(super) fn current() -> Self {
        CHAIN.try_with(|chain| *chain).unwrap_or_default()
    }

    pub(super) fn longer(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |chain| chain.hops)
    }

    /// Runs `poll`, whose calls continue this chain.
    pub(super) fn scope<T>(self, poll: impl FnOnce() -> T) -> T {
        CHAIN.sync_scope(self, poll)
    }
}
