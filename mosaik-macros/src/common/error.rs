//! Helpers that emit errors without causing follow-up diagnostics.

use proc_macro2::TokenStream;
use quote::quote;
use syn::Ident;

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

/// Generates a type that reports `error`. The compiler prints it once, and accepts every use of the type.
pub(crate) fn as_type(error: &syn::Error, private: &TokenStream) -> TokenStream {
    let error = error.to_compile_error();
    quote!(#private::checks::Checked<(), { (#error) }>)
}

/// Generates a method whose types are all `failed`, from [`as_type`], so that its callers cause no more errors.
pub(crate) fn stub(failed: &TokenStream, name: &Ident, arguments: usize) -> TokenStream {
    let arguments = std::iter::repeat_n(failed, arguments);
    quote!(pub fn #name(&self, #(_: #arguments),*) -> #failed { ::core::unimplemented!() })
}
