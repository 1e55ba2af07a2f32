//! Lets one of the library's own state types grow with the [format level](Level).
//!
//! Members compare the serde layout of their state, so a released state cannot gain a field. New
//! fields go into the type's own *annex* instead, unless they belong in [the annex of all groups](super::annex). That is one field with `#[serde(skip)]`, which two hooks
//! store after the state:
//!
//! ```text
//! state | level: u8 | the annex's fields at that level
//! ```
//!
//! An empty annex is not stored at all. So a state that uses no new feature has the same bytes and
//! the same digest at every level.
//!
//! The annex is part of the state's image, and is therefore copied under the same lock. It travels
//! with the state through each [`StoredState`](super::stored_state::StoredState). A type with an annex
//! must have no timers and must never switch its schema, because neither the timers' trailer nor a
//! conversion expects these bytes.

use std::any::Any;

use mosaik_base::wire::{self, DecodeError, DigestKind, EncodeError, Unwritable, Window};

use super::{
    error::RestoreError,
    state_type::{DynImage, StateType},
};
use crate::proto::level::Level;

/// The parts of a state type that exist only above level 4.
#[derive(Debug)]
pub struct Levels {
    /// The number of each command that may fill the annex, with the level that a group must have before it applies that command.
    #[doc(hidden)]
    pub commands: &'static [(u64, Level)],
    /// Encodes the lowest level that can hold the annex of an image, and then its fields. An empty annex has no bytes.
    #[doc(hidden)]
    pub store_annex: fn(&dyn Any) -> Result<Vec<u8>, EncodeError>,
    /// Digests the annex of an image, so that replicas can compare it. Returns `None` if the annex is empty.
    #[doc(hidden)]
    pub digest_annex: fn(&dyn Any) -> Result<Option<u64>, Unwritable>,
    /// Fills the annex of a decoded image from its fields at the given level.
    #[doc(hidden)]
    pub load_annex: fn(&mut dyn Any, Level, &[u8]) -> Result<(), DecodeError>,
}

/// Returns the bytes that follow an encoded image. There are none unless its annex has content.
pub(super) fn encode_annex(of: &StateType, image: &dyn DynImage) -> Result<Vec<u8>, EncodeError> {
    match &of.levels {
        Some(levels) => (levels.store_annex)(image.as_any()),
        None => Ok(Vec::new()),
    }
}

/// Returns the digest that replicas compare: that of the image without the `ignored` fields, and of its annex.
pub(super) fn digest_image(
    of: &StateType,
    image: &dyn DynImage,
    ignored: &[String],
) -> Result<u64, Unwritable> {
    let of_state = image.digest(ignored, DigestKind::Replica)?;
    let of_annex = match &of.levels {
        Some(levels) => (levels.digest_annex)(image.as_any())?,
        None => None,
    };
    // Without an annex, the digest must not depend on the level, because recordings store it.
    Ok(of_annex.map_or(of_state, |of_annex| wire::mix(of_state, of_annex)))
}

/// Decodes an image with its annex.
///
/// # Errors
/// Fails if the annex has a level above `allowed`.
pub(super) fn decode_image(
    of: &StateType,
    window: &mut Window<'_>,
    allowed: Level,
) -> Result<Box<dyn DynImage>, RestoreError> {
    let Some(levels) = &of.levels else {
        return Ok((of.decode_image)(window)?);
    };
    window.expect_trailer(|_| true);
    let mut image = (of.decode_image)(window)?;
    let Some((&found, fields)) = window.rest().map_err(RestoreError::Schema)?.split_first() else {
        return Ok(image);
    };
    if found <= Level::V4.number() {
        let extra = 1 + fields.len();
        return Err(DecodeError::Trailing { extra }.into());
    }
    let level = Level::stated(found)
        .filter(|level| *level <= allowed)
        .ok_or(RestoreError::Level { found, allowed })?;
    (levels.load_annex)(image.as_any_mut(), level, fields)?;
    Ok(image)
}
