//! `#[lead]`: functions that run on the group's leader.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::{
    Attribute, FnArg, Generics, ImplItem, ImplItemFn, ItemImpl, Meta, ReturnType, Signature, Type,
    ext::IdentExt as _, parse_quote, spanned::Spanned as _,
};

use super::{strip_parens, variable};

/// The attributes that give a function its part in the group.
const PARTS: [&str; 4] = ["lead", "command", "query", "timer"];

/// A valid function with `#[lead]`.
pub(super) struct Task {
    signature: Signature,
    /// The `cfg` attributes.
    conditions: Vec<Attribute>,
}

/// Returns the valid tasks of a block, adds an error for each other task, and removes the attributes.
pub(super) fn take(block: &mut ItemImpl, errors: &mut Vec<syn::Error>) -> Vec<Task> {
    let mut tasks = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(function) = item else {
            continue;
        };
        if !function
            .attrs
            .iter()
            .any(|attribute| attribute.path().is_ident("lead"))
        {
            continue;
        }
        match parse(function) {
            Ok(task) => tasks.push(task),
            Err(error) => {
                function.attrs.push(parse_quote!(#[allow(dead_code)]));
                errors.push(error);
            }
        }
    }
    tasks
}

fn parse(function: &mut ImplItemFn) -> syn::Result<Task> {
    let is_part =
        |attribute: &mut Attribute| PARTS.iter().any(|part| attribute.path().is_ident(part));
    let parts: Vec<_> = function.attrs.extract_if(.., is_part).collect();
    if let Some(second) = parts.get(1) {
        let text =
            "a leader task takes only `#[lead]`: move the other part into a method of its own";
        return refuse(second, text);
    }
    if !matches!(parts[0].meta, Meta::Path(_)) {
        return refuse(&parts[0].meta, "`#[lead]` takes no arguments");
    }
    check(&function.sig)?;
    let conditions = function
        .attrs
        .iter()
        .filter(|attribute| attribute.path().is_ident("cfg"));
    Ok(Task {
        signature: function.sig.clone(),
        conditions: conditions.cloned().collect(),
    })
}

fn check(signature: &Signature) -> syn::Result<()> {
    const FIRST: &str = "the first argument of a leader task is `lead: mosaik::groups::Lead<Self>`";
    const GENERIC: &str =
        "a leader task finds its resources by type, and cannot be generic: name each type";
    if let Some(receiver) = signature.receiver() {
        let text = "a leader task runs beside the state: take `lead: mosaik::groups::Lead<Self>` in place of `self`, and call its commands and queries";
        return refuse(receiver, text);
    }
    if signature.asyncness.is_none() {
        let text = "a leader task is cancelled when the lead ends: make it an `async fn`";
        return refuse(signature.fn_token, text);
    }
    if !signature.generics.params.is_empty() {
        return refuse(&signature.generics, GENERIC);
    }
    let mut types = types(signature);
    match types.next() {
        // The compiler checks the type, which may have an alias.
        Some(Type::Path(_)) => {}
        Some(other) => return refuse(other, FIRST),
        None => return refuse(&signature.ident, FIRST),
    }
    types.try_for_each(|ty| match ty {
        Type::ImplTrait(_) => refuse(ty, GENERIC),
        Type::Reference(reference) if reference.mutability.is_some() => refuse(
            ty,
            "resources are shared: take a `&Mutex<…>`, or a clone by value",
        ),
        _ => Ok(()),
    })
}

fn refuse<T>(at: impl ToTokens, text: &str) -> syn::Result<T> {
    Err(syn::Error::new_spanned(at, text))
}

fn types(signature: &Signature) -> impl Iterator<Item = &Type> {
    signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(typed) => Some(strip_parens(&typed.ty)),
        FnArg::Receiver(_) => None,
    })
}

/// Gives each task the bounds under which a generic state is a group, because `Lead<Self>` needs them.
pub(super) fn add_bounds(block: &mut ItemImpl, tasks: &[Task], generics: &Generics) {
    for item in &mut block.items {
        if let (ImplItem::Fn(function), Some(bounds)) = (item, &generics.where_clause)
            && tasks.iter().any(|task| task.signature == function.sig)
        {
            let own = function.sig.generics.make_where_clause();
            own.predicates.extend(bounds.predicates.clone());
        }
    }
}

/// Generates the method of `Application` that lists the tasks, if there are any.
pub(super) fn declare(tasks: &[Task], private: &TokenStream) -> Option<TokenStream> {
    tasks.first()?;
    let tasks = tasks.iter().map(|task| task.expand(private));
    let all = variable("tasks");
    Some(quote! {
        fn declared_lead_tasks() -> ::std::boxed::Box<dyn ::core::any::Any> {
            let #all: ::std::vec::Vec<#private::LeadTask> = ::std::vec::Vec::from([#(#tasks),*]);
            ::std::boxed::Box::new(#all)
        }
    })
}

impl Task {
    fn expand(&self, private: &TokenStream) -> TokenStream {
        let ident = &self.signature.ident;
        let conditions = &self.conditions;
        let name = ident.unraw().to_string();
        let lead = variable("lead");
        let resources = variable("resources");
        let resource = |ty: &Type| match ty {
            // A `&'static T` is itself the resource.
            Type::Reference(reference)
                if reference
                    .lifetime
                    .as_ref()
                    .is_none_or(|lifetime| lifetime.ident != "static") =>
            {
                let ty = &reference.elem;
                (quote!(#ty), quote!(#resources.declared::<#ty>()))
            }
            _ => (
                quote!(#ty),
                quote!(<#ty as ::core::clone::Clone>::clone(#resources.declared())),
            ),
        };
        let (needs, passed): (Vec<_>, Vec<_>) =
            types(&self.signature).skip(1).map(resource).unzip();
        let output = match &self.signature.output {
            ReturnType::Type(_, ty) => ty.span(),
            ReturnType::Default => ident.span(),
        };
        let call = quote_spanned!(output=> Self::#ident(#lead, #(#passed),*).await);
        let body = quote_spanned! {ident.span()=>
            ::std::boxed::Box::pin(async move { #private::TaskOutcome::into_result(#call) })
        };
        quote! {
            #(#conditions)*
            #private::LeadTask::new::<Self>(#name, |#lead, #resources| #body) #(.needs::<#needs>())*
        }
    }
}
