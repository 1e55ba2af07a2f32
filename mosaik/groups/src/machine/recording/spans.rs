//! Finds the charter to which an index or a time in a recording belongs.
//!
//! A recording continues when its group is restored or recovered. The group then has another charter, whose log
//! may reuse the indexes of the earlier one. So an index alone is no place, and only a pass over the whole file
//! shows whether it has one meaning.

use std::{
    fmt,
    fs::File,
    io::{Seek as _, SeekFrom},
    ops::RangeInclusive,
};

use data_encoding::HEXLOWER;

use super::{
    error::ReplayError,
    file::Reader,
    frame::{Assembler, Logged, Part},
};
use crate::proto::founding::charter::CharterId;

/// The part of each charter's log that a recording covers, in the order of the file.
#[derive(Debug, Default)]
pub struct Spans {
    all: Vec<Span>,
    /// The damage at which the search has ended.
    damage: Option<String>,
}

#[derive(Debug)]
struct Span {
    charter: CharterId,
    /// The index of the first entry.
    first: u64,
    /// The index after the last entry. A replay can stop there too.
    end: u64,
    /// The earliest and the latest time of an entry, in milliseconds since 1970.
    times: Option<(u64, u64)>,
}

impl Spans {
    /// Reads a whole recording. Returns `None` for a pipe, which cannot be read twice.
    ///
    /// Puts the file's cursor back, so a reader that shares the file continues undisturbed.
    pub fn of_file(mut file: &File) -> Result<Option<Self>, ReplayError> {
        if !file.metadata()?.is_file() {
            return Ok(None);
        }
        let source = file.try_clone()?;
        let cursor = file.stream_position()?;
        file.rewind()?;
        let spans = Self::read(source);
        file.seek(SeekFrom::Start(cursor))?;
        spans.map(Some)
    }

    fn read(file: File) -> Result<Self, ReplayError> {
        let mut reader = Reader::new(Box::new(file), Assembler::default())?;
        let mut spans = Self::default();
        let mut current = 0;
        loop {
            match reader.next_part() {
                Ok(Some(Part::Beginning(beginning))) => {
                    current = spans.begin(beginning.start.charter, beginning.next());
                }
                // The assembler lets no entry precede the first snapshot.
                Ok(Some(Part::Entries(entries))) => spans.all[current].extend(&entries),
                Ok(Some(Part::Types(_) | Part::Digests(_))) => {}
                Ok(None) => return Ok(spans),
                // The search ends at a damaged record. The entries before that record can still be replayed.
                Err(ReplayError::Damaged(why)) => {
                    spans.damage = Some(why);
                    return Ok(spans);
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub fn has_several_charters(&self) -> bool {
        self.all.len() > 1
    }

    /// The charter that has any of these indexes, among those whose hexadecimal id begins with `prefix`.
    ///
    /// # Errors
    /// Fails if several charters fit.
    pub fn charter_of_indexes(
        &self,
        prefix: &str,
        indexes: &RangeInclusive<u64>,
    ) -> Result<Option<CharterId>, ReplayError> {
        self.only(&|span| {
            let overlaps = span.first <= *indexes.end() && *indexes.start() <= span.end;
            overlaps && is_named(span.charter, prefix)
        })
    }

    /// The charter that has entries on both sides of a moment. `is_late` says whether a time has reached that moment.
    ///
    /// # Errors
    /// Fails if several charters fit, because a clock was wrong or both ran at once.
    pub fn charter_of_time(
        &self,
        is_late: &dyn Fn(u64) -> bool,
    ) -> Result<Option<CharterId>, ReplayError> {
        self.only(&|span| {
            span.times
                .is_some_and(|(earliest, latest)| !is_late(earliest) && is_late(latest))
        })
    }

    fn only(&self, fits: &dyn Fn(&Span) -> bool) -> Result<Option<CharterId>, ReplayError> {
        let mut fitting = self.all.iter().filter(|span| fits(span));
        match (fitting.next(), fitting.next()) {
            (Some(_), Some(_)) => Err(ReplayError::Ambiguous(self.to_string())),
            (only, _) => Ok(only.map(|span| span.charter)),
        }
    }

    /// Notes a snapshot that precedes the entry `next`, and returns the position of its charter.
    fn begin(&mut self, charter: CharterId, next: u64) -> usize {
        // Within one charter, an index means the same entry on both sides of a gap.
        if let Some(known) = self.all.iter().position(|span| span.charter == charter) {
            let span = &mut self.all[known];
            span.first = span.first.min(next);
            span.end = span.end.max(next);
            return known;
        }
        self.all.push(Span {
            charter,
            first: next,
            end: next,
            times: None,
        });
        self.all.len() - 1
    }
}

impl Span {
    fn extend(&mut self, entries: &[Logged]) {
        for logged in entries {
            self.end = self.end.max(logged.record.id.index + 1);
            if let Some(time) = logged.time() {
                let (earliest, latest) = self.times.unwrap_or((time, time));
                self.times = Some((earliest.min(time), latest.max(time)));
            }
        }
    }
}

impl fmt::Display for Spans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, span) in self.all.iter().enumerate() {
            let lead_in = if position == 0 { "it has" } else { ", then" };
            let Span {
                charter,
                first,
                end,
                ..
            } = span;
            write!(
                f,
                "{lead_in} charter {charter} from entry {first} to before entry {end}"
            )?;
        }
        match &self.damage {
            Some(why) => write!(f, "; the rest is damaged: {why}"),
            None => Ok(()),
        }
    }
}

/// Whether the hexadecimal id of a charter begins with `prefix`.
pub fn is_named(charter: CharterId, prefix: &str) -> bool {
    let id = HEXLOWER.encode(charter.as_bytes());
    id.starts_with(&prefix.to_ascii_lowercase())
}
