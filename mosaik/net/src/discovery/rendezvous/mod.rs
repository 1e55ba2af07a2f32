//! All ways to find peers: `bootstrap` addresses, the names of `hosts`, `remembered` peers, a `local` directory, the
//! `lan` and the `dht`.
//!
//! Each [`Source`](super::proto::candidates::Source) of addresses is one task, which reports to its
//! [`Finder`]. All addresses go into one table, `proto::candidates`, and the `dialer` dials the
//! peers that the table chooses. Addresses are not trusted: a peer proves during admission that it
//! belongs to the same network.

pub(super) mod bootstrap;
mod cipher;
#[cfg(feature = "dht")]
pub mod dht;
mod dialer;
mod finder;
pub mod hosts;
mod introducers;
#[cfg(feature = "lan")]
pub mod lan;
pub(super) mod local;
pub mod remembered;

pub(super) use dialer::run;
#[allow(
    unused_imports,
    reason = "which sources there are depends on the features"
)]
pub(super) use finder::Finder;
pub(super) use finder::{FIRST_LOOKUP, Rendezvous, SEARCH, SourceStatus, Unreached};
