//! The option `samples(…)`, which all declarations have.

use proc_macro2::{Literal, TokenStream};
use quote::{ToTokens as _, quote};
use syn::{
    Lit, Token,
    meta::ParseNestedMeta,
    parse::{ParseStream, Parser as _},
};

use crate::path::Runtime;

const EXPECTED: &str = "expected strings or numbers, as in `samples(\"ETH-USD\", 8453)`";

/// The literals of the option.
#[derive(Default)]
pub(crate) struct Samples(Vec<TokenStream>);

impl Samples {
    pub(crate) fn parse(meta: &ParseNestedMeta<'_>) -> syn::Result<Self> {
        if !meta.input.peek(syn::token::Paren) {
            return Err(meta.error(EXPECTED));
        }
        let list: proc_macro2::Group = meta.input.parse()?;
        let literals = |input: ParseStream<'_>| input.parse_terminated(literal, Token![,]);
        Ok(Self(literals.parse2(list.stream())?.into_iter().collect()))
    }

    /// An item that registers the samples, if there are any.
    pub(crate) fn submission(&self, runtime: &Runtime) -> Option<TokenStream> {
        let private = runtime.private();
        let samples = &self.0;
        (!samples.is_empty()).then(|| {
            quote! {
                #private::inventory::submit! {
                    #private::DeclaredSamples(|| ::std::vec![#(::core::convert::From::from(#samples)),*])
                }
            }
        })
    }
}

/// Parses one sample. A number gets the widest type, because it serves each type that can hold it.
fn literal(input: ParseStream<'_>) -> syn::Result<TokenStream> {
    let span = input.span();
    match input.parse() {
        Ok(Lit::Int(number)) => {
            Ok(Literal::i128_suffixed(number.base10_parse()?).to_token_stream())
        }
        Ok(Lit::Float(number)) => Ok(quote!(<f64 as ::core::convert::From<_>>::from(#number))),
        Ok(other @ (Lit::Str(_) | Lit::ByteStr(_) | Lit::Byte(_) | Lit::Char(_))) => {
            Ok(quote!(#other))
        }
        _ => Err(syn::Error::new(span, EXPECTED)),
    }
}
