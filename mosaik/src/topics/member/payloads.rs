//! Reads the jobs of a queue by their offsets, and keeps the last pages.
//!
//! A file can only be read and verified in pages of 512 KiB. New jobs are read in order, so one page serves many of them.
//! But retries with jitter come in random order, and each would read a page of its own. So when a retry reads a page, the
//! other jobs in it that are due soon are kept too. If a tenth of 25,000 jobs of 1 KiB are retried at random times within
//! 20 seconds, the leader's process reads 49 KiB for each retry, and 534 KiB without this.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, lock};
use tracing::warn;

use crate::topics::{
    client::{access::Access, reader::Reader},
    message::{Page, Start},
    state::{block::Record, share::StoredJob},
};

/// The most pages that are kept, and their size. The latest page is always kept.
const MAX_PAGES: usize = 256;
const MAX_BYTES: usize = 4 << 20;
/// The most jobs that are taken from one page.
const PAGE_JOBS: usize = 8192;
/// A job is kept for its retry if that is due within this time. All such jobs take at most 8 MiB.
pub(super) const RETRY_WINDOW: Duration = Duration::from_secs(10);
const MAX_RETRY_BYTES: usize = 8 << 20;
/// A failed read is reported for this time, unless that job is read. The next attempt ends sooner.
const LATELY: Duration = Duration::from_secs(15);

/// Jobs with consecutive offsets.
#[derive(Default)]
pub(crate) struct Jobs {
    jobs: Vec<StoredJob>,
    bytes: usize,
}

impl Jobs {
    fn of(page: &Page) -> Self {
        let jobs = page.runs.iter().flat_map(|run| {
            let records = (run.first.offset..).zip(Record::all(&run.records));
            records.map(|(offset, (Record { key, payload }, _))| StoredJob {
                offset,
                layout: run.layout,
                key,
                payload: run.records.slice_ref(payload),
            })
        });
        let jobs = Vec::from_iter(jobs.take(PAGE_JOBS));
        let records: usize = page.runs.iter().map(|run| run.records.len()).sum();
        Self {
            bytes: records + jobs.capacity() * size_of::<StoredJob>(),
            jobs,
        }
    }

    pub(super) fn last_offset(&self) -> u64 {
        self.jobs.last().map_or(0, |job| job.offset)
    }

    /// The job with this offset and the later jobs. Empty without that job.
    pub(crate) fn starting_at(&self, offset: u64) -> &[StoredJob] {
        let index = self
            .jobs
            .first()
            .and_then(|first| offset.checked_sub(first.offset));
        index
            .and_then(|index| self.jobs.get(usize::try_from(index).ok()?..))
            .unwrap_or_default()
    }
}

pub(crate) struct Payloads {
    access: Access,
    /// The page that was used last comes first.
    pages: Mutex<VecDeque<Arc<Jobs>>>,
    /// The jobs whose retries are due soon, each with the time at which it was read.
    retries: Mutex<BTreeMap<u64, (StoredJob, Instant)>>,
    idle_reader: Mutex<Option<Reader>>,
    failure: Mutex<Option<FailedRead>>,
}

struct FailedRead {
    offset: u64,
    at: Instant,
    why: String,
}

impl Payloads {
    pub(super) fn new(access: Access) -> Self {
        Self {
            access,
            pages: Mutex::default(),
            retries: Mutex::default(),
            idle_reader: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// Returns a page with this job. After `None`, [`error`](Self::error) has the cause. Cancel-safe.
    pub(crate) async fn page(&self, offset: u64) -> Option<Arc<Jobs>> {
        if let Some(page) = self.kept(offset) {
            return Some(page);
        }
        let reader = lock(&self.idle_reader).take();
        let mut reader = reader.unwrap_or_else(|| Reader::new(self.access.clone(), Start::Oldest));
        reader.read.start = Start::AfterOffset(offset.saturating_sub(1));
        let read = Box::pin(reader.next()).await;
        *lock(&self.idle_reader) = Some(reader);
        let page = read
            .map_err(|error| self.fail(offset, error.to_string()))
            .ok()?;
        lock(&self.failure).take_if(|failed| failed.offset == offset);
        let page = Arc::new(Jobs::of(&page));
        let mut pages = lock(&self.pages);
        let mut bytes = 0;
        pages.truncate(MAX_PAGES - 1);
        pages.retain(|kept| {
            bytes += kept.bytes;
            bytes + page.bytes <= MAX_BYTES
        });
        pages.push_front(page.clone());
        Some(page)
    }

    pub(super) fn take_retry(&self, offset: u64) -> Option<StoredJob> {
        lock(&self.retries).remove(&offset).map(|(job, _)| job)
    }

    /// Keeps these jobs of a page, as far as there is room.
    pub(super) fn keep_retries(&self, page: &Jobs, offsets: &[u64]) {
        if offsets.is_empty() {
            return;
        }
        let size = |job: &StoredJob| job.payload.len() + size_of::<(u64, StoredJob, Instant)>();
        let now = rt::now();
        let mut retries = lock(&self.retries);
        // A job that was cancelled, or found in a page, is never taken.
        retries.retain(|_, (_, read_at)| now < *read_at + 2 * RETRY_WINDOW);
        let mut bytes: usize = retries.values().map(|(job, _)| size(job)).sum();
        for job in offsets
            .iter()
            .filter_map(|offset| page.starting_at(*offset).first())
        {
            if retries.contains_key(&job.offset) || bytes + size(job) > MAX_RETRY_BYTES {
                continue;
            }
            bytes += size(job);
            retries.insert(job.offset, (job.detached(), now));
        }
    }

    fn kept(&self, offset: u64) -> Option<Arc<Jobs>> {
        let mut pages = lock(&self.pages);
        let index = pages
            .iter()
            .position(|page| !page.starting_at(offset).is_empty())?;
        let page = pages.remove(index)?;
        pages.push_front(page.clone());
        Some(page)
    }

    pub(super) fn fail(&self, offset: u64, why: String) {
        if self.error().is_none() {
            warn!(
                topic = self.access.topic(),
                offset, why, "a share cannot read its next jobs"
            );
        }
        *lock(&self.failure) = Some(FailedRead {
            offset,
            at: rt::now(),
            why,
        });
    }

    /// Why a job could not be read lately.
    pub(super) fn error(&self) -> Option<String> {
        let failure = lock(&self.failure);
        let failed = failure
            .as_ref()
            .filter(|failed| failed.at.elapsed() < LATELY)?;
        Some(failed.why.clone())
    }

    /// Forgets a failure whose job is no longer needed.
    pub(crate) fn forgive(&self, is_needless: impl FnOnce(u64) -> bool) {
        lock(&self.failure).take_if(|failed| is_needless(failed.offset));
    }
}
