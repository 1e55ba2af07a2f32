//! A doubly linked list of events, from which the search lifts (removes) and restores operations.
//!
//! Lifting takes constant time, as does restoring in reverse order (Knuth, *Dancing links*, 2000).
//! Lowe (*Testing for linearizability*, 2017) uses this structure for the search of Wing and Gong.

/// An event of the operation with this index. Operations are indexed in invocation order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Invoked(usize),
    Completed(usize),
}

/// An index into the list. The index after the last event is the end sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EventIndex(usize);

/// The events of operations that are not lifted, in the order of their stamps.
#[derive(Debug)]
pub(super) struct List {
    events: Vec<Event>,
    /// The indices of each operation's invocation and completion.
    places: Vec<(usize, usize)>,
    /// Includes the end sentinel, which closes the ring.
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl List {
    /// Builds the list from `(invoked, completed)` timestamps, which are sorted by invocation.
    ///
    /// At equal timestamps, invocations come first, so that the operations count as concurrent.
    pub(super) fn new(intervals: &[(u64, u64)]) -> Self {
        let stamps = intervals.iter().enumerate();
        let mut stamped: Vec<(u64, bool, usize)> = stamps
            .flat_map(|(i, (invoked, completed))| [(*invoked, false, i), (*completed, true, i)])
            .collect();
        stamped.sort_unstable();
        let mut places = vec![(0, 0); intervals.len()];
        let mut events = Vec::with_capacity(stamped.len());
        for (place, (_, completed, operation)) in stamped.into_iter().enumerate() {
            if completed {
                places[operation].1 = place;
                events.push(Event::Completed(operation));
            } else {
                places[operation].0 = place;
                events.push(Event::Invoked(operation));
            }
        }
        let ring = events.len() + 1;
        Self {
            events,
            places,
            next: (1..=ring).map(|place| place % ring).collect(),
            previous: (0..ring).map(|place| (place + ring - 1) % ring).collect(),
        }
    }

    pub(super) fn first(&self) -> EventIndex {
        EventIndex(self.next[self.events.len()])
    }

    pub(super) fn after(&self, place: EventIndex) -> EventIndex {
        EventIndex(self.next[place.0])
    }

    /// Returns `None` at the end of the list.
    pub(super) fn event(&self, place: EventIndex) -> Option<Event> {
        self.events.get(place.0).copied()
    }

    pub(super) fn invocation(&self, operation: usize) -> EventIndex {
        EventIndex(self.places[operation].0)
    }

    /// Unlinks both events of an operation.
    pub(super) fn lift(&mut self, operation: usize) {
        let (invoked, completed) = self.places[operation];
        self.unlink(invoked);
        self.unlink(completed);
    }

    /// Restores a lifted operation. Operations must be restored in reverse order of lifting.
    pub(super) fn put_back(&mut self, operation: usize) {
        let (invoked, completed) = self.places[operation];
        self.relink(completed);
        self.relink(invoked);
    }

    fn unlink(&mut self, place: usize) {
        let previous = self.previous[place];
        let next = self.next[place];
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    fn relink(&mut self, place: usize) {
        let previous = self.previous[place];
        let next = self.next[place];
        self.next[previous] = place;
        self.previous[next] = place;
    }
}

#[cfg(test)]
mod tests {
    use super::{Event::*, *};

    fn events(list: &List) -> Vec<Event> {
        let places = std::iter::successors(Some(list.first()), |place| Some(list.after(*place)));
        places.map_while(|place| list.event(place)).collect()
    }

    #[test]
    fn lift_and_put_back_keep_event_order() {
        let mut list = List::new(&[(0, 5), (1, 3), (5, 9)]);
        let all = [
            Invoked(0),
            Invoked(1),
            Completed(1),
            Invoked(2),
            Completed(0),
            Completed(2),
        ];
        assert_eq!(events(&list), all, "at 5 the invocation comes first");
        list.lift(1);
        list.lift(0);
        assert_eq!(events(&list), [Invoked(2), Completed(2)]);
        list.lift(2);
        assert_eq!(events(&list), []);
        for operation in [2, 0, 1] {
            list.put_back(operation);
        }
        assert_eq!(events(&list), all);
        assert_eq!(list.event(list.invocation(2)), Some(Invoked(2)));
    }
}
