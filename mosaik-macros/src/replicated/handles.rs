//! The handles of a struct of collections.

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote};
use syn::{GenericParam, Ident, ext::IdentExt as _, spanned::Spanned as _};

use super::{Expansion, at, fields::Field, list};
use crate::common::item::variable;

impl Expansion<'_> {
    /// Generates the constructors and all handle types.
    pub(super) fn handles(&self, fields: &[Field]) -> TokenStream {
        let entry = self.entry();
        let writer = self.writer(fields);
        let reader = self.reader(fields);
        let view = self.view(fields);
        let transaction = self.transaction(fields);
        let transacting = self.transacting(fields);
        let client = self.client(fields);
        quote!(#entry #writer #reader #view #transaction #transacting #client)
    }

    /// Generates the constructors `writer`, `reader` and `builder`.
    fn entry(&self) -> TokenStream {
        let Self {
            root,
            private,
            store,
            content,
            ..
        } = self;
        let (parameters, arguments, conditions) = self.replicated.split_for_impl();
        let writer = self.derived_ident("Writer");
        let reader = self.derived_ident("Reader");
        let writer = quote!(#writer #arguments);
        let reader = quote!(#reader #arguments);
        quote! {
            #[allow(dead_code, private_bounds, unreachable_pub, clippy::all, clippy::pedantic)]
            impl #parameters #store #conditions {
                /// Returns handles that read and write the collections.
                ///
                /// This node joins the store's group and may be chosen as a voter. If the node
                /// already follows the store as a reader, the writer is refused, so open the writer
                /// first.
                ///
                /// This returns immediately, and a read panics until the replica has a state, so
                /// await `when().loaded()` before the first read.
                pub fn writer(network: &#root::Network) -> #writer {
                    Self::builder(network).writer()
                }

                /// Returns handles that read the collections. Unless this node is already a member,
                /// it observes the store's group and never votes.
                ///
                /// This returns immediately, and a read panics until the replica has a state, so
                /// await `when().loaded()` before the first read.
                pub fn reader(network: &#root::Network) -> #reader {
                    Self::builder(network).reader()
                }

                /// Returns a builder that starts with the declared options.
                pub fn builder(network: &#root::Network) -> #root::collections::Builder<#writer, #reader> {
                    #private::Entered::<#content>::builder(network.groups())
                }
            }

            #[automatically_derived]
            impl #parameters #root::testing::LabStore for #store #conditions {
                type Writer = #writer;

                fn open_in(__lab: &#root::testing::Lab) -> #writer {
                    __lab.enter::<#content, #writer>()
                }
            }
        }
    }

    /// Generates a struct with a field for each collection.
    fn with_fields(
        &self,
        ident: &Ident,
        of: &TokenStream,
        fields: &[Field],
        more: &TokenStream,
        doc: &str,
    ) -> TokenStream {
        let visibility = self.visibility;
        let defined = &self.generics;
        let conditions = &self.generics.where_clause;
        let fields = fields.iter().map(|field| {
            let Field {
                name,
                visibility,
                attributes,
                ty,
                ..
            } = field;
            let of = at(ty.span(), of.clone());
            let checked = self.collection(field);
            quote! {
                #[cfg(doc)] #(#attributes)* #visibility #name: #of<#ty>,
                #[cfg(not(doc))] #(#attributes)* #visibility #name: #of<#checked>
            }
        });
        quote! {
            #[doc = #doc]
            #[allow(dead_code)]
            #visibility struct #ident #defined #conditions {
                #(#fields,)*
                #more
            }
        }
    }

    /// Generates `Deref` to `target` through the field expression `by`.
    fn deref(&self, ident: &Ident, target: &TokenStream, by: &TokenStream) -> TokenStream {
        let (parameters, arguments, conditions) = self.generics.split_for_impl();
        quote! {
            #[automatically_derived]
            impl #parameters ::core::ops::Deref for #ident #arguments #conditions {
                type Target = #target;

                fn deref(&self) -> &Self::Target {
                    #by
                }
            }
        }
    }

    /// Generates a field-wise `Clone`, and a `Debug` whose body is `debug`.
    fn clone_and_debug(
        &self,
        ident: &Ident,
        fields: &[Field],
        more: &Ident,
        debug: &TokenStream,
    ) -> TokenStream {
        let (parameters, arguments, conditions) = self.generics.split_for_impl();
        let names: Vec<_> = fields.iter().map(|field| &field.name).collect();
        quote! {
            #[automatically_derived]
            #[allow(deprecated)]
            impl #parameters ::core::clone::Clone for #ident #arguments #conditions {
                fn clone(&self) -> Self {
                    Self {
                        #(#names: ::core::clone::Clone::clone(&self.#names),)*
                        #more: ::core::clone::Clone::clone(&self.#more),
                    }
                }
            }

            #[automatically_derived]
            impl #parameters ::core::fmt::Debug for #ident #arguments #conditions {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    #debug
                }
            }
        }
    }

    fn writer(&self, fields: &[Field]) -> TokenStream {
        let Self {
            root,
            private,
            content,
            ..
        } = self;
        let ident = self.derived_ident("Writer");
        let reader = self.derived_ident("Reader");
        let (parameters, arguments, conditions) = self.replicated.split_for_impl();
        let doc = format!(
            "Reads and writes the collections of [`{}`].\n\n\
             Clones refer to the same store. Dereferences to the reader.",
            self.declared.ident
        );
        let of = quote!(#root::collections::Writer);
        let more = quote!(__reader: #reader #arguments,);
        let definition = self.with_fields(&ident, &of, fields, &more, &doc);
        let target = quote!(#reader #arguments);
        let deref = self.deref(&ident, &target, &quote!(&self.__reader));
        let debug = quote!(::core::fmt::Debug::fmt(&self.__reader, f));
        let more = Ident::new("__reader", ident.span());
        let common = self.clone_and_debug(&ident, fields, &more, &debug);
        let names: Vec<_> = fields.iter().map(|field| &field.name).collect();
        let listed = list(names.iter());
        let entered = variable("entered");
        quote! {
            #definition
            #deref
            #common

            #[automatically_derived]
            #[allow(deprecated)]
            impl #parameters ::core::convert::From<#private::Entered<#content>> for #ident #arguments #conditions {
                fn from(#entered: #private::Entered<#content>) -> Self {
                    let #listed = #entered.writers();
                    Self {
                        #(#names,)*
                        __reader: ::core::convert::From::from(#entered),
                    }
                }
            }
        }
    }

    /// Generates the writer's `transaction` method.
    fn transacting(&self, fields: &[Field]) -> TokenStream {
        let Self {
            root,
            private,
            content,
            ..
        } = self;
        let ident = self.derived_ident("Writer");
        let transaction = self.derived_ident("Transaction");
        let (parameters, arguments, conditions) = self.replicated.split_for_impl();
        let names: Vec<_> = fields.iter().map(|field| &field.name).collect();
        let listed = list(names.iter());
        let captured = self
            .generics
            .params
            .iter()
            .map(|parameter| match parameter {
                GenericParam::Lifetime(lifetime) => lifetime.lifetime.to_token_stream(),
                GenericParam::Type(ty) => ty.ident.to_token_stream(),
                GenericParam::Const(constant) => constant.ident.to_token_stream(),
            });
        let body = variable("body");
        let begun = variable("transaction");
        let outcome = variable("outcome");
        let returned = list(names.iter().map(|name| quote!(#begun.#name)));
        quote! {
            #[allow(dead_code, deprecated, private_bounds, unreachable_pub, clippy::all, clippy::pedantic)]
            impl #parameters #ident #arguments #conditions {
                /// Reads and writes the collections in an isolated transaction.
                ///
                /// If the values that `body` read are unchanged, its writes are applied atomically
                /// and its value is returned. Otherwise `body` is called again.
                ///
                /// See `mosaik::collections::transaction` for what counts as read.
                ///
                /// # Errors
                /// Returns `GroupError::Aborted` if `body` returns `None` or an `Err`, and
                /// `GroupError::Contended` if every attempt conflicted until the store's
                /// `command_timeout`. In both cases nothing was written. After
                /// `GroupError::Timeout`, the writes are still in flight. Their outcome is `Ok(())`
                /// if they were applied, and `Contended` after a conflict.
                ///
                /// # Cancel safety
                /// Dropping the future stops the retries. An attempt that was already sent may
                /// still be applied, as a whole and at most once. `mosaik::replicated` has an
                /// example.
                pub fn transaction<__Body, __Outcome>(
                    &self,
                    mut #body: __Body,
                ) -> impl ::core::future::Future<
                    Output = ::core::result::Result<
                        <__Outcome as #root::collections::transaction::Outcome>::Value,
                        #root::GroupError,
                    >,
                > + ::core::marker::Send + use<#(#captured,)* __Body, __Outcome>
                where
                    __Body: ::core::ops::FnMut(&mut #transaction #arguments) -> __Outcome + ::core::marker::Send,
                    __Outcome: #root::collections::transaction::Outcome,
                {
                    #private::transaction_of::<#content, _, _>(self, move |#listed| {
                        let mut #begun = #transaction { #(#names,)* };
                        let #outcome = #body(&mut #begun);
                        (#outcome, #returned)
                    })
                }
            }
        }
    }

    fn reader(&self, fields: &[Field]) -> TokenStream {
        let Self {
            root,
            private,
            content,
            ..
        } = self;
        let ident = self.derived_ident("Reader");
        let view = self.derived_ident("View");
        let (parameters, arguments, conditions) = self.replicated.split_for_impl();
        let doc = format!(
            "Reads the collections of [`{}`].\n\n\
             Clones refer to the same store. Dereferences to `mosaik::collections::Store`.",
            self.declared.ident
        );
        let of = quote!(#root::collections::Reader);
        let more = quote!(__store: #root::collections::Store,);
        let definition = self.with_fields(&ident, &of, fields, &more, &doc);
        let target = quote!(#root::collections::Store);
        let deref = self.deref(&ident, &target, &quote!(&self.__store));
        let debug = quote!(::core::fmt::Debug::fmt(&self.__store, f));
        let more = Ident::new("__store", ident.span());
        let common = self.clone_and_debug(&ident, fields, &more, &debug);
        let names: Vec<_> = fields.iter().map(|field| &field.name).collect();
        let entered = variable("entered");
        let listed = list(names.iter());
        quote! {
            #definition
            #deref
            #common

            #[automatically_derived]
            #[allow(deprecated)]
            impl #parameters ::core::convert::From<#private::Entered<#content>> for #ident #arguments #conditions {
                fn from(#entered: #private::Entered<#content>) -> Self {
                    let #listed = #entered.readers();
                    Self {
                        #(#names,)*
                        __store: #entered.store(),
                    }
                }
            }

            #[allow(dead_code, deprecated, private_bounds, unreachable_pub, clippy::all, clippy::pedantic)]
            impl #parameters #ident #arguments #conditions {
                /// Returns a view of this node's collections, all at the same version. The view
                /// copies nothing and may be kept indefinitely.
                #[track_caller]
                pub fn view(&self) -> #view #arguments {
                    let (__version, #listed) = #private::views_of::<#content>(self);
                    #view {
                        #(#names,)*
                        __version,
                    }
                }
            }
        }
    }

    /// Generates the client. Users name it as `Client<Store>`, so that it clashes with no type of their own.
    fn client(&self, fields: &[Field]) -> TokenStream {
        let Self {
            root,
            private,
            store,
            content,
            ..
        } = self;
        let declared = &self.declared.ident;
        let ident = Ident::new(&format!("__{}Client", declared.unraw()), declared.span());
        let writer = self.derived_ident("Writer");
        let reader = self.derived_ident("Reader");
        let (parameters, arguments, conditions) = self.generics.split_for_impl();
        let (_, _, replicated) = self.replicated.split_for_impl();
        let doc = format!("Reads and writes the collections of [`{declared}`], without a replica.");
        let of = quote!(#root::collections::CollectionClient);
        let target = quote!(#root::collections::StoreClient);
        let definition = self.with_fields(&ident, &of, fields, &quote!(__store: #target,), &doc);
        let deref = self.deref(&ident, &target, &quote!(&self.__store));
        let debug = quote!(::core::fmt::Debug::fmt(&self.__store, f));
        let more = Ident::new("__store", ident.span());
        let common = self.clone_and_debug(&ident, fields, &more, &debug);
        let names = fields.iter().map(|field| &field.name);
        let indices = 0..fields.len();
        quote! {
            #[doc(hidden)]
            #definition
            #deref
            #common

            #[automatically_derived]
            #[allow(deprecated)]
            impl #parameters #private::Connectable for #writer #arguments #conditions {
                type Client = #ident #arguments;

                // Only a crate that calls an inline function compiles it.
                #[inline]
                fn client(__store: #target) -> Self::Client {
                    #ident {
                        #(#names: #private::collection_client(&__store, #indices),)*
                        __store,
                    }
                }
            }

            #[automatically_derived]
            impl #parameters #root::collections::Connect for #store #replicated {
                type Client = #ident #arguments;

                fn connect(__network: &impl ::core::convert::AsRef<#root::groups::Groups>) -> Self::Client {
                    #private::Entered::<#content>::builder::<#writer #arguments, #reader #arguments>(
                        ::core::convert::AsRef::as_ref(__network),
                    )
                    .connect()
                }
            }
        }
    }

    fn view(&self, fields: &[Field]) -> TokenStream {
        let root = &self.root;
        let ident = self.derived_ident("View");
        let (parameters, arguments, conditions) = self.generics.split_for_impl();
        let doc = format!(
            "A consistent view of the collections of [`{}`]. Later writes do not change the view.",
            self.declared.ident
        );
        let of = quote!(#root::collections::View);
        let more = quote!(__version: #root::Version,);
        let definition = self.with_fields(&ident, &of, fields, &more, &doc);
        let name = self.declared.ident.to_string();
        let debug = quote! {
            f.debug_struct(#name)
                .field("version", &self.__version)
                .finish_non_exhaustive()
        };
        let more = Ident::new("__version", ident.span());
        let common = self.clone_and_debug(&ident, fields, &more, &debug);
        quote! {
            #definition
            #common

            #[allow(dead_code, unreachable_pub)]
            impl #parameters #ident #arguments #conditions {
                /// Returns the store version that this view shows.
                pub fn version(&self) -> #root::Version {
                    self.__version
                }
            }
        }
    }

    fn transaction(&self, fields: &[Field]) -> TokenStream {
        let root = &self.root;
        let ident = self.derived_ident("Transaction");
        let (parameters, arguments, conditions) = self.generics.split_for_impl();
        let doc = format!(
            "The collections of [`{}`] in a transaction: see `mosaik::collections::transaction` for what counts as read.",
            self.declared.ident
        );
        let of = quote!(#root::collections::Transaction);
        let definition = self.with_fields(&ident, &of, fields, &TokenStream::new(), &doc);
        let name = ident.to_string();
        quote! {
            #definition

            #[automatically_derived]
            impl #parameters ::core::fmt::Debug for #ident #arguments #conditions {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct(#name).finish_non_exhaustive()
                }
            }
        }
    }
}
