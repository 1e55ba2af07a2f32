//! Reads the surroundings of the attribute from its source file.
//!
//! The compiler shows an attribute neither the derives above it nor the items beside it. The findings here only
//! concern programs that would not compile without them. In any doubt, as inside a macro, nothing is found.
//!
//! Each file is read and indexed once, so the time for an attribute does not grow with the size of its file.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::SystemTime,
};

use quote::ToTokens as _;
use syn::{Attribute, Ident, Type};

use super::lexer::{self, Place, Token};

/// The number of files at which the cache starts again.
const MAX_FILES: usize = 256;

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

/// An attribute, among the items of its module or block.
#[derive(Clone)]
pub(crate) struct Scope {
    block: Arc<Block>,
    /// The position of the annotated item.
    own: usize,
    /// The position of the attribute in that item.
    running: usize,
}

/// The attributes of a file that could be macros.
struct File {
    /// The length and the time of the last change. In an editor, the process outlives changes of the file.
    version: (u64, SystemTime),
    scopes: BTreeMap<Place, Scope>,
}

#[derive(Default)]
struct Block {
    items: Vec<Written>,
    /// The positions of the items, by each word of their head and by their whole head.
    by_head: BTreeMap<String, Vec<usize>>,
    /// The words of all imports, and whether each occurs only in imports from serde.
    imported: BTreeMap<String, bool>,
    /// The whole path of each import.
    paths: Vec<String>,
}

/// The tokens up to a `;` or the end of a block, which is an item in all cases that matter here.
struct Written {
    attributes: Vec<WrittenAttribute>,
    /// The tokens between the attributes and the last token.
    head: Vec<String>,
    /// The text of each attribute at the top level of the item's block.
    inner_attributes: Vec<String>,
}

/// An attribute that stands alone or inside `cfg_attr`.
pub(crate) struct WrittenAttribute {
    /// The text, without `#[…]`.
    pub(crate) text: String,
    /// The conditions of all enclosing `cfg_attr`.
    pub(crate) conditions: Vec<String>,
    place: Place,
}

impl Scope {
    pub(crate) fn read() -> Option<Self> {
        static FILES: Mutex<BTreeMap<PathBuf, File>> = Mutex::new(BTreeMap::new());
        let span = proc_macro::Span::call_site();
        let path = span
            .local_file()
            .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))?;
        let metadata = path.metadata().ok()?;
        let version = (metadata.len(), metadata.modified().ok()?);
        let mut files = FILES.lock().ok()?;
        if files
            .get(&path)
            .is_none_or(|cached| cached.version != version)
        {
            if files.len() == MAX_FILES {
                files.clear();
            }
            let text = std::fs::read_to_string(&path).ok()?.replace("\r\n", "\n");
            let tokens = lexer::tokens(text.trim_start_matches('\u{feff}'));
            let mut scopes = BTreeMap::new();
            index(&tokens.unwrap_or_default(), &mut scopes);
            files.insert(path.clone(), File { version, scopes });
        }
        let scope = files[&path].scopes.get(&(span.line(), span.column()))?;
        let compiled = lexer::text(&lexer::tokens(&span.source_text()?)?);
        let read = &scope.running().text;
        (compiled == *read || compiled == format!("#[{read}]")).then(|| scope.clone())
    }

    fn running(&self) -> &WrittenAttribute {
        &self.block.items[self.own].attributes[self.running]
    }

    /// The derives above the running attribute.
    pub(crate) fn derives_above(&self) -> impl Iterator<Item = &WrittenAttribute> {
        let above = &self.block.items[self.own].attributes[..self.running];
        above
            .iter()
            .filter(|attribute| attribute.path() == "derive")
    }

    /// Whether `name` is imported here, and only from serde.
    pub(crate) fn is_from_serde(&self, name: &str) -> bool {
        self.block.imported.get(name) == Some(&true)
    }

    /// Whether `name` is imported here from `module`, by itself or through a glob.
    pub(crate) fn is_from(&self, module: &str, name: &str) -> bool {
        let has = |last: &str| self.block.paths.contains(&format!("{module}::{last}"));
        let is_named =
            self.block.imported.contains_key(name) || self.with_head(name).next().is_some();
        has(name) || has(&format!("{name}::self")) || (has("*") && !is_named)
    }

    /// Whether `ty` is defined here, without an attribute that could be a macro.
    pub(crate) fn is_undeclared(&self, ty: &Type) -> bool {
        let first = ty.to_token_stream().into_iter().next();
        let name = first.map(|token| token.to_string()).unwrap_or_default();
        let defines = |pair: &[String]| matches!(&*pair[0], "struct" | "enum") && pair[1] == name;
        self.with_head(&name)
            .any(|(_, item)| item.is_plain() && item.head.windows(2).any(defines))
    }

    /// Whether an earlier item has the same head and, unconditionally, the same attribute.
    pub(crate) fn is_repeated(&self) -> bool {
        let own = &self.block.items[self.own];
        self.with_head(&own.head.join(" ")).any(|(at, other)| {
            let active = other
                .attributes
                .iter()
                .filter(|attribute| !attribute.is_inert());
            // The heads lack the values of constant arguments.
            at < self.own
                && !own.has("<")
                && active
                    .map(|attribute| (attribute.path(), attribute.conditions.len()))
                    .eq([(self.running().path(), 0)])
                && other
                    .inner_attributes
                    .iter()
                    .all(|attribute| !attribute.starts_with("cfg"))
        })
    }

    /// Whether `state` has commands or queries here, but no `impl` block with an attribute that could be a macro.
    pub(crate) fn has_undeclared_methods(&self, state: &Ident) -> bool {
        let state = state.to_string();
        let blocks = || {
            self.with_head(&state)
                .map(|(_, item)| item)
                .filter(|item| item.has("impl"))
        };
        let is_mark = |name: &String| {
            matches!(&**name, "command" | "query") && !self.block.imported.contains_key(name)
        };
        blocks().all(Written::is_plain)
            && blocks()
                .flat_map(|block| &block.inner_attributes)
                .any(is_mark)
    }

    fn with_head(&self, key: &str) -> impl Iterator<Item = (usize, &Written)> {
        let positions = self.block.by_head.get(key).into_iter().flatten();
        positions.map(|at| (*at, &self.block.items[*at]))
    }
}

impl Block {
    fn import(&mut self, tokens: &[Token]) {
        let mut words = Vec::new();
        let mut unread = Vec::from_iter(tokens);
        while let Some(token) = unread.pop() {
            words.push(&*token.text);
            unread.extend(&token.inner);
        }
        let is_serde = tokens.iter().any(|token| token.text == "serde") && !words.contains(&"as");
        for word in words {
            *self.imported.entry(word.into()).or_insert(true) &= is_serde;
        }
        if let Some(tree) = tokens
            .split(|token| matches!(&*token.text, "use" | ";"))
            .nth(1)
        {
            self.add_paths("", tree);
        }
    }

    fn add_paths(&mut self, prefix: &str, tree: &[Token]) {
        match tree {
            [path @ .., group] if group.text == "{" => {
                let prefix = format!("{prefix}{}", lexer::text(path));
                for branch in group.inner.split(|token| token.text == ",") {
                    self.add_paths(&prefix, branch);
                }
            }
            path => self.paths.push(format!("{prefix}{}", lexer::text(path))),
        }
    }
}

impl Written {
    fn has(&self, word: &str) -> bool {
        self.head.iter().any(|token| token == word)
    }

    fn is_plain(&self) -> bool {
        self.attributes.iter().all(WrittenAttribute::is_inert)
    }
}

impl WrittenAttribute {
    fn path(&self) -> &str {
        self.text
            .split(['(', '[', '{', '='])
            .next()
            .unwrap_or_default()
    }

    fn is_inert(&self) -> bool {
        INERT.contains(&self.path())
    }
}

/// Adds the attributes of a block, and of the modules and functions in that block.
fn index(mut tokens: &[Token], scopes: &mut BTreeMap<Place, Scope>) {
    let mut block = Block::default();
    loop {
        let attributes = take_attributes(&mut tokens);
        let end = tokens
            .iter()
            .position(|token| matches!(&*token.text, ";" | "{"));
        let (all, rest) = tokens.split_at(end.map_or(tokens.len(), |at| at + 1));
        let Some((last, head)) = all.split_last() else {
            break;
        };
        let is_attribute =
            |pair: &&[Token]| matches!(&*pair[0].text, "#" | "!") && pair[1].text == "[";
        let inner = last.inner.windows(2).filter(is_attribute);
        let item = Written {
            attributes,
            head: head.chunks(1).map(lexer::text).collect(),
            inner_attributes: inner.map(|pair| lexer::text(&pair[1].inner)).collect(),
        };
        if item.has("use") {
            block.import(all);
        }
        if item.has("mod") || item.has("fn") {
            index(&last.inner, scopes);
        }
        for key in item.head.iter().cloned().chain([item.head.join(" ")]) {
            block
                .by_head
                .entry(key)
                .or_default()
                .push(block.items.len());
        }
        block.items.push(item);
        tokens = rest;
    }
    let block = Arc::new(block);
    for (own, item) in block.items.iter().enumerate() {
        for (running, attribute) in item
            .attributes
            .iter()
            .enumerate()
            .filter(|(_, attribute)| !attribute.is_inert())
        {
            let block = block.clone();
            scopes.insert(
                attribute.place,
                Scope {
                    block,
                    own,
                    running,
                },
            );
        }
    }
}

/// Removes the leading attributes, and returns the outer attributes.
fn take_attributes(tokens: &mut &[Token]) -> Vec<WrittenAttribute> {
    let mut attributes = Vec::new();
    loop {
        *tokens = match *tokens {
            [mark, bang, _, rest @ ..] if mark.text == "#" && bang.text == "!" => rest,
            [mark, group, rest @ ..] if mark.text == "#" => {
                flatten(&group.inner, mark.place, &[], &mut attributes);
                rest
            }
            _ => return attributes,
        };
    }
}

/// Adds an attribute, or each attribute that a `cfg_attr` holds.
fn flatten(
    tokens: &[Token],
    place: Place,
    conditions: &[String],
    attributes: &mut Vec<WrittenAttribute>,
) {
    let mut conditions = conditions.to_vec();
    match tokens {
        [name, arguments] if name.text == "cfg_attr" => {
            let mut parts = arguments.inner.split(|token| token.text == ",");
            conditions.extend(parts.next().map(lexer::text));
            for part in parts.filter(|part| !part.is_empty()) {
                flatten(part, part[0].place, &conditions, attributes);
            }
        }
        _ => attributes.push(WrittenAttribute {
            text: lexer::text(tokens),
            conditions,
            place,
        }),
    }
}
