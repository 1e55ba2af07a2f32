//! Reads lines from standard input on a blocking thread.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use anyhow::{anyhow, bail};
use mosaik_base::{
    error_text::ErrorText,
    rt::{self, Tasks},
    wire::MAX_FRAME,
};
use tokio::sync::mpsc;
use tracing::Span;

use super::encoding::Encoding;

/// The size of the read buffer, in bytes.
const READ_SIZE: usize = 128 * 1024;
/// The number of batches to read ahead.
const AHEAD: usize = 2;
/// The maximum line length in bytes: one frame minus the four-byte length prefix.
const MAX_LINE: usize = MAX_FRAME - 4;

/// The lines of standard input, each as a message.
#[derive(Debug)]
pub(super) struct Lines<T> {
    batches: mpsc::Receiver<anyhow::Result<Vec<T>>>,
}

impl Lines<String> {
    /// Starts reading text. A byte-order mark overrides `encoding`.
    pub(super) fn of_text(encoding: Encoding) -> Self {
        Self::of_stdin(move |stdin| Splitter::of_text(stdin, encoding))
    }
}

impl Lines<Vec<u8>> {
    /// Starts reading lines of arbitrary bytes.
    pub(super) fn of_bytes() -> Self {
        Self::of_stdin(Splitter::of_bytes)
    }
}

impl<T: AsRef<[u8]> + Send + 'static> Lines<T> {
    /// Starts the reader thread. The thread cannot be interrupted, only abandoned.
    fn of_stdin(
        split: impl FnOnce(BufReader<Box<dyn Read>>) -> Splitter<'static, T> + Send + 'static,
    ) -> Self {
        let (sender, batches) = mpsc::channel(AHEAD);
        let batches_of = move |input: Box<dyn Read>| {
            split(BufReader::with_capacity(READ_SIZE, input)).into_batches()
        };
        #[cfg(feature = "sim")]
        if let Some(stdin) = super::console::with(|attached| attached.console.stdin.clone()) {
            // A simulation has only one thread, so it waits for the whole input instead of blocking on a read.
            Tasks::new(Span::none()).spawn(async move {
                let input = stdin.await;
                let all: Vec<_> = batches_of(Box::new(Cursor::new(input))).collect();
                for batch in all {
                    if sender.send(batch).await.is_err() {
                        return;
                    }
                }
            });
            return Self { batches };
        }
        let read = move || {
            for batch in batches_of(Box::new(io::stdin())) {
                if sender.blocking_send(batch).is_err() {
                    return;
                }
            }
        };
        Tasks::new(Span::none()).spawn(rt::blocking(read));
        Self { batches }
    }

    /// Returns the next batch of lines, or `None` at the end of input. Cancel-safe.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Vec<T>>> {
        self.batches.recv().await.transpose()
    }
}

/// Splits input into lines.
struct Splitter<'a, T> {
    reader: Box<dyn BufRead + 'a>,
    /// The newline in the encoding of the text: two bytes in UTF-16, otherwise one.
    newline: &'static [u8],
    /// Converts a line to a message. The error names the expected encoding.
    parse: Box<dyn Fn(Vec<u8>) -> Result<T, ErrorText>>,
    /// The beginning of a line whose end was not read yet.
    partial: Vec<u8>,
    /// The number of lines read so far.
    lines: u64,
    /// An error that is deferred until the preceding lines have been returned.
    failure: Option<anyhow::Error>,
}

impl<'a> Splitter<'a, String> {
    /// Waits for the first bytes, which may be a byte-order mark.
    fn of_text(mut reader: impl BufRead + 'a, encoding: Encoding) -> Self {
        let (encoding, start, failure) = match encoding.read_mark(&mut reader) {
            Ok((encoding, start)) => (encoding, start, None),
            Err(error) => (encoding, Vec::new(), Some(unreadable(error))),
        };
        Self {
            reader: Box::new(Cursor::new(start).chain(reader)),
            newline: encoding.newline(),
            parse: Box::new(move |line| encoding.decode(line)),
            partial: Vec::new(),
            lines: 0,
            failure,
        }
    }
}

impl<'a> Splitter<'a, Vec<u8>> {
    fn of_bytes(reader: impl BufRead + 'a) -> Self {
        Self {
            reader: Box::new(reader),
            newline: b"\n",
            parse: Box::new(Ok::<Vec<u8>, ErrorText>),
            partial: Vec::new(),
            lines: 0,
            failure: None,
        }
    }
}

impl<T: AsRef<[u8]>> Splitter<'_, T> {
    /// Yields the batches up to the end of input, or through the first error.
    fn into_batches(mut self) -> impl Iterator<Item = anyhow::Result<Vec<T>>> {
        let mut has_failed = false;
        std::iter::from_fn(move || {
            if has_failed {
                return None;
            }
            let batch = self.batch().transpose()?;
            has_failed = batch.is_err();
            Some(batch)
        })
    }

    /// Returns the lines that one read completes, without newlines, or `None` at the end of input.
    /// An error is returned only after all preceding lines.
    fn batch(&mut self) -> anyhow::Result<Option<Vec<T>>> {
        let mut lines = Vec::new();
        while lines.is_empty() {
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
            match self.read(&mut lines) {
                Ok(true) => {}
                Ok(false) if lines.is_empty() => return Ok(None),
                Ok(false) => break,
                Err(error) => self.failure = Some(error),
            }
        }
        Ok(Some(lines))
    }

    /// Reads once. Returns whether there may be more.
    fn read(&mut self, lines: &mut Vec<T>) -> anyhow::Result<bool> {
        let buffer = loop {
            match self.reader.fill_buf() {
                Ok(_) => break self.reader.fill_buf(),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => break Err(error),
            }
        };
        let buffer = buffer.map_err(unreadable)?;
        let read = buffer.len();
        if read == 0 {
            if !self.partial.is_empty() {
                let last = std::mem::take(&mut self.partial);
                lines.push(datum(last, &mut self.lines, &self.parse)?);
            }
            return Ok(false);
        }
        let mut rest = buffer;
        while let Some(end) = line_end(&self.partial, rest, self.newline) {
            let mut line = std::mem::take(&mut self.partial);
            line.extend_from_slice(&rest[..end]);
            line.truncate(line.len() - self.newline.len());
            rest = &rest[end..];
            lines.push(datum(line, &mut self.lines, &self.parse)?);
        }
        self.partial.extend_from_slice(rest);
        // UTF-16 input can be twice as long as the decoded message.
        if self.partial.len() > MAX_LINE * self.newline.len() {
            bail!(too_long(self.lines + 1));
        }
        self.reader.consume(read);
        Ok(true)
    }
}

/// The number of bytes of `rest` up to the end of the line that begins with `partial`. The newline is included.
fn line_end(partial: &[u8], rest: &[u8], newline: &[u8]) -> Option<usize> {
    let [first, second] = newline else {
        let end = rest.iter().position(|byte| *byte == b'\n');
        return end.map(|end| end + 1);
    };
    let mut begun = 0;
    if partial.len() % 2 == 1 {
        // The first byte ends a unit that began in `partial`.
        if partial.last() == Some(first) && rest.first() == Some(second) {
            return Some(1);
        }
        begun = 1;
    }
    let (units, _) = rest.get(begun..)?.as_chunks::<2>();
    units
        .iter()
        .position(|unit| unit == newline)
        .map(|unit| begun + 2 * unit + 2)
}

/// Counts a line and converts it to a message.
fn datum<T: AsRef<[u8]>>(
    line: Vec<u8>,
    lines: &mut u64,
    parse: impl Fn(Vec<u8>) -> Result<T, ErrorText>,
) -> anyhow::Result<T> {
    *lines += 1;
    let datum = parse(line).map_err(|wrong| anyhow!("line {lines} is not {wrong}"))?;
    if datum.as_ref().len() > MAX_LINE {
        bail!(too_long(*lines));
    }
    Ok(datum)
}

fn too_long(line: u64) -> String {
    format!("line {line} is too long: one message takes at most {MAX_LINE} bytes")
}

fn unreadable(error: io::Error) -> anyhow::Error {
    anyhow::Error::new(error).context("cannot read standard input")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of `input`, and the error that ends them.
    fn split(input: &[u8], capacity: usize) -> (Vec<String>, Option<String>) {
        let reader = BufReader::with_capacity(capacity, input);
        all(Splitter::of_text(reader, Encoding::Utf8))
    }

    fn all<T: AsRef<[u8]>>(mut splitter: Splitter<'_, T>) -> (Vec<T>, Option<String>) {
        let mut lines = Vec::new();
        loop {
            match splitter.batch() {
                Ok(Some(batch)) => lines.extend(batch),
                Ok(None) => return (lines, None),
                Err(error) => return (lines, Some(error.to_string())),
            }
        }
    }

    #[test]
    fn lines_split_alike_for_any_buffer_size() {
        let input = "one\n\ntwo \r\nthree äöü\nno end".as_bytes();
        for capacity in 1..=input.len() {
            let (lines, error) = split(input, capacity);
            assert_eq!(lines, ["one", "", "two \r", "three äöü", "no end"]);
            assert_eq!(error, None);
        }
        assert_eq!(split(b"", 8), (vec![], None));
        assert_eq!(split(b"\n", 8), (vec![String::new()], None));
    }

    #[test]
    fn invalid_text_fails_after_earlier_lines() {
        for capacity in [1, 64] {
            let (lines, error) = split(b"one\ntwo\n\xff\nfour\n", capacity);
            assert_eq!(lines, ["one", "two"]);
            let error = error.unwrap();
            for part in ["line 3 is not UTF-8", "--encoding latin-1", "--bytes"] {
                assert!(error.contains(part), "{error}");
            }
        }
    }

    #[test]
    fn byte_order_mark_overrides_encoding() {
        // The text includes adjacent characters whose UTF-16 bytes look like a newline.
        let text = "caf\u{e9}\n\u{a05}\u{100}\u{a0a}\n\n\u{1f600}";
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        let little: Vec<u8> = utf16(u16::to_le_bytes);
        let big: Vec<u8> = utf16(u16::to_be_bytes);
        let check = |mark: &[u8], encoded: &[u8], encoding: Encoding, expected: &str| {
            let input = [mark, encoded].concat();
            for capacity in 1..=input.len() {
                let reader = BufReader::with_capacity(capacity, &*input);
                let (lines, error) = all(Splitter::of_text(reader, encoding));
                assert_eq!(lines, expected.split('\n').collect::<Vec<_>>());
                assert_eq!(error, None);
            }
        };
        for encoding in [Encoding::Utf8, Encoding::Utf16] {
            check(b"\xef\xbb\xbf", text.as_bytes(), encoding, text);
            check(b"\xff\xfe", &little, encoding, text);
            check(b"\xfe\xff", &big, encoding, text);
        }
        check(b"", &little, Encoding::Utf16, text);
        check(
            b"\xff\xfe",
            b"caf\xe9\n!",
            Encoding::Latin1,
            "\u{ff}\u{fe}caf\u{e9}\n!",
        );
    }

    #[test]
    fn incomplete_utf16_character_is_rejected() {
        // Half of a surrogate pair, and half of a unit.
        for wrong in [&b"\x3d\xd8\n\0"[..], b"a"] {
            let input = [&b"o\0k\0\n\0"[..], wrong].concat();
            let (lines, error) = all(Splitter::of_text(&*input, Encoding::Utf16));
            assert_eq!(lines, ["ok"]);
            assert!(error.unwrap().contains("line 2 is not UTF-16"));
        }
    }

    #[test]
    fn bytes_pass_through_unchanged() {
        let (lines, error) = all(Splitter::of_bytes(&b"\xff\xfe\0\n\n\x80"[..]));
        assert_eq!(lines, [&b"\xff\xfe\0"[..], b"", b"\x80"]);
        assert_eq!(error, None);
    }

    #[test]
    fn longest_line_passes_and_longer_fails() {
        let mut input = b"short\n".to_vec();
        input.resize(input.len() + MAX_LINE, b'x');
        let (lines, error) = split(&input, READ_SIZE);
        assert_eq!((lines.len(), error), (2, None));
        for end in ["x", "x\n", "x\nmore\n"] {
            let input = [&input, end.as_bytes()].concat();
            let (lines, error) = split(&input, READ_SIZE);
            assert_eq!(lines, ["short"]);
            assert!(error.unwrap().contains("line 2 is too long"));
        }
    }
}
