//! Decides when the engine rewrites its files without the removed entries: each hour, and on request.

use std::{sync::Arc, time::Duration};

use mosaik_base::rt;
use tokio::sync::{mpsc, oneshot};

use super::{
    engine::LogEngine,
    error::{Failure, RewriteError},
};

/// The time from a start to the first rewrite.
const FIRST: Duration = Duration::from_secs(15 * 60);
/// The time between two rewrites.
const EVERY: Duration = Duration::from_secs(3600);
/// The most requests that wait for a rewrite.
pub(super) const MAX_REQUESTS: usize = 64;

/// Gets the result of a rewrite that begins after the request.
pub(super) type Request = oneshot::Sender<Result<(), RewriteError>>;

/// Runs beside the writer. `fail` gets a failure of the engine.
pub(super) async fn run(
    engine: Arc<dyn LogEngine>,
    mut requests: mpsc::Receiver<Request>,
    fail: impl Fn(&Failure),
) -> ! {
    let mut pause = FIRST;
    loop {
        let mut waiting = Vec::new();
        tokio::select! {
            biased;
            1.. = requests.recv_many(&mut waiting, MAX_REQUESTS) => {}
            () = rt::sleep(pause) => {}
        }
        pause = EVERY;
        let result = rewrite(&engine).await;
        match &result {
            Ok(()) | Err(RewriteError::Failed(Failure::Closed)) => {}
            Err(RewriteError::Failed(failure)) => fail(failure),
            Err(error) => {
                tracing::warn!(%error, "removed log entries stay on the disk for another hour")
            }
        }
        for request in waiting {
            // The operator may have given up.
            drop(request.send(result.clone()));
        }
    }
}

async fn rewrite(engine: &Arc<dyn LogEngine>) -> Result<(), RewriteError> {
    loop {
        let engine = engine.clone();
        if rt::blocking(move || engine.rewrite()).await? {
            return Ok(());
        }
    }
}
