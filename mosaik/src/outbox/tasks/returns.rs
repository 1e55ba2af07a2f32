//! Passes the messages for an unknown or deleted key to `otherwise`.
//!
//! A lane commits the charter of its key before it delivers, and delivers only to that charter. So no key has applied a message
//! if its lane has no charter, or if the message follows the final position of that charter.

use std::time::Duration;

use futures::FutureExt as _;
use mosaik_base::rt;
use tracing::{info, warn};

use super::{
    histories::Histories,
    turn::{OwnOutbox, RETRY, Stop, Trouble},
};
use crate::{
    groups::{GroupError, number},
    operator::Reach,
    outbox::{
        inquiry::key_record,
        message::{Change, FAILURE, Failure, culprit},
        state::{
            final_ends::{KeyRecord, unapplied_after},
            gaps::oldest_restored,
            inbox::Progress,
            ledger::Ledger,
            position::Position,
            retries::GivenUp,
        },
    },
};

/// The most messages that one command passes to `otherwise`.
const MAX_RETURNED: usize = 1000;
/// A shorter wait is no trouble, because the news of a key's creation or deletion takes a moment.
const GRACE: Duration = Duration::from_millis(500);
const NO_DIRECTORY: &str =
    "no live node has its key, and the directory of that key does not answer";

/// Runs a lane while no live node has its key `to`: returns the messages, or posts why they stay.
pub(super) async fn while_absent(lane: &OwnOutbox<'_>, reach: &Reach, to: &str) -> ! {
    while !lane.has_otherwise() {
        rt::sleep(GRACE).await;
        lane.post((!lane.has_otherwise()).then_some(Trouble::Absent));
    }
    loop {
        lane.until_busy(true).await;
        lane.until_released().await;
        let began = rt::now();
        let mut retry = RETRY;
        while let Err(stop) = from_absent_key(lane, reach, to).await {
            if began.elapsed() >= GRACE {
                lane.post(Some(match stop {
                    Stop::Troubled(trouble) => trouble,
                    Stop::Failed(error) => Trouble::Down(error.to_string()),
                }));
            }
            rt::sleep(retry.delay()).await;
            lane.until_released().await;
        }
        lane.post(None);
        // The pause paces an `otherwise` that sends its message again.
        retry.reset();
        rt::sleep(retry.delay()).await;
    }
}

/// Asks the directory, and returns the queued messages. Fails if the messages must stay.
async fn from_absent_key(lane: &OwnOutbox<'_>, reach: &Reach, to: &str) -> Result<(), Stop> {
    check_unblocked(lane).await?;
    // The key may be created after the directory's answer, so that answer covers only the earlier messages.
    let (head, _) = lane.head().await;
    let link = (lane.turn.group.name().into(), lane.name.clone());
    let histories = Histories::of(&reach.groups);
    let record = histories
        .pace
        .run(key_record(reach, to, &link).boxed())
        .await;
    let record = record.ok_or_else(|| Stop::Troubled(Trouble::Down(NO_DIRECTORY.into())))?;
    match unapplied(lane, &record, head.last).await? {
        true => Ok(()),
        false => Err(Stop::Troubled(Trouble::Absent)),
    }
}

/// Empties a lane up to the message `last`: drops the messages that a deleted key has applied, and returns the other messages.
///
/// The result is `false` if the record does not prove which messages were applied.
pub(super) async fn unapplied(
    lane: &OwnOutbox<'_>,
    record: &KeyRecord,
    last: Position,
) -> Result<bool, Stop> {
    let sender = lane.charter()?;
    loop {
        let next = |ledger: &Ledger| {
            let count = MAX_RETURNED.min(ledger.find(last)? + 1);
            let batch = Vec::from_iter(ledger.marks.range(..count).map(|mark| mark.position));
            Some((
                ledger.head.clone(),
                unapplied_after(record, ledger, sender),
                batch,
            ))
        };
        let Some((head, applied, batch)) = lane.peek(next).await else {
            return Ok(true);
        };
        let Some(applied) = applied else {
            return Ok(false);
        };
        if head.is_held() {
            return Err(GroupError::Busy.into());
        }
        if applied == head.dropped {
            let returned = Failure::Returned {
                offered_to: head.offered_to,
                through: batch[batch.len() - 1],
            };
            give_up(lane, returned, &batch).await?;
            info!(
                group = lane.turn.group.name(),
                outbox = lane.name,
                count = batch.len(),
                "messages for an unknown or deleted key come back"
            );
        } else {
            lane.change(Change::Drop(applied)).await?;
        }
    }
}

/// Fails after a panic in `otherwise`, until an operator says `retry`.
pub(super) async fn check_unblocked(lane: &OwnOutbox<'_>) -> Result<(), Stop> {
    match lane.head().await.0.block {
        Some(block) => Err(Stop::Troubled(Trouble::CannotGiveUp(block.number))),
        None => Ok(()),
    }
}

/// Repeats the calls of `otherwise` that a restore of the sender has undone, for the oldest messages of a lane.
pub(super) async fn skip_again(lane: &OwnOutbox<'_>, receiver: &Progress) -> Result<(), Stop> {
    let find = |ledger: &Ledger| {
        // A lane can have a gap only before its first message.
        let gap = oldest_restored(ledger, receiver).filter(|gap| gap.start == 0)?;
        let marks = ledger.marks.range(gap).take(MAX_RETURNED);
        Some(Vec::from_iter(marks.map(|mark| mark.position)))
    };
    let batch = lane.peek(find).await.ok_or(GroupError::Busy)?;
    let skipped = batch.iter().map(|position| (*position, GivenUp::Skipped));
    give_up(lane, Failure::GivenUp(skipped.collect()), &batch).await?;
    warn!(
        group = lane.turn.group.name(),
        outbox = lane.name,
        count = batch.len(),
        "restored messages are skipped again, because the receiver has passed over them"
    );
    Ok(())
}

/// Commits the failure of at least one message, or else the panic of `otherwise`.
async fn give_up(lane: &OwnOutbox<'_>, failure: Failure, batch: &[Position]) -> Result<(), Stop> {
    let Err(error) = commit(lane, failure).await else {
        return Ok(());
    };
    let through = batch[batch.len() - 1];
    let block = culprit(&error, batch[0].number).ok_or(error)?;
    let trouble = Trouble::CannotGiveUp(block.number);
    // The command was undone, so the whole batch is still queued.
    commit(lane, Failure::Panicked(through, block)).await?;
    Err(Stop::Troubled(trouble))
}

async fn commit(lane: &OwnOutbox<'_>, failure: Failure) -> Result<(), GroupError> {
    let arguments = (&lane.name, failure);
    lane.turn.group.call(number(FAILURE), &arguments).await
}
