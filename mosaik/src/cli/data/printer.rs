//! Prints JSON values that are safe for a terminal.

use crate::{
    cli::output::{Output, Reader},
    dynamic::JsonText,
};

pub(in crate::cli) struct Printer {
    out: Output,
    indents: bool,
    reader: Reader,
}

impl Printer {
    /// Values are indented only on a terminal, and only without `--json`.
    pub(in crate::cli) fn new(is_json: bool) -> Self {
        let out = Output::new();
        Self {
            indents: !is_json && out.is_terminal(),
            out,
            reader: Reader::There,
        }
    }

    pub(in crate::cli) fn print(&mut self, value: &JsonText) -> anyhow::Result<()> {
        let text = match self.indents {
            true => format!("{value:#}"),
            false => value.to_string(),
        };
        if self.reader == Reader::There {
            self.reader = self.out.line(text.as_bytes())?;
        }
        Ok(())
    }

    pub(in crate::cli) fn flush(&mut self) -> anyhow::Result<Reader> {
        if self.reader == Reader::There {
            self.reader = self.out.flush()?;
        }
        Ok(self.reader)
    }
}
