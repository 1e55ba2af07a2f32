//! `#[timer]`: its option, its signature, and the code that sets and runs timers.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Attribute, LitStr, Meta, ReturnType, Signature, spanned::Spanned as _};

use super::{
    method::{Kind, Method},
    methods::Expansion,
    signature::Argument,
};
use crate::common::{
    arguments::{self, Names, value},
    literal,
};

/// Parses the attribute, and returns the period in milliseconds.
pub(super) fn period(attribute: &Attribute, errors: &mut Vec<syn::Error>) -> Option<u64> {
    const FORMS: &str = "write `#[timer]`, or a period with its unit: `#[timer(every = \"1s\")]`";
    let args = match &attribute.meta {
        Meta::Path(_) => return None,
        Meta::List(list) => list.tokens.clone(),
        Meta::NameValue(meta) => {
            errors.push(syn::Error::new_spanned(meta, FORMS));
            return None;
        }
    };
    let names = Names {
        valid: &["every"],
        ..Names::default()
    };
    let mut every = None;
    errors.extend(arguments::parse(args, names, |_, meta| {
        let text = value(meta)?.parse::<LitStr>();
        let text = text.map_err(|error| syn::Error::new(error.span(), FORMS))?;
        every = Some(literal::duration(&text)?);
        Ok(())
    }));
    every
}

/// Checks the rules that a timer has beyond those of a command.
pub(super) fn check(
    signature: &Signature,
    arguments: &[Argument],
    is_periodic: bool,
) -> Option<syn::Error> {
    let (ty, text) = match (arguments, &signature.output) {
        ([key, ..], _) if is_periodic => (
            &key.ty,
            "a periodic timer has no key: remove the argument, or remove `every` and let the timer set itself again",
        ),
        ([_, second, ..], _) => (
            &second.ty,
            "a timer takes one key: keep the other values in the state, under that key",
        ),
        (_, ReturnType::Type(_, ty)) => (
            &**ty,
            "a timer has no caller, so it returns nothing: store the result, or emit it with `Ctx::emit`",
        ),
        _ => return None,
    };
    Some(syn::Error::new_spanned(ty, text))
}

impl Expansion<'_> {
    /// Generates the statements that add the timer methods to `interface`.
    pub(super) fn timer_interface(&self) -> TokenStream {
        let entries = self.sound_timers().map(|timer| {
            let conditions = &timer.conditions;
            let name = timer.name();
            let every = timer.every;
            let key = self.key_trait(timer);
            let every = every.unwrap_or(0);
            quote!(#(#conditions)* interface.timer(#name, #key::KEY_TYPE, #every);)
        });
        quote!(#(#entries)*)
    }

    /// Generates `Application::run_timer`, if there are timer methods.
    pub(super) fn run_timer(&self) -> Option<TokenStream> {
        let Self { root, private, .. } = self;
        self.sound_timers().next()?;
        let arms = self.sound_timers().map(|timer| {
            let conditions = &timer.conditions;
            let ident = &timer.ident;
            let name = timer.name();
            let context = timer.has_context.then(|| quote!(ctx,));
            let key = self.key_trait(timer);
            let key = (!timer.arguments.is_empty()).then(|| quote!(#key::from_any_key(key)?));
            quote! {
                #(#conditions)*
                #name => ::core::option::Option::Some(Self::#ident(self, #context #key)),
            }
        });
        Some(quote! {
            fn run_timer(&mut self, ctx: &#root::Ctx, method: &str, key: &#private::AnyKey) -> ::core::option::Option<()> {
                match method {
                    #(#arms)*
                    _ => ::core::option::Option::None,
                }
            }
        })
    }

    /// Generates the state's function `timers`, if a command can set a timer.
    pub(super) fn timer_handles(&self) -> Option<TokenStream> {
        let Self { root, state, .. } = self;
        let mut timers = self
            .methods
            .iter()
            .filter(|method| method.is_set_by_commands())
            .peekable();
        timers.peek()?;
        let handles = timers.map(|timer| self.timer_handle(timer));
        let (parameters, _, conditions) = self.own_generics.split_for_impl();
        let allowed = quote! {
            #[allow(dead_code, missing_docs, missing_debug_implementations, unnameable_types, unreachable_pub, unused_variables, clippy::all, clippy::pedantic)]
        };
        let is_free = !self.taken.iter().any(|taken| taken == "timers");
        is_free.then(|| {
            quote! {
                #allowed
                pub struct __Timers<'a>(&'a #root::Ctx);

                #allowed
                impl<'a> __Timers<'a> {
                    #(#handles)*
                }

                #allowed
                impl #parameters #state #conditions {
                    /// The group's timers. The result has a method for each `#[timer]` without a period,
                    /// which takes the key and returns a `mosaik::groups::Timer`.
                    pub fn timers(ctx: &#root::Ctx) -> __Timers<'_> {
                        __Timers(ctx)
                    }
                }
            }
        })
    }

    fn timer_handle(&self, timer: &Method) -> TokenStream {
        let root = &self.root;
        let conditions = &timer.conditions;
        let visibility = &timer.visibility;
        let ident = &timer.ident;
        let name = timer.name();
        let key = self.key_trait(timer);
        let names: Vec<_> = timer
            .arguments
            .iter()
            .map(|argument| &argument.ident)
            .collect();
        let types = timer.arguments.iter().map(|argument| &argument.ty);
        let value = names.first().map_or(quote!(()), |name| quote!(#name));
        let body = match timer.sound {
            true => quote!(self.0.timer_handle(#name, #key::KEY_TYPE, #key::into_any_key(#value))),
            false => quote!(::core::unimplemented!()),
        };
        quote! {
            #(#conditions)*
            #visibility fn #ident(&self, #(#names: #types),*) -> #root::groups::Timer<'a> {
                #body
            }
        }
    }

    fn sound_timers(&self) -> impl Iterator<Item = &Method> {
        self.of(Kind::Timer).filter(|timer| timer.sound)
    }

    /// Returns `<Key as TimerKey>`. All uses have one span, so the compiler reports a wrong type once.
    fn key_trait(&self, timer: &Method) -> TokenStream {
        let root = &self.root;
        match timer.arguments.first() {
            Some(Argument { ty, .. }) => {
                quote_spanned!(ty.span()=> <#ty as #root::groups::TimerKey>)
            }
            None => quote!(<() as #root::groups::TimerKey>),
        }
    }
}

impl Method {
    pub(super) fn is_set_by_commands(&self) -> bool {
        self.kind == Kind::Timer && self.every.is_none() && self.can_stub
    }
}
