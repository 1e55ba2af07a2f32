//! Version stamps, which identify every write to a store.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de};

/// The version stamp of one written value or one change to a collection. Stamps are never reused,
/// so an equal stamp means an unchanged value.
#[derive(
    Copy, Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Stamp(u64);

impl Stamp {
    /// A sentinel below all issued stamps.
    pub(crate) const NEVER: Self = Self(0);
    /// The first stamp that a store issues.
    pub(crate) const FIRST: Self = Self(1);
    /// A sentinel that no stamp exceeds.
    pub(crate) const MAX: Self = Self(u64::MAX);
}

/// Identifies the history in which stamps were issued.
///
/// After a group is founded again or its state is imported, the group may reissue a stamp for a
/// different value. Any comparison of stamps from different times must therefore compare their
/// origins too.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The charter id of the group that issues the stamps.
    #[serde(deserialize_with = "deserialize_epoch")]
    epoch: [u8; 16],
    /// The log index at which the state was imported, or 0 if it was not imported.
    imported: u64,
}

impl Origin {
    /// Marks an exported state whose leases count from uptime 0. An import replaces the origin.
    pub(crate) const EXPORTED: Self = Self::imported([0; 16], u64::MAX);

    /// The origin of a state that was built under this charter id.
    pub(crate) const fn of(epoch: [u8; 16]) -> Self {
        Self::imported(epoch, 0)
    }

    /// The origin of a state that was imported at log index `index` under this charter id.
    pub(crate) const fn imported(epoch: [u8; 16], index: u64) -> Self {
        Self {
            epoch,
            imported: index,
        }
    }

    /// The charter id.
    pub(crate) fn epoch(&self) -> [u8; 16] {
        self.epoch
    }
}

/// Decodes an array in a loop. serde unrolls the loop, for each deserializer in each user's crate.
fn deserialize_epoch<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 16], D::Error> {
    struct Epoch;

    impl<'de> de::Visitor<'de> for Epoch {
        type Value = [u8; 16];

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array of length 16")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, mut bytes: A) -> Result<[u8; 16], A::Error> {
            let mut epoch = [0; 16];
            for (at, byte) in epoch.iter_mut().enumerate() {
                match bytes.next_element()? {
                    Some(read) => *byte = read,
                    None => return Err(de::Error::invalid_length(at, &self)),
                }
            }
            Ok(epoch)
        }
    }
    deserializer.deserialize_tuple(16, Epoch)
}

/// A version stamp together with its origin.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub(crate) origin: Origin,
    pub(crate) stamp: Stamp,
}

impl Mark {
    /// A mark that no value has.
    pub(crate) const NEVER: Self = Self {
        origin: Origin::of([0; 16]),
        stamp: Stamp::NEVER,
    };
}

/// The time of a command on both clocks of its group, in milliseconds.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moment {
    /// Time since the Unix epoch. This clock never goes back and ignores wall-clock jumps.
    pub(crate) clock: u64,
    /// Total time during which the group had a leader. This clock never runs faster than real time.
    pub(crate) uptime: u64,
}

/// Issues version stamps and holds the current command's time. All collections of a store share one
/// instance, which is part of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(Origin, u64)", into = "(Origin, u64)")]
pub struct Stamps {
    origin: Origin,
    next: u64,
    /// The time of the current command. Every command sets this field.
    now: Moment,
}

/// A decoded stamp counter must be below this limit, so that the remaining stamps never run out in
/// practice.
const MAX_ISSUED: u64 = 1 << 63;

impl Stamps {
    /// Starts issuing stamps after `last`.
    pub(crate) fn behind(last: Stamp) -> Self {
        Self {
            origin: Origin::default(),
            next: last.0.saturating_add(1),
            now: Moment::default(),
        }
    }

    pub(crate) fn origin(&self) -> Origin {
        self.origin
    }

    /// Changes the origin without resetting the counter.
    pub(crate) fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
    }

    /// Starts a command at time `now`.
    pub(crate) fn begin(&mut self, now: Moment) {
        self.now = now;
    }

    /// The time of the current command.
    pub(crate) fn now(&self) -> Moment {
        self.now
    }

    /// Pairs `stamp` with the current origin.
    pub(crate) fn mark(&self, stamp: Stamp) -> Mark {
        let origin = self.origin;
        Mark { origin, stamp }
    }

    /// Issues a new stamp.
    pub(crate) fn take(&mut self) -> Stamp {
        let stamp = Stamp(self.next);
        self.next = self.next.saturating_add(1);
        stamp
    }

    /// A number that grows with each issued stamp.
    pub(crate) fn issued(&self) -> u64 {
        self.next
    }

    /// Whether `stamp` was already issued or is [`Stamp::NEVER`].
    pub(crate) fn has_issued(&self, stamp: Stamp) -> bool {
        stamp.0 < self.next
    }
}

impl Default for Stamps {
    fn default() -> Self {
        Self::behind(Stamp::NEVER)
    }
}

impl From<Stamps> for (Origin, u64) {
    fn from(stamps: Stamps) -> Self {
        (stamps.origin, stamps.next)
    }
}

impl TryFrom<(Origin, u64)> for Stamps {
    type Error = InvalidStampCounter;

    fn try_from((origin, next): (Origin, u64)) -> Result<Self, InvalidStampCounter> {
        if (1..MAX_ISSUED).contains(&next) {
            let now = Moment::default();
            Ok(Self { origin, next, now })
        } else {
            Err(InvalidStampCounter { next })
        }
    }
}

/// A decoded stamp counter is out of range. The snapshot is corrupt and must be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stamp counter {next} is out of range")]
pub struct InvalidStampCounter {
    next: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::state::testing::{decode, encode};

    #[test]
    fn decoded_counter_continues_sequence() {
        let mut stamps = Stamps::default();
        stamps.set_origin(Origin::of([3; 16]));
        assert!(stamps.has_issued(Stamp::NEVER));
        let first = stamps.take();
        assert!(first > Stamp::NEVER && stamps.has_issued(first));
        let mut decoded: Stamps = decode(&encode(&stamps)).unwrap();
        assert_eq!(decoded, stamps);
        let second = decoded.take();
        assert!(second > first && !stamps.has_issued(second));
    }

    #[test]
    fn out_of_range_counter_is_rejected() {
        for (next, should_decode) in [
            (0, false),
            (1, true),
            (MAX_ISSUED - 1, true),
            (MAX_ISSUED, false),
            (u64::MAX, false),
        ] {
            assert_eq!(
                Stamps::try_from((Origin::default(), next)).is_ok(),
                should_decode,
                "{next}"
            );
        }
    }
}
