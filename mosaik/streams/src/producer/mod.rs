//! The state of the sending side of a topic.
//!
//! - `topic_producer` is the state that a topic's handles share. `budget` decides when their sends yield.
//! - `channels` tracks the consumers, each with a `subscriber_slot`. `closed_producers` remembers earlier epochs.
//! - `opening` keeps the first messages of a fenced producer.
//! - `shares` runs the shares, and `letters` keeps their abandoned jobs. `former_shares` hands shares
//!   on to the next producer.

mod budget;
pub(super) mod channels;
pub(super) mod closed_producers;
pub(super) mod former_shares;
mod letters;
mod opening;
pub(super) mod shares;
pub(super) mod subscriber_slot;
pub(super) mod topic_producer;
