//! Finds messages by offset, by time and by an outbox's mark, in the tail or in the files.

use std::io;

use mosaik_base::{id::GroupId, rt};

use super::replica::TopicReplica;
use crate::{
    outbox::OutboxMark,
    topics::{
        error::ReadError,
        message::{Failure, Start},
        segment::{PAGE_BYTES, Parser, is_unknown_format},
        state::{
            block::{Block, Origin},
            log::{Log, SegmentId},
            position::TopicPosition,
            tail::Excerpt,
        },
    },
};

/// The offset before a reader's first message.
pub(super) async fn offset_of(replica: &TopicReplica, start: &Start) -> Result<u64, Failure> {
    let (oldest, end) = replica.look(|log| (log.start, log.end)).await;
    Ok(match start {
        Start::Oldest => oldest.offset,
        Start::Latest => end.offset,
        Start::After(position) if position.offset > 0 && position.instance != end.instance => {
            return Err(ReadError::OtherHistory.into());
        }
        Start::After(TopicPosition { offset, .. }) | Start::AfterOffset(offset) => *offset,
        Start::Since(time) => Box::pin(since(replica, *time)).await?,
        Start::Mark(sender, mark) => Box::pin(after_mark(replica, sender, mark)).await?,
    })
}

/// The position at `offset`, and one page of the blocks with later messages.
pub(super) async fn blocks_after(
    replica: &TopicReplica,
    offset: u64,
) -> Result<(TopicPosition, Vec<Block>), Failure> {
    let (end, place) = replica.look(|log| (log.end, locate(log, offset))).await;
    let blocks = match place? {
        Place::Tail(excerpt) if excerpt.is_in_memory() => {
            excerpt.load().map_err(Failure::unavailable)?
        }
        // After a failure, the reader asks another member.
        Place::Tail(excerpt) => rt::blocking(move || excerpt.load())
            .await
            .map_err(Failure::unavailable)?,
        Place::File(id) => parse(replica, id, move |file| file.blocks_after(offset)).await?,
    };
    Ok((
        blocks.first().map_or(end, |block| block.position(offset)),
        blocks,
    ))
}

/// Whether the offsets up to a position are known to stand for no other messages.
pub(super) async fn continues(replica: &TopicReplica, position: TopicPosition) -> bool {
    match blocks_after(replica, position.offset).await {
        Ok((found, _)) => found == position || position.offset == 0,
        Err(Failure::Read(ReadError::Dropped { .. })) => true,
        Err(failure) => {
            tracing::debug!(%failure, "a position is not confirmed");
            false
        }
    }
}

enum Place {
    Tail(Excerpt),
    File(SegmentId),
}

fn locate(log: &Log, offset: u64) -> Result<Place, ReadError> {
    if offset > log.end.offset {
        return Err(ReadError::OtherHistory);
    }
    if offset < log.start.offset {
        return Err(ReadError::Dropped { through: log.start });
    }
    // Until a segment is released, its messages are still in the tail.
    let released = if offset < log.released().offset {
        log.segments_after(offset).next()
    } else {
        None
    };
    match released {
        Some(segment) if segment.is_lost => Err(ReadError::Lost {
            through: segment.id.end,
        }),
        Some(segment) => Ok(Place::File(segment.id)),
        None => Ok(Place::Tail(log.tail.excerpt(offset, u64::MAX, PAGE_BYTES))),
    }
}

async fn parse<T: Send + 'static>(
    replica: &TopicReplica,
    id: SegmentId,
    parse: impl Fn(&Parser<'_>) -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    match replica
        .read_file(id, move |files| files.parse(id, parse))
        .await
    {
        Ok(Some(parsed)) => Ok(parsed),
        // The reader asks another member, or this member again.
        Err(error) if rt::is_transient(&error) => Err(Failure::unavailable(error)),
        Err(error) if is_unknown_format(&error) => Err(Failure::unavailable(error)),
        // The replica has logged the cause.
        Ok(None) | Err(_) => Err(ReadError::Missing {
            first: id.first,
            last: id.end.offset,
        }
        .into()),
    }
}

/// Returns the first result of `find` for the blocks between two offsets.
async fn scan(
    replica: &TopicReplica,
    mut after: u64,
    end: u64,
    find: &(dyn Fn(&Block) -> Option<u64> + Sync),
) -> Result<Option<u64>, Failure> {
    while after < end {
        let (_, blocks) = blocks_after(replica, after).await?;
        if let found @ Some(_) = blocks.iter().find_map(find) {
            return Ok(found);
        }
        after = blocks.last().map_or(end, |block| block.end().offset);
    }
    Ok(None)
}

async fn since(replica: &TopicReplica, time: u64) -> Result<u64, Failure> {
    let range = |log: &Log| {
        let older = log
            .segments
            .range(
                ..log
                    .segments
                    .partition_point(|segment| segment.end_time < time),
            )
            .next_back();
        // If a dropped message is that young, the reader learns of the gap.
        let start = if log.start_time >= time {
            0
        } else {
            log.start.offset
        };
        (
            older.map_or(start, |segment| segment.id.end.offset),
            log.end.offset,
        )
    };
    let (after, end) = replica.look(range).await;
    Ok(scan(replica, after, end, &|block| {
        (block.time >= time).then_some(block.after.offset)
    })
    .await?
    .unwrap_or(end))
}

/// The offset before the outbox's first message after the mark, or the topic's end if that message is still to come.
async fn after_mark(
    replica: &TopicReplica,
    sender: &str,
    mark: &OutboxMark,
) -> Result<u64, Failure> {
    // An outbox has no name before its first message.
    let links = |log: &Log| {
        let own = log.inbox.links.iter().filter(|((group, outbox), _)| {
            group == sender && (mark.number == 0 || *outbox == mark.outbox)
        });
        (
            own.map(|(link, progress)| (Origin::link_of(link), progress.position.plain()))
                .collect::<Vec<_>>(),
            log.end.offset,
        )
    };
    let (links, mut offset) = replica.look(links).await;
    if mark.number > 0 && links.iter().all(|(_, last)| last.number < mark.number) {
        let why = format!(
            "the outbox `{}` of `{sender}` has not delivered message {} to this topic yet",
            mark.outbox, mark.number
        );
        return Err(Failure::Unavailable(why));
    }
    for (link, last) in links {
        // The mark before the first message is the same in each history, so it must not find the messages of an earlier one.
        if mark.number == 0 && !has_current_sender(replica, sender, link).await {
            return Err(Failure::Unavailable(format!(
                "`{sender}` was founded again, and has delivered nothing since"
            )));
        }
        if last.number > mark.number {
            offset = offset.min(successor(replica, link, mark).await?);
        } else if last.stamp as u64 != mark.stamp {
            return Err(ReadError::OtherHistory.into());
        }
    }
    Ok(offset)
}

/// Whether the link's last delivery came from the only charter that the sender's members announce.
async fn has_current_sender(replica: &TopicReplica, sender: &str, link: u64) -> bool {
    let delivered = replica
        .look(|log| log.senders.get(&link).map(|charter| charter.to_be_bytes()))
        .await;
    let discovery = &replica.access.reach.groups.peer_table().mesh().discovery;
    let catalog = discovery.catalog();
    let sender = GroupId::from_name(sender);
    let mut announced = catalog
        .iter()
        .chain([discovery.me()])
        .filter_map(|entry| entry.group(sender)?.charter);
    announced.all(|charter| delivered == Some(charter))
}

/// Searches from the newest messages backwards, because most marks are fresh.
async fn successor(
    replica: &TopicReplica,
    link: u64,
    &OutboxMark { number, stamp, .. }: &OutboxMark,
) -> Result<u64, Failure> {
    let index = |block: &Block| {
        let origin = block.origin.as_ref().filter(|origin| origin.link == link)?;
        let index = number.checked_sub(origin.after)?;
        Some((index, *origin.stamps.get(usize::try_from(index).ok()?)?))
    };
    let find = |block: &Block| {
        let (at, stored_stamp) = index(block)?;
        if stored_stamp != stamp {
            return None;
        }
        Some(block.after.offset + at)
    };
    let in_tail = |log: &Log| {
        log.tail.find_in_memory(find).ok_or_else(|| {
            let lost = log
                .lost()
                .next()
                .map(|id| ReadError::Lost { through: id.end });
            let gap = (log.start.offset > 0)
                .then_some(ReadError::Dropped { through: log.start })
                .or(lost);
            let has_number = log.tail.find_in_memory(index).is_some();
            (
                log.released_segments()
                    .rev()
                    .map(|segment| segment.id)
                    .collect::<Vec<_>>(),
                gap.filter(|_| !has_number),
                log.released().offset..log.tail.spilled_through(),
            )
        })
    };
    let (ids, mut gap, spilled) = match replica.look(in_tail).await {
        Ok(offset) => return Ok(offset),
        Err(rest) => rest,
    };
    if let Some(offset) = scan(replica, spilled.start, spilled.end, &find).await? {
        return Ok(offset);
    }
    let numbered = |block: &Block| index(block).map(|(at, _)| at);
    if gap.is_some()
        && scan(replica, spilled.start, spilled.end, &numbered)
            .await?
            .is_some()
    {
        gap = None;
    }
    for id in ids {
        if parse(replica, id, move |file| {
            Ok(file
                .header
                .links
                .get(&link)
                .is_some_and(|numbers| numbers.contains(&number)))
        })
        .await?
        {
            match scan(replica, id.first - 1, id.end.offset, &find).await? {
                Some(offset) => return Ok(offset),
                None => gap = None,
            }
        }
    }
    Err(gap.unwrap_or(ReadError::OtherHistory).into())
}
