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

/// For each trait, the `cfg` conditions under which a derive above the attribute provides that trait. A macro cannot
/// evaluate a condition, so the added derives get the opposite condition.
#[derive(Default)]
struct Above {
    clone: Vec<TokenStream>,
    serialize: Vec<TokenStream>,
    deserialize: Vec<TokenStream>,
}

impl Above {
    /// Other crates have a `Serialize` too, so its origin must be certain.
    fn read(scope: &Scope) -> Option<Self> {
        let mut above = Self::default();
        for derive in scope.derives_above() {
            let meta: Meta = syn::parse_str(&derive.text).ok()?;
            let conditions: TokenStream = derive.conditions.join(",").parse().ok()?;
            for path in listed(&parse_quote!(#[#meta])) {
                let of_trait = match spelled(&path).as_str() {
                    "Clone" | "std::clone::Clone" | "core::clone::Clone" => &mut above.clone,
                    name @ ("Serialize" | "Deserialize") if !scope.is_from_serde(name) => continue,
                    "Serialize" | "serde::Serialize" => &mut above.serialize,
                    "Deserialize" | "serde::Deserialize" => &mut above.deserialize,
                    _ => continue,
                };
                of_trait.push(quote!(all(#conditions)));
            }
        }
        Some(above)
    }
}

impl Derives {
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
pub(crate) fn complete(declared: &Declared, skip: Derives, runtime: &Runtime) -> TokenStream {
    let scope = Scope::read();
    let above = scope.as_ref().and_then(Above::read).unwrap_or_default();
    let mut own = declared.attributes().iter().flat_map(listed);
    let has_foreign = own.any(|path| may_be_foreign(&path, scope.as_ref()));
    let shared = fields::shared(declared, runtime);
    let added = missing(declared, skip, &above, runtime);
    if has_foreign
        || skip.serialize
        || skip.deserialize
        || !above.serialize.is_empty()
        || !above.deserialize.is_empty()
        || !declared.attributes().iter().all(source::is_inert)
    {
        let item = &declared.item;
        return quote!(#shared #added #item);
    }
    let mut declared = declared.clone();
    let reports = fields::check(&mut declared, scope.as_ref(), runtime);
    let own = take_serde(&mut declared.item);
    let private = runtime.private();
    let item = &declared.item;
    quote!(#reports #shared #(#[derive(#own)])* #added #[#private::restore_fields] #item)
}

/// Whether a derive with the name of a serde trait may come from another crate. The fields then need not
/// support serde.
fn may_be_foreign(path: &Path, scope: Option<&Scope>) -> bool {
    match spelled(path).as_str() {
        "serde::Serialize" | "serde::Deserialize" => false,
        name @ ("Serialize" | "Deserialize") => {
            !scope.is_some_and(|scope| scope.is_from_serde(name))
        }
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
    let names = path
        .segments
        .iter()
        .map(|segment| segment.ident.to_string());
    Vec::from_iter(names.skip_while(|name| name == "mosaik")).join("::")
}

/// Generates attributes for the derives that the item lacks and that are not in `skip`.
fn missing(declared: &Declared, skip: Derives, above: &Above, runtime: &Runtime) -> TokenStream {
    let has = declared.derives;
    let serde = runtime.serde();
    let traits = [
        (
            has.clone || skip.clone,
            &above.clone,
            quote!(::core::clone::Clone),
        ),
        (
            has.serialize || skip.serialize,
            &above.serialize,
            quote!(#serde::Serialize),
        ),
        (
            has.deserialize || skip.deserialize,
            &above.deserialize,
            quote!(#serde::Deserialize),
        ),
    ];
    let mut always = Vec::new();
    let mut conditional = Vec::new();
    let [_, serialize, deserialize] = traits.map(|(is_present, above, path)| {
        let is_added = quote!(not(any(#is_present #(, #above)*)));
        match above.is_empty() {
            _ if is_present => {}
            true => always.push(path),
            false => conditional.push(quote!(#[cfg_attr(#is_added, derive(#path))])),
        }
        is_added
    });
    let serde_crate = (!declared.attributes().iter().any(names_serde_crate)).then(|| {
        let path: String = serde.to_string().split_whitespace().collect();
        quote!(#[cfg_attr(any(#serialize, #deserialize), serde(crate = #path))])
    });
    let derive = (!always.is_empty()).then(|| quote!(#[derive(#(#always),*)]));
    quote!(#derive #(#conditional)* #serde_crate)
}

/// Whether this is `#[serde(crate = "…")]`.
fn names_serde_crate(attribute: &Attribute) -> bool {
    let Meta::List(list) = &attribute.meta else {
        return false;
    };
    let mut tokens = list.tokens.clone().into_iter();
    list.path.is_ident("serde") && tokens.any(|token| token.to_string() == "crate")
}
