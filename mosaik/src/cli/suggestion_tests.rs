//! Passes each command that the library suggests through a shell, and then through the parser of the command line.

use std::{fs, path::Path, process::Command};

use clap::{ArgMatches, CommandFactory as _};
use mosaik_base::{
    id::SecretKey,
    status::{
        suggest,
        suggestion::{commands_in, shorten},
    },
};

use super::{args::Cli, output::printable};

const NAMES: [&str; 6] = [
    "a/b",
    "a/Acme  #2",
    "--yes/b",
    "a/'b' \"c\" \\",
    "~/$HOME*;!{a,b}",
    "a/`echo b`\u{202e}é",
];

#[test]
fn each_suggestion_parses_with_its_names() {
    let sources = sources();
    let calls = sources.split("suggest(").skip(1);
    let templates = Vec::from_iter(
        calls.filter_map(|call| call.trim_start().strip_prefix('"')?.split('"').next()),
    );
    assert!(templates.len() > 30);
    for template in templates {
        for name in NAMES {
            let count = template.matches("{}").count();
            let words = pasted("sh", &suggest(template, &vec![name; count]).to_string());
            let matches = parse(&words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
            assert_eq!(occurrences(&matches, name), count, "{words:?}");
        }
    }
}

/// A text that knows no names mentions only commands that need none.
#[test]
fn each_mentioned_command_is_complete() {
    // This text is the result of a replicated command, so stored digests depend on it.
    const DIGESTED: &str = "such names: remove one with `mosaik topic forget`";
    let sources = sources().replace(DIGESTED, "");
    assert!(commands_in(&sources).count() > 20);
    for command in commands_in(&sources) {
        let words = pasted("sh", &sources[command]);
        if let Err(error) = parse(&words) {
            panic!("{words:?}: {error}");
        }
    }
}

#[test]
fn control_characters_survive_the_shell() {
    for (shell, name) in [("sh", ""), ("sh", "\t\u{1b}[2J\r"), ("bash", "a\nb\n")] {
        let text = suggest("group show {}", &[name]).to_string();
        assert_eq!(pasted(shell, &text), ["mosaik", "group", "show", name]);
    }
}

#[test]
fn shortened_text_has_no_part_of_a_command() {
    let whole = format!("run {}", suggest("keyed delete {}", &["a/é2"]));
    for limit in 4..=whole.len() {
        let mut text = whole.clone();
        shorten(&mut text, limit);
        assert_eq!(text, if limit < whole.len() { "run " } else { &whole });
    }
}

/// The library without its comments, and without the files about suggestions.
fn sources() -> &'static str {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
    let mut all = String::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(
                fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if !path.ends_with("suggestion.rs") && !path.ends_with("suggestion_tests.rs") {
            let bytes = fs::read(path).unwrap();
            let text = String::from_utf8_lossy(&bytes).replace("\\`", "`");
            all.extend(
                text.split_inclusive('\n')
                    .filter(|line| !line.trim_start().starts_with(['/', '*'])),
            );
        }
    }
    all.replace("\\\n", "").leak()
}

/// The words that a shell makes of a command, which was printed beside a text that needs escapes.
fn pasted(shell: &str, command: &str) -> Vec<String> {
    let printed = printable(&format!("\u{1b} {command}")).into_owned();
    let script = format!(r"printf '%s\0' {}", printed.split('`').nth(1).unwrap());
    let output = Command::new(shell).args(["-c", &script]).output().unwrap();
    assert!(output.status.success(), "{script}");
    let words = String::from_utf8(output.stdout).unwrap();
    words.split_terminator('\0').map(String::from).collect()
}

fn parse(words: &[String]) -> Result<ArgMatches, clap::Error> {
    let peer = SecretKey::generate().peer().to_string();
    Cli::command().try_get_matches_from(words.iter().map(|word| match word.as_str() {
        "PEER" => &peer[..],
        "ID" => &peer[..32],
        "NUMBER" | "OFFSET" => "7",
        "SIZE" => "1GiB",
        "TIME" => "7d",
        word => word,
    }))
}

fn occurrences(matches: &ArgMatches, name: &str) -> usize {
    if let Some((_, inner)) = matches.subcommand() {
        return occurrences(inner, name);
    }
    let values = matches.ids().filter_map(|id| matches.get_raw(id.as_str()));
    values.flatten().filter(|value| *value == name).count()
}
