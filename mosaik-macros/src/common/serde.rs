//! Rejects the serde attributes that postcard does not support.

use proc_macro2::TokenTree;
use syn::{Attribute, Meta};

use super::item::Declared;

/// Returns an error for each unsupported serde attribute of the item, its fields or its variants.
pub(crate) fn check(declared: &Declared, carrier: &str) -> Vec<syn::Error> {
    let attributes = declared.attributes().iter();
    let attributes = attributes.chain(declared.field_attributes());
    let attributes = attributes.chain(declared.variant_attributes());
    let errors = attributes.filter_map(|attribute| error(attribute, carrier));
    errors.collect()
}

/// The unsupported serde attributes, each with the reason.
const FORBIDDEN: [(&str, &str); 7] = [
    (
        "skip_serializing_if",
        "the encoding has every field, and `None` takes one byte: remove this attribute",
    ),
    ("untagged", "a variant cannot be guessed from its content"),
    (
        "tag",
        "variants are told apart by their position, not by a field",
    ),
    (
        "content",
        "variants are told apart by their position, not by a field",
    ),
    (
        "flatten",
        "the encoding has no field names to merge by: nest the struct",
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

/// Returns an error at the first forbidden key in a serde attribute.
fn error(attribute: &Attribute, carrier: &str) -> Option<syn::Error> {
    let Meta::List(list) = &attribute.meta else {
        return None;
    };
    if !list.path.is_ident("serde") {
        return None;
    }
    let mut starts = true;
    for token in list.tokens.clone() {
        if let TokenTree::Ident(word) = &token
            && starts
            && let Some((_, why)) = FORBIDDEN.iter().find(|(name, _)| word == name)
        {
            return Some(syn::Error::new(
                word.span(),
                format!("a {carrier} cannot carry `{word}`: {why}"),
            ));
        }
        starts = matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ',');
    }
    None
}
