//! Fencing tokens, and which of them can be compared.
//!
//! Each group counts its own tokens, so a greater token of one group doesn't mean that another group's leader is stale.
//! A topic therefore takes the tokens of one *issuer* at a time, and refuses a producer of a second one. That check misses
//! two producers that start at the same moment. So consumers also track the tokens of each issuer separately, and lose no message.

use mosaik_base::compact::VecMap;
use serde::{Deserialize, Serialize};

/// Maximum number of issuers that a consumer remembers. An arbitrary issuer gives way.
const MAX_ISSUERS: usize = 1024;

/// A fencing token with its origin. The default stands for a producer without a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fence {
    pub(crate) token: u64,
    /// Identifies the group or the store. `None` for a token that the program has chosen, which is compared with all others.
    pub(crate) issuer: Option<u64>,
}

impl Fence {
    /// Whether a producer with this token replaces a producer with the `other` token.
    pub(crate) fn outranks(self, other: Self) -> bool {
        self.token > other.token && !self.conflicts_with(other)
    }

    /// Whether the two tokens have different issuers.
    pub(crate) fn conflicts_with(self, other: Self) -> bool {
        matches!((self.issuer, other.issuer), (Some(own), Some(theirs)) if own != theirs)
    }
}

/// The greatest token of each issuer that a consumer knows.
#[derive(Debug, Default)]
pub(crate) struct Fences(VecMap<Option<u64>, u64>);

impl Fences {
    pub(crate) fn raise(&mut self, fence: Fence) {
        if self.0.len() >= MAX_ISSUERS && !self.0.contains_key(&fence.issuer) {
            self.0.pop_first();
        }
        let known = self.0.entry(fence.issuer).or_default();
        *known = fence.token.max(*known);
    }

    /// Whether this token, or a greater one of its issuer, is known.
    pub(crate) fn has(&self, fence: Fence) -> bool {
        self.0.get(&fence.issuer) >= Some(&fence.token)
    }

    pub(crate) fn outrank(&self, other: Fence) -> bool {
        let mut known = self.0.iter();
        known.any(|(&issuer, &token)| Fence { token, issuer }.outranks(other))
    }

    /// Returns one token for a saved position, which has no room for issuers. It is the least of the issuers' tokens, so a
    /// consumer that resumes with it still accepts the current producer of each issuer.
    pub(crate) fn common(&self) -> u64 {
        let issued = self.0.iter().filter(|(issuer, _)| issuer.is_some());
        let least_issued = issued.map(|(_, token)| token).min();
        least_issued.max(self.0.get(&None)).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::{Fence, Fences};

    #[test]
    fn token_outranks_no_other_issuer() {
        let fence = |issuer, token| Fence { token, issuer };
        let mut known = Fences::default();
        for (issuer, token) in [(None, 5), (Some(1), 10), (Some(2), 20), (Some(2), 15)] {
            known.raise(fence(issuer, token));
        }
        for (issuer, token, is_outranked) in [
            (Some(1), 10, false),
            (Some(1), 9, true),
            (Some(2), 15, true),
            (Some(3), 5, false),
            (Some(3), 4, true),
            (None, 19, true),
        ] {
            let found = known.outrank(fence(issuer, token));
            assert_eq!(found, is_outranked, "{token} of {issuer:?}");
        }
        assert_eq!(known.common(), 10);
    }
}
