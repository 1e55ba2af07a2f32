//! The two encodings in which outboxes and inboxes store data in fields that were meant for something else.
//!
//! [`failures`] stores the failed tries of effects, and [`gaps`] stores the gaps of a link. Neither may
//! change, and no further one may be added. Their headers say why.

pub(crate) mod failures;
pub(crate) mod gaps;
