//! The declaration of a method, and the encoding of its values.
//!
//! Large values are encoded and decoded on the blocking pool, because a long poll can keep tokio from reading any socket.

use std::{
    fmt,
    marker::PhantomData,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    compact::Order as _,
    error_text::{ErrorText, error_text},
    rt,
    schema::{
        FullSchema, Lengths, Plan, Schema, SchemaError,
        leaf::{self, Outline, Rewrite},
    },
    status::Verdict,
};
use mosaik_net::declare::{Codec, Draft, MessageEncoder, Place};

use super::{
    proto::{
        frame::LARGE,
        message::{Cause, Failure, MAX_MESSAGE, Outcome, Outlines, Served, Signature},
    },
    value::{Incoming, Outgoing, Tracer, Types},
};

/// The longest name of a service or a method, in bytes.
const MAX_NAME: usize = 200;
/// The most methods of a service.
const MAX_METHODS: usize = 1024;

/// The declaration of a method with requests `Req` and answers `Res`. For an answer stream, `Res` is the item.
///
/// ```
/// use mosaik::services::Method;
///
/// const QUOTE: Method<String, u64> = Method::new("quote").idempotent();
/// ```
pub struct Method<Req, Res> {
    #[doc(hidden)]
    pub options: MethodOptions,
    types: PhantomData<fn(Req) -> Res>,
}

#[derive(Clone, Copy, Debug)]
pub struct MethodOptions {
    pub(super) name: &'static str,
    pub(super) is_idempotent: bool,
    pub(super) is_long_poll: bool,
    pub(super) hedge: Option<Duration>,
    pub(super) timeout: Option<Duration>,
    pub(super) handler_timeout: Option<Duration>,
    pub(super) stated: Option<&'static str>,
    pub(super) codec: Codec,
}

impl MethodOptions {
    /// The outcome under which a call is counted. The timeout of a long poll is no failure.
    pub(super) fn counted(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Verdict::TimedOut if self.is_long_poll => Verdict::Cancelled,
            verdict => verdict,
        }
    }
}

impl<Req, Res> Method<Req, Res> {
    /// The method of [`Services::serve`](super::Services::serve) and
    /// [`Services::client`](super::Services::client). Its name is `call`.
    pub const DEFAULT: Self = Self::new("call");

    /// A method that is not idempotent, and has the timeout of its client.
    pub const fn new(name: &'static str) -> Self {
        let options = MethodOptions {
            name,
            is_idempotent: false,
            is_long_poll: false,
            hedge: None,
            timeout: None,
            handler_timeout: None,
            stated: None,
            codec: Codec::Automatic,
        };
        Self {
            options,
            types: PhantomData,
        }
    }

    /// Declares that a second run does no harm, and that the handler may be dropped at any `await`.
    #[must_use]
    pub const fn idempotent(mut self) -> Self {
        self.options.is_idempotent = true;
        self
    }

    /// Declares that calls wait for an event, and may run into their deadline. Health, metrics and spans count such calls as cancelled.
    #[must_use]
    pub const fn long_poll(mut self) -> Self {
        self.options.is_long_poll = true;
        self
    }

    /// Asks a further server if no answer has arrived after `delay`. The method must be idempotent, and no stream.
    #[must_use]
    pub const fn hedge(mut self, delay: Duration) -> Self {
        self.options.hedge = Some(delay);
        self
    }

    /// Replaces the client's timeout for this method.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Does nothing, because no server runs a call that sets an argument which it doesn't know.
    #[doc(hidden)]
    #[must_use]
    pub const fn deny_unknown_arguments(self) -> Self {
        self
    }

    /// Replaces the server's [`handler_timeout`](super::ServerBuilder::handler_timeout) for this method.
    #[must_use]
    pub const fn handler_timeout(mut self, limit: Duration) -> Self {
        self.options.handler_timeout = Some(limit);
        self
    }

    /// Chooses the encoding of the requests and the answers. Default [`Codec::Automatic`].
    #[must_use]
    pub const fn codec(mut self, codec: Codec) -> Self {
        self.options.codec = codec;
        self
    }

    /// States a version for types that cannot be traced. Only sides with the same version meet.
    #[must_use]
    pub const fn schema(mut self, version: &'static str) -> Self {
        self.options.stated = Some(version);
        self
    }
}

impl<Req, Res> Clone for Method<Req, Res> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Req, Res> Copy for Method<Req, Res> {}

impl<Req, Res> fmt::Debug for Method<Req, Res> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.options.fmt(f)
    }
}

/// One side's view of a method.
#[derive(Debug)]
pub struct Declaration {
    pub(super) options: MethodOptions,
    pub signature: Signature,
    pub(super) types: Types,
    /// Whether the read type is a `Result`.
    pub(super) reads_result: bool,
    /// The defaults of the arguments, if this side is a client that has fetched its types.
    fetched_defaults: Option<FullSchema>,
    encoder: Arc<MessageEncoder>,
    /// The schema of the type that this side reads.
    reads: Schema,
    /// The schema of the type that this side writes.
    writes: Schema,
}

/// The way in which one side reads the other side's values: by name with a plan, or else by position.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    plan: Option<Arc<Plan>>,
    is_json: bool,
    /// Set for requests, to find the values in their JSON that the server's type would drop.
    rewrite: Option<Rewrite>,
    /// Set for requests with JSON from a client that lacks their type.
    check: Option<Arc<Check>>,
}

/// The two schemas with which a server finds out whether its type keeps a request's JSON exactly.
#[derive(Debug)]
struct Check {
    declared: Schema,
    written: Schema,
}

impl Declaration {
    /// Declares one side of a method.
    ///
    /// # Errors
    /// Returns the reason why the method cannot be used.
    pub fn new(options: MethodOptions, types: &Types, is_stream: bool) -> Result<Self, ErrorText> {
        let name = options.name;
        check_name(name)?;
        if options.hedge.is_some() && (is_stream || !options.is_idempotent) {
            return Err(error_text!(
                "`{name}` has a `hedge`, which needs an idempotent method with one answer"
            ));
        }
        let refused = |error: SchemaError| format!("a type of `{name}` cannot be used: {error}");
        let schema = |tracer: Tracer| {
            tracer
                .schema(name, options.stated, options.codec)
                .map(|schema| schema.with_rewrite(tracer.rewrite))
                .map_err(refused)
        };
        let writes = schema(types.written)?.with_aliases();
        let reads = schema(types.read)?;
        Ok(Self {
            options,
            signature: Signature {
                name: name.into(),
                is_stream,
                is_idempotent: options.is_idempotent,
                schema: writes.encode(),
                lengths: writes.lengths().map(Lengths::encode),
            },
            types: *types,
            encoder: (types.encoder)(Some(&writes)).map_err(refused)?,
            // A stated schema has no types.
            reads_result: reads.is_result() || (types.read.origin)().is_result(),
            fetched_defaults: None,
            reads,
            writes,
        })
    }

    /// Declares a client with the types that a server has described. Its values stay encoded.
    pub(super) fn fetched(
        signature: Signature,
        reads: Schema,
        defaults: Option<FullSchema>,
    ) -> Result<Self, ErrorText> {
        // A name must be static, so each name that is called is leaked once.
        static NAMES: Mutex<Vec<&str>> = Mutex::new(Vec::new());
        let mut names = rt::lock(&NAMES);
        let known = names.iter().position(|name| *name == signature.name);
        let index = known.unwrap_or_else(|| {
            names.push(signature.name.clone().leak());
            names.len() - 1
        });
        let method = Method::<(), ()>::new(names[index]);
        drop(names);
        let types = Types {
            resolve: |_, _| Err("its type differs from the type that was fetched".into()),
            ..Types::of::<(), ()>()
        };
        let unit = Self::new(method.options, &types, signature.is_stream)?;
        Ok(Self {
            signature,
            reads,
            fetched_defaults: defaults,
            ..unit
        })
    }

    /// The method's name, if its requests or its answers travel as JSON.
    pub(super) fn name_if_json(&self) -> Option<&'static str> {
        (self.reads.is_json() || self.encoder.is_json()).then_some(self.options.name)
    }

    /// Describes a server's method to its clients.
    pub(super) fn served(&self) -> Served {
        let client = Signature {
            schema: self.reads.with_aliases().encode(),
            lengths: self.reads.lengths().map(Lengths::encode),
            ..self.signature.clone()
        };
        Served {
            client,
            server: self.signature.clone(),
            request_outline: self.reads.outline().map(Outline::encode),
        }
    }

    /// Finds the defaults of a client's arguments. This traces the type again, so call it only if a server needs it.
    pub(super) fn request_defaults(&self) -> Option<FullSchema> {
        if self.fetched_defaults.is_some() {
            return self.fetched_defaults.clone();
        }
        let origin = (self.types.written.origin)();
        self.writes.clone().with_origin(origin).with_defaults()
    }

    /// The outlines that a client sends to a server.
    pub(super) fn outlines(&self) -> Outlines {
        Outlines {
            request: self.writes.outline().map(Outline::encode),
            answer: self.reads.outline().map(Outline::encode),
        }
    }

    /// Fails if this server can read no request of a client with these outlines, or that client can read no answer.
    pub(super) fn check_outlines(&self, client: &Outlines) -> Result<(), ErrorText> {
        if let (Some(own), Some(request)) = (self.reads.outline(), &client.request) {
            Outline::decode(request)?
                .check_reader(own)
                .map_err(|why| format!("the server cannot read the request: {why}"))?;
        }
        if let (Some(own), Some(answer)) = (self.writes.outline(), &client.answer) {
            own.check_reader(&Outline::decode(answer)?)
                .map_err(|why| format!("the client cannot read the answer: {why}"))?;
        }
        Ok(())
    }

    /// Adds the types of a server's method to a description.
    pub(super) fn describe(&self, draft: &mut Draft) -> Result<(), SchemaError> {
        let name = self.options.name;
        for (place, tracer) in [
            (Place::Takes(name.into()), self.types.read),
            (Place::Returns(name.into()), self.types.written),
        ] {
            let schema = self.declared(tracer)?;
            let is_result = (tracer.origin)().is_result();
            if schema.is_json() && is_result && matches!(place, Place::Returns(_)) {
                draft.json_results.push(name.into());
            }
            draft.types.push((place, schema));
        }
        if let Some(timeout) = self.options.timeout {
            draft.timeouts.insert(name.into(), timeout);
        }
        Ok(())
    }

    /// The schema of one of the method's types, with all that the check of a value needs.
    fn declared(&self, tracer: Tracer) -> Result<Schema, SchemaError> {
        let options = &self.options;
        let schema = tracer.schema(options.name, options.stated, options.codec)?;
        Ok(schema
            .with_origin((tracer.origin)())
            .with_rewrite(tracer.rewrite))
    }

    /// Like [`reading`](Self::reading), for the requests of a client that has their type.
    pub(super) fn request_reading(&self, other: &Signature) -> Result<Reading, ErrorText> {
        Ok(Reading {
            rewrite: Some(self.types.read.rewrite),
            ..self.reading(other)?
        })
    }

    /// Like [`reading`](Self::reading), for a client that lacks the types. See [`Schema::rejection`].
    pub(super) fn checked_reading(&self, other: &Signature) -> Result<Reading, ErrorText> {
        let written = Self::written(other)?;
        // Decoding is a sufficient check for all values but JSON.
        if !written.has_json() {
            return self.reading(other);
        }
        let declared = self.declared(self.types.read);
        let check = Check {
            declared: declared.map_err(ErrorText::of)?,
            written,
        };
        Ok(Reading {
            check: Some(Arc::new(check)),
            ..self.reading(other)?
        })
    }

    /// Decodes the schema in a peer's signature.
    pub(super) fn written(signature: &Signature) -> Result<Schema, ErrorText> {
        let lengths = signature
            .lengths
            .as_deref()
            .map(Lengths::decode)
            .transpose();
        let written =
            Schema::decode(&signature.schema).and_then(|schema| Ok(schema.with_lengths(lengths?)));
        written.map_err(ErrorText::of)
    }

    /// Plans how to read the values of the other side.
    ///
    /// # Errors
    /// Returns the difference that prevents it.
    pub(super) fn reading(&self, other: &Signature) -> Result<Reading, ErrorText> {
        if other.is_stream != self.signature.is_stream {
            return Err("only one side declares an answer stream".into());
        }
        let written = Self::written(other)?;
        let is_json = self.reads.is_json();
        match self.reads.with_aliases().difference(&written) {
            None => Ok(Reading {
                is_json,
                ..Reading::default()
            }),
            Some(difference) if self.reads.is_stated() || written.is_stated() => {
                Err(difference.into())
            }
            Some(_) => (self.types.resolve)(&self.reads, &written).map(|plan| Reading {
                plan: Some(plan.into()),
                is_json,
                ..Reading::default()
            }),
        }
    }

    /// Encodes a value of the written type. A failure has the given `outcome`.
    pub(super) async fn encode(
        &self,
        value: Box<dyn Outgoing>,
        outcome: Outcome,
    ) -> Result<Bytes, Failure> {
        match self.encode_short(&*value) {
            Some(bytes) => Ok(bytes),
            None => self.encode_large(value, outcome).await,
        }
    }

    /// Returns `None` if the value needs [`encode_large`](Self::encode_large).
    pub(super) fn encode_short(&self, value: &dyn Outgoing) -> Option<Bytes> {
        value.write_short(&self.encoder).map(Bytes::from)
    }

    /// Encodes a value on the blocking pool. A failure has the given `outcome`.
    pub(super) fn encode_large(
        &self,
        value: Box<dyn Outgoing>,
        outcome: Outcome,
    ) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let encoder = self.encoder.clone();
        let write = move || {
            let mut bytes = Vec::new();
            value.write(&encoder, &mut bytes).map(|()| bytes)
        };
        Box::pin(async move {
            match rt::compute(write).await {
                Ok(bytes) if bytes.len() <= MAX_MESSAGE => Ok(bytes.into()),
                Ok(bytes) => Err(too_large(bytes.len(), outcome)),
                Err(error) => Err(Failure::new(outcome, Cause::Unencodable, error)),
            }
        })
    }
}

impl Reading {
    /// Whether an encoded `Result` is an `Err`.
    pub(super) fn is_err(&self, result: &[u8]) -> bool {
        match self.is_json {
            true => leaf::is_err(result),
            false => result.first() == Some(&1),
        }
    }

    /// The plan, if it skips any field.
    pub(super) fn skipping_plan(&self) -> Option<&Arc<Plan>> {
        self.plan
            .as_ref()
            .filter(|plan| plan.unknown_fields().next().is_some())
    }

    /// Decodes a value of the read type. A failure has the given `outcome`.
    pub(super) async fn decode(
        &self,
        types: &Types,
        bytes: Bytes,
        outcome: Outcome,
    ) -> Result<Incoming, Failure> {
        if let Some(check) = self.check.clone() {
            let bytes = bytes.clone();
            let judge = move || check.declared.rejection(&check.written, &bytes, &[]);
            let judged = rt::compute(judge).boxed().await;
            if let Ok(Some(why)) | Err(why) = judged.map_err(String::from) {
                return Err(undecodable(&why, outcome));
            }
        }
        let by_name = types.decode_by_name;
        let by_position = types.decode_by_position;
        let is_large = bytes.len() > LARGE;
        let reading = self.clone();
        let decode = move || {
            let read = || match &reading.plan {
                _ if reading.is_json => leaf::read_message_with(&bytes, by_name),
                Some(plan) => plan.decode_with(&bytes, by_name),
                None => by_position(&bytes).map_err(ErrorText::of),
            };
            let Some(rewrite) = reading.rewrite else {
                return read();
            };
            if reading.is_json {
                leaf::check_known_message(&bytes, rewrite)?;
            }
            leaf::denying_unknown(read)
        };
        let decoded = if is_large {
            rt::compute(decode).boxed().await
        } else {
            decode()
        };
        decoded.map_err(|error| undecodable(&error, outcome))
    }
}

fn too_large(len: usize, outcome: Outcome) -> Failure {
    let detail = format!(
        "the {} has {len} bytes, and the limit is {MAX_MESSAGE}: send it in parts",
        subject(outcome)
    );
    Failure::new(outcome, Cause::TooLarge, detail)
}

fn undecodable(error: &str, outcome: Outcome) -> Failure {
    Failure::new(
        outcome,
        Cause::Undecodable,
        format!("the {} cannot be decoded: {error}", subject(outcome)),
    )
}

fn subject(outcome: Outcome) -> &'static str {
    if outcome == Outcome::DidNotRun {
        "request"
    } else {
        "answer"
    }
}

/// Checks the name of a service or a method.
pub(super) fn check_name(name: &str) -> Result<(), ErrorText> {
    match (1..=MAX_NAME).contains(&name.len()) && !name.contains(char::is_control) {
        true => Ok(()),
        false => Err(error_text!(
            "the name {name:?} must have 1 to {MAX_NAME} bytes, and no control characters"
        )),
    }
}

/// Checks the number of a service's methods, and that their names differ.
pub(super) fn check_methods<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), ErrorText> {
    let mut names: Vec<_> = names.collect();
    names.order();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(error_text!("the method `{}` is declared twice", pair[0])),
        None if names.is_empty() => Err("no method is declared".into()),
        None if names.len() > MAX_METHODS => {
            Err(error_text!("more than {MAX_METHODS} methods are declared"))
        }
        None => Ok(()),
    }
}
