//! Finds the largest import cycle between the files of a crate.
//!
//! An import counts for the file that defines the item: re-exports are followed, and are no imports
//! themselves.

use std::collections::{BTreeMap, BTreeSet};

use crate::scanner::{Target, Token, resolve, use_tree};

/// A module or an item. The path begins with the name of a crate.
pub(crate) type ItemPath = Vec<String>;

/// Returns the largest set of files that all reach each other through imports.
pub(crate) fn largest_cycle(files: &BTreeMap<ItemPath, Vec<Token>>) -> Vec<String> {
    let graph = import_graph(files);
    let reached: BTreeMap<_, _> = files
        .keys()
        .map(|file| (file, reachable(&graph, file)))
        .collect();
    let cycles = reached.iter().map(|(file, others)| {
        let cycle = others.iter().filter(|other| reached[*other].contains(file));
        cycle.map(|other| other.join("/")).collect::<Vec<_>>()
    });
    cycles.max_by_key(Vec::len).unwrap_or_default()
}

/// The files that each file imports.
pub(crate) fn import_graph(
    files: &BTreeMap<ItemPath, Vec<Token>>,
) -> BTreeMap<ItemPath, Vec<ItemPath>> {
    let mut imports = Vec::new();
    let mut origins = BTreeMap::new();
    for (file, tokens) in files {
        for (path, is_export) in used_paths(tokens) {
            let path = match resolve(&path, file) {
                Target::Crate(path) => path,
                Target::Other(_) if files.contains_key(&[file, &path[..1]].concat()) => {
                    [file.clone(), path].concat()
                }
                Target::Other(_) => continue,
            };
            let name = file.iter().chain(path.last()).cloned();
            origins.insert(name.collect::<ItemPath>(), path.clone());
            if !is_export {
                imports.push((file, path));
            }
        }
    }
    let mut graph: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (file, mut path) in imports {
        let mut visited = BTreeSet::new();
        while !files.contains_key(&path) {
            match origins.get(&path) {
                Some(origin) if visited.insert(origin) => path = origin.clone(),
                _ => drop(path.pop().expect("the crate root is a file")),
            }
        }
        graph.entry(file.clone()).or_default().push(path);
    }
    graph
}

/// The paths of all `use` declarations, and whether each path is re-exported.
pub(crate) fn used_paths(tokens: &[Token]) -> Vec<(ItemPath, bool)> {
    let mut paths = Vec::new();
    for at in (0..tokens.len()).filter(|at| tokens[*at].text == "use") {
        let before = tokens[..at].last().map(|token| token.text.as_str());
        let is_export = matches!(before, Some("pub" | ")"));
        let mut tree = Vec::new();
        use_tree(tokens, &mut (at + 1), &[], &mut tree);
        paths.extend(tree.into_iter().map(|(path, _)| (path, is_export)));
    }
    paths
}

fn reachable<'a>(
    graph: &'a BTreeMap<ItemPath, Vec<ItemPath>>,
    from: &'a ItemPath,
) -> BTreeSet<&'a ItemPath> {
    let (mut reached, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(file) = open.pop() {
        if reached.insert(file) {
            open.extend(graph.get(file).into_iter().flatten());
        }
    }
    reached
}

#[test]
fn cycle_is_found_through_reexport() {
    let sources = [
        ("", ""),
        ("a", "use crate::b::Item;"),
        ("b", "pub(crate) use c::Item;"),
        ("b/c", "use super::super::{a::Other, d};"),
        ("d", "use std::fmt;"),
    ];
    let files = sources.map(|(file, source)| {
        let parts = ["own"].into_iter().chain(file.split_terminator('/'));
        let module = parts.map(String::from).collect();
        (module, crate::scanner::shipped(source))
    });
    assert_eq!(largest_cycle(&files.into()), ["own/a", "own/b/c"]);
}
