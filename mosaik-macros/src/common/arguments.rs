//! Parses an attribute's options one by one and reports each error at its token.

use proc_macro2::{TokenStream, TokenTree};
use syn::{
    LitStr, Token,
    meta::{ParseNestedMeta, parser},
    parse::{ParseStream, Parser},
};

/// The option names that an attribute recognizes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Names<'a> {
    pub(crate) valid: &'a [&'a str],
    /// Valid options that may be given more than once.
    pub(crate) repeated: &'a [&'a str],
    /// The options of a related attribute, and the place of that attribute.
    pub(crate) elsewhere: (&'a [&'a str], &'a str),
    /// Options that users expect but that the attribute lacks, each with its error message.
    pub(crate) absent: &'a [(&'a str, &'a str)],
}

/// Parses the options and returns all errors. Calls `set` to parse the value of each option.
pub(crate) fn parse(
    args: TokenStream,
    names: Names<'_>,
    mut set: impl FnMut(&str, &ParseNestedMeta<'_>) -> syn::Result<()>,
) -> Vec<syn::Error> {
    let Names {
        valid,
        repeated,
        elsewhere: (misplaced, place),
        absent,
    } = names;
    let mut errors = Vec::new();
    let mut seen: Vec<String> = Vec::new();
    let args = without_bare_texts(args, names, &mut errors);
    let parsed = parser(|meta| {
        let name = meta.path.get_ident().map(ToString::to_string);
        let name = name.unwrap_or_default();
        let again = seen.contains(&name) && !repeated.contains(&name.as_str());
        if !name.is_empty() && again {
            errors.push(meta.error(format!(
                "`{name}` is given twice; the valid options are {}, each once",
                list(valid)
            )));
            return skip_value(&meta);
        }
        let is_set = if valid.contains(&name.as_str()) {
            set(&name, &meta)
        } else if misplaced.contains(&name.as_str()) {
            Err(meta.error(format!("`{name}` does not belong here: move it to {place}")))
        } else if let Some((_, message)) = absent.iter().find(|(option, _)| *option == name) {
            Err(meta.error(message))
        } else {
            Err(meta.error(format!(
                "unknown option; the valid ones are {}",
                list(valid)
            )))
        };
        if let Err(error) = is_set {
            errors.push(error);
            skip_value(&meta)?;
        }
        seen.push(name);
        Ok(())
    })
    .parse2(args);
    errors.extend(parsed.err());
    errors
}

/// Reports and removes each string that stands in place of an option, as in `#[stream("prices")]`.
pub(crate) fn without_bare_texts(
    args: TokenStream,
    names: Names<'_>,
    errors: &mut Vec<syn::Error>,
) -> TokenStream {
    let is_comma =
        |token: &TokenTree| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ',');
    let mut kept = TokenStream::new();
    // A comma can also be inside a value, among generic arguments or a closure's parameters. No string stands there.
    for part in Vec::from_iter(args).split_inclusive(is_comma) {
        match syn::parse2::<LitStr>(part[0].clone().into()) {
            Ok(text) => errors.push(syn::Error::new(text.span(), advice(&text, names))),
            Err(_) => kept.extend(part.iter().cloned()),
        }
    }
    kept
}

/// Names the option that a bare string is probably meant for.
fn advice(text: &LitStr, names: Names<'_>) -> String {
    let text = text.token();
    let (misplaced, place) = names.elsewhere;
    let meant = ["name", "every"]
        .into_iter()
        .find(|option| names.valid.contains(option));
    let remedy = match meant {
        Some(option) => format!("write `{option} = {text}`"),
        None if misplaced.contains(&"name") => format!("write `name = {text}` in {place}"),
        None => format!("the valid options are {}", list(names.valid)),
    };
    format!("this value lacks its option: {remedy}")
}

/// Returns the tokens after an option's `=`. If the `=` is missing, the error points at the option.
pub(crate) fn value<'a>(meta: &ParseNestedMeta<'a>) -> syn::Result<ParseStream<'a>> {
    if meta.input.peek(Token![=]) && !meta.input.peek(Token![==]) {
        meta.value()
    } else {
        Err(meta.error("expected a value, as in `option = value`"))
    }
}

/// Skips to the next option, so that one error does not hide later errors.
fn skip_value(meta: &ParseNestedMeta<'_>) -> syn::Result<()> {
    let input = meta.input;
    if input.peek(Token![=]) && input.peek2(Token![|]) {
        // A closure may have commas in it.
        input.parse::<Token![=]>()?;
        input.parse::<syn::Expr>()?;
    }
    while !input.is_empty() && !input.peek(Token![,]) {
        input.parse::<TokenTree>()?;
    }
    Ok(())
}

/// The names as prose: "`a`, `b` and `c`".
pub(crate) fn list(names: &[&str]) -> String {
    let quoted: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
    match quoted.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => quoted.concat(),
    }
}
