//! A client operation: its request, timestamps and outcome.

use std::fmt;

/// Identifies an operation in a history.
///
/// A recorder numbers operations from 0. Operations built by hand can use any unique numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(u64);

impl From<u64> for OperationId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl From<OperationId> for u64 {
    fn from(id: OperationId) -> Self {
        id.0
    }
}

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// The position of an operation in the replicated log, according to its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Position {
    /// The operation is the log entry with this index.
    Entry(u64),
    /// The operation is an unlogged read of the state after all entries up to this index.
    After(u64),
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry(index) => write!(f, "at entry {index}"),
            Self::After(index) => write!(f, "after entry {index}"),
        }
    }
}

/// The result of an operation, as its client knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome<R> {
    /// The operation was answered. It took effect once, between invocation and completion.
    Ok {
        /// The timestamp of the answer.
        completed: u64,
        /// The answer.
        ret: R,
        /// The log position, if the answer includes it.
        position: Option<Position>,
    },
    /// The operation was refused. It has not taken effect and never will.
    Failed {
        /// The timestamp of the refusal.
        completed: u64,
    },
    /// The operation may take effect once or never. The effect can occur at any time after
    /// invocation, even long after the client gave up.
    Unknown,
}

/// One operation of a history.
///
/// [`History`](super::History) records operations. Build them by hand to check other recordings,
/// such as the merged logs of real processes:
///
/// ```
/// use mosaik::sim::history::{Operation, OperationId, Position};
///
/// // Client 7 asked at time 100 and was answered at time 130.
/// let write = Operation::new(OperationId::from(1), 7, "put x", 100);
/// let write = write.ok_at(130, true, Position::Entry(4));
/// // Client 8 asked at time 130, and was never answered.
/// let lost = Operation::<_, bool>::new(OperationId::from(2), 8, "put y", 130);
/// assert!(!write.precedes(&lost), "equal stamps are concurrent");
/// ```
///
/// Timestamps can use any unit. If they come from several clocks, subtract the clock error from
/// each `invoked` and add it to each `completed`. An interval that is too long weakens the check.
/// An interval that is too short causes false violations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operation<O, R> {
    id: OperationId,
    client: u64,
    op: O,
    invoked: u64,
    outcome: Outcome<R>,
}

impl<O, R> Operation<O, R> {
    /// Creates an operation of unknown outcome that `client` invoked at time `invoked`.
    ///
    /// The client is a label. Operations of one client may overlap.
    pub fn new(id: OperationId, client: u64, op: O, invoked: u64) -> Self {
        Self {
            id,
            client,
            op,
            invoked,
            outcome: Outcome::Unknown,
        }
    }

    /// Marks the operation as answered with `ret` at time `completed`.
    #[must_use]
    pub fn ok(self, completed: u64, ret: R) -> Self {
        self.with_outcome(Outcome::Ok {
            completed,
            ret,
            position: None,
        })
    }

    /// Marks the operation as answered with `ret` and a log position at time `completed`.
    #[must_use]
    pub fn ok_at(self, completed: u64, ret: R, position: Position) -> Self {
        self.with_outcome(Outcome::Ok {
            completed,
            ret,
            position: Some(position),
        })
    }

    /// Marks the operation as refused at time `completed`: it definitely had no effect.
    #[must_use]
    pub fn failed(self, completed: u64) -> Self {
        self.with_outcome(Outcome::Failed { completed })
    }

    /// The operation's id, unique within its history.
    pub fn id(&self) -> OperationId {
        self.id
    }

    /// The client that invoked the operation.
    pub fn client(&self) -> u64 {
        self.client
    }

    /// The client's request.
    pub fn op(&self) -> &O {
        &self.op
    }

    /// The timestamp of the invocation.
    pub fn invoked(&self) -> u64 {
        self.invoked
    }

    /// The outcome as the client knows it.
    pub fn outcome(&self) -> &Outcome<R> {
        &self.outcome
    }

    /// The timestamp of the answer or refusal, if there was one.
    pub fn completed(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Ok { completed, .. } | Outcome::Failed { completed } => Some(*completed),
            Outcome::Unknown => None,
        }
    }

    /// The answer, if there was one.
    pub fn ret(&self) -> Option<&R> {
        match &self.outcome {
            Outcome::Ok { ret, .. } => Some(ret),
            Outcome::Failed { .. } | Outcome::Unknown => None,
        }
    }

    /// The log position, if there is an answer that includes it.
    pub fn position(&self) -> Option<Position> {
        match &self.outcome {
            Outcome::Ok { position, .. } => *position,
            Outcome::Failed { .. } | Outcome::Unknown => None,
        }
    }

    /// Whether `self` completed before `other` began. Neither of two concurrent operations precedes
    /// the other. Equal timestamps count as concurrent.
    pub fn precedes(&self, other: &Self) -> bool {
        self.completed()
            .is_some_and(|completed| completed < other.invoked)
    }

    fn with_outcome(self, outcome: Outcome<R>) -> Self {
        Self { outcome, ..self }
    }

    pub(super) fn set_outcome(&mut self, outcome: Outcome<R>) {
        self.outcome = outcome;
    }
}

/// Formats the id, client, request, answer and timestamps on one line.
impl<O: fmt::Debug, R: fmt::Debug> fmt::Display for Operation<O, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            id,
            client,
            op,
            invoked,
            outcome,
        } = self;
        write!(f, "{id} by client {client}: {op:?} -> ")?;
        match outcome {
            Outcome::Ok {
                completed,
                ret,
                position,
            } => {
                write!(f, "{ret:?}")?;
                if let Some(position) = position {
                    write!(f, " {position}")?;
                }
                write!(f, " [{invoked}, {completed}]")
            }
            Outcome::Failed { completed } => write!(f, "failed [{invoked}, {completed}]"),
            Outcome::Unknown => write!(f, "unknown [{invoked}, ..]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(id: u64, invoked: u64) -> Operation<&'static str, u64> {
        Operation::new(id.into(), 3, "put", invoked)
    }

    #[test]
    fn only_completed_operation_precedes() {
        let later = write(1, 6);
        assert!(write(0, 0).ok(5, 1).precedes(&later));
        assert!(write(0, 0).failed(5).precedes(&later));
        assert!(!write(0, 0).ok(6, 1).precedes(&later), "equal stamps");
        assert!(!write(0, 0).precedes(&later), "never over");
    }

    #[test]
    fn operation_displays_as_one_line() {
        let cases = [
            (write(0, 2), "#0 by client 3: \"put\" -> unknown [2, ..]"),
            (
                write(0, 2).failed(4),
                "#0 by client 3: \"put\" -> failed [2, 4]",
            ),
            (write(0, 2).ok(4, 9), "#0 by client 3: \"put\" -> 9 [2, 4]"),
            (
                write(0, 2).ok_at(4, 9, Position::After(7)),
                "#0 by client 3: \"put\" -> 9 after entry 7 [2, 4]",
            ),
        ];
        for (operation, text) in cases {
            assert_eq!(operation.to_string(), text);
        }
    }
}
