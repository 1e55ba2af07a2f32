//! Validates the literal values of options.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Expr, LitBool, LitInt, LitStr, parse::ParseStream, spanned::Spanned as _};

use super::units;
use crate::path::Runtime;

/// Maximum length of a name, in bytes.
pub(crate) const MAX_NAME: usize = 256;

/// The value of `name` or `schema`.
pub(crate) enum Name {
    Literal(LitStr),
    /// A constant or a macro call, and the greatest valid length.
    Constant(Box<Expr>, usize),
}

impl Name {
    pub(crate) fn parse(input: ParseStream<'_>, max: usize) -> syn::Result<Self> {
        if input.peek(LitStr) {
            return name_up_to(input.parse()?, max).map(Self::Literal);
        }
        let span = input.span();
        match input.parse() {
            Ok(value) if is_constant(&value) => Ok(Self::Constant(Box::new(value), max)),
            _ => Err(syn::Error::new(
                span,
                "write this in quotes, or name a constant of type `&str` by a path without `Self`",
            )),
        }
    }

    /// Generates the value. The compiler validates a constant.
    pub(crate) fn expand(&self, runtime: &Runtime) -> TokenStream {
        let (value, max) = match self {
            Self::Literal(name) => return quote!(#name),
            Self::Constant(value, max) => (value, max),
        };
        let private = runtime.private();
        let text = format!(
            "this must have 1 to {max} bytes, no control characters, and no space at either end"
        );
        let is_valid = quote!(#private::checks::is_name(__NAME, #max));
        let check = quote_spanned!(value.span()=> ::core::assert!(#is_valid, #text));
        quote!({
            const __NAME: &str = #value;
            const _: () = #check;
            __NAME
        })
    }
}

/// A word with lower-case letters is taken for a name without its quotes.
fn is_constant(value: &Expr) -> bool {
    match value {
        Expr::Group(group) => is_constant(&group.expr),
        Expr::Macro(_) => true,
        Expr::Path(expr) => match expr.path.get_ident() {
            Some(word) => !word.to_string().contains(char::is_lowercase),
            None => expr
                .path
                .segments
                .iter()
                .all(|segment| segment.ident != "Self"),
        },
        _ => false,
    }
}

/// Parses a string.
pub(crate) fn text(input: ParseStream<'_>) -> syn::Result<LitStr> {
    expect(
        input,
        "this must be a literal: write the text itself, in quotes",
    )
}

/// Parses an integer.
pub(crate) fn number(input: ParseStream<'_>) -> syn::Result<LitInt> {
    const EXPECTED: &str = "write a whole number in digits, without quotes: to compute the value, set it on the builder";
    let number: LitInt = expect(input, EXPECTED)?;
    match input.is_empty() || input.peek(syn::Token![,]) || input.peek(syn::Ident) {
        true => Ok(number),
        false => Err(syn::Error::new(number.span(), EXPECTED)),
    }
}

/// Parses `true` or `false`.
pub(crate) fn flag(input: ParseStream<'_>) -> syn::Result<bool> {
    Ok(expect::<LitBool>(input, "write `true` or `false`, without quotes")?.value)
}

/// Parses the string of a duration.
pub(crate) fn time(input: ParseStream<'_>) -> syn::Result<LitStr> {
    let number = input.fork().parse::<LitInt>();
    let n = number.as_ref().map_or("5", LitInt::base10_digits);
    expect(
        input,
        &format!(
            "a duration is a number and a unit, in quotes: write it like `\"{n}s\"` or `\"{n}ms\"`"
        ),
    )
}

fn expect<T: syn::parse::Parse>(input: ParseStream<'_>, text: &str) -> syn::Result<T> {
    input
        .parse()
        .map_err(|error| syn::Error::new(error.span(), text))
}

/// Validates a name that is sent over the wire.
pub(crate) fn name(literal: LitStr) -> syn::Result<LitStr> {
    name_up_to(literal, MAX_NAME)
}

/// Validates a name of at most `max` bytes.
pub(crate) fn name_up_to(literal: LitStr, max: usize) -> syn::Result<LitStr> {
    let name = literal.value();
    let message = if name.is_empty() {
        "this must not be empty"
    } else if name.len() > max {
        &format!("this must not be longer than {max} bytes")
    } else if name.chars().any(char::is_control) {
        "this must not contain control characters"
    } else if name.trim() != name {
        "this must not begin or end with whitespace"
    } else {
        return Ok(literal);
    };
    Err(syn::Error::new(literal.span(), message))
}

/// Parses a number between `least` and `u32::MAX`.
pub(crate) fn count(literal: &LitInt, least: u64) -> syn::Result<u64> {
    let count = literal
        .base10_parse::<u32>()
        .map_err(|_| syn::Error::new(literal.span(), "this must be a number up to 4294967295"))?;
    if u64::from(count) < least {
        return Err(syn::Error::new(
            literal.span(),
            format!("this must be at least {least}"),
        ));
    }
    Ok(count.into())
}

/// Parses a duration such as `"5s"` into milliseconds.
pub(crate) fn duration(literal: &LitStr) -> syn::Result<u64> {
    match units::millis(&literal.value()) {
        Some(0) => Err(syn::Error::new(
            literal.span(),
            "this must be longer than 0",
        )),
        Some(millis) => Ok(millis),
        None => Err(syn::Error::new(
            literal.span(),
            "this must be a number and a unit of `ms`, `s`, `m`, `h` or `d`, like `\"500ms\"`",
        )),
    }
}

/// Parses a size such as `"50GiB"` into bytes.
pub(crate) fn size(input: ParseStream<'_>) -> syn::Result<u64> {
    const FORM: &str =
        "write a number and a unit of `KiB`, `MiB`, `GiB` or `TiB` in quotes, like `\"50GiB\"`";
    let literal: LitStr = input
        .parse()
        .map_err(|error| syn::Error::new(error.span(), FORM))?;
    match units::bytes(&literal.value()) {
        Some(bytes) if (64 << 10..=1 << 40).contains(&bytes) => Ok(bytes),
        Some(_) => Err(syn::Error::new(
            literal.span(),
            "this must be between 64 KiB and 1 TiB",
        )),
        None => Err(syn::Error::new(literal.span(), FORM)),
    }
}
