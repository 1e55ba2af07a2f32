//! Parses and validates one method with `#[call]`.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{
    Attribute, Error, FnArg, GenericArgument, Ident, LitStr, Meta, Pat, PatType, PathArguments,
    PathSegment, ReturnType, Signature, Type, TypeParamBound, Visibility,
    ext::IdentExt as _,
    parse_quote,
    visit::{self, Visit},
    visit_mut::VisitMut as _,
};

use super::options::{CallOptions, OF_CALL};
use crate::common::{arguments::without_bare_texts, replace_self::ReplaceSelf};

/// A method that other nodes can call.
pub(super) struct Call {
    pub(super) ident: Ident,
    pub(super) vis: Visibility,
    /// The `doc` and `cfg` attributes.
    pub(super) attrs: Vec<Attribute>,
    /// The name on the wire.
    pub(super) name: LitStr,
    pub(super) options: CallOptions,
    pub(super) parameters: Vec<Parameter>,
    /// The answer, or the item of a stream.
    pub(super) answer: Type,
    /// The error that the method may return in place of its stream.
    pub(super) error: Option<Type>,
    pub(super) is_stream: bool,
    pub(super) is_async: bool,
}

/// A parameter after `&self`.
pub(super) enum Parameter {
    Caller,
    Argument(Box<Argument>),
}

/// A value that the caller sends.
pub(super) struct Argument {
    pub(super) ident: Ident,
    pub(super) ty: Type,
    pub(super) serde: Vec<Attribute>,
}

impl Call {
    /// Returns `None` if the method has no `#[call]`. Removes `#[call]`, and `#[serde]` from the parameters.
    pub(super) fn take(
        attrs: &mut Vec<Attribute>,
        vis: Visibility,
        signature: &mut Signature,
        own: Option<&Type>,
        errors: &mut Vec<Error>,
    ) -> Option<syn::Result<Self>> {
        let mut marks: Vec<_> = attrs
            .extract_if(.., |attribute| attribute.path().is_ident("call"))
            .collect();
        // The call remains after this slip, so its callers cause no more errors.
        if let Meta::List(list) = &mut marks.first_mut()?.meta {
            list.tokens = without_bare_texts(list.tokens.clone(), OF_CALL, errors);
        }
        let declared = signature.clone();
        for input in &mut signature.inputs {
            if let FnArg::Typed(typed) = input {
                typed
                    .attrs
                    .retain(|attribute| !attribute.path().is_ident("serde"));
            }
        }
        if let Some(second) = marks.get(1) {
            return Some(Err(Error::new_spanned(
                second,
                "this method has `#[call]` already",
            )));
        }
        let is_kept = |attribute: &&Attribute| {
            attribute.path().is_ident("doc") || attribute.path().is_ident("cfg")
        };
        let attrs = attrs.iter().filter(is_kept).cloned().collect();
        Some(Self::parse(&marks[0], attrs, vis, declared, own))
    }

    pub(super) fn arguments(&self) -> impl Iterator<Item = &Argument> {
        self.parameters
            .iter()
            .filter_map(|parameter| match parameter {
                Parameter::Caller => None,
                Parameter::Argument(argument) => Some(&**argument),
            })
    }

    pub(super) fn cfgs(&self) -> impl Iterator<Item = &Attribute> {
        self.attrs
            .iter()
            .filter(|attribute| attribute.path().is_ident("cfg"))
    }

    fn parse(
        mark: &Attribute,
        attrs: Vec<Attribute>,
        vis: Visibility,
        signature: Signature,
        own: Option<&Type>,
    ) -> syn::Result<Self> {
        let options = match &mark.meta {
            Meta::Path(_) => CallOptions::default(),
            other => CallOptions::parse(other.require_list()?.tokens.clone())?,
        };
        check_signature(&signature)?;
        let typed = signature.inputs.iter().filter_map(|input| match input {
            FnArg::Typed(typed) => Some(parameter(typed, own)),
            FnArg::Receiver(_) => None,
        });
        let parameters = typed.collect::<syn::Result<_>>()?;
        let output = match signature.output {
            ReturnType::Default => parse_quote!(()),
            ReturnType::Type(_, ty) => *ty,
        };
        let (output, error) = unwrapped(&output, &options)?;
        let item = stream_item(output).cloned();
        match &options.hedge {
            Some(hedge) if item.is_some() => {
                return Err(Error::new_spanned(
                    hedge,
                    "an answer stream cannot be hedged",
                ));
            }
            Some(hedge) if !options.is_idempotent => {
                return Err(Error::new_spanned(
                    hedge,
                    "a hedged call runs twice: add `idempotent` if that does no harm",
                ));
            }
            _ => {}
        }
        let ident = signature.ident;
        let own_name = || LitStr::new(&ident.unraw().to_string(), ident.span());
        Ok(Self {
            name: options.name.clone().unwrap_or_else(own_name),
            is_stream: item.is_some(),
            answer: sendable(item.unwrap_or_else(|| output.clone()), own)?,
            error: error
                .map(|error| sendable(error.clone(), own))
                .transpose()?,
            is_async: signature.asyncness.is_some(),
            ident,
            vis,
            attrs,
            options,
            parameters,
        })
    }
}

/// Removes the `Result`s for a refusal and around a stream. Returns the rest, and the error beside the stream.
fn unwrapped<'a>(
    mut output: &'a Type,
    options: &CallOptions,
) -> syn::Result<(&'a Type, Option<&'a Type>)> {
    if let Some(option) = &options.refusable {
        let message = "a refusable call returns `Result<…, CallRefusal>`";
        (output, _) = result_types(output).ok_or_else(|| Error::new_spanned(option, message))?;
    }
    match result_types(output).filter(|(ok, _)| stream_item(ok).is_some()) {
        Some((_, None)) => Err(Error::new_spanned(
            output,
            "the client must know the error: write `Result<…, E>` with a serde type `E`",
        )),
        fallible => Ok(fallible.unwrap_or((output, None))),
    }
}

/// The types of `Result<T, E>`, or of an alias `Result<T>`.
fn result_types(ty: &Type) -> Option<(&Type, Option<&Type>)> {
    let segment = last_segment(ty).filter(|segment| segment.ident == "Result")?;
    let PathArguments::AngleBracketed(arguments) = &segment.arguments else {
        return None;
    };
    let mut types = arguments.args.iter().filter_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    });
    Some((types.next()?, types.next()))
}

fn check_signature(signature: &Signature) -> syn::Result<()> {
    if let Some(param) = signature.generics.params.first() {
        return Err(Error::new_spanned(
            param,
            "a call cannot be generic, because both sides must know its types",
        ));
    }
    let Some(receiver) = signature.receiver() else {
        return Err(Error::new_spanned(
            &signature.ident,
            "a call takes `&self` as its first parameter",
        ));
    };
    match receiver
        .to_token_stream()
        .to_string()
        .replace(' ', "")
        .as_str()
    {
        "&self" | "self:&Self" => Ok(()),
        _ => Err(Error::new_spanned(
            receiver,
            "a call takes `&self`, because calls run at the same time: keep changing state behind a lock",
        )),
    }
}

fn parameter(typed: &PatType, own: Option<&Type>) -> syn::Result<Parameter> {
    let is_caller = |ty| last_segment(ty).is_some_and(|segment| segment.ident == "Caller");
    if let Some(cfg) = typed
        .attrs
        .iter()
        .find(|attribute| attribute.path().is_ident("cfg"))
    {
        return Err(Error::new_spanned(
            cfg,
            "an argument cannot have `#[cfg]`: put it on the method",
        ));
    }
    match ungrouped(&typed.ty) {
        Type::Reference(reference)
            if reference.mutability.is_none() && is_caller(&reference.elem) =>
        {
            return Ok(Parameter::Caller);
        }
        ty if is_caller(ty) => {
            return Err(Error::new_spanned(
                ty,
                "a call takes its caller by reference: write `&Caller`",
            ));
        }
        _ => {}
    }
    let Pat::Ident(name) = &*typed.pat else {
        return Err(Error::new_spanned(
            &typed.pat,
            "an argument needs a name, because both sides match arguments by name",
        ));
    };
    let serde = typed
        .attrs
        .iter()
        .filter(|attribute| attribute.path().is_ident("serde"));
    Ok(Parameter::Argument(Box::new(Argument {
        ident: name.ident.clone(),
        ty: sendable((*typed.ty).clone(), own)?,
        serde: serde.cloned().collect(),
    })))
}

/// Checks that a type is owned and has a name, and replaces `Self` in it.
fn sendable(mut ty: Type, own: Option<&Type>) -> syn::Result<Type> {
    struct Check(Option<Error>);

    impl Visit<'_> for Check {
        fn visit_type(&mut self, ty: &Type) {
            let message = match ty {
                Type::Reference(_) => {
                    "a reference cannot be sent: use an owned type, such as `String` for `&str`"
                }
                Type::ImplTrait(_) => {
                    "this type cannot be sent: use a serde type, or return `impl Stream<Item = …>` or `Result<impl Stream<Item = …>, E>`"
                }
                _ => return visit::visit_type(self, ty),
            };
            self.0
                .get_or_insert_with(|| Error::new_spanned(ty, message));
        }
    }

    let mut check = Check(None);
    check.visit_type(&ty);
    match (check.0, own, find_self(ty.to_token_stream())) {
        (Some(error), ..) => return Err(error),
        (_, Some(own), _) => ReplaceSelf(own).visit_type_mut(&mut ty),
        (_, None, Some(at)) => {
            return Err(Error::new_spanned(
                at,
                "the client does not know `Self`: name the type",
            ));
        }
        _ => {}
    }
    Ok(ty)
}

fn find_self(tokens: TokenStream) -> Option<Ident> {
    tokens.into_iter().find_map(|token| match token {
        TokenTree::Ident(ident) if ident == "Self" => Some(ident),
        TokenTree::Group(group) => find_self(group.stream()),
        _ => None,
    })
}

/// The item of `impl Stream<Item = T>`, `Pin<Box<dyn Stream<Item = T>>>` or `BoxStream<'_, T>`.
fn stream_item(ty: &Type) -> Option<&Type> {
    let bounds = match ungrouped(ty) {
        Type::ImplTrait(opaque) => &opaque.bounds,
        Type::TraitObject(object) => &object.bounds,
        _ => {
            let segment = last_segment(ty)?;
            return match segment.ident.to_string().as_str() {
                "BoxStream" => last_type(segment),
                "Pin" | "Box" => stream_item(last_type(segment)?),
                _ => None,
            };
        }
    };
    bounds.iter().find_map(|bound| match bound {
        TypeParamBound::Trait(bound) => last_type(
            bound
                .path
                .segments
                .last()
                .filter(|segment| segment.ident == "Stream")?,
        ),
        _ => None,
    })
}

fn last_segment(ty: &Type) -> Option<&PathSegment> {
    match ungrouped(ty) {
        Type::Path(named) => named.path.segments.last(),
        _ => None,
    }
}

/// Removes the invisible brackets around a type that a `macro_rules!` has passed on.
fn ungrouped(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => ungrouped(&group.elem),
        _ => ty,
    }
}

/// The last type between the angle brackets of a segment.
fn last_type(segment: &PathSegment) -> Option<&Type> {
    let PathArguments::AngleBracketed(arguments) = &segment.arguments else {
        return None;
    };
    match arguments.args.last()? {
        GenericArgument::Type(ty) => Some(ty),
        GenericArgument::AssocType(associated) => Some(&associated.ty),
        _ => None,
    }
}
