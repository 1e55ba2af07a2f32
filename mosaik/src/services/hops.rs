//! Counts the handlers that have led to a call, so that a cycle of calls ends.

tokio::task_local! {
    static HOPS: u32;
}

/// The hops of a call that starts now: zero outside of handlers.
pub(super) fn current() -> u32 {
    HOPS.try_with(|it| *it).unwrap_or(0)
}

/// Runs `poll`, whose calls have this number of hops.
pub(super) fn scope<T>(hops: u32, poll: impl FnOnce() -> T) -> T {
    HOPS.sync_scope(hops, poll)
}
