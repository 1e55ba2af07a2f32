//! The place of a consumer: the page that it reads, the page in flight, and its name.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Buf as _;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::rt::{self, Instant, lock};
use mosaik_streams::Key;
use tokio::sync::{oneshot, watch};
use tracing::debug;

use super::{access::Access, heartbeat::Heartbeats, holder::Holder, reader::Reader};
use crate::topics::{
    error::{CommitError, ReadError},
    message::{Blocker, Page, Run, Start},
    state::{
        block::{Layout, Record},
        position::TopicPosition,
    },
};

/// The most keys that a consumer selects.
const MAX_KEYS: usize = 2048;
/// The pause before an error is returned again, so that a loop that ignores errors does not spin.
pub(crate) const ERROR_PAUSE: Duration = Duration::from_millis(500);
/// The least time between two commits that only pass the messages of other keys.
const PASSING_PAUSE: Duration = Duration::from_millis(100);

type Fetched = (Box<Reader>, Result<Page, ReadError>);

pub(crate) struct Cursor {
    pub(crate) access: Access,
    pub(crate) has_place: watch::Sender<bool>,
    /// The last message that was returned or passed. `None` until the start is known.
    pub(crate) position: Option<TopicPosition>,
    /// The last offset of the topic, when the latest page was read.
    pub(crate) end: u64,
    /// The layouts that the owner has not taken yet.
    pub(crate) layouts: Vec<Layout>,
    /// Only a consumer with a name has these two.
    holder: Option<Arc<Holder>>,
    heartbeats: Option<Heartbeats>,
    obstacle: Arc<Mutex<Option<String>>>,
    runs: VecDeque<Run>,
    through: Option<TopicPosition>,
    /// The last offset that the application must commit itself, and the last offset that is stored.
    taken: u64,
    committed: Arc<AtomicU64>,
    passed_at: Instant,
    fetching: Option<oneshot::Receiver<Fetched>>,
    /// The reader after an error, with the end of the gap that it has met.
    stopped: Mutex<Option<(Box<Reader>, Option<TopicPosition>)>>,
}

impl Cursor {
    pub(crate) fn open(
        access: Access,
        start: Start,
        keys: Option<BTreeSet<Key>>,
        holder: Option<Holder>,
    ) -> Self {
        let holder = holder.map(Arc::new);
        let mut reader = Box::new(Reader::new(access.clone(), start));
        reader.read.keys = keys;
        let mut cursor = Self {
            access,
            has_place: watch::Sender::new(false),
            position: None,
            end: 0,
            layouts: Vec::new(),
            heartbeats: holder.as_ref().map(Heartbeats::start),
            holder,
            obstacle: reader.obstacle.clone(),
            runs: VecDeque::new(),
            through: None,
            taken: 0,
            committed: Arc::default(),
            passed_at: rt::now(),
            fetching: None,
            stopped: Mutex::default(),
        };
        cursor.fetch(reader, false);
        cursor
    }

    /// Waits until `peek` has a message.
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ReadError>> {
        while self.runs.is_empty() {
            ready!(self.poll_page(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Takes the next page, which may be empty. Call this only if `peek` has no message.
    pub(crate) fn poll_page(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ReadError>> {
        let stopped = lock(&self.stopped).take();
        if let Some((reader, _)) = stopped {
            self.fetch(reader, true);
        }
        let fetched = ready!(
            self.fetching
                .as_mut()
                .ok_or(ReadError::Closed)?
                .poll_unpin(cx)
        );
        self.fetching = None;
        let (reader, page) = match fetched.map_err(|_| ReadError::Closed)? {
            (reader, Ok(page)) => (reader, page),
            (reader, Err(error)) => {
                *lock(&self.stopped) = Some((reader, error.gap_end()));
                self.report_error(&error);
                return Poll::Ready(Err(error));
            }
        };
        self.fetch(reader, false);
        if self.position.is_none() {
            self.committed.store(page.after.offset, Relaxed);
        }
        self.move_to(if page.runs.is_empty() {
            page.through
        } else {
            page.after
        });
        self.runs = page.runs.into();
        self.through = Some(page.through);
        self.end = page.end.max(self.end);
        self.layouts.extend(page.layouts);
        if self.runs.is_empty() {
            self.commit_passed(page.through);
        }
        Poll::Ready(Ok(()))
    }

    /// The run that begins with the next message, and that message's payload, unless its record is malformed.
    pub(crate) fn peek(&self) -> Option<(&Run, Option<&[u8]>)> {
        let run = self.runs.front()?;
        Some((
            run,
            Record::all(&run.records)
                .next()
                .map(|(record, _)| record.payload),
        ))
    }

    /// Whether a page has shown the topic's end, and the cursor has reached that end.
    pub(crate) fn is_at_end(&self) -> bool {
        self.through.is_some() && self.position.is_some_and(|at| at.offset >= self.end)
    }

    /// Moves past the next message.
    pub(crate) fn advance(&mut self) {
        let Some(run) = self.runs.front_mut() else {
            return;
        };
        let mut position = run.first;
        self.taken = position.offset;
        let len = Record::all(&run.records)
            .next()
            .map_or(run.records.len(), |(_, bytes)| bytes.len());
        run.records.advance(len);
        run.first.offset += 1;
        if self
            .runs
            .pop_front_if(|run| run.records.is_empty())
            .is_some()
            && self.runs.is_empty()
        {
            position = self.through.unwrap_or(position);
        }
        self.move_to(position);
    }

    fn move_to(&mut self, position: TopicPosition) {
        self.position = Some(position);
        if let Some(heartbeats) = &mut self.heartbeats {
            heartbeats.reach(position.offset);
        }
    }

    /// Shows the error in the topic's health, until the cursor moves.
    pub(crate) fn report_error(&mut self, error: &ReadError) {
        if let Some(heartbeats) = &mut self.heartbeats {
            heartbeats.set_blocker(Blocker::of(error));
        }
    }

    /// Moves past a message of another key, which the application need not commit.
    pub(crate) fn pass(&mut self) {
        let taken = self.taken;
        self.advance();
        self.taken = taken;
        if self.runs.is_empty()
            && let Some(through) = self.position
        {
            self.commit_passed(through);
        }
    }

    /// Continues after the gap of the last error. Returns `false` if that error was of another kind.
    pub(crate) fn skip_gap(&mut self) -> bool {
        let Some((mut reader, Some(through))) =
            lock(&self.stopped).take_if(|(_, gap_end)| gap_end.is_some())
        else {
            return false;
        };
        reader.read.start = Start::After(through);
        reader.read.waits = false;
        self.move_to(through);
        self.fetch(reader, false);
        true
    }

    pub(crate) fn commit(
        &self,
        position: TopicPosition,
    ) -> BoxFuture<'static, Result<(), CommitError>> {
        let is_reached = |reached: TopicPosition| {
            position == reached
                || (position.offset < reached.offset && position.instance == reached.instance)
        };
        let is_received = self.position.is_some_and(is_reached);
        let holder = self.holder.clone();
        let committed = self.committed.clone();
        Box::pin(async move {
            let holder = holder.ok_or(CommitError::Unnamed)?;
            if !is_received {
                return Err(CommitError::NotReceived);
            }
            holder.commit(position).await?;
            committed.fetch_max(position.offset, Relaxed);
            Ok(())
        })
    }

    /// Why the last attempt to read has failed.
    pub(crate) fn obstacle(&self) -> Option<String> {
        lock(&self.obstacle).clone()
    }

    /// Commits the messages of other keys once the application has committed its own. Otherwise silent keys would fill the topic.
    fn commit_passed(&mut self, through: TopicPosition) {
        let is_due = (self.taken..through.offset).contains(&self.committed.load(Relaxed));
        if self.holder.is_some() && is_due && self.passed_at.elapsed() >= PASSING_PAUSE {
            self.passed_at = rt::now();
            let commit = self.commit(through);
            self.access.caller.shared.tasks().spawn(async {
                if let Err(error) = commit.await {
                    debug!(%error, "the commit of passed messages is left to the next page");
                }
            });
        }
    }

    /// Reads the next page in a task, while the application handles the current page.
    fn fetch(&mut self, mut reader: Box<Reader>, has_failed: bool) {
        let (mut done, fetching) = oneshot::channel();
        self.fetching = Some(fetching);
        let holder = self.holder.clone();
        let has_place = self.has_place.clone();
        self.access.caller.shared.tasks().spawn(async move {
            if has_failed {
                reader.access.caller.back_off(ERROR_PAUSE).await;
            }
            let is_named = holder.is_some();
            let page = tokio::select! {
                biased;
                () = done.closed() => return,
                page = next_page(&mut reader, holder) => page,
            };
            // A gap or a missing file does not take a consumer's place, and `recv` reports it.
            let is_placed = is_named == reader.read.holder.is_some()
                && !matches!(
                    page,
                    Err(ReadError::Refused(_)
                        | ReadError::Replaced
                        | ReadError::OtherHistory
                        | ReadError::Closed)
                );
            has_place
                .send_if_modified(|has_place| std::mem::replace(has_place, is_placed) != is_placed);
            // The consumer may have been dropped.
            drop(done.send((reader, page)));
        });
    }
}

async fn next_page(reader: &mut Reader, holder: Option<Arc<Holder>>) -> Result<Page, ReadError> {
    if reader
        .read
        .keys
        .as_ref()
        .is_some_and(|keys| keys.len() > MAX_KEYS)
    {
        return Err(ReadError::Refused(format!(
            "a consumer can select at most {MAX_KEYS} keys"
        )));
    }
    match holder {
        Some(holder) => holder.next_page(reader).await,
        None => reader.next().await,
    }
}
