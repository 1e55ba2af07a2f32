//! What the dependencies log about real sockets and files, with the default subscriber of `tracing`.
//!
//! The lines of mosaik and of Raft depend on timing, so the simulation `groups::health::log` checks them.

use std::fs;

use mosaik_tests::Wait;

use crate::groups::cluster::Cluster;

/// The number of lines that the dependencies may log for one member.
const MAX_LINES: usize = 40;

const WAIT: Wait = Wait::secs(60).every_millis(50);

#[test]
#[ignore = "long"]
fn dependencies_do_not_warn_about_restarts_or_a_crash() {
    let mut cluster = Cluster::durable("log").with_three("member");
    let logs = [0, 1, 2].map(|n| cluster.log(n));
    for n in 0..3 {
        cluster.member(n).child.tell("add 1");
        cluster.member(n).child.expect("counted");
        assert_eq!(cluster.stop(n).line(), None);
        cluster.start(n, "member");
        cluster.member(n).child.expect("online");
    }

    let counts = |words: &str| {
        [0, 1].map(|n| {
            let text = fs::read_to_string(&logs[n]).unwrap();
            text.matches(words).count()
        })
    };
    // Each survivor reports the voter once for each of its two groups.
    let has_grown = |words: &str, before: [usize; 2]| {
        let now = counts(words);
        now[0] >= before[0] + 2 && now[1] >= before[1] + 2
    };
    let missing = counts("a voter is missing");
    let back = counts("the voter is back");
    cluster.kill(2);
    WAIT.block_until(&|| has_grown("a voter is missing", missing));
    cluster.start(2, "member");
    WAIT.block_until(&|| has_grown("the voter is back", back));

    for log in &logs {
        let text = fs::read_to_string(log).unwrap();
        let own_targets = [" mosaik::", " mosaik_", " openraft::"];
        let is_foreign = |line: &&str| !own_targets.iter().any(|target| line.contains(target));
        let foreign: Vec<&str> = text.lines().filter(is_foreign).collect();
        assert!(foreign.len() <= MAX_LINES, "{text}");
        assert!(foreign.iter().all(|line| line.contains(" INFO ")), "{text}");
    }
}
