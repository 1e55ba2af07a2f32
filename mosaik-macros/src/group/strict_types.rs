//! The option `strict = types`: events have the declared type, and no type holds an unordered collection.
//!
//! The `impl` block cannot see the option. So its expansion always has the checks, and the state's expansion decides
//! whether they can fail.

use proc_macro2::{Delimiter, Group, Span, TokenStream};
use quote::{ToTokens as _, quote};
use syn::{
    Expr, ExprMethodCall, FnArg, Generics, Ident, ImplItem, ImplItemFn, Item, ItemImpl, Pat,
    PatIdent, parse_quote,
    visit_mut::{self, VisitMut},
};

use super::{
    method::{Kind, Method},
    methods::Expansion,
    valid::is_exception,
};
use crate::common::{checks, fields, item::Declared, options::Options};

/// Returns the types of the state that must be ordered, each with its description.
pub(super) fn parts(declared: &Declared) -> Vec<(TokenStream, String)> {
    if !declared.field_attributes().into_iter().any(is_exception) {
        return vec![(quote!(Self), "the state".into())];
    }
    let is_plain =
        |attribute| fields::is_plain(attribute) || super::fields::is_attribute(attribute);
    let all = declared.fields().into_iter();
    let plain = all.filter(|field| field.attrs.iter().all(is_plain));
    let parts = plain.map(|field| match &field.ident {
        Some(name) => (field.ty.to_token_stream(), format!("the field `{name}`")),
        None => (field.ty.to_token_stream(), "the state".into()),
    });
    parts.collect()
}

/// Generates the items of `impl DeclaredGroup` for the option, and adds the bounds that they need.
pub(super) fn declare(
    parts: &[(TokenStream, String)],
    options: &Options,
    generics: &mut Generics,
) -> TokenStream {
    if !options.has_strict_types {
        return TokenStream::new();
    }
    let private = options.runtime.private();
    let serde = options.runtime.serde();
    let event = (options.event.as_ref()).map(|event| (event.to_token_stream(), "the event".into()));
    let statements = parts.iter().chain(&event).map(|(ty, what)| {
        if !generics.params.is_empty() {
            let bound = parse_quote!(#ty: #serde::de::DeserializeOwned);
            generics.make_where_clause().predicates.push(bound);
        }
        let ty = checks::encodable(ty, generics, &private);
        quote!(__interface.require_order::<#ty>(#what);)
    });
    quote! {
        const HAS_STRICT_TYPES: bool = true;

        fn require_order(__interface: &mut #private::Interface) {
            #(#statements)*
        }
    }
}

/// Generates `impl MayEmit`: with the option for the declared event, and without the option for every type.
pub(super) fn may_emit(declared: &Declared, options: &Options) -> Option<TokenStream> {
    let private = options.runtime.private();
    let ident = &declared.ident;
    let mut generics = declared.generics.clone();
    let event = if options.has_strict_types {
        options.event.as_ref()?.to_token_stream()
    } else {
        generics.params.push(parse_quote!(__Event));
        quote!(__Event)
    };
    let (parameters, ..) = generics.split_for_impl();
    let (_, arguments, conditions) = declared.generics.split_for_impl();
    Some(quote! {
        #[automatically_derived]
        #[diagnostic::do_not_recommend]
        impl #parameters #private::checks::MayEmit<#event> for #ident #arguments #conditions {}
    })
}

impl Expansion<'_> {
    /// Generates the statement that passes the types of the state and of all commands to `Interface::require_order`.
    pub(super) fn require_order(&self) -> TokenStream {
        let private = &self.private;
        let commands = self.of(Kind::Command).map(|method| {
            let arguments = method
                .arguments
                .iter()
                .filter(|argument| !argument.is_excepted);
            let types = arguments
                .map(|argument| &argument.ty)
                .chain([&method.output]);
            let types = types.map(|ty| self.checked(ty));
            let conditions = &method.conditions;
            let what = format!("the command `{}`", method.name());
            quote!(#(#conditions)* interface.require_order::<(#(#types,)*)>(#what);)
        });
        quote! {
            if <Self as #private::DeclaredGroup>::HAS_STRICT_TYPES {
                <Self as #private::DeclaredGroup>::require_order(&mut interface);
                #(#commands)*
            }
        }
    }
}

/// Passes the argument of each `ctx.emit(…)` in the block through `declared_event`.
pub(super) fn check_events(block: &mut ItemImpl, methods: &[Method], private: &TokenStream) {
    let functions = block.items.iter_mut().filter_map(|item| match item {
        ImplItem::Fn(function) => Some(function),
        _ => None,
    });
    let functions: Vec<_> = functions.collect();
    // The user may have another type `Ctx`, so only the spellings in commands and timers count.
    let has_context = |name: &Ident| {
        methods
            .iter()
            .any(|method| method.has_context && method.ident == *name)
    };
    let commands = functions
        .iter()
        .filter(|function| has_context(&function.sig.ident));
    let spellings: Vec<_> = commands
        .filter_map(|command| Some(parameters(command).next()?.1))
        .collect();
    for function in functions {
        let found = parameters(function).find(|(_, ty)| spellings.contains(ty));
        let Some((Pat::Ident(context), _)) = found else {
            continue;
        };
        let mut events = Events {
            context: context.ident.clone(),
            private,
            is_shadowed: false,
        };
        let mut body = function.block.clone();
        events.visit_block_mut(&mut body);
        if !events.is_shadowed {
            function.block = body;
        }
    }
}

/// The parameters after `self`, each with the text of its type.
fn parameters(function: &ImplItemFn) -> impl Iterator<Item = (&Pat, String)> {
    function.sig.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(typed) => Some((&*typed.pat, typed.ty.to_token_stream().to_string())),
        FnArg::Receiver(_) => None,
    })
}

/// Wraps the events of one function.
struct Events<'a> {
    context: Ident,
    private: &'a TokenStream,
    /// Whether another variable has the name of the context.
    is_shadowed: bool,
}

impl VisitMut for Events<'_> {
    fn visit_expr_method_call_mut(&mut self, call: &mut ExprMethodCall) {
        visit_mut::visit_expr_method_call_mut(self, call);
        // A unit is left alone, because Clippy warns if it is passed on.
        if call.method == "emit"
            && matches!(&*call.receiver, Expr::Path(receiver) if receiver.path.is_ident(&self.context))
            && let Some(event) = call.args.first_mut()
            && !matches!(event, Expr::Tuple(tuple) if tuple.elems.is_empty())
        {
            let private = self.private;
            let stated = call
                .turbofish
                .as_ref()
                .and_then(|turbofish| turbofish.args.first());
            let ty = stated.map_or(quote!(_), |ty| quote!(#ty));
            let check = quote!(#private::checks::declared_event::<Self, #ty>);
            let check = checks::located(call.method.span(), check);
            let mut argument = Group::new(Delimiter::Parenthesis, event.to_token_stream());
            argument.set_span(Span::call_site().located_at(call.paren_token.span.join()));
            *event = Expr::Verbatim(quote!(#check #argument));
        }
    }

    fn visit_pat_ident_mut(&mut self, pattern: &mut PatIdent) {
        self.is_shadowed |= pattern.ident == self.context;
        visit_mut::visit_pat_ident_mut(self, pattern);
    }

    /// A nested item sees neither the context nor `Self`.
    fn visit_item_mut(&mut self, _: &mut Item) {}
}
