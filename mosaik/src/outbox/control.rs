//! Applies orders to the fields of a state, and answers the queries about them.

use std::any::Any;

use mosaik_base::id::keyed::group_name;
use tracing::warn;

use super::{
    failure::give_up,
    fields::{Fields, OutboxField},
    message::{Change, Holding, Listed, Listing, Order, Page, Read, TO_KEYS},
    state::{
        lanes::{lane_name, split_lane},
        ledger::{Head, Lease},
        queue::Queue,
        retries::GivenUp,
    },
};
use crate::groups::Ctx;

/// A page takes no further message once it has this size: 1 MiB.
const PAGE_BYTES: usize = 1024 * 1024;
/// From this encoded size on, the JSON of a message would stall the group: 4 MiB.
const UNPRINTABLE: usize = 4 << 20;
/// The most messages in a page.
const PAGE_MESSAGES: usize = 1000;

/// Returns whether the order took effect.
pub(super) fn apply(fields: &Fields, state: &mut dyn Any, ctx: &Ctx, order: Order) -> bool {
    let settings = ctx.settings();
    let inbox = fields.inbox.as_ref();
    match order {
        Order::Outbox(name, what) => {
            let (name, key) = split_lane(&name);
            let outbox = fields.named(state, name);
            // An effect with `otherwise` has a `then`, and a lane drops its messages. So only an operator removes them in this way.
            if let (Change::Remove(positions), Some(outbox)) = (&what, outbox)
                && let Some(otherwise) = outbox.otherwise(settings)
            {
                let mut has_any = false;
                for position in positions {
                    let skipped = (*position, GivenUp::Skipped);
                    has_any |= give_up(outbox, key, otherwise, state, ctx, skipped, None);
                }
                return has_any;
            }
            if matches!(what, Change::Remove(_))
                && outbox.is_some_and(|outbox| outbox.otherwise.is_some())
            {
                warn!(
                    outbox = name,
                    "messages are removed without their `otherwise`, which applies only from the switch"
                );
            }
            let Some(key) = key else {
                let queue = outbox.and_then(|outbox| outbox.field.open(state, settings));
                return queue.is_some_and(|queue| change(queue, ctx, what));
            };
            let lanes = outbox.and_then(|outbox| outbox.lanes.as_ref()?.open(state, settings));
            lanes.is_some_and(|lanes| lanes.change(key, Box::new(|lane| change(lane, ctx, what))))
        }
        Order::Holds(holding) => {
            let mut has_all = true;
            for outbox in fields.outboxes.iter().filter(|outbox| outbox.is_link()) {
                outbox.each_head(state, settings, |head| {
                    has_all &= hold(head, holding, ctx.index())
                });
            }
            has_all
        }
        Order::Relocate { link, from, to } => {
            let inbox = inbox.and_then(|field| field.open(state, settings));
            inbox.is_some_and(|inbox| inbox.relocate(link, from, to))
        }
        Order::Refuse(groups) => {
            let Some(inbox) = inbox.and_then(|field| field.open(state, settings)) else {
                return false;
            };
            inbox.refusal = groups;
            true
        }
    }
}

/// See [`Fields::has_stray`].
pub(super) fn is_stray(fields: &Fields, state: &dyn Any, order: &Order) -> bool {
    match order {
        Order::Outbox(name, Change::Remove(positions)) => {
            fields.has_stray(state, name, &mut positions.iter().copied())
        }
        Order::Outbox(name, Change::Keep(outputs, _)) => fields.has_stray(
            state,
            name,
            &mut outputs.iter().map(|output| output.position),
        ),
        _ => false,
    }
}

fn change(queue: &mut dyn Queue, ctx: &Ctx, change: Change) -> bool {
    let ledger = queue.ledger_mut();
    match change {
        Change::Address(receiver) => {
            ledger.head.address(receiver);
            if ledger.head.last.number == 0 {
                // An unused outbox can change its receiver freely.
                ledger.head.former = None;
            }
            ledger.head.enter(ctx.charter_id());
        }
        Change::Offer { charter, is_blank } => ledger.head.offer(charter, is_blank),
        Change::Confirm(to) => {
            return ledger.head.receiver == to && ledger.head.former.take().is_some();
        }
        // A link orders this once a majority of the receiver's voters have applied the position.
        // Its stamp covers all earlier messages, so a position of another history drops nothing.
        Change::Drop(position) => {
            // The receiver's backup may lack these messages, so the sender's backup must have them.
            if ledger.head.is_held() {
                return false;
            }
            let Some(count) = ledger.applied(position) else {
                return false;
            };
            ledger.head.dropped = position;
            ledger.head.first_inherited = None;
            for _ in 0..count {
                queue.remove(0);
            }
            debug_assert!(
                queue.ledger().find(position).is_none(),
                "a dropped message is still queued"
            );
            debug_assert_eq!(
                queue.ledger().count_before(position.number),
                0,
                "a message before the dropped position is still queued"
            );
        }
        // The leader orders this after the effects have succeeded, and an operator to give messages up.
        // A position has a stamp, so a late or repeated order removes no other message.
        Change::Remove(positions) => {
            let mut has_any = false;
            for position in positions {
                if let Some(at) = queue.ledger().find(position) {
                    queue.remove(at);
                    queue.ledger_mut().head.unblock(position.number);
                    has_any = true;
                }
            }
            return has_any;
        }
        Change::Keep(outputs, mut block) => {
            for output in outputs {
                let position = output.position;
                if ledger.find(position).is_none() {
                    continue;
                }
                ledger.kept.retain(|kept| kept.position != position);
                ledger.kept.push(output);
                if let Some(block) = block.take_if(|block| block.number == position.number) {
                    ledger.head.block.get_or_insert(block);
                }
            }
        }
        Change::Retry(number) => return ledger.head.unblock(number),
    }
    true
}

fn hold(head: &mut Head, holding: Holding, renewed: u64) -> bool {
    match holding {
        Holding::Take(id) => head.hold(Lease { id, renewed }),
        Holding::Renew(id) => head.release(id) && head.hold(Lease { id, renewed }),
        Holding::Release(id) => head.release(id),
        Holding::Lapse(lease) => head.holds.contains(&lease) && head.release(lease.id),
        Holding::EndRestore => std::mem::take(&mut head.is_restoring),
    }
}

pub(super) fn list(fields: &Fields, state: &dyn Any) -> Listing {
    let outboxes = fields.outboxes.iter().flat_map(|outbox| {
        outbox.queues(state).map(move |(key, queue)| Listed {
            head: shown(outbox, state, key),
            is_link: outbox.is_link(),
            backlog: queue.ledger().marks.len() as u64,
            oldest: queue.ledger().marks.front().copied(),
        })
    });
    Listing {
        outboxes: outboxes.collect(),
        inbox: fields
            .inbox
            .iter()
            .flat_map(|field| field.of(state).links.clone())
            .collect(),
    }
}

pub(super) fn read(fields: &Fields, state: &dyn Any, read: &Read) -> Page {
    let (name, key) = split_lane(&read.outbox);
    let outbox = fields.named_or_unused(state, name)?;
    let head = shown(outbox, state, key);
    let Some(queue) = outbox.queue(state, key) else {
        // After a restore, a receiver may know a lane that has not begun here.
        return outbox.lanes.as_ref().map(|_| (head, Vec::new()));
    };
    let ledger = queue.ledger();
    let mut messages = Vec::new();
    let mut bytes = 0;
    let indices = ledger.count_before(read.from)..ledger.marks.len();
    for at in indices.take(PAGE_MESSAGES.min(read.most as usize)) {
        let mut json = match read.wants_values.then(|| queue.size_of(at)) {
            Some(size @ UNPRINTABLE..) => format!(r#""{size} bytes, too large to print""#),
            Some(_) => queue.json(at),
            None => String::new(),
        };
        if json.len() > PAGE_BYTES {
            let start = &json[..json.floor_char_boundary(PAGE_BYTES)];
            json = serde_json::Value::from(format!("{} bytes, which begin: {start}", json.len()))
                .to_string();
        }
        bytes += json.len();
        messages.push((ledger.marks[at], json));
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Some((head, messages))
}

/// The head of an outbox or of a lane, with the names that operators see.
fn shown(outbox: &OutboxField, state: &dyn Any, key: Option<&str>) -> Head {
    let name = outbox.name(state);
    let trunk = &outbox.field.of(state).ledger().head;
    let queue = outbox.queue(state, key);
    let mut head = queue.map_or_else(|| trunk.of_new_lane(), |queue| queue.ledger().head.clone());
    head.name = key.map_or_else(|| name.into(), |key| lane_name(name, key));
    match key {
        Some(key) if head.receiver.is_empty() && !trunk.receiver.is_empty() => {
            head.receiver = group_name(&trunk.receiver, key)
        }
        None if outbox.lanes.is_some() => {
            head.receiver = TO_KEYS.into();
            head.former = None;
        }
        _ => {}
    }
    head
}
