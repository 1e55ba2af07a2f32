//! Lists the declarations of a program without a node.

use mosaik_base::{error_text::ErrorText, schema::SchemaError};
use mosaik_net::declare::Declared;
use mosaik_services::ListedService;

#[cfg(feature = "topics")]
use crate::topics::{self, DurableTopic};
use crate::{
    collections::ListedStore,
    groups::{Application, DeclaredGroup, Listing},
    network::ProgramSchemas,
};

impl ProgramSchemas {
    /// Adds a type with `#[mosaik::group]`, which may be keyed, with its declared name and options.
    ///
    /// # Errors
    /// Fails if a node would refuse the types or the options.
    pub fn with_group<M: Application + DeclaredGroup>(self) -> Result<Self, SchemaError> {
        let name = M::declaration().name;
        #[cfg(feature = "keyed")]
        if M::IS_KEYED {
            let mut options = M::options();
            options.per.0 = M::PER_CHECK;
            let [directory, key] = crate::keyed::listings(name, options, Listing::of::<M>);
            return self.with_listing(directory)?.with_listing(key);
        }
        self.with_listing(Listing::of::<M>(name, M::options()))
    }

    /// Adds a type with `#[mosaik::replicated]`, with its declared name and options.
    ///
    /// # Errors
    /// Fails if a node would refuse the types or the options.
    pub fn with_store<S: ListedStore>(self) -> Result<Self, SchemaError> {
        self.with_listing(S::listing())
    }

    /// Adds a type with `#[mosaik::stream]` and without `retain`, with its declared name and options.
    ///
    /// # Errors
    /// Fails if `T` cannot be traced and states no schema.
    pub fn with_stream<T: Declared>(self) -> Result<Self, SchemaError> {
        let declared = T::declaration();
        self.with_message::<T>(declared.name, Some(&declared), None)
    }

    /// Adds a type with `#[mosaik::stream(retain = …)]`, with its declared name and options.
    ///
    /// # Errors
    /// Fails if `T` cannot be traced and states no schema, or if a node would refuse the options.
    #[cfg(feature = "topics")]
    pub fn with_durable_topic<T: DurableTopic>(self) -> Result<Self, SchemaError> {
        let declared = T::declaration();
        let (group, limits) = topics::listing(&declared, T::LIMITS, T::group_options());
        self.with_listing(group)?
            .with_message::<T>(declared.name, Some(&declared), Some(limits))
    }

    /// Adds the name and the methods of a `#[mosaik::service]`. `C` is its client, such as `QuotesClient`.
    ///
    /// # Errors
    /// Fails if a method has a type that cannot be traced, and states no schema.
    pub fn with_service<C: ListedService>(mut self) -> Result<Self, SchemaError> {
        self.add_service(C::listing())?;
        Ok(self)
    }

    fn with_listing(mut self, listing: Result<Listing, ErrorText>) -> Result<Self, SchemaError> {
        self.add_group(listing.map_err(|why| SchemaError::Refused(why.into()))?);
        Ok(self)
    }
}
