//! The commands of operators.

use mosaik_base::rt;
use serde::{Deserialize, Serialize};

use super::{
    limits::Limits,
    log::{Command, Log, SegmentId},
    position::TopicPosition,
    queue_notes,
    share::Share,
};
use crate::groups::Ctx;

/// A pin lapses after this time on the age clock, in milliseconds. That is at least 90 s after its last renewal.
const PIN_LEASE: u64 = 120_000;
const MAX_PINS: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "TopicOrder")]
pub(crate) enum Order {
    /// Replaces the limits, if they are still `from`.
    SetLimits {
        from: Limits,
        to: Limits,
    },
    ForgetConsumer(String),
    /// Removes a share with its open jobs and dead letters.
    ForgetShare(String),
    /// Moves a named consumer, whose handle loses the name.
    Seek(String, TopicPosition),
    /// Queues the dead letters of a share again: those with these offsets, or all.
    Requeue(String, Option<Vec<u64>>),
    /// Removes dead letters.
    Discard(String, Option<Vec<u64>>),
    AcceptLoss(SegmentId),
    /// Keeps the members from deleting files. Counts 1 if the pin was still held.
    Pin(u64),
    Unpin(u64),
}

impl Order {
    /// Describes the order for the log. A backup renews its pin often, so pins are left out.
    pub(crate) fn action(&self) -> Option<String> {
        Some(match self {
            Self::SetLimits { .. } => "set the limits".into(),
            Self::ForgetConsumer(name) => format!("forget the consumer `{name}`"),
            Self::ForgetShare(name) => format!("forget the share `{name}`"),
            Self::Seek(name, _) => format!("move the consumer `{name}`"),
            Self::Requeue(name, _) => format!("requeue dead letters of `{name}`"),
            Self::Discard(name, _) => format!("discard dead letters of `{name}`"),
            Self::AcceptLoss(_) => "accept the loss of a segment".into(),
            Self::Pin(_) | Self::Unpin(_) => return None,
        })
    }
}

impl Command for Order {
    const NAME: &'static str = "topic.order";
    /// The number of things that the order has changed.
    type Output = Result<u64, String>;

    fn apply(self, log: &mut Log, _: &Ctx) -> Self::Output {
        match self {
            _ if log.declared.is_none() => return Err("the topic has not been used yet".into()),
            Self::SetLimits { from, .. } if from != log.limits => {
                return Err("the limits have just changed; try again".into());
            }
            Self::SetLimits { to, .. } => log.limits = to.check().map(|()| to)?,
            Self::ForgetConsumer(name) => {
                _ = log
                    .consumers
                    .remove(&name)
                    .ok_or_else(|| unknown("consumer", &name))?
            }
            Self::ForgetShare(name) => {
                let share = log
                    .shares
                    .remove(&name)
                    .ok_or_else(|| unknown("share", &name))?;
                log.annex.paused.remove(&name);
                if queue_notes::has_workers(&share) {
                    log.register_lost_at = Some(rt::now());
                }
            }
            Self::Seek(_, position)
                if !(log.start.offset..=log.end.offset).contains(&position.offset) =>
            {
                return Err("the topic does not retain that position".into());
            }
            Self::Seek(name, position) => {
                let named = log
                    .consumers
                    .get_mut(&name)
                    .ok_or_else(|| unknown("consumer", &name))?;
                named.position = position;
                named.holder = None;
            }
            Self::Requeue(name, offsets) => {
                return each_letter(log, &name, offsets, |share, offset| {
                    _ = share.queued.insert(offset)
                });
            }
            Self::Discard(name, offsets) => {
                return each_letter(log, &name, offsets, Share::remove_letter);
            }
            Self::AcceptLoss(id) => {
                let is_released = id.end.offset <= log.released().offset;
                let segment = log
                    .segments
                    .iter_mut()
                    .find(|segment| segment.id == id && is_released);
                segment
                    .ok_or("the topic needs no file of that segment")?
                    .is_lost = true;
                log.shares
                    .values_mut()
                    .for_each(|share| share.miss(id.first, id.end.offset));
            }
            Self::Pin(id) if log.pins.len() >= MAX_PINS && !log.pins.contains_key(&id) => {
                return Err(format!("{MAX_PINS} backups of the topic are running"));
            }
            Self::Pin(id) => {
                return Ok(log
                    .pins
                    .insert(id, log.clock.now + PIN_LEASE)
                    .is_some()
                    .into());
            }
            Self::Unpin(id) => return Ok(log.pins.remove(&id).is_some().into()),
        }
        Ok(1)
    }
}

/// Changes the dead letters that are not queued.
fn each_letter(
    log: &mut Log,
    name: &str,
    offsets: Option<Vec<u64>>,
    change: fn(&mut Share, u64),
) -> Result<u64, String> {
    let share = log
        .shares
        .get_mut(name)
        .ok_or_else(|| unknown("share", name))?;
    let is_dead =
        |offset: &u64| share.letters.contains_key(offset) && !share.queued.contains(offset);
    let offsets =
        offsets.unwrap_or_else(|| share.letters.keys().copied().filter(is_dead).collect());
    if let Some(offset) = offsets.iter().find(|offset| !is_dead(offset)) {
        return Err(format!(
            "the share `{name}` has no dead letter with offset {offset}"
        ));
    }
    offsets.iter().for_each(|offset| change(share, *offset));
    Ok(offsets.len() as u64)
}

pub(crate) fn unknown(kind: &str, name: &str) -> String {
    format!("the topic has no {kind} `{name}`")
}
