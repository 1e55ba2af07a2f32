//! Warnings and errors that must reach the user even if the program collects no logs.
//!
//! Without a subscriber, they go to standard error. A first program often has none, and its author needs them most.

use std::io::{self, Write as _};

pub use tracing::error;
use tracing::{dispatcher, subscriber::NoSubscriber, warn};

pub fn warning(text: &str) {
    if has_subscriber() {
        warn!("{text}");
    } else {
        print(text);
    }
}

pub fn error(text: &str) {
    if has_subscriber() {
        error!("{text}");
    } else {
        print(&format!("error: {text}"));
    }
}

fn has_subscriber() -> bool {
    !dispatcher::get_default(|dispatch| dispatch.is::<NoSubscriber>())
}

fn print(text: &str) {
    // If standard error is closed too, there is nobody left to tell.
    _ = writeln!(io::stderr(), "mosaik: {text}");
}
