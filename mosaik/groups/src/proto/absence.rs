//! Decides when the absence of a voter is logged: one warning, and one line when the voter is back.

use std::time::Duration;

use mosaik_base::{compact::VecMap, id::PeerId};

/// How long a connection may be missing without a goodbye. Two nodes that dial each other at once replace
/// their connection.
const LOST_FOR: Duration = Duration::from_secs(1);
/// How long a voter may stay away after a shutdown.
const AWAY_FOR: Duration = Duration::from_secs(30);
/// Maximum number of absent peers that are remembered.
const MAX_ABSENT: usize = 64;

/// The state of a voter's process, as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Attendance {
    Connected,
    /// A new process is connected, and the process before it sent no goodbye.
    Restarted,
    /// The connection has ended without a goodbye.
    Lost,
    /// The voter has shut down, or has not connected yet.
    Away,
    /// The process lives, but its replica does not run, for this reason.
    Sick(String),
}

/// A line for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// The voter is missing, for this reason.
    Missing(String),
    Back,
}

/// The voters that are absent.
#[derive(Debug, Default)]
pub(crate) struct Absences {
    /// The start of each absence, and whether it was logged.
    absent: VecMap<PeerId, (Duration, bool)>,
}

impl Absences {
    /// Records the state of a peer, and returns the lines to log.
    pub(crate) fn note(&mut self, now: Duration, peer: PeerId, state: &Attendance) -> Vec<Line> {
        let (since, was_logged) = self.absent.remove(&peer).unwrap_or((now, false));
        let lasts = now.saturating_sub(since);
        let why = match state {
            _ if was_logged => None,
            Attendance::Restarted => Some("it has crashed".into()),
            Attendance::Lost if lasts >= LOST_FOR => {
                Some("it has crashed, or cannot be reached".into())
            }
            Attendance::Away if lasts >= AWAY_FOR => {
                Some(format!("it has been away for {} s", AWAY_FOR.as_secs()))
            }
            Attendance::Sick(why) => Some(why.clone()),
            Attendance::Connected | Attendance::Lost | Attendance::Away => None,
        };
        let is_logged = was_logged || why.is_some();
        let is_here = matches!(state, Attendance::Connected | Attendance::Restarted);
        if !is_here {
            if self.absent.len() >= MAX_ABSENT {
                let oldest = self.absent.iter().min_by_key(|(_, (since, _))| *since);
                let oldest = oldest.map(|(peer, _)| *peer);
                self.absent.retain(|peer, _| Some(*peer) != oldest);
            }
            self.absent.insert(peer, (since, is_logged));
        }
        let back = (is_here && is_logged).then_some(Line::Back);
        why.map(Line::Missing).into_iter().chain(back).collect()
    }

    /// Forgets the peers that no longer vote, unless their absence was logged. Returns the remaining peers.
    pub(crate) fn retain(&mut self, votes: impl Fn(&PeerId) -> bool) -> Vec<PeerId> {
        self.absent
            .retain(|peer, (_, is_logged)| *is_logged || votes(peer));
        self.absent.keys().copied().collect()
    }

    /// Whether an absence may still become long enough for a warning.
    pub(crate) fn is_pending(&self) -> bool {
        self.absent.values().any(|(_, is_logged)| !is_logged)
    }
}

#[cfg(test)]
mod tests {
    use super::{Attendance::*, *};

    #[test]
    fn absence_causes_one_warning_and_one_return() {
        let sick = || Sick("disk full".into());
        for (states, expected) in [
            (vec![(0, Away), (29, Away), (29, Connected)], ""),
            (vec![(0, Lost), (0, Connected), (5, Connected)], ""),
            (
                vec![(0, Away), (30, Away), (90, Away), (91, Connected)],
                "!+",
            ),
            (
                vec![(0, Lost), (1, Lost), (40, Lost), (41, Restarted)],
                "!+",
            ),
            (vec![(0, Restarted), (1, Connected)], "!+"),
            (vec![(0, sick()), (1, sick()), (2, Lost), (9, Lost)], "!"),
        ] {
            let mut absences = Absences::default();
            let peer = PeerId::from_bytes([1; 32]);
            let lines = (states.iter())
                .flat_map(|(at, state)| absences.note(Duration::from_secs(*at), peer, state));
            let marks: String = lines
                .map(|line| if line == Line::Back { '+' } else { '!' })
                .collect();
            assert_eq!(marks, expected, "{states:?}");
        }
    }
}
