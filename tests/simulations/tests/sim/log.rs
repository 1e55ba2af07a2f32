//! Captures what the nodes of a simulation log.

use std::{
    io,
    sync::{Arc, Mutex},
};

use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    fmt::MakeWriter,
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

/// Captures the log output of this thread while `run` runs.
pub(crate) fn capture(run: impl FnOnce(Log)) {
    capture_targets(Targets::new().with_default(LevelFilter::INFO), run);
}

/// Like [`capture`], with all levels of one module and nothing else.
pub(crate) fn capture_module(module: &str, run: impl FnOnce(Log)) {
    capture_targets(Targets::new().with_target(module, LevelFilter::TRACE), run);
}

fn capture_targets(targets: Targets, run: impl FnOnce(Log)) {
    let log = Log::default();
    // With only one subscriber, `tracing` lets a thread without a subscriber disable a call site for all.
    let _second = tracing_subscriber::registry().set_default();
    let lines = tracing_subscriber::fmt::layer().with_writer(log.clone());
    let subscriber = tracing_subscriber::registry().with(targets);
    let _logging = subscriber.with(lines.with_ansi(false)).set_default();
    run(log);
}

/// The log output of this thread.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// The lines that contain `words`.
    pub(crate) fn lines(&self, words: &str) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned();
        let lines = text.lines().filter(|line| line.contains(words));
        lines.map(ToOwned::to_owned).collect()
    }

    /// The warning lines that contain `words`.
    pub(crate) fn warnings(&self, words: &str) -> Vec<String> {
        let mut lines = self.lines(words);
        lines.retain(|line| line.contains("WARN"));
        lines
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}
