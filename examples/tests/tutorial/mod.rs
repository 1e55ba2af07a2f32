//! Runs the commands on the tutorial's page, and compares their output with the page.

#[expect(dead_code, reason = "only the program's unit test runs here")]
#[path = "../../examples/tutorial/outbox.rs"]
mod outbox;

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, sync_channel},
    time::{Duration, Instant},
};

use crate::{Running, example, listing};

const PAGE: &str = include_str!("../../../book/src/tutorial.md");
const DEADLINE: Duration = Duration::from_secs(60);

#[test]
fn step_1_matches_page() {
    Reader::new().follow("1", include_str!("../../examples/tutorial/stream.rs"));
}

#[test]
fn step_2_matches_page() {
    Reader::new().follow("2", include_str!("../../examples/tutorial/service.rs"));
}

#[test]
#[ignore = "long"]
fn steps_3_and_4_match_page() {
    Reader::new().follow("3", include_str!("../../examples/tutorial/group.rs"));
}

#[test]
#[ignore = "long"]
fn steps_5_to_7_match_page() {
    let mut reader = Reader::new();
    reader.follow("5", include_str!("../../examples/tutorial/outbox.rs"));
    reader.follow("6", include_str!("../../examples/tutorial_release.rs"));
}

/// The terminals of one reader.
struct Reader {
    step: &'static str,
    /// By command line.
    servers: BTreeMap<&'static str, Terminal>,
    /// With the lines that it must have printed by the end.
    watcher: Option<(Terminal, Vec<String>)>,
    /// The leader's name in the last status.
    leader: String,
    folder: tempfile::TempDir,
}

impl Reader {
    fn new() -> Self {
        Self {
            step: "",
            servers: BTreeMap::new(),
            watcher: None,
            leader: String::new(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Finds a program on the page, and runs all commands between that listing and the next.
    fn follow(&mut self, step: &'static str, source: &str) {
        self.step = step;
        let program = listing(source);
        let text = PAGE
            .split("```rust,ignore\n")
            .find_map(|it| it.strip_prefix(&program));
        let blocks = text
            .expect("the page lists this program")
            .split("```")
            .filter_map(|it| it.strip_prefix("console"));
        for entry in blocks.flat_map(|it| it.split("\n$ ").skip(1)) {
            let mut lines = entry.lines().filter(|it| *it != "[…]");
            self.enter(lines.next().unwrap(), lines.map(masked).collect());
        }
        if let Some((watcher, expected)) = &self.watcher {
            assert_eq!(watcher.read(expected.len()), *expected);
        }
    }

    fn enter(&mut self, line: &'static str, expected: Vec<String>) {
        match Vec::from_iter(line.split(' '))[..] {
            [.., "serve"] => {
                if let Some(earlier) = self.servers.remove(line) {
                    earlier.interrupt();
                }
                let server = self.start(line);
                assert_eq!(server.read(expected.len()), expected, "{line}");
                self.servers.insert(line, server);
            }
            [.., "watch"] => self.watcher = Some((self.start(line), expected)),
            ["cargo", "run", ..] | ["mosaik", "group", ..] => self.run_to_end(line, &expected),
            ["mosaik", "status", ..] => self.await_status(line, &expected),
            ["kill", "-9", _] => {
                let name = format!("MOSAIK_NAME={} ", self.leader);
                self.servers.retain(|line, _| !line.starts_with(&name));
            }
            // Each test begins with an empty folder.
            ["rm", "-r", "data"] => {}
            ["cargo", "test"] => {
                let mut test = Command::new(std::env::current_exe().unwrap());
                let module = "tutorial::outbox::";
                let printed = Terminal::start(test.arg(module)).read(usize::MAX);
                assert!(
                    printed
                        .iter()
                        .any(|it| expected == [it.replace(module, "")]),
                    "{printed:#?}"
                );
            }
            _ => panic!("the test cannot run `{line}`"),
        }
    }

    /// Runs a command that ends by itself. It must fail if, and only if, the page shows an error.
    fn run_to_end(&self, line: &str, expected: &[String]) {
        let terminal = Terminal::start(self.command(line).stderr(Stdio::piped()));
        let mut printed = terminal.read(usize::MAX);
        let output = terminal.process.output();
        let errors = String::from_utf8_lossy(&output.stderr);
        let must_fail = expected.iter().any(|it| it.starts_with("Error:"));
        assert_eq!(output.status.success(), !must_fail, "{line}: {errors}");
        // Errors and the notes of `mosaik` go to the standard error. The page shows only the last line.
        if must_fail || line.starts_with("mosaik") {
            printed.extend(errors.lines().last().map(masked));
        }
        assert_eq!(printed, expected, "{line}");
    }

    /// Repeats the command until it prints the lines and no fault, because a test types faster than nodes notice a death.
    fn await_status(&mut self, line: &str, expected: &[String]) {
        let began = Instant::now();
        loop {
            let printed = Vec::from_iter(self.start(line).lines());
            let mut lines = printed.iter().map(|it| masked(it));
            let has_fault = printed.iter().any(|it| it.starts_with("fault"));
            if !has_fault && expected.iter().all(|wanted| lines.any(|it| it == *wanted)) {
                let row = printed.iter().find(|it| it.starts_with("monday")).unwrap();
                self.leader = row.split_whitespace().nth(2).unwrap().into();
                return;
            }
            assert!(
                began.elapsed() < DEADLINE,
                "no {expected:#?} in {printed:#?}"
            );
        }
    }

    fn start(&self, line: &str) -> Terminal {
        Terminal::start(&mut self.command(line))
    }

    fn command(&self, line: &str) -> Command {
        let (step, (variables, arguments)) = match line.strip_prefix("mosaik ") {
            Some(arguments) => ("mosaik", ("", arguments)),
            None => (self.step, line.split_once("cargo run -q -- ").unwrap()),
        };
        let mut command = match step {
            "6" => example("tutorial_release"),
            _ => example("tutorial"),
        };
        command
            .args(arguments.split(' '))
            .current_dir(&self.folder)
            .env_clear();
        // Nodes meet through this folder, so the steps stay apart.
        command.env("XDG_RUNTIME_DIR", self.folder.path());
        command.envs([("STEP", step), ("MOSAIK_BIND", "127.0.0.1:0")]);
        command.envs(variables.split(' ').filter_map(|it| it.split_once('=')));
        if step == "mosaik" {
            command.args(["--bind", "127.0.0.1:0"]);
        }
        command
    }
}

struct Terminal {
    process: Running,
    printed: Receiver<String>,
}

impl Terminal {
    fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .spawn()
            .expect("the example should be built");
        let mut lines = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok);
        let (sender, printed) = sync_channel(256);
        std::thread::spawn(move || lines.try_for_each(|line| sender.send(line)));
        Self {
            process: Running(Some(child)),
            printed,
        }
    }

    /// Presses Ctrl-C, and waits for the process to end.
    fn interrupt(self) {
        let id = self.process.0.as_ref().unwrap().id();
        let kill = format!("kill -INT {id}");
        let sent = Command::new("sh").args(["-c", &kill]).status();
        assert!(sent.unwrap().success());
        self.lines().for_each(drop);
        assert!(self.process.output().status.success());
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        std::iter::from_fn(|| match self.printed.recv_timeout(DEADLINE) {
            Err(RecvTimeoutError::Timeout) => panic!("no output within {DEADLINE:?}"),
            line => line.ok(),
        })
    }

    fn read(&self, most: usize) -> Vec<String> {
        self.lines().take(most).map(|it| masked(&it)).collect()
    }
}

/// Removes the parts that differ between runs: process ids, the choice of a server, and the counters of a group.
fn masked(line: &str) -> String {
    let words = line
        .split_whitespace()
        .map(|word| match word.split('#').next() {
            Some("a" | "b" | "c") => "SERVER",
            _ => word,
        });
    let kept = match line.split(' ').next() {
        Some("serving") => 3,
        Some("monday") => 7,
        // The number of problems depends on the machine, whose disk may be nearly full.
        Some("3") => 4,
        Some("mosaik:") if line.contains("caught up") => 10,
        _ => usize::MAX,
    };
    Vec::from_iter(words.take(kept)).join(" ")
}
