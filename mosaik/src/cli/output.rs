//! Standard output and standard error.

use std::{
    borrow::Cow,
    fmt,
    io::{self, BufWriter, IsTerminal as _, StdoutLock, Write as _},
};

use anyhow::Context as _;
use mosaik_base::{
    rt,
    status::text::{escaped, needs_escape},
};

use super::names;

/// The size of the output buffer, in bytes.
const BUFFER: usize = 64 * 1024;

/// Prints a message to standard error, with the names of the nodes that it mentions.
pub(super) fn note(what: impl fmt::Display) {
    let what = names::after_lines(&what.to_string());
    let message = format!("mosaik: {}", sanitized(&what));
    #[cfg(feature = "sim")]
    if super::console::with(|attached| (attached.console.stderr)(&message)).is_some() {
        return;
    }
    if rt::is_simulated() {
        print_in_test(&what);
        return;
    }
    // A failed write to standard error cannot be reported anywhere.
    let _ = writeln!(io::stderr().lock(), "{message}");
}

#[expect(
    clippy::print_stdout,
    reason = "`cargo test` captures only the print macros"
)]
fn print_in_test(line: &str) {
    #[cfg(feature = "sim")]
    if super::console::with(|attached| (attached.console.stdout)(line)).is_some() {
        return;
    }
    println!("{line}");
}

/// Standard error for the log, whose events may quote peers. Each write holds a whole event.
pub(super) struct Log;

impl io::Write for Log {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        io::stderr().write_all(sanitized(&text).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Prints the result of a command. A closed pipe is not an error.
pub(super) fn print(lines: impl IntoIterator<Item = impl AsRef<str>>) -> anyhow::Result<()> {
    let mut out = Output::new();
    for line in lines {
        let _ = out.line(line.as_ref().as_bytes())?;
    }
    out.flush().map(drop)
}

/// Buffered standard output.
pub(super) struct Output {
    /// `None` in a simulation, where the lock would block the commands of all other tests in the process.
    out: Option<BufWriter<StdoutLock<'static>>>,
}

/// Whether standard output still has a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum Reader {
    /// The pipe is open, as far as is known.
    There,
    /// The reader closed the pipe.
    Gone,
}

impl Output {
    pub(super) fn new() -> Self {
        let lock = || BufWriter::with_capacity(BUFFER, io::stdout().lock());
        Self {
            out: (!rt::is_simulated()).then(lock),
        }
    }

    pub(super) fn is_terminal(&self) -> bool {
        self.out
            .as_ref()
            .is_some_and(|out| out.get_ref().is_terminal())
    }

    /// Writes a line that is safe for a terminal; it appears after [`flush`](Self::flush) at the latest.
    pub(super) fn line(&mut self, line: &[u8]) -> anyhow::Result<Reader> {
        match line.iter().all(|byte| matches!(byte, b' '..=b'~')) {
            true => self.verbatim(line),
            false => self.verbatim(sanitized(&String::from_utf8_lossy(line)).as_bytes()),
        }
    }

    /// Like [`line`](Self::line), for a message that must arrive byte for byte.
    pub(super) fn verbatim(&mut self, line: &[u8]) -> anyhow::Result<Reader> {
        let Some(out) = &mut self.out else {
            print_in_test(&String::from_utf8_lossy(line));
            return Ok(Reader::There);
        };
        let written = out.write_all(line);
        reader(written.and_then(|()| out.write_all(b"\n")))
    }

    pub(super) fn flush(&mut self) -> anyhow::Result<Reader> {
        match &mut self.out {
            Some(out) => reader(out.flush()),
            None => Ok(Reader::There),
        }
    }
}

fn reader(written: io::Result<()>) -> anyhow::Result<Reader> {
    match written {
        Ok(()) => Ok(Reader::There),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Reader::Gone),
        Err(error) => Err(error).context("cannot write to standard output"),
    }
}

/// Makes finished output safe for a terminal, and keeps its layout. The escapes are JSON's, so JSON keeps its value.
fn sanitized(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) && !matches!(c, '\n' | '\t') {
            let escape = format!("\\u{:04x}", u32::from(c));
            safe.push_str(&escape);
        } else {
            safe.push(c);
        }
    }
    safe
}

/// Escapes control characters, so that text from a peer is safe to print to a terminal.
pub(super) fn printable(text: &str) -> Cow<'_, str> {
    if text.contains(needs_escape) {
        escaped(text).into()
    } else {
        text.into()
    }
}

/// Names a network in a message. A random id is shortened, because it admits its reader to the network.
pub(super) fn network_label(network: &str) -> String {
    let id = crate::NetworkId::from(network);
    match id.is_named() {
        true => printable(network).into_owned(),
        false => id.short(),
    }
}
