//! `#[replicated]`, on a struct of collections.

mod fields;
mod handles;
mod newtype;
mod slot;

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{
    Generics, Ident, LitStr, Visibility, ext::IdentExt as _, parse_quote, spanned::Spanned as _,
};

use self::fields::{Field, Shape};
use crate::common::{
    checks, declaration, error, hints,
    item::{self, Declared},
    options::{self, Options},
    replace_self,
};

/// The error message for an unsupported kind of item.
const UNSUPPORTED_ITEM: &str =
    "`#[replicated]` needs a struct whose fields are collections of `mosaik::collections`";
/// The error message for a lifetime parameter.
const BORROWS: &str = "a replicated struct cannot borrow: it must own its data";

pub(crate) fn replicated(args: TokenStream, item: TokenStream) -> TokenStream {
    let mut declared = match item::parse(item.clone(), UNSUPPORTED_ITEM) {
        Ok(declared) => declared,
        Err(error) => return error::unsupported(&error, &item),
    };
    let (mut options, mut errors) = options::parse(
        args,
        &[
            "derive",
            "previous",
            "revision",
            "event",
            "strict",
            "per",
            "retain_exports",
            "retain_exports_bytes",
        ],
    );
    errors.extend(options.joining.check(declared.is_generic()));
    let lifetimes = declared.lifetimes(BORROWS);
    let has_lifetimes = !lifetimes.is_empty();
    errors.extend(lifetimes);
    let shape = fields::of(&declared).map_err(|wrong| errors.extend(wrong));
    let error = error::combined(errors).map(|error| error.to_compile_error());
    declared.strip(crate::group::fields::is_attribute);
    declared.strip(slot::is_attribute);
    let item = &declared.item;
    let Ok(shape) = shape else {
        return quote!(#error #item);
    };
    if has_lifetimes {
        return quote!(#error #item);
    }
    let expansion = Expansion::new(&declared, &options, &shape);
    let content = expansion.content();
    let declaration = expansion.declaration();
    let joining = expansion.joining();
    let hints = expansion.hints();
    let handles = match &shape {
        Shape::Named(fields) => expansion.handles(fields),
        Shape::Newtype(field) => expansion.newtype(field),
    };
    quote! {
        #error
        // The struct only describes the layout and is never instantiated.
        #[allow(dead_code, missing_debug_implementations)]
        #item
        #content
        #handles
        const _: () = { #declaration #joining #hints };
    }
}

/// The inputs for code generation.
struct Expansion<'a> {
    declared: &'a Declared,
    options: &'a Options,
    shape: &'a Shape,
    visibility: &'a Visibility,
    generics: Generics,
    /// `generics`, plus the bounds that make the fields replicable.
    replicated: Generics,
    root: TokenStream,
    private: TokenStream,
    /// The struct's type, with its generic arguments.
    store: TokenStream,
    /// The marker type that describes the struct's collections, with the same generic arguments.
    /// The marker is private because element types may be private and must not appear in a public
    /// impl.
    content: TokenStream,
}

impl<'a> Expansion<'a> {
    fn new(declared: &'a Declared, options: &'a Options, shape: &'a Shape) -> Self {
        let root = options.runtime.root();
        let private = options.runtime.private();
        let ident = &declared.ident;
        let (_, arguments, _) = declared.generics.split_for_impl();
        let store = quote!(#ident #arguments);
        let content = content_of(ident);
        let content = quote!(#content #arguments);
        let mut generics = declared.generics.clone();
        replace_self::in_generics(&mut generics, &parse_quote!(#store));
        let mut replicated = generics.clone();
        let predicates = &mut replicated.make_where_clause().predicates;
        if declared.is_generic() {
            // A `Replicated` bound on the whole store would hide its field types from the compiler.
            predicates.push(parse_quote!(#store: 'static));
            for Field { ty, .. } in shape.fields() {
                predicates.push(parse_quote!(#ty: #private::Stored));
            }
        } else {
            // If the bound does not hold, the error should point at the struct.
            let predicate = quote!(#content: #private::Replicated);
            let predicate = at(ident.span(), predicate);
            predicates.push(parse_quote!(#predicate));
        }
        Self {
            declared,
            options,
            shape,
            visibility: declared.visibility(),
            generics,
            replicated,
            root,
            private,
            store,
            content,
        }
    }

    /// Returns the field's type, with a check that it is a collection.
    fn collection(&self, field: &Field) -> TokenStream {
        checks::checked("collection", &field.ty, &self.generics, &self.private)
    }

    /// Returns the field's type, with a check of its keys and values too.
    fn stored(&self, field: &Field) -> TokenStream {
        let mut tokens = Vec::from_iter(self.collection(field));
        // An error covers the first to the last token of a type. A leading `::` is two tokens.
        for token in tokens.iter_mut().take(2) {
            token.set_span(token.span().located_at(field.ty.span()));
        }
        if let Some(last) = tokens.last_mut()
            && let Some(end) = field.ty.to_token_stream().into_iter().last()
        {
            last.set_span(last.span().located_at(end.span()));
        }
        checks::checked(
            "stored",
            &quote!(#(#tokens)*),
            &self.generics,
            &self.private,
        )
    }

    fn derived_ident(&self, suffix: &str) -> Ident {
        item::derived_ident(&self.declared.ident, suffix)
    }

    /// Generates the marker type through which generated code finds the struct's collections.
    fn content(&self) -> TokenStream {
        let Self { store, .. } = self;
        let ident = content_of(&self.declared.ident);
        let generics = &self.generics;
        let conditions = &self.generics.where_clause;
        quote! {
            #[doc(hidden)]
            #[allow(missing_debug_implementations)]
            struct #ident #generics (::core::marker::PhantomData<fn() -> #store>) #conditions;
        }
    }

    /// Generates the advice for calls of a group's functions.
    fn hints(&self) -> TokenStream {
        let private = &self.private;
        let advice = quote!(#private::checks::IsNoStore);
        hints::for_group_functions(&["join", "observe"], &self.store, &self.generics, &advice)
    }

    /// Generates the submission for `join` and `observe`.
    fn joining(&self) -> Option<TokenStream> {
        let private = &self.private;
        let store = &self.store;
        let content = &self.content;
        let declaration = quote!(<#content as #private::DeclaredStore>::declaration);
        let open = |network: &Ident, is_writer| match is_writer {
            true => quote!(<#store>::writer(#network)),
            false => quote!(<#store>::reader(#network)),
        };
        let options = self.options;
        options
            .joining
            .submission(&options.runtime, &declaration, open)
    }

    /// Generates `impl DeclaredStore` and the submission to the registry.
    fn declaration(&self) -> TokenStream {
        let Self {
            root,
            private,
            store,
            content,
            options,
            ..
        } = self;
        let name = declaration::name(self.declared, options.name.as_ref(), &options.runtime);
        let schema = match options
            .schema
            .as_ref()
            .map(|version| version.expand(&options.runtime))
        {
            Some(version) => quote!(#private::SchemaSource::Stated(#version)),
            None => quote!(#private::SchemaSource::Traced(#private::trace_store::<Self>)),
        };
        let settings = options.statements();
        let samples = options.samples.submission(&options.runtime);
        let types = self.shape.fields().iter().map(|field| self.stored(field));
        let collections = list(types);
        let writes = self.shape.fields().iter().map(Field::command);
        let retired = self.shape.fields().iter().filter(|field| field.is_retired);
        let retired = retired.map(Field::command);
        let submission = (!self.declared.is_generic()).then(|| {
            let declared = at(
                self.declared.ident.span(),
                quote!(<#content as #private::DeclaredStore>::declaration),
            );
            quote! {
                #private::inventory::submit! {
                    #private::Submission::Store(#declared)
                }
            }
        });
        let (parameters, _, conditions) = self.generics.split_for_impl();
        let (_, _, replicated) = self.replicated.split_for_impl();
        let header = at(
            self.declared.ident.span(),
            quote!(impl #parameters #private::DeclaredStore for #content #replicated),
        );
        quote! {
            #[automatically_derived]
            impl #parameters #private::DeclaredCollections for #content #conditions {
                type Collections = #collections;

                const WRITES: &'static [&'static str] = &[#(#writes),*];
                const RETIRED: &'static [&'static str] = &[#(#retired),*];
            }

            #[automatically_derived]
            #header {
                fn declaration() -> #private::GroupDecl {
                    #private::group_declaration::<#store>(
                        #name,
                        ::core::file!(),
                        ::core::line!(),
                        #schema,
                    )
                }

                #[allow(unused_mut, clippy::all, clippy::pedantic)]
                fn options() -> #root::groups::Options {
                    #settings
                }
            }

            #[automatically_derived]
            impl #parameters #private::ListedStore for #store #replicated {
                // Only a crate that calls an inline function compiles it.
                #[inline]
                fn listing() -> ::core::result::Result<#private::Listing, #private::ErrorText> {
                    #private::listing_of::<#content>()
                }
            }
            #submission
            #samples
        }
    }
}

/// Returns the name of the struct's marker type.
fn content_of(ident: &Ident) -> Ident {
    Ident::new(&format!("__{}Collections", ident.unraw()), ident.span())
}

/// Builds a list of nested pairs: `(first, (second, ()))`.
fn list<T: ToTokens>(
    items: impl IntoIterator<Item = T, IntoIter: DoubleEndedIterator>,
) -> TokenStream {
    let items = items.into_iter().rev();
    items.fold(quote!(()), |rest, first| quote!((#first, #rest)))
}

/// Sets the span of all tokens, so that an error is reported once, at `span`.
fn at(span: Span, tokens: TokenStream) -> TokenStream {
    let tokens = tokens.into_iter().map(|mut token| {
        if let TokenTree::Group(group) = &token {
            token = Group::new(group.delimiter(), at(span, group.stream())).into();
        }
        token.set_span(span);
        token
    });
    tokens.collect()
}

/// Creates a string literal with the span of `at`.
fn literal(text: &str, at: &Ident) -> LitStr {
    LitStr::new(text, at.span())
}
