//! Collects one page of a collection's items, for a reader that lacks the collection's types.
//!
//! A collection lists its items in a fixed order, in which each item has a *place*. For example, the place
//! of an item in a sorted map is its key. A page ends with the place of its last item, and the next page
//! begins after that place, even if the item has been removed since. So a member keeps nothing between two
//! pages, and an item that keeps its place is listed exactly once.

use std::ops::Bound;

use bytes::Bytes;
use mosaik_base::{
    error_text::ErrorText,
    wire::{self, DecodeError, Encodable, Rules},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::rows::{self, Row, Written};
use crate::groups::GroupError;

/// A page ends with the row that reaches this size: 256 KiB.
const MAX_BYTES: usize = 256 * 1024;
/// The most rows of a page, whatever the reader asks for.
const MAX_ROWS: u32 = 10_000;

/// The items that a reader asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Range {
    /// The first and the last key or index, encoded.
    pub(crate) span: (Bound<Bytes>, Bound<Bytes>),
    /// The encoded place at which the previous page has ended.
    pub(crate) after: Option<Bytes>,
    pub(crate) limit: u32,
}

/// Why a member sends no rows.
#[derive(Debug, Serialize, Deserialize)]
pub enum PageError {
    /// The request does not fit the collection.
    Invalid(String),
    /// A row cannot be encoded.
    Failed(ErrorText),
}

impl PageError {
    /// The error for a part of the request that cannot be decoded.
    pub(crate) fn invalid(part: &str, error: &DecodeError) -> Self {
        Self::Invalid(format!("{part} is invalid: {error}"))
    }

    pub(crate) fn into_group_error(self) -> GroupError {
        match self {
            Self::Invalid(why) => GroupError::ArgumentEncoding(why),
            Self::Failed(why) => GroupError::ResultEncoding(why.into()),
        }
    }
}

/// A page that is being filled.
#[derive(Debug)]
pub struct Pager<'a> {
    range: &'a Range,
    rules: &'a Rules,
    rows: Vec<Row>,
    bytes: usize,
    /// The place of the last row, once the page is full.
    end: Option<Bytes>,
    has_more: bool,
}

impl<'a> Pager<'a> {
    pub(crate) fn new(range: &'a Range, rules: &'a Rules) -> Self {
        Self {
            range,
            rules,
            rows: Vec::new(),
            bytes: 0,
            end: None,
            has_more: false,
        }
    }

    pub(crate) fn rules(&self) -> &'a Rules {
        self.rules
    }

    /// Returns the keys that are left for this page, in a collection whose places are its keys.
    pub(crate) fn span<K: Ord + DeserializeOwned>(
        &self,
    ) -> Result<(Bound<K>, Bound<K>), PageError> {
        let (start, end) = &self.range.span;
        let start = try_map_bound(start, |key| decode(key, "the start of the range"))?;
        let end = try_map_bound(end, |key| decode(key, "the end of the range"))?;
        let Some(last) = self.after::<K>()? else {
            return Ok((start, end));
        };
        // A cursor from before the range must not widen it.
        if let Bound::Included(first) | Bound::Excluded(first) = &start
            && last < *first
        {
            return Ok((start, end));
        }
        Ok((Bound::Excluded(last), end))
    }

    /// Fails if the reader has asked for a range. Call this if the places are not ordered by key.
    pub(crate) fn reject_bounds(&self) -> Result<(), PageError> {
        if !matches!(self.range.span, (Bound::Unbounded, Bound::Unbounded)) {
            let why = "only a `SortedMap` and a `Vec` can be read in ranges";
            return Err(PageError::Invalid(why.into()));
        }
        Ok(())
    }

    /// Returns the place after which the page begins.
    pub(crate) fn after<P: DeserializeOwned>(&self) -> Result<Option<P>, PageError> {
        let after = self.range.after.as_ref();
        after.map(|place| decode(place, "the cursor")).transpose()
    }

    /// Offers the next item. Returns `false` if the page has no room for it.
    pub(crate) fn add(&mut self, place: &dyn Encodable, row: Written) -> Result<bool, PageError> {
        if self.end.is_some() {
            self.has_more = true;
            return Ok(false);
        }
        let row = row.map_err(PageError::Failed)?;
        self.bytes += row.size();
        self.rows.push(row);
        let limit = self.range.limit.min(MAX_ROWS) as usize;
        if self.rows.len() >= limit || self.bytes >= MAX_BYTES {
            self.end = Some(rows::encode(place, self.rules).map_err(PageError::Failed)?);
        }
        Ok(true)
    }

    /// Returns the rows, and the place after which the next page begins, unless this page is the last.
    pub(crate) fn finish(self) -> (Vec<Row>, Option<Bytes>) {
        (self.rows, self.end.filter(|_| self.has_more))
    }
}

/// Like [`Bound::map`], for a conversion that can fail.
pub(crate) fn try_map_bound<K, T, E>(
    bound: &Bound<K>,
    convert: impl FnOnce(&K) -> Result<T, E>,
) -> Result<Bound<T>, E> {
    Ok(match bound {
        Bound::Included(key) => Bound::Included(convert(key)?),
        Bound::Excluded(key) => Bound::Excluded(convert(key)?),
        Bound::Unbounded => Bound::Unbounded,
    })
}

fn decode<T: DeserializeOwned>(bytes: &[u8], name: &str) -> Result<T, PageError> {
    wire::decode(bytes).map_err(|error| PageError::invalid(name, &error))
}
