//! The version of a value in a store.

use std::{fmt, str::FromStr};

use data_encoding::HEXLOWER;
use mosaik_base::wire;

use super::error::{Error, ErrorKind};
use crate::collections::paging::Mark;

/// Identifies the write that has stored a value in a map or a cell, from [`Store::versioned`](super::Store::versioned).
///
/// Each write gives the value a new version, even if the value stays equal, and so does a restore of the
/// store. A version can be kept as its text, which consists of hexadecimal digits.
#[doc(alias = "etag")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version(pub(super) Mark);

impl Version {
    /// A version that no value has. An exchange that expects it changes nothing, and reports the actual version.
    pub const NEVER: Self = Self(Mark::NEVER);
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = wire::encode(&self.0).map_err(|_| fmt::Error)?;
        f.write_str(&HEXLOWER.encode(&bytes))
    }
}

impl FromStr for Version {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bytes = HEXLOWER.decode(text.as_bytes()).unwrap_or_default();
        let invalid = |_| ErrorKind::Invalid.because("the text is not the version of a value");
        wire::decode(&bytes).map(Self).map_err(invalid)
    }
}
