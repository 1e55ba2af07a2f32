//! The tickets that are required, and whether a peer carries them.

use std::{
    fmt,
    panic::{self, AssertUnwindSafe},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mosaik_base::rt;

use super::{AccessTicket, Rejection, TicketValidator, Validity};
use crate::discovery::Entry;

/// How often validators with replaceable keys are asked for a change.
const REVISION_INTERVAL: Duration = Duration::from_secs(1);
/// How often a validator is asked for a pending verdict.
pub const PENDING_INTERVAL: Duration = Duration::from_millis(10);

/// The validators of a topic or group. A peer needs a valid ticket for each validator. Default: no
/// validators, so all peers are admitted.
///
/// Two values are equal if they require the same classes in the same order. This equality is used
/// to compare the options of two declarations.
#[derive(Clone, Default)]
pub struct RequiredTickets(pub(super) Vec<Arc<dyn TicketValidator>>);

/// Why a peer may not take part.
///
/// Equality ignores `again`, so that a peer is not notified of the same denial at every check.
#[derive(Clone, Debug)]
pub struct Denial {
    /// The class for which the peer has no valid ticket.
    pub class: String,
    pub why: String,
    /// The earliest time at which one of the peer's tickets may become valid, by its start or by a
    /// new key.
    pub again: Option<SystemTime>,
    /// Whether a ticket is still being verified, so that the denial is not final.
    pub is_pending: bool,
}

impl RequiredTickets {
    /// Creates an empty set of requirements, which admits all peers.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds the requirement of a ticket that `validator` accepts.
    pub fn require(&mut self, validator: impl TicketValidator) {
        self.0.push(Arc::new(validator));
    }

    /// The requirements of both sets.
    #[doc(hidden)]
    pub fn and(&self, other: &Self) -> Self {
        Self([&self.0[..], &other.0].concat())
    }

    /// Whether no ticket is required.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The classes of the tickets, in the order in which they are required.
    pub fn classes(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|validator| validator.class())
    }

    /// Checks the holder's tickets at time `now`. Returns the earliest expiry across classes, or
    /// `None` if unlimited.
    #[doc(hidden)]
    pub fn check(&self, holder: &Entry, now: SystemTime) -> Result<Option<SystemTime>, Denial> {
        let mut end = None;
        for validator in &self.0 {
            let until = check_one(validator.as_ref(), holder, now)?;
            end = end.into_iter().chain(until).min();
        }
        Ok(end)
    }

    #[doc(hidden)]
    pub fn check_now(&self, holder: &Entry) -> Result<Option<SystemTime>, Denial> {
        self.check(holder, now())
    }

    /// A number that changes whenever the keys of a validator change. `None` if no keys can change.
    pub(super) fn revision(&self) -> Option<u64> {
        let revisions = self.0.iter().filter_map(|v| keys_revision(v.as_ref()));
        revisions.reduce(u64::wrapping_add)
    }
}

/// Checks one class. If several tickets are valid, the latest expiry applies.
fn check_one(
    validator: &dyn TicketValidator,
    holder: &Entry,
    now: SystemTime,
) -> Result<Option<SystemTime>, Denial> {
    let class = validator.class();
    let mut denial = Denial {
        class: class.into(),
        why: "it carries none".into(),
        again: None,
        is_pending: false,
    };
    let mut longest: Option<SystemTime> = None;
    for ticket in holder.tickets().iter().filter(|t| t.class == class) {
        match validate(validator, ticket, holder, now) {
            Ok(Validity::Unlimited) => return Ok(None),
            Ok(Validity::Until(end)) => longest = longest.max(Some(end)),
            Err(why) => {
                let again = match why {
                    Rejection::NotYet(begin) => Some(begin),
                    Rejection::Pending => Some(now + PENDING_INTERVAL),
                    _ => None,
                };
                let new_keys = keys_revision(validator).map(|_| now + REVISION_INTERVAL);
                denial.again = [denial.again, again, new_keys].into_iter().flatten().min();
                denial.is_pending |= why == Rejection::Pending;
                denial.why = why.to_string();
            }
        }
    }
    longest.map(Some).ok_or(denial)
}

fn validate(
    validator: &dyn TicketValidator,
    ticket: &AccessTicket,
    holder: &Entry,
    now: SystemTime,
) -> Result<Validity, Rejection> {
    let validated =
        panic::catch_unwind(AssertUnwindSafe(|| validator.validate(ticket, holder, now)));
    match validated {
        Ok(Ok(Validity::Until(end))) if end <= now => Err(Rejection::Expired(end)),
        Ok(validity) => validity,
        Err(_) => Err(Rejection::Invalid("its validator panicked".into())),
    }
}

/// A panic counts as no revision, so that it does not end the task that checks all peers.
fn keys_revision(validator: &dyn TicketValidator) -> Option<u64> {
    panic::catch_unwind(AssertUnwindSafe(|| validator.keys_revision())).unwrap_or(None)
}

/// The time at which to read the revision again.
pub(super) fn next_revision_check() -> SystemTime {
    now() + REVISION_INTERVAL
}

/// The wall clock.
pub(super) fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(rt::unix_millis())
}

/// The wall-clock time remaining until `then`, or zero if it has passed.
pub fn until(then: SystemTime) -> Duration {
    then.duration_since(now()).unwrap_or_default()
}

/// Seconds since 1970.
pub(super) fn unix(time: &SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no valid ticket of class `{}`: {}", self.class, self.why)
    }
}

impl PartialEq for Denial {
    fn eq(&self, other: &Self) -> bool {
        (&self.class, &self.why) == (&other.class, &other.why)
    }
}

impl Eq for Denial {}

impl PartialEq for RequiredTickets {
    fn eq(&self, other: &Self) -> bool {
        self.classes().eq(other.classes())
    }
}

impl Eq for RequiredTickets {}

impl fmt::Debug for RequiredTickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.classes()).finish()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mosaik_base::id::SecretKey;

    use super::*;

    /// Parses a ticket as its expiry in Unix seconds. Zero means unlimited.
    struct Seconds(&'static str);

    impl TicketValidator for Seconds {
        fn class(&self) -> &str {
            self.0
        }

        fn validate(
            &self,
            ticket: &AccessTicket,
            _holder: &Entry,
            now: SystemTime,
        ) -> Result<Validity, Rejection> {
            let text = str::from_utf8(&ticket.data).unwrap();
            assert_ne!(text, "panic", "broken on purpose");
            if let Some(from) = text.strip_prefix("from ") {
                let from = at(from.parse().unwrap());
                return if from > now {
                    Err(Rejection::NotYet(from))
                } else {
                    Ok(Validity::Unlimited)
                };
            }
            match text.parse() {
                Ok(0) => Ok(Validity::Unlimited),
                Ok(end) => Ok(Validity::Until(at(end))),
                Err(_) => Err(Rejection::Invalid("it is no number".into())),
            }
        }
    }

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn holder(tickets: &[(&str, &str)]) -> Entry {
        let ticket = |(class, data): &(&str, &str)| AccessTicket {
            class: (*class).into(),
            data: Bytes::copy_from_slice(data.as_bytes()),
        };
        let key = SecretKey::from_bytes([1; 32]);
        Entry::carrying(tickets.iter().map(ticket).collect(), &key)
    }

    fn required(classes: &[&'static str]) -> RequiredTickets {
        let mut required = RequiredTickets::new();
        for class in classes {
            required.require(Seconds(class));
        }
        required
    }

    #[test]
    fn all_classes_required_earliest_expiry_applies() {
        let both = required(&["a", "b"]);
        let check = |tickets: &[(&str, &str)]| both.check(&holder(tickets), at(100));
        assert_eq!(check(&[("a", "200"), ("b", "150")]), Ok(Some(at(150))));
        assert_eq!(check(&[("a", "0"), ("b", "0")]), Ok(None));
        assert_eq!(check(&[("b", "0"), ("a", "120")]), Ok(Some(at(120))));
        let missing = check(&[("a", "200"), ("c", "0")]).unwrap_err();
        assert_eq!(
            missing.to_string(),
            "no valid ticket of class `b`: it carries none"
        );
        let nobody = required(&[]);
        assert_eq!(nobody.check(&holder(&[]), at(100)), Ok(None));
    }

    #[test]
    fn longest_valid_ticket_of_class_applies() {
        let one = required(&["a"]);
        let check = |tickets: &[(&str, &str)]| one.check(&holder(tickets), at(100));
        assert_eq!(check(&[("a", "110"), ("a", "130")]), Ok(Some(at(130))));
        assert_eq!(check(&[("a", "x"), ("a", "130")]), Ok(Some(at(130))));
        assert_eq!(check(&[("a", "130"), ("a", "0")]), Ok(None));
    }

    #[test]
    fn expired_or_future_ticket_reports_time() {
        let one = required(&["a"]);
        let check = |tickets: &[(&str, &str)], now| one.check(&holder(tickets), at(now));
        // A ticket is already invalid at its exact expiry time.
        let ended = check(&[("a", "100")], 100).unwrap_err();
        assert_eq!(ended.why, "it expired at 100 (Unix time)");
        assert_eq!(ended.again, None);
        let soon = check(&[("a", "from 150"), ("a", "from 130")], 100).unwrap_err();
        assert_eq!(soon.again, Some(at(130)));
        assert_eq!(check(&[("a", "from 150")], 150), Ok(None));
    }

    #[test]
    fn validator_panic_rejects_ticket() {
        let one = required(&["a"]);
        let denial = one.check(&holder(&[("a", "panic")]), at(100)).unwrap_err();
        assert_eq!(denial.why, "its validator panicked");
        assert_eq!(
            one.check(&holder(&[("a", "panic"), ("a", "0")]), at(100)),
            Ok(None)
        );
    }

    #[test]
    fn declarations_are_compared_by_their_classes() {
        assert_eq!(required(&["a", "b"]), required(&["a", "b"]));
        assert_ne!(required(&["a", "b"]), required(&["b", "a"]));
        assert_ne!(required(&["a"]), required(&[]));
        assert_eq!(format!("{:?}", required(&["a"])), r#"["a"]"#);
    }
}
