//! Lets the streams of many groups send their small writes together, over one *shared stream* for each connection.
//!
//! With a stream for each group, a hundred busy groups cost a hundred system calls where one would do. A *channel* is
//! an ordinary stream that has a number, and a second way to the peer. Each of its writes takes one of the two:
//!
//! - A small write becomes a *piece* on the shared stream, which moves to [TCP](super::tcp) when it is busy.
//! - Any other write travels on the channel's own stream, which can move to a socket of its own.
//!
//! Each write names its offset in the channel, and the receiver takes the next bytes from whichever way has them. So a
//! channel delivers every byte in order, or ends. The own stream alone says how it ends, and if the shared stream
//! fails, the connection is closed.
//!
//! Nobody ever waits for the shared stream. A piece needs credit from its channel's reader, and room in the shared
//! stream's window. Without either, the write takes the own stream, and meets the flow control of QUIC there. So a
//! stuck group delays no other, and on a slow link, no small write queues behind the megabytes of another group.
//!
//! Gain in `tests/compare`, row `keyed-100-cpu`: 1,400 µs for a command with channels, and 2,700 without.

mod frame;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../../harnesses/channels.rs"]
mod fuzz;
mod halves;
mod opening;
mod pacing;
mod shared;
mod table;
#[cfg(test)]
mod tests;

pub use opening::Channels;
