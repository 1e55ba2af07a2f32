//! Rejects the serde attributes that postcard does not support, unless the item travels as JSON.

use proc_macro2::TokenTree;
use syn::{Attribute, Ident, Meta, parse::ParseStream};

use super::item::Declared;

/// Returns an error for each unsupported serde attribute of the item, its fields or its variants.
pub(crate) fn check(declared: &Declared, carrier: &str, is_json: bool) -> Vec<syn::Error> {
    let error = |word: Ident| {
        let why = match FORBIDDEN.iter().find(|(name, _)| word == name) {
            Some(("skip_serializing_if", _)) | None if is_json => return None,
            Some((_, why)) => *why,
            None if is_self_describing(&word) => {
                "move this part into a type of its own, and hold that type as `mosaik::json::Json<T>`"
            }
            None => return None,
        };
        Some(syn::Error::new(
            word.span(),
            format!("a {carrier} cannot carry `{word}`: {why}"),
        ))
    };
    let errors =
        attributes(declared).filter_map(|attribute| keys(attribute).into_iter().find_map(error));
    errors.collect()
}

/// Whether an attribute of the item needs a self-describing format.
pub(crate) fn needs_json(declared: &Declared) -> bool {
    attributes(declared)
        .flat_map(keys)
        .any(|word| is_self_describing(&word))
}

/// Whether the attribute may keep a field from arriving on purpose.
pub(crate) fn may_drop(attribute: &Attribute) -> bool {
    let dropping = ["skip", "from", "try_from", "into"];
    keys(attribute)
        .iter()
        .any(|word| dropping.iter().any(|name| word == name))
}

/// Parses the value of the option `codec`.
pub(crate) fn codec(input: ParseStream<'_>) -> syn::Result<()> {
    let span = input.span();
    match input.parse::<Option<Ident>>()? {
        Some(codec) if codec == "json" => Ok(()),
        _ => Err(syn::Error::new(
            span,
            "write `codec = json` without quotes, or remove the option for postcard",
        )),
    }
}

fn is_self_describing(word: &Ident) -> bool {
    ["untagged", "tag", "content", "flatten"]
        .iter()
        .any(|name| word == name)
}

/// The unsupported serde attributes, each with the reason.
const FORBIDDEN: [(&str, &str); 3] = [
    (
        "skip_serializing_if",
        "the encoding has every field, and `None` takes one byte: remove this attribute",
    ),
    (
        "skip_serializing",
        "the receiver would still expect the field: use `skip`",
    ),
    (
        "skip_deserializing",
        "the field would still be sent: use `skip`",
    ),
];

fn attributes(declared: &Declared) -> impl Iterator<Item = &Attribute> {
    let attributes = declared.attributes().iter();
    let attributes = attributes.chain(declared.field_attributes());
    attributes.chain(declared.variant_attributes())
}

/// The keys of a serde attribute.
fn keys(attribute: &Attribute) -> Vec<Ident> {
    let mut keys = Vec::new();
    if let Meta::List(list) = &attribute.meta
        && list.path.is_ident("serde")
    {
        let mut starts = true;
        for token in list.tokens.clone() {
            if let TokenTree::Ident(word) = &token
                && starts
            {
                keys.push(word.clone());
            }
            starts = matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ',');
        }
    }
    keys
}
