//! The log lines about voters that come and go.

use super::*;
use crate::insight::reasons::capture;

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
