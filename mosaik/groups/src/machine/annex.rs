//! The data that the library keeps beside any group's state, from format level 6 on.
//!
//! A type such as `Seen` lies inside the user's state, so its encoding cannot grow. The annex holds what such a type
//! needs besides, and the leases of a store. It is stored before the state, where no conversion of the user's types meets it:
//!
//! ```text
//! magic: 16 bytes | level: u8 | the annex's fields at that level | state
//! ```
//!
//! An empty annex is not stored, so the snapshots and exports of earlier versions have the same form.

use std::{borrow::Cow, collections::VecDeque, io, num::NonZeroU64};

use bytes::Bytes;
use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
    wire::{self, Window},
};
use serde::{Deserialize, Serialize};

use crate::{
    common::{guard::guarded, principal::Principal},
    proto::level::Level,
    schema::{GroupSchema, Setting},
};

/// Owns a copy of a store's leases, and encodes it for the annex.
pub type EncodeLeases = Box<dyn Fn() -> Result<Vec<u8>, ErrorText> + Send>;

/// Random bytes that announce an annex.
const MAGIC: [u8; 16] = *b"\xfe\xc1\x9d\x5a\xe7\x08\xb3\x6c\xf4\x92\x2e\xd1\x87\x4b\xa9\xf0";

/// The kind of the [`Setting`] that declares a table of idempotency keys.
pub const TABLE: &str = "remember";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annex {
    /// For each table of idempotency keys, by its name in the group's schema, the requests in the order of their keys'
    /// ages. The last request belongs to the newest key, and a key from before level 6 has none.
    requests: VecMap<String, VecDeque<Request>>,
    /// The encoded leases of a store. This is empty on a running replica, whose state holds the leases.
    pub(super) leases: Bytes,
}

/// Identifies the call that has used an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub(super) principal: Option<Principal>,
    /// The digest of the method and its arguments. `None` if the method declares `compare`, which then decides.
    pub(super) content: Option<NonZeroU64>,
}

impl Request {
    /// Whether this call may get the result of `first`. A release may have added or removed `compare` between the two.
    pub fn repeats(self, first: Self) -> bool {
        let contents = self.content.zip(first.content);
        self.principal == first.principal && contents.is_none_or(|(own, first)| own == first)
    }
}

impl Annex {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.leases.is_empty()
    }

    /// Returns the annex as it is stored, which includes the leases that were copied from a running store.
    pub(super) fn with(&self, leases: Option<&EncodeLeases>) -> Result<Cow<'_, Self>, ErrorText> {
        let mut annex = Cow::Borrowed(self);
        if let Some(encode) = leases {
            annex.to_mut().leases = guarded(encode).flatten()?.into();
        }
        Ok(annex)
    }

    /// The request whose key has `newer` keys after it.
    pub fn request(&self, table: &str, newer: usize) -> Option<Request> {
        self.requests.get(table)?.iter().nth_back(newer).copied()
    }

    /// Records the request of a table's newest key.
    pub fn add_request(&mut self, table: &str, request: Request) {
        match self.requests.get_mut(table) {
            Some(requests) => requests.push_back(request),
            None => drop(self.requests.insert(table.into(), [request].into())),
        }
    }

    /// Forgets all but the `kept` newest requests of a table.
    pub fn keep_requests(&mut self, table: &str, kept: usize) {
        if kept == 0 {
            self.requests.remove(table);
        } else if let Some(requests) = self.requests.get_mut(table) {
            requests.drain(..requests.len().saturating_sub(kept));
        }
    }

    /// Gives each table the name that it has in the schema `to`.
    pub(super) fn switched(mut self, from: &GroupSchema, to: &GroupSchema) -> Self {
        let [before, after] = [from, to].map(|schema| {
            let mut settings = schema.settings();
            settings.retain(|setting| setting.kind == TABLE);
            settings
        });
        let only_unmatched = |tables: &'_ [Setting], others| {
            let mut unmatched = tables.iter().filter(|table| table.among(others).is_none());
            let first = unmatched.next().cloned();
            first.filter(|_| unmatched.next().is_none())
        };
        // A `previous` type must keep the keys. So if one table has gone and one has come, the keys have moved there.
        let moved_to = only_unmatched(&before, &after).and(only_unmatched(&after, &before));
        let mut requests = VecMap::new();
        for table in &before {
            if let Some(of_table) = self.requests.remove(&table.names[0])
                && let Some(successor) = table.among(&after).or(moved_to.as_ref())
            {
                requests.insert(successor.names[0].clone(), of_table);
            }
        }
        // The leases name keys, whose encoding no switch changes.
        Self { requests, ..self }
    }

    /// Writes the annex, and then the state that `write_state` encodes.
    pub(super) fn write_before<T>(
        &self,
        to: &mut dyn io::Write,
        write_state: impl FnOnce(&mut dyn io::Write) -> io::Result<T>,
    ) -> io::Result<T> {
        if !self.is_empty() {
            self.write(to)?;
            return write_state(to);
        }
        let mut escaping = Escaping {
            to,
            start: Some(Vec::new()),
        };
        let written = write_state(&mut escaping)?;
        escaping.release()?;
        Ok(written)
    }

    fn write(&self, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&MAGIC)?;
        to.write_all(&wire::encode(&(Level::V6.number(), self)).map_err(io::Error::other)?)
    }

    /// Decodes the annex at the start of a stored state, if there is one.
    pub(super) fn read(window: &mut Window<'_>) -> Result<Self, ErrorText> {
        let mut is_stored = false;
        window.part(MAGIC.len(), |start, _| {
            is_stored = start == MAGIC;
            Ok(if is_stored { MAGIC.len() } else { 0 })
        })?;
        if !is_stored {
            return Ok(Self::default());
        }
        let level: u8 = window.value()?;
        if level != Level::V6.number() {
            return Err(error_text!(
                "the state has format level {level}, which this version cannot read"
            ));
        }
        window.value()
    }

    /// Like `read`, and also returns the bytes after the annex.
    pub(crate) fn split(bytes: &[u8]) -> Result<(Self, &[u8]), ErrorText> {
        let mut window = Window::of(bytes);
        let annex = Self::read(&mut window)?;
        Ok((annex, &bytes[bytes.len() - window.remaining()..]))
    }
}

/// Passes on a state without an annex. If the user's own values begin with the magic bytes, an empty annex precedes them.
struct Escaping<'a> {
    to: &'a mut dyn io::Write,
    /// The first bytes of the state, until there are enough to tell.
    start: Option<Vec<u8>>,
}

impl Escaping<'_> {
    fn release(&mut self) -> io::Result<()> {
        let Some(start) = self.start.take() else {
            return Ok(());
        };
        if start == MAGIC {
            Annex::default().write(self.to)?;
        }
        self.to.write_all(&start)
    }
}

impl io::Write for Escaping<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(start) = &mut self.start else {
            return self.to.write(bytes);
        };
        let count = bytes.len().min(MAGIC.len() - start.len());
        start.extend_from_slice(&bytes[..count]);
        if start.len() == MAGIC.len() {
            self.release()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn annex_of(tables: &[(&str, u64)]) -> Annex {
        let mut annex = Annex::default();
        for (table, digest) in tables {
            let request = Request {
                principal: None,
                content: NonZeroU64::new(*digest),
            };
            annex.add_request(table, request);
        }
        annex
    }

    fn stored(annex: &Annex, state: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let write =
            |to: &mut dyn io::Write| state.chunks(5).try_for_each(|part| to.write_all(part));
        annex.write_before(&mut bytes, write).unwrap();
        bytes
    }

    #[test]
    fn any_state_comes_back_with_its_annex() {
        let lookalike = [&MAGIC[..], b"\x06\0\0state"].concat();
        let of_store = Annex {
            leases: Bytes::from_static(b"leases"),
            ..Annex::default()
        };
        let of_group = annex_of(&[("a", 1), ("a", 2), ("b", 3)]);
        for annex in [Annex::default(), of_group, of_store] {
            for state in [&b""[..], b"short", &[7; 40], &MAGIC, &lookalike] {
                assert_eq!(
                    Annex::split(&stored(&annex, state)),
                    Ok((annex.clone(), state))
                );
            }
        }
    }

    #[test]
    fn annex_keeps_its_format() {
        assert_eq!(stored(&Annex::default(), &[7; 40]), [7; 40]);
        let expected = b"\xfe\xc1\x9d\x5a\xe7\x08\xb3\x6c\xf4\x92\x2e\xd1\x87\x4b\xa9\xf0\x06\x01\x01a\x02\0\x01\x01\0\x01\x02\0state";
        assert_eq!(stored(&annex_of(&[("a", 1), ("a", 2)]), b"state"), expected);
        let later = [&MAGIC[..], b"\x07\0state"].concat();
        assert!(Annex::split(&later).unwrap_err().contains("format level 7"));
    }

    #[test]
    fn compare_lifts_only_the_check_of_the_content() {
        let request = |principal: Option<&str>, digest| Request {
            principal: principal.map(Principal::named),
            content: NonZeroU64::new(digest),
        };
        for (one, other, is_repetition) in [
            (request(Some("a"), 1), request(Some("a"), 1), true),
            (request(Some("a"), 1), request(Some("a"), 2), false),
            (request(Some("a"), 1), request(Some("a"), 0), true),
            (request(Some("a"), 0), request(Some("b"), 0), false),
            (request(Some("a"), 1), request(None, 1), false),
        ] {
            assert_eq!(
                [one.repeats(other), other.repeats(one)],
                [is_repetition; 2],
                "{one:?} {other:?}"
            );
        }
    }

    #[test]
    fn digests_follow_their_table_through_a_switch() {
        let schema = |tables: &[&str]| {
            let mut schema = GroupSchema::default();
            for names in tables {
                schema.add_clause(format!("with remember {names} = 1 1"));
            }
            schema
        };
        let check = |after: &[&str], expected: &[(&str, u64)]| {
            let annex = annex_of(&[("a", 1), ("b", 2)]);
            let switched = annex.switched(&schema(&["a", "b"]), &schema(after));
            assert_eq!(switched, annex_of(expected), "{after:?}");
        };
        check(&["a", "b", "c"], &[("a", 1), ("b", 2)]);
        check(&["c a", "d b"], &[("c", 1), ("d", 2)]);
        check(&["a", "moved"], &[("a", 1), ("moved", 2)]);
        check(&["b"], &[("b", 2)]);
    }
}
