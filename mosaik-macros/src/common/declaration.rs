//! The parts that all declarations share: the name and the schema source.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;

use super::{item::Declared, literal::Name};
use crate::path::Runtime;

/// An expression for the name on the wire.
pub(crate) fn name(declared: &Declared, given: Option<&Name>, runtime: &Runtime) -> TokenStream {
    let ident = declared.ident.unraw().to_string();
    let name = match given {
        Some(name) => name.expand(runtime),
        None => quote!(::core::concat!(::core::env!("CARGO_PKG_NAME"), "/", #ident)),
    };
    if !declared.is_generic() {
        return name;
    }
    let private = runtime.private();
    quote!(#private::instance_name::<Self>(#name))
}

/// An expression for the source of the schema.
pub(crate) fn schema(stated: Option<&Name>, runtime: &Runtime) -> TokenStream {
    schema_by(&quote!(trace::<Self>), stated, runtime)
}

/// Like [`schema`], with another function of the runtime for the trace.
pub(crate) fn schema_by(
    trace: &TokenStream,
    stated: Option<&Name>,
    runtime: &Runtime,
) -> TokenStream {
    let private = runtime.private();
    match stated.map(|version| version.expand(runtime)) {
        Some(version) => quote!(#private::SchemaSource::Stated(#version)),
        None => quote!(#private::SchemaSource::Traced(#private::#trace)),
    }
}
