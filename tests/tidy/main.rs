//! Source tree rules that the compiler does not enforce: docs, dependency direction, size, banned
//! words.
//!
//! Each test lists all violations with file and line. The tables at the top define the rules.

mod bodies;
mod book;
mod cycles;
mod exports;
mod scanner;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use scanner::{Target, code, functions, paths, shipped, tokens};

/// The source folders of the library's crates. The compiler keeps each from using a crate above it.
const LIBRARY: [&str; 6] = [
    "mosaik/base/src",
    "mosaik/net/src",
    "mosaik/streams/src",
    "mosaik/services/src",
    "mosaik/groups/src",
    "mosaik/src",
];

/// For three of the crates, the modules of the same crate that each module may use, besides those in [`COMMON`].
const DIRECTION: [(&str, &[(&str, &str)]); 3] = [
    (
        "mosaik_base",
        &[
            ("wire", ""),
            ("id", "wire"),
            ("metrics", ""),
            ("status", "id"),
            ("trace", "wire"),
            ("rt", "id wire metrics"),
            ("schema", "wire rt"),
            ("json", "schema"),
        ],
    ),
    (
        "mosaik_net",
        &[
            ("transport", ""),
            ("discovery", "transport"),
            ("tickets", "discovery"),
            ("declare", "discovery tickets"),
            ("mesh", "transport discovery tickets declare"),
        ],
    ),
    (
        "mosaik",
        &[
            // These only export the items of a lower crate.
            ("declare", ""),
            ("discovery", ""),
            ("json", ""),
            ("services", ""),
            ("streams", ""),
            ("tickets", ""),
            ("groups", ""),
            ("collections", "groups"),
            ("key", "groups"),
            ("operator", "groups"),
            ("outbox", "groups key operator"),
            ("layers", "groups services"),
            ("explain", "layers"),
            ("insight", "groups layers explain"),
            ("network", "groups layers collections explain insight"),
            ("topics", "groups operator outbox network"),
            ("keyed", "groups key operator outbox insight"),
            (
                "testing",
                "groups key collections outbox network topics keyed",
            ),
            ("dynamic", "groups collections operator topics network"),
            ("sim", "network"),
            (
                "cli",
                "groups collections operator outbox topics keyed explain insight network sim dynamic",
            ),
            ("__private", "groups collections key outbox topics network"),
        ],
    ),
];

/// The folders of `mosaik-groups`, from the top down. A folder may use those of its own row and of the rows below.
const GROUP_LAYERS: [&str; 12] = [
    "supervisor",
    "remote",
    "member",
    "client",
    "leader",
    "message",
    "raft",
    "machine",
    "snapshot",
    "common",
    "storage schema",
    "proto",
];

/// The words of the layers above `groups`. A bare "key" is also a group's secret, so only its compounds count.
const HIGHER_WORDS: [&str; 8] = [
    "keyed",
    "family",
    "is_key",
    "key_since",
    "unknownkey",
    "segment",
    "topic",
    "outbox",
];
/// The places in `groups` that keep such a word: each a file, and a part of the line.
const RELEASED_WORDS: [(&str, &str); 16] = [
    ("common/error.rs", "Self::UnknownKey(_) => Outcome"),
    // Names in the API, on the wire, and in the log.
    ("api/caller.rs", "GroupError::UnknownKey"),
    ("common/error.rs", "UnknownKey(String)"),
    ("api/declared.rs", "IS_KEYED"),
    ("machine/layer.rs", "\"outbox."),
    ("machine/recording/transcript.rs", "(\"outbox\", "),
    ("schema/settings.rs", "outbox = field"),
    // Sentences for people.
    ("admin/export.rs", "durable topic"),
    ("api/handle.rs", "a keyed group"),
    ("common/error.rs", "a full outbox"),
    ("common/problem.rs", " segment"),
    ("machine/recording/coverage.rs", "outbox messages"),
    ("member/comparison/alarm.rs", " outbox"),
    ("member/comparison/catch_up.rs", "its outboxes"),
    ("proto/membership/steer.rs", "lacks segments"),
    ("schema/settings.rs", "its outbox"),
];

/// The folders and files of `mosaik-streams`, from the top down, under the same rule as `GROUP_LAYERS`.
const STREAM_LAYERS: [&str; 10] = [
    "api",
    "driver",
    "session",
    "explanation status",
    "facts",
    "reason",
    "node",
    "producer consumer",
    "topic info error subscribers consumed",
    "proto",
];

/// The items at the root of `mosaik-base` that all its modules may use.
const COMMON: [&str; 3] = ["compact", "error_text", "CRATES"];

/// The modules of `mosaik-base` that a `proto` may use besides its sibling protos and std.
const PROTO_MODULES: [&str; 4] = ["compact", "error_text", "id", "wire"];
const PROTO_CRATES: [&str; 5] = ["foldhash", "bytes", "imbl", "serde", "thiserror"];
/// Words banned in a `proto`, which must not wait or read a clock.
const PROTO_WORDS: [&str; 4] = ["async", "await", "Instant", "SystemTime"];

/// Random generators that keep their state in the process. After a fork or the restore of a machine
/// image, two peers would draw the same keys and incarnations.
const COPIED_GENERATORS: [&[&str]; 3] = [
    &["rand", "::", "rng"],
    &["rand", "::", "random"],
    &["iroh", "::", "SecretKey", "::", "generate"],
];

/// The files that may search a text for words. Each reads a released format, or the text of another program.
const TEXT_BORDERS: [&str; 7] = [
    "discovery/rendezvous/lan/daemons.rs",
    "groups/src/proto/timers.rs",
    "groups/src/schema/settings.rs",
    "network/values.rs",
    "outbox/message.rs",
    "schema/format.rs",
    "transport/iroh.rs",
];

/// The number of files in the largest import cycle. This number may only fall.
const LARGEST_CYCLE: usize = 11;
const MAX_FN_LINES: usize = 100;

/// Folders that the rules apply to. The compile-fail tests are exempt.
const SOURCES: [&str; 5] = ["mosaik", "mosaik-macros", "examples", "tests", "ui-tests"];
const EXEMPT: &str = "ui-tests/fail";

/// Lints that the workspace must enable.
const LINTS: [&str; 5] = [
    "unsafe_code = \"forbid\"",
    "missing_docs = \"warn\"",
    "missing_debug_implementations = \"warn\"",
    "unreachable_pub = \"warn\"",
    "unused_qualifications = \"warn\"",
];

/// The only package source allowed in `Cargo.lock`.
const REGISTRY: &str = "registry+https://github.com/rust-lang/crates.io-index";

#[test]
fn every_file_has_module_docs() {
    let mut wrong = Violations::new("open the file with a `//!` line that says what it is for");
    for file in rust_files(&SOURCES) {
        if !read(&file).starts_with("//!") {
            wrong.add(&file, 1, "no documentation");
        }
    }
    wrong.check();
}

#[test]
fn modules_use_only_lower_layers() {
    let exports = root_exports();
    let mut wrong = Violations::new("see the dependency direction in ARCHITECTURE.md");
    for file in rust_files(&LIBRARY) {
        let module = module_path(&file);
        let [own_crate, top, ..] = &module[..] else {
            continue;
        };
        // A test may start whole nodes.
        if module.iter().any(|part| part == "tests") {
            continue;
        }
        let Some((_, direction)) = DIRECTION.iter().find(|(name, _)| name == own_crate) else {
            continue;
        };
        let allowed = match direction.iter().find(|(name, _)| name == top) {
            Some((_, allowed)) => *allowed,
            None if COMMON.contains(&top.as_str()) => "",
            None if top == "bin" => continue,
            None => {
                wrong.add(&file, 1, "this module is not listed in `DIRECTION`");
                continue;
            }
        };
        for used in paths(&shipped(&read(&file)), &module) {
            let Target::Crate(path) = &used.target else {
                continue;
            };
            let mut path = &path[..];
            if let [root, name, ..] = path
                && root == "mosaik"
                && let Some(origin) = exports.get(name)
            {
                path = origin;
            }
            let is_fine = match path {
                [root, ..] if root != own_crate => true,
                [_, target, ..] => {
                    let mut allowed = allowed.split(' ').chain(COMMON);
                    target == top || allowed.any(|name| name == target)
                }
                _ => false,
            };
            if !is_fine {
                wrong.add(&file, used.line, &format!("`{top}` must not use `{used}`"));
            }
        }
    }
    wrong.check();
}

#[test]
fn folders_of_groups_use_only_lower_folders() {
    check_layers("mosaik_groups", &GROUP_LAYERS);
}

#[test]
fn groups_name_no_higher_layer() {
    let mut wrong = Violations::new(
        "add a hook in the words of `groups`; see `mosaik/groups/src/common/hooks.rs`",
    );
    let mut unused = BTreeSet::from(RELEASED_WORDS);
    for file in rust_files(&["mosaik/groups/src", "mosaik/src/groups"]) {
        if module_path(&file)
            .iter()
            .any(|part| part.ends_with("tests"))
        {
            continue;
        }
        let source = read(&file);
        let lines = source.lines().take_while(|line| *line != "mod tests {");
        for (at, line) in lines.enumerate() {
            // A comment may give a layer as an example.
            if line.trim_start().starts_with("//") {
                continue;
            }
            let text = line.replace("Hasher::new_keyed", "").to_lowercase();
            let Some(word) = HIGHER_WORDS.iter().find(|word| text.contains(**word)) else {
                continue;
            };
            match RELEASED_WORDS
                .iter()
                .find(|(path, part)| file.ends_with(path) && line.contains(part))
            {
                Some(released) => _ = unused.remove(released),
                None => wrong.add(&file, at + 1, &format!("`{word}`")),
            }
        }
    }
    wrong.check();
    assert!(
        unused.is_empty(),
        "remove from `RELEASED_WORDS`: {unused:?}"
    );
}

#[test]
fn parts_of_streams_use_only_lower_parts() {
    check_layers("mosaik_streams", &STREAM_LAYERS);
}

/// Checks that no file of the crate `module` imports from a higher row of `layers`.
#[track_caller]
fn check_layers(module: &str, layers: &[&str]) {
    let row = |path: &[String]| {
        let [top, part, ..] = path else { return None };
        let has = |row: &&str| top == module && row.split(' ').any(|it| it == part);
        layers.iter().position(has)
    };
    let mut wrong = Violations::new("see the layers of this module in ARCHITECTURE.md");
    for (file, used) in cycles::import_graph(&shipped_files()) {
        let path = PathBuf::from(file.join("::"));
        if file.len() < 2 || file[0] != module || file.iter().any(|it| it == "tests") {
            continue;
        }
        let own = row(&file).unwrap_or_else(|| panic!("{file:?} is in no layer of `{module}`"));
        for used in used {
            if row(&used).is_some_and(|it| it < own) {
                wrong.add(&path, 1, &format!("uses `{}`", used.join("::")));
            }
        }
    }
    wrong.check();
}

#[test]
fn handle_method_names_are_reserved() {
    let reserved = read(&root().join("mosaik-macros/src/group/method.rs"));
    let mut wrong = Violations::new("add the name to `RESERVED` in mosaik-macros");
    for (file, handle) in [
        ("mosaik/src/groups/api/group.rs", "impl<M> Group<M> {"),
        (
            "mosaik/src/groups/api/group_client.rs",
            "impl<M> GroupClient<M> {",
        ),
    ] {
        let file = root().join(file);
        let source = read(&file);
        let (_, common) = source.split_once(handle).expect("the handle's impl block");
        let mut methods = 0;
        for (at, line) in common.lines().enumerate() {
            let public = line.strip_prefix("    pub fn ");
            let Some(rest) = public.or(line.strip_prefix("    pub async fn ")) else {
                continue;
            };
            let name = rest.split(['(', '<']).next().unwrap_or_default();
            methods += 1;
            if !reserved.contains(&format!("\"{name}\",")) {
                wrong.add(&file, at, &format!("`{name}` is not reserved"));
            }
        }
        assert!(methods > 8, "{methods} methods found");
    }
    wrong.check();
}

/// The dispatcher of queues decides on the replicated state, and shares the plain types of jobs. None of these does I/O.
const QUEUE_PROTO_PATHS: [&str; 10] = [
    "mosaik::topics::state",
    "mosaik::groups::Ctx",
    "mosaik_streams::AbandonReason",
    "mosaik_streams::Blame",
    "mosaik_streams::Key",
    "mosaik_streams::Outcome",
    "mosaik_streams::Standing",
    "mosaik_streams::Suspicion",
    "mosaik_streams::Terms",
    "mosaik_streams::retry_delay",
];

#[test]
fn protos_have_no_io_or_clock() {
    let crates = dependencies();
    let mut wrong = Violations::new("keep clocks, tasks, sockets and other modules out of `proto`");
    for file in rust_files(&LIBRARY) {
        let module = module_path(&file);
        // These crates hold several subsystems.
        let depth = if ["mosaik", "mosaik_net"].contains(&module[0].as_str()) {
            2
        } else {
            1
        };
        if module.get(depth).is_none_or(|part| part != "proto") {
            continue;
        }
        let tokens = shipped(&read(&file));
        for token in &tokens {
            if PROTO_WORDS.contains(&token.text.as_str()) {
                wrong.add(&file, token.line, &format!("`{}`", token.text));
            }
        }
        for used in paths(&tokens, &module) {
            let fine = match &used.target {
                Target::Crate(path) => {
                    let text = path.join("::");
                    let is_of_base =
                        |name: &&str| text.starts_with(&format!("mosaik_base::{name}"));
                    let is_of_queues = module[1] == "topics"
                        && QUEUE_PROTO_PATHS
                            .iter()
                            .any(|allowed| text.starts_with(allowed));
                    // This plain enum is part of a message of services, and groups use it too.
                    let is_outcome = is_of_base(&"status::Outcome");
                    PROTO_MODULES.iter().any(is_of_base)
                        || is_outcome
                        || path.starts_with(&module[..=depth])
                        || is_of_queues
                }
                Target::Other(root) => {
                    !crates.contains(root) || PROTO_CRATES.contains(&root.as_str())
                }
            };
            if !fine {
                wrong.add(&file, used.line, &format!("uses `{used}`"));
            }
        }
    }
    wrong.check();
}

#[test]
fn largest_import_cycle_does_not_grow() {
    let cycle = cycles::largest_cycle(&shipped_files());
    assert_eq!(
        cycle.len(),
        LARGEST_CYCLE,
        "cut an import if the cycle grew, or lower the constant if it shrank: {cycle:#?}"
    );
}

#[test]
fn functions_stay_small() {
    let mut wrong = Violations::new("split it by concern");
    for file in rust_files(&SOURCES) {
        let source = read(&file);
        // Test scenarios are exempt from the function length limit.
        let stories = ["tests/end-to-end/tests", "tests/simulations"];
        if stories.iter().any(|dir| file.starts_with(root().join(dir))) {
            continue;
        }
        for (name, line, lines) in functions(&shipped(&source)) {
            if lines > MAX_FN_LINES {
                let what = format!("`fn {name}` has {lines} lines, at most {MAX_FN_LINES}");
                wrong.add(&file, line, &what);
            }
        }
    }
    wrong.check();
}

#[test]
fn only_borders_search_sentences() {
    let searches = [
        "contains",
        "starts_with",
        "ends_with",
        "strip_prefix",
        "strip_suffix",
        "split_once",
    ];
    let mut wrong = Violations::new("decide on an enum or a field, or see `TEXT_BORDERS`");
    for file in rust_files(&LIBRARY) {
        let is_test = module_path(&file)
            .iter()
            .any(|part| part.ends_with("tests"));
        if is_test || TEXT_BORDERS.iter().any(|border| file.ends_with(border)) {
            continue;
        }
        let source = read(&file);
        let lines: Vec<_> = source.lines().collect();
        for token in shipped(&source)
            .iter()
            .filter(|token| searches.contains(&token.text.as_str()))
        {
            let line = lines[token.line - 1].replace("&format!(", "");
            let Some((_, rest)) = line.split_once(&format!(".{}(\"", token.text)) else {
                continue;
            };
            let pattern = rest.split('"').next().unwrap_or_default();
            if pattern.contains([' ', '`']) && pattern.contains(char::is_alphabetic) {
                wrong.add(&file, token.line, &format!("searches for {pattern:?}"));
            }
        }
    }
    wrong.check();
}

#[test]
fn no_name_is_formatted_into_a_command() {
    let mut wrong =
        Violations::new("call `suggest` with a literal template, which quotes the names");
    for file in rust_files(&LIBRARY) {
        if file.ends_with("status/suggestion.rs") || file.ends_with("cli/suggestion_tests.rs") {
            continue;
        }
        let source = read(&file);
        for opening in ["`mosaik ", "\"mosaik ", "run mosaik ", " suggest("] {
            for (at, _) in source.match_indices(opening) {
                let rest = &source[at + opening.len()..];
                let words = rest.split(['`', '"']).next().unwrap_or_default();
                let is_wrong = match opening {
                    " suggest(" => !words.trim().is_empty(),
                    // A command that ends with a space is continued by other code.
                    _ => words.contains('{') || words.ends_with(' '),
                };
                let before = &source[..=at];
                let line = before.lines().last().unwrap_or_default();
                if is_wrong && !line.trim_start().starts_with("//") {
                    wrong.add(&file, before.lines().count(), words);
                }
            }
        }
    }
    wrong.check();
}

#[test]
fn every_channel_is_bounded() {
    let mut wrong = Violations::new("give the channel a named, documented bound");
    for file in rust_files(&["mosaik", "mosaik-macros", "examples"]) {
        for token in tokens(&code(&read(&file))) {
            if token.text.starts_with("unbounded") {
                wrong.add(&file, token.line, &format!("`{}`", token.text));
            }
        }
    }
    wrong.check();
}

/// An unbiased `select!` picks among ready branches with randomness that the simulation seed does
/// not control. The CLI is exempt because it is not simulated.
#[test]
fn every_select_is_biased() {
    let mut wrong = Violations::new("write `biased;` and put the rarely ready branches first");
    for file in rust_files(&LIBRARY) {
        if file.starts_with(root().join("mosaik/src/cli")) {
            continue;
        }
        for window in tokens(&code(&read(&file))).windows(4) {
            let text = |n: usize| window[n].text.as_str();
            if text(0) == "select" && text(1) == "!" && text(3) != "biased" {
                wrong.add(&file, window[0].line, "`select!` without `biased`");
            }
        }
    }
    wrong.check();
}

#[test]
fn randomness_comes_from_the_os() {
    let mut wrong = Violations::new("draw through `rt`, or from `rand::rngs::SysRng`");
    for file in rust_files(&LIBRARY) {
        let tokens = shipped(&read(&file));
        for generator in COPIED_GENERATORS {
            for window in tokens.windows(generator.len()) {
                let words = window.iter().map(|token| token.text.as_str());
                if words.eq(generator.iter().copied()) {
                    wrong.add(&file, window[0].line, &format!("`{}`", generator.concat()));
                }
            }
        }
    }
    wrong.check();
}

#[test]
fn files_mention_no_local_paths() {
    // Each word is split so that this file does not match.
    let words = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("shared", "/design"),
        concat!("bash", "_jobs"),
        concat!("index.", "crates.io"),
        concat!("static.", "crates.io"),
    ];
    let mut wrong = Violations::new("remove the reference to your local environment");
    for file in tracked() {
        // Skip deleted and binary files.
        let Ok(text) = fs::read_to_string(&file) else {
            continue;
        };
        for (n, line) in text.lines().enumerate() {
            for word in words.iter().filter(|word| line.contains(**word)) {
                wrong.add(&file, n + 1, &format!("mentions `{word}`"));
            }
            let source = line.strip_prefix("source = ").map(|s| s.trim_matches('"'));
            if file.ends_with("Cargo.lock") && source.is_some_and(|source| source != REGISTRY) {
                wrong.add(&file, n + 1, "does not come from the default registry");
            }
        }
    }
    wrong.check();
}

#[test]
fn every_crate_uses_workspace_lints() {
    let mut wrong = Violations::new("keep the workspace's lints");
    let workspace = root().join("Cargo.toml");
    let text = read(&workspace);
    for lint in LINTS.iter().filter(|lint| !text.contains(**lint)) {
        wrong.add(&workspace, 1, &format!("`{lint}` is missing"));
    }
    let lower = LIBRARY
        .iter()
        .filter_map(|folder| folder.strip_suffix("/src"));
    for member in SOURCES.into_iter().chain(lower) {
        let manifest = root().join(member).join("Cargo.toml");
        if !section(&read(&manifest), "lints").contains(&"workspace = true".into()) {
            wrong.add(&manifest, 1, "no `[lints] workspace = true`");
        }
    }
    wrong.check();
}

#[test]
fn every_feature_is_documented() {
    let lib = root().join("mosaik/src/lib.rs");
    let docs: Vec<_> = read(&lib)
        .lines()
        .filter(|line| line.starts_with("//!"))
        .map(ToOwned::to_owned)
        .collect();
    let mut wrong = Violations::new("say under `# Features` what the feature is for");
    let manifest = read(&root().join("mosaik/Cargo.toml"));
    for line in section(&manifest, "features") {
        let Some((feature, _)) = line.split_once('=') else {
            continue;
        };
        let quoted = format!("`{}`", feature.trim());
        if feature.trim() != "default" && !docs.iter().any(|line| line.contains(&quoted)) {
            wrong.add(&lib, 1, &format!("the feature {quoted} is not documented"));
        }
    }
    wrong.check();
}

#[test]
fn book_pages_are_listed_and_compiled() {
    let summary = read(&root().join("book/src/SUMMARY.md"));
    let doctests = ["examples", "tests"].map(|name| read(&root().join(name).join("src/lib.rs")));
    let mut wrong = Violations::new("list the page in SUMMARY.md, include it in examples or tests");
    for page in files_below(&root().join("book/src"), "md") {
        let name = page.file_name().and_then(|name| name.to_str());
        let name = name.unwrap_or_default();
        if name == "SUMMARY.md" {
            continue;
        }
        if !summary.contains(&format!("({name})")) {
            wrong.add(&page, 1, "not in SUMMARY.md");
        }
        let included = format!("book/src/{name}");
        if !doctests.iter().any(|file| file.contains(&included)) {
            wrong.add(&page, 1, "its examples are not compiled");
        }
    }
    wrong.check();
}

/// Collects rule violations so that one test failure reports all of them.
struct Violations {
    remedy: &'static str,
    text: String,
}

impl Violations {
    fn new(remedy: &'static str) -> Self {
        Self {
            remedy,
            text: String::new(),
        }
    }

    fn add(&mut self, file: &Path, line: usize, what: &str) {
        let file = file.strip_prefix(root()).unwrap_or(file).display();
        writeln!(self.text, "  {file}:{line}: {what}").expect("writing to a string succeeds");
    }

    #[track_caller]
    fn check(self) {
        assert!(self.text.is_empty(), "{}:\n{}", self.remedy, self.text);
    }
}

/// The workspace root.
fn root() -> PathBuf {
    let member = Path::new(env!("CARGO_MANIFEST_DIR"));
    member
        .ancestors()
        .nth(2)
        .expect("a member is in a workspace")
        .into()
}

#[track_caller]
fn read(path: &Path) -> String {
    fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

/// The tokens of each module of the library, without its tests.
fn shipped_files() -> BTreeMap<Vec<String>, Vec<scanner::Token>> {
    let files = rust_files(&LIBRARY).into_iter();
    files
        .map(|file| (module_path(&file), shipped(&read(&file))))
        .collect()
}

/// The `.rs` files in `folders`, excluding `EXEMPT`.
fn rust_files(folders: &[&str]) -> Vec<PathBuf> {
    let exempt = root().join(EXEMPT);
    let files = folders
        .iter()
        .flat_map(|folder| files_below(&root().join(folder), "rs"));
    let files: Vec<_> = files.filter(|file| !file.starts_with(&exempt)).collect();
    assert!(!files.is_empty(), "no sources in {folders:?}");
    files
}

/// Recursively lists the files with `extension`, sorted by path.
fn files_below(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        let items = fs::read_dir(&folder)
            .unwrap_or_else(|error| panic!("cannot read {}: {error}", folder.display()));
        for item in items {
            let path = item.expect("a folder can be listed").path();
            if path.is_dir() {
                if !path.ends_with("target") {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|e| e == extension) {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

/// All files that are, or would be, under version control.
fn tracked() -> Vec<PathBuf> {
    let listed = Command::new("git")
        .args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ])
        .current_dir(root())
        .output();
    let listed = listed.ok().filter(|output| output.status.success());
    match listed {
        Some(output) => String::from_utf8_lossy(&output.stdout)
            .split_terminator('\0')
            .map(|name| root().join(name))
            .collect(),
        // A tree without git, such as an unpacked archive.
        None => ["rs", "toml", "md", "lock", "stderr"]
            .iter()
            .flat_map(|extension| files_below(&root(), extension))
            .collect(),
    }
}

/// The lines of a section of a manifest.
fn section(manifest: &str, name: &str) -> Vec<String> {
    let header = format!("[{name}]");
    let lines = manifest.lines().skip_while(|line| line.trim() != header);
    let lines = lines.skip(1).take_while(|line| !line.starts_with('['));
    lines.map(|line| line.trim().to_owned()).collect()
}

/// The dependencies of the library's crates, with `-` replaced by `_`.
fn dependencies() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for folder in LIBRARY {
        let manifest = read(&root().join(folder).with_file_name("Cargo.toml"));
        for line in section(&manifest, "dependencies") {
            names.extend(
                line.split(['.', ' ', '='])
                    .next()
                    .map(|name| name.replace('-', "_")),
            );
        }
    }
    names
}

/// Maps each name that the root of `mosaik` exports to the path of that item.
fn root_exports() -> BTreeMap<String, Vec<String>> {
    let lib = shipped(&read(&root().join("mosaik/src/lib.rs")));
    let mut exports = BTreeMap::new();
    for (mut path, _) in cycles::used_paths(&lib) {
        let name = path.last().expect("a path has a name").clone();
        if !path[0].starts_with("mosaik_") && path.len() > 1 {
            path.insert(0, "mosaik".into());
        }
        exports.insert(name, path);
    }
    exports
}

/// The module of a file of the library. It begins with the name of the crate.
fn module_path(file: &Path) -> Vec<String> {
    let mut folders = LIBRARY.into_iter();
    let (folder, below) = folders
        .find_map(|folder| Some((folder, file.strip_prefix(root().join(folder)).ok()?)))
        .expect("a file of the library");
    let mut parts = vec![folder.trim_end_matches("/src").replace('/', "_")];
    for part in &below.with_extension("") {
        parts.push(part.to_string_lossy().into_owned());
    }
    if parts
        .last()
        .is_some_and(|last| last == "mod" || last == "lib")
    {
        parts.pop();
    }
    parts
}
