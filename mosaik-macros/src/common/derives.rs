//! Detects the derives that the user wrote, and adds the missing ones.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{
    Attribute, Item, Meta, Path, Token, meta::ParseNestedMeta, parse_quote, punctuated::Punctuated,
    token,
};

use super::{
    fields,
    item::Declared,
    source::{self, Scope},
};
use crate::path::Runtime;

/// A subset of the traits that a declared item needs.
#[derive(Clone, Copy, Default)]
pub(crate) struct Derives {
    pub(crate) clone: bool,
    pub(crate) serialize: bool,
    pub(crate) deserialize: bool,
}

impl Derives {
    /// Records the derives above the attribute. Other crates have a `Serialize` too, so its origin must be certain.
    fn record_above(&mut self, scope: &Scope) {
        for path in scope.above().flat_map(listed) {
            match spelled(&path).as_str() {
                "Clone" | "std::clone::Clone" | "core::clone::Clone" => self.clone = true,
                "serde::Serialize" => self.serialize = true,
                "serde::Deserialize" => self.deserialize = true,
                name @ "Serialize" => self.serialize |= scope.is_from_serde(name),
                name @ "Deserialize" => self.deserialize |= scope.is_from_serde(name),
                _ => {}
            }
        }
    }

    /// Records the traits listed in a `derive` attribute. Ignores other attributes.
    pub(crate) fn record(&mut self, attribute: &Attribute) {
        for path in listed(attribute) {
            match path.segments.last().map(|last| last.ident.to_string()) {
                Some(name) if name == "Clone" => self.clone = true,
                Some(name) if name == "Serialize" => self.serialize = true,
                Some(name) if name == "Deserialize" => self.deserialize = true,
                _ => {}
            }
        }
    }
}

/// Parses `derive(none)` or `derive(skip(Clone, …))` and returns the derives to skip.
pub(crate) fn option(meta: &ParseNestedMeta<'_>) -> syn::Result<Derives> {
    let mut skip = Derives::default();
    if !meta.input.peek(token::Paren) {
        return Err(meta.error("expected `derive(none)` or `derive(skip(…))`"));
    }
    meta.parse_nested_meta(|inner| {
        if inner.path.is_ident("none") {
            skip = Derives {
                clone: true,
                serialize: true,
                deserialize: true,
            };
            return Ok(());
        }
        if !inner.path.is_ident("skip") || !inner.input.peek(token::Paren) {
            return Err(inner.error("expected `none` or `skip(…)`"));
        }
        inner.parse_nested_meta(|derived| {
            let flag = match derived.path.get_ident().map(ToString::to_string).as_deref() {
                Some("Clone") => &mut skip.clone,
                Some("Serialize") => &mut skip.serialize,
                Some("Deserialize") => &mut skip.deserialize,
                _ => {
                    return Err(derived.error(
                        "only `Clone`, `Serialize` and `Deserialize` are added and can be skipped",
                    ));
                }
            };
            *flag = true;
            Ok(())
        })
    })?;
    Ok(skip)
}

/// Generates the item with the derives that it lacks and that are not in `skip`, and the checks of its fields.
pub(crate) fn complete(declared: &Declared, mut skip: Derives, runtime: &Runtime) -> TokenStream {
    let scope = Scope::read();
    if let Some(scope) = &scope {
        skip.record_above(scope);
    }
    let mut own = declared.attributes().iter().flat_map(listed);
    let has_foreign = own.any(|path| may_be_foreign(&path, scope.as_ref()));
    let (shared, added) = (
        fields::shared(declared, runtime),
        missing(declared, skip, runtime),
    );
    if has_foreign
        || skip.serialize
        || skip.deserialize
        || !declared.attributes().iter().all(source::is_inert)
    {
        let item = &declared.item;
        return quote!(#shared #added #item);
    }
    let mut declared = declared.clone();
    let (reports, own) = (
        fields::check(&mut declared, runtime),
        take_serde(&mut declared.item),
    );
    let (private, item) = (runtime.private(), &declared.item);
    quote!(#reports #shared #(#[derive(#own)])* #added #[#private::restore_fields] #item)
}

/// Whether a derive with the name of a serde trait may come from another crate. The fields then need not
/// support serde.
fn may_be_foreign(path: &Path, scope: Option<&Scope>) -> bool {
    match spelled(path).as_str() {
        "serde::Serialize" | "serde::Deserialize" => false,
        name @ ("Serialize" | "Deserialize") => !scope.is_some_and(|it| it.is_from_serde(name)),
        name => name.ends_with("::Serialize") || name.ends_with("::Deserialize"),
    }
}

/// Removes the user's own derives of serde's traits, and returns them.
fn take_serde(item: &mut Item) -> Vec<Path> {
    let attributes = match item {
        Item::Struct(item) => &mut item.attrs,
        Item::Enum(item) => &mut item.attrs,
        _ => return Vec::new(),
    };
    let mut taken = Vec::new();
    for attribute in attributes {
        let (serde, rest): (Vec<_>, Vec<_>) = listed(attribute).into_iter().partition(|path| {
            matches!(
                spelled(path).trim_start_matches("serde::"),
                "Serialize" | "Deserialize"
            )
        });
        if !serde.is_empty() {
            attribute.meta = parse_quote!(derive(#(#rest),*));
            taken.extend(serde);
        }
    }
    taken
}

/// The paths in a `derive` attribute. Other attributes have none.
fn listed(attribute: &Attribute) -> Vec<Path> {
    match attribute.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated) {
        Ok(paths) if attribute.path().is_ident("derive") => paths.into_iter().collect(),
        _ => Vec::new(),
    }
}

/// The path as text, without a leading `::` or `mosaik::`.
fn spelled(path: &Path) -> String {
    let names = path.segments.iter().map(|it| it.ident.to_string());
    Vec::from_iter(names.skip_while(|it| it == "mosaik")).join("::")
}

/// Generates attributes for the derives that the item lacks and that are not in `skip`.
fn missing(declared: &Declared, skip: Derives, runtime: &Runtime) -> TokenStream {
    let has = declared.derives;
    let serde = runtime.serde();
    let clone = (!has.clone && !skip.clone).then(|| quote!(::core::clone::Clone,));
    let serialize = (!has.serialize && !skip.serialize).then(|| quote!(#serde::Serialize,));
    let deserialize = (!has.deserialize && !skip.deserialize).then(|| quote!(#serde::Deserialize,));
    let names_serde = declared.attributes().iter().any(names_serde_crate);
    let adds_serde = serialize.is_some() || deserialize.is_some();
    let serde_crate = (adds_serde && !names_serde).then(|| {
        let path: String = serde.to_string().split_whitespace().collect();
        quote!(#[serde(crate = #path)])
    });
    let adds = clone.is_some() || adds_serde;
    let derive = adds.then(|| quote!(#[derive(#clone #serialize #deserialize)]));
    quote!(#derive #serde_crate)
}

/// Whether this is `#[serde(crate = "…")]`.
fn names_serde_crate(attribute: &Attribute) -> bool {
    let Meta::List(list) = &attribute.meta else {
        return false;
    };
    let mut tokens = list.tokens.clone().into_iter();
    list.path.is_ident("serde") && tokens.any(|token| token.to_string() == "crate")
}
