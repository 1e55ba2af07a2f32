//! The expansion for a newtype around one collection.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};

use super::{Expansion, fields::Field};

impl Expansion<'_> {
    /// Generates the constructors `writer`, `reader`, `builder` and `connect`.
    pub(super) fn newtype(&self, field: &Field) -> TokenStream {
        let written = self.constructors(&field.ty);
        let checked = self.constructors(&self.stored(field));
        let connect = self.connect(field);
        quote!(#[cfg(doc)] #written #[cfg(not(doc))] #checked #connect)
    }

    /// Implements `Connect`. The collection may hold private types. As the trait's parameter, it makes the whole
    /// `impl` as private as those types, so that the associated type may name them.
    fn connect(&self, field: &Field) -> TokenStream {
        let Self {
            root,
            private,
            store,
            content,
            ..
        } = self;
        let (parameters, _, conditions) = self.replicated.split_for_impl();
        let ty = &field.ty;
        let checked = self.stored(field);
        quote! {
            #[automatically_derived]
            impl #parameters #root::collections::Connect<#ty> for #store #conditions {
                type Client = #root::collections::CollectionClient<#checked>;

                fn connect(__network: &impl ::core::convert::AsRef<#root::groups::Groups>) -> Self::Client {
                    #private::client_of_one::<#content, #checked>(::core::convert::AsRef::as_ref(__network))
                }
            }
        }
    }

    fn constructors(&self, ty: &impl ToTokens) -> TokenStream {
        let Self {
            root,
            private,
            store,
            content,
            ..
        } = self;
        let (parameters, _, conditions) = self.replicated.split_for_impl();
        let writer = quote!(#root::collections::Writer<#ty>);
        let reader = quote!(#root::collections::Reader<#ty>);
        quote! {
            #[allow(dead_code, private_bounds, private_interfaces, unreachable_pub, clippy::all, clippy::pedantic)]
            impl #parameters #store #conditions {
                /// Returns a handle that reads and writes the collection. This node joins the
                /// store's group and may be chosen as a voter.
                pub fn writer(network: &#root::Network) -> #writer {
                    Self::builder(network).writer()
                }

                /// Returns a handle that reads the collection. Unless this node is already a
                /// member, it observes the store's group and never votes.
                pub fn reader(network: &#root::Network) -> #reader {
                    Self::builder(network).reader()
                }

                /// Returns a builder that starts with the declared options.
                pub fn builder(network: &#root::Network) -> #root::collections::Builder<#writer, #reader> {
                    #private::builder_of_one::<#content, #ty>(network.groups())
                }
            }
        }
    }
}
