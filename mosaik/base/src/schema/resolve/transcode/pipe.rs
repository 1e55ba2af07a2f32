//! Converts a value while its encoder writes it.

use std::io;

use super::conversion::{Conversion, PART};
use crate::{
    error_text::ErrorText,
    schema::resolve::input::{TOO_NESTED, most_values},
};

/// Writes exactly one value.
pub(crate) type Source<'a> = &'a dyn Fn(&mut dyn io::Write) -> io::Result<()>;

/// Writes the converted value to `to`. The inner error says why the value cannot be converted.
pub(super) fn run(
    conversion: &mut Conversion<'_>,
    source: Source<'_>,
    to: &mut dyn io::Write,
) -> io::Result<Result<(), ErrorText>> {
    let allowed = conversion.values_left;
    let mut pipe = Pipe {
        conversion,
        len: 0,
        pending: Vec::new(),
        to,
        failure: None,
    };
    let written = source(&mut pipe).and_then(|()| pipe.convert(true));
    if let Some(why) = pipe.failure {
        return Ok(Err(why.into()));
    }
    written?;
    // The limit is that of a value in memory, whose length is known only now.
    if allowed - pipe.conversion.values_left > most_values(pipe.len) {
        return Ok(Err(TOO_NESTED.into()));
    }
    Ok(super::check_end(pipe.pending.len()))
}

struct Pipe<'a, 'p> {
    conversion: &'a mut Conversion<'p>,
    /// The number of bytes that the source has written.
    len: usize,
    pending: Vec<u8>,
    to: &'a mut dyn io::Write,
    failure: Option<String>,
}

impl Pipe<'_, '_> {
    fn convert(&mut self, is_last: bool) -> io::Result<()> {
        // A `Serialize` may ignore an error, and write on.
        if self.failure.is_none() {
            match self.conversion.feed(&self.pending, is_last) {
                Ok(used) => {
                    self.pending.drain(..used);
                    return self.conversion.release(self.to);
                }
                Err(why) => self.failure = Some(why.into()),
            }
        }
        Err(io::ErrorKind::InvalidData.into())
    }
}

impl io::Write for Pipe<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PART);
        self.pending.extend_from_slice(&bytes[..count]);
        self.len += count;
        if self.pending.len() >= PART {
            self.convert(false)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
