//! The OpenAPI 3.1 document of the routes that a caller may use, from the types of the running nodes.

mod builder;
mod names;

pub(crate) use names::document;
