//! The format level of a durable topic, and what its next raise waits for.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::peer_text;
use crate::id::PeerId;

/// The format level of a durable topic, which says which versions of mosaik can store it.
///
/// At level 4, a topic can be rolled back to version 0.1.4. The level rises by itself once all members have run
/// a later version for `upgrade_after`, and it never falls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FormatStatus {
    /// The level that this member's replica has reached.
    pub level: u8,
    /// The level of a pending raise.
    pub next_level: Option<u8>,
    /// Whether an operator holds the next raise back.
    pub is_held: bool,
    /// The members that delay the raise, because they are absent or run an earlier version.
    #[serde(with = "peer_text")]
    pub waits_for: Vec<PeerId>,
    /// The time until the raise, in milliseconds, unless a member or a hold delays it. In an idle topic, the
    /// figure can be ten seconds old.
    pub rises_in_ms: Option<u64>,
}

/// The status of a member that reports no level, because its version has only level 4.
impl Default for FormatStatus {
    fn default() -> Self {
        Self {
            level: 4,
            next_level: None,
            is_held: false,
            waits_for: Vec::new(),
            rises_in_ms: None,
        }
    }
}

impl FormatStatus {
    /// The countdown of a topic with `upgrade_after = Duration::MAX`.
    const NEVER_MS: u64 = u64::MAX;

    /// Lists what delays the raise, such as `a hold, desk-2`. `name` describes a peer.
    pub(crate) fn obstacles(&self, name: impl Fn(PeerId) -> String) -> String {
        let hold = self.is_held.then(|| "a hold".to_owned());
        let peers = self.waits_for.iter().map(|peer| name(*peer));
        let delay = self.rises_in_ms.map(|millis| match millis {
            0 => "the leader".to_owned(),
            Self::NEVER_MS => "an order".to_owned(),
            _ => format!("{} s more", millis.div_ceil(1000)),
        });
        let all: Vec<_> = hold.into_iter().chain(peers).chain(delay).collect();
        all.join(", ")
    }
}

impl fmt::Display for FormatStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "format level {}", self.level)?;
        match self.next_level {
            Some(next) => {
                let obstacles = self.obstacles(|peer| peer.short());
                write!(f, "; the raise to {next} waits for {obstacles}")
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::TopicStatus;

    #[test]
    fn topic_of_earlier_version_has_level_4() {
        let topic: TopicStatus = serde_json::from_str(r#"{"name": "trades"}"#).unwrap();
        assert_eq!(topic.format.to_string(), "format level 4");
    }

    #[test]
    fn pending_raise_names_its_obstacles() {
        let peer = PeerId::from_bytes([1; 32]);
        let hold_and_peer = format!("a hold, {}", peer.short());
        for (is_held, waits_for, rises_in_ms, obstacles) in [
            (true, vec![], None, "a hold"),
            (true, vec![peer], None, hold_and_peer.as_str()),
            (false, vec![], Some(1001), "2 s more"),
            (false, vec![], Some(u64::MAX), "an order"),
        ] {
            let status = FormatStatus {
                level: 4,
                next_level: Some(5),
                is_held,
                waits_for,
                rises_in_ms,
            };
            let expected = format!("format level 4; the raise to 5 waits for {obstacles}");
            assert_eq!(status.to_string(), expected);
        }
    }
}
