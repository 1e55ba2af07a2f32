//! The standard streams of a simulated command, which a test provides in place of those of the process.

use std::{cell::OnceCell, fmt};

use futures::future::{BoxFuture, Shared};
use mosaik_net::discovery::Discovery;

tokio::task_local! {
    /// The console of the command that is being polled.
    static ATTACHED: Attached;
}

/// What a shell would connect to a command.
pub struct Console {
    /// Completes with the whole standard input.
    pub stdin: Shared<BoxFuture<'static, Vec<u8>>>,
    /// Receives each piece of standard output, without its last newline.
    pub stdout: Box<dyn Fn(&str)>,
    /// Receives each message of standard error. The log is not part of it, and goes to the test's subscriber.
    pub stderr: Box<dyn Fn(&str)>,
}

/// The state that a real command keeps in its process.
pub(super) struct Attached {
    pub(super) console: Console,
    /// The command's node, which knows the names of the other nodes.
    pub(super) node: OnceCell<Discovery>,
}

impl Console {
    /// Makes this the console of `command`.
    pub(super) fn attach<F: Future>(self, command: F) -> impl Future<Output = F::Output> {
        let attached = Attached {
            console: self,
            node: OnceCell::new(),
        };
        ATTACHED.scope(attached, command)
    }
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Console").finish_non_exhaustive()
    }
}

/// Calls `visit` if the caller is a command with a console.
pub(super) fn with<T>(visit: impl FnOnce(&Attached) -> T) -> Option<T> {
    ATTACHED.try_with(visit).ok()
}
