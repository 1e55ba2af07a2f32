//! Answers a reader with the next page, or with the reason why no page can come.

use std::collections::BTreeSet;

use mosaik_base::rt;
use mosaik_streams::Key;

use super::{replica::TopicReplica, seek};
use crate::topics::{
    error::ReadError,
    message::{Failure, LONG_POLL, Page, Read, Run, Start},
    state::{
        block::{Block, Record},
        log::Log,
        position::TopicPosition,
    },
};

pub(super) async fn read(replica: &TopicReplica, read: &Read) -> Result<Page, Failure> {
    let page = confirmed(replica, read).await?;
    if !read.waits || page.after != page.through {
        return Ok(page);
    }
    let has_news = |log: &Log| log.end != page.through || check_holder(log, read).is_err();
    let group = &replica.group;
    tokio::select! {
        biased;
        () = replica.until(|log| has_news(log).then_some(())) => {}
        () = group.when().offline() => {}
        () = rt::sleep(LONG_POLL) => {}
    }
    confirmed(
        replica,
        &Read {
            start: Start::After(page.through),
            ..read.clone()
        },
    )
    .await
}

/// A replica that lags may serve messages. It catches up before it chooses a start, or reports an error.
async fn confirmed(replica: &TopicReplica, read: &Read) -> Result<Page, Failure> {
    check_online(replica)?;
    if read.charter.is_some() && read.charter != replica.access.charter() {
        return Err(Failure::unavailable(
            "the reader and the member do not follow the same charter yet",
        ));
    }
    if read.waits
        && matches!(read.start, Start::After(_) | Start::AfterOffset(_))
        && let Ok(page) = page(replica, read).await
    {
        return Ok(page);
    }
    Box::pin(replica.group.read(|_| ()))
        .await
        .map_err(Failure::unavailable)?;
    match page(replica, read).await {
        Err(Failure::Read(ReadError::Dropped { .. })) if read.start == Start::Oldest => {
            Err(Failure::unavailable("the start has moved"))
        }
        result => result,
    }
}

pub(super) fn check_online(replica: &TopicReplica) -> Result<(), Failure> {
    if !replica.group.is_online() {
        let obstacle = replica.group.joined().shared.obstacle();
        return Err(Failure::Unavailable(
            obstacle.map_or("the member is not online".into(), |obstacle| {
                obstacle.to_string()
            }),
        ));
    }
    Ok(())
}

async fn page(replica: &TopicReplica, read: &Read) -> Result<Page, Failure> {
    replica.look(|log| check_holder(log, read)).await?;
    let offset = seek::offset_of(replica, &read.start).await?;
    let (after, blocks) = seek::blocks_after(replica, offset).await?;
    if matches!(read.start, Start::After(asked) if asked != after && offset > 0) {
        return Err(ReadError::OtherHistory.into());
    }
    let mut runs = Vec::new();
    for block in &blocks {
        select(block, offset, read.keys.as_ref(), &mut runs);
    }
    let is_new = |id| !read.layouts.contains(&id) && runs.iter().any(|run| run.layout == id);
    let look = |log: &Log| {
        let mut layouts = log.layouts_where(is_new);
        if !layouts.is_empty() {
            layouts.extend(log.newest_layout());
        }
        (log.end.offset, layouts)
    };
    let (end, layouts) = replica.look(look).await;
    Ok(Page {
        after,
        through: blocks.last().map_or(after, Block::end),
        end,
        layouts,
        runs,
    })
}

fn check_holder(log: &Log, read: &Read) -> Result<(), ReadError> {
    let Some((name, holder)) = &read.holder else {
        // A reader without a name cannot be replaced.
        return Ok(());
    };
    match log.consumers.get(name).and_then(|consumer| consumer.holder) {
        Some((current, _)) if current == *holder => Ok(()),
        _ => Err(ReadError::Replaced),
    }
}

/// Adds the block's messages after `offset` that have one of the keys. A message without a stored key is left to the consumer.
fn select(block: &Block, offset: u64, keys: Option<&BTreeSet<Key>>, runs: &mut Vec<Run>) {
    let mut add = |first: TopicPosition, records| {
        runs.push(Run {
            first,
            time: block.time,
            layout: block.layout,
            records,
        })
    };
    let mut open = None;
    let mut at = 0;
    for (own, (record, bytes)) in (block.after.offset + 1..).zip(Record::all(&block.records)) {
        if own > offset && keys.is_none_or(|keys| record.key.is_none_or(|key| keys.contains(&key)))
        {
            open.get_or_insert((block.position(own), at));
            if keys.is_none() {
                break;
            }
        } else if let Some((first, start)) = open.take() {
            add(first, block.records.slice(start..at));
        }
        at += bytes.len();
    }
    if let Some((first, start)) = open {
        add(first, block.records.slice(start..));
    }
}
