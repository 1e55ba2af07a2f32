//! Asks a node with the declared type for what a schema lacks: present defaults, and the check of each JSON leaf.

use bytes::Bytes;
use mosaik_base::{
    error_text::ErrorText,
    id::PeerId,
    schema::{FullSchema, Schema},
};
use mosaik_net::declare::{Described, Place, Unchecked};

use super::{
    client::Client,
    error::{Error, ErrorKind, REJECTED},
    value::{Batch, Input},
};

/// The nodes that declare one type.
pub(super) struct Declarer<'a> {
    pub(super) client: &'a Client,
    pub(super) kind: Described,
    pub(super) name: &'a str,
    pub(super) place: Place,
    /// `None` for any of these nodes.
    pub(super) peer: Option<PeerId>,
}

type Encode<'a> = &'a (dyn Fn(&Schema) -> Result<Bytes, Error> + Sync);

impl<'a> Declarer<'a> {
    pub(super) fn of_topic(client: &'a Client, name: &'a str) -> Self {
        Self {
            client,
            kind: Described::TopicInput,
            name,
            place: Place::Datum,
            peer: None,
        }
    }

    pub(super) async fn batch(&self, schema: &Schema, inputs: &[Input], limit: usize) -> Batch {
        let Some(lasting) = schema.with_empty_defaults() else {
            return Batch::encode(schema, inputs, limit);
        };
        let mut batch = Batch::encode(&lasting, inputs, limit);
        if batch.failure.is_some() {
            match self.renewed(schema).await {
                Ok(renewed) => batch = Batch::encode(&renewed, inputs, limit),
                Err(error) => batch.failure = Some(error),
            }
        }
        batch
    }

    /// Encodes the arguments of a method, and has their JSON leaves checked.
    pub(super) async fn arguments(
        &self,
        takes: &Schema,
        encode: Encode<'_>,
    ) -> Result<Bytes, Error> {
        let bytes = self.unchecked_arguments(takes, encode).await?;
        if takes.has_json() {
            self.check(takes, bytes.clone()).await?;
        }
        Ok(bytes)
    }

    /// Like [`arguments`](Self::arguments), for a receiver that checks the JSON leaves itself.
    pub(super) async fn unchecked_arguments(
        &self,
        takes: &Schema,
        encode: Encode<'_>,
    ) -> Result<Bytes, Error> {
        let mut bytes = encode(takes)?;
        if takes
            .with_empty_defaults()
            .is_some_and(|lasting| encode(&lasting).is_err())
        {
            bytes = encode(&self.renewed(takes).await?)?;
        }
        Ok(bytes)
    }

    /// A default may read a clock, so a fetched default serves only one call or batch.
    async fn renewed(&self, schema: &Schema) -> Result<Schema, Error> {
        let description = self
            .client
            .description(self.peer, self.kind, self.name)
            .await?;
        if description.is_empty() {
            let why = format!(
                "no node gives the defaults of `{}`: give all fields",
                self.name
            );
            return Err(ErrorKind::Unavailable.because(why));
        }
        Ok(description.apply(&self.place, schema))
    }

    /// Asks why a call with these arguments was rejected. The leader or the server has decoded them with postcard, which
    /// keeps neither the field nor the reason. Returns `None` for other errors, and if no node can tell.
    pub(super) async fn explain(
        &self,
        error: &Error,
        takes: &Schema,
        arguments: &[u8],
    ) -> Option<Error> {
        if error.kind() != ErrorKind::Rejected {
            return None;
        }
        let asked = self
            .rejection(takes, Bytes::copy_from_slice(arguments))
            .await;
        let why = asked.ok().flatten()?;
        Some(ErrorKind::Rejected.because(format!("{REJECTED}: {why}")))
    }

    /// Why the declared type rejects a value. Fails if no node can tell.
    async fn rejection(&self, schema: &Schema, bytes: Bytes) -> Result<Option<String>, ErrorText> {
        let value = Unchecked {
            place: self.place.clone(),
            written: FullSchema::bare(schema),
            bytes,
        };
        let Client {
            network, timeout, ..
        } = self.client;
        let asked = network.rejection(self.peer, self.kind, self.name, &value, *timeout);
        Box::pin(asked).await
    }

    async fn check(&self, schema: &Schema, bytes: Bytes) -> Result<(), Error> {
        match self.rejection(schema, bytes).await {
            Ok(None) => Ok(()),
            Ok(Some(why)) => Err(ErrorKind::Rejected.because(format!(
                "the declared type rejects a value, so nothing was sent: {why}"
            ))),
            Err(why) => Err(ErrorKind::Unavailable.because(format!(
                "no node checks the JSON, so nothing was sent: {why}"
            ))),
        }
    }
}
