//! The sending side of a topic.
//!
//! - `handle` is the public `Producer`. `budget` decides when its sends yield.
//! - `topic_producer` is the state that a topic's handles share. `channels` tracks their consumers, each with a
//!   `subscriber_slot`. `closed_producers` remembers earlier epochs.
//! - `serve` runs this end of a subscription.
//! - `shares` runs the shares, and `dead_letters` returns their abandoned jobs. `former_shares` hands shares
//!   on to the next producer.

mod budget;
pub(super) mod channels;
pub(super) mod closed_producers;
pub(super) mod dead_letters;
pub(super) mod former_shares;
pub(super) mod handle;
mod letters;
pub(super) mod serve;
mod shares;
pub(super) mod subscriber_slot;
pub(super) mod topic_producer;
