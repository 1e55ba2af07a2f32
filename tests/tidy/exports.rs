//! Checks the docs of the items that `mosaik` exports from its lower crates.
//!
//! Most public items of those crates serve only the crates above, so the lint `missing_docs` is off there. This test
//! stands in for it. It reads lines and not tokens, which is enough because rustfmt begins a line with each item.

use std::collections::BTreeSet;

use crate::{
    LIBRARY, Violations, cycles::used_paths, module_path, read, rust_files, scanner::shipped,
};

#[test]
fn exported_items_have_docs() {
    let exported = exported();
    let mut wrong =
        Violations::new("document the item, or mark it `#[doc(hidden)]` if users don't need it");
    let mut checked = 0;
    for file in rust_files(&LIBRARY) {
        let own_crate = module_path(&file).swap_remove(0);
        let source = read(&file);
        let lines: Vec<_> = source.lines().collect();
        let mut is_in_exported = false;
        for (at, line) in lines.iter().enumerate() {
            if !line.starts_with(' ') && !line.is_empty() && !["where", "{"].contains(line) {
                let name = subject(line).unwrap_or_default();
                is_in_exported = exported.contains(&(own_crate.clone(), name.into()));
            }
            if is_in_exported
                && line.trim_start().starts_with("pub ")
                && !line.starts_with("pub mod")
            {
                checked += 1;
                if !is_documented(&lines[..at]) {
                    wrong.add(&file, at + 1, line.trim());
                }
            }
        }
    }
    wrong.check();
    assert!(checked > 500, "only {checked} items found");
}

/// The crate and the name of each item in a `pub use` of `mosaik`, apart from those for the macros.
fn exported() -> BTreeSet<(String, String)> {
    let mut names = BTreeSet::new();
    for file in rust_files(&["mosaik/src"]) {
        if file.ends_with("__private.rs") {
            continue;
        }
        let source = read(&file)
            .replace("#[doc(hidden)]\npub use", "use")
            .replace("pub(crate) use", "use");
        for (mut path, is_export) in used_paths(&shipped(&source)) {
            if is_export && path[0].starts_with("mosaik_") {
                let name = path.pop().expect("a path has a name");
                names.insert((path.swap_remove(0), name));
            }
        }
    }
    names
}

/// The name of the public item, or of the type of the `impl` block, that begins with this line.
fn subject(line: &str) -> Option<&str> {
    let rest = match line.strip_prefix("impl") {
        Some(generic) if generic.starts_with('<') => generic.split_once("> ")?.1,
        Some(rest) => rest.trim_start(),
        None => line.strip_prefix("pub ")?.split_once(' ')?.1,
    };
    rest.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
        .next()
}

/// Whether docs or `#[doc(hidden)]` are among the attributes with which `before` ends.
fn is_documented(before: &[&str]) -> bool {
    let lines = before.iter().rev().map(|line| line.trim());
    let mut attributes = lines.take_while(|line| {
        !line.is_empty() && !line.starts_with("pub") && !line.ends_with(['{', '}', ';'])
            || line.starts_with("///")
    });
    attributes.any(|line| {
        line.starts_with("///") || line.starts_with("#[doc(hidden)") || line.starts_with("#[doc =")
    })
}
