//! `#[service]`: finds the calls of an `impl` block or a trait, and generates the server and the client.

mod call;
mod expand;
mod options;

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote};
use syn::{
    Attribute, Error, Generics, Ident, ImplItem, Item, ItemImpl, ItemTrait, Signature, TraitItem,
    Type, Visibility, parse_quote, visit_mut::VisitMut as _,
};

use self::{call::Call, options::Options};
use crate::common::{error, hints, replace_self::ReplaceSelf, source::Scope};

/// The methods that the attribute adds to the annotated item.
const ADDED: [&str; 3] = ["serve", "server_builder", "client"];

/// A parsed service.
struct Service {
    ident: Ident,
    /// The visibility of the client.
    vis: Visibility,
    /// The type of an `impl` block, or `None` for a trait.
    own: Option<Type>,
    calls: Vec<Call>,
    /// The methods that are no calls.
    unmarked: Vec<Ident>,
}

pub(crate) fn service(args: TokenStream, item: TokenStream) -> TokenStream {
    let (mut options, mut errors) = options::parse(args);
    let (mut item, service) = match syn::parse2(item.clone()) {
        Ok(Item::Impl(mut block)) => {
            let service = of_impl(&mut block, &mut options, &mut errors);
            (Item::Impl(block), service)
        }
        Ok(Item::Trait(mut declared)) => {
            let service = of_trait(&mut declared, &mut errors);
            (Item::Trait(declared), service)
        }
        Ok(other) => {
            let message = "`#[mosaik::service]` goes on an `impl` block or on a trait";
            return error::unsupported(&Error::new_spanned(first_keyword(&other), message), &item);
        }
        Err(error) => return error.to_compile_error(),
    };
    let generated = service
        .map_err(|error| errors.push(error))
        .ok()
        .map(|service| {
            if let Item::Trait(declared) = &mut item {
                expand::extend_trait(declared, &service, &options);
            }
            if service.own.is_some() && Scope::read().is_some_and(|scope| scope.is_repeated()) {
                return second_block(&service, &options);
            }
            expand::service(&service, &options)
        });
    let errors = error::combined(errors).map(Error::into_compile_error);
    quote!(#errors #item #generated)
}

/// Generates the error for a second `impl` block, and stubs for its calls.
fn second_block(service: &Service, options: &Options) -> TokenStream {
    let text = "a service has one `impl` block with `#[mosaik::service]`: move these calls into the first block";
    let error = Error::new(service.ident.span(), text);
    let failed = error::as_type(&error, &options.runtime.private());
    let stubs = service
        .calls
        .iter()
        .map(|call| error::stub(&failed, &call.ident, call.arguments().count()));
    let report = error.to_compile_error();
    let client = service.named("Client");
    quote!(#report impl #client { #(#stubs)* })
}

/// The name of an item that has one, or else the whole item.
fn first_keyword(item: &Item) -> TokenStream {
    match item {
        Item::Struct(item) => item.ident.to_token_stream(),
        Item::Enum(item) => item.ident.to_token_stream(),
        Item::Fn(function) => function.sig.ident.to_token_stream(),
        other => other.to_token_stream(),
    }
}

fn of_impl(
    block: &mut ItemImpl,
    options: &mut Options,
    errors: &mut Vec<Error>,
) -> syn::Result<Service> {
    let own = (*block.self_ty).clone();
    let methods = block.items.iter_mut().filter_map(|item| match item {
        ImplItem::Fn(method) => Some((&mut method.attrs, method.vis.clone(), &mut method.sig)),
        _ => None,
    });
    let (calls, unmarked) = calls(methods, Some(&own), errors);
    check_generics(&block.generics)?;
    if let Some((path, _)) = &block.trait_ {
        return Err(Error::new_spanned(
            path,
            "put `#[mosaik::service]` on the trait itself; its `impl` blocks need no attribute",
        ));
    }
    let ident = match &own {
        Type::Path(named) => named
            .path
            .segments
            .last()
            .map(|segment| segment.ident.clone()),
        _ => None,
    };
    let ident =
        ident.ok_or_else(|| Error::new_spanned(&own, "a service needs a type with a name"))?;
    let calls = calls.ok_or_else(|| no_calls(&ident))?;
    for (_, value) in options.server.iter_mut().chain(&mut options.client) {
        ReplaceSelf(&own).visit_expr_mut(value);
    }
    // The block does not show the visibility of its type, so the client is as visible as its methods.
    let widest = calls
        .iter()
        .map(|call| &call.vis)
        .max_by_key(|visibility| match visibility {
            Visibility::Public(_) => 3,
            Visibility::Restricted(visibility) => 1 + u8::from(visibility.path.is_ident("crate")),
            Visibility::Inherited => 0,
        });
    let vis = widest.cloned().unwrap_or(Visibility::Inherited);
    Ok(Service {
        ident,
        vis,
        own: Some(own),
        calls,
        unmarked,
    })
}

fn of_trait(declared: &mut ItemTrait, errors: &mut Vec<Error>) -> syn::Result<Service> {
    let ident = declared.ident.clone();
    let vis = declared.vis.clone();
    let methods = declared.items.iter_mut().filter_map(|item| match item {
        TraitItem::Fn(method) => Some((&mut method.attrs, vis.clone(), &mut method.sig)),
        _ => None,
    });
    let (calls, unmarked) = calls(methods, None, errors);
    check_generics(&declared.generics)?;
    let calls = calls.ok_or_else(|| no_calls(&ident))?;
    declared.colon_token.get_or_insert_default();
    declared
        .supertraits
        .push(parse_quote!(::core::marker::Send));
    declared
        .supertraits
        .push(parse_quote!(::core::marker::Sync));
    declared.supertraits.push(parse_quote!('static));
    Ok(Service {
        ident,
        vis,
        own: None,
        calls,
        unmarked,
    })
}

/// Parses the methods with `#[call]`, and removes the attributes that rustc does not know. The calls are `None` if no
/// method has `#[call]`. Also returns the names of the other methods.
fn calls<'a>(
    methods: impl Iterator<Item = (&'a mut Vec<Attribute>, Visibility, &'a mut Signature)>,
    own: Option<&Type>,
    errors: &mut Vec<Error>,
) -> (Option<Vec<Call>>, Vec<Ident>) {
    let mut unmarked = Vec::new();
    let mut calls: Option<Vec<Call>> = None;
    for (attrs, vis, signature) in methods {
        let name = signature.ident.to_string();
        if ADDED[..2 + usize::from(own.is_some())].contains(&name.as_str()) {
            let message =
                format!("`#[mosaik::service]` adds a method `{name}`: rename this method");
            errors.push(Error::new_spanned(&signature.ident, message));
            // A second method with this name would cause a second error.
            signature.ident = quote::format_ident!("_{name}");
        }
        let Some(parsed) = Call::take(attrs, vis, signature, own, errors) else {
            unmarked.push(&*signature);
            continue;
        };
        let calls = calls.get_or_insert_default();
        let is_rival =
            |a: &Call, b: &Call| a.name.value() == b.name.value() && a.cfgs().eq(b.cfgs());
        match parsed {
            Ok(call) if calls.iter().any(|earlier| is_rival(earlier, &call)) => {
                errors.push(Error::new(
                    call.name.span(),
                    "another call of this service has this name",
                ));
            }
            Ok(call) => calls.push(call),
            Err(error) => errors.push(error),
        }
    }
    (calls, hints::methods(unmarked.into_iter()))
}

fn check_generics(generics: &Generics) -> syn::Result<()> {
    match generics.params.first() {
        None => Ok(()),
        Some(param) => Err(Error::new_spanned(
            param,
            "a service cannot be generic: declare it on a trait, and implement that trait for the generic type",
        )),
    }
}

fn no_calls(ident: &Ident) -> Error {
    Error::new_spanned(
        ident,
        "this service has no calls: put `#[call]` on a method",
    )
}
