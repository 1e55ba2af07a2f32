//! Watches: the changes of a key, a range or a whole collection, from a cursor that any member can continue.
//!
//! A watcher asks for one page after another, and each [request](message::Request) says where the last page has
//! ended. The replica looks for matching changes in its [feed](super::feed). If there are none, it holds the request
//! among its [`waiters`], and answers as soon as a change matches. So a member remembers nothing between two
//! requests, and a client can send the next request to any other member.
//!
//! If the feed no longer has the changes, the replica answers with a reset, which lists the matching items. Only
//! a reset of several pages ties the watcher to one member, because it is a [reading](super::reading) of one moment.
//!
//! A handle with a replica runs the same code as a member that [serves](serve) a client, without the network.

mod handles;
mod kinds;
pub(crate) mod message;
pub(super) mod repairs;
pub(super) mod serve;
pub(super) mod stream;
pub(super) mod waiters;

pub use handles::prefix;
pub use stream::{Change, Watch};
