//! Replaces the compiler's "no method named …" with advice.
//!
//! A hint is a function under a bound that never holds. The compiler skips such a function, so it neither hides nor
//! clashes with a function of the user. If the compiler finds no other function, it prints the message of the bound.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote};
use syn::{Generics, Ident, Signature, ext::IdentExt as _};

use super::{checks, item::variable};

/// Returns the names of the functions that take `self`, each once.
pub(crate) fn methods<'a>(functions: impl Iterator<Item = &'a Signature>) -> Vec<Ident> {
    let methods = functions.filter(|function| function.receiver().is_some());
    let mut names: Vec<_> = methods.map(|method| method.ident.unraw()).collect();
    names.sort();
    names.dedup();
    names
}

/// Generates hints for the functions that open a group, on an `owner` that lacks those `names`.
pub(crate) fn for_group_functions(
    names: &[&str],
    owner: &impl ToTokens,
    generics: &Generics,
    advice: &TokenStream,
) -> TokenStream {
    names
        .iter()
        .map(|name| hint(owner, generics, &variable(name), advice))
        .collect()
}

/// Generates a hint for calls of `name` on `owner`. `advice` is a trait of `mosaik::__private::checks`.
/// If `owner` has a lifetime, the compiler prints the trait's name in place of its message.
pub(crate) fn hint(
    owner: &impl ToTokens,
    generics: &Generics,
    name: &Ident,
    advice: &TokenStream,
) -> TokenStream {
    let (parameters, _, conditions) = generics.split_for_impl();
    let conditions = conditions.into_iter().flat_map(|clause| &clause.predicates);
    let advice = checks::located(name.span(), advice.clone());
    // The user's span would bring lints. With this span, the name could be a keyword of this crate's edition.
    let name = Ident::new_raw(&name.to_string(), Span::call_site());
    quote! {
        #[cfg(not(doc))]
        #[doc(hidden)]
        impl #parameters #owner where #(#conditions,)* for<'__any> Self: #advice {
            pub fn #name(&self) {}
        }
    }
}
