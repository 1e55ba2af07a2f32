//! The commands that add messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use mosaik_base::wire::Payload;
use serde::{Deserialize, Serialize};

use super::{
    block::{Block, Layout, MAX_DATUM, Origin, Record},
    log::{Command, Log},
    position::{Hash, TopicPosition},
};
use crate::{
    groups::Ctx,
    outbox::{Envelope, Receipt},
};

/// The most bytes of all layouts together, and of a batch beside one message. With both limits, a segment fits one frame.
const MAX_LAYOUT_BYTES: usize = 1 << 20;
pub(crate) const BATCH_BYTES: usize = 1 << 20;

/// A new layout, with the ids of the known layouts that its type can read.
///
/// The producer compares the types, because replicas of two versions could judge them differently.
pub(crate) type Registration = (Layout, Vec<u64>);

/// Adds the messages of a producer or of an outbox. A batch without messages only asks whether the tail has room.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) layout: u64,
    pub(crate) registration: Option<Registration>,
    #[serde(deserialize_with = "Payload::decode")]
    pub(crate) records: Bytes,
    /// The keys of `send_once`, by the index of their record.
    pub(crate) once: BTreeMap<u32, Hash>,
    /// The batch of an outbox, with its [`Origin::stamps`].
    pub(crate) delivery: Option<(Envelope, Vec<u64>)>,
    /// The charter of the outbox's group.
    pub(crate) sender: u128,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Appended {
    /// The position of the first record that was stored.
    first: TopicPosition,
    /// The indices of the records that the topic already had, in order, each with the original's position.
    repeats: Vec<(u32, TopicPosition)>,
    /// The answer to an outbox.
    pub(crate) receipt: Receipt,
}

impl Appended {
    pub(crate) fn is_repeat(&self, index: u32) -> bool {
        let found = self
            .repeats
            .binary_search_by_key(&index, |(repeated, _)| *repeated);
        found.is_ok()
    }

    pub(crate) fn position(&self, index: u32) -> TopicPosition {
        match self
            .repeats
            .binary_search_by_key(&index, |(repeated, _)| *repeated)
        {
            Ok(at) => self.repeats[at].1,
            Err(before) => TopicPosition {
                offset: self.first.offset + u64::from(index) - before as u64,
                ..self.first
            },
        }
    }
}

/// Why no message of a batch was stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Declined {
    /// The cause passes by itself.
    Later(String),
    Full(String),
    /// The layout is new. Lists the known layouts, each with whether the topic still holds messages of it.
    Unregistered(Vec<(Layout, bool)>),
    Invalid(String),
}

impl Declined {
    pub(crate) fn undeclared() -> Self {
        Self::Later("the leader has not set the topic's limits yet".into())
    }
}

impl Command for Append {
    const NAME: &'static str = "topic.append";
    type Output = Result<Appended, Declined>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        log.begin(ctx);
        let Some((envelope, _)) = &self.delivery else {
            return self.store(log, ctx);
        };
        let link = log.inbox.receipt(&envelope.link).progress;
        if link.position == envelope.after && link.block.is_none() {
            self.store(log, ctx)?;
            log.inbox.accept(envelope);
            log.senders
                .insert(Origin::link_of(&envelope.link), self.sender);
        }
        Ok(Appended {
            receipt: log.inbox.receipt(&envelope.link),
            ..Appended::default()
        })
    }
}

impl Append {
    fn store(&self, log: &mut Log, ctx: &Ctx) -> Result<Appended, Declined> {
        let mut fresh = BTreeMap::new();
        let mut repeated = Vec::new();
        for (&index, &key) in &self.once {
            if log.once.get(&key).is_some() || fresh.contains_key(&key) {
                repeated.push(index);
            } else {
                fresh.insert(
                    key,
                    log.end.offset + u64::from(index) + 1 - repeated.len() as u64,
                );
            }
        }
        let mut block = self.block(log, ctx, &repeated)?;
        // Even a full topic answers a repetition.
        if block.count > 0 || repeated.is_empty() {
            check_pace(log, !fresh.is_empty())?;
        }
        block.hash = block.digest();
        let first = block.position(log.end.offset + 1);
        if block.count > 0 {
            let kept_layouts = admit_layout(log, self.layout, self.registration.as_ref())?;
            if !log.trim(0, block.size()) {
                log.refused_bytes = block.size();
                let (offset, kind, name) = log.slowest().unwrap_or_default();
                return Err(Declined::Full(format!(
                    "the {kind} `{name}` still needs offset {}",
                    offset + 1
                )));
            }
            register_layout(log, kept_layouts, self.registration.as_ref());
            for (key, offset) in fresh {
                log.once.insert(key, block.position(offset), log.clock.now);
            }
            log.refused_bytes = 0;
            log.push(block);
        }
        let repeats = repeated
            .into_iter()
            .filter_map(|index| Some((index, log.once.get(&self.once[&index])?)));
        Ok(Appended {
            first,
            repeats: repeats.collect(),
            ..Appended::default()
        })
    }

    /// Makes a block of the records whose index is not `repeated`.
    fn block(&self, log: &Log, ctx: &Ctx, repeated: &[u32]) -> Result<Block, Declined> {
        let mut count = 0;
        let mut len = 0;
        let mut kept = Vec::new();
        for (_, bytes) in Record::all(&self.records) {
            if !repeated.is_empty() && repeated.binary_search(&count).is_err() {
                kept.extend_from_slice(bytes);
            }
            count += 1;
            len += bytes.len();
        }
        let has_stamps = self
            .delivery
            .as_ref()
            .is_none_or(|(_, stamps)| stamps.len() == count as usize);
        if len != self.records.len()
            || len > MAX_DATUM + BATCH_BYTES
            || self.once.range(count..).next().is_some()
            || !has_stamps
        {
            return Err(Declined::Invalid("the batch is malformed".into()));
        }
        Ok(Block {
            after: log.end,
            count: count - repeated.len() as u32,
            time: ctx.now_millis().max(log.end_time),
            layout: self.layout,
            origin: self.delivery.as_ref().map(|(envelope, stamps)| Origin {
                link: Origin::link_of(&envelope.link),
                after: envelope.after.number,
                stamps: stamps.clone(),
            }),
            records: if repeated.is_empty() {
                self.records.clone()
            } else {
                kept.into()
            },
            hash: Hash::default(),
        })
    }
}

/// Checks a new layout, and returns the layouts that stay beside it. A known layout is not checked again, so old producers
/// survive a deployment.
pub(super) fn admit_layout(
    log: &Log,
    id: u64,
    registration: Option<&Registration>,
) -> Result<Option<Vec<u64>>, Declined> {
    if log.layouts.contains_key(&id) {
        return Ok(None);
    }
    let is_beside_log = |id| {
        let mut letters = log.shares.values().flat_map(|share| share.letters.values());
        letters.any(|letter| letter.job.layout == id) || log.annex.delayed.has_layout(id)
    };
    let used = log
        .layouts
        .iter()
        .filter(|(id, (_, last))| *last > log.start.offset || is_beside_log(**id));
    let used: Vec<u64> = used.map(|(id, _)| *id).collect();
    let is_sound = |(layout, readable): &&Registration| {
        layout.id() == id && used.iter().all(|id| readable.contains(id))
    };
    let Some((layout, readable)) = registration.filter(is_sound) else {
        let known = log
            .layouts
            .iter()
            .map(|(id, (layout, _))| (layout.clone(), used.contains(id)));
        return Err(Declined::Unregistered(known.collect()));
    };
    let fits = |ids: &Vec<u64>| {
        let kept = log.layouts_where(|id| ids.contains(&id));
        kept.iter()
            .chain([layout])
            .map(|layout| layout.schema.len())
            .sum::<usize>()
            <= MAX_LAYOUT_BYTES
    };
    let kept = [readable.clone(), used].into_iter().find(fits);
    // The text is part of a stored reply and of its digest, so its words cannot change.
    kept.map(Some)
        .ok_or_else(|| Declined::Invalid("the schemas of the retained datums exceed 1 MiB".into()))
}

/// Stores a layout that [`admit_layout`] has found new, and forgets all but the `kept` ones.
pub(super) fn register_layout(
    log: &mut Log,
    kept: Option<Vec<u64>>,
    registration: Option<&Registration>,
) {
    if let Some((kept, (layout, _))) = kept.zip(registration) {
        log.layouts.retain(|id, _| kept.contains(id));
        log.layouts.insert(layout.id(), (layout.clone(), 0));
    }
}

/// Checks that the members keep up with the producers.
pub(crate) fn check_pace(log: &Log, has_keys: bool) -> Result<(), Declined> {
    let why = match &log.stall {
        Some(why) => return Err(Declined::Full(why.clone())),
        None if log.declared.is_none() => return Err(Declined::undeclared()),
        None if log.is_tail_full() => "the members write their segments too slowly",
        None if has_keys && log.once.is_full() => {
            "the topic holds a million keys of `send_once` that are younger than `remember`"
        }
        None => return Ok(()),
    };
    Err(Declined::Later(why.into()))
}
