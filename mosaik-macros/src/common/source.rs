//! Reads the surroundings of the attribute from its source file.
//!
//! The compiler shows an attribute neither the derives above it nor the items beside it. The findings here only
//! concern programs that would not compile without them. In any doubt, as inside a macro, nothing is found.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{
    Attribute, Ident, Type,
    parse::{ParseStream, Parser as _},
};

use super::checks::mentions;

/// The name of an attribute that marks the place of the running attribute.
const HERE: &str = "__mosaik_here";

/// Attributes that neither change nor remove an item.
const INERT: [&str; 13] = [
    "doc",
    "derive",
    "serde",
    "default",
    "allow",
    "expect",
    "warn",
    "deny",
    "forbid",
    "must_use",
    "non_exhaustive",
    "deprecated",
    "repr",
];

pub(crate) fn is_inert(attribute: &Attribute) -> bool {
    INERT.iter().any(|name| attribute.path().is_ident(name))
}

/// The items of the module or block that holds the attribute.
pub(crate) struct Scope {
    items: Vec<Written>,
    /// The position of the annotated item.
    own: usize,
}

/// The tokens up to a `;` or the end of a block, which is an item in all cases that matter here.
struct Written {
    attributes: Vec<Attribute>,
    /// The tokens between the attributes and the last token.
    head: Vec<String>,
    last: TokenTree,
}

impl Scope {
    pub(crate) fn read() -> Option<Self> {
        let span = proc_macro::Span::call_site();
        let file = span
            .local_file()
            .filter(|it| it.extension().is_some_and(|it| it == "rs"))?;
        let mut text = std::fs::read_to_string(file).ok()?.replace("\r\n", "\n");
        let lines = text.split_inclusive('\n').take(span.line().checked_sub(1)?);
        let line: usize = lines.map(str::len).sum();
        let at = line
            + text[line..]
                .char_indices()
                .nth(span.column().checked_sub(1)?)?
                .0;
        span.source_text()
            .filter(|it| it.starts_with('#') && text[at..].starts_with(it))?;
        text.insert_str(at, &format!("#[{HERE}]"));
        Self::find(outline(&text)?.parse().ok()?)
    }

    fn find(tokens: TokenStream) -> Option<Self> {
        let items = split.parse2(tokens).ok()?;
        if let Some(own) = items
            .iter()
            .position(|it| it.attributes.iter().any(is_here))
        {
            return Some(Self { items, own });
        }
        let mut scopes = items.iter().filter(|it| it.has("mod") || it.has("fn"));
        scopes.find_map(|item| match &item.last {
            TokenTree::Group(body) if body.to_string().contains(HERE) => Self::find(body.stream()),
            _ => None,
        })
    }

    /// The attributes above the running attribute.
    pub(crate) fn above(&self) -> impl Iterator<Item = &Attribute> {
        self.items[self.own]
            .attributes
            .iter()
            .take_while(|it| !is_here(it))
    }

    /// Whether `name` is imported here, and only from serde.
    pub(crate) fn is_from_serde(&self, name: &str) -> bool {
        let is_serde = |it: &Written| it.has("serde") && !it.mentions("as");
        self.imports(name).next().is_some() && self.imports(name).all(is_serde)
    }

    fn imports(&self, name: &str) -> impl Iterator<Item = &Written> {
        self.items
            .iter()
            .filter(move |it| it.has("use") && it.mentions(name))
    }

    /// Whether `ty` is defined here, without an attribute that could be a macro.
    pub(crate) fn is_undeclared(&self, ty: &Type) -> bool {
        let name = ty
            .to_token_stream()
            .into_iter()
            .next()
            .map(|it| it.to_string());
        let defines = |pair: &[String]| {
            matches!(&*pair[0], "struct" | "enum") && Some(&pair[1]) == name.as_ref()
        };
        self.items
            .iter()
            .any(|it| it.is_plain() && it.head.windows(2).any(defines))
    }

    /// Whether an earlier item has the same head and, unconditionally, the same attribute.
    pub(crate) fn is_repeated(&self) -> bool {
        let own = &self.items[self.own];
        let running = own
            .attributes
            .get(self.above().count() + 1)
            .map(Attribute::path);
        self.items[..self.own].iter().any(|other| {
            let active = other.attributes.iter().filter(|it| !is_inert(it));
            // The heads lack the values of constant arguments.
            other.head == own.head
                && !own.has("<")
                && active.map(Attribute::path).eq(running)
                && other.inner_attributes().all(|it| !it.starts_with("cfg"))
        })
    }

    /// Whether `state` has commands or queries here, but no `impl` block with an attribute that could be a macro.
    pub(crate) fn has_undeclared_methods(&self, state: &Ident) -> bool {
        let state = state.to_string();
        let blocks = || {
            self.items
                .iter()
                .filter(|it| it.has("impl") && it.has(&state))
        };
        let is_mark = |name: String| {
            matches!(&*name, "command" | "query") && self.imports(&name).next().is_none()
        };
        blocks().all(Written::is_plain) && blocks().flat_map(Written::inner_attributes).any(is_mark)
    }
}

impl Written {
    fn has(&self, word: &str) -> bool {
        self.head.iter().any(|it| it == word)
    }

    fn mentions(&self, word: &str) -> bool {
        self.has(word) || mentions(&self.last, &[word])
    }

    fn is_plain(&self) -> bool {
        self.attributes.iter().all(is_inert)
    }

    /// The text of each attribute at the top level of the item's block.
    fn inner_attributes(&self) -> impl Iterator<Item = String> {
        let body = inside(&self.last, Delimiter::Brace).into_iter().flatten();
        let mut follows_mark = false;
        body.filter_map(move |token| {
            let is_mark =
                matches!(&token, TokenTree::Punct(it) if matches!(it.as_char(), '#' | '!'));
            std::mem::replace(&mut follows_mark, is_mark).then_some(())?;
            Some(inside(&token, Delimiter::Bracket)?.to_string())
        })
    }
}

fn is_here(attribute: &Attribute) -> bool {
    attribute.path().is_ident(HERE)
}

fn inside(token: &TokenTree, delimiter: Delimiter) -> Option<TokenStream> {
    match token {
        TokenTree::Group(group) if group.delimiter() == delimiter => Some(group.stream()),
        _ => None,
    }
}

/// Removes comments, quoted literals, and each `#` that starts no attribute. The compiler would read these by the
/// rules of this crate's edition, and report what the user's edition allows.
fn outline(mut text: &str) -> Option<String> {
    let mut kept = String::new();
    while let Some(at) = text.find(['/', '"', '\'', '#']) {
        let (before, rest) = text.split_at(at);
        let hashes = &rest[..rest.len() - rest.trim_start_matches('#').len()];
        let (length, instead) = match rest.as_bytes() {
            _ if before.ends_with('r') && rest[hashes.len()..].starts_with('"') => {
                let quotes = hashes.len() + 1;
                (
                    rest[quotes..].find(&format!("\"{hashes}"))? + 2 * quotes,
                    "0",
                )
            }
            [b'/', b'/', ..] => (rest.find('\n').unwrap_or(rest.len()), " "),
            [b'/', b'*', ..] => (comment_length(rest)?, " "),
            [b'"', ..] | [b'\'', b'\\', ..] => (literal_length(rest)?, " 0 "),
            [b'\'', ..] if rest.chars().nth(2) == Some('\'') => (literal_length(rest)?, " 0 "),
            [b'#', ..] if rest[1..].trim_start().starts_with(['[', '!']) => (1, " #"),
            _ => (1, " _"),
        };
        kept.extend([before, instead]);
        text = &rest[length..];
    }
    Some(kept + text)
}

fn comment_length(text: &str) -> Option<usize> {
    let mut at = 2;
    loop {
        at += match text.as_bytes().get(at..at + 2)? {
            b"*/" => return Some(at + 2),
            b"/*" => comment_length(&text[at..])?,
            _ => 1,
        };
    }
}

fn literal_length(text: &str) -> Option<usize> {
    let (bytes, mut at) = (text.as_bytes(), 1);
    while *bytes.get(at)? != bytes[0] {
        at += 1 + usize::from(bytes[at] == b'\\');
    }
    Some(at + 1)
}

fn split(input: ParseStream<'_>) -> syn::Result<Vec<Written>> {
    Attribute::parse_inner(input)?;
    let mut items = Vec::new();
    while !input.is_empty() {
        let (attributes, mut head) = (Attribute::parse_outer(input)?, Vec::new());
        let last = loop {
            let is_last = input.peek(syn::Token![;]) || input.peek(syn::token::Brace);
            let token: TokenTree = input.parse()?;
            if is_last || input.is_empty() {
                break token;
            }
            head.push(token.to_string());
        };
        items.push(Written {
            attributes,
            head,
            last,
        });
    }
    Ok(items)
}
