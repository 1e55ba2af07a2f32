//! Describes a service for a file of schemas.

use std::sync::Arc;

use mosaik_base::{
    compact::VecMap,
    schema::{FullSchema, Schema, SchemaError},
};
use serde::{Deserialize, Serialize};

use super::{
    method::{Method, MethodOptions},
    value::{Message, Tracer},
};

/// The client that `#[mosaik::service]` generates.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the client of a `#[mosaik::service]`",
    note = "the client of `Quotes` is `QuotesClient`"
)]
pub trait ListedService {
    /// Lists the declared name and methods.
    fn listing() -> ServiceListing;
}

/// The name and the methods of one service.
#[derive(Debug)]
pub struct ServiceListing {
    #[doc(hidden)]
    pub name: &'static str,
    #[doc(hidden)]
    pub methods: Result<VecMap<String, MethodTypes>, SchemaError>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct MethodTypes {
    pub is_stream: bool,
    pub request: Arc<FullSchema>,
    pub answer: Arc<FullSchema>,
}

impl ServiceListing {
    /// Begins without methods.
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            methods: Ok(VecMap::new()),
        }
    }

    /// Adds a method with one answer.
    #[must_use]
    pub fn call<Req: Message, Res: Message>(self, method: Method<Req, Res>) -> Self {
        self.with(method, false)
    }

    /// Adds a method with an answer stream.
    #[must_use]
    pub fn stream<Req: Message, Item: Message>(self, method: Method<Req, Item>) -> Self {
        self.with(method, true)
    }

    fn with<Req: Message, Res: Message>(
        mut self,
        method: Method<Req, Res>,
        is_stream: bool,
    ) -> Self {
        let options = method.options;
        self.methods = self.methods.and_then(|mut methods| {
            let types = MethodTypes {
                is_stream,
                request: full_schema::<Req>(&options)?,
                answer: full_schema::<Res>(&options)?,
            };
            methods.insert(options.name.into(), types);
            Ok(methods)
        });
        self
    }
}

fn full_schema<T: Message>(options: &MethodOptions) -> Result<Arc<FullSchema>, SchemaError> {
    let tracer = Tracer::of::<T>();
    let schema = tracer.schema(options.name, options.stated, options.codec)?;
    let schema = schema.with_rewrite(tracer.rewrite);
    let (_, rules) = Schema::trace_written::<T>(schema.is_stated());
    let mut full = FullSchema::of::<T>(&schema, &rules);
    full.record_values();
    Ok(Arc::new(full))
}
