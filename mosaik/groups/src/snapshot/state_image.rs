//! A copy of a replica's state, from which the [store](super::store) writes a snapshot.
//!
//! The copy brings its own encoder and its own check, so this folder needs to know nothing about the state.

use std::{fmt, io};

use bytes::Bytes;
use mosaik_base::wire::Window;

use crate::proto::{journal::SavedEvents, log_id::LogId};

/// Writes a captured state. May be called repeatedly.
pub(crate) type Encode = Box<dyn Fn(&mut dyn io::Write) -> io::Result<()> + Send>;
/// Fails unless this program can restore the bytes that an [`Encode`] wrote.
type Verify = Box<dyn FnOnce(Window<'_>) -> io::Result<()> + Send>;

/// A captured state that can be encoded later.
pub struct StateImage {
    /// The last applied entry.
    pub last: LogId,
    /// The last applied membership in its log encoding, or empty if there is none.
    pub membership: Bytes,
    /// The entry that holds `membership`.
    pub(crate) membership_at: Option<LogId>,
    /// Writes the replicated metadata, followed by the user's state.
    pub(crate) encode: Encode,
    pub(crate) read_back: Verify,
    /// The events of the last entries, if the program declares events.
    pub events: Option<SavedEvents>,
}

impl fmt::Debug for StateImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StateImage").field(&self.last).finish()
    }
}
