//! The paths through which generated code refers to the runtime crate.

use proc_macro2::TokenStream;
use quote::quote;
use syn::Path;

/// The runtime crate, `::mosaik` unless `crate = path` says otherwise.
#[derive(Clone, Default)]
pub(crate) struct Runtime(Option<Path>);

impl Runtime {
    pub(crate) fn at(path: Path) -> Self {
        Self(Some(path))
    }

    pub(crate) fn root(&self) -> TokenStream {
        match &self.0 {
            Some(path) => quote!(#path),
            None => quote!(::mosaik),
        }
    }

    /// The module with the support functions that generated code calls.
    pub(crate) fn private(&self) -> TokenStream {
        let root = self.root();
        quote!(#root::__private)
    }

    /// The serde that the added derives use.
    pub(crate) fn serde(&self) -> TokenStream {
        let root = self.root();
        quote!(#root::serde)
    }
}
