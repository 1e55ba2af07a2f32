//! Serves the request stream of a member or client. The other end is
//! [`leader_client`](crate::groups::client::leader_client).
//!
//! Each request gets a `Responder`, which routes the response back to the stream. The responder
//! travels with its item through the proposer, so the server needs no future for each of thousands
//! of items.

use std::{future::pending, marker::PhantomData, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::proposer::SubmitError;
use crate::{
    groups::{
        client::{
            leader_client::{Request, Response, WRITE, emptied},
            remote::{Answer, GroupStatusUpdate, Unanswered},
        },
        machine::{Item, ItemReply},
        member::client_server::Standings,
        proto::log_id::LogId,
    },
    rt,
    transport::{Halves, Link, LinkError, SendHalf},
    wire,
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

    fn answer_submit(self: &Arc<Self>, item: Item, ticket: Responder<(LogId, ItemReply)>) -> Work;

    /// Responds with the read index. The default refuses, because clients have no log to apply.
    fn answer_read(self: &Arc<Self>, ticket: Responder<Option<u64>>) -> Work {
        ticket.tell(Err(SubmitError::Malformed));
        None
    }

    /// Answers a query. The default refuses, because members query their own state.
    fn answer_query(
        self: &Arc<Self>,
        query: Bytes,
        ticket: Responder<Result<Answer, Unanswered>>,
    ) -> Work {
        drop(query);
        ticket.tell(Err(SubmitError::Malformed));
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
    pub(crate) fn tell(mut self, result: Result<T, SubmitError>) {
        self.put(result);
    }

    fn put(&mut self, result: Result<T, SubmitError>) {
        if let Some(answers) = self.answers.take() {
            let told = answers.try_send((T::response(self.id, result), self.size));
            // The stream may be closed. The channel is never full, because it has room for every
            // request in flight.
            debug_assert!(!matches!(told, Err(TrySendError::Full(_))));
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
    tell: mpsc::Sender<Answered>,
}

impl Requests {
    fn new() -> Self {
        let (tell, answers) = mpsc::channel(MAX_IN_FLIGHT);
        Self {
            count: 0,
            held: 0,
            work: FuturesUnordered::new(),
            answers,
            tell,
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
            Request::Submit { id, item } => service.answer_submit(item, self.ticket(id, size)),
            Request::Read { id } => service.answer_read(self.ticket(id, size)),
            Request::Query { id, query } => service.answer_query(query, self.ticket(id, size)),
        };
        self.work.extend(work);
    }

    fn ticket<T: Reply>(&self, id: u64, size: usize) -> Responder<T> {
        Responder {
            id,
            size,
            answers: Some(self.tell.clone()),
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
pub(crate) async fn serve<S: RequestHandler>(
    service: &Arc<S>,
    halves: Halves,
    mut standings: Option<Standings>,
) -> Result<(), LinkError> {
    let Link { tx, mut rx } = Link::<Response, Request>::resume(halves, wire::MAX_FRAME);
    let mut half = tx.into_half();
    let mut under_way = Requests::new();
    let mut answers = Answers::default();
    let mut overdue = pin!(rt::sleep(HELD_BACK));
    loop {
        tokio::select! {
            biased;
            response = under_way.answered() => {
                if answers.bytes.is_empty() {
                    overdue.set(rt::sleep(HELD_BACK));
                }
                let mut next = Some(response);
                while let Some(response) = next {
                    answers.add(&response, S::CLIENT_HAS_REPLICA)?;
                    let more = !answers.are_many();
                    next = more.then(|| under_way.next_answered()).flatten();
                }
                if answers.urgent || answers.are_many() {
                    answers.send(&mut half).await?;
                }
            }
            () = &mut overdue, if !answers.bytes.is_empty() => answers.send(&mut half).await?,
            standing = changed(&mut standings) => {
                let response = Response::Standing(standing);
                half.write_all(&wire::encode_frame(&response, wire::MAX_FRAME)?).await?;
            }
            request = rx.recv(), if under_way.has_room() => match request? {
                Some(request) => under_way.begin(service, request),
                None => return Ok(()),
            },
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
    fn add(&mut self, response: &Response, knows: bool) -> Result<(), wire::EncodeError> {
        self.urgent |= !(knows && is_known(response));
        wire::encode_frame_onto(response, wire::MAX_FRAME, &mut self.bytes)
    }

    fn are_many(&self) -> bool {
        self.bytes.len() >= WRITE
    }

    async fn send(&mut self, half: &mut SendHalf) -> Result<(), LinkError> {
        half.write_all(&self.bytes).await?;
        emptied(&mut self.bytes);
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
async fn changed(standings: &mut Option<Standings>) -> GroupStatusUpdate {
    let next = match standings {
        Some(standings) => standings.next().await,
        None => None,
    };
    match next {
        Some(standing) => standing,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::FutureExt as _;

    use super::*;
    use crate::{
        groups::proto::{blob::Blob, session::SessionId},
        rt::lock,
    };

    /// Holds the responders of submitted items, and answers a read with their count.
    #[derive(Debug, Default)]
    struct Kept {
        tickets: Mutex<Vec<Responder<(LogId, ItemReply)>>>,
    }

    impl RequestHandler for Kept {
        const CLIENT_HAS_REPLICA: bool = true;

        fn answer_submit(self: &Arc<Self>, _: Item, ticket: Responder<(LogId, ItemReply)>) -> Work {
            lock(&self.tickets).push(ticket);
            None
        }

        fn answer_read(self: &Arc<Self>, ticket: Responder<Option<u64>>) -> Work {
            let kept = self.clone();
            let work = async move {
                tokio::task::yield_now().await;
                let count = lock(&kept.tickets).len();
                ticket.tell(Ok(Some(count as u64)));
            };
            Some(work.boxed())
        }
    }

    fn item(len: usize) -> Item {
        Item::Commands {
            request: crate::groups::proto::session::Request {
                session: SessionId(1),
                sequence: 1,
                unanswered: 1,
            },
            count: 1,
            commands: vec![0; len].into(),
        }
    }

    #[tokio::test]
    async fn each_request_gets_its_answer_and_room_is_given_back() {
        let (service, mut under_way) = (Arc::new(Kept::default()), Requests::new());
        for id in 0..4 {
            under_way.begin(
                &service,
                Request::Submit {
                    id,
                    item: item(100),
                },
            );
        }
        under_way.begin(&service, Request::Read { id: 4 });
        let query = Bytes::from_static(b"?");
        under_way.begin(&service, Request::Query { id: 5, query });
        assert_eq!((under_way.count, under_way.held), (6, 401));
        let tickets = std::mem::take(&mut *lock(&service.tickets));
        let at = LogId { term: 1, index: 9 };
        for (id, ticket) in tickets.into_iter().enumerate() {
            // The third responder is dropped, so its result is unknown.
            if id != 2 {
                ticket.tell(Ok((at, ItemReply::Withdrawn)));
            }
        }
        let mut told = Vec::new();
        for _ in 0..6 {
            told.push(match under_way.answered().await {
                Response::Submitted { id, result } => (id, result.map(|(at, _)| Some(at.index))),
                Response::Read { id, result } => (id, result),
                Response::Queried { id, result } => (id, result.map(|_| None)),
                Response::Standing(standing) => panic!("{standing:?}"),
            });
        }
        told.sort_by_key(|(id, _)| *id);
        let applied = Ok(Some(9));
        assert_eq!(
            told,
            [
                (0, applied.clone()),
                (1, applied.clone()),
                (2, Err(SubmitError::Unknown)),
                (3, applied),
                (4, Ok(Some(0))),
                (5, Err(SubmitError::Malformed)),
            ]
        );
        assert_eq!((under_way.count, under_way.held), (0, 0));
        assert!(under_way.next_answered().is_none());
        assert!(under_way.answered().now_or_never().is_none());
    }

    #[test]
    fn only_what_a_replica_tells_too_may_wait() {
        let at = LogId { term: 1, index: 9 };
        let submitted = |result| Response::Submitted { id: 1, result };
        let applied = submitted(Ok((at, ItemReply::Applied(Blob::default()))));
        let urgent = |response: &Response, knows| {
            let mut answers = Answers::default();
            answers.add(&applied, knows).unwrap();
            answers.add(response, knows).unwrap();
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
        while !answers.are_many() {
            answers.add(&applied, true).unwrap();
        }
        assert!(!answers.urgent && (WRITE..WRITE + 100).contains(&answers.bytes.len()));
    }

    #[tokio::test]
    async fn so_many_are_under_way_at_once_and_so_large() {
        let (service, mut under_way) = (Arc::new(Kept::default()), Requests::new());
        let submit = |id, len| Request::Submit {
            id,
            item: item(len),
        };
        while under_way.has_room() {
            under_way.begin(&service, submit(under_way.count as u64, 1));
        }
        assert_eq!(under_way.count, MAX_IN_FLIGHT);
        drop(lock(&service.tickets).pop());
        assert!(!under_way.has_room());
        assert!(under_way.next_answered().is_some() && under_way.has_room());
        under_way.begin(&service, submit(0, MAX_HELD));
        lock(&service.tickets).drain(..100).for_each(drop);
        while under_way.count > MAX_IN_FLIGHT - 100 {
            assert!(under_way.next_answered().is_some());
        }
        assert!(!under_way.has_room());
        lock(&service.tickets).clear();
        while under_way.next_answered().is_some() {}
        assert_eq!((under_way.count, under_way.held), (0, 0));
    }

    #[tokio::test]
    async fn who_answers_a_stream_that_is_gone_does_not_mind() {
        let (service, mut under_way) = (Arc::new(Kept::default()), Requests::new());
        under_way.begin(
            &service,
            Request::Submit {
                id: 0,
                item: item(1),
            },
        );
        drop(under_way);
        let ticket = lock(&service.tickets).pop().unwrap();
        ticket.tell(Err(SubmitError::Stopped));
    }
}
