//! The members whose processes live while their replicas do not run.
//!
//! A sick member stays in the catalog, answers requests for its report, and names its sickness to its
//! peers. It does not end its peer sessions, because a missing session counts towards a lost quorum.

use crate::{
    compact::VecMap,
    groups::message::peer::Control,
    id::{GroupId, GroupKind},
};

/// Maximum length of a reason, in bytes.
const MAX_REASON: usize = 512;
/// Maximum number of sick members that are remembered per peer.
const MAX_SICK: usize = 4096;

/// A member of this node that a full disk or a fatal error keeps from running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sickness {
    pub(crate) name: String,
    pub(crate) kind: GroupKind,
    /// Whether the member may vote.
    pub(crate) writer: bool,
    pub(crate) durable: bool,
    /// The member's last incarnation, if its log was ever open.
    pub(crate) boot: Option<u64>,
    /// Whether the member has stopped for good.
    pub(crate) is_final: bool,
    pub(crate) why: String,
}

impl Sickness {
    /// The reason, at a length that fits into messages.
    pub(crate) fn reason(&self) -> &str {
        shortened(&self.why)
    }

    /// The message that announces a sickness, or its end.
    pub(super) fn message(group: GroupId, sickness: Option<&Self>) -> Control {
        let why = sickness.map(|it| it.reason().into());
        Control::Sick { group, why }
    }
}

/// The sick members of one peer.
#[derive(Debug, Default)]
pub(super) struct Sicknesses(VecMap<GroupId, String>);

impl Sicknesses {
    pub(super) fn set(&mut self, group: GroupId, why: Option<&str>) {
        self.0.remove(&group);
        if let Some(why) = why.filter(|_| self.0.len() < MAX_SICK) {
            self.0
                .insert(group, shortened(why).replace(char::is_control, " "));
        }
    }

    pub(super) fn get(&self, group: &GroupId) -> Option<&String> {
        self.0.get(group)
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_REASON)]
}
