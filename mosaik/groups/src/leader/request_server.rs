//! Serves the request stream of a member or client. The other end is
//! [`leader_client`](crate::client::leader_client).
//!
//! Each item gets a `Responder`, which routes the response back to the stream. The responder
//! travels with its item through the proposer, so the server needs no future for each of thousands
//! of items. A read is a future that the stream's own task polls.

use std::{
    future::{pending, poll_fn, ready},
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{rt, wire};
use mosaik_net::{
    mesh::requests::{WRITE, reset_buffer},
    transport::{LinkError, LinkReceiver, SendHalf},
};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::{future_set::FutureSet, status_updates::StatusUpdates};
use crate::{
    machine::{Item, ItemReply},
    message::{
        client::{self, GroupStatusUpdate},
        request::{Request, Response},
        result::{ReadIndexResult, SubmitError, SubmitResult},
        traces::Traces,
    },
    proto::log_id::LogId,
    storage::Vote,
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

    fn answer_submit(self: &Arc<Self>, item: Item, traces: Traces, responder: Responder) -> Work;

    /// Returns the read index. The default refuses, because clients have no log to apply.
    fn answer_read(
        self: Arc<Self>,
        _vote: Option<Vote>,
    ) -> impl Future<Output = ReadIndexResult> + Send {
        ready(Err(SubmitError::Malformed))
    }

    /// Answers a query. The default refuses, because members query their own state.
    fn answer_query(
        self: Arc<Self>,
        _query: Bytes,
    ) -> impl Future<Output = client::Answered> + Send {
        ready(Err(SubmitError::Malformed))
    }
}

/// Sends the response to one item. If it is dropped unused, it responds with
/// `SubmitError::Unknown`.
#[derive(Debug)]
pub(crate) struct Responder {
    id: u64,
    size: usize,
    answers: Option<mpsc::Sender<Answered>>,
}

/// A response, and the size of its request in bytes.
type Answered = (Response, usize);

impl Responder {
    pub(crate) fn respond(mut self, result: SubmitResult) {
        self.put(result);
    }

    fn put(&mut self, result: SubmitResult) {
        if let Some(answers) = self.answers.take() {
            let id = self.id;
            let sent = answers.try_send((Response::Submitted { id, result }, self.size));
            // The stream may be closed. The channel is never full, because it has room for every
            // request in flight.
            debug_assert!(!matches!(sent, Err(TrySendError::Full(_))));
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.put(Err(SubmitError::Unknown));
    }
}

/// The requests in flight on one stream.
struct Requests {
    count: usize,
    /// The total size of the requests, in bytes.
    held: usize,
    /// The futures that some of the items need to make progress.
    work: FutureSet<()>,
    /// The reads and queries.
    reads: FutureSet<Answered>,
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
            work: FutureSet::default(),
            reads: FutureSet::default(),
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
        match request {
            Request::Submit { id, item, traces } => {
                let answers = Some(self.respond.clone());
                let responder = Responder { id, size, answers };
                if let Some(work) = service.answer_submit(item, traces, responder) {
                    self.work.push(work);
                }
            }
            Request::Read { id, vote } => {
                let read = service.clone().answer_read(vote);
                let respond = move |result| (Response::Read { id, result }, size);
                self.reads.push(read.map(respond).boxed());
            }
            Request::Query { id, query } => {
                let query = service.clone().answer_query(query);
                let respond = move |result| (Response::Queried { id, result }, size);
                self.reads.push(query.map(respond).boxed());
            }
        }
    }

    /// Waits for the next response, and drives `work` in the meantime.
    async fn answered(&mut self) -> Response {
        let answered = poll_fn(|cx| {
            loop {
                if let Poll::Ready(Some(answered)) = self.answers.poll_recv(cx) {
                    return Poll::Ready(answered);
                }
                if self.work.poll_next(cx).is_pending() {
                    return self.reads.poll_next(cx);
                }
            }
        });
        let answered = answered.await;
        self.end(answered)
    }

    /// Returns a response if one is ready. The caller must await `answered` afterwards, which renews the wakers.
    fn next_answered(&mut self) -> Option<Response> {
        let answered = match self.answers.try_recv() {
            Ok(answered) => answered,
            Err(_) => poll_fn(|cx| self.reads.poll_next(cx)).now_or_never()?,
        };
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

    use mosaik_base::rt::lock;

    use super::*;
    use crate::proto::{blob::Blob, session::SessionId};

    /// Holds the responders of submitted items, and answers a read with their count.
    #[derive(Debug, Default)]
    struct HoldingHandler {
        responders: Mutex<Vec<Responder>>,
    }

    impl RequestHandler for HoldingHandler {
        const CLIENT_HAS_REPLICA: bool = true;

        fn answer_submit(self: &Arc<Self>, _: Item, _: Traces, responder: Responder) -> Work {
            lock(&self.responders).push(responder);
            None
        }

        async fn answer_read(self: Arc<Self>, _: Option<Vote>) -> ReadIndexResult {
            tokio::task::yield_now().await;
            Ok(Some(lock(&self.responders).len() as u64))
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
        in_flight.begin(&service, Request::Read { id: 4, vote: None });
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
