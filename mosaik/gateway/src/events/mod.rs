//! Server-sent events.
//!
//! A [`feed`] reads one source for any number of clients. The two kinds of source differ in what a client gets
//! that arrives late, or falls behind:
//!
//! | source | module | such a client |
//! |---|---|---|
//! | a group's events, a durable topic | [`resumable`] | moves to a feed that has its last id |
//! | a volatile topic | [`volatile`] | gets the history from a feed of its own, or a gap if it is behind |
//!
//! The clients of a collection share no feed, because each has a [`watch`] of its own.

mod feed;
mod frames;
pub(crate) mod resumable;
pub(crate) mod volatile;
pub(crate) mod watch;

pub(crate) use feed::{Feeds, Subject};
pub(crate) use frames::{CONTENT_TYPE, Ending, Frames, come_again, frame, respond};
