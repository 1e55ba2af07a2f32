//! A report on a client or a server.

use std::fmt;

/// The state of a client or a server, for humans. The format may change.
#[derive(Clone, Debug)]
pub struct ServiceExplanation {
    pub(super) heading: String,
    pub(super) cause: Option<String>,
    pub(super) lines: Vec<String>,
}

impl ServiceExplanation {
    /// The reason why the handle is not online, in one sentence.
    pub fn cause(&self) -> Option<String> {
        self.cause.clone()
    }
}

impl fmt::Display for ServiceExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            None => writeln!(f, "{}: online", self.heading)?,
            Some(cause) => writeln!(f, "{}: offline: {cause}", self.heading)?,
        }
        (self.lines.iter()).try_for_each(|line| writeln!(f, "  {line}"))
    }
}

/// A client or a server, as conditions and the node see it.
pub(super) trait Explained: fmt::Debug + Send + Sync {
    fn explain(&self) -> ServiceExplanation;
}
