//! Names the feature of `mosaik` that an attribute needs, if that feature is off.
//!
//! The expansion would otherwise fail with many errors about missing private items.

use proc_macro2::{Span, TokenStream, TokenTree};

use super::error;

/// A layer of `mosaik` that a build can leave out.
#[derive(Clone, Copy)]
pub(crate) struct Feature {
    name: &'static str,
    is_on: bool,
}

pub(crate) const SERVICES: Feature = Feature {
    name: "services",
    is_on: cfg!(feature = "services"),
};
pub(crate) const GROUPS: Feature = Feature {
    name: "groups",
    is_on: cfg!(feature = "groups"),
};
pub(crate) const KEYED: Feature = Feature {
    name: "keyed",
    is_on: cfg!(feature = "keyed"),
};
pub(crate) const TOPICS: Feature = Feature {
    name: "topics",
    is_on: cfg!(feature = "topics"),
};

impl Feature {
    /// Returns the expansion that refuses `item`, if this feature is off.
    pub(crate) fn refuse_attribute(self, item: &TokenStream) -> Option<TokenStream> {
        self.refuse("this attribute", Span::call_site(), item)
    }

    /// Like [`refuse_attribute`](Self::refuse_attribute), if `args` begin an option with this name.
    pub(crate) fn refuse_option(
        self,
        option: &str,
        args: &TokenStream,
        item: &TokenStream,
    ) -> Option<TokenStream> {
        let mut is_first = true;
        for token in args.clone() {
            if is_first && matches!(&token, TokenTree::Ident(name) if name == option) {
                return self.refuse(&format!("`{option}`"), token.span(), item);
            }
            is_first = matches!(&token, TokenTree::Punct(mark) if mark.as_char() == ',');
        }
        None
    }

    fn refuse(self, subject: &str, at: Span, item: &TokenStream) -> Option<TokenStream> {
        if self.is_on {
            return None;
        }
        let name = self.name;
        let text = format!(
            "{subject} needs the feature `{name}`: add it to the `features` of `mosaik` in Cargo.toml"
        );
        Some(error::unsupported(&syn::Error::new(at, text), item))
    }
}
