//! Helpers that emit errors without causing follow-up diagnostics.

use proc_macro2::TokenStream;
use quote::quote;

/// Emits the error followed by the unchanged item, which the attribute does not support.
pub(crate) fn unsupported(error: &syn::Error, item: &TokenStream) -> TokenStream {
    let error = error.to_compile_error();
    quote!(#error #item)
}

pub(crate) fn combined(errors: Vec<syn::Error>) -> Option<syn::Error> {
    errors.into_iter().reduce(|mut all, next| {
        all.combine(next);
        all
    })
}
