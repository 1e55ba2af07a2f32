//! Keeps function bodies readable: one value for each `let`, and closure arguments that say what they are.
//!
//! Both rules also apply to unit tests and to the arguments of macros.

use crate::{
    LIBRARY, Violations, read, rust_files,
    scanner::{Token, closing, code, tokens},
};

/// The rules apply to these folders, and to the library.
const FOLDERS: [&str; 2] = ["mosaik/gateway/src", "mosaik-macros/src"];

/// After these tokens, a `|` opens a closure and is no operator. `>` is the end of `=>`.
const BEFORE_CLOSURE: [&str; 13] = [
    "(", "[", "{", ",", ";", ":", "=", ">", "&", "mut", "move", "async", "return",
];

#[test]
fn bodies_name_each_value() {
    let mut wrong =
        Violations::new("give each value its own `let`, and a name that says what it is");
    for file in rust_files(&[&LIBRARY[..], &FOLDERS].concat()) {
        let tokens = tokens(&code(&read(&file)));
        for (at, token) in tokens.iter().enumerate() {
            if is_paired_let(&tokens, at) {
                wrong.add(&file, token.line, "`let (a, b) = (x, y)`");
            }
            if is_closure_over_it(&tokens, at) {
                wrong.add(&file, token.line, "a closure's argument is named `it`");
            }
        }
    }
    wrong.check();
}

/// Whether the statement that begins at `at` builds a tuple only to take it apart.
fn is_paired_let(tokens: &[Token], at: usize) -> bool {
    if text(tokens, at) != "let" || text(tokens, at + 1) != "(" {
        return false;
    }
    let equals = find_outside_brackets(tokens, at, &["=", ";"]);
    let open = equals + 1;
    if text(tokens, equals) != "=" || text(tokens, open) != "(" {
        return false;
    }
    let is_tuple = text(tokens, find_outside_brackets(tokens, open + 1, &[","])) == ",";
    // Any other token continues the expression, or belongs to an `if let` or a `while let`.
    is_tuple && [";", "else"].contains(&text(tokens, closing(tokens, open) + 1))
}

/// Whether a closure begins at `at`, and one of its arguments binds `it`.
fn is_closure_over_it(tokens: &[Token], at: usize) -> bool {
    if at == 0 || text(tokens, at) != "|" || !BEFORE_CLOSURE.contains(&text(tokens, at - 1)) {
        return false;
    }
    let end = find_outside_brackets(tokens, at + 1, &["|", ";"]);
    text(tokens, end) == "|" && tokens[at..end].iter().any(|token| token.text == "it")
}

/// The index of the next `wanted` token at this depth, or else of the end of the enclosing brackets.
fn find_outside_brackets(tokens: &[Token], mut at: usize, wanted: &[&str]) -> usize {
    loop {
        match text(tokens, at) {
            "(" | "[" | "{" => at = closing(tokens, at) + 1,
            ")" | "]" | "}" | "" => return at,
            found if wanted.contains(&found) => return at,
            _ => at += 1,
        }
    }
}

fn text(tokens: &[Token], at: usize) -> &str {
    tokens.get(at).map_or("", |token| &token.text)
}

#[track_caller]
fn check(rule: fn(&[Token], usize) -> bool, cases: &[(&str, bool)]) {
    for (source, is_forbidden) in cases {
        let tokens = tokens(&code(source));
        let is_found = (0..tokens.len()).any(|at| rule(&tokens, at));
        assert_eq!(is_found, *is_forbidden, "{source}");
    }
}

#[test]
fn paired_lets_are_told_from_destructuring() {
    let cases = [
        ("let (a, b) = (x, y);", true),
        ("let (a, mut b, c) = (\nf(1, 2),\n\"text\",\n')',\n);", true),
        ("let (a, b): ([u8; 2], u8) = (x, y);", true),
        ("let (Some(a), Ok(b)) = (x, y) else { return };", true),
        ("let (a, b) = pair(x, y);", false),
        ("let (a, b) = (self.split)(x, y);", false),
        ("let (a, b) = (x, y).max(other);", false),
        ("let (a, b); (a, b) = (x, y);", false),
        ("let pair = (x, y);", false),
        ("if let (Some(a), Some(b)) = (x, y) {} else {}", false),
        ("// let (a, b) = (x, y);", false),
    ];
    check(is_paired_let, &cases);
}

#[test]
fn closures_over_it_are_told_from_operators() {
    let cases = [
        ("peers.map(|it| it.id)", true),
        ("peers.map(|(_, it)| it.id)", true),
        ("let add = move |sum, it: &Map<A, B>| sum + it.len();", true),
        ("assert!(peers.all(async |mut it| it.ask().await));", true),
        ("peers.map(|item| item.id)", false),
        ("let all = a | it | b;", false),
        ("run(|| it || other)", false),
        ("print(\"(|it| it)\")", false),
    ];
    check(is_closure_over_it, &cases);
}
