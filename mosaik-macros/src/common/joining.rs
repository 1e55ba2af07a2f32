//! The options `join` and `observe`, which name the nodes that open a group or store when they are built.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Ident, LitStr, Token, meta::ParseNestedMeta, punctuated::Punctuated};

use super::{arguments::value, item::variable, literal};
use crate::path::Runtime;

const EXPECTED: &str = "expected `always`, or `tag(\"…\")` for the nodes with that tag";

/// The parsed options.
#[derive(Default)]
pub(crate) struct Joining {
    pub(super) join: Option<Nodes>,
    pub(super) observe: Option<Nodes>,
}

/// The value of either option.
pub(super) struct Nodes {
    span: Span,
    /// `None` stands for all nodes.
    tags: Option<Vec<LitStr>>,
}

impl Nodes {
    pub(super) fn parse(meta: &ParseNestedMeta<'_>) -> syn::Result<Self> {
        let input = value(meta).map_err(|_| meta.error(EXPECTED))?;
        let expected = |error: syn::Error| syn::Error::new(error.span(), EXPECTED);
        let word: Ident = input.parse().map_err(expected)?;
        let span = word.span();
        if word == "always" {
            return Ok(Self { span, tags: None });
        }
        if word != "tag" || !input.peek(syn::token::Paren) {
            return Err(syn::Error::new(span, EXPECTED));
        }
        let list: proc_macro2::Group = input.parse()?;
        let parser = Punctuated::<LitStr, Token![,]>::parse_terminated;
        let tags = syn::parse::Parser::parse2(parser, list.stream()).map_err(expected)?;
        if tags.is_empty() {
            return Err(syn::Error::new(list.span(), EXPECTED));
        }
        let tags = Some(
            tags.into_iter()
                .map(literal::name)
                .collect::<Result<_, _>>()?,
        );
        Ok(Self { span, tags })
    }
}

impl Joining {
    /// Removes an option that can have no effect, and returns its error.
    pub(crate) fn check(&mut self, is_generic: bool) -> Option<syn::Error> {
        if is_generic {
            let nodes = self.join.take().or(self.observe.take())?;
            let text = "a node cannot know the parameters of a generic type: remove this option, and open the instance in your code";
            return Some(syn::Error::new(nodes.span, text));
        }
        let all_join = self.join.as_ref()?.tags.is_none();
        let nodes = self.observe.take_if(|_| all_join)?;
        let text = "with `join = always`, no node is left to observe: remove `observe`, or use `join = tag(\"…\")`";
        Some(syn::Error::new(nodes.span, text))
    }

    /// Generates the submission to the registry. `open` generates the expression that opens a member, from the
    /// network's variable and whether the member is a writer.
    pub(crate) fn submission(
        &self,
        runtime: &Runtime,
        declaration: &TokenStream,
        open: impl Fn(&Ident, bool) -> TokenStream,
    ) -> Option<TokenStream> {
        self.join.as_ref().or(self.observe.as_ref())?;
        let private = runtime.private();
        let [join, observe] = [&self.join, &self.observe].map(|nodes| match nodes {
            Some(Nodes { tags: None, .. }) => quote!(Always),
            Some(Nodes {
                tags: Some(tags), ..
            }) => quote!(Tagged(&[#(#tags),*])),
            None => quote!(Tagged(&[])),
        });
        let network = variable("network");
        let is_writer = variable("is_writer");
        let writer = open(&network, true);
        let reader = open(&network, false);
        Some(quote! {
            #private::inventory::submit! {
                #private::Joining {
                    declaration: #declaration,
                    join: #private::Nodes::#join,
                    observe: #private::Nodes::#observe,
                    open: |#network, #is_writer| if #is_writer {
                        ::core::mem::drop(#writer);
                    } else {
                        ::core::mem::drop(#reader);
                    },
                }
            }
        })
    }
}
