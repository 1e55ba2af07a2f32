//! Reports an `impl` block whose state lacks the attribute, or has a block already.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ItemImpl;

use super::{method::TAKEN, methods::Expansion};
use crate::common::{error, source::Scope};

impl Expansion<'_> {
    /// Generates the error, and stubs that replace the block's expansion.
    pub(super) fn misplaced(&self, block: &ItemImpl) -> Option<TokenStream> {
        let scope = Scope::read()?;
        let root = &self.root;
        let state = &self.state;
        let (parameters, _, conditions) = block.generics.split_for_impl();
        if scope.is_undeclared(&block.self_ty) {
            let text = "this type is not declared as the state of a group: put `#[mosaik::group]` on its definition too";
            let error = error::as_type(&syn::Error::new_spanned(state, text), &self.private);
            let names = TAKEN.map(|name| format_ident!("{name}"));
            let timers = self.timer_handles();
            return Some(quote! {
                impl #parameters #state #conditions {
                    #(pub fn #names(_: &#root::Network) -> #error { ::core::unimplemented!() })*
                }
                #timers
            });
        }
        scope.is_repeated().then(|| {
            let text = "a group has one `impl` block with `#[mosaik::group]`: move these methods into the first block";
            let error = syn::Error::new_spanned(state, text);
let failed = error::as_type(&error, &self.private);
            let stubs = self.methods.iter().map(|method| error::stub(&failed, &method.ident, method.arguments.len()));
            let stubs = quote!(#(#stubs)*);
            let report = error.to_compile_error();
            let handles = [("Group", quote!()), ("Client", quote!()), ("Local", quote!('_,))];
            let handles = handles.map(|(suffix, before)| self.handle(suffix, before));
            quote!(#report #(impl #parameters #handles #conditions { #stubs })*)
        })
    }
}
