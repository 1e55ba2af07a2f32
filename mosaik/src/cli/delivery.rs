//! Tracks which published lines reached enough consumers and which are lost.

use mosaik_base::compact::Order as _;
use mosaik_streams::ReceivedRange;

/// The delivery state of a sequence of lines. Each line must reach `needed` consumers.
#[derive(Debug)]
pub(super) struct Delivery {
    needed: usize,
    /// All lines before this index have arrived or are lost.
    settled: u64,
    lost: u64,
}

impl Delivery {
    pub(super) fn new(needed: usize) -> Self {
        Self {
            needed,
            settled: 0,
            lost: 0,
        }
    }

    /// The number of leading lines that have arrived or are lost.
    pub(super) fn settled(&self) -> u64 {
        self.settled
    }

    pub(super) fn lost(&self) -> u64 {
        self.lost
    }

    /// Updates the state of the first `sent` lines from the consumers' positions. Returns the newly
    /// lost lines as inclusive ranges, numbered from one.
    pub(super) fn settle(&mut self, sent: u64, places: &[ReceivedRange]) -> Vec<(u64, u64)> {
        let mut lost: Vec<(u64, u64)> = Vec::new();
        while self.settled < sent {
            let line = self.settled;
            let begun = || places.iter().filter(|place| place.first <= line);
            let mut received: Vec<_> = begun().map(|place| place.received).collect();
            received.order_by(|a, b| b.cmp(a));
            match received.get(self.needed - 1) {
                Some(received) if *received > line => {
                    self.settled = (*received).min(sent);
                    continue;
                }
                _ => {}
            }
            let may_come = begun().filter(|place| place.open || place.received > line);
            if may_come.count() >= self.needed {
                break;
            }
            // Lines are lost up to the next position where a consumer joined or ended.
            let later = places
                .iter()
                .flat_map(|place| [place.first, place.received]);
            let later = later.filter(|at| *at > line).min();
            self.settled = later.unwrap_or(sent).min(sent);
            self.lost += self.settled - line;
            match lost.last_mut() {
                Some((_, last)) if *last == line => *last = self.settled,
                _ => lost.push((line + 1, self.settled)),
            }
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(first: u64, received: u64, open: bool) -> ReceivedRange {
        ReceivedRange {
            first,
            received,
            open,
        }
    }

    #[track_caller]
    fn check(
        needed: usize,
        sent: u64,
        places: &[ReceivedRange],
        settled: u64,
        lost: &[(u64, u64)],
    ) {
        let mut delivery = Delivery::new(needed);
        assert_eq!(delivery.settle(sent, places), lost);
        assert_eq!(delivery.settled(), settled);
        let total: u64 = lost.iter().map(|(first, last)| last + 1 - first).sum();
        assert_eq!(delivery.lost(), total);
    }

    #[test]
    fn open_consumer_may_still_receive() {
        check(1, 10, &[place(0, 4, true)], 4, &[]);
        check(1, 10, &[place(0, 10, true)], 10, &[]);
        check(2, 10, &[place(0, 10, true), place(0, 3, true)], 3, &[]);
    }

    #[test]
    fn closed_consumer_counts_for_received_lines() {
        check(1, 10, &[place(0, 10, false)], 10, &[]);
        check(1, 10, &[place(0, 4, false)], 10, &[(5, 10)]);
        check(1, 10, &[], 10, &[(1, 10)]);
    }

    #[test]
    fn any_consumer_counts_toward_delivery() {
        let spectator = place(0, 3, false);
        check(1, 10, &[place(0, 10, true), spectator], 10, &[]);
        check(1, 10, &[place(0, 4, false), place(4, 9, true)], 9, &[]);
        check(
            1,
            10,
            &[place(0, 4, false), place(6, 9, true)],
            9,
            &[(5, 6)],
        );
        let two = [place(0, 10, true), place(0, 4, false), place(6, 10, true)];
        check(2, 10, &two, 10, &[(5, 6)]);
    }

    #[test]
    fn lines_are_lost_once() {
        let mut delivery = Delivery::new(1);
        let dead = place(0, 4, false);
        assert_eq!(delivery.settle(10, &[dead]), [(5, 10)]);
        assert_eq!(delivery.settle(10, &[dead]), []);
        assert_eq!(delivery.settle(12, &[dead, place(10, 12, true)]), []);
        assert_eq!((delivery.settled(), delivery.lost()), (12, 6));
    }
}
