//! The log of real processes, with the default subscriber of `tracing`.

use std::{
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use mosaik_tests::{Child, unique};

/// Each process takes part in two groups.
const MAX_LINES: usize = 2 * 20;

/// Waits for a condition on the files that other processes write.
fn until(holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "the lines were not logged");
        thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn restarts_log_no_warning_and_a_crash_logs_one() {
    let (dir, network) = (tempfile::tempdir().unwrap(), unique("log"));
    let log = |n: usize| dir.path().join(format!("{n}.log"));
    let mut tickets = vec![String::new(); 3];
    let mut start = |n: usize| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_member"));
        command
            .arg(&network)
            .arg(dir.path().join(n.to_string()))
            .arg("3");
        tickets[n].clear();
        command.args(tickets.iter().filter(|it| !it.is_empty()));
        command.env("MEMBER_LOG", log(n));
        let child = Child::command(command);
        tickets[n] = child.expect("ticket ").replace("ticket ", "");
        child
    };
    let mut members = [0, 1, 2].map(&mut start);
    for member in &members {
        member.expect("online ");
    }
    for (n, member) in members.iter_mut().enumerate() {
        member.tell("add 1");
        member.expect("counted");
        member.tell("stop");
        member.expect("stopped");
        assert_eq!(member.line(), None);
        *member = start(n);
        member.expect("online ");
    }
    for n in 0..3 {
        let text = fs::read_to_string(log(n)).unwrap();
        assert!((2..=MAX_LINES).contains(&text.lines().count()), "{text}");
        assert!(text.lines().all(|line| line.contains(" INFO ")), "{text}");
    }
    members[2].kill();
    let lines = |n: usize, words: &str| {
        let text = fs::read_to_string(log(n)).unwrap();
        text.lines().filter(|line| line.contains(words)).count()
    };
    until(|| lines(0, "a voter is missing") >= 2 && lines(1, "a voter is missing") >= 2);
    members[2] = start(2);
    until(|| lines(0, "the voter is back") == 2 && lines(1, "the voter is back") == 2);
    for n in 0..2 {
        let text = fs::read_to_string(log(n)).unwrap();
        assert_eq!(lines(n, " INFO ") + 2, text.lines().count(), "{text}");
    }
}
