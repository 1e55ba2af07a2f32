//! Finds the serde types in the library's source files.
//!
//! The search reads lines and not tokens. That is enough, because rustfmt begins a line with each
//! attribute and each item.

use std::{collections::BTreeSet, path::Path};

use mosaik_base::{
    CRATES,
    fuzz::formats::files::{entries, name_of, read},
};

/// The path of each type outside tests that derives or implements `Serialize` or `Deserialize`,
/// such as `mosaik::topics::message::Request`.
pub(super) fn serde_types() -> BTreeSet<String> {
    let mut types = BTreeSet::new();
    for name in CRATES {
        let folder = name.strip_prefix("mosaik_").unwrap_or(".");
        let sources = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join(folder)
            .join("src");
        search(&sources, &format!("{name}::"), &mut types);
    }
    types
}

fn search(folder: &Path, prefix: &str, types: &mut BTreeSet<String>) {
    for path in entries(folder) {
        let file_name = name_of(&path);
        let module = file_name.trim_end_matches(".rs");
        if module.ends_with("tests") || module == "fixtures" {
            continue;
        }
        let prefix = match module {
            "mod" | "lib" => prefix.into(),
            _ => format!("{prefix}{module}::"),
        };
        if path.is_dir() {
            search(&path, &prefix, types);
        } else if file_name.ends_with(".rs") {
            let names = declared_in(&read(&path));
            types.extend(names.iter().map(|name| format!("{prefix}{name}")));
        }
    }
}

pub(super) fn declared_in(source: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut is_in_derive = false;
    let mut is_derived = false;
    let mut previous = "";
    for line in source.lines().map(str::trim) {
        // The tests are the last item of a file.
        if previous == "#[cfg(test)]" && line.contains("mod ") && line.ends_with('{') {
            break;
        }
        previous = line;

        is_in_derive |= line.starts_with("#[derive(");
        if is_in_derive {
            is_derived |= line.contains("Serialize") || line.contains("Deserialize");
            is_in_derive = !line.contains(")]");
        } else if let Some(name) = defined_type(line) {
            if is_derived {
                names.push(name);
            }
            is_derived = false;
        } else if let Some(name) = implementing_type(line) {
            names.push(name);
        }
    }
    // A name that a macro fills in begins with `$`, and is empty here.
    names.retain(|name| !name.is_empty());
    names
}

fn defined_type(line: &str) -> Option<String> {
    let item = match line.strip_prefix("pub(") {
        Some(rest) => rest.split_once(") ")?.1,
        None => line.trim_start_matches("pub "),
    };
    let rest = item.strip_prefix("struct ").or(item.strip_prefix("enum "));
    rest.map(first_word)
}

fn implementing_type(line: &str) -> Option<String> {
    let (implemented, rest) = line.strip_prefix("impl")?.split_once(" for ")?;
    let is_serde = implemented.ends_with("Serialize") || implemented.ends_with("Deserialize<'de>");
    is_serde.then(|| first_word(rest))
}

fn first_word(text: &str) -> String {
    let is_in_word = |letter: &char| letter.is_alphanumeric() || *letter == '_';
    text.chars().take_while(is_in_word).collect()
}

/// The paths of the library's types in a Rust name, which includes the generic arguments.
pub(super) fn library_types(rust_name: &str) -> impl Iterator<Item = &str> {
    let paths = rust_name.split(['<', '>', '(', ')', '[', ']', ',', ';', ' ', '&']);
    paths.filter(|path| path.starts_with("mosaik"))
}
