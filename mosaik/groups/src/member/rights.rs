//! Decides which of the library's guarded commands a peer may submit.

use super::peers::PeerConnection;
use crate::{
    common::right::{GuardedCommand, Right},
    machine::{Item, Machine},
    proto::founding::charter::CharterId,
};

/// The right that an item needs on a node with an operator's secret.
///
/// A batch of several commands with a guarded command needs an operator. After that refusal, a caller sends each of its calls alone.
pub(super) fn needed(item: &Item, guarded: &[GuardedCommand], machine: &Machine) -> Right {
    let Some(batch) = item.batch() else {
        return match item {
            Item::Import(_) => Right::Operator,
            _ => Right::Client,
        };
    };
    let find = |number| guarded.iter().find(|command| command.number == number);
    if batch.count == 1 {
        return first(batch.commands, guarded).map_or(Right::Client, |(command, arguments)| {
            (command.right)(arguments)
        });
    }
    // This member may be unable to decode a batch that the leader can, so the bytes are searched first.
    let appears = |command: &GuardedCommand| {
        let number = command.number.to_le_bytes();
        batch
            .commands
            .windows(number.len())
            .any(|window| window == number)
    };
    if !guarded.iter().any(appears) {
        return Right::Client;
    }
    let mut is_guarded = batch.schema != machine.schema();
    let decoded = machine.check(batch.count, batch.commands, &mut |number| {
        is_guarded |= find(number).is_some()
    });
    match is_guarded || decoded.is_err() {
        true => Right::Operator,
        false => Right::Client,
    }
}

/// Describes an operator's item for the log. Returns `None` for other items, for upkeep and for the holds of backups.
pub(super) fn action(item: &Item, guarded: &[GuardedCommand]) -> Option<String> {
    let Some(batch) = item.batch() else {
        return matches!(item, Item::Import(_)).then(|| "import".into());
    };
    let (command, arguments) = first(batch.commands, guarded)?;
    let action = (command.action)(arguments)?;
    Some(match batch.count {
        0 | 1 => action,
        count => format!("{action}, and {} more", count - 1),
    })
}

/// The first command of a batch, if it is guarded, and the bytes after its number.
fn first<'a>(commands: &'a [u8], guarded: &[GuardedCommand]) -> Option<(GuardedCommand, &'a [u8])> {
    let (number, arguments) = commands.split_first_chunk()?;
    let number = u64::from_le_bytes(*number);
    Some((
        *guarded.iter().find(|command| command.number == number)?,
        arguments,
    ))
}

/// Whether a peer without the operator's secret has a right in the given charter.
pub(super) fn is_granted(
    right: Right,
    conn: &PeerConnection,
    charter_id: CharterId,
    is_member: impl Fn() -> bool,
) -> bool {
    let is_in_memory = |charter: CharterId| {
        charter.began_in_memory() && !conn.admissions.is_on_disk(*charter.as_bytes())
    };
    match right {
        Right::Client => true,
        Right::Member => is_member(),
        Right::VolatileLink(sender) => {
            conn.admissions
                .written_charter(sender)
                .is_some_and(|written| {
                    is_in_memory(charter_id) || is_in_memory(CharterId::from_bytes(written))
                })
        }
        Right::Operator => false,
    }
}
