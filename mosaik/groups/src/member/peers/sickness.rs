//! The members whose processes live while their replicas do not run.
//!
//! A sick member stays in the catalog, answers requests for its report, and names its sickness to its
//! peers. It does not end its peer sessions, because a missing session counts towards a lost quorum.

use mosaik_base::{
    compact::VecMap,
    id::{GroupId, GroupKind},
};

use super::PeerConnection;
use crate::message::peer::{Control, PeerSickness};

/// Maximum length of a reason, in bytes.
const MAX_REASON: usize = 512;
/// Maximum number of sick members that are remembered per peer.
const MAX_SICK: usize = 4096;

/// A member of this node that a full disk, a fatal error or the types of its stored values keep from running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sickness {
    pub name: String,
    pub kind: GroupKind,
    /// Whether the member may vote.
    pub writer: bool,
    pub durable: bool,
    /// The member's last incarnation, if its log was ever open.
    pub boot: Option<u64>,
    /// Whether the member has stopped for good.
    pub is_final: bool,
    /// Whether the disk may have values of the group. Beside such a writer, peers found no second history.
    pub has_values: bool,
    pub why: String,
}

impl Sickness {
    /// The reason, at a length that fits into messages.
    pub fn reason(&self) -> &str {
        shortened(&self.why)
    }

    /// Announces a sickness, or its end.
    pub(super) fn announce(group: GroupId, sickness: Option<&Self>, conn: &PeerConnection) {
        let sickness = sickness.map(|sickness| PeerSickness {
            why: sickness.reason().into(),
            has_values: sickness.writer && sickness.has_values,
        });
        conn.send(Control::Sick { group, sickness });
    }
}

/// The sick members of one peer.
#[derive(Debug, Default)]
pub(super) struct Sicknesses(VecMap<GroupId, PeerSickness>);

impl Sicknesses {
    /// Records a `Sick` message, and ignores all others.
    pub(super) fn remember(&mut self, message: &Control) {
        let Control::Sick { group, sickness } = message else {
            return;
        };
        self.0.remove(group);
        if let Some(sickness) = sickness
            && self.0.len() < MAX_SICK
        {
            let sickness = PeerSickness {
                why: shortened(&sickness.why).replace(char::is_control, " "),
                has_values: sickness.has_values,
            };
            self.0.insert(*group, sickness);
        }
    }

    pub(super) fn get(&self, group: &GroupId) -> Option<&PeerSickness> {
        self.0.get(group)
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_REASON)]
}
