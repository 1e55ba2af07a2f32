//! The code that is emitted with an error to prevent follow-up errors.

use proc_macro2::TokenStream;
use quote::quote;

use super::{expand::expand, options::Options, valid::is_key};
use crate::common::{derives, item::Declared};

/// Emits the error, then expands the item without its invalid parts.
pub(crate) fn fallback(error: &syn::Error, declared: &Declared, options: &Options) -> TokenStream {
    let error = error.to_compile_error();
    let mut declared = declared.clone();
    declared.strip(is_key);
    if declared.generics.lifetimes().next().is_none() {
        let expansion = expand(&declared, options);
        return quote!(#error #expansion);
    }
    // A type with a lifetime cannot implement `Declared`.
    let item = derives::complete(&declared, options.skip, &options.runtime);
    quote!(#error #item)
}
