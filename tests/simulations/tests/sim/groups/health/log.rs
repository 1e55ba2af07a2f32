//! The log lines about voters that come and go.

use mosaik_tests::{machines::Ledger, simulate, until};

use super::*;
use crate::log::capture;

const MISSING: &str = "a voter is missing";

impl Handles {
    pub(super) async fn restart(&mut self, at: usize) {
        self.hosts[at].crash().await;
        self.hosts[at].restart().await;
        self.fleet.nodes[at] = self.start(at).await;
        self.voters[at] = counter(&self.nodes[at]).join();
        within(self.voters[at].when().online()).await;
    }
}

#[test]
#[ignore = "long"]
fn each_member_warns_once_about_a_crashed_voter() {
    for seconds in [0, 40] {
        capture(|log| {
            with_handles(1, 3, async |mut site| {
                site.hosts[1].crash().await;
                site.check_for(seconds, "led", || site.voters[0].is_leader())
                    .await;
                site.restart(1).await;
                site.until("back", || log.lines("the voter is back").len() == 2)
                    .await;
                let warnings = log.warnings("");
                assert_eq!(warnings.len(), 2, "{warnings:#?}");
                let words = [MISSING, "counter", &site.name(1)];
                assert!(
                    warnings
                        .iter()
                        .all(|it| words.iter().all(|word| it.contains(word)))
                );
                // The simulator drops the Raft of a crashed host, which logs one line.
                assert!(log.lines("openraft").len() <= 1);
            });
        });
    }
}

#[test]
#[ignore = "long"]
fn shutdown_warns_only_if_it_lasts_or_costs_the_quorum() {
    capture(|log| {
        with_handles(1, 3, async |site| {
            site.nodes[1].shutdown().await;
            site.check_for(28, "silent", || log.warnings("").is_empty())
                .await;
            site.until("warned", || log.warnings(MISSING).len() == 2)
                .await;
            site.nodes[2].shutdown().await;
            assert_eq!(log.warnings("without a quorum").len(), 1);
        });
    });
}

#[test]
#[ignore = "long"]
fn restarts_log_no_warning_and_a_crash_logs_one() {
    /// Each node takes part in two groups.
    const MAX_LINES: usize = 2 * 20;

    let join = async |node: Network| {
        let counter = counter(&node).join();
        let ledger = node.groups().builder::<Ledger>("ledger").founders(3).join();
        within(counter.when().online()).await;
        within(ledger.when().online()).await;
        (node, counter, ledger)
    };
    capture(|log| {
        simulate(1, 3, async |fleet| {
            let mut members = join_all(fleet.nodes.iter().cloned().map(&join)).await;
            for (at, member) in members.iter_mut().enumerate() {
                let (node, counter, _) = &*member;
                within(counter.execute(1)).await.unwrap();
                within(node.shutdown()).await;
                *member = join(fleet.start(at).await).await;
            }
            // The three nodes share this log.
            let lines = log.lines("");
            assert!(
                lines.iter().all(|line| line.contains(" INFO ")),
                "{lines:#?}"
            );
            assert!(lines.len() <= 3 * MAX_LINES, "{lines:#?}");
            for host in &fleet.hosts {
                let span = format!("peer={}}}", host.peer().short());
                assert!(log.lines(&span).len() >= 2, "{lines:#?}");
            }

            // Each of the two survivors logs one warning and one return for each of its two groups.
            fleet.hosts[2].kill().await;
            until(|| log.warnings(MISSING).len() == 4).await;
            members[2] = join(fleet.start(2).await).await;
            until(|| log.lines("the voter is back").len() == 4).await;
            let mut lines = log.lines("");
            // The simulator drops the two Rafts of the killed host, and each may log one line.
            assert!(log.lines("openraft").len() <= 2, "{lines:#?}");
            lines.retain(|line| !line.contains(" INFO ") && !line.contains("openraft"));
            assert_eq!(lines.len(), 4, "{lines:#?}");
            for group in ["counter", "ledger"] {
                let of_group = lines.iter().filter(|line| line.contains(group));
                assert_eq!(of_group.count(), 2, "{lines:#?}");
            }
        });
    });
}
