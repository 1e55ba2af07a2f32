//! Finds the calls of `Ctx::schema_has` and `Ctx::revision`, so that a member can check them when it joins.
//!
//! The macro cannot check them itself, because it sees neither the state's types nor its options.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens as _, quote, quote_spanned};
use syn::{FnArg, Ident, ImplItem, ItemImpl, LitStr, Pat};

use crate::common::checks;

/// Generates a statement for each call, which reports the call to `interface`.
pub(super) fn statements(block: &ItemImpl) -> TokenStream {
    let mut statements = TokenStream::new();
    for item in &block.items {
        if let ImplItem::Fn(function) = item
            && let Some(ctx) = function.sig.inputs.iter().find_map(context_name)
        {
            let calls = calls_on(ctx, function.block.to_token_stream());
            let conditions = function
                .attrs
                .iter()
                .filter(|attribute| attribute.path().is_ident("cfg"));
            if !calls.is_empty() {
                statements.extend(quote!(#(#conditions)* { #calls }));
            }
        }
    }
    statements
}

fn context_name(argument: &FnArg) -> Option<&Ident> {
    let FnArg::Typed(argument) = argument else {
        return None;
    };
    match &*argument.pat {
        Pat::Ident(name) if checks::mentions(&argument.ty, &["Ctx"]) => Some(&name.ident),
        _ => None,
    }
}

/// Reads tokens instead of expressions, to see the arguments of macros too.
fn calls_on(ctx: &Ident, body: TokenStream) -> TokenStream {
    let tokens = Vec::from_iter(body);
    let mut calls = TokenStream::new();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else {
            continue;
        };
        calls.extend(calls_on(ctx, group.stream()));
        if let [
            ..,
            TokenTree::Ident(receiver),
            TokenTree::Punct(dot),
            TokenTree::Ident(method),
        ] = &tokens[..at]
            && receiver == ctx
            && dot.as_char() == '.'
        {
            let place = quote_spanned!(method.span()=> ::core::file!(), ::core::line!());
            if method == "revision" {
                calls.extend(quote!(interface.asks_revision(#place);));
            } else if method == "schema_has"
                && let Ok(member) = syn::parse2::<LitStr>(group.stream())
            {
                calls.extend(quote!(interface.asks_schema(#place, #member);));
            }
        }
    }
    calls
}
