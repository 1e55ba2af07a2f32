//! The recent frames of one source, which any number of clients read at their own pace.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};

use bytes::Bytes;
use tokio::sync::{Notify, watch};

use crate::{
    memory::{self, Charge, MAX_BUFFERS},
    problem::{Code, Problem},
    sync::lock,
};

/// The most feeds of a gateway.
const MAX_FEEDS: usize = 4096;
/// A client may fall this far behind its feed: 1 MiB.
const MAX_LAG: usize = 1024 * 1024;
/// A source that can wait reads this far ahead of its fastest client: 64 KiB.
const READ_AHEAD: usize = 64 * 1024;
/// The estimated size of the pages that a waiting source holds: 2 MiB.
const PAGES: usize = 2 * 1024 * 1024;

/// The source of a feed. The lists hold the selected message keys, in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Group { name: String, key: Option<String> },
    Durable { topic: String, keys: Vec<String> },
    Volatile { topic: String, keys: Vec<String> },
}

/// The running feeds of each subject, oldest first.
#[derive(Default)]
pub(crate) struct Feeds(Mutex<HashMap<Subject, Vec<Arc<Feed>>>>);

pub(super) struct Feed {
    /// Each [`Reader`] has a receiver.
    ring: watch::Sender<Ring>,
    /// The bytes that the fastest client has yet to take.
    unread: AtomicUsize,
    caught_up: Notify,
}

/// The frames of a feed. Each has a number, which only grows.
#[derive(Default)]
pub(super) struct Ring {
    /// The number of the oldest frame.
    first: u64,
    /// Each frame with its id, if a client can resume after it.
    frames: VecDeque<(Bytes, Option<Arc<str>>)>,
    bytes: usize,
    /// The number of the frame that follows each id.
    following: HashMap<Arc<str>, u64>,
    /// The id that precedes the oldest frame.
    before: Option<Arc<str>>,
    /// The time of a volatile topic's newest gap.
    pub(super) last_gap: Option<Instant>,
    /// Set once the source has ended. After `Ok`, a new feed can continue.
    end: Option<Result<(), Problem>>,
}

/// One client's place in a feed.
pub(super) struct Reader {
    feed: Arc<Feed>,
    ring: watch::Receiver<Ring>,
    next: u64,
}

pub(super) enum Step {
    Frame(Bytes, Option<Arc<str>>),
    /// The feed no longer has the next frame.
    Behind,
    Ended(Result<(), Problem>),
}

impl Feeds {
    /// Joins the oldest feed of a subject that can continue after `id`. Without an id, joins after the newest frame.
    /// With `own`, considers only the feeds that are older than that reader's feed.
    fn join(&self, subject: &Subject, id: Option<&str>, own: Option<&Reader>) -> Option<Reader> {
        let all = lock(&self.0);
        let is_own = |feed| own.is_some_and(|own| Arc::ptr_eq(feed, &own.feed));
        let mut older = all.get(subject)?.iter().take_while(|feed| !is_own(feed));
        older.find_map(|feed| Reader::after(feed, id))
    }

    /// Moves a reader to an older feed that can continue after `id`. Returns whether it has moved.
    pub(super) fn prefer_older(&self, subject: &Subject, id: &str, reader: &mut Reader) -> bool {
        let older = self.join(subject, Some(id), Some(reader));
        older.map(|older| *reader = older).is_some()
    }

    /// Like [`join`](Self::join), but starts a feed if none fits. The feed ends with its last client.
    pub(super) fn join_or_start<F>(
        self: &Arc<Self>,
        subject: &Subject,
        id: Option<&str>,
        source: impl FnOnce(Arc<Feed>) -> F,
    ) -> Result<Reader, Problem>
    where
        F: Future<Output = Result<(), Problem>> + Send + 'static,
    {
        let all = lock(&self.0);
        let mut running = all.get(subject).into_iter().flatten();
        if let Some(reader) = running.find_map(|feed| Reader::after(feed, id)) {
            return Ok(reader);
        }
        self.insert(all, subject, id, source)
    }

    /// Starts a feed even if others are running. The feed ends with its last client.
    pub(super) fn start<F>(
        self: &Arc<Self>,
        subject: &Subject,
        source: impl FnOnce(Arc<Feed>) -> F,
    ) -> Result<Reader, Problem>
    where
        F: Future<Output = Result<(), Problem>> + Send + 'static,
    {
        self.insert(lock(&self.0), subject, None, source)
    }

    fn insert<F>(
        self: &Arc<Self>,
        mut all: MutexGuard<'_, HashMap<Subject, Vec<Arc<Feed>>>>,
        subject: &Subject,
        id: Option<&str>,
        source: impl FnOnce(Arc<Feed>) -> F,
    ) -> Result<Reader, Problem>
    where
        F: Future<Output = Result<(), Problem>> + Send + 'static,
    {
        if all.values().map(Vec::len).sum::<usize>() >= MAX_FEEDS {
            let why = format!("the gateway reads {MAX_FEEDS} different streams");
            return Err(Code::Busy.because(why));
        }
        let feed = Arc::new(Feed::after(id));
        all.entry(subject.clone()).or_default().push(feed.clone());
        let reader = Reader {
            feed: feed.clone(),
            ring: feed.ring.subscribe(),
            next: 0,
        };
        drop(all);
        let source = tokio::spawn(source(feed.clone()));
        let feeds = self.clone();
        let subject = subject.clone();
        tokio::spawn(async move { feeds.supervise(&subject, &feed, source).await });
        Ok(reader)
    }

    async fn supervise(
        &self,
        subject: &Subject,
        feed: &Arc<Feed>,
        mut source: tokio::task::JoinHandle<Result<(), Problem>>,
    ) {
        let end = tokio::select! {
            ended = &mut source => ended.unwrap_or_else(|panic| Err(Code::Failed.because(panic))),
            // A client that joins right now moves on to a new feed.
            () = feed.ring.closed() => Ok(()),
        };
        source.abort();
        let mut all = lock(&self.0);
        if let Some(running) = all.get_mut(subject) {
            running.retain(|other| !Arc::ptr_eq(other, feed));
            if running.is_empty() {
                all.remove(subject);
            }
        }
        feed.ring.send_modify(|ring| ring.end = Some(end));
    }
}

impl Feed {
    fn after(id: Option<&str>) -> Self {
        let before = id.map(Arc::<str>::from);
        let ring = Ring {
            following: before.iter().map(|id| (id.clone(), 0)).collect(),
            before,
            ..Ring::default()
        };
        Self {
            ring: watch::Sender::new(ring),
            unread: AtomicUsize::new(0),
            caught_up: Notify::new(),
        }
    }

    /// Waits until some client has nearly all frames. Returns `false` if the source should give up its pages instead.
    pub(super) async fn until_wanted(&self) -> bool {
        while self.unread.load(Relaxed) >= READ_AHEAD {
            let mut charge = Charge::default();
            charge.add(PAGES);
            if memory::used() > MAX_BUFFERS / 4 * 3 {
                return false;
            }
            self.caught_up.notified().await;
        }
        true
    }

    pub(super) fn push(&self, frame: Bytes, id: Option<&str>) {
        // Old frames must not crowd out the calls. A source that waits has fewer unread bytes than the lower limit.
        let most = match memory::used() < MAX_BUFFERS / 2 {
            true => MAX_LAG,
            false => READ_AHEAD,
        };
        self.change(|ring| {
            while ring.bytes > most {
                ring.drop_oldest();
            }
            ring.bytes += frame.len();
            self.unread.fetch_add(frame.len(), Relaxed);
            let id = id.map(Arc::<str>::from);
            ring.frames.push_back((frame, id.clone()));
            if let Some(id) = id {
                let next = ring.end_number();
                ring.following.insert(id, next);
            }
        });
    }

    /// Changes the ring, and wakes the clients.
    pub(super) fn change(&self, change: impl FnOnce(&mut Ring)) {
        self.ring.send_modify(change);
    }
}

impl Ring {
    /// Lets no further client join after the frames so far, because they may be of another history.
    pub(super) fn forget_ids(&mut self) {
        self.following.clear();
    }

    fn end_number(&self) -> u64 {
        self.first + self.frames.len() as u64
    }

    fn drop_oldest(&mut self) {
        let Some((frame, id)) = self.frames.pop_front() else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut self.before, id)
            && self.following.get(&before) == Some(&self.first)
        {
            self.following.remove(&before);
        }
        self.bytes -= frame.len();
        self.first += 1;
    }
}

impl Reader {
    fn after(feed: &Arc<Feed>, id: Option<&str>) -> Option<Self> {
        let next = match id {
            Some(id) => *feed.ring.borrow().following.get(id)?,
            None => feed.ring.borrow().end_number(),
        };
        Some(Self {
            feed: feed.clone(),
            ring: feed.ring.subscribe(),
            next,
        })
    }

    /// Whether a client that joined this feed after `id` would get the same frames as this reader.
    pub(super) fn is_after(&self, id: &str) -> bool {
        self.ring.borrow().following.get(id) == Some(&self.next)
    }

    /// Whether the feed has had a gap at `time` or later, be it before or after this reader's place.
    pub(super) fn has_gap_since(&self, time: Instant) -> bool {
        self.ring.borrow().last_gap >= Some(time)
    }

    /// Waits until [`take`](Self::take) has a step.
    pub(super) async fn ready(&mut self) {
        let next = self.next;
        let has_step = |ring: &Ring| ring.end_number() > next || ring.end.is_some();
        if !has_step(&self.ring.borrow()) {
            self.note_caught_up();
        }
        // `self.feed` owns the sender, so the channel stays open.
        drop(self.ring.wait_for(has_step).await);
    }

    pub(super) fn take(&mut self) -> Step {
        let ring = self.ring.borrow();
        let Some(index) = self.next.checked_sub(ring.first) else {
            return Step::Behind;
        };
        let Some((frame, id)) = ring.frames.get(index as usize) else {
            return Step::Ended(ring.end.clone().unwrap_or(Ok(())));
        };
        self.next += 1;
        Step::Frame(frame.clone(), id.clone())
    }

    /// Moves past the newest frame.
    pub(super) fn skip_all(&mut self) {
        self.next = self.ring.borrow().end_number();
    }

    fn note_caught_up(&self) {
        // The borrow keeps the source from pushing a frame between the check and the reset.
        let ring = self.ring.borrow();
        if ring.end_number() == self.next {
            self.feed.unread.store(0, Relaxed);
            self.feed.caught_up.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt as _;

    use super::*;

    const SUBJECT: Subject = Subject::Group {
        name: String::new(),
        key: None,
    };

    fn start(feeds: &Arc<Feeds>, id: &str) -> Reader {
        let reader = feeds.join_or_start(&SUBJECT, Some(id), |_| pending());
        reader.unwrap()
    }

    fn next_id(reader: &mut Reader) -> Option<String> {
        reader.ready().now_or_never().unwrap();
        match reader.take() {
            Step::Frame(_, id) => Some(id.unwrap().to_string()),
            _ => None,
        }
    }

    #[tokio::test]
    async fn client_joins_only_after_an_id_that_the_feed_still_has() {
        let feeds = Arc::default();
        let mut slow = start(&feeds, "0");
        for id in ["1", "2", "3", "4"] {
            slow.feed.push(vec![0; MAX_LAG / 2].into(), Some(id));
        }
        assert_eq!(next_id(&mut slow), None);
        let join = |id| feeds.join(&SUBJECT, Some(id), None);
        assert!(join("0").is_none());
        assert_eq!(next_id(&mut join("1").unwrap()).unwrap(), "2");

        let own = start(&feeds, "0");
        assert!(feeds.join(&SUBJECT, Some("4"), Some(&own)).is_some());
        assert!(feeds.join(&SUBJECT, Some("0"), Some(&slow)).is_none());
        slow.feed.change(Ring::forget_ids);
        assert!(join("4").is_none());
    }

    #[tokio::test]
    async fn reader_is_not_after_an_id_that_returns_later() {
        let feeds = Arc::default();
        let mut reader = start(&feeds, "0");
        assert!(reader.is_after("0"));
        reader.feed.push(vec![0].into(), Some("0"));
        assert!(!reader.is_after("0"));
        assert_eq!(next_id(&mut reader).unwrap(), "0");
        assert!(reader.is_after("0"));
        reader.feed.change(Ring::forget_ids);
        assert!(!reader.is_after("0"));
    }

    #[tokio::test]
    async fn source_follows_its_clients() {
        let feeds = Arc::default();
        let stalled = start(&feeds, "0");
        let mut fast = start(&feeds, "0");
        let feed = fast.feed.clone();
        feed.push(vec![0; READ_AHEAD].into(), Some("1"));
        assert!(feed.until_wanted().now_or_never().is_none());
        assert_eq!(next_id(&mut fast).unwrap(), "1");
        assert!(fast.ready().now_or_never().is_none());
        assert!(feed.until_wanted().now_or_never().is_some());

        drop((stalled, fast));
        mosaik_tests::until(|| lock(&feeds.0).is_empty()).await;
    }
}
