//! Adds metadata to the calls of any client.

use super::handle::Client;
use crate::{proto::metadata::Metadata, server::Caller};

/// Derives a client whose calls carry [`Metadata`].
///
/// [`Client`] and all generated clients also have these methods themselves, so you need the trait only in generic code, or
/// if a service has a call with one of these names. Then write `WithMetadata::with_metadata(&client, …)`.
///
/// The new client shares the sessions of the original, so it is cheap to derive one for each call.
pub trait WithMetadata: Sized {
    /// Sets or replaces the value of a key.
    #[must_use]
    fn with_metadata(&self, key: impl AsRef<str>, value: impl AsRef<str>) -> Self {
        self.with_all_metadata(&Metadata::from_iter([(key, value)]))
    }

    /// Sets or replaces the values of several keys.
    #[must_use]
    fn with_all_metadata(&self, metadata: &Metadata) -> Self {
        self.__carrying(metadata, None)
    }

    /// Passes on the metadata of a handler's own call. The keys that this client has already keep their values, so
    /// that a caller cannot replace the client's credentials.
    ///
    /// The calls also count as further [hops](crate::ServerBuilder::max_hops) if another task makes them.
    #[must_use]
    fn on_behalf_of(&self, caller: &Caller) -> Self {
        let mut metadata = caller.metadata().clone();
        metadata.merge(self.__metadata());
        self.__carrying(&metadata, Some(caller))
    }

    #[doc(hidden)]
    fn __metadata(&self) -> &Metadata;

    #[doc(hidden)]
    fn __carrying(&self, metadata: &Metadata, caller: Option<&Caller>) -> Self;
}

impl<M> Client<M> {
    /// Returns a client whose calls carry this key and value as [`Metadata`]. It shares the sessions of the original.
    #[must_use]
    pub fn with_metadata(&self, key: impl AsRef<str>, value: impl AsRef<str>) -> Self {
        WithMetadata::with_metadata(self, key, value)
    }

    /// Like [`with_metadata`](Self::with_metadata), for several keys.
    #[must_use]
    pub fn with_all_metadata(&self, metadata: &Metadata) -> Self {
        WithMetadata::with_all_metadata(self, metadata)
    }

    /// Returns a client that passes on the metadata of a handler's own call. See [`WithMetadata::on_behalf_of`] for the rules.
    #[must_use]
    pub fn on_behalf_of(&self, caller: &Caller) -> Self {
        WithMetadata::on_behalf_of(self, caller)
    }
}

impl<M> WithMetadata for Client<M> {
    fn __metadata(&self) -> &Metadata {
        &self.extras.metadata
    }

    fn __carrying(&self, metadata: &Metadata, caller: Option<&Caller>) -> Self {
        let mut client = self.clone();
        client.extras.metadata.merge(metadata);
        client.chain = caller.map_or(self.chain, |caller| self.chain.longer(caller.chain()));
        client
    }
}
