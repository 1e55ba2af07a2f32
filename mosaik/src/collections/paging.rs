//! Serves a page of a collection, or an item with its version, to a client, which has no replica.
//!
//! Unlike a [reading](super::reading), these requests leave nothing behind on the member. Each one is a
//! linearizable query of its own, so any member can serve the next page, at any later time.

use bytes::Bytes;
use mosaik_base::wire::{self, Rules};
use serde::{Deserialize, Serialize};

pub(crate) use super::state::{
    pager::{PageError, Range, try_map_bound},
    stamp::Mark,
};
use super::{
    any_state::AnyState,
    state::{pager::Pager, rows::Row, stamp::Origin},
};
use crate::groups::{GroupError, number};

/// The number of the query. No method can have this name.
pub(crate) const PAGE: u64 = number("mosaik::page");

/// Encodes a query with one of the library's reserved numbers.
pub(super) fn query(number: u64, request: &impl Serialize) -> Result<Bytes, GroupError> {
    match wire::encode(&(number.to_le_bytes(), request)) {
        Ok(query) => Ok(query.into()),
        Err(error) => Err(GroupError::ArgumentEncoding(error.to_string())),
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The id of the schema that the client has.
    pub(crate) schema: [u8; 16],
    /// The position of the collection in its store.
    pub(crate) index: usize,
    pub(crate) wanted: Wanted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Page(Range),
    /// The item of a map with this encoded key. A cell ignores the key.
    Item(Bytes),
    /// The item with this encoded key or index, without a version. It comes as a page of one row, or of none.
    Row(Bytes),
    /// The first item, or the only value of a collection such as a counter. It comes as a page too.
    First,
    Len,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    /// The rows, and the place after which the next page begins.
    Page(Vec<Row>, Option<Bytes>),
    Item(Option<(Row, Mark)>),
    /// This member has other types than the client expects.
    OtherTypes,
    Error(PageError),
    Len(usize),
}

impl Wanted {
    /// `origin` is that of the version stamps in `state`.
    pub(super) fn answer(&self, state: &dyn AnyState, origin: Origin, rules: &Rules) -> Response {
        let answered = match self {
            Self::Page(range) => {
                let mut pager = Pager::new(range, rules);
                state.page(&mut pager).map(|()| {
                    let (rows, next) = pager.finish();
                    Response::Page(rows, next)
                })
            }
            Self::Item(key) => state.stamped_row(key, rules).map(|found| {
                Response::Item(found.map(|(row, stamp)| (row, Mark { origin, stamp })))
            }),
            Self::Row(key) => match state.row(key, rules) {
                Ok((_, row)) => Ok(Response::Page(Vec::from_iter(row), None)),
                Err(why) => Err(PageError::Failed(why)),
            },
            Self::First => match state.rows(rules).next().transpose() {
                Ok(row) => Ok(Response::Page(Vec::from_iter(row), None)),
                Err(why) => Err(PageError::Failed(why)),
            },
            Self::Len => Ok(Response::Len(state.item_count())),
        };
        answered.unwrap_or_else(Response::Error)
    }
}
