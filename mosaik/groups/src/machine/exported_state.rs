//! Finds the user's state in an [`Export`], between the annex and the timers.

use mosaik_base::{error_text::ErrorText, wire};
use serde::de::DeserializeOwned;

use super::{annex::Annex, stored_state::before_trailer};
use crate::snapshot::export_file::{Export, ExportFileError};

impl Export {
    /// Decodes the state. `T` is the snapshot type of the state machine, or the struct marked with
    /// `#[mosaik::group]`.
    ///
    /// # Errors
    /// If the state is not a `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, ExportFileError> {
        let (bytes, before_timers) = self
            .user_state()
            .map_err(|why| ExportFileError::Type(why.into()))?;
        let decoded = wire::decode(bytes).or_else(|error| match before_timers {
            Some(state) => wire::decode(state),
            None => Err(error),
        });
        decoded.map_err(|error| ExportFileError::Type(error.to_string()))
    }

    /// The bytes after the annex, and the same without their end if they end like timers.
    #[doc(hidden)]
    pub fn user_state(&self) -> Result<(&[u8], Option<&[u8]>), ErrorText> {
        let (_, bytes) = Annex::split(&self.state)?;
        Ok((bytes, before_trailer(bytes)))
    }
}
