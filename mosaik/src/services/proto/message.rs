//! The messages of the protocol `mosaik/services/1`.
//!
//! A client opens a stream with [`Opening::Session`], and gets a [`Welcome`]. It then opens a second stream with
//! [`Opening::Bulk`]. Both streams continue as the *lanes* of the session, with the messages [`ToServer`] and
//! [`ToClient`]. The main lane carries small calls and light answer streams. The bulk lane carries large messages and
//! heavy answer streams.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    metadata::{self, Metadata},
    revision::Revision,
    transit::Stamp,
};
pub use crate::status::Outcome;
use crate::wire::trace_context::TraceContext;

/// The largest encoded request, answer or item of a stream, in bytes: 16 MiB.
pub const MAX_MESSAGE: usize = 16 * 1024 * 1024;
/// A server sends the next item of a stream while the caller has less than this cost to read.
pub(crate) const STREAM_WINDOW: u64 = 1024 * 1024;

/// The share of [`STREAM_WINDOW`] that an item of `len` bytes takes. An empty item needs memory too.
pub(crate) fn item_cost(len: usize) -> u64 {
    len as u64 + 64
}

/// The first frame of a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Opening {
    Session(Hello),
    Bulk {
        session: u64,
    },
    /// Asks for a [`Description`], and opens no session.
    Describe {
        service: String,
    },
    /// A `Bulk` with the client's revision, for a server whose own revision is extended.
    ExtendedBulk {
        session: u64,
        revision: Revision,
    },
    /// A `Session` of a client that has only JSON. The server rejects each request whose JSON its type
    /// would not keep exactly. A rejected request does not count against its health. Needs protocol 5.
    CheckedSession(Hello),
    /// A `Session` of a client with types that travel as JSON. Needs protocol 5.
    OutlinedSession {
        hello: Hello,
        /// One entry for each method of `hello`.
        outlines: Vec<Outlines>,
    },
}

/// The encoded outlines of a client's method, for the types that travel as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outlines {
    pub(crate) request: Option<Vec<u8>>,
    pub(crate) answer: Option<Vec<u8>>,
}

/// How a server checks the types of a session that travel as JSON. Each variant has its own [`Opening`].
#[derive(Debug)]
pub(crate) enum JsonCheck {
    None,
    EachRequest,
    Outlines(Vec<Outlines>),
}

impl Opening {
    /// Opens the bulk lane of a session, in a form that its server knows.
    pub(crate) fn bulk(session: u64) -> Self {
        let revision = Revision::OWN;
        match Revision::of_session(session).is_extended() {
            true => Self::ExtendedBulk { session, revision },
            false => Self::Bulk { session },
        }
    }
}

/// The declarations of a client and of the server for each method, or the reason for a refusal.
pub(crate) type Description = Result<Vec<(Signature, Signature)>, String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) service: String,
    /// A call names its method by the index in this list.
    pub(crate) methods: Vec<Signature>,
}

/// One side's declaration of a method, with the layout of the values that this side writes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Signature {
    pub(crate) name: String,
    pub(crate) is_stream: bool,
    pub(crate) is_idempotent: bool,
    pub(crate) schema: Vec<u8>,
    pub(crate) lengths: Option<Vec<u8>>,
}

/// The reply to [`Opening::Session`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Welcome {
    Accepted {
        session: u64,
        /// For each method of the client: the server's declaration, or the reason why the method cannot be called.
        methods: Vec<Result<Signature, String>>,
    },
    Refused(String),
    /// The client lacks a ticket, or fails a predicate of the server.
    Denied(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ToServer {
    /// The request follows.
    Call {
        id: u64,
        method: u32,
        /// The deadline is relative, so the clocks of two nodes need not agree.
        timeout_micros: u64,
    },
    Cancel {
        id: u64,
    },
    /// The caller has read items of this cost.
    Credit {
        id: u64,
        cost: u64,
    },
    /// A `Call` whose caller is in a span.
    TracedCall {
        id: u64,
        method: u32,
        timeout_micros: u64,
        trace: TraceContext,
    },
    /// A call with [`Extras`] or a stamp. Only for an extended server.
    ExtendedCall(CallHeader),
    /// Express items of this cost have arrived. Only for an extended server.
    Arrived {
        cost: u64,
    },
}

/// The header of any form of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallHeader {
    pub(crate) id: u64,
    pub(crate) method: u32,
    pub(crate) timeout_micros: u64,
    pub(crate) trace: Option<TraceContext>,
    /// Present during a [burst](super::transit).
    pub(crate) stamp: Option<Stamp>,
    pub(crate) extras: Extras,
}

impl CallHeader {
    /// The header of a call of the first revision.
    pub(crate) fn new(
        id: u64,
        method: u32,
        timeout_micros: u64,
        trace: Option<TraceContext>,
    ) -> Self {
        Self {
            id,
            method,
            timeout_micros,
            trace,
            ..Self::default()
        }
    }

    /// The shortest message with all of the header that the server can read.
    pub(crate) fn into_message(self, server: Revision) -> ToServer {
        if server.is_extended() && (self.stamp.is_some() || self.extras != Extras::default()) {
            return ToServer::ExtendedCall(self);
        }
        let id = self.id;
        let method = self.method;
        let timeout_micros = self.timeout_micros;
        match self.trace {
            None => ToServer::Call {
                id,
                method,
                timeout_micros,
            },
            Some(trace) => ToServer::TracedCall {
                id,
                method,
                timeout_micros,
                trace,
            },
        }
    }
}

/// The properties of a call that only an extended server reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extras {
    #[serde(with = "metadata")]
    pub(crate) metadata: Metadata,
    /// The number of handlers that have led to this call.
    pub(crate) hops: u32,
    /// Asks a fallible stream for an empty first item once it is open. Its other items are `Result`s, and never empty.
    pub(crate) awaits_opening: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ToClient {
    /// The answer follows.
    Answer {
        id: u64,
    },
    /// An item of a stream follows.
    Item {
        id: u64,
    },
    /// A stream is complete.
    End {
        id: u64,
    },
    Failed {
        id: u64,
        failure: Failure,
    },
    /// The server takes no further call. The client ends the session when all its calls are answered.
    Closing {
        reason: String,
    },
    /// A part of a stream, on [either lane](super::express). Only for an extended client.
    Numbered {
        id: u64,
        index: u64,
        part: Part,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Part {
    /// An item follows.
    Item,
    /// An item follows, whose arrival the client reports.
    Express,
    End,
    Failed(Failure),
}

impl Part {
    /// The message for this part where the order is safe.
    pub(crate) fn unnumbered(self, id: u64) -> ToClient {
        match self {
            Self::Item | Self::Express => ToClient::Item { id },
            Self::End => ToClient::End { id },
            Self::Failed(failure) => ToClient::Failed { id, failure },
        }
    }
}

/// The end of an attempt without an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SentFailure", into = "SentFailure")]
pub(crate) struct Failure {
    pub(crate) outcome: Outcome,
    pub(crate) cause: Cause,
    pub(crate) detail: String,
}

impl Failure {
    /// The longest detail, in characters. A panic's message can have any length.
    const MAX_DETAIL: usize = 2048;

    pub(crate) fn new(outcome: Outcome, cause: Cause, detail: impl fmt::Display) -> Self {
        Self {
            outcome,
            cause,
            detail: detail.to_string().chars().take(Self::MAX_DETAIL).collect(),
        }
    }

    pub(crate) fn not_run(cause: Cause, detail: impl fmt::Display) -> Self {
        Self::new(Outcome::DidNotRun, cause, detail)
    }

    /// A client of the first revision takes each `TooLarge` for a fault of the server's answers.
    pub(crate) fn for_client(mut self, client: Revision) -> Self {
        if !client.is_extended()
            && (self.cause, self.outcome) == (Cause::TooLarge, Outcome::DidNotRun)
        {
            self.cause = Cause::Refused;
        }
        self
    }
}

/// Why a call failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cause {
    /// No server can take the call. The error's text says why.
    NoServer,
    /// A limit on calls or bytes is reached.
    Busy,
    /// The server is closing, or one side no longer admits the other side.
    Closing,
    /// The deadline passed before the answer arrived, or the handler has reached its time limit.
    TimedOut,
    /// The connection ended before the answer arrived.
    Disconnected,
    /// The handler or a hook panicked.
    Panicked,
    /// A message exceeds [`MAX_MESSAGE`] or the server's own limit, or the metadata is too large.
    TooLarge,
    /// A value cannot be encoded.
    Unencodable,
    /// The receiver cannot decode a value, for example because it lacks a variant.
    Undecodable,
    /// The caller's network has shut down.
    ShutDown,
    /// The client lacks this method, or its declaration is invalid.
    Misdeclared,
    /// A handler or a hook has asked the client to try another server.
    Unavailable,
    /// A hook, a handler or a rule of the service has refused the call. No other server is asked.
    Refused,
}

/// The encoding of a [`Failure`], which all revisions share. It never changes, because applications send and store a
/// `CallError` in their own types.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Failure")]
struct SentFailure {
    outcome: Outcome,
    cause: SentCause,
    detail: String,
}

/// A later cause travels as the first cause to which clients react alike, with a tag before the detail.
macro_rules! sent_causes {
    ($($first:ident),*; $($later:ident as $stand_in:ident with $tag:literal),*) => {
        #[derive(Serialize, Deserialize)]
        #[serde(rename = "Cause")]
        enum SentCause {
            $($first),*
        }

        impl From<Failure> for SentFailure {
            fn from(Failure { outcome, cause, detail }: Failure) -> Self {
                let (cause, detail) = match cause {
                    $(Cause::$first => (SentCause::$first, detail),)*
                    $(Cause::$later => (SentCause::$stand_in, [$tag, &detail].concat()),)*
                };
                Self { outcome, cause, detail }
            }
        }

        impl From<SentFailure> for Failure {
            fn from(SentFailure { outcome, cause, detail }: SentFailure) -> Self {
                let (cause, detail) = match cause {
                    $(SentCause::$stand_in if detail.starts_with($tag) => (Cause::$later, detail[$tag.len()..].into()),)*
                    $(SentCause::$first => (Cause::$first, detail),)*
                };
                Self { outcome, cause, detail }
            }
        }
    };
}

sent_causes! {
    NoServer, Busy, Closing, TimedOut, Disconnected, Panicked, TooLarge, Unencodable, Undecodable, ShutDown, Misdeclared;
    Unavailable as Busy with "[unavailable] ", Refused as NoServer with "[refused] "
}

/// A peer has violated the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the peer sent a malformed message")]
pub(crate) struct Malformed;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_revision_sees_large_request_as_refused() {
        for (client, outcome, expected) in [
            (Revision::FIRST, Outcome::DidNotRun, Cause::Refused),
            (Revision::FIRST, Outcome::Ran, Cause::TooLarge),
            (Revision::OWN, Outcome::DidNotRun, Cause::TooLarge),
        ] {
            let failure = Failure::new(outcome, Cause::TooLarge, "why");
            assert_eq!(failure.for_client(client).cause, expected);
        }
    }
}
