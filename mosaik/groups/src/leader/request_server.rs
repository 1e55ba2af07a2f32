//! Serves the request stream of a member or client. The other end is
//! [`leader_client`](crate::client::leader_client).
//!
//! Each request gets a `Responder`, which routes the response back to the stream. The responder
//! travels with its item through the proposer, so the server needs no future for each of thousands
//! of items.

use std::{future::pending, marker::PhantomData, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use mosaik_base::{rt, wire};
use mosaik_net::{
    mesh::requests::{WRITE, reset_buffer},
    transport::{LinkError, LinkReceiver, SendHalf},
};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::status_updates::StatusUpdates;
use crate::{
    machine::{Item, ItemReply},
    message::{
        client::{Answer, GroupStatusUpdate, Unanswered},
        request::{Request, Response},
        result::SubmitError,
        traces::Traces,
    },
    proto::log_id::LogId,
};

/// Maximum number of requests in flight per stream.
const MAX_IN_FLIGHT: usize = 8192;
/// Approximate limit on the size of the requests in flight per stream: 16 MiB, plus one request.
const MAX_HELD: usize = 16 * 1024 * 1024;

/// How long a response that the caller rarely needs is delayed, so that it can share a write with
/// other responses.
const HELD_BACK: Duration = Duration::from_millis(5);

/// A future that must run for a request to be answered, if one is needed.
pub(crate) type Work = Option<BoxFuture<'static, ()>>;

/// Handles the requests of a stream.
pub(crate) trait RequestHandler: Send + Sync + 'static {
    /// Whether the requesting nodes have replicas, which [produce the
    /// results](crate::groups::machine::local_results) of applied items locally.
    const CLIENT_HAS_REPLICA: bool;

    fn answer_submit(
        self: &Arc<Self>,
        item: Item,
        traces: Traces,
        responder: Responder<(LogId, ItemReply)>,
    ) -> Work;

    /// Responds with the read index. The default refuses, because clients have no log to apply.
    fn answer_read(self: &Arc<Self>, responder: Responder<Option<u64>>) -> Work {
        responder.respond(Err(SubmitError::Malformed));
        None
    }

    /// Answers a query. The default refuses, because members query their own state.
    fn answer_query(
        self: &Arc<Self>,
        query: Bytes,
        responder: Responder<Result<Answer, Unanswered>>,
    ) -> Work {
        drop(query);
        responder.respond(Err(SubmitError::Malformed));
        None
    }
}

/// The payload of a successful response.
pub(crate) trait Reply: Sized {
    fn response(id: u64, result: Result<Self, SubmitError>) -> Response;
}

impl Reply for (LogId, ItemReply) {
    fn response(id: u64, result: Result<Self, SubmitError>) -> Response {
        Response::Submitted { id, result }
    }
}

impl Reply for Option<u64> {
    fn response(id: u64, result: Result<Self, SubmitError>) -> Response {
        Response::Read { id, result }
    }
}

impl Reply for Result<Answer, Unanswered> {
    fn response(id: u64, result: Result<Self, SubmitError>) -> Response {
        Response::Queried { id, result }
    }
}

/// Sends the response to one request. If it is dropped unused, it responds with
/// `SubmitError::Unknown`.
#[derive(Debug)]
pub(crate) struct Responder<T: Reply> {
    id: u64,
    size: usize,
    answers: Option<mpsc::Sender<Answered>>,
    what: PhantomData<fn(T)>,
}

/// A response, and the size of its request in bytes.
type Answered = (Response, usize);

impl<T: Reply> Responder<T> {
    pub(crate) fn respond(mut self, result: Result<T, SubmitError>) {
        self.put(result);
    }

    fn put(&mut self, result: Result<T, SubmitError>) {
        if let Some(answers) = self.answers.take() {
            let sent = answers.try_send((T::response(self.id, result), self.size));
            // The stream may be closed. The channel is never full, because it has room for every
            // request in flight.
            debug_assert!(!matches!(sent, Err(TrySendError::Full(_))));
        }
    }
}

impl<T: Reply> Drop for Responder<T> {
    fn drop(&mut self) {
        self.put(Err(SubmitError::Unknown));
    }
}

/// The requests in flight on one stream.
struct Requests {
    count: usize,
    /// The total size of the requests, in bytes.
    held: usize,
    /// The futures that some of the requests need to make progress.
    work: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Each request has one response, so this channel never holds more than `MAX_IN_FLIGHT`.
    answers: mpsc::Receiver<Answered>,
    respond: mpsc::Sender<Answered>,
}

impl Requests {
    fn new() -> Self {
        let (respond, answers) = mpsc::channel(MAX_IN_FLIGHT);
        Self {
            count: 0,
            held: 0,
            work: FuturesUnordered::new(),
            answers,
            respond,
        }
    }

    fn has_room(&self) -> bool {
        self.count < MAX_IN_FLIGHT && self.held < MAX_HELD
    }

    /// Passes a request to the handler. The caller must check `has_room` first.
    fn begin(&mut self, service: &Arc<impl RequestHandler>, request: Request) {
        debug_assert!(self.has_room());
        let size = request.size();
        self.count += 1;
        self.held += size;
        let work = match request {
            Request::Submit { id, item, traces } => {
                service.answer_submit(item, traces, self.responder(id, size))
            }
            Request::Read { id } => service.answer_read(self.responder(id, size)),
            Request::Query { id, query } => service.answer_query(query, self.responder(id, size)),
        };
        self.work.extend(work);
    }

    fn responder<T: Reply>(&self, id: u64, size: usize) -> Responder<T> {
        Responder {
            id,
            size,
            answers: Some(self.respond.clone()),
            what: PhantomData,
        }
    }

    /// Waits for the next response, and drives `work` in the meantime.
    async fn answered(&mut self) -> Response {
        loop {
            tokio::select! {
                biased;
                Some(answered) = self.answers.recv() => return self.end(answered),
                Some(()) = self.work.next() => {}
                else => pending().await,
            }
        }
    }

    /// Returns a response if one is ready.
    fn next_answered(&mut self) -> Option<Response> {
        let answered = self.answers.try_recv().ok()?;
        Some(self.end(answered))
    }

    fn end(&mut self, (response, size): Answered) -> Response {
        self.count -= 1;
        self.held -= size;
        response
    }
}

/// Serves the requests of a stream, and sends a status update whenever the group's status changes.
///
/// The stream is borrowed, so that the caller can still close it with a code.
pub(crate) async fn serve<S: RequestHandler>(
    service: &Arc<S>,
    half: &mut SendHalf,
    rx: &mut LinkReceiver<Request>,
    mut updates: Option<StatusUpdates>,
) -> Result<(), LinkError> {
    let mut in_flight = Requests::new();
    let mut answers = Answers::default();
    let mut overdue = pin!(rt::sleep(HELD_BACK));
    loop {
        let has_room = in_flight.has_room();
        tokio::select! {
            biased;
            response = in_flight.answered() => {
                if answers.bytes.is_empty() {
                    overdue.set(rt::sleep(HELD_BACK));
                }
                let mut next = Some(response);
                while let Some(response) = next {
                    answers.add(&response, S::CLIENT_HAS_REPLICA)?;
                    let more = !answers.is_full();
                    next = more.then(|| in_flight.next_answered()).flatten();
                }
                if answers.urgent || answers.is_full() {
                    answers.send(half).await?;
                }
            }
            () = &mut overdue, if !answers.bytes.is_empty() => answers.send(half).await?,
            update = changed(&mut updates) => {
                let response = Response::Standing(update);
                half.write_all(&wire::encode_frame(&response, wire::MAX_FRAME)?).await?;
            }
            request = async { rx.if_room(has_room).await.recv().await } => match request? {
                Some(request) => in_flight.begin(service, request),
                None => return Ok(()),
            },
            error = half.upkeep() => return Err(error),
        }
    }
}

/// Encoded responses that are not written yet.
#[derive(Default)]
struct Answers {
    bytes: Vec<u8>,
    /// Whether a caller is waiting for one of the responses.
    urgent: bool,
}

impl Answers {
    /// Appends a response. The response is urgent unless the peer's own replica produces the same
    /// result.
    fn add(&mut self, response: &Response, has_replica: bool) -> Result<(), wire::EncodeError> {
        self.urgent |= !(has_replica && is_known(response));
        wire::encode_frame_onto(response, wire::MAX_FRAME, &mut self.bytes)
    }

    fn is_full(&self) -> bool {
        self.bytes.len() >= WRITE
    }

    async fn send(&mut self, half: &mut SendHalf) -> Result<(), LinkError> {
        half.write_all(&self.bytes).await?;
        reset_buffer(&mut self.bytes);
        self.urgent = false;
        Ok(())
    }
}

/// Whether the peer's replica produces the same result when it applies the item.
fn is_known(response: &Response) -> bool {
    let applied = |(_, reply): &(LogId, ItemReply)| matches!(reply, ItemReply::Applied(_));
    matches!(response, Response::Submitted { result, .. } if result.as_ref().is_ok_and(applied))
}

/// Waits for the next status update.
async fn changed(updates: &mut Option<StatusUpdates>) -> GroupStatusUpdate {
    let next = match updates {
        Some(updates) => updates.next().await,
        None => None,
    };
    match next {
        Some(update) => update,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::FutureExt as _;
    use mosaik_base::rt::lock;

    use super::*;
    use crate::proto::{blob::Blob, session::SessionId};

    /// Holds the responders of submitted items, and answers a read with their count.
    #[derive(Debug, Default)]
    struct HoldingHandler {
        responders: Mutex<Vec<Responder<(LogId, ItemReply)>>>,
    }

    impl RequestHandler for HoldingHandler {
        const CLIENT_HAS_REPLICA: bool = true;

        fn answer_submit(
            self: &Arc<Self>,
            _: Item,
            _: Traces,
            responder: Responder<(LogId, ItemReply)>,
        ) -> Work {
            lock(&self.responders).push(responder);
            None
        }

        fn answer_read(self: &Arc<Self>, responder: Responder<Option<u64>>) -> Work {
            let kept = self.clone();
            let work = async move {
                tokio::task::yield_now().await;
                let count = lock(&kept.responders).len();
                responder.respond(Ok(Some(count as u64)));
            };
            Some(work.boxed())
        }
    }

    fn item(len: usize) -> Item {
        Item::Commands {
            request: crate::proto::session::Request {
                session: SessionId(1),
                sequence: 1,
                unanswered: 1,
            },
            count: 1,
            commands: vec![0; len].into(),
        }
    }

    #[tokio::test]
    async fn each_request_is_answered_and_frees_capacity() {
        let service = Arc::new(HoldingHandler::default());
        let mut in_flight = Requests::new();
        for id in 0..4 {
            in_flight.begin(
                &service,
                Request::Submit {
                    id,
                    item: item(100),
                    traces: Traces::NONE,
                },
            );
        }
        in_flight.begin(&service, Request::Read { id: 4 });
        let query = Bytes::from_static(b"?");
        in_flight.begin(&service, Request::Query { id: 5, query });
        assert_eq!((in_flight.count, in_flight.held), (6, 401));
        let responders = std::mem::take(&mut *lock(&service.responders));
        let at = LogId { term: 1, index: 9 };
        for (id, responder) in responders.into_iter().enumerate() {
            // The third responder is dropped, so its result is unknown.
            if id != 2 {
                responder.respond(Ok((at, ItemReply::Withdrawn)));
            }
        }
        let mut sent = Vec::new();
        for _ in 0..6 {
            sent.push(match in_flight.answered().await {
                Response::Submitted { id, result } => (id, result.map(|(at, _)| Some(at.index))),
                Response::Read { id, result } => (id, result),
                Response::Queried { id, result } => (id, result.map(|_| None)),
                Response::Standing(update) => panic!("{update:?}"),
            });
        }
        sent.sort_by_key(|(id, _)| *id);
        let applied = Ok(Some(9));
        assert_eq!(
            sent,
            [
                (0, applied.clone()),
                (1, applied.clone()),
                (2, Err(SubmitError::Unknown)),
                (3, applied),
                (4, Ok(Some(0))),
                (5, Err(SubmitError::Malformed)),
            ]
        );
        assert_eq!((in_flight.count, in_flight.held), (0, 0));
        assert!(in_flight.next_answered().is_none());
        assert!(in_flight.answered().now_or_never().is_none());
    }

    #[test]
    fn only_locally_known_results_are_delayed() {
        let at = LogId { term: 1, index: 9 };
        let submitted = |result| Response::Submitted { id: 1, result };
        let applied = submitted(Ok((at, ItemReply::Applied(Blob::default()))));
        let urgent = |response: &Response, has_replica| {
            let mut answers = Answers::default();
            answers.add(&applied, has_replica).unwrap();
            answers.add(response, has_replica).unwrap();
            answers.urgent
        };
        assert!(!urgent(&applied, true) && urgent(&applied, false));
        for response in [
            submitted(Ok((at, ItemReply::Ahead))),
            submitted(Err(SubmitError::Busy)),
            Response::Read {
                id: 1,
                result: Ok(Some(9)),
            },
        ] {
            assert!(urgent(&response, true), "{response:?}");
        }

        let mut answers = Answers::default();
        while !answers.is_full() {
            answers.add(&applied, true).unwrap();
        }
        assert!(!answers.urgent && (WRITE..WRITE + 100).contains(&answers.bytes.len()));
    }

    #[tokio::test]
    async fn requests_are_limited_by_count_and_size() {
        let service = Arc::new(HoldingHandler::default());
        let mut in_flight = Requests::new();
        let submit = |id, len| Request::Submit {
            id,
            item: item(len),
            traces: Traces::NONE,
        };
        while in_flight.has_room() {
            in_flight.begin(&service, submit(in_flight.count as u64, 1));
        }
        assert_eq!(in_flight.count, MAX_IN_FLIGHT);
        drop(lock(&service.responders).pop());
        assert!(!in_flight.has_room());
        assert!(in_flight.next_answered().is_some() && in_flight.has_room());
        in_flight.begin(&service, submit(0, MAX_HELD));
        lock(&service.responders).drain(..100).for_each(drop);
        while in_flight.count > MAX_IN_FLIGHT - 100 {
            assert!(in_flight.next_answered().is_some());
        }
        assert!(!in_flight.has_room());
        lock(&service.responders).clear();
        while in_flight.next_answered().is_some() {}
        assert_eq!((in_flight.count, in_flight.held), (0, 0));
    }

    #[tokio::test]
    async fn response_to_closed_stream_is_ignored() {
        let service = Arc::new(HoldingHandler::default());
        let mut in_flight = Requests::new();
        in_flight.begin(
            &service,
            Request::Submit {
                id: 0,
                item: item(1),
                traces: Traces::NONE,
            },
        );
        drop(in_flight);
        let responder = lock(&service.responders).pop().unwrap();
        responder.respond(Err(SubmitError::Stopped));
    }
}
