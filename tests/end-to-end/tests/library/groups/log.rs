//! The log of real processes, with the default subscriber of `tracing`.

use std::fs;

use mosaik_tests::Wait;

use crate::groups::cluster::Cluster;

/// Each process takes part in two groups.
const MAX_LINES: usize = 2 * 20;

const WAIT: Wait = Wait::secs(60).every_millis(50);

#[test]
#[ignore = "long"]
fn restarts_log_no_warning_and_a_crash_logs_one() {
    let mut cluster = Cluster::durable("log").with_three("member");
    let logs = [0, 1, 2].map(|n| cluster.log(n));
    let log = |n: usize| &logs[n];
    for n in 0..3 {
        cluster.member(n).child.tell("add 1");
        cluster.member(n).child.expect("counted");
        assert_eq!(cluster.stop(n).line(), None);
        cluster.start(n, "member");
        cluster.member(n).child.expect("online");
    }
    for n in 0..3 {
        let text = fs::read_to_string(log(n)).unwrap();
        assert!((2..=MAX_LINES).contains(&text.lines().count()), "{text}");
        assert!(text.lines().all(|line| line.contains(" INFO ")), "{text}");
    }
    cluster.kill(2);
    let lines = |n: usize, words: &str| {
        let text = fs::read_to_string(log(n)).unwrap();
        text.lines().filter(|line| line.contains(words)).count()
    };
    WAIT.block_until(&|| {
        lines(0, "a voter is missing") >= 2 && lines(1, "a voter is missing") >= 2
    });
    cluster.start(2, "member");
    WAIT.block_until(&|| lines(0, "the voter is back") == 2 && lines(1, "the voter is back") == 2);
    for n in 0..2 {
        let text = fs::read_to_string(log(n)).unwrap();
        assert_eq!(lines(n, " INFO ") + 2, text.lines().count(), "{text}");
    }
}
