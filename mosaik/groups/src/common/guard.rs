//! Catches the panics of user code, which includes a state's `Clone`, `Drop` and serde implementations.

use mosaik_base::{error_text::ErrorText, rt};

/// Panic messages are truncated to this size: 1 KiB.
pub(crate) const MAX_MESSAGE: usize = 1024;

/// The payload with which [`refuse`] unwinds.
struct Refusal(String);

/// Fails the running command as a panic would, so that it is undone, but prints nothing.
pub fn refuse(why: String) -> ! {
    std::panic::resume_unwind(Box::new(Refusal(why)))
}

/// Runs user code and converts a panic into its message.
pub(crate) fn guarded<T>(run: impl FnOnce() -> T) -> Result<T, ErrorText> {
    guarded_command(run).map_err(|(message, _)| message.into())
}

/// Like [`guarded`]. An error also says whether it is a [refusal](refuse).
pub(crate) fn guarded_command<T>(run: impl FnOnce() -> T) -> Result<T, (String, bool)> {
    rt::caught(run).map_err(|panic| {
        let refusal = panic.downcast_ref::<Refusal>().map(|Refusal(why)| &**why);
        let text = refusal.or(rt::panic_text(&*panic)).unwrap_or("no message");
        let message = text[..text.floor_char_boundary(MAX_MESSAGE)].into();
        (message, refusal.is_some())
    })
}

/// Runs code that drops a state or an image.
pub(crate) fn dropping(run: impl FnOnce()) {
    if let Err(message) = guarded(run) {
        tracing::warn!(%message, "a state panicked when it was dropped");
    }
}
