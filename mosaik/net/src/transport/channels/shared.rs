//! Reads and writes a shared stream, with a task for each direction.
//!
//! The writer is a future that any task may poll. A channel polls it for a piece that leaves at once, so a lone write
//! reaches the socket without a hand-over to another task.

use std::{
    future::{pending, poll_fn},
    sync::{Arc, Mutex, MutexGuard, OnceLock, Weak},
    task::{Context, Poll, Waker},
};

use bytes::BytesMut;
use futures::future::BoxFuture;
use mosaik_base::rt::{Tasks, lock};
use tokio::sync::Notify;
use tracing::debug;

use super::{frame::MALFORMED, pacing::Departure, table::Table};
use crate::transport::{CloseCode, Connection, Halves, LinkError, RecvHalf, SendHalf, refuse};

/// The least room for one read, in bytes.
const READ_SIZE: usize = 4 * 1024;

/// One end of a shared stream.
#[derive(Debug)]
pub(super) struct SharedStream {
    pub(super) connection: Connection,
    table: Mutex<Table>,
    /// The writer's task owns the writer, so the stream is closed when that task ends.
    writer: OnceLock<Weak<Mutex<Writer>>>,
    /// Notified when the queue gets its first frame, unless that frame is written at once.
    queued: Notify,
}

struct Writer {
    /// Writes whatever it finds in the queue. The queue does not wake it.
    future: BoxFuture<'static, !>,
    /// Wakes the writer's task. Every poll uses this waker, so that task continues a write that has to wait.
    task: Waker,
}

impl SharedStream {
    pub(super) fn new(connection: Connection) -> Self {
        Self {
            connection,
            table: Mutex::default(),
            writer: OnceLock::new(),
            queued: Notify::new(),
        }
    }

    /// Spawns the tasks, which end with the connection. Refuses a second stream.
    pub(super) fn start(self: &Arc<Self>, halves: Halves, tasks: &Tasks) -> Result<(), LinkError> {
        let writer = Arc::new(Mutex::new(Writer {
            future: Box::pin(pending()),
            task: Waker::noop().clone(),
        }));
        if self.writer.set(Arc::downgrade(&writer)).is_err() {
            return refuse(halves, CloseCode::Malformed);
        }
        let (send, (recv, input)) = halves;
        lock(&writer).future = Box::pin(self.clone().write(send));
        self.table().set_running(true);

        let tasks = tasks.child();
        let writing = self.clone();
        tasks.spawn(async move { writing.drive(&writer).await });
        let reading = self.clone();
        let both = tasks.clone();
        tasks.spawn(async move {
            let Err(error) = reading.read(recv, input).await;
            reading.fail(&error);
            both.cancel();
        });
        Ok(())
    }

    pub(super) fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    /// Changes the table, and has the frames written that the change queues.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Table) -> T) -> T {
        let mut table = self.table();
        let was_empty = !table.has_queued();
        let output = change(&mut table);
        let is_first = was_empty && table.has_queued();
        drop(table);
        if is_first {
            self.queued.notify_one();
        }
        output
    }

    /// Has a piece written that was just queued.
    pub(super) fn depart(&self, departure: Departure) {
        match departure {
            Departure::Now => {
                let writer = self.writer.get().and_then(Weak::upgrade);
                match writer.as_deref().map(Mutex::try_lock) {
                    Some(Ok(mut writer)) => writer.poll(),
                    // The thread that holds the lock may have looked at the queue already.
                    _ => self.queued.notify_one(),
                };
            }
            Departure::Deferred => self.queued.notify_one(),
            Departure::Joined => {}
        }
    }

    /// The writer's task.
    async fn drive(&self, writer: &Mutex<Writer>) {
        loop {
            let write = poll_fn(|cx| {
                let mut writer = lock(writer);
                writer.task.clone_from(cx.waker());
                writer.poll();
                Poll::<!>::Pending
            });
            tokio::select! {
                biased;
                // tokio runs a woken task next, so without the yield, no other channel could add its piece.
                () = self.queued.notified() => requeue().await,
                never = write => never,
            }
        }
    }

    async fn write(self: Arc<Self>, mut half: SendHalf) -> ! {
        let error = loop {
            let queued = poll_fn(|_| {
                self.table()
                    .take_queued()
                    .map_or(Poll::Pending, Poll::Ready)
            });
            let batch = tokio::select! {
                biased;
                batch = queued => batch,
                error = half.upkeep() => break error,
            };
            if let Err(error) = half.write_chunks(&mut [batch]).await {
                break error;
            }
        };
        // The reader's task notices the closed connection, and ends both tasks.
        self.fail(&error);
        pending().await
    }

    /// The reader's task. It never waits for a channel.
    async fn read(&self, mut half: RecvHalf, mut input: BytesMut) -> Result<!, LinkError> {
        let mut readers = Vec::new();
        loop {
            let is_tcp = half.is_tcp();
            self.update(|table| {
                table.is_tcp = is_tcp;
                table.receive(&mut input, &mut readers)
            })?;
            readers.drain(..).for_each(Waker::wake);
            tokio::task::consume_budget().await;
            input.reserve(READ_SIZE);
            if half.read_buf(&mut input).await? == 0 {
                return Err(LinkError::Truncated);
            }
        }
    }

    /// Closes the connection, because any of its channels may have lost a piece.
    fn fail(&self, error: &LinkError) {
        debug!(peer = %self.connection.peer().short(), %error, "the shared stream ended");
        self.table().set_running(false);
        let code = match error {
            error if *error == MALFORMED => CloseCode::Malformed,
            LinkError::Stream(CloseCode::TooSlow) => CloseCode::TooSlow,
            _ => CloseCode::Done,
        };
        self.connection.close(code, "the shared stream ended");
    }
}

/// Moves the task to the end of its thread's queue.
///
/// tokio's `yield_now` would hold the task where no other thread can take it, so one blocking command would stall all groups.
async fn requeue() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Writer {
    fn poll(&mut self) {
        let mut cx = Context::from_waker(&self.task);
        let Poll::Pending = self.future.as_mut().poll(&mut cx);
    }
}
