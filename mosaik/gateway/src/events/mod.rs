//! Server-sent events.
//!
//! A [`feed`] reads one source for any number of clients. The three kinds of source differ in what a client gets
//! that arrives late, or falls behind:
//!
//! | source | module | such a client |
//! |---|---|---|
//! | a group's events, a durable topic | [`resumable`] | moves to a feed that has its last id |
//! | a collection | [`watch`] | gets the contents from a [`mirror`] |
//! | a volatile topic | [`volatile`] | gets the history from a feed of its own, or a gap if it is behind |

mod feed;
mod frames;
mod mirror;
pub(crate) mod resumable;
pub(crate) mod volatile;
pub(crate) mod watch;

pub(crate) use feed::{Feeds, Subject};
pub(crate) use frames::{CONTENT_TYPE, Ending, Frames, come_again, frame, respond};
