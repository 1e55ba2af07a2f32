//! Decides when the word of other nodes suffices to declare a peer dead.
//!
//! If every node probed every suspect, one late keep-alive would cost the network a handshake for
//! each node. So in a large network only a few nodes probe, and each announces a *verdict* if its
//! probe fails. The others drop the peer once two different nodes agree, and the peer has had time
//! to refute them with a newer entry.

use std::{collections::BTreeMap, time::Duration};

use mosaik_base::id::PeerId;

use super::{Time, entry::Version, liveness::MAX_SUSPECTS};

/// How long a report is remembered if no further report follows.
const FORGET: Duration = Duration::from_secs(60);
/// How long an announced suspicion makes further announcements of it needless.
const ANNOUNCED: Duration = Duration::from_secs(2);

/// What other nodes have reported about the live peers.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    reports: BTreeMap<PeerId, Report>,
}

#[derive(Debug)]
struct Report {
    /// The version of the peer's entry that is in doubt.
    version: Version,
    /// The first announcement, from which the peer can have learned of the doubt.
    first_announced: Option<Time>,
    latest: Time,
    announced: Option<Time>,
    agreement: Agreement,
}

#[derive(Clone, Copy, Debug)]
enum Agreement {
    Suspected,
    OneVerdict(PeerId),
    /// The peer has `grace` from the first announcement on to refute.
    TwoVerdicts {
        grace: Duration,
    },
}

impl Verdicts {
    /// Records the announcement of a suspicion. Returns false if it repeats a recent announcement.
    pub(crate) fn on_suspicion(&mut self, now: Time, peer: PeerId, version: Version) -> bool {
        let Some(report) = self.report(now, peer, version) else {
            return true;
        };
        report.first_announced.get_or_insert(now);
        let is_news = report.announced.is_none_or(|at| now.since(at) >= ANNOUNCED);
        if is_news {
            report.announced = Some(now);
        }
        is_news
    }

    pub(crate) fn on_verdict(
        &mut self,
        now: Time,
        peer: PeerId,
        version: Version,
        by: PeerId,
        grace: Duration,
    ) {
        let Some(report) = self.report(now, peer, version) else {
            return;
        };
        report.agreement = match report.agreement {
            Agreement::Suspected => Agreement::OneVerdict(by),
            Agreement::OneVerdict(first) if first != by => Agreement::TwoVerdicts { grace },
            // An exchange, whose reports have a long grace, can overtake the announced verdicts.
            Agreement::TwoVerdicts { grace: earlier } => Agreement::TwoVerdicts {
                grace: grace.min(earlier),
            },
            unchanged => unchanged,
        };
    }

    pub(crate) fn has_two(&self, peer: &PeerId) -> bool {
        self.reports
            .get(peer)
            .is_some_and(|report| matches!(report.agreement, Agreement::TwoVerdicts { .. }))
    }

    /// Returns the peers that two nodes have found dead, and whose grace times `patience` has passed.
    pub(crate) fn confirmed(
        &self,
        now: Time,
        patience: u32,
    ) -> impl Iterator<Item = (PeerId, Version)> {
        self.reports
            .iter()
            .filter_map(move |(peer, report)| match report.agreement {
                Agreement::TwoVerdicts { grace }
                    if now.since(report.first_announced?) >= grace * patience =>
                {
                    Some((*peer, report.version))
                }
                _ => None,
            })
    }

    /// Forgets the reports about a peer that has proved to be alive, or is gone.
    pub(crate) fn forget(&mut self, peer: &PeerId) {
        self.reports.remove(peer);
    }

    pub(crate) fn sweep(&mut self, now: Time) {
        self.reports
            .retain(|_, report| now.since(report.latest) < FORGET);
    }

    fn report(&mut self, now: Time, peer: PeerId, version: Version) -> Option<&mut Report> {
        match self.reports.get(&peer) {
            Some(report) if report.version != version => self.forget(&peer),
            None if self.reports.len() >= MAX_SUSPECTS => return None,
            _ => {}
        }
        let report = self.reports.entry(peer).or_insert(Report {
            version,
            first_announced: None,
            latest: now,
            announced: None,
            agreement: Agreement::Suspected,
        });
        report.latest = now;
        Some(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: PeerId = PeerId::from_bytes([9; 32]);

    const VERSION: Version = Version {
        started: 1,
        update: 1,
    };

    /// Gives a verdict at time zero.
    fn give(verdicts: &mut Verdicts, by: u8, version: Version, grace_seconds: u64) {
        let by = PeerId::from_bytes([by; 32]);
        let grace = Duration::from_secs(grace_seconds);
        verdicts.on_verdict(Time(0), PEER, version, by, grace);
    }

    /// Announces verdicts, each given as its sender and the version, with a grace of two seconds.
    fn is_confirmed(given: &[(u8, u64)], seconds: u64, patience: u32) -> bool {
        let mut verdicts = Verdicts::default();
        for &(by, update) in given {
            let version = Version { started: 1, update };
            verdicts.on_suspicion(Time(0), PEER, version);
            give(&mut verdicts, by, version, 2);
        }
        let now = Time(seconds * 1000);
        verdicts.sweep(now);
        verdicts.confirmed(now, patience).count() == 1
    }

    #[test]
    fn death_needs_two_nodes_that_agree_on_the_version() {
        assert!(is_confirmed(&[(1, 1), (2, 1)], 2, 1));
        assert!(!is_confirmed(&[(1, 1), (1, 1)], 2, 1));
        assert!(!is_confirmed(&[(1, 1), (2, 2)], 2, 1));
    }

    #[test]
    fn verdicts_wait_until_the_peer_has_been_told() {
        let mut verdicts = Verdicts::default();
        give(&mut verdicts, 1, VERSION, 2);
        give(&mut verdicts, 2, VERSION, 2);
        assert_eq!(verdicts.confirmed(Time(9000), 1).count(), 0);
        verdicts.on_suspicion(Time(9000), PEER, VERSION);
        assert_eq!(verdicts.confirmed(Time(10_000), 1).count(), 0);
        assert_eq!(verdicts.confirmed(Time(11_000), 1).count(), 1);
    }

    #[test]
    fn later_verdict_shortens_the_grace() {
        let mut verdicts = Verdicts::default();
        verdicts.on_suspicion(Time(0), PEER, VERSION);
        give(&mut verdicts, 1, VERSION, 2);
        give(&mut verdicts, 2, VERSION, 5);
        assert_eq!(verdicts.confirmed(Time(3000), 1).count(), 0);
        give(&mut verdicts, 2, VERSION, 2);
        assert_eq!(verdicts.confirmed(Time(3000), 1).count(), 1);
    }

    #[test]
    fn verdicts_count_after_the_grace_and_until_forgotten() {
        for (seconds, patience, expected) in
            [(1, 1, false), (5, 3, false), (6, 3, true), (60, 1, false)]
        {
            assert_eq!(
                is_confirmed(&[(1, 1), (2, 1)], seconds, patience),
                expected,
                "{seconds} s"
            );
        }
    }
}
