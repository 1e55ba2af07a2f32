//! `#[command(inbox)]` and `#[command(once = …)]`: commands that the layer of outboxes wraps.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::{
    Attribute, Expr, ExprPath, Ident, Meta, ReturnType, Signature, Type, ext::IdentExt as _,
    spanned::Spanned as _, visit_mut::VisitMut,
};

use super::{
    fields::delivery,
    method::{Kind, Method},
    methods::Expansion,
    signature::Argument,
    variable,
};
use crate::common::{
    arguments::{self, Names, value},
    checks,
};

pub(super) enum Wrapper {
    Inbox(Span),
    Once { table: Ident, key: Box<Expr> },
}

/// Parses the options of `#[command]`.
pub(super) fn parse(attribute: &Attribute, errors: &mut Vec<syn::Error>) -> Option<Wrapper> {
    const ONCE: &str =
        "name a field with `#[remember]` and the key, as in `once = placed[order.id]`";
    let args = match &attribute.meta {
        Meta::Path(_) => return None,
        Meta::List(list) => list.tokens.clone(),
        Meta::NameValue(meta) => {
            errors.push(syn::Error::new_spanned(
                meta,
                "write `#[command]`, `#[command(inbox)]` or `#[command(once = …)]`",
            ));
            return None;
        }
    };
    let (names, mut wrapper) = (
        Names {
            valid: &["inbox", "once"],
            ..Names::default()
        },
        None,
    );
    errors.extend(arguments::parse(args, names, |name, meta| {
        if wrapper.is_some() {
            return Err(meta.error(
                "an inbox applies each message once by itself: keep either `inbox` or `once`",
            ));
        }
        if name == "inbox" {
            wrapper = Some(Wrapper::Inbox(meta.path.span()));
            return Ok(());
        }
        let written: Expr = value(meta)?.parse()?;
        if let Expr::Index(index) = &written
            && let Ok(table) = syn::parse2(index.expr.to_token_stream())
        {
            wrapper = Some(Wrapper::Once {
                table,
                key: index.index.clone(),
            });
            return Ok(());
        }
        Err(syn::Error::new_spanned(written, ONCE))
    }));
    wrapper
}

impl Wrapper {
    /// Checks the rules that a wrapped command has beyond those of any command.
    pub(super) fn check(
        &self,
        signature: &Signature,
        arguments: &[Argument],
    ) -> Option<syn::Error> {
        const ONE: &str = "a command with `inbox` takes one message: use a struct or a tuple";
        let (at, text): (&dyn ToTokens, _) = match (self, arguments, &signature.output) {
            (Self::Once { key, .. }, ..)
                if checks::mentions(key, &["self"])
                    || !by_position(key, arguments).contains(ARGUMENT) =>
            {
                (
                    key,
                    "a repeated call must have the same key, so compute the key from the command's arguments alone",
                )
            }
            (Self::Once { .. }, ..) => return None,
            (_, [], _) => (&signature.ident, ONE),
            (_, [_, second, ..], _) => (&second.ty, ONE),
            (_, _, ReturnType::Type(_, ty)) if !matches!(&**ty, Type::Tuple(it) if it.elems.is_empty()) => {
                (
                    ty,
                    "a message has no caller, so this result would be dropped: store it, or send it back through an outbox",
                )
            }
            _ => return None,
        };
        Some(syn::Error::new_spanned(at, text))
    }
}

/// Precedes the position of an argument in the text of a key.
const ARGUMENT: &str = "argument_";

/// The text of a key in the group's schema. Renaming an argument does not change it.
fn by_position(key: &Expr, arguments: &[Argument]) -> String {
    struct Rename<'a>(&'a [Argument]);
    impl VisitMut for Rename<'_> {
        fn visit_expr_path_mut(&mut self, path: &mut ExprPath) {
            if let Some(at) = self.0.iter().position(|it| path.path.is_ident(&it.ident)) {
                path.path = format_ident!("{ARGUMENT}{at}").into();
            }
        }
    }
    let mut key = key.clone();
    Rename(arguments).visit_expr_mut(&mut key);
    key.to_token_stream()
        .to_string()
        .split_whitespace()
        .collect()
}

/// Copies each part of a key out of the borrowed arguments.
fn owned(key: &Expr) -> TokenStream {
    match key {
        Expr::Tuple(tuple) => {
            let parts = tuple.elems.iter().map(owned);
            quote!((#(#parts,)*))
        }
        key => quote!((#key).to_owned()),
    }
}

impl Expansion<'_> {
    /// Generates `Application::declare_layer_commands`, and the markers that the senders check.
    pub(super) fn wrapped(&self) -> Option<(TokenStream, TokenStream)> {
        let Self { private, state, .. } = self;
        let (all, mut statements, mut markers) =
            (variable("declaration"), Vec::new(), TokenStream::new());
        let (parameters, _, bounds) = self.generics.split_for_impl();
        for method in self.of(Kind::Command) {
            let (Some(wrapper), conditions) = (&method.wrapper, &method.conditions) else {
                continue;
            };
            if let Wrapper::Inbox(_) = wrapper {
                // A command with an error takes any message, so that its senders cause no further error.
                let (parameters, message) = match method.arguments.first().filter(|_| method.sound)
                {
                    Some(message) => (quote!(#parameters), message.ty.to_token_stream()),
                    None => (quote!(<__Message>), quote!(__Message)),
                };
                let name = delivery(&method.ident);
                markers.extend(quote! {
                    #(#conditions)*
                    #[diagnostic::do_not_recommend]
                    impl #parameters #private::outbox::Receives<#message, { #private::number(#name) }> for #state #bounds {}
                });
            }
            let call = method.sound.then(|| self.wrap(method, wrapper));
            statements.push(call.map(|call| quote!(#(#conditions)* #all.#call;)));
        }
        statements.first()?;
        let function = quote! {
            fn declare_layer_commands(#all: &mut dyn ::core::any::Any) {
                let #all = #private::outbox::Declaration::<Self>::of(#all);
                #(#statements)*
            }
        };
        Some((function, markers))
    }

    fn wrap(&self, method: &Method, wrapper: &Wrapper) -> TokenStream {
        let (private, ident, state, ctx) = (
            &self.private,
            &method.ident,
            variable("state"),
            variable("ctx"),
        );
        let names: Vec<_> = method.arguments.iter().map(|it| &it.ident).collect();
        let context = method.has_context.then(|| quote!(#ctx,));
        let run = quote!(Self::#ident(#state, #context #(#names),*));
        match wrapper {
            Wrapper::Inbox(span) => {
                let (name, message) = (delivery(ident), self.checked(&method.arguments[0].ty));
                let receive = Ident::new("receive", *span);
                quote!(#receive::<#message>(#name, |#state, #ctx, #(#names)*| #run))
            }
            Wrapper::Once { table, key } => {
                let (name, field, once) = (
                    method.name(),
                    table.unraw().to_string(),
                    Ident::new("once", table.span()),
                );
                let (arguments, output) = (self.sent(method), self.checked(&method.output));
                let (text, key) = (by_position(key, &method.arguments), owned(key));
                quote! {
                    #once::<#arguments, _, #output, { #private::number(#field) }>(
                        #name, #text, |(#(#names,)*)| #key, |#state, #ctx, (#(#names,)*)| #run,
                    )
                }
            }
        }
    }
}
