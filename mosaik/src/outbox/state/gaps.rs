//! The gaps that skipped and returned messages leave in a lane with `otherwise`.
//!
//! A restore of the sender puts such messages back into its lane, and undoes their calls of `otherwise`. The receiver's position
//! would then acknowledge them. So the receiver gets a note of each gap, before the message that follows the gap.
//!
//! An inbox can gain no field. A note is therefore one of the link's [origins](Progress::origins): the stamp of the message
//! after the gap, with the gap's length mixed into its low half.

use std::ops::Range;

use super::{
    inbox::{MAX_ORIGINS, Progress},
    ledger::Ledger,
    position::Position,
};

/// The `first` of an empty batch that notes the gap before the receiver's next message. `None` if no note is missing.
pub(crate) fn missing_note(ledger: &Ledger, receiver: &Progress) -> Option<Position> {
    let next = ledger
        .marks
        .get(ledger.applied(receiver.position)?)?
        .position;
    let length = next.number.checked_sub(receiver.position.number + 1)?;
    let stamp = next.stamp ^ u128::from(length);
    (length > 0 && !receiver.origins.contains(&stamp)).then_some(Position { number: 1, stamp })
}

/// The indices of the oldest queued messages that a lost history of the sender has given up, or may have given up.
pub(crate) fn oldest_restored(ledger: &Ledger, receiver: &Progress) -> Option<Range<usize>> {
    let applied = ledger.applied(receiver.position)?;
    let mut gaps = Vec::new();
    // A gap before the first queued message holds no message any more.
    for (end, mark) in ledger.marks.iter().enumerate().skip(1) {
        let Position { number, stamp } = mark.position;
        let mut notes = receiver.origins.iter();
        if let Some(length) = notes.find_map(|note| u64::try_from(note ^ stamp).ok()) {
            gaps.push(ledger.count_before(number.saturating_sub(length))..end);
        }
    }
    let oldest = gaps.first()?.clone();
    if gaps.len() == MAX_ORIGINS && applied > oldest.end {
        // The receiver has forgotten any earlier gap.
        return Some(0..oldest.end);
    }
    (oldest.start <= applied && !oldest.is_empty()).then_some(oldest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbox::state::ledger::Mark;

    fn position(number: u64) -> Position {
        Position {
            number,
            stamp: u128::from(number) << 64,
        }
    }

    fn ledger(dropped: u64, queued: Range<u64>) -> Ledger {
        let mut ledger = Ledger::default();
        ledger.head.dropped = position(dropped);
        ledger.marks.extend(queued.map(|number| Mark {
            position: position(number),
            sent: 0,
        }));
        ledger
    }

    #[test]
    fn restored_lane_finds_the_messages_of_a_gap() {
        for (delivered, expected) in [
            (&[1, 2, 3][..], None),
            (&[1, 3], Some(1..2)),
            (&[3, 4], Some(0..2)),
            (&[1, 2, 5, 7], Some(2..4)),
            (&[1, 3, 5, 7, 9, 11, 13, 15, 17, 19], Some(0..4)),
        ] {
            let mut receiver = Progress::default();
            for &number in delivered {
                let running = ledger(receiver.position.number, number..30);
                if let Some(note) = missing_note(&running, &receiver) {
                    receiver.origins.insert(0, note.stamp);
                    receiver.origins.truncate(MAX_ORIGINS);
                }
                assert_eq!(missing_note(&running, &receiver), None);
                receiver.position = position(number);
                assert_eq!(oldest_restored(&running, &receiver), None);
            }
            let found = oldest_restored(&ledger(0, 1..30), &receiver);
            assert_eq!(found, expected, "{delivered:?}");
        }
    }
}
