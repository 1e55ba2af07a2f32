//! The annotated struct or enum, and the derives written below the attribute.

use proc_macro2::{Span, TokenStream};
use quote::ToTokens;
use syn::{Attribute, Field, Fields, Generics, Ident, Item, Visibility, ext::IdentExt};

use super::derives::Derives;

/// A struct or an enum.
#[derive(Clone)]
pub(crate) struct Declared {
    pub(crate) item: Item,
    pub(crate) ident: Ident,
    pub(crate) generics: Generics,
    /// The traits that the user already derives.
    pub(crate) derives: Derives,
}

/// Parses the item. If it is not a struct or an enum, fails with the message `message`.
pub(crate) fn parse(tokens: TokenStream, message: &str) -> syn::Result<Declared> {
    let item: Item = syn::parse2(tokens)?;
    let (ident, generics) = match &item {
        Item::Struct(item) => (item.ident.clone(), item.generics.clone()),
        Item::Enum(item) => (item.ident.clone(), item.generics.clone()),
        other => {
            return Err(syn::Error::new_spanned(subject(other), message));
        }
    };
    let mut declared = Declared {
        derives: Derives::default(),
        item,
        ident,
        generics,
    };
    for attribute in declared.attributes().to_vec() {
        declared.derives.record(&attribute);
    }
    Ok(declared)
}

/// Returns the item's keyword, for use as an error span.
fn subject(item: &Item) -> TokenStream {
    match item {
        Item::Union(item) => item.union_token.to_token_stream(),
        Item::Fn(item) => item.sig.fn_token.to_token_stream(),
        Item::Impl(item) => item.impl_token.to_token_stream(),
        Item::Trait(item) => item.trait_token.to_token_stream(),
        Item::Type(item) => item.type_token.to_token_stream(),
        Item::Mod(item) => item.mod_token.to_token_stream(),
        other => other.to_token_stream(),
    }
}

/// Returns the name of a type that is generated for `item`.
pub(crate) fn derived_ident(item: &Ident, suffix: &str) -> Ident {
    Ident::new(&format!("{}{suffix}", item.unraw()), item.span())
}

/// Returns a hygienic variable name that cannot clash with the user's names.
pub(crate) fn variable(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}

impl Declared {
    pub(crate) fn visibility(&self) -> &Visibility {
        match &self.item {
            Item::Struct(item) => &item.vis,
            Item::Enum(item) => &item.vis,
            _ => &Visibility::Inherited,
        }
    }

    pub(crate) fn attributes(&self) -> &[Attribute] {
        match &self.item {
            Item::Struct(item) => &item.attrs,
            Item::Enum(item) => &item.attrs,
            _ => &[],
        }
    }

    /// Each instantiation of a generic item is declared separately.
    pub(crate) fn is_generic(&self) -> bool {
        !self.generics.params.is_empty()
    }

    /// Returns an error for each lifetime parameter, because declared types cannot borrow.
    pub(crate) fn lifetimes(&self, message: &str) -> Vec<syn::Error> {
        let lifetimes = self.generics.lifetimes();
        let errors = lifetimes.map(|each| syn::Error::new_spanned(&each.lifetime, message));
        errors.collect()
    }

    pub(crate) fn fields(&self) -> Vec<&Field> {
        match &self.item {
            Item::Struct(item) => item.fields.iter().collect(),
            Item::Enum(item) => {
                let variants = item.variants.iter();
                variants.flat_map(|variant| &variant.fields).collect()
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn field_attributes(&self) -> Vec<&Attribute> {
        let fields = self.fields().into_iter();
        fields.flat_map(|field| &field.attrs).collect()
    }

    /// Removes the field attributes that the compiler would not recognize.
    pub(crate) fn strip(&mut self, is_unknown: impl Fn(&Attribute) -> bool) {
        let strip = |fields: &mut Fields| {
            for field in fields {
                field.attrs.retain(|each| !is_unknown(each));
            }
        };
        match &mut self.item {
            Item::Struct(item) => strip(&mut item.fields),
            Item::Enum(item) => {
                let variants = item.variants.iter_mut();
                variants.for_each(|variant| strip(&mut variant.fields));
            }
            _ => {}
        }
    }

    pub(crate) fn variant_attributes(&self) -> Vec<&Attribute> {
        match &self.item {
            Item::Enum(item) => item.variants.iter().flat_map(|v| &v.attrs).collect(),
            _ => Vec::new(),
        }
    }
}
