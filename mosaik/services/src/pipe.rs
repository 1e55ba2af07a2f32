//! Carries the messages of a session over its two lanes, or within one node.

use std::{
    fmt,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::rt::{self, Tasks, lock};
use mosaik_net::transport::{
    Connection, Halves, LinkError,
    tcp::{Receiver, Sender, TcpCarrier},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{Notify, mpsc},
    task::yield_now,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::proto::{
    express::EXPRESS_WINDOW,
    frame::{FrameQueue, FrameReader, LARGE},
    message::Malformed,
};

/// The unwritten bytes of a main lane at which further calls are refused. At twice as many, the session is not read.
pub(super) const MAX_BACKLOG: usize = 64 * 1024 * 1024;
/// The read buffer grows by the first size, or by the second size after a read has filled it.
const READ_SIZES: (usize, usize) = (4 * 1024, 256 * 1024);
const ENDED: &str = "the other side has ended the session";

/// The messages that one side of a session has queued.
pub struct Outbox {
    pub main: Lane,
    pub bulk: Lane,
    /// The cost of the express items whose arrival the client has not reported.
    express: AtomicU64,
    closed: CancellationToken,
}

impl fmt::Debug for Outbox {
    /// Omits the queued calls, whose metadata may hold tokens.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox").finish_non_exhaustive()
    }
}

impl Outbox {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            main: Lane::default(),
            bulk: Lane::default(),
            express: 0.into(),
            closed: CancellationToken::new(),
        })
    }

    /// Waits while either lane holds too many messages that cannot be recalled.
    async fn until_writable(&self) {
        for lane in [&self.main, &self.bulk] {
            lane.until(|frames| frames.small_len() <= 2 * MAX_BACKLOG)
                .await;
        }
    }

    /// Takes room for an express item, if the window has some.
    pub(super) fn reserve_express(&self, cost: u64) -> bool {
        self.change_express(|used| {
            let total = used + cost;
            (total <= EXPRESS_WINDOW).then_some(total)
        })
    }

    pub(super) fn release_express(&self, cost: u64) -> Result<(), Malformed> {
        if !self.change_express(|used| used.checked_sub(cost)) {
            // The peer has confirmed more than we have sent.
            return Err(Malformed);
        }
        Ok(())
    }

    fn change_express(&self, change: impl Fn(u64) -> Option<u64>) -> bool {
        self.express
            .try_update(Ordering::AcqRel, Ordering::Acquire, change)
            .is_ok()
    }

    /// The lane for a payload of `len` bytes.
    pub(super) fn lane_for(&self, len: usize) -> &Lane {
        if len > LARGE { &self.bulk } else { &self.main }
    }
}

/// The queue of one lane.
#[derive(Debug, Default)]
pub struct Lane {
    pending: Mutex<Pending>,
    filled: Notify,
    taken: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    frames: FrameQueue,
    expects_more: bool,
}

impl Lane {
    /// Queues a message of the call `id`. With `expects_more`, other tasks get a turn before the write, so that
    /// their messages share one system call.
    pub fn push(&self, id: u64, header: &impl Serialize, payload: Bytes, expects_more: bool) {
        let mut pending = lock(&self.pending);
        let was_empty = pending.frames.len() == 0;
        pending.frames.push(id, header, payload);
        pending.expects_more = expects_more;
        drop(pending);
        if was_empty {
            self.filled.notify_one();
        }
    }

    /// See [`FrameQueue::recall`].
    pub(super) fn recall(&self, id: u64) -> bool {
        lock(&self.pending).frames.recall(id)
    }

    /// The queued bytes.
    pub(super) fn backlog(&self) -> usize {
        lock(&self.pending).frames.len()
    }

    pub(super) async fn until(&self, holds: impl Fn(&FrameQueue) -> bool) {
        loop {
            let taken = self.taken.notified();
            if holds(&lock(&self.pending).frames) {
                return;
            }
            taken.await;
        }
    }

    /// Waits for queued bytes, and moves them to `chunks`. Cancel-safe.
    async fn take(&self, chunks: &mut Vec<Bytes>) {
        while self.backlog() == 0 {
            self.filled.notified().await;
        }
        if lock(&self.pending).expects_more {
            yield_now().await;
        }
        lock(&self.pending).frames.take(chunks);
        self.taken.notify_waiters();
    }
}

/// Handles the messages that arrive in a session.
pub trait Recipient: Send + Sync + 'static {
    type Header: DeserializeOwned + Send;

    /// See [`FrameReader::limited`].
    fn limit(&self) -> Option<usize> {
        None
    }

    /// `transfer` is the time since the first piece of a large message.
    fn receive(
        self: &Arc<Self>,
        header: Self::Header,
        payload: Bytes,
        transfer: Duration,
    ) -> Result<(), Malformed>;
}

/// One side's end of a session. Dropping it ends the session.
pub struct Pipe {
    pub outbox: Arc<Outbox>,
    connection: Option<Arc<Connection>>,
    ends: Vec<End>,
    tasks: Tasks,
}

/// The far end of one lane.
enum End {
    Remote(Box<(Sender, Receiver)>),
    Local(Arc<Outbox>),
}

impl Pipe {
    /// The `streams` are the main lane and the bulk lane. Each may move to TCP.
    pub(super) fn remote(
        tcp: &TcpCarrier,
        connection: &Connection,
        streams: [Halves; 2],
        tasks: &Tasks,
    ) -> Self {
        let carried = |(send, recv)| (tcp.sender(connection, send), tcp.receiver(connection, recv));
        Self {
            outbox: Outbox::new(),
            connection: Some(Arc::new(connection.clone())),
            ends: streams
                .map(|stream| End::Remote(Box::new(carried(stream))))
                .into(),
            tasks: tasks.child(),
        }
    }

    /// Both ends of a session within one node.
    pub(super) fn local(tasks: &Tasks) -> [Self; 2] {
        let outboxes = [Outbox::new(), Outbox::new()];
        [0, 1].map(|side| Self {
            outbox: outboxes[side].clone(),
            connection: None,
            ends: [(); 2]
                .map(|()| End::Local(outboxes[1 - side].clone()))
                .into(),
            tasks: tasks.child(),
        })
    }

    /// The connection, for as long as the session lasts.
    pub(super) fn connection(&self) -> Weak<Connection> {
        self.connection
            .as_ref()
            .map(Arc::downgrade)
            .unwrap_or_default()
    }

    /// Carries messages until the session breaks or the other side ends it. Returns the reason.
    pub async fn run<R: Recipient>(mut self, recipient: Arc<R>) -> String {
        let (ended, mut reasons) = mpsc::channel(1);
        let spawn = |task: BoxFuture<'static, Result<!, Broken>>| {
            let ended = ended.clone();
            // Only the first reason counts.
            self.tasks
                .spawn(task.map(move |Err(why)| drop(ended.try_send(why))));
        };
        let lanes: [fn(&Outbox) -> &Lane; 2] = [|outbox| &outbox.main, |outbox| &outbox.bulk];
        for (end, lane) in std::mem::take(&mut self.ends).into_iter().zip(lanes) {
            let recipient = recipient.clone();
            match end {
                End::Remote(halves) => {
                    let (sender, receiver) = *halves;
                    spawn(write(sender, self.outbox.clone(), lane).boxed());
                    spawn(read(receiver, self.outbox.clone(), lane, recipient).boxed());
                }
                End::Local(other) => spawn(read_local(other, lane, recipient).boxed()),
            }
        }
        drop(ended);
        let reason = reasons.recv().await.unwrap_or(Broken::Ended);
        if let Broken::Malformed(error) = &reason {
            warn!(%error, "a session of a service has ended");
        }
        reason.to_string()
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.tasks.cancel();
        self.outbox.closed.cancel();
    }
}

#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error("{ENDED}")]
    Ended,
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

async fn write(
    mut sender: Sender,
    outbox: Arc<Outbox>,
    lane: fn(&Outbox) -> &Lane,
) -> Result<!, Broken> {
    let mut chunks = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = lane(&outbox).take(&mut chunks) => sender.write_chunks(&mut chunks).await?,
            step = sender.drive() => step?,
        }
    }
}

async fn read<R: Recipient>(
    mut receiver: Receiver,
    outbox: Arc<Outbox>,
    lane: fn(&Outbox) -> &Lane,
    recipient: Arc<R>,
) -> Result<!, Broken> {
    let mut frames = FrameReader::limited(recipient.limit());
    let mut buffer = BytesMut::new();
    let mut read_size = READ_SIZES.0;
    // Only the bulk lane has large messages, so small calls save a reading of the clock.
    let began = std::ptr::eq(lane(&outbox), &outbox.bulk).then(rt::now);
    loop {
        // A peer that sends calls and reads no answers must not fill the memory.
        tokio::select! {
            biased;
            () = outbox.until_writable() => {}
            never = receiver.pause() => never,
        }
        if buffer.capacity() - buffer.len() < read_size / 4 {
            buffer.reserve(read_size);
        }
        if receiver.read_buf(&mut buffer).await? == 0 {
            return Err(Broken::Ended);
        }
        if let Some(began) = began {
            frames.set_time(began.elapsed());
        }
        let is_full = buffer.len() == buffer.capacity();
        read_size = if is_full { READ_SIZES.1 } else { READ_SIZES.0 };
        deliver(&mut frames, &mut buffer, &recipient).await?;
    }
}

async fn read_local<R: Recipient>(
    other: Arc<Outbox>,
    lane: fn(&Outbox) -> &Lane,
    recipient: Arc<R>,
) -> Result<!, Broken> {
    let mut frames = FrameReader::default();
    let mut buffer = BytesMut::new();
    let mut chunks = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = lane(&other).take(&mut chunks) => {}
            () = other.closed.cancelled() => return Err(Broken::Ended),
        }
        chunks
            .drain(..)
            .for_each(|chunk| buffer.extend_from_slice(&chunk));
        deliver(&mut frames, &mut buffer, &recipient).await?;
    }
}

async fn deliver<R: Recipient>(
    frames: &mut FrameReader,
    buffer: &mut BytesMut,
    recipient: &Arc<R>,
) -> Result<(), Malformed> {
    while let Some((header, payload)) = frames.next(buffer)? {
        recipient.receive(header, payload, frames.transfer())?;
    }
    // A large message must not keep the thread from small calls.
    if frames.is_assembling() {
        yield_now().await;
    }
    Ok(())
}
