//! Tells directories and keys from the plain groups that have such names.

use super::{
    error::KeyError,
    machine::{CHANGE, FIND, LIST},
    operator::Operator,
};
use crate::groups::GroupSchema;

/// The serde name of a directory's state, which is part of the disk format.
const STATE: &str = "Directory";

/// A directory's knowledge of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Listing {
    Listed,
    Deleted,
    Unknown,
}

pub(crate) async fn listing(operator: &Operator, key: &str) -> Result<Listing, KeyError> {
    let found = operator.0.find(key).await?;
    Ok(match found.entry {
        Some(_) => Listing::Listed,
        None if found.is_deleted => Listing::Deleted,
        None => Listing::Unknown,
    })
}

pub(crate) fn is_directory(schema: &GroupSchema) -> bool {
    let has = |name: &str| schema.methods().any(|method| method.name == name);
    let state = schema.state().and_then(|state| state.schema.name());
    state == Some(STATE) && [CHANGE, FIND, LIST].into_iter().all(has)
}
