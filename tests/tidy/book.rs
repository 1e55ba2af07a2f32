//! Rules for the book: the length of its guide, its links, and the lists that must match the code.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use crate::{Violations, files_below, read, root, tracked};

/// The guide is read from start to end, so it has a limit, in words as `wc -w` counts them. Code counts too, even if
/// a page includes it from a file.
const GUIDE_WORDS: usize = 22_000;

/// A file of the macros, the start of a list of options in it, and the section of `attributes.md` for these options.
const OPTIONS: [(&str, &str, &str); 8] = [
    ("stream/options.rs", "const VALID:", "Streams"),
    ("stream/durable.rs", "const LIMITS:", "Durable topics"),
    ("stream/durable.rs", "const OF_QUEUES:", "Durable topics"),
    ("stream/durable.rs", "const OF_GROUP:", "Durable topics"),
    ("service/options.rs", "const SERVICE:", "Services"),
    ("service/options.rs", "const CALL:", "Services"),
    ("common/options.rs", "const VALID:", "Groups and stores"),
    ("group/fields.rs", "const OF_EFFECTS:", "Inside a group"),
];

/// A file of the macros, the start of each list of options in it, and the section of `editing.md` for these options.
const EDITS: [(&str, &str, &str); 12] = [
    ("stream/options.rs", "const VALID:", "Streams"),
    ("stream/durable.rs", "\nconst LIMITS:", "Durable topics"),
    ("stream/durable.rs", "const OF_QUEUES:", "Durable topics"),
    ("stream/durable.rs", "const OF_GROUP:", "Groups and stores"),
    ("service/options.rs", "const SERVICE:", "Services"),
    ("service/options.rs", "const CALL:", "Services"),
    ("common/options.rs", "const VALID:", "Groups and stores"),
    ("group/fields.rs", "valid:", "Inside a group"),
    ("group/methods.rs", "valid:", "Inside a group"),
    ("group/timers.rs", "valid:", "Inside a group"),
    ("group/wrapped.rs", "valid:", "Inside a group"),
    (
        "replicated/slot.rs",
        "option.path.is_ident",
        "Inside a store",
    ),
];

/// A file of the library with an enum `Event`, and the section of `events.md` for its variants.
const EVENTS: [(&str, &str); 3] = [
    ("streams/src/api/consumer.rs", "Streams"),
    ("groups/src/common/event.rs", "Groups"),
    ("net/src/discovery/event.rs", "Discovery"),
];

#[test]
fn guide_stays_within_its_word_limit() {
    let summary = read(&page("SUMMARY.md"));
    let chapters = links(between(&summary, "\n# Guide\n", "\n# "));
    let total: usize = chapters.map(|chapter| words(&page(chapter))).sum();
    assert!(
        total <= GUIDE_WORDS,
        "the guide has {total} words, over {GUIDE_WORDS}: \
         keep the explanations, and move corner cases to the reference or the rustdoc"
    );
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut wrong = Violations::new("mend the link");
    let is_markdown =
        |file: &PathBuf| file.exists() && file.extension().is_some_and(|it| it == "md");
    for file in tracked().into_iter().filter(is_markdown) {
        for (number, line) in prose(&read(&file)) {
            let outside_code: String = line.split('`').step_by(2).collect();
            for link in links(&outside_code).filter(|link| !resolves(&file, link)) {
                wrong.add(&file, number, link);
            }
        }
    }
    wrong.check();
}

#[test]
fn book_lists_every_option() {
    let mut wrong = Violations::new("describe the option");
    let file = page("attributes.md");
    let text = read(&file);
    for (source, list, heading) in OPTIONS {
        let source = read(&root().join("mosaik-macros/src").join(source));
        let common = between(&text, "# Attributes\n", "\n## ");
        let listed = [common, section(&text, heading)].concat();
        for option in between(&source, list, "];").split('"').skip(1).step_by(2) {
            if !mentions(&listed, option) {
                wrong.add(&file, 1, &format!("`{option}` is not under {heading}"));
            }
        }
    }
    wrong.check();
}

#[test]
fn book_has_a_row_for_editing_every_option() {
    let mut wrong = Violations::new("say how to deploy an edit of the option");
    let file = page("editing.md");
    let text = read(&file);
    let macros = root().join("mosaik-macros/src");
    for (source, list, heading) in EDITS {
        let tables = [section(&text, "All declarations"), section(&text, heading)].concat();
        let edits: String = tables
            .lines()
            .filter_map(|row| row.split('|').nth(1))
            .collect();
        let code = read(&macros.join(source));
        assert!(code.contains(list), "{source} lacks {list:?}");
        for rest in code.split(list).skip(1) {
            let (_, quoted) = rest.split_once('"').unwrap();
            let options = quoted.split([']', ')']).next().unwrap();
            for option in options.split('"').step_by(2) {
                if !mentions(&edits, option) {
                    wrong.add(&file, 1, &format!("`{option}` has no row under {heading}"));
                }
            }
        }
    }
    for source in files_below(&macros, "rs") {
        let is_known = EDITS.iter().any(|(known, ..)| source.ends_with(known));
        if !is_known && read(&source).contains("arguments::parse(") {
            wrong.add(&source, 1, "`EDITS` lacks the options of this file");
        }
    }
    wrong.check();
}

#[test]
fn book_lists_every_event() {
    let mut wrong = Violations::new("describe the event");
    let file = page("events.md");
    let text = read(&file);
    for (source, heading) in EVENTS {
        let source = read(&root().join("mosaik").join(source));
        let lines = between(&source, "\npub enum Event", "\n}").lines();
        let names = lines.filter_map(|line| line.strip_prefix("    ").map(first_name));
        for event in names.filter(|name| !name.is_empty()) {
            if !mentions(section(&text, heading), event) {
                wrong.add(&file, 1, &format!("`{event}` is not under {heading}"));
            }
        }
    }
    wrong.check();
}

#[test]
fn book_lists_exactly_the_problem_codes() {
    let source = read(&root().join("mosaik/base/src/status/code.rs"));
    let declared = between(&source, "\ncodes! {", "}")
        .lines()
        .filter_map(|line| line.split('"').nth(1));
    let book = read(&page("problems.md"));
    let listed = book
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let mut declared = Vec::from_iter(declared);
    let mut listed = Vec::from_iter(listed);
    declared.sort_unstable();
    listed.sort_unstable();
    assert_eq!(declared, listed);
}

fn page(name: &str) -> PathBuf {
    root().join("book/src").join(name)
}

fn words(file: &Path) -> usize {
    let count = |text: &str| text.split_whitespace().count();
    let of_line = |line: &str| match line.contains("{{#") {
        true => count(&included(file, between(line, "include ", "}}"))),
        false => count(line),
    };
    read(file).lines().map(of_line).sum()
}

/// The text that mdBook shows for `path` or `path:anchor`.
fn included(page: &Path, target: &str) -> String {
    let (path, anchor) = target.split_once(':').unwrap_or((target, ""));
    let text = read(&page.with_file_name(path));
    let part = match anchor {
        "" => &text,
        _ => between(
            &text,
            &format!("ANCHOR: {anchor}\n"),
            &format!("// ANCHOR_END: {anchor}\n"),
        ),
    };
    let lines = part.split_inclusive('\n');
    lines.filter(|line| !line.contains("ANCHOR")).collect()
}

/// The lines outside of code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The targets of the inline links that stay within the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let rests = text.split("](").skip(1);
    let targets = rests.filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':'))
}

fn resolves(from: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => from.to_owned(),
        _ => from.with_file_name(path),
    };
    target.exists() && (anchor.is_empty() || anchors(&read(&target)).contains(anchor))
}

fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose(text).filter(|(_, line)| line.starts_with('#'));
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let is_dropped = |letter: char| !letter.is_alphanumeric() && !"-_".contains(letter);
        title.replace(' ', "-").replace(is_dropped, "")
    };
    headings.map(|(_, heading)| anchor(heading)).collect()
}

fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    between(text, &format!("\n## {heading}\n"), "\n## ")
}

/// The text after `start`, up to `end` or else to the end of the text.
#[track_caller]
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let Some((_, rest)) = text.split_once(start) else {
        panic!("cannot find {start:?}");
    };
    rest.split_once(end).map_or(rest, |(part, _)| part)
}

/// Whether a span of code in `text` begins with `name`.
fn mentions(text: &str, name: &str) -> bool {
    let mut spans = text.split('`').skip(1).step_by(2);
    spans.any(|span| first_name(span) == name)
}

fn first_name(code: &str) -> &str {
    let mut names = code.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    names.next().unwrap_or_default()
}
