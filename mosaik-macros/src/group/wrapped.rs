//! `#[command(inbox)]` and `#[command(once = …)]`: commands that the layer of outboxes wraps.

use proc_macro2::{Delimiter, Group, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::{
    Attribute, Expr, ExprPath, FnArg, Ident, Meta, Pat, Path, ReturnType, Signature, Token, Type,
    ext::IdentExt as _, parse_quote, spanned::Spanned as _, visit_mut::VisitMut,
};

use super::{fields::delivery, method::Method, methods::Expansion, signature::Argument, variable};
use crate::common::{
    arguments::{self, Names, value},
    checks,
};

pub(super) enum Wrapper {
    Inbox(Span),
    Once {
        table: Ident,
        key: Box<Expr>,
        comparison: Option<Box<Comparison>>,
    },
}

/// The options by which `once` tells a repetition from another call with the same key.
pub(super) struct Comparison {
    compare: Expr,
    mismatch: Expr,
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
    let names = Names {
        valid: &["inbox", "once", "compare", "mismatch"],
        absent: &[(
            "name",
            "the log identifies a command by its method's name, so a command has no `name`: to rename it, \
             add a second command and keep the old one, or remove the old one with `previous`",
        )],
        ..Names::default()
    };
    let mut wrapper = None;
    let mut compare = None;
    let mut mismatch = None;
    let wrong = arguments::parse(args, names, |name, meta| {
        if let "compare" | "mismatch" = name {
            let option = Some((meta.path.clone(), value(meta)?.parse()?));
            match name {
                "compare" => compare = option,
                _ => mismatch = option,
            }
            return Ok(());
        }
        if wrapper.is_some() {
            return Err(meta.error(
                "an inbox applies each message once by itself: keep either `inbox` or `once`",
            ));
        }
        if name == "inbox" {
            wrapper = Some(Wrapper::Inbox(meta.path.span()));
            return match meta.input.is_empty() || meta.input.peek(Token![,]) {
                true => Ok(()),
                false => Err(meta.error("`inbox` takes no value")),
            };
        }
        let written: Expr = value(meta)?.parse()?;
        if let Expr::Index(index) = &written
            && let Ok(table) = syn::parse2(index.expr.to_token_stream())
        {
            wrapper = Some(Wrapper::Once {
                table,
                key: index.index.clone(),
                comparison: None,
            });
            return Ok(());
        }
        Err(syn::Error::new_spanned(written, ONCE))
    });
    // A wrong option would also count as a missing option.
    if wrong.is_empty() {
        errors.extend(add_comparison(&mut wrapper, compare, mismatch).err());
    }
    errors.extend(wrong);
    wrapper
}

/// Adds `compare` and `mismatch` to a `once`. Each comes with the name of its option.
fn add_comparison(
    wrapper: &mut Option<Wrapper>,
    compare: Option<(Path, Expr)>,
    mismatch: Option<(Path, Expr)>,
) -> syn::Result<()> {
    let (option, text) = match (wrapper, compare, mismatch) {
        (_, None, None) => return Ok(()),
        (Some(Wrapper::Once { comparison, .. }), Some((_, compare)), Some((_, mismatch))) => {
            *comparison = Some(Box::new(Comparison { compare, mismatch }));
            return Ok(());
        }
        (Some(Wrapper::Once { .. }), Some((option, _)), None) => (
            option,
            "add the answer for a call that differs, as in `mismatch = Err(Declined::KeyInUse)`",
        ),
        (Some(Wrapper::Once { .. }), None, Some((option, _))) => (
            option,
            "add the arguments that a repetition must share, as in `compare = (account, cents)`",
        ),
        (_, Some((option, _)), _) | (_, _, Some((option, _))) => {
            (option, "only a command with `once` has this option")
        }
    };
    Err(syn::Error::new_spanned(option, text))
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
                    || !arguments.iter().any(|argument| uses(key, &argument.ident)) =>
            {
                (
                    key,
                    "a repeated call must have the same key, so compute the key from the command's arguments alone",
                )
            }
            (
                Self::Once {
                    comparison: Some(comparison),
                    ..
                },
                ..,
            ) if checks::mentions(&comparison.compare, &["self"]) => (
                &comparison.compare,
                "a repeated call must have the same value, so compute it from the command's arguments alone",
            ),
            (Self::Once { .. }, ..) => return None,
            (_, [], _) => (&signature.ident, ONE),
            (_, [_, second, ..], _) => (&second.ty, ONE),
            (_, _, ReturnType::Type(_, ty)) if !matches!(&**ty, Type::Tuple(tuple) if tuple.elems.is_empty()) => {
                (
                    ty,
                    "a message has no caller, so this result would be dropped: store it, or send it back through an outbox",
                )
            }
            _ => return None,
        };
        Some(syn::Error::new_spanned(at, text))
    }

    /// Spares the warning about an argument that only the key or `compare` uses.
    pub(super) fn allow_unused(&self, signature: &mut Signature) {
        let Self::Once {
            key, comparison, ..
        } = self
        else {
            return;
        };
        let is_compared = |argument: &Ident| {
            let comparison = comparison.as_ref();
            comparison.is_some_and(|comparison| uses(&comparison.compare, argument))
        };
        for input in &mut signature.inputs {
            if let FnArg::Typed(input) = input
                && matches!(&*input.pat, Pat::Ident(binding) if uses(key, &binding.ident) || is_compared(&binding.ident))
            {
                input.attrs.push(parse_quote!(#[allow(unused_variables)]));
            }
        }
    }
}

/// Whether a key names an argument, perhaps in a format string.
fn uses(key: &Expr, argument: &Ident) -> bool {
    let text = key.to_token_stream().to_string();
    let name = argument.unraw();
    let is_formatted = ['}', ':']
        .iter()
        .any(|end| text.contains(&format!("{{{name}{end}")));
    checks::mentions(key, &[&argument.to_string()])
        || (is_formatted && checks::mentions(key, &["!"]))
}

/// The text of a key in the group's schema. Renaming an argument does not change it.
fn by_position(key: &Expr, arguments: &[Argument]) -> String {
    struct Rename<'a>(&'a [Argument]);
    impl VisitMut for Rename<'_> {
        fn visit_expr_path_mut(&mut self, path: &mut ExprPath) {
            if let Some(at) = self
                .0
                .iter()
                .position(|argument| path.path.is_ident(&argument.ident))
            {
                path.path = format_ident!("argument_{at}").into();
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
            let mut group = Group::new(Delimiter::Parenthesis, quote!(#(#parts,)*));
            group.set_span(tuple.span());
            group.into_token_stream()
        }
        key => {
            let span = Span::call_site().located_at(key.span());
            quote_spanned!(span=> (#key).to_owned())
        }
    }
}

impl Expansion<'_> {
    /// Generates `Application::declare_layer_commands`.
    pub(super) fn wrapped(&self) -> Option<TokenStream> {
        let private = &self.private;
        let all = variable("declaration");
        let statements = self
            .methods
            .iter()
            .filter(|method| method.sound)
            .filter_map(|method| {
                let conditions = &method.conditions;
                let call = self.wrap(method, method.wrapper.as_ref()?);
                Some(quote!(#(#conditions)* #all.#call;))
            });
        let statements = Vec::from_iter(statements);
        statements.first()?;
        Some(quote! {
            fn declare_layer_commands(#all: &mut dyn ::core::any::Any) {
                let #all = #private::outbox::Declaration::<Self>::of(#all);
                #(#statements)*
            }
        })
    }

    /// Generates the marker that the senders to a method check.
    pub(super) fn marker(&self, method: &Method) -> Option<TokenStream> {
        let private = &self.private;
        let state = &self.state;
        let mut generics = self.generics.clone();
        let message = match (&method.wrapper, &method.arguments[..]) {
            // A method with an error takes any message, so that its senders cause no further error.
            _ if !method.sound => {
                generics.params.push(parse_quote!(__Message));
                quote!(__Message)
            }
            (Some(Wrapper::Inbox(_)), [message]) => message.ty.to_token_stream(),
            _ => return None,
        };
        let (parameters, _, bounds) = generics.split_for_impl();
        let conditions = &method.conditions;
        let name = delivery(&method.ident);
        Some(quote! {
            #(#conditions)*
            #[allow(deprecated)]
            #[diagnostic::do_not_recommend]
            impl #parameters #private::outbox::Receives<#message, { #private::number(#name) }> for #state #bounds {}
        })
    }

    fn wrap(&self, method: &Method, wrapper: &Wrapper) -> TokenStream {
        let private = &self.private;
        let ident = &method.ident;
        let state = variable("state");
        let ctx = variable("ctx");
        let names: Vec<_> = method
            .arguments
            .iter()
            .map(|argument| &argument.ident)
            .collect();
        let context = method.has_context.then(|| quote!(#ctx,));
        let run = quote!(Self::#ident(#state, #context #(#names),*));
        match wrapper {
            Wrapper::Inbox(span) => {
                let name = delivery(ident);
                let message = self.checked(&method.arguments[0].ty);
                let receive = Ident::new("receive", *span);
                quote!(#receive::<#message>(#name, |#state, #ctx, #(#names)*| #run))
            }
            Wrapper::Once {
                table,
                key,
                comparison,
            } => {
                let name = method.name();
                let field = table.unraw().to_string();
                let arguments = self.sent(method);
                let output = self.checked(&method.output);
                let text = by_position(key, &method.arguments);
                let key = owned(key);
                let Some(comparison) = comparison else {
                    return quote_spanned! {table.span()=>
                        once::<#arguments, _, #output, { #private::number(#field) }>(
                            #name, #text, |(#(#names,)*)| { #key }, |#state, #ctx, (#(#names,)*)| { #run },
                        )
                    };
                };
                let Comparison { compare, mismatch } = &**comparison;
                let text = format!("{text};{}", by_position(compare, &method.arguments));
                let compare = owned(compare);
                quote_spanned! {table.span()=>
                    compared_once::<#arguments, _, _, #output, { #private::number(#field) }>(
                        #name, #text, |(#(#names,)*)| { #key }, |#state, #ctx, (#(#names,)*)| { #run },
                        |(#(#names,)*)| { #compare }, || { #mismatch },
                    )
                }
            }
        }
    }
}
