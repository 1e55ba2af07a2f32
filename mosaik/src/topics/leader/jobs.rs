//! Reads the open jobs of a share from the topic, in order.

use std::collections::VecDeque;

use futures::{Stream, stream};
use tracing::warn;

use crate::{
    rt,
    topics::{
        client::reader::Reader,
        member::keeper::{Keeper, RECHECK},
        message::{Page, Start},
        state::{block::Record, log::Log, share::StoredJob},
    },
};

/// Yields the datums page by page. Whole pages of finished jobs are left out, and so are datums that the state counts as missed.
pub(super) fn of_share<'a>(
    keeper: &'a Keeper,
    share: &'a str,
) -> impl Stream<Item = VecDeque<StoredJob>> + Send + 'a {
    let reader = Reader::new(keeper.access.clone(), Start::Oldest);
    stream::unfold((reader, 0), move |(mut reader, after)| async move {
        let next = |log: &Log| {
            Some(log.shares.get(share)?.finished_from(after)).filter(|it| *it < log.end.offset)
        };
        loop {
            reader.read.start = Start::AfterOffset(keeper.until(next).await);
            match reader.next().await {
                Ok(page) => return Some((jobs(&page), (reader, page.through.offset))),
                Err(error) => {
                    warn!(topic = keeper.access.topic(), share, %error, "a share cannot read its next jobs")
                }
            }
            rt::sleep(RECHECK).await;
        }
    })
}

fn jobs(page: &Page) -> VecDeque<StoredJob> {
    let mut jobs = VecDeque::new();
    for run in &page.runs {
        for (offset, (Record { key, payload }, _)) in
            (run.first.offset..).zip(Record::all(&run.records))
        {
            jobs.push_back(StoredJob {
                offset,
                layout: run.layout,
                key,
                payload: run.records.slice_ref(payload),
            });
        }
    }
    jobs
}
