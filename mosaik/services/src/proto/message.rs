//! The messages between the clients and the servers of services.
//!
//! A client opens a stream with [`Opening::Session`], and gets a [`Welcome`]. It then opens a second stream with
//! [`Opening::Bulk`]. Both streams continue as the *lanes* of the session, with the messages [`ToServer`] and
//! [`ToClient`]. The main lane carries small calls and light answer streams. The bulk lane carries large messages and
//! heavy answer streams.

use std::fmt;

use mosaik_base::{error_text::ErrorText, wire::trace_context::TraceContext};
use serde::{Deserialize, Serialize};

use super::{
    metadata::{self, Metadata},
    transit::Stamp,
};
pub use mosaik_base::status::Outcome;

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
}

/// The encoded outlines of a client's method, for the types that travel as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlines {
    pub request: Option<Vec<u8>>,
    pub answer: Option<Vec<u8>>,
}

/// How a server checks the types of a session that travel as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum JsonCheck {
    None,
    /// The client has only JSON. The server rejects each request whose JSON its type would not keep exactly. A rejected
    /// request does not count against its health.
    EachRequest,
    /// The client has types that travel as JSON. The list has one entry for each of its methods.
    Outlines(Vec<Outlines>),
}

/// The methods of a server, or the reason for a refusal.
pub(crate) type Description = Result<Vec<Served>, ErrorText>;

/// One method of a server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Served {
    /// The declaration of a client with the server's types.
    pub(crate) client: Signature,
    pub(crate) server: Signature,
    /// The encoded outline of the request, if it travels as JSON.
    pub(crate) request_outline: Option<Vec<u8>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    pub service: String,
    /// A call names its method by the index in this list.
    pub methods: Vec<Signature>,
    pub json_check: JsonCheck,
}

/// One side's declaration of a method, with the layout of the values that this side writes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Signature {
    pub name: String,
    pub is_stream: bool,
    pub is_idempotent: bool,
    pub schema: Vec<u8>,
    pub(crate) lengths: Option<Vec<u8>>,
}

/// The reply to [`Opening::Session`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Welcome {
    Accepted {
        session: u64,
        /// For each method of the client: the server's declaration, or the reason why the method cannot be called.
        methods: Vec<Result<Signature, ErrorText>>,
    },
    Refused(String),
    /// The client lacks a ticket, or fails a predicate of the server.
    Denied(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToServer {
    /// The request follows.
    Call(CallHeader),
    Cancel {
        id: u64,
    },
    /// The caller has read items of this cost.
    Credit {
        id: u64,
        cost: u64,
    },
    /// Express items of this cost have arrived.
    Arrived {
        cost: u64,
    },
}

/// All that a server learns of a call, apart from the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallHeader {
    pub id: u64,
    pub method: u32,
    /// The deadline is relative, so the clocks of two nodes need not agree.
    pub timeout_micros: u64,
    /// Set if the caller is in a span.
    pub trace: Option<TraceContext>,
    /// Present during a [burst](super::transit).
    pub stamp: Option<Stamp>,
    pub extras: Extras,
}

/// The properties of a call that stay the same in all its attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extras {
    #[serde(with = "metadata")]
    pub(crate) metadata: Metadata,
    /// The number of handlers that have led to this call.
    pub(crate) hops: u32,
    /// Asks a fallible stream for an empty first item once it is open. Its other items are `Result`s, and never empty.
    pub(crate) awaits_opening: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToClient {
    /// The answer follows.
    Answer { id: u64 },
    /// A call has ended without an answer.
    Failed { id: u64, failure: Failure },
    /// The server takes no further call. The client ends the session when all its calls are answered.
    Closing { reason: String },
    /// A part of a stream, on [either lane](super::express).
    Part { id: u64, index: u64, part: Part },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// An item follows.
    Item,
    /// An item follows, whose arrival the client reports.
    Express,
    End,
    Failed(Failure),
}

/// The end of an attempt without an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SentFailure", into = "SentFailure")]
pub struct Failure {
    pub outcome: Outcome,
    pub cause: Cause,
    pub detail: String,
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

    pub fn not_run(cause: Cause, detail: impl fmt::Display) -> Self {
        Self::new(Outcome::DidNotRun, cause, detail)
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

/// The encoding of a [`Failure`]. It never changes, because applications store a `CallError` in their own types.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Failure")]
struct SentFailure {
    outcome: Outcome,
    cause: SentCause,
    detail: String,
}

/// A cause that the stored form lacks is written as a similar cause, with a tag before the detail.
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
pub struct Malformed;
