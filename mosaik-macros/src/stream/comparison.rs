//! Registers the comparisons with which a sender checks what its readers get.

use proc_macro2::{TokenStream, TokenTree};
use quote::quote;
use syn::{Attribute, Field, Item, Member, Meta};

use super::{options::Options, valid};
use crate::common::{
    item::{Declared, variable},
    serde, source,
};

pub(super) fn submission(declared: &Declared, options: &Options) -> Option<TokenStream> {
    if declared.is_generic() {
        return None;
    }
    let private = options.runtime.private();
    let ident = &declared.ident;
    let sent = variable("sent");
    let read = variable("read");
    let typed = quote! {
        let #sent = #private::compared::<#ident>(#sent);
        let #read = #private::compared::<#ident>(#read);
    };
    let members = serialized_members(declared, options);
    let names = members.iter().map(|member| quote!(#member).to_string());
    let changed_field = match members.is_empty() {
        true => quote!(|_, _| ::core::option::Option::None),
        false => quote! {
            |#sent, #read| {
                #typed
                #(if !#private::Pair::new(&#sent.#members, &#read.#members).have_same_variants() {
                    return ::core::option::Option::Some(#names);
                })*
                ::core::option::Option::None
            }
        },
    };
    Some(quote! {
        #private::inventory::submit! {
            #private::Comparison {
                type_id: ::core::any::TypeId::of::<#ident>(),
                are_equal: |#sent, #read| {
                    #typed
                    #private::Pair::new(#sent, #read).are_equal()
                },
                changed_field: #changed_field,
            }
        }
    })
}

/// The fields that surely exist, can be borrowed, and are meant to arrive.
fn serialized_members(declared: &Declared, options: &Options) -> Vec<Member> {
    let Item::Struct(item) = &declared.item else {
        return Vec::new();
    };
    let is_derived = !options.skip.serialize && !options.skip.deserialize;
    if !is_derived || !item.attrs.iter().all(is_plain) {
        return Vec::new();
    }
    let is_compared = |field: &Field| field.attrs.iter().all(is_plain);
    let mut members = Vec::new();
    for (member, field) in item.fields.members().zip(&item.fields) {
        let is_conditional = field.attrs.iter().any(|attribute| {
            attribute.path().is_ident("cfg") || attribute.path().is_ident("cfg_attr")
        });
        // A field that may be absent leaves the later indices unknown.
        if is_conditional && field.ident.is_none() {
            break;
        }
        if is_compared(field) {
            members.push(member);
        }
    }
    members
}

/// Whether the attribute leaves the fields as they are written, and lets a closure borrow them without a warning.
fn is_plain(attribute: &Attribute) -> bool {
    let path = attribute.path();
    let is_known = source::is_inert(attribute) || valid::is_key(attribute);
    is_known && !is_packed(attribute) && !path.is_ident("deprecated") && !serde::may_drop(attribute)
}

/// The fields of a packed struct cannot be borrowed.
fn is_packed(attribute: &Attribute) -> bool {
    let Meta::List(list) = &attribute.meta else {
        return false;
    };
    let mut tokens = list.tokens.clone().into_iter();
    list.path.is_ident("repr") && tokens.any(|token| may_pack(&token))
}

fn may_pack(token: &TokenTree) -> bool {
    match token {
        TokenTree::Ident(word) => word == "packed",
        // A declarative macro wraps its fragments in groups.
        TokenTree::Group(group) => group.stream().into_iter().any(|inner| may_pack(&inner)),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    }
}
