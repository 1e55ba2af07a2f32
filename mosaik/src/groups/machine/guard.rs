//! Catches the panics of user code, which includes a state's `Clone`, `Drop` and serde implementations.

use crate::rt;

/// Panic messages are truncated to this size: 1 KiB.
pub(super) const MAX_MESSAGE: usize = 1024;

/// Runs user code and converts a panic into its message.
pub(super) fn guarded<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    rt::caught(run).map_err(|panic| {
        let text = rt::panic_text(&*panic).unwrap_or("no message");
        text[..text.floor_char_boundary(MAX_MESSAGE)].into()
    })
}

/// Runs code that drops a state or an image.
pub(crate) fn dropping(run: impl FnOnce()) {
    if let Err(message) = guarded(run) {
        tracing::warn!(%message, "a state panicked when it was dropped");
    }
}
