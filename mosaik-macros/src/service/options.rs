//! The options of `#[service]` and of `#[call]`.

use proc_macro2::{Literal, Span, TokenStream};
use syn::{Expr, Ident, LitBool, LitStr, Path, Token, meta::ParseNestedMeta, parse_quote};

use crate::{
    common::{
        arguments::{self, Names, value},
        literal,
    },
    path::Runtime,
};

const OF_SERVICE: Names<'static> = Names {
    valid: &[
        "name",
        "timeout",
        "fail_fast",
        "max_concurrent",
        "max_queued",
        "max_streams",
        "max_bytes",
        "grace",
        "require",
        "server_require",
        "client_require",
        "ticket",
        "crate",
    ],
    repeated: &["require", "server_require", "client_require", "ticket"],
};
const OF_CALL: Names<'static> = Names {
    valid: &["idempotent", "hedge", "timeout", "name", "schema"],
    repeated: &[],
};
/// The longest name of a service or a method, in bytes.
const MAX_NAME: usize = 200;

/// The name of a builder's setter, and its argument.
pub(super) type Setting = (Ident, Expr);

/// The options of a service. Omitted options use the runtime's defaults.
#[derive(Default)]
pub(super) struct Options {
    pub(super) name: Option<LitStr>,
    pub(super) runtime: Runtime,
    pub(super) server: Vec<Setting>,
    pub(super) client: Vec<Setting>,
}

/// Parses the options of a service, and collects all errors.
pub(super) fn parse(args: TokenStream) -> (Options, Vec<syn::Error>) {
    let mut options = Options::default();
    let errors = arguments::parse(args, OF_SERVICE, |key, meta| options.set(key, meta));
    (options, errors)
}

impl Options {
    fn set(&mut self, key: &str, meta: &ParseNestedMeta<'_>) -> syn::Result<()> {
        match key {
            "name" => self.name = Some(name(meta)?),
            "crate" => self.runtime = Runtime::at(Path::parse_mod_style(value(meta)?)?),
            "timeout" => self.client.push(setting(key, duration(meta)?)),
            "grace" => self.server.push(setting(key, duration(meta)?)),
            "fail_fast" => {
                let is_set = is_bare(meta) || value(meta)?.parse::<LitBool>()?.value;
                self.client.push(setting(key, parse_quote!(#is_set)));
            }
            "server_require" => self.server.push(setting("require", value(meta)?.parse()?)),
            "client_require" => self.client.push(setting("require", value(meta)?.parse()?)),
            "require" | "ticket" => {
                let both = setting(key, value(meta)?.parse()?);
                self.server.push(both.clone());
                self.client.push(both);
            }
            _ => {
                let count = literal::count(&value(meta)?.parse()?, (key != "max_queued").into())?;
                let count = Literal::u64_unsuffixed(count);
                self.server.push(setting(key, parse_quote!(#count)));
            }
        }
        Ok(())
    }
}

/// The options of a method.
#[derive(Default)]
pub(super) struct CallOptions {
    pub(super) name: Option<LitStr>,
    pub(super) is_idempotent: bool,
    /// The place of the option `hedge`.
    pub(super) hedge: Option<Path>,
    pub(super) settings: Vec<Setting>,
}

impl CallOptions {
    pub(super) fn parse(args: TokenStream) -> syn::Result<Self> {
        let mut options = Self::default();
        let errors = arguments::parse(args, OF_CALL, |key, meta| options.set(key, meta));
        crate::common::error::combined(errors).map_or(Ok(options), Err)
    }

    fn set(&mut self, key: &str, meta: &ParseNestedMeta<'_>) -> syn::Result<()> {
        match key {
            "name" => self.name = Some(name(meta)?),
            "idempotent" if is_bare(meta) => self.is_idempotent = true,
            "idempotent" => return Err(meta.error("`idempotent` takes no value")),
            "schema" => {
                let version = literal::name(value(meta)?.parse()?)?;
                self.settings.push(setting(key, parse_quote!(#version)));
            }
            _ => self.settings.push(setting(key, duration(meta)?)),
        }
        if key == "hedge" {
            self.hedge = Some(meta.path.clone());
        }
        Ok(())
    }
}

fn setting(setter: &str, value: Expr) -> Setting {
    // With the span of the option, lints would treat the generated call as user code.
    (Ident::new(setter, Span::mixed_site()), value)
}

fn is_bare(meta: &ParseNestedMeta<'_>) -> bool {
    meta.input.is_empty() || meta.input.peek(Token![,])
}

fn name(meta: &ParseNestedMeta<'_>) -> syn::Result<LitStr> {
    let name: LitStr = value(meta)?.parse()?;
    match name.value().len() {
        0..=MAX_NAME => literal::name(name),
        _ => Err(syn::Error::new(
            name.span(),
            format!("this must not be longer than {MAX_NAME} bytes"),
        )),
    }
}

fn duration(meta: &ParseNestedMeta<'_>) -> syn::Result<Expr> {
    let millis = literal::duration(&value(meta)?.parse()?)?;
    Ok(parse_quote!(::core::time::Duration::from_millis(#millis)))
}
