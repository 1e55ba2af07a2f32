//! The positions of a key's links at its orderly deletion.
//!
//! The key's directory keeps them. With them, the links continue if the key is created again.

use mosaik_base::wire;
use serde::{Deserialize, Serialize};

use super::{
    inbox::{LinkId, Progress},
    ledger::{Head, Ledger},
    position::Position,
};
use crate::groups::layer::{CharterId, epoch_of_id};

/// The encoding is part of a directory's state. A later version may append fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinalEnds {
    /// The history that has ended.
    charter: u128,
    /// The last delivered message of each outbox and lane that has delivered any.
    sent: Vec<(String, Position)>,
    /// The last applied message of each link in the inbox. The history has applied no later message.
    applied: Vec<(LinkId, Position)>,
}

/// The part of a [`FinalEnds`] that concerns one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinalLink {
    charter: u128,
    /// Set if the deleted history has delivered over an outbox of the link's name.
    sent: Option<Position>,
    applied: Position,
}

/// A directory's knowledge of one key, for one link.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeyRecord {
    /// Whether the key neither exists nor is planned.
    pub(crate) is_unknown: bool,
    /// Whether any history of the key was deleted, in order or by force.
    pub(crate) was_deleted: bool,
    /// The link's end at each orderly deletion.
    pub(crate) ends: Vec<FinalLink>,
}

impl KeyRecord {
    /// Whether this history of the key was deleted in order.
    pub(crate) fn has_ended(&self, charter: u128) -> bool {
        self.ends.iter().any(|end| end.charter == charter)
    }
}

impl FinalEnds {
    pub(crate) fn new(
        charter: [u8; 16],
        heads: impl Iterator<Item = Head>,
        inbox: Vec<(LinkId, Progress)>,
    ) -> Self {
        let used = heads.filter(|head| head.dropped.number > 0);
        let applied = inbox.into_iter();
        Self {
            charter: u128::from_be_bytes(charter),
            sent: used.map(|head| (head.name, head.dropped)).collect(),
            applied: applied
                .map(|(link, progress)| (link, progress.position))
                .collect(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        wire::encode(self).expect("postcard can encode names and numbers")
    }
}

impl FinalLink {
    /// Reads one link from an encoded [`FinalEnds`].
    pub(crate) fn read(encoded: &[u8], link: &LinkId) -> Option<Self> {
        let (ends, _) = wire::decode_first::<FinalEnds>(encoded).ok()?;
        let sent = ends.sent.iter().find(|(outbox, _)| *outbox == link.1);
        let applied = ends.applied.iter().find(|(id, _)| id == link);
        Some(Self {
            charter: ends.charter,
            sent: sent.map(|(_, position)| *position),
            applied: applied
                .map(|(_, position)| position.plain())
                .unwrap_or_default(),
        })
    }
}

/// Whether a sender has begun empty, and has yet to learn of any delivery. Only such a sender can succeed a deleted history.
pub(crate) fn is_fresh(head: &Head) -> bool {
    head.dropped.number == 0 && !head.is_imported && head.former.is_none()
}

/// Whether a receiver is exactly where a deleted history of the sender has left it. It has then applied no later message.
pub(crate) fn has_left_at(of_sender: &[FinalLink], receiver: Position) -> bool {
    of_sender.iter().any(|end| end.sent == Some(receiver))
}

/// The position after which a lane continues with a key that was created again. No history of that key has applied a later message.
///
/// A lane stores a history's charter before it delivers, so only that history can have applied queued messages.
/// A younger history can have got a position from a backup, or from an operator.
pub(crate) fn continuation(of_receiver: &[FinalLink], ledger: &Ledger) -> Option<Position> {
    let offered_to = ledger.head.offered_to?;
    let ends = of_receiver.iter().filter(|end| {
        end.charter == offered_to
            || (rank(end.charter) > rank(offered_to) && end.applied.number > 0)
    });
    let last = ends.max_by_key(|end| rank(end.charter))?;
    ledger.applied(last.applied).map(|_| last.applied)
}

/// The position after which no history of a key has applied a lane's messages. `None` if only an operator can tell.
///
/// `sender` is the running charter of the lane's own group.
pub(crate) fn unapplied_after(
    of_receiver: &KeyRecord,
    ledger: &Ledger,
    sender: [u8; 16],
) -> Option<Position> {
    let head = &ledger.head;
    if head.former.is_some() || ledger.has_inherited(sender) {
        return None;
    }
    let Some(offered_to) = head.offered_to else {
        // Only a lane of mosaik 0.1.3 may have delivered without a charter.
        let mut ends = of_receiver.ends.iter();
        let has_delivered =
            head.dropped.number > 0 || ends.any(|end| ledger.find(end.applied).is_some());
        return (of_receiver.is_unknown && !has_delivered).then_some(head.dropped);
    };
    // Only the served history's own end is a proof. After a restore, another history can end at an earlier position.
    let end = of_receiver
        .ends
        .iter()
        .find(|end| end.charter == offered_to)?;
    ledger.applied(end.applied).map(|_| end.applied)
}

/// The sender's time at the founding of a key's history. `sender` and `hosts` are the times that their clocks show now.
///
/// The charter has the time of one of the hosts. If the sender's clock is ahead, its older messages would seem younger than the key.
/// So the key's age counts, by the host for which the key is youngest. A clock that has yet to reach the charter's time is not the founder's.
pub(crate) fn founded_by_sender(charter: u128, sender: u64, hosts: &[u64]) -> u64 {
    let founded = founded(charter);
    let ages = hosts.iter().filter_map(|clock| clock.checked_sub(founded));
    let by_age = ages.min().map(|age| sender.saturating_sub(age));
    by_age.unwrap_or(0).max(founded)
}

/// The last queued message from before a [founding](founded_by_sender). That message may be meant for a deleted history.
///
/// The times come from different clocks, so no proof that a message was applied or unapplied rests on them.
pub(crate) fn last_before(founded: u64, ledger: &Ledger) -> Option<Position> {
    let older = ledger.marks.iter().take_while(|mark| mark.sent < founded);
    older.last().map(|mark| mark.position)
}

/// The youngest deleted history that has applied a message of the link.
pub(crate) fn last_served(of_receiver: &[FinalLink]) -> Option<u128> {
    let served = of_receiver.iter().filter(|end| end.applied.number > 0);
    served
        .map(|end| end.charter)
        .max_by_key(|charter| rank(*charter))
}

/// Orders charters by their founding. Within one second, the ids themselves have a random order.
fn rank(charter: u128) -> (u64, u128) {
    (founded(charter), charter)
}

/// In milliseconds since 1970.
fn founded(charter: u128) -> u64 {
    epoch_of_id(CharterId::from_bytes(charter.to_be_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbox::state::ledger::Mark;

    fn position(number: u64) -> Position {
        Position {
            number,
            stamp: number.into(),
        }
    }

    fn link(outbox: &str) -> LinkId {
        ("sender".into(), outbox.into())
    }

    #[test]
    fn founding_is_dated_by_the_age_of_the_key() {
        // A charter id that an earlier version has stored counts its first four bytes as milliseconds.
        let charter = 1000 << 96;
        for (sender, hosts, expected) in [
            (1050, &[][..], 1000),
            (1050, &[1050, 1052], 1000),
            (9050, &[1050], 9000),
            (9050, &[9050, 1050], 9000),
            // The slow clock is not the founder's.
            (1050, &[1050, 20], 1000),
            (50, &[1050], 1000),
        ] {
            let found = founded_by_sender(charter, sender, hosts);
            assert_eq!(found, expected, "{sender} {hosts:?}");
        }
    }

    #[test]
    fn link_is_read_from_the_record_of_its_key() {
        let head = Head {
            name: "wires/2".into(),
            dropped: position(4),
            ..Head::default()
        };
        let progress = Progress {
            position: position(7),
            ..Progress::default()
        };
        let inbox = vec![(link("orders/1"), progress)];
        let encoded = FinalEnds::new([1; 16], [head].into_iter(), inbox).encode();
        let read = |outbox| FinalLink::read(&encoded, &link(outbox)).unwrap();
        assert_eq!(read("orders/1").applied, position(7));
        assert_eq!(read("wires/2").applied, position(0));
        assert!(has_left_at(&[read("wires/2")], position(4)));
        assert!(!has_left_at(&[read("wires/2")], position(3)));
        assert!(!has_left_at(&[read("orders/1")], position(4)));
        assert_eq!(FinalLink::read(&[], &link("orders/1")), None);
    }

    #[test]
    fn lane_continues_only_after_the_history_that_it_has_served() {
        for (dropped, ends, expected) in [
            (2, vec![], None),
            (2, vec![(5, 2)], Some(2)),
            (2, vec![(4, 2), (5, 3)], Some(3)),
            (0, vec![(5, 0)], Some(0)),
            // The served history was deleted by force, and may have applied more.
            (2, vec![(4, 2)], None),
            (0, vec![(6, 0)], None),
            // A younger history has come and gone without a delivery.
            (2, vec![(5, 2), (6, 0)], Some(2)),
            // The key was restored before its deletion.
            (2, vec![(6, 2)], Some(2)),
            (2, vec![(5, 2), (6, 1)], None),
            (2, vec![(5, 9)], None),
        ] {
            let mut ledger = Ledger::default();
            ledger.head.offered_to = Some(5);
            ledger.head.dropped = position(dropped);
            ledger.marks.extend((dropped + 1..=4).map(|number| Mark {
                position: position(number),
                sent: 0,
            }));
            let ends = Vec::from_iter(ends.into_iter().map(|(charter, number)| FinalLink {
                charter,
                sent: None,
                applied: position(number),
            }));
            let found = continuation(&ends, &ledger);
            assert_eq!(found, expected.map(position), "{dropped} {ends:?}");
        }
    }
}
