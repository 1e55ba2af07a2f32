//! Tells a deletion which data of a stopped topic may go.

use std::path::PathBuf;

use mosaik_base::id::TOPIC_PREFIX;
use tracing::warn;

use super::files;
use crate::{
    groups::layer::{Appraisal, Appraiser, RestingLog, Unfinished},
    topics::state::log::Log,
};

inventory::submit!(Appraiser {
    prefix: TOPIC_PREFIX,
    appraise: |stored, paths| Box::pin(appraise(stored, paths)),
});

async fn appraise(stored: RestingLog, mut paths: Vec<PathBuf>) -> Appraisal {
    let log = match stored.final_state::<Log>().await {
        Ok(log) if log.pins.is_empty() => log,
        // A backup or a restore has not ended, so these data may have no complete copy.
        Ok(_) => return Appraisal::KEEP_ALL,
        Err(error) => {
            warn!(%error, "the log of a topic cannot be read, so a deletion keeps its data");
            return Appraisal::KEEP_ALL;
        }
    };
    // The operator has ordered the loss of this history only. Damaged and foreign files stay.
    paths.retain(|path| {
        files::is_partial(path) || files::id_of(path).is_some_and(|id| log.knows(id))
    });
    Appraisal {
        // A dead letter has a copy of its message, so it needs no segment.
        keeps_log: log.shares.values().any(|share| !share.letters.is_empty()),
        disposable: paths,
        unfinished: Unfinished {
            jobs: log
                .shares
                .values()
                .map(|share| share.open(log.end.offset))
                .sum(),
            delayed: log.annex.delayed.size().count,
        },
    }
}
