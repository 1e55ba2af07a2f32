//! Catches panics without waiting for their backtraces.
//!
//! With `RUST_BACKTRACE=1`, std resolves all stack symbols before a panic unwinds. In a large debug
//! build, that stalls the panicking thread for seconds. So a panic caught here only captures the
//! stack, and another thread resolves and prints the symbols.

use std::{
    any::Any,
    backtrace::Backtrace,
    cell::Cell,
    env,
    io::{self, Write as _},
    panic::{self, AssertUnwindSafe, PanicHookInfo},
    sync::{
        Once,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

thread_local! {
    /// Whether a panic of this thread is caught here.
    static CATCHES: Cell<bool> = const { Cell::new(false) };
}

/// Whether a thread is printing a backtrace. Capturing another stack would block on that thread.
static PRINTS: AtomicBool = AtomicBool::new(false);

/// Calls `run` and returns the payload if it panics.
pub fn caught<T>(run: impl FnOnce() -> T) -> Result<T, Box<dyn Any + Send>> {
    let before = begin_catching();
    let outcome = panic::catch_unwind(AssertUnwindSafe(run));
    end_catching(before);
    outcome
}

/// Returns whether the thread's panics were caught before.
fn begin_catching() -> bool {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        if env::var_os("RUST_BACKTRACE").is_some_and(|value| value != "0") {
            install();
        }
    });
    CATCHES.replace(true)
}

fn end_catching(before: bool) {
    CATCHES.set(before);
}

/// The message of a panic, unless its payload is not a string.
pub fn panic_text(panic: &(dyn Any + Send)) -> Option<&str> {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied())
}

/// Installs a hook that reports caught panics on another thread, unless the program has its own
/// hook.
fn install() {
    if thread::panicking() {
        return;
    }
    let current = panic::take_hook();
    // The first `take_hook` restored the default hook, so this call returns it.
    let default = panic::take_hook();
    if !is_same(&*current, &*default) {
        panic::set_hook(current);
        return;
    }
    panic::set_hook(Box::new(move |info| match CATCHES.get() {
        true => report(info),
        false => default(info),
    }));
}

type Hook = dyn Fn(&PanicHookInfo<'_>) + Sync + Send;

/// Whether two hooks are the same function. Only zero-sized hooks are compared, by address.
fn is_same(one: &Hook, other: &Hook) -> bool {
    size_of_val(one) == 0 && size_of_val(other) == 0 && std::ptr::eq(one, other)
}

fn report(info: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let text = format!("thread '{}' {info}", thread.name().unwrap_or("<unnamed>"));
    if PRINTS.swap(true, Ordering::AcqRel) {
        return print(&format!(
            "{text}\n(the backtrace of another panic is being printed)"
        ));
    }
    let stack = Backtrace::force_capture();
    let printing = thread::Builder::new().spawn(move || {
        print(&format!("{text}\nstack backtrace:\n{stack}"));
        PRINTS.store(false, Ordering::Release);
    });
    if let Err(error) = printing {
        PRINTS.store(false, Ordering::Release);
        print(&format!("a backtrace is not printed: {error}"));
    }
}

fn print(text: &str) {
    // A failed write to standard error cannot be reported anywhere.
    drop(writeln!(io::stderr().lock(), "{text}"));
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, atomic::AtomicUsize};

    use super::*;

    /// Returns the size of the current panic hook, which stays installed.
    fn current() -> usize {
        let hook = panic::take_hook();
        let size = size_of_val(&*hook);
        panic::set_hook(hook);
        size
    }

    // This is a single test because the panic hook is global.
    #[test]
    fn only_default_hook_is_replaced() {
        let reported = Arc::new(AtomicUsize::new(0));
        let count = reported.clone();
        panic::set_hook(Box::new(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
        }));
        install();
        let panic = caught(|| panic!("on purpose")).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"on purpose"));
        // Other tests may panic meanwhile.
        assert!(reported.load(Ordering::Relaxed) > 0);

        drop(panic::take_hook());
        install();
        assert!(current() > 0, "std's own hook holds no data");
        assert!(caught(|| panic!("on purpose")).is_err());
        drop(panic::take_hook());
    }
}
