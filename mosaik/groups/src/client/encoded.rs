//! Calls in the schema of the group, with the means to read their results.

use std::sync::Arc;

use bytes::Bytes;
use mosaik_base::error_text::ErrorText;

use crate::{
    common::error::GroupError,
    machine::Outputs,
    proto::blob::Blob,
    schema::{Role, SchemaTag, Translation, Untranslatable},
};

/// Commands or a query, converted for one schema. A retry must send the same bytes, because the
/// cached result of an earlier attempt has that schema.
#[derive(Debug)]
pub(super) struct Encoded {
    pub(super) bytes: Bytes,
    methods: Vec<u64>,
    result: Role,
    translation: Arc<Translation>,
}

impl Encoded {
    /// Converts `count` calls. Returns `None` if they can be sent as they are, in the base schema.
    pub(super) fn new(
        translation: &Arc<Translation>,
        roles: [Role; 2],
        count: u32,
        bytes: &Bytes,
    ) -> Result<Option<Box<Self>>, Untranslatable> {
        let (bytes, methods) = match translation.is_identity() {
            true if translation.tag() == SchemaTag::default() => return Ok(None),
            true => (bytes.clone(), Vec::new()),
            false => {
                let sent = translation.send(roles, count, bytes)?;
                (sent.bytes.into(), sent.methods)
            }
        };
        Ok(Some(Box::new(Self {
            bytes,
            methods,
            result: roles[1],
            translation: translation.clone(),
        })))
    }

    pub(super) fn schema(&self) -> SchemaTag {
        self.translation.tag()
    }

    /// Converts the results of all calls to the program's types.
    pub(super) fn results(&self, bytes: &[u8]) -> Result<Vec<u8>, ErrorText> {
        self.translation.receive(self.result, &self.methods, bytes)
    }

    /// Converts the outputs of an applied batch.
    pub(super) fn outputs(&self, outputs: Blob, independent: bool) -> Result<Blob, GroupError> {
        if self.translation.is_identity() {
            return Ok(outputs);
        }
        if independent {
            // The batcher would send the calls again after any other error.
            return self.each_output(&outputs).ok_or(GroupError::SessionExpired);
        }
        let failed = |why| {
            format!("the command was applied, but this program cannot read its output: {why}")
        };
        self.results(&outputs)
            .map(Blob::from)
            .map_err(|why| GroupError::ResultEncoding(failed(why)))
    }

    /// An unreadable output becomes empty, which its caller reports as applied without an output.
    fn each_output(&self, outputs: &[u8]) -> Option<Blob> {
        let mut ends = Vec::new();
        let mut bytes = Vec::new();
        for (output, method) in Outputs::decode(outputs).ok()?.iter().zip(&self.methods) {
            match self.translation.receive(self.result, &[*method], output) {
                Ok(output) => bytes.extend(output),
                Err(why) => {
                    tracing::warn!(?why, "this program cannot read the output of a command")
                }
            }
            ends.push(bytes.len());
        }
        Outputs::encode(&ends, &bytes).ok().map(Blob::from)
    }
}
