//! Groups and stores without a node, in `mosaik::testing`.

mod failures;
mod groups;
mod keys;
mod outboxes;
mod revisions;
mod stores;

use std::{fmt::Debug, panic::AssertUnwindSafe, time::Duration};

use mosaik::testing::LabError;

const DAY: Duration = Duration::from_secs(86_400);
const TICK: Duration = Duration::from_millis(1);

#[track_caller]
fn fails<T: Debug>(result: Result<T, LabError>, words: &str) {
    let text = result.unwrap_err().to_string();
    assert!(text.contains(words), "{text}");
}

#[track_caller]
fn panics<T: Debug>(mistake: impl FnOnce() -> T, words: &str) {
    let panic = std::panic::catch_unwind(AssertUnwindSafe(mistake)).unwrap_err();
    let text = panic.downcast_ref::<String>().unwrap();
    assert!(text.contains(words), "{text}");
}
