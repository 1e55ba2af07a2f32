//! The leader's hidden copy of the state, on which it runs each entry before it proposes that entry.
//!
//! Nothing reads a draft, so an entry that never commits leaves no trace. See [`seal`](crate::proto::seal) for the rule.

use std::sync::LazyLock;

use mosaik_base::{error_text::ErrorText, wire};
use tracing::{Dispatch, Event, Metadata, Subscriber, level_filters::LevelFilter, span};

use super::{
    Applier, Entry, FatalError, ItemReply,
    applier::{ApplyError, Judge},
};
use crate::{
    proto::{
        log_id::LogId,
        seal::{Failure, FiredTimer, Outcome},
    },
    snapshot::state_image::StateImage,
};

/// A fork of a replica, which is ahead of the replica by the entries in flight.
#[derive(Debug)]
pub struct Draft(Box<Applier>);

/// Why a draft has not run an entry to its end. The draft is torn afterwards.
#[derive(Debug)]
pub enum DraftError {
    /// A call or a timer has failed. A new draft can run the entry without it.
    Failed(Failure),
    /// No replica could apply the entry.
    Fatal(FatalError),
}

impl Draft {
    /// Copies the state of a replica. An error is the message of a panic in the state's `Clone`.
    pub(crate) fn of(replica: &Applier) -> Result<Self, ErrorText> {
        Ok(Self(Box::new(replica.fork(Judge::Leader)?)))
    }

    /// The last entry that the draft has run.
    pub fn last(&self) -> Option<LogId> {
        self.0.last()
    }

    /// Runs the entry that will get this id, without the calls that are known to fail.
    pub fn run(
        &mut self,
        id: LogId,
        entry: &bytes::Bytes,
        failures: &[Failure],
    ) -> Result<(Outcome, Vec<ItemReply>), DraftError> {
        let applied = wire::sharing(entry, || {
            let entry = Entry::decode(entry);
            let entry = entry.map_err(|error| FatalError::malformed(id.index, &error))?;
            self.0.apply_unlogged(id, entry, failures)
        });
        match applied {
            Ok(replies) => Ok((self.0.outcome(), replies)),
            Err(ApplyError::Failed(failure)) => Err(DraftError::Failed(failure)),
            Err(ApplyError::Fatal(fatal)) => Err(DraftError::Fatal(fatal)),
            Err(ApplyError::Behind(_)) => unreachable!("a draft compares itself with nothing"),
        }
    }

    /// Takes the timers that the last entry has run.
    pub(crate) fn take_fired(&mut self) -> Vec<FiredTimer> {
        self.0.take_fired()
    }

    /// Captures the draft for a snapshot, because no replica could reproduce its last entries.
    pub(crate) fn freeze(&self) -> Option<StateImage> {
        self.0.freeze()
    }

    /// Whether each entry gets a digest of the whole state, so that the group needs no marks.
    pub(crate) fn is_small(&self) -> bool {
        self.0.is_small()
    }
}

/// Runs `work` without its logs and metrics. The leader's draft has already reported the commands of its second run.
pub(super) fn muted<T>(work: impl FnOnce() -> T) -> T {
    // While only one dispatcher is registered, `tracing` would ask this one about a new call site, and disable that
    // site for good. `Dispatch::none()` is not registered.
    static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Silent));
    tracing::dispatcher::with_default(&SILENT, || {
        ::metrics::with_local_recorder(&::metrics::NoopRecorder, work)
    })
}

/// A subscriber that takes nothing. Unlike `NoSubscriber`, it does not raise the most verbose level of the process.
struct Silent;

impl Subscriber for Silent {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        false
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(u64::MAX)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
